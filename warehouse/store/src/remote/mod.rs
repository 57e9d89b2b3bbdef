//! What is added to the client of a remote store: errors without credentials, and deletes on stores without bulk delete.
mod deletes;
mod redacted;
#[cfg(test)]
mod tests;
mod transport;

pub use deletes::S3Signer;
pub use redacted::{Redacted, redacted};
pub use transport::Connector;
