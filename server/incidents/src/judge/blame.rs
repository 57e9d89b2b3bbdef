//! Uses traces to find the cause of a [`Finding`]. The cause is the [`Node`] in which most of the time was lost or most
//! of the failures began.
//!
//! Traces from the start of the finding, its onset, are compared with traces from just before. Each request is divided
//! into [`Site`]s. For example, the sites of a request to `web` may take these times:
//!
//! | site | before | during | lost |
//! |---|---|---|---|
//! | the work of `web` | 20 ms | 20 ms | 0 ms |
//! | the work of `cart` | 10 ms | 110 ms | 100 ms |
//! | the calls from `cart` to Redis | 1 ms | 601 ms | 600 ms |
//!
//! Redis accounts for more than half of the lost time, so Redis is the cause.
use super::findings::{Finding, Measure};
use super::rules::Symptom;
use super::sample::{Placed, Role, Sample, Site};
use super::system::Node;
use super::tally::FACTOR;
use metlog_model::sent::sketch;
use std::collections::BTreeMap;

/// A cause must account for at least this share of the lost time or of the failures.
const MOST: f64 = 0.5;
/// A call counts as repeated if a request makes the call this many times as often as usual. A new call is treated as
/// usually made once. The factor is above the usual number of retries, so that retries do not count as repeats.
const REPEATED: f64 = 5.0;
/// When calls to one callee are slow, the caller itself is suspected if its calls to other callees are slow too, which
/// a slow callee would not explain. Those other calls must lose more than this share of the time lost with that callee.
const OTHER_CALLS_MIN: f64 = 0.15;
/// The search for retries looks at only this many children of a span, since the search runs again for each call of a
/// long loop.
const CHILDREN_MAX: usize = 100;

/// What one site contributed to a finding.
#[derive(Debug, Clone)]
pub(crate) struct Contribution {
    pub(crate) site: Site,
    /// The node that is blamed for this contribution.
    pub(crate) node: Node,
    /// For an average bad request: the ms lost here, or the chance that its failure began here.
    pub(crate) amount: f64,
    pub(crate) is_statement: bool,
    pub(crate) repeats: Option<Repeats>,
}

/// How often one request makes a call.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Repeats {
    pub(crate) now: f64,
    pub(crate) usually: f64,
}

/// What traces say about a finding.
#[derive(Debug, Clone, Default)]
pub(crate) struct Verdict {
    /// `None` if no single node explains most of the finding.
    pub(crate) cause: Option<Node>,
    /// What each site contributed, with the largest amount first. Empty if no trace shows the finding.
    pub(crate) contributions: Vec<Contribution>,
    /// For a silence, the service that used to send most of the requests.
    pub(crate) caller: Option<String>,
    /// For a silence, true if the silent service's callers record a client span for each call.
    pub(crate) has_client_spans: bool,
    /// True if the finding is about calls that belong to no request, such as background connections.
    pub(crate) is_detached: bool,
    /// True for a loss of traffic that a slowdown explains: callers that wait for their answers send less.
    pub(crate) follows_slowdown: bool,
}

/// How a site behaved before the onset.
#[derive(Debug, Clone, Copy, Default)]
struct Usual {
    median_ms: f64,
    p90_ms: f64,
    mostly_fails: bool,
}

type Amounts<'s> = BTreeMap<&'s Site, f64>;

/// A comparison of the traces during an onset with the traces before the onset.
pub(crate) struct Comparison<'s> {
    before: &'s Sample,
    during: &'s Sample,
    usual: BTreeMap<&'s Site, Usual>,
    /// The pairs of caller and callee for which the caller is blamed for the time that the calls lose.
    slow_callers: Vec<(&'s String, &'s Node)>,
}

fn quantile(mut values: Vec<f64>, share: f64) -> f64 {
    values.sort_by(f64::total_cmp);
    let rank = sketch::rank(share, values.len() as f64) as usize;
    values.get(rank.saturating_sub(1)).copied().unwrap_or_default()
}

/// Sums the amounts by key, and returns the key with the largest sum and that key's share of the total.
fn largest<K: Ord>(amounts: impl IntoIterator<Item = (K, f64)>) -> Option<(K, f64)> {
    let mut sums: BTreeMap<K, f64> = BTreeMap::new();
    amounts.into_iter().for_each(|(key, amount)| *sums.entry(key).or_default() += amount);
    let total: f64 = sums.values().sum();
    sums.into_iter().max_by(|one, two| one.1.total_cmp(&two.1)).map(|(key, sum)| (key, sum / total))
}

