//! Why an address cannot be served.
use std::net::SocketAddr;

/// Why a server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The certificate or its key is unusable.
    #[error("access.tls: {0}")]
    Tls(String),
    /// The settings of the fleet are unusable.
    #[error(transparent)]
    Fleet(#[from] metlog_fleet::Error),
    /// An address cannot be bound.
    #[error("{key}: cannot listen on {address}")]
    Address {
        /// The configuration key that names it.
        key: &'static str,
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: std::io::Error,
    },
}
