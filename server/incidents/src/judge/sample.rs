//! A sample of whole traces, in which each moment of a request is assigned to one [`Site`]: a service's own work, or a
//! call. A span's own time is the time in which it waits for no child.
//!
//! Say a request to `web` takes 100 ms, and makes one call to `cart`:
//!
//! | span | duration | own time | site |
//! |---|---|---|---|
//! | the request to `web` | 100 ms | 20 ms | the work of `web` |
//! | the call from `web` to `cart` | 80 ms | 50 ms | between the two services |
//! | the request to `cart` | 30 ms | 30 ms | the work of `cart` |
//!
//! Only durations are compared across services, since the services' clocks differ.
use super::figures::Micros;
use super::findings::{Finding, Measure};
use super::system::{Node, System};
use super::tally::Bad;
use std::collections::{BTreeMap, HashMap};

/// A parent is assumed not to have waited for a child that takes more than this multiple of the parent's duration. An
/// awaited child can seem a little longer than its parent, because of clocks and buffering, but not by this much.
const DETACHED: f64 = 1.2;

/// What a span stands for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Role {
    /// A request that the span's service served.
    Request,
    /// A request from a queue. The producer does not wait for the job.
    Job,
    /// A call to a peer. The number is an index into `System::peers`.
    Call(usize),
    /// Any other work within the span's service.
    #[default]
    Step,
}

/// A span of a trace that is read to find the cause of a fault.
#[derive(Debug, Clone, Default)]
pub struct Span {
    /// The span's ID. Like `parent`, this includes the trace's ID, and so is unique across traces.
    pub id: String,
    /// The ID of the parent span, if there is one.
    pub parent: String,
    /// The service that sent the span.
    pub service: String,
    /// The environment, or the empty string if the span names none.
    pub environment: String,
    /// The name of the operation.
    pub name: String,
    /// The database statement without literal values, or the empty string.
    pub statement: String,
    /// Whether the span is a request, a job, a call or other work.
    pub role: Role,
    /// The start time, by the sender's clock.
    pub start: Micros,
    /// The duration, in milliseconds.
    pub ms: f64,
    /// True if the span's status is `error`.
    pub has_failed: bool,
}

impl Span {
    fn end(&self) -> Micros {
        self.start.saturating_add((self.ms * 1e3) as Micros)
    }

    pub(crate) fn is_call(&self) -> bool {
        matches!(self.role, Role::Call(_))
    }

    /// Returns true if the span is among the requests or calls that a [`Finding`] counts, whether good or bad.
    pub(crate) fn belongs_to(&self, finding: &Finding) -> bool {
        let measure = match self.role {
            Role::Request | Role::Job => Measure::Requests,
            Role::Call(peer) => Measure::Calls(peer),
            Role::Step => return false,
        };
        measure == finding.measure
            && self.service == finding.service
            && finding.named_environment().is_none_or(|environment| *environment == self.environment)
    }

    /// Returns true if the span is one of the failed or slow requests or calls that a finding is about.
    pub(crate) fn shows(&self, finding: &Finding) -> bool {
        let is_bad = |criterion: Bad| match criterion {
            Bad::Failed => self.has_failed,
            Bad::SlowerThan(limit) => self.ms > limit,
        };
        self.belongs_to(finding) && finding.criterion(&self.name).is_some_and(is_bad)
    }
}

/// A place where time is spent, or a failure begins.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Site {
    pub(crate) service: String,
    /// What the service calls; `None` for its own work.
    pub(crate) callee: Option<Node>,
    /// The statement, or else the name of the spans.
    pub(crate) name: String,
}

/// A span with its position in the trace. `parent` and `children` are indices into the sample's spans.
#[derive(Debug)]
pub(super) struct Placed {
    pub(super) span: Span,
    pub(super) site: Site,
    pub(super) parent: Option<usize>,
    /// The children that the span waited for.
    pub(super) children: Vec<usize>,
    /// The part of the span's duration that no awaited child covers.
    pub(super) own_ms: f64,
    /// The share of the children's total duration that delayed the span. For two equally long children that ran in
    /// parallel, this is 0.5.
    children_weight: f64,
}

#[derive(Debug, Default)]
pub(crate) struct Sample {
    pub(super) spans: Vec<Placed>,
}

impl Sample {
    /// Links spans into traces. A call's callee is the service of its server span. If there is none, as when the callee
    /// is down, the `earlier` sample from before the fault tells which service used to answer.
    pub(crate) fn new(system: &System, spans: Vec<Span>, earlier: &Sample) -> Sample {
        let parents = parents(&spans);
        let mut children = vec![Vec::new(); spans.len()];
        for (at, parent) in parents.iter().enumerate() {
            if let Some(parent) = parent {
                children[*parent].push(at);
            }
        }
        let answered = earlier.callees();
        let place = |(at, span): (usize, &Span)| {
            let server = children[at].iter().map(|child| &spans[*child]).find(|child| child.role == Role::Request);
            let callee = match (span.role, server) {
                (Role::Call(_), Some(server)) => Some(Node::Service(server.service.clone())),
                (Role::Call(peer), None) => {
                    let usual = answered.get(&(&*span.service, &*span.name, peer)).copied().flatten();
                    usual.cloned().or_else(|| system.callee(peer))
                }
                _ => None,
            };
            let name = if span.statement.is_empty() { &span.name } else { &span.statement };
            let site = Site { service: span.service.clone(), callee, name: name.clone() };
            let awaited = awaited(&spans, &children, at);
            let covered = covered_ms(awaited.iter().map(|child| &spans[*child])).min(span.ms);
            let total: f64 = awaited.iter().map(|child| spans[*child].ms).sum();
            let children_weight = if total > 0.0 { covered / total } else { 1.0 };
            let own_ms = span.ms - covered;
            Placed { span: span.clone(), site, parent: parents[at], children: awaited, own_ms, children_weight }
        };
        Sample { spans: spans.iter().enumerate().map(place).collect() }
    }

