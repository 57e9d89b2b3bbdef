//! The errors that can occur when a server binds its addresses.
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
        /// The configuration key that sets the address.
        key: &'static str,
        /// The address that could not be bound.
        address: SocketAddr,
        /// The operating system's error.
        source: std::io::Error,
    },
}
