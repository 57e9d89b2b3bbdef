//! What `metlog` and `metlog-agent` share: the configuration, the start and stop of a listener, and the commands that
//! check one.
//!
//! **Invariant.** Nothing here needs SQL or the web UI, or starts a compactor.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod arguments;
pub mod client;
pub mod commands;
pub mod config;
pub mod failure;
pub mod output;
pub mod startup;
