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

pub use client::Remote;
pub(crate) use client::redacted;
pub(crate) use deletes::S3Signer;
pub(crate) use retry::{RETRY_TIME, watch_for_doubt};
pub use retry::{REWRITE_PAUSE, timeout};
pub(crate) use transport::Connector;
pub use uploads::UNHURRIED_BYTES_MIN;