    /// Maps each caller, span name and peer to the service that answers the calls, or to `None` if several services do.
    fn callees(&self) -> BTreeMap<(&str, &str, usize), Option<&Node>> {
        let mut callees = BTreeMap::new();
        for Placed { span, site, .. } in &self.spans {
            if let (Role::Call(peer), Some(callee @ Node::Service(_))) = (span.role, &site.callee) {
                let known = callees.entry((&*span.service, &*span.name, peer)).or_insert(Some(callee));
                known.take_if(|known| *known != callee);
            }
        }
        callees
    }

    /// Returns the root spans and the jobs, together with all awaited descendants.
    pub(super) fn awaited(&self) -> Vec<&Placed> {
        let mut awaited = Vec::new();
        for (top, _) in self.spans.iter().enumerate().filter(|(_, it)| it.parent.is_none() || it.span.role == Role::Job)
        {
            self.walk(top, |placed, _| {
                awaited.push(placed);
                true
            });
        }
        awaited
    }

    /// Visits the span `top` and all awaited descendants. `visit` also gets the share of each span's time that delayed
    /// `top`. If `visit` returns false, the children of that span are skipped.
    pub(super) fn walk<'s>(&'s self, top: usize, mut visit: impl FnMut(&'s Placed, f64) -> bool) {
        let mut next = vec![(top, 1.0)];
        while let Some((at, weight)) = next.pop() {
            let placed = &self.spans[at];
            if visit(placed, weight) {
                next.extend(placed.children.iter().map(|child| (*child, weight * placed.children_weight)));
            }
        }
    }
}

/// Returns the index of each span's parent. Cycles in the senders' data are broken.
fn parents(spans: &[Span]) -> Vec<Option<usize>> {
    let places = |are_calls: bool| -> HashMap<&str, usize> {
        let chosen = spans.iter().enumerate().filter(|(_, span)| span.is_call() == are_calls);
        chosen.map(|(at, span)| (&*span.id, at)).collect()
    };
    let calls = places(true);
    let others = places(false);
    // In some tracers, a call's client span and server span have the same ID. The server span is then the client span's
    // child, and the parent of all spans that name this ID as their parent.
    let mut parents = Vec::from_iter(spans.iter().map(|span| {
        let client = calls.get(&*span.id).filter(|_| !span.is_call());
        client.or_else(|| others.get(&*span.parent)).or_else(|| calls.get(&*span.parent)).copied()
    }));
    let mut reached_from = vec![None; spans.len()];
    for start in 0..spans.len() {
        let mut next = Some(start);
        while let Some(at) = next.filter(|at| reached_from[*at].is_none()) {
            reached_from[at] = Some(start);
            parents[at].take_if(|parent| reached_from[*parent] == Some(start));
            next = parents[at];
        }
    }
    parents
}

/// Returns the children that the span with the index `at` waited for.
fn awaited(spans: &[Span], children: &[Vec<usize>], at: usize) -> Vec<usize> {
    let parent = &spans[at];
    let calls = children[at].iter().map(|child| &spans[*child]).filter(|child| child.is_call());
    let mut calls = Vec::from_iter(calls.map(|call| call.start));
    calls.sort_unstable();
    let is_awaited = |place: &usize| {
        let child = &spans[*place];
        // Some frameworks make a handler's span a sibling of the handler's calls instead of their parent. Such a
        // wrapper is skipped, because its time is really the calls' time.
        let next_call = calls.get(calls.partition_point(|start| *start < child.start));
        let is_leaf = child.role == Role::Step && children[*place].is_empty() && !child.has_failed;
        let is_wrapper = is_leaf && next_call.is_some_and(|start| *start < child.end());
        // A parent that timed out was waiting for the child, even though the child took longer.
        let has_waited = parent.is_call() || parent.has_failed || child.ms <= DETACHED * parent.ms;
        child.role != Role::Job && !is_wrapper && has_waited
    };
    children[at].iter().copied().filter(is_awaited).collect()
}

/// Returns the total time during which at least one of the spans ran. Overlaps count once.
fn covered_ms<'s>(spans: impl Iterator<Item = &'s Span>) -> f64 {
    let mut times = Vec::from_iter(spans.map(|span| (span.start, span.end())));
    times.sort_unstable();
    let mut covered = 0.0;
    let mut reached = Micros::MIN;
    for (start, end) in times {
        covered += (end - start.max(reached)).max(0) as f64 / 1e3;
        reached = reached.max(end);
    }
    covered
}
