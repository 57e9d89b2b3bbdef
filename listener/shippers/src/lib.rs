//! Decodes the requests of log shippers: [`loki`]'s push API and [`elasticsearch`]'s bulk API. Each fills a [`Batch`],
//! which becomes datagrams for the journal by the rules of log files.
//!
//! Nothing here uses the network or a clock.
mod batch;
pub mod elasticsearch;
pub mod loki;
#[cfg(test)]
mod testing;
mod uniqueness;

pub use batch::{Batch, Decoded, Error, Rejection};
