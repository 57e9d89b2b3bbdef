//! Additions to the client of a remote store: errors without credentials, retries for a limited time, listings that
//! mean the same everywhere, deletes on stores without bulk delete, and uploads over slow links.
mod client;
mod deletes;
mod listings;
mod pages;
mod retry;
#[cfg(test)]
mod tests;
mod transport;
mod uploads;

pub use client::{Remote, redacted};
pub use deletes::S3Signer;
pub use retry::{RETRY_TIME, REWRITE_PAUSE, timeout, watch_for_doubt};
pub use transport::Connector;
pub use uploads::UNHURRIED_BYTES_MIN;
