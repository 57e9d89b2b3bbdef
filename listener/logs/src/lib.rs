//! Reads log files: [`lines`] decodes them, and [`parse`] joins the lines and makes a [`record`] of each message.
//! [`stream`] does that for one source from its start, and [`files`] for files that grow and are rotated. [`ship`]
//! collects records into numbered batches, which [`pack`] encodes as datagrams and, if they are long, [`fragment`]s.
//! [`relay`] reads the lines that other programs pass on, and [`journald`] the entries of systemd's journal.
//!
//! Nothing here uses the network or an async runtime, and the caller supplies the time of messages.
mod docker;
pub mod files;
pub mod fragment;
mod framing;
pub mod journald;
pub mod lines;
pub mod pack;
pub mod parse;
pub mod record;
pub mod relay;
pub mod ship;
pub mod stream;
