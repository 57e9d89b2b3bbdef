//! The SQL APIs over HTTP and Flight, and the response handling that all query APIs share.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod flight;
pub mod partial;
pub mod responses;
pub mod sql;
#[cfg(test)]
mod tests;
