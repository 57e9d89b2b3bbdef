//! Mesh nodes and views of them, with timestamped states: produced by discovery and read by the plan.
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::SystemTime;

/// The label for a node's protocol, if it supports fewer than metlog agents do.
pub const PROTOCOL_LABEL: &str = "protocol";
/// It answers `WorkerService.PingNode`, and nothing else.
pub const PROTOCOL_GRPC: &str = "grpc";

/// A node's liveness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum State {
    /// Newly seen, and not yet known for long enough to be probed without false alarms.
    Joining,
    /// It is present.
    Alive,
    /// It announced that it is leaving.
    Leaving,
    /// It went silent without notice.
    Lost,
}

impl State {
    /// Its name in tables and logs.
    pub fn name(self) -> &'static str {
        match self {
            State::Joining => "joining",
            State::Alive => "alive",
            State::Leaving => "leaving",
            State::Lost => "lost",
        }
    }
}

/// A node in the mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Unique in the mesh.
    pub name: String,
    /// Where it answers probes, UDP and TCP.
    pub address: SocketAddr,
    /// Its zone; empty if unknown.
    pub zone: String,
    /// Its rack; empty if unknown.
    pub rack: String,
    /// Any other labels set by its owner.
    pub labels: BTreeMap<String, String>,
    /// Its liveness.
    pub state: State,
    /// When it entered this state, by this host's clock.
    pub since: SystemTime,
}

impl Node {
    /// Whether it is an agent of the older system, which answers nothing but gRPC.
    pub fn is_grpc_only(&self) -> bool {
        self.labels.get(PROTOCOL_LABEL).is_some_and(|protocol| protocol == PROTOCOL_GRPC)
    }

    /// Whether it is a member, and so probed with every kind of discovery.
    pub fn is_probed(&self) -> bool {
        matches!(self.state, State::Joining | State::Alive)
    }
}

/// All known nodes, including this one if discovery knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// Sorted by name; names are unique.
    pub nodes: Vec<Node>,
    /// Increases with each view from the same discovery.
    pub version: u64,
    /// When discovery last confirmed it: a confirmation without changes is a new view too.
    pub at: SystemTime,
}

impl View {
    /// The node with this name.
    pub fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.binary_search_by(|node| node.name.as_str().cmp(name)).ok().and_then(|at| self.nodes.get(at))
    }

    /// The nodes that are probed, for a plan: the members, and the lost nodes if `with_lost`.
    pub fn places(&self, with_lost: bool) -> Vec<crate::plan::Place<'_>> {
        let probed = self.nodes.iter().filter(|node| node.is_probed() || (with_lost && node.state == State::Lost));
        probed.map(|node| crate::plan::Place { name: &node.name, zone: &node.zone }).collect()
    }
}
