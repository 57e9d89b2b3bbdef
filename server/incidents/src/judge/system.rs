//! All that is known of the services and of what they call, by minute.
use super::deploys::Deploy;
use super::figures::{Figures, Micros, Minutes, merged};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Where a service's requests come from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// Its request spans.
    #[default]
    Spans,
    /// The lines of its access log.
    AccessLog,
    /// The samples of the timer or histogram with this name.
    Timer(String),
}

/// PromQL for charts of a service's requests.
#[derive(Debug, Clone)]
pub struct Charts {
    /// Their rates by status.
    pub rates: String,
    /// The 95th percentile of their durations.
    pub p95: String,
}

/// Requests or calls of one kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Operation {
    pub(crate) environment: String,
    /// The name of its spans. It is empty for all that are too rare to be judged alone, and for rows without a name.
    pub(crate) name: String,
}

pub(crate) type Operations = BTreeMap<Operation, Minutes>;

/// What a service sent.
#[derive(Debug, Clone, Default)]
pub struct Sent {
    pub(crate) requests: Operations,
    /// Where its requests come from.
    pub source: Source,
    /// True if that source cannot tell which requests failed.
    pub lacks_statuses: bool,
    /// What shows that source, if it is a histogram of Prometheus's.
    pub charts: Option<Charts>,
    /// Its messages, whose errors are those of that severity.
    pub messages: Minutes,
    /// How long a sample of its jobs waited in a queue, by the minute in which they began to run.
    pub(crate) waits: Operations,
    /// Its request spans and its messages again, by version.
    pub(crate) requests_by_version: BTreeMap<String, Operations>,
    pub(crate) messages_by_version: BTreeMap<String, Operations>,
}

/// What a span says about its peer. Any part may be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) store: String,
    pub(crate) queue: String,
    pub(crate) host: String,
    pub(crate) port: String,
}

/// Something that is called.
#[derive(Debug, Clone, Default)]
pub struct Peer {
    /// Empty for the one peer that has all calls without an address.
    pub name: String,
    /// `database`, `cache`, `queue` or `host`.
    pub kind: &'static str,
    /// The services that answer at its address. A dependency has none.
    pub(crate) services: BTreeSet<String>,
    /// The calls of each service.
    pub(crate) calls: BTreeMap<String, Operations>,
    /// The ways in which spans name it.
    pub(crate) targets: BTreeSet<Target>,
    /// The times of some calls that succeeded.
    pub(crate) successes: BTreeSet<Micros>,
}

impl Peer {
    /// True if it is known only from the calls to it.
    pub fn is_dependency(&self) -> bool {
        self.services.is_empty() && !self.name.is_empty()
    }

    /// The services that call it.
    pub fn callers(&self) -> impl Iterator<Item = &String> {
        self.calls.keys()
    }

    /// All calls of one service.
    pub fn calls_from(&self, caller: &str) -> Option<Figures> {
        Some(Figures::sum(self.calls.get(caller)?.values().flat_map(Minutes::values)))
    }
}

/// The services and their peers.
#[derive(Debug, Clone, Default)]
pub struct System {
    /// From when rows were read.
    pub read_from: Micros,
    /// From the first row that was read to the time that is judged. A service that has long been slow has older rows.
    pub observed: Range<Micros>,
    /// True if rows may be missing, so that nothing can be called silent.
    pub is_partial: bool,
    /// By name.
    pub services: BTreeMap<String, Sent>,
    /// In the order of their names.
    pub peers: Vec<Peer>,
    pub(crate) deploys: Vec<Deploy>,
}

/// Something that can be the cause of an incident.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Node {
    /// The service with this name.
    Service(String),
    /// The one at this place in [`System::peers`].
    Peer(usize),
}

impl System {
    pub(crate) fn name<'s>(&'s self, node: &'s Node) -> &'s str {
        match node {
            Node::Service(name) => name,
            Node::Peer(at) => &self.peers[*at].name,
        }
    }

    /// All requests of a service, or all calls to a peer.
    pub fn requests(&self, node: &Node) -> Minutes {
        match node {
            Node::Service(name) => merged(self.services.get(name).into_iter().flat_map(|sent| sent.requests.values())),
            Node::Peer(at) => merged(self.peers[*at].calls.values().flat_map(Operations::values)),
        }
    }

    /// What calls to a peer reach; `None` if they have no address.
    pub(crate) fn callee(&self, place: usize) -> Option<Node> {
        let peer = &self.peers[place];
        match peer.services.first() {
            Some(only) if peer.services.len() == 1 => Some(Node::Service(only.clone())),
            _ => (!peer.name.is_empty()).then_some(Node::Peer(place)),
        }
    }
}
