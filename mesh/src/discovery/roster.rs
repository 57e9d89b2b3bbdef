//! Works out each node's state (joining, alive, leaving or lost) from successive lists of the nodes that are present.
//! This module reads no clock: the caller supplies the time.
//!
//! ```text
//! time    present    state of a    state of b
//! 0 s     a          alive
//! 10 s    a, b       alive         joining
//! 40 s    a, b       alive         alive
//! 50 s    b          lost          alive
//! ```
//!
//! A node that announces its departure becomes leaving instead of lost. Each update returns a view.
use crate::node::{Node, State, View};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

/// How long a new node is joining.
pub(crate) const JOINING_TIME: Duration = Duration::from_secs(30);

/// How long a node that left or was lost stays in the view.
const REMEMBERED: Duration = Duration::from_secs(3_600);

/// At most this many nodes are kept, including departed ones, so that a flood of names cannot exhaust memory. For
/// example, anyone can add nodes to the registry in ZooKeeper.
const NODES_MAX: usize = 50_000;

/// A node that is currently present.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Sighting {
    /// The node's name, which is unique in the mesh.
    pub name: String,
    /// The address at which the node answers probes.
    pub address: SocketAddr,
    /// The node's zone; empty if unknown.
    pub zone: String,
    /// The node's rack; empty if unknown.
    pub rack: String,
    /// Any other labels.
    pub labels: BTreeMap<String, String>,
    /// True if the node has announced that it is leaving.
    pub is_leaving: bool,
}

/// The nodes that are present, and those that left or were lost within the last hour.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    nodes: BTreeMap<String, Node>,
    version: u64,
    /// False until the first call of [`Roster::look`]. The nodes of that call are alive rather than joining, because
    /// the nodes of an existing mesh are not new just because this agent has started.
    has_looked: bool,
}

impl Roster {
    /// Updates the nodes' states from the complete set of current sightings, and returns the new view. A joining or
    /// alive node that is not among the sightings becomes lost.
    pub(crate) fn look(&mut self, seen: impl IntoIterator<Item = Sighting>, now: SystemTime) -> View {
        let mut missing: Vec<String> = self.nodes.keys().cloned().collect();
        for sighting in seen {
            if let Ok(at) = missing.binary_search(&sighting.name) {
                missing.remove(at);
            }
            self.seen(sighting, now);
        }
        for name in missing {
            self.missed(&name, now);
        }
        self.nodes.retain(|_, node| !is_gone(node) || elapsed(node.since, now) < REMEMBERED);
        self.has_looked = true;
        self.version += 1;
        View { nodes: self.nodes.values().cloned().collect(), version: self.version, at: now }
    }

    fn seen(&mut self, sighting: Sighting, now: SystemTime) {
        let is_leaving = sighting.is_leaving;
        let known = self.nodes.get(&sighting.name);
        let (state, since) = match known.map(|node| (node.state, node.since)) {
            Some((State::Leaving, since)) if is_leaving => (State::Leaving, since),
            _ if is_leaving => (State::Leaving, now),
            Some((State::Joining, since)) if elapsed(since, now) < JOINING_TIME => (State::Joining, since),
            Some((State::Joining, _)) => (State::Alive, now),
            Some((State::Alive, since)) => (State::Alive, since),
            Some((State::Leaving | State::Lost, _)) => (State::Joining, now),
            None if self.has_looked => (State::Joining, now),
            None => (State::Alive, now),
        };
        if known.is_none() && self.nodes.len() >= NODES_MAX {
            return;
        }
        let Sighting { name, address, zone, rack, labels, .. } = sighting;
        self.nodes.insert(name.clone(), Node { name, address, zone, rack, labels, state, since });
    }

    fn missed(&mut self, name: &str, now: SystemTime) {
        if let Some(node) = self.nodes.get_mut(name).filter(|node| !is_gone(node)) {
            node.state = State::Lost;
            node.since = now;
        }
    }
}

/// True for a node that is no longer part of the mesh. A node that has announced its departure stays leaving, and never
/// becomes lost.
fn is_gone(node: &Node) -> bool {
    matches!(node.state, State::Leaving | State::Lost)
}

/// The time between `since` and `now`, or zero if the clock was set back.
fn elapsed(since: SystemTime, now: SystemTime) -> Duration {
    now.duration_since(since).unwrap_or_default()
}

impl From<&super::Identity> for Sighting {
    fn from(own: &super::Identity) -> Sighting {
        Sighting {
            name: own.name.clone(),
            address: own.address,
            zone: own.zone.clone(),
            rack: own.rack.clone(),
            labels: own.labels.clone(),
            is_leaving: false,
        }
    }
}
