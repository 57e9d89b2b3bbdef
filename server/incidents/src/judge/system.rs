//! The input of the rules: the [`Figures`], by minute, of all services and of the peers that the services call.
//!
//! The *recent* minutes are the last few hours, in which incidents are looked for. The *earlier days* are the same
//! hours 1, 3, 7 and 14 days ago, and show what is usual.
use super::days::{DAYS, on_earlier_days};
use super::deploys::Deploy;
use super::figures::{Figures, Micros, Minutes, merged};
use super::rules::CALM;
use crate::requests::is_more_complete;
use metlog_model::time::minute_of;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Where a service's requests come from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// The service's request spans.
    #[default]
    Spans,
    /// The lines of the service's access log.
    AccessLog,
    /// The samples of the timer or histogram with this name.
    Timer(String),
}

/// PromQL for charts of a service's requests.
#[derive(Debug, Clone)]
pub struct Charts {
    /// The query for the request rates by status.
    pub rates: String,
    /// The query for the 95th percentile of the requests' durations.
    pub p95: String,
}

/// Requests or calls of one kind.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Operation {
    /// The environment, or the empty string if the rows name none.
    pub environment: String,
    /// The name of the spans. The empty name collects the spans that are too rare to be judged alone, and all rows
    /// without a name.
    pub name: String,
}

impl Ord for Operation {
    fn cmp(&self, other: &Operation) -> Ordering {
        let [own, other] = [self, other].map(|it| sort_key([&it.environment, &it.name]));
        own.cmp(&other)
    }
}

impl PartialOrd for Operation {
    fn partial_cmp(&self, other: &Operation) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Returns a key that sorts like `texts`, but is faster to compare if some of them are empty. An empty string points to
/// no memory, and glibc's `memcmp` takes many times as long for such a pointer on processors with AVX-512.
pub(crate) fn sort_key<const N: usize>(texts: [&String; N]) -> [Option<&String>; N] {
    texts.map(|text| (!text.is_empty()).then_some(text))
}

/// The figures of each operation.
pub type Operations = BTreeMap<Operation, Minutes>;

/// The requests, messages and queue waits of one service.
#[derive(Debug, Clone, Default)]
pub struct Sent {
    /// The figures of the service's requests, by operation and minute.
    pub requests: Operations,
    /// True if the service has request spans, even if `requests` comes from a more complete source.
    pub is_traced: bool,
    /// Where `requests` comes from.
    pub source: Source,
    /// True if the source cannot tell which requests failed.
    pub lacks_statuses: bool,
    /// Queries that chart the source, if the source is a Prometheus histogram.
    pub charts: Option<Charts>,
    /// The time up to which the source has reported all requests, even if there were none. The value is 0 for a source
    /// that sends nothing without requests, and whose rows may be late.
    pub reported_until: Micros,
    /// True if the service is scraped, and no instance answers any more.
    pub is_down: bool,
    /// The environments of the service's spans, or else of its messages.
    pub(crate) environments: BTreeSet<String>,
    /// The figures of the service's log messages. Messages with the severity `error` or worse count as errors.
    pub messages: Minutes,
    /// How long a sample of the service's jobs waited in a queue, by the minute in which each job began to run.
    pub(crate) waits: Operations,
    /// The request spans, split by version.
    pub(crate) requests_by_version: BTreeMap<String, Operations>,
    /// The messages, split by environment.
    pub(crate) messages_by_environment: Operations,
    /// The messages, split by version.
    pub(crate) messages_by_version: BTreeMap<String, Operations>,
    /// What the service sent before the recent minutes, which shows what is usual.
    pub earlier: Earlier,
}

/// What a service sent on the earlier days, in buckets of several minutes. Without such days, a few buckets of the last
/// day stand in.
#[derive(Debug, Clone, Default)]
pub struct Earlier {
    /// The earlier requests, from the same source as the recent requests.
    pub requests: Operations,
    pub(crate) messages: Minutes,
    pub(crate) waits: Operations,
}

impl Sent {
    /// Returns the figures of the messages in one environment, or `None` if no message names it.
    pub fn messages_in(&self, environment: &str) -> Option<Minutes> {
        let there = self.messages_by_environment.iter().filter(|(it, _)| it.environment == environment);
        Some(merged(there.map(|(_, minutes)| minutes))).filter(|minutes| !minutes.is_empty())
    }

