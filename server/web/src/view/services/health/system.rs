//! All that the overview knows of the services and their dependencies, and the episodes that the rules find in it.
use super::super::deploys::Deploy;
use super::super::service::Source;
use super::rules::{self, Episode, OF_REQUESTS};
use crate::view::traces::figures::peers::Peer;
use crate::view::traces::figures::{Figures, MINUTE, Minutes, merge};
use metlog_reports::range::Micros;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A deploy is "just before" an incident if it is at most this much earlier.
const DEPLOY_LEAD: Micros = 10 * MINUTE;

/// What a service sent.
#[derive(Debug, Clone, Default)]
pub(super) struct Sent {
    pub(super) requests: Minutes,
    pub(super) source: Source,
    /// Its errors are those of that severity.
    pub(super) messages: Minutes,
}

/// That one service calls another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Edge {
    pub(super) caller: String,
    pub(super) callee: String,
}

#[derive(Debug, Clone, Default)]
pub(super) struct System {
    /// From the first row that was read to the time that is judged.
    pub(super) observed: Range<Micros>,
    /// True if rows may be missing, so that nothing can be called silent.
    pub(super) is_partial: bool,
    pub(super) services: BTreeMap<String, Sent>,
    pub(super) peers: Vec<Peer>,
    /// Those that traces show, whether or not there are client spans.
    pub(super) edges: BTreeSet<Edge>,
    pub(super) deploys: Vec<Deploy>,
}

/// A service, or one of [`System::peers`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Node {
    Service(String),
    Peer(usize),
}

/// The episodes of each service and dependency.
pub(super) type Episodes = BTreeMap<Node, Vec<Episode>>;

/// The calls of all services to a peer.
pub(super) fn calls_to(peer: &Peer) -> Minutes {
    let mut calls = Minutes::new();
    peer.callers.values().for_each(|minutes| merge(&mut calls, minutes));
    calls
}

impl System {
    pub(super) fn name<'s>(&'s self, node: &'s Node) -> &'s str {
        match node {
            Node::Service(name) => name,
            Node::Peer(at) => &self.peers[*at].name,
        }
    }

    pub(super) fn episodes(&self) -> Episodes {
        let services = self.services.iter().map(|(name, sent)| (Node::Service(name.clone()), self.of_service(sent)));
        let dependencies = self.peers.iter().enumerate().filter(|(_, peer)| peer.is_dependency());
        services.chain(dependencies.map(|(at, peer)| (Node::Peer(at), self.of_calls(&calls_to(peer))))).collect()
    }

    fn of_service(&self, sent: &Sent) -> Vec<Episode> {
        let mut episodes = rules::failing(&sent.requests, OF_REQUESTS, self.observed.end);
        // Nobody misses a log of errors.
        let logged = Figures::sum(sent.messages.values());
        if !sent.requests.is_empty() {
            episodes.extend(self.silences(&sent.requests));
        } else if 2.0 * logged.errors < logged.count {
            episodes.extend(self.silences(&sent.messages));
        }
        episodes.extend(rules::slow(&sent.requests, self.observed.end));
        // Errors in the log are no news while something else is wrong.
        let mut logging = rules::more_errors(&sent.messages, &self.observed);
        let end = |episode: &Episode| episode.until.unwrap_or(Micros::MAX);
        logging.retain(|own| episodes.iter().all(|other| end(other) < own.since || end(own) < other.since));
        episodes.extend(logging);
        episodes
    }

    /// When calls failed or were slow.
    pub(super) fn of_calls(&self, calls: &Minutes) -> Vec<Episode> {
        rules::of_calls(calls, self.observed.end)
    }

    pub(super) fn silences(&self, minutes: &Minutes) -> Vec<Episode> {
        if self.is_partial { Vec::new() } else { rules::silent(minutes, &self.observed) }
    }

    /// A service's last deploy just before a time. An episode begins with a whole minute, which may include it, and a
    /// stray error may add the minute before.
    pub(super) fn deploy_before(&self, node: &Node, at: Micros) -> Option<&Deploy> {
        let Node::Service(name) = node else { return None };
        let times = at - DEPLOY_LEAD..at + 2 * MINUTE;
        let own = self.deploys.iter().filter(|deploy| deploy.service == *name && !deploy.is_rollback);
        own.filter(|deploy| times.contains(&deploy.at)).max_by_key(|deploy| deploy.at)
    }
}