/// Returns the key whose share of the total is at least [`MOST`], if there is one.
fn majority<K: Ord>(amounts: impl IntoIterator<Item = (K, f64)>) -> Option<K> {
    largest(amounts).filter(|(_, share)| *share >= MOST).map(|(key, _)| key)
}

impl<'s> Comparison<'s> {
    pub(crate) fn new(before: &'s Sample, during: &'s Sample) -> Comparison<'s> {
        let mut by_site: BTreeMap<&Site, Vec<&Placed>> = BTreeMap::new();
        before.spans.iter().for_each(|placed| by_site.entry(&placed.site).or_default().push(placed));
        let usual = by_site.into_iter().map(|(site, spans)| {
            let times = Vec::from_iter(spans.iter().map(|placed| placed.own_ms));
            let mostly_fails = 2 * spans.iter().filter(|placed| placed.span.has_failed).count() > spans.len();
            (site, Usual { median_ms: quantile(times.clone(), 0.5), p90_ms: quantile(times, 0.9), mostly_fails })
        });
        let mut comparison = Comparison { before, during, usual: usual.collect(), slow_callers: Vec::new() };
        comparison.slow_callers = comparison.find_slow_callers();
        comparison
    }

    fn usual(&self, site: &Site) -> Usual {
        self.usual.get(site).copied().unwrap_or_default()
    }

    /// Returns the ms that a span lost in its own time. The loss is measured from the usual median. Only a time above
    /// the usual 90th percentile counts, so that the ordinary scatter of many spans does not add up to a loss.
    fn lost_ms(&self, placed: &Placed) -> f64 {
        let usual = self.usual(&placed.site);
        if placed.own_ms > usual.p90_ms { placed.own_ms - usual.median_ms } else { 0.0 }
    }

    /// Finds the calls whose lost time is the caller's fault.
    ///
    /// Time between two nodes may be lost at either end: a process that lacks CPU, or has a slow network, sees all its
    /// calls as slow. The end that also loses more time elsewhere is blamed. In doubt, the callee is blamed.
    fn find_slow_callers(&self) -> Vec<(&'s String, &'s Node)> {
        let mut of_calls: BTreeMap<(&String, &Node), f64> = BTreeMap::new();
        let mut in_calls: BTreeMap<Node, f64> = BTreeMap::new();
        let mut in_own_work: BTreeMap<Node, f64> = BTreeMap::new();
        for placed in self.during.awaited() {
            let Site { service, callee, .. } = &placed.site;
            let lost = self.lost_ms(placed);
            let sums = if callee.is_some() { &mut in_calls } else { &mut in_own_work };
            *sums.entry(Node::Service(service.clone())).or_default() += lost;
            if let Some(callee) = callee {
                *in_calls.entry(callee.clone()).or_default() += lost;
                *of_calls.entry((service, callee)).or_default() += lost;
            }
        }
        of_calls.retain(|(caller, callee), lost| {
            let caller = Node::Service((*caller).clone());
            let in_other_calls = |node: &Node| in_calls[node] - *lost;
            let elsewhere = |node: &Node| in_other_calls(node) + in_own_work.get(node).unwrap_or(&0.0);
            // The caller's own work is weaker evidence than its other calls, since that time also grows while requests
            // wait for a connection to a slow callee.
            let is_suspect = in_other_calls(&caller) > OTHER_CALLS_MIN * *lost || elsewhere(&caller) > *lost;
            is_suspect && elsewhere(&caller) > elsewhere(callee)
        });
        of_calls.into_keys().collect()
    }

    /// Returns the node that is blamed for the time that is lost at a site.
    fn slow_end(&self, site: &Site) -> Node {
        let callee = site.callee.as_ref().filter(|callee| !self.slow_callers.contains(&(&site.service, callee)));
        callee.cloned().unwrap_or_else(|| Node::Service(site.service.clone()))
    }

    pub(crate) fn verdict(&self, finding: &Finding) -> Verdict {
        let spans = &self.during.spans;
        let bad = Vec::from_iter((0..spans.len()).filter(|at| spans[*at].span.shows(finding)));
        let mut contributions = match finding.episode.symptom {
            Symptom::Silent | Symptom::LessTraffic => return self.usual_caller(finding),
            Symptom::Failing => self.failures(&bad),
            _ => self.losses_or_times(finding, &bad),
        };
        contributions.retain(|contribution| contribution.amount > 0.0);
        contributions.iter_mut().for_each(|contribution| contribution.amount /= bad.len() as f64);
        contributions.sort_by(|one, two| two.amount.total_cmp(&one.amount));
        let cause = majority(contributions.iter().map(|it| (&it.node, it.amount))).cloned();
        let is_detached = finding.measure != Measure::Requests && bad.iter().all(|at| spans[*at].parent.is_none());
        Verdict { cause, contributions, is_detached, ..Verdict::default() }
    }

    fn usual_caller(&self, finding: &Finding) -> Verdict {
        let spans = &self.before.spans;
        let own = spans.iter().filter(|placed| placed.span.belongs_to(finding) && finding.is_about(&placed.span.name));
        let parents = Vec::from_iter(own.filter_map(|placed| Some(&spans[placed.parent?].span)));
        Verdict {
            caller: majority(parents.iter().map(|parent| (&parent.service, 1.0))).cloned(),
            has_client_spans: parents.iter().all(|parent| parent.is_call()),
            ..Verdict::default()
        }
    }

    /// Returns the time lost at each site or, after a gradual slowdown, the whole time spent there.
    ///
    /// `bad` has the indices of the finding's bad spans in `during`.
    ///
    /// A slowdown that built up over hours is in the `before` traces too, so the comparison explains little. In that
    /// case, compare with an empty sample, so that all time counts as lost. The site that now takes most of the time is
    /// thus assumed to have grown.
    fn losses_or_times(&self, finding: &Finding, bad: &[usize]) -> Vec<Contribution> {
        let losses = self.losses(finding, bad);
        let Some(usual_ms) = finding.usually.ms else { return losses };
        let earlier = self.alike_before(finding, bad).into_iter().map(|at| self.before.spans[at].span.ms);
        let was_slow = quantile(earlier.collect(), 0.5) > FACTOR * usual_ms;
        let excess: f64 = bad.iter().map(|at| self.during.spans[*at].span.ms - usual_ms).sum();
        if was_slow && losses.iter().map(|it| it.amount).sum::<f64>() < MOST * excess {
            return Comparison::new(&Sample::default(), self.during).losses(finding, bad);
        }
        losses
    }

    /// Returns the indices of the spans in `before` that have the same operation as one of the `bad` spans.
    fn alike_before(&self, finding: &Finding, bad: &[usize]) -> Vec<usize> {
        let is_alike = |at: &usize| {
            let span = &self.before.spans[*at].span;
            span.belongs_to(finding) && bad.iter().any(|at| self.during.spans[*at].span.name == span.name)
        };
        (0..self.before.spans.len()).filter(is_alike).collect()
    }

    fn losses(&self, finding: &Finding, bad: &[usize]) -> Vec<Contribution> {
        let repeated = self.repeated_calls(finding, bad);
        let mut lost: BTreeMap<(&Site, Node), Contribution> = BTreeMap::new();
        for top in bad {
            self.during.walk(*top, |placed, weight| {
                let site = &placed.site;
                let repeats = repeated.get(site).copied();
                let caller = placed.parent.filter(|_| repeats.is_some()).map_or(placed, |at| &self.during.spans[at]);
                let node = match self.retried_call(caller) {
                    Some(failed) => self.origin(failed).1,
                    // A service that repeats a successful call is blamed for all the work that the repeats cause.
                    None if repeats.is_some() => Node::Service(site.service.clone()),
                    None => self.slow_end(site),
                };
                let ms =
                    repeats.map_or_else(|| self.lost_ms(placed), |it| placed.span.ms * (1.0 - it.usually / it.now));
                lost.entry((site, node.clone()))
                    .or_insert_with(|| Contribution { repeats, ..Contribution::new(placed, node) })
                    .amount += weight * ms;
                repeats.is_none()
            });
        }
        lost.into_values().collect()
    }

    /// Returns a failed call that `caller` retried, if there is one. The time that the caller lost then went into the
    /// further attempts and the pauses between attempts.
    fn retried_call(&self, caller: &Placed) -> Option<usize> {
        let spans = &self.during.spans;
        let calls = caller.children.iter().copied().take(CHILDREN_MAX).filter(|at| spans[*at].span.is_call());
        let is_new_failure = |at: &usize| spans[*at].span.has_failed && !self.usual(&spans[*at].site).mostly_fails;
        let failed = calls.clone().find(is_new_failure)?;
        let attempts = Vec::from_iter(calls.filter(|at| spans[*at].site == spans[failed].site));
        let failures = attempts.iter().filter(|at| spans[**at].span.has_failed).count();
        (attempts.len() > 1 && 2 * failures >= attempts.len()).then_some(failed)
    }

    /// Returns the calls that most bad requests make far more often than any request in `before` did.
    fn repeated_calls(&self, finding: &Finding, bad: &[usize]) -> BTreeMap<&'s Site, Repeats> {
        let count = |sample: &'s Sample, top: usize| {
            let mut calls = Amounts::new();
            sample.walk(top, |placed, _| {
                if placed.span.is_call() {
                    *calls.entry(&placed.site).or_default() += 1.0;
                }
                true
            });
            calls
        };
        let earlier = Vec::from_iter(self.alike_before(finding, bad).into_iter().map(|top| count(self.before, top)));
        let later = Vec::from_iter(bad.iter().map(|top| count(self.during, *top)));
        let frequent: Amounts<'s> =
            later.iter().flatten().map(|(site, n)| (*site, *n)).filter(|(_, n)| *n >= REPEATED).collect();
        let repeats = frequent.into_keys().filter_map(|site| {
            let counts =
                |requests: &[Amounts<'s>]| Vec::from_iter(requests.iter().map(|it| *it.get(site).unwrap_or(&0.0)));
            let most = counts(&earlier).into_iter().reduce(f64::max)?;
            let repeats = Repeats { now: quantile(counts(&later), 0.5), usually: quantile(counts(&earlier), 0.5) };
            (repeats.now >= REPEATED * most.max(1.0)).then_some((site, repeats))
        });
        repeats.collect()
    }

    fn failures(&self, bad: &[usize]) -> Vec<Contribution> {
        let mut began: BTreeMap<(&Site, Node), Contribution> = BTreeMap::new();
        for top in bad {
            let (placed, node) = self.origin(*top);
            began.entry((&placed.site, node.clone())).or_insert_with(|| Contribution::new(placed, node)).amount += 1.0;
        }
        began.into_values().collect()
    }

    /// Returns the span in which a failure began, and the node that is blamed for the failure.
    fn origin(&self, top: usize) -> (&'s Placed, Node) {
        let deepest = std::iter::successors(Some(top), |at| self.failed_child(*at)).last().unwrap_or(top);
        let failed = &self.during.spans[deepest];
        match (self.held_up_by(deepest), &failed.site.callee) {
            (Some(slow), _) => (slow, self.slow_end(&slow.site)),
            (None, Some(callee)) => (failed, callee.clone()),
            (None, None) => (failed, Node::Service(failed.span.service.clone())),
        }
    }

    /// Returns the latest failed span below a failed `parent`.
    ///
    /// - The search descends through *steps* (spans of a service's internal work) that did not fail, since these often
    ///   have no status.
    /// - A span whose site mostly failed before the onset too is skipped, because it cannot explain why a span that
    ///   used to succeed fails now.
    /// - A failed step without children is the last choice. Such a step may only report the failure, as `http send`
    ///   does in Python web applications that use the ASGI interface.
    fn failed_child(&self, parent: usize) -> Option<usize> {
        let spans = &self.during.spans;
        let is_new = |at: usize| !self.usual(&spans[at].site).mostly_fails;
        let mut failed = Vec::new();
        let mut next = spans[parent].children.clone();
        while let Some(at) = next.pop() {
            if spans[at].span.has_failed && (is_new(at) || !is_new(parent)) {
                failed.push(at);
            } else if spans[at].span.role != Role::Request {
                next.extend(&spans[at].children);
            }
        }
        let is_leaf = |placed: &Placed| placed.span.role == Role::Step && placed.children.is_empty();
        failed.into_iter().max_by_key(|at| (!is_leaf(&spans[*at]), spans[*at].span.start))
    }

    /// Returns a descendant that lost more than half of a failed span's duration. The failure is then probably a
    /// timeout.
    fn held_up_by(&self, failed: usize) -> Option<&'s Placed> {
        let top = &self.during.spans[failed];
        let mut slow = None;
        self.during.walk(failed, |placed, weight| {
            let is_unusual = self.usual.get(&placed.site).is_some_and(|usual| placed.own_ms > 2.0 * usual.p90_ms);
            if is_unusual && placed.site != top.site && weight * self.lost_ms(placed) > MOST * top.span.ms {
                slow = Some(placed);
            }
            true
        });
        slow
    }
}

impl Contribution {
    fn new(placed: &Placed, node: Node) -> Contribution {
        let is_statement = !placed.span.statement.is_empty();
        Contribution { site: placed.site.clone(), node, amount: 0.0, is_statement, repeats: None }
    }
}
