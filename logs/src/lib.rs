//! Reads log files: [`lines`] decodes them, [`parse`] makes messages of the lines, and [`files`] keeps track of files
//! through rotations. [`ship`] joins these into numbered batches, which [`pack`] encodes as datagrams.
//!
//! Nothing here uses the network or an async runtime, and the caller supplies the time.
pub mod files;
pub mod lines;
pub mod pack;
pub mod parse;
pub mod ship;
