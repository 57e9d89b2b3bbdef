//! Finds the probers that are *silent*: their results stop before the end of the time range.
//!
//! Silence is measured from that end, never from the newest result, which would hide that all probers have died.
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_model::time::{DAY, Hour, SECOND};
use metlog_reports::range::Range;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// Results are overdue after this many of their intervals, plus [`DELAY`].
const RESULT_INTERVALS: f64 = 4.0;
/// A prober without peers has no results. It still reports its usage, every six intervals.
const USAGE_INTERVALS: f64 = 7.0;
/// How long a result may take beyond its interval, in µs: the longest timeout of a probe.
const DELAY: i64 = 10 * SECOND;

/// Returns the time up to which a page can have evidence, in µs since 1970 UTC.
pub(super) fn end(request: &RequestContext) -> i64 {
    request.range.end.min(request.now)
}

/// Returns the µs after which results with an interval of this many seconds are overdue.
pub(super) fn patience(interval: f64) -> i64 {
    with_delay(RESULT_INTERVALS * interval)
}

fn with_delay(seconds: f64) -> i64 {
    // Any sender can claim any interval.
    ((seconds * 1e6) as i64).clamp(0, DAY) + DELAY
}

/// What is known about the cause of a prober's silence. The worst comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// The node answers no probes either.
    Down,
    /// Nobody probes the node.
    Unknown,
    /// The node answers probes, so only its results go missing.
    ResultsMissing,
    /// The node told the others that it was shutting down.
    Left,
}

/// A silent prober.
#[derive(Debug, Clone)]
pub(super) struct Silent {
    pub(super) node: String,
    pub(super) cause: Cause,
    /// When the prober was last heard from, in µs since 1970 UTC. `None` if only other nodes tell of it.
    pub(super) last: Option<i64>,
}

/// The nodes that are known at the end of the time range.
#[derive(Debug, Clone, Default)]
pub(super) struct Probers {
    pub(super) nodes: BTreeSet<String>,
    /// The worst first.
    pub(super) silent: Vec<Silent>,
}

/// A prober's results.
#[derive(Deserialize)]
struct Reported {
    node: String,
    last: i64,
    interval: f64,
}

/// The recent probes of others to a node.
#[derive(Deserialize)]
struct Probed {
    node: String,
    first: i64,
    last: i64,
    answered: Option<i64>,
}

/// What the probers' messages tell about a node.
#[derive(Deserialize)]
struct Told {
    node: String,
    running: Option<i64>,
    leaving: Option<i64>,
}

impl Probers {
    /// Reads the probers of the time range, and of the day before its end, since a fault must not end by lasting.
    pub(super) async fn read(request: &RequestContext) -> Result<Probers, ViewError> {
        let end = end(request);
        let reported = read_reported(request, end).await?;
        let Some(patience_of_all) = reported.iter().map(|it| patience(it.interval)).max() else {
            return Ok(Probers::default());
        };
        let probed = read_probed(request, end - 2 * patience_of_all, end).await?;
        let overdue = Vec::from_iter(reported.iter().filter(|it| end - it.last >= patience(it.interval)));
        let told = match overdue.iter().map(|it| it.last - patience_of_all).min() {
            Some(start) => read_told(request, start, end).await?,
            None => BTreeMap::new(),
        };

        let is_recent = |at: i64| end - at < patience_of_all;
        let cause_of = |node: &str| match probed.get(node).filter(|it| is_recent(it.last)) {
            Some(probed) if probed.answered.is_some_and(is_recent) => Cause::ResultsMissing,
            Some(_) => Cause::Down,
            None => Cause::Unknown,
        };
        let judged = |it: &Reported| judge(it, cause_of(&it.node), told.get(&it.node), request.range.start..end);
        let mut silent = Vec::from_iter(overdue.into_iter().filter_map(judged));

        // A node that has just joined has no results yet, and a name that is no longer probed was only an address.
        let mut nodes = BTreeSet::from_iter(reported.iter().map(|it| it.node.clone()));
        for Probed { node, first, last, .. } in probed.values() {
            if nodes.insert(node.clone()) && !is_recent(*first) && is_recent(*last) {
                silent.push(Silent { node: node.clone(), cause: cause_of(node), last: None });
            }
        }

        silent.sort_by(|a, b| (a.cause, &a.node).cmp(&(b.cause, &b.node)));
        Ok(Probers { nodes, silent })
    }
}

/// Judges a prober whose results are overdue. `cause` is what the probes to it show. Returns `None` if it runs without
/// peers, or has left before `range`.
fn judge(reported: &Reported, cause: Cause, told: Option<&Told>, range: std::ops::Range<i64>) -> Option<Silent> {
    let last = told.and_then(|told| told.running).map_or(reported.last, |at| at.max(reported.last));
    let silent = |cause| Silent { node: reported.node.clone(), cause, last: Some(last) };

    // A departure that is older than the prober's last sign belongs to an earlier run. Two hosts' clocks are compared.
    match told.and_then(|told| told.leaving).filter(|at| *at >= last - DELAY) {
        Some(at) if cause == Cause::Unknown => (at >= range.start).then(|| silent(Cause::Left)),
        _ if cause != Cause::Down && range.end - last < with_delay(USAGE_INTERVALS * reported.interval) => None,
        _ => Some(silent(cause)),
    }
}

fn within(start: i64, end: i64) -> String {
    Range::from_instants(start, end).condition("timestamp")
}

async fn read_reported(request: &RequestContext, end: i64) -> Result<Vec<Reported>, ViewError> {
    // A start that stays the same for an hour lets each stored file's result be cached.
    let start = Hour::of(request.range.start.min(end - DAY).max(0)).start();
    let sql = format!(
        "select source as node, max(timestamp) as last, coalesce(max(interval_seconds), 0.0) as interval \
         from pings where {} group by 1",
        within(start, end)
    );
    request.query(&sql).await?.parse()
}

async fn read_probed(request: &RequestContext, start: i64, end: i64) -> Result<BTreeMap<String, Probed>, ViewError> {
    // gRPC probes are for the nodes of Distributed-trace, which send no results here.
    let sql = format!(
        "select target as node, min(timestamp) as first, max(timestamp) as last, \
           max(case when received > 0 then timestamp end) as answered \
         from pings where {} and kind <> 'grpc' group by 1",
        within(start, end)
    );
    let rows: Vec<Probed> = request.query(&sql).await?.parse()?;
    Ok(rows.into_iter().map(|row| (row.node.clone(), row)).collect())
}

async fn read_told(request: &RequestContext, start: i64, end: i64) -> Result<BTreeMap<String, Told>, ViewError> {
    let sql = format!(
        "select case when type = 'mesh.node' then fields['node'] else hostname end as node, \
           max(case when type = 'mesh.agent' then timestamp end) as running, \
           max(case when type = 'mesh.node' and fields['state'] = 'leaving' then timestamp end) as leaving \
         from messages where {} and logger = 'mesh' and type in ('mesh.agent', 'mesh.node') group by 1",
        within(start, end)
    );
    let rows: Vec<Told> = request.query(&sql).await?.parse()?;
    Ok(rows.into_iter().map(|row| (row.node.clone(), row)).collect())
}
