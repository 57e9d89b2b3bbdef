//! What is added to the client of a remote store: errors without credentials, deletes on stores without bulk delete,
//! and uploads over slow links.
mod deletes;
mod redacted;
#[cfg(test)]
mod tests;
mod transport;
mod uploads;

pub use deletes::S3Signer;
pub use redacted::{Remote, redacted};
pub use transport::Connector;
pub use uploads::UNHURRIED_BYTES_MIN;
