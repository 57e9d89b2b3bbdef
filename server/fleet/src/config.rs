//! The settings of `[fleet]`, and why they may be unusable.
use crate::token::Token;
use ipnet::IpNet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

/// How listeners and servers reach each other.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// Where a listener serves its peers.
    pub listen: SocketAddr,
    /// The address that it announces, if peers cannot reach the bound one.
    pub advertise: Option<SocketAddr>,
    /// The shared secret.
    pub token: Option<Token>,
    /// The only addresses whose calls are authenticated with the token.
    pub networks: Vec<IpNet>,
    /// If set, every connection to a peer uses TLS.
    pub tls: Option<TlsConfig>,
    /// The longest wait for a peer's response.
    pub timeout: Duration,
    /// How often a listener announces changes of its ledger; `None` chooses by the kind of store.
    pub announce_interval: Option<Duration>,
    /// A listener that has been silent for this long no longer makes results partial.
    pub gone_after: Duration,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            listen: (Ipv4Addr::LOCALHOST, 0).into(),
            advertise: None,
            token: None,
            networks: Vec::new(),
            tls: None,
            timeout: Duration::from_secs(2),
            announce_interval: None,
            gone_after: Duration::from_secs(15 * 60),
        }
    }
}

/// How peers' certificates are verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsConfig {
    /// PEM: the authorities that may have issued them.
    pub ca: PathBuf,
    /// The name that they must have; without it, each peer's IP address.
    pub name: Option<String>,
}

/// Why a fleet cannot be joined.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The authorities or the name cannot be used.
    #[error("fleet.tls: {0}")]
    Tls(String),
    /// The listener does not know which address to announce.
    #[error("fleet.listen: no address of this host is in fleet.networks: correct that, or set fleet.advertise")]
    NoAddress,
}
