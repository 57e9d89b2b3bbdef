//! All that is known of the services and of what they call, by minute.
use super::baseline::{DAYS, on_earlier_days};
use super::deploys::Deploy;
use super::figures::{Figures, Micros, Minutes, merged};
use super::rules::CALM;
use crate::requests::is_more_complete;
use metlog_model::time::minute_of;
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
pub struct Operation {
    /// Empty if its rows name none.
    pub environment: String,
    /// The name of its spans. It is empty for all that are too rare to be judged alone, and for rows without a name.
    pub name: String,
}

/// The figures of each operation.
pub type Operations = BTreeMap<Operation, Minutes>;

/// What a service sent.
#[derive(Debug, Clone, Default)]
pub struct Sent {
    /// By minute.
    pub requests: Operations,
    /// True if it has request spans, even if its requests come from a more complete source.
    pub is_traced: bool,
    /// Where its requests come from.
    pub source: Source,
    /// True if that source cannot tell which requests failed.
    pub lacks_statuses: bool,
    /// What shows that source, if it is a histogram of Prometheus's.
    pub charts: Option<Charts>,
    /// That source has reported all requests up to this time, even if there were none. It is 0 for a source that says
    /// nothing without requests, and whose rows may be late.
    pub reported_until: Micros,
    /// Its messages, whose errors are those of that severity.
    pub messages: Minutes,
    /// How long a sample of its jobs waited in a queue, by the minute in which they began to run.
    pub(crate) waits: Operations,
    /// Its request spans and its messages again, by version.
    pub(crate) requests_by_version: BTreeMap<String, Operations>,
    pub(crate) messages_by_version: BTreeMap<String, Operations>,
    /// What it sent before the minutes that were read.
    pub earlier: Earlier,
}

/// What a service sent on the earlier days, in buckets of several minutes. Without such days, a few buckets of the last
/// day stand in.
#[derive(Debug, Clone, Default)]
pub struct Earlier {
    /// From the same source as its recent requests.
    pub requests: Operations,
    pub(crate) messages: Minutes,
    pub(crate) waits: Operations,
}

impl Sent {
    /// Takes its requests from another source, if it has none, or only a sample of the other's.
    pub fn offer(&mut self, other: Sent) {
        let all = || self.requests.values().chain(other.requests.values());
        let latest = all().filter_map(|minutes| minutes.keys().next_back().copied()).max().unwrap_or_default();
        let lately = minute_of(latest) - CALM;
        let samples = |sent: &Sent, from: Micros| -> f64 {
            sent.requests.values().flat_map(|minutes| minutes.range(from..)).map(|(_, figures)| figures.stored).sum()
        };
        // Sampling may have begun only lately, and a source that has stopped is of no use.
        let has_more = |from: Micros| is_more_complete(samples(&other, from), samples(self, from));
        let is_better = samples(&other, lately) > 0.0 && (has_more(lately) || has_more(Micros::MIN));
        if self.requests.is_empty() || (self.source == Source::Spans && !other.lacks_statuses && is_better) {
            self.requests = other.requests;
            self.source = other.source;
            self.lacks_statuses = other.lacks_statuses;
            self.charts = other.charts;
            self.reported_until = other.reported_until;
        }
    }

    /// True if it sent nothing in the minutes that were read, and is known only from earlier days.
    pub(crate) fn is_absent(&self) -> bool {
        self.requests.is_empty() && self.messages.is_empty() && !self.earlier.requests.is_empty()
    }
}

/// What a span says about its peer. Any part may be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Target {
    /// The system of a database or cache.
    pub store: String,
    /// The system of a queue.
    pub queue: String,
    /// Its name or address.
    pub host: String,
    /// Its port.
    pub port: String,
}

/// Something that is called.
#[derive(Debug, Clone, Default)]
pub struct Peer {
    /// Empty for the one peer that has all calls without an address.
    pub name: String,
    /// `database`, `cache`, `queue` or `host`.
    pub kind: &'static str,
    /// The services that answer at its address. A dependency has none.
    pub services: BTreeSet<String>,
    /// The calls of each service.
    pub calls: BTreeMap<String, Operations>,
    /// The ways in which spans name it.
    pub targets: BTreeSet<Target>,
    /// The times of some calls that succeeded.
    pub successes: BTreeSet<Micros>,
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
    /// From the first row that was read to the time that is judged.
    pub observed: Range<Micros>,
    /// The start of the time range, whose time of day is looked up on earlier days.
    pub judged_from: Micros,
    /// True if rows may be missing, so that nothing can be called silent.
    pub is_partial: bool,
    /// By name.
    pub services: BTreeMap<String, Sent>,
    /// In the order of their names.
    pub peers: Vec<Peer>,
    /// The changes of version in what was read.
    pub deploys: Vec<Deploy>,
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
    /// The time whose incidents are wanted.
    pub(crate) fn judged(&self) -> Range<Micros> {
        self.judged_from.max(self.read_from).min(self.observed.end)..self.observed.end
    }

    /// True if any service had requests or messages at this time of day so many days ago, which is one of the [`DAYS`].
    pub(crate) fn has_rows_of(&self, days: i64) -> bool {
        let times = DAYS.into_iter().zip(on_earlier_days(&(self.read_from..self.observed.end)));
        let all =
            self.services.values().flat_map(|sent| sent.earlier.requests.values().chain([&sent.earlier.messages]));
        let mut wanted = times.filter(|(ago, _)| *ago == days);
        wanted.any(|(_, time)| all.clone().any(|buckets| buckets.range(time.clone()).next().is_some()))
    }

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
