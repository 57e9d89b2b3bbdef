//! The settings of `[fleet]`, and the errors about unusable settings.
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
    /// The address to announce, if peers cannot reach the listener at `listen`.
    pub advertise: Option<SocketAddr>,
    /// The secret that all members of the fleet share, and sign their calls with.
    pub token: Option<Token>,
    /// The networks of trusted peers. Only calls to addresses in these networks are authenticated with the token.
    pub networks: Vec<IpNet>,
    /// If set, every connection to a peer uses TLS.
    pub tls: Option<TlsConfig>,
    /// The longest wait for a peer's response.
    pub timeout: Duration,
    /// How often a listener announces changes in its counts of received and stored rows. With `None`, the interval
    /// depends on the kind of store.
    pub announce_interval: Option<Duration>,
    /// A query's result is marked as partial if a listener does not respond. Once the listener has been silent for this
    /// long, it counts as gone, and results are no longer marked.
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
    /// A PEM file with the authorities that may issue peers' certificates.
    pub ca: PathBuf,
    /// The name that every peer's certificate must have. With `None`, a certificate must name the peer's IP address.
    pub name: Option<String>,
}

/// Why a fleet cannot be joined.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file of authorities or the certificate name is unusable.
    #[error("fleet.tls: {0}")]
    Tls(String),
    /// The listener does not know which address to announce.
    #[error("fleet.listen: no address of this host is in fleet.networks: correct that, or set fleet.advertise")]
    NoAddress,
}
