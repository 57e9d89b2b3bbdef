//! Discovery: which nodes are in the mesh.
//!
//! A [`Discovery`] yields [`View`]s from one of these sources:
//!
//! | module | source |
//! |---|---|
//! | `listed` | a list in the configuration |
//! | `dns` | the addresses of a name |
//! | `gossip` | the nodes themselves |
//! | `zookeeper` | a registry in ZooKeeper, a coordination service, shared with the older system's agents |
//!
//! Each source uses `roster` to work out which nodes are joining, alive, leaving or lost, and since when. `introduced`
//! asks nodes that are known only by address for their names.
pub mod dns;
pub mod gossip;
pub(crate) mod introduced;
pub mod listed;
mod roster;
mod running;
pub mod zookeeper;

#[cfg(test)]
mod tests;

pub(crate) use roster::{Roster, Sighting};
pub use running::Running;

use crate::node::View;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// What a node advertises about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The node's name, which must be unique in the mesh.
    pub name: String,
    /// The address at which other nodes probe this one, over UDP and TCP.
    pub address: SocketAddr,
    /// The node's zone; may be empty.
    pub zone: String,
    /// The node's rack; may be empty.
    pub rack: String,
    /// Any other labels.
    pub labels: BTreeMap<String, String>,
}

/// A stream of views that never ends.
#[async_trait::async_trait]
pub trait Discovery: Send {
    /// Returns the next view: at once on the first call if anything is known, and then whenever the source reports a
    /// change, or confirms that nothing has changed. Cancel safe.
    ///
    /// While the source fails, no view is returned, so the age of the last view shows how long the agent has been
    /// without news.
    async fn next(&mut self) -> View;

    /// Tells the others that this node is leaving. Does nothing if there is nobody to tell.
    async fn leave(&mut self) {}

    /// Whether a lost node points to a fault. With gossip it does, because the node has become unreachable. With DNS it
    /// does not, because the address was removed on purpose.
    ///
    /// If true, lost nodes are still probed, because such outages are what the mesh is meant to find.
    fn is_loss_a_fault(&self) -> bool {
        false
    }
}

/// Why discovery cannot start.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// The configuration has no usable address.
    #[error("`{0}` is not host:port")]
    Address(String),
    /// The gossip socket cannot be opened.
    #[error("gossip on {address}: {why}")]
    Gossip {
        /// The address that could not be bound.
        address: SocketAddr,
        /// The reason.
        why: String,
    },
}

/// Host and port of `host:port` or `[address]:port`.
fn host_and_port(text: &str) -> Result<(String, u16), DiscoveryError> {
    let wrong = || DiscoveryError::Address(text.to_owned());
    let (host, port) = text.trim().rsplit_once(':').ok_or_else(wrong)?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let port = port.parse().map_err(|_| wrong())?;
    if host.is_empty() || (host.contains(':') && host.parse::<std::net::Ipv6Addr>().is_err()) {
        Err(wrong())
    } else {
        Ok((host.to_owned(), port))
    }
}
