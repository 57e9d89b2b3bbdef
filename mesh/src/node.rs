//! The nodes of a mesh and their states. A *view* is the list of all known nodes at one time. [`crate::discovery`]
//! produces the views, and the [plan](crate::plan) decides from them who probes whom.
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::SystemTime;

/// The label that names a node's only protocol. A node without the label answers every kind of probe.
pub(crate) const PROTOCOL_LABEL: &str = "protocol";
/// The value of [`PROTOCOL_LABEL`] for a node that answers only the gRPC call `WorkerService.PingNode`.
pub(crate) const PROTOCOL_GRPC: &str = "grpc";

/// A node's liveness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum State {
    /// The node has appeared recently. It is probed already, but failed probes could still be false alarms.
    Joining,
    /// The node is an established member.
    Alive,
    /// The node has announced that it is leaving.
    Leaving,
    /// The node went silent without notice.
    Lost,
}

impl State {
    /// The state's name in tables and logs.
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
    /// The node's name, which is unique in the mesh.
    pub name: String,
    /// The address at which the node answers probes, over UDP and TCP.
    pub address: SocketAddr,
    /// The node's zone; empty if unknown.
    pub zone: String,
    /// The node's rack; empty if unknown.
    pub rack: String,
    /// Any other labels that the node's operator has set.
    pub labels: BTreeMap<String, String>,
    /// Whether the node is joining, alive, leaving or lost.
    pub state: State,
    /// When the node entered this state, by this host's clock.
    pub since: SystemTime,
}

impl Node {
    /// Whether the node is an agent of the [older heartbeat service](crate) that can share a mesh with this crate's
    /// agents. Such a node answers nothing but gRPC.
    pub(crate) fn is_grpc_only(&self) -> bool {
        self.labels.get(PROTOCOL_LABEL).is_some_and(|protocol| protocol == PROTOCOL_GRPC)
    }

    /// Whether the node is a *member*: joining or alive. Members are always probed. A lost node is not a member, but is
    /// probed too if its loss points to a fault, as it does with discovery by gossip.
    pub(crate) fn is_probed(&self) -> bool {
        matches!(self.state, State::Joining | State::Alive)
    }
}

/// All known nodes, including this one if discovery knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// The nodes, sorted by their names, which are unique.
    pub nodes: Vec<Node>,
    /// Increases with each view from the same discovery.
    pub version: u64,
    /// When discovery last confirmed the nodes. A confirmation without changes is a new view too.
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
