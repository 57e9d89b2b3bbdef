//! Some whole traces, in which each moment of a request belongs to one part: a service's own work, or a call.
//!
//! Say a request to `web` takes 100 ms. Its call to `cart` takes 80, of which `cart`'s own span has 30. Then `web` has
//! 20 ms of its own, `cart` has 30, and 50 lie between the two. Only durations are compared across services, since
//! their clocks differ.
use super::figures::Micros;
use super::findings::{Finding, Measure};
use super::system::{Node, System};
use super::tally::Bad;
use std::collections::{BTreeMap, HashMap};

/// A child that takes this many times as long as its parent was not waited for. Clocks and buffers explain less.
const DETACHED: f64 = 1.2;

/// What a span stands for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Role {
    /// A request that its service served.
    Request,
    /// A request from a queue. Its producer does not wait for it.
    Job,
    /// A call to the peer at this place.
    Call(usize),
    /// Other work of its service.
    #[default]
    Step,
}

/// A span of a trace that explains a finding.
#[derive(Debug, Clone, Default)]
pub struct Span {
    /// Like `parent`, it includes the trace's ID.
    pub id: String,
    /// The ID of its parent, if it has one.
    pub parent: String,
    /// The service that sent it.
    pub service: String,
    /// Empty if it names none.
    pub environment: String,
    /// The name of its operation.
    pub name: String,
    /// What it asked of a database, without literal values; may be empty.
    pub statement: String,
    /// What it stands for.
    pub role: Role,
    /// When it began.
    pub start: Micros,
    /// How long it took.
    pub ms: f64,
    /// True if its status is `error`.
    pub has_failed: bool,
}

impl Span {
    fn end(&self) -> Micros {
        self.start.saturating_add((self.ms * 1e3) as Micros)
    }

    pub(crate) fn is_call(&self) -> bool {
        matches!(self.role, Role::Call(_))
    }

    /// True if it has the service, environment and measure of a finding.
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

    /// True if it is one of the bad requests or calls that a finding is about.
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
pub(crate) struct Part {
    pub(crate) service: String,
    /// What the service calls; `None` for its own work.
    pub(crate) callee: Option<Node>,
    /// The statement, or else the name of the spans.
    pub(crate) name: String,
}

/// A span in its trace.
#[derive(Debug)]
pub(super) struct Placed {
    pub(super) span: Span,
    pub(super) part: Part,
    pub(super) parent: Option<usize>,
    /// The children that it waited for.
    pub(super) children: Vec<usize>,
    /// The time that none of them covers.
    pub(super) own_ms: f64,
    /// The share of their time that held it up. It is below 1 if they ran side by side.
    children_weight: f64,
}

#[derive(Debug, Default)]
pub(crate) struct Sample {
    pub(super) spans: Vec<Placed>,
}

impl Sample {
    /// `earlier` tells who used to answer the calls that nobody answers here.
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
            let part = Part { service: span.service.clone(), callee, name: name.clone() };
            let awaited = awaited(&spans, &children, at);
            let covered = covered_ms(awaited.iter().map(|child| &spans[*child])).min(span.ms);
            let total: f64 = awaited.iter().map(|child| spans[*child].ms).sum();
            let children_weight = if total > 0.0 { covered / total } else { 1.0 };
            let own_ms = span.ms - covered;
            Placed { span: span.clone(), part, parent: parents[at], children: awaited, own_ms, children_weight }
        };
        Sample { spans: spans.iter().enumerate().map(place).collect() }
    }

    /// The service that answers each caller's calls of one name to one peer; `None` if there are several.
    fn callees(&self) -> BTreeMap<(&str, &str, usize), Option<&Node>> {
        let mut callees = BTreeMap::new();
        for Placed { span, part, .. } in &self.spans {
            if let (Role::Call(peer), Some(callee @ Node::Service(_))) = (span.role, &part.callee) {
                let known = callees.entry((&*span.service, &*span.name, peer)).or_insert(Some(callee));
                known.take_if(|known| *known != callee);
            }
        }
        callees
    }

    /// The roots and the jobs, and all spans that they waited for.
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

    /// Visits a span and all that it waited for, each with the share of its time that held the first one up. The
    /// children of a span are left out if `visit` returns false.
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

/// The place of each span's parent. They form no circle, whatever the spans say.
fn parents(spans: &[Span]) -> Vec<Option<usize>> {
    let places = |are_calls: bool| -> HashMap<&str, usize> {
        let chosen = spans.iter().enumerate().filter(|(_, span)| span.is_call() == are_calls);
        chosen.map(|(at, span)| (&*span.id, at)).collect()
    };
    let calls = places(true);
    let others = places(false);
    // A client and its server may share an ID. The children are then the server's.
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

/// The children that a span waited for.
fn awaited(spans: &[Span], children: &[Vec<usize>], at: usize) -> Vec<usize> {
    let parent = &spans[at];
    let calls = children[at].iter().map(|child| &spans[*child]).filter(|child| child.is_call());
    let mut calls = Vec::from_iter(calls.map(|call| call.start));
    calls.sort_unstable();
    let is_awaited = |place: &usize| {
        let child = &spans[*place];
        // Some frameworks put a handler's span beside its calls instead of above them. Its time is theirs.
        let next_call = calls.get(calls.partition_point(|start| *start < child.start));
        let is_leaf = child.role == Role::Step && children[*place].is_empty() && !child.has_failed;
        let is_wrapper = is_leaf && next_call.is_some_and(|start| *start < child.end());
        // A parent that timed out has waited too.
        let has_waited = parent.is_call() || parent.has_failed || child.ms <= DETACHED * parent.ms;
        child.role != Role::Job && !is_wrapper && has_waited
    };
    children[at].iter().copied().filter(is_awaited).collect()
}

/// The time in which any of these spans ran.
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