    /// Takes the requests from `other` if the service has no requests yet, or if its spans are only a sample of the
    /// requests that `other` counted.
    pub fn offer(&mut self, other: Sent) {
        let all = || self.requests.values().chain(other.requests.values());
        let latest = all().filter_map(|minutes| minutes.keys().next_back().copied()).max().unwrap_or_default();
        let lately = minute_of(latest) - CALM;
        let samples = |sent: &Sent, from: Micros| -> f64 {
            sent.requests.values().flat_map(|minutes| minutes.range(from..)).map(|(_, figures)| figures.stored).sum()
        };
        // Compare the last few minutes as well as the whole time, since the sampling of spans may have only just begun.
        // `other` must also have samples in those last minutes, or the service would seem to have stopped.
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

    /// Returns true if the service sent nothing in the recent minutes, and is known only from earlier days.
    pub(crate) fn is_absent(&self) -> bool {
        self.requests.is_empty() && self.messages.is_empty() && !self.earlier.requests.is_empty()
    }
}

/// What a span says about its peer. Any part may be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The kind of database or cache, such as `postgresql`.
    pub store: String,
    /// The kind of message queue, such as `kafka`.
    pub queue: String,
    /// The peer's host name or address.
    pub host: String,
    /// The peer's port, as the span spells it.
    pub port: String,
}

impl Ord for Target {
    fn cmp(&self, other: &Target) -> Ordering {
        let [own, other] = [self, other].map(|it| sort_key([&it.store, &it.queue, &it.host, &it.port]));
        own.cmp(&other)
    }
}

impl PartialOrd for Target {
    fn partial_cmp(&self, other: &Target) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Something that services call: a database, a cache, a queue or a host.
#[derive(Debug, Clone, Default)]
pub struct Peer {
    /// The name to display. The calls without an address are collected in one peer with an empty name.
    pub name: String,
    /// `database`, `cache`, `queue` or `host`. Empty for the peer without a name.
    pub kind: &'static str,
    /// The services that answer at the peer's address. A dependency has none.
    pub services: BTreeSet<String>,
    /// The calls to the peer, by calling service.
    pub calls: BTreeMap<String, Operations>,
    /// The different ways in which spans name the peer.
    pub targets: BTreeSet<Target>,
    /// The times of some calls that succeeded.
    pub successes: BTreeSet<Micros>,
}

impl Peer {
    /// Returns true if the peer sends no spans of its own, and is known only from the calls that services make.
    pub fn is_dependency(&self) -> bool {
        self.services.is_empty() && !self.name.is_empty()
    }

    /// Returns the names of the services that call the peer.
    pub fn callers(&self) -> impl Iterator<Item = &String> {
        self.calls.keys()
    }

    /// Sums the calls from one service, in one `environment` if that is given. Returns `None` if there are none.
    pub fn calls_in(&self, caller: &str, environment: Option<&str>) -> Option<Figures> {
        let own =
            self.calls.get(caller)?.iter().filter(|(it, _)| environment.is_none_or(|name| it.environment == name));
        Some(Figures::sum(own.flat_map(|(_, minutes)| minutes.values()))).filter(|all| all.stored > 0.0)
    }
}

/// The figures of all services and their peers, and the time that the figures cover.
#[derive(Debug, Clone, Default)]
pub struct System {
    /// The start of the time that was read.
    pub read_from: Micros,
    /// The range from the first row that was read to the moment that is judged.
    pub observed: Range<Micros>,
    /// The start of the requested time range. The baseline uses the same time of day on earlier days.
    pub judged_from: Micros,
    /// The end of the requested time range, if that goes on after `observed`.
    pub asked_until: Micros,
    /// True if rows may be missing, so that nothing can be called silent.
    pub is_partial: bool,
    /// What each service sent, by the service's name.
    pub services: BTreeMap<String, Sent>,
    /// The peers, sorted by name.
    pub peers: Vec<Peer>,
    /// The changes of version during the time that was read.
    pub deploys: Vec<Deploy>,
}

/// Something that can be the cause of an incident.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Node {
    /// The service with this name.
    Service(String),
    /// The peer with this index in [`System::peers`].
    Peer(usize),
}

impl System {
    /// Returns the time range whose incidents are wanted.
    pub(crate) fn judged(&self) -> Range<Micros> {
        self.judged_from.max(self.read_from).min(self.observed.end)..self.observed.end
    }

    /// Returns true if any service had requests or messages at this time of day `days` days ago. `days` must be one of
    /// the [`DAYS`].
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

    /// Returns all requests of a service, or all calls to a peer.
    /// With an `environment`, only the requests or calls there count.
    pub fn requests(&self, node: &Node, environment: Option<&str>) -> Minutes {
        let all: Vec<&Operations> = match node {
            Node::Service(name) => self.services.get(name).into_iter().map(|sent| &sent.requests).collect(),
            Node::Peer(at) => self.peers[*at].calls.values().collect(),
        };
        let there = all.into_iter().flatten().filter(|(it, _)| environment.is_none_or(|name| it.environment == name));
        merged(there.map(|(_, minutes)| minutes))
    }

    /// Returns the node that calls to a peer reach, or `None` if the calls have no address.
    pub(crate) fn callee(&self, place: usize) -> Option<Node> {
        let peer = &self.peers[place];
        match peer.services.first() {
            Some(only) if peer.services.len() == 1 => Some(Node::Service(only.clone())),
            _ => (!peer.name.is_empty()).then_some(Node::Peer(place)),
        }
    }
}
