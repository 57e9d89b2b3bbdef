//! Reads the traces that explain an [`Onset`]: some that contain bad spans, and some with the same operations from
//! before the onset.
//!
//! An onset has several [`Finding`]s. Each [`Suspect`] selects one kind of span to look for, such as the requests to
//! one of a finding's operations.
use super::peers::target_columns;
use super::spans::Spans;
use super::warehouse::{Error, Row, condition, one_of, rows, within};
use crate::judge::figures::Micros;
use crate::judge::findings::{Finding, Measure};
use crate::judge::onsets::{Onset, Suspect};
use crate::judge::sample::{Role, Sample, Span};
use crate::judge::system::{System, Target};
use crate::judge::tally::Bad;
use crate::requests::{CALLS, REQUESTS};
use crate::version::ENVIRONMENT_OF_SPAN;
use futures::try_join;
use metlog_model::sql::string;
use metlog_model::table::Table;
use metlog_model::time::MINUTE;
use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::LazyLock;

/// The most traces in a sample.
const TRACES_MAX: usize = 1_000;
/// The most spans in a sample.
const SPANS_MAX: usize = 60_000;
/// Further suspects are left out once their conditions take this much of a query's text.
const TEXT_BYTES_MAX: usize = 32_000;
const STATEMENT: &str = "left(coalesce(attributes['db.query.text'], attributes['db.statement'], ''), 200)";

/// Matches the string and number literals in a statement. Literals would make each statement unique, and may be
/// private.
static LITERAL: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"'[^']*'?|\$?\b[0-9][0-9.]*").expect("a constant pattern is valid"));

/// Reads two samples of traces: one from before an onset, and one from during it. If the onset is a silence, the second
/// sample is empty.
pub(crate) async fn samples(
    spans: &Spans<'_>,
    system: &System,
    findings: &[Finding],
    onset: &Onset,
) -> Result<[Sample; 2], Error> {
    let mut wanted = Vec::new();
    let mut usual = Vec::new();
    let mut bad = Vec::new();
    for suspect in onset.suspects(findings) {
        let own = spans_of(system, suspect);
        if usual.iter().map(String::len).sum::<usize>() + own.len() > TEXT_BYTES_MAX {
            continue;
        }
        bad.extend(
            suspect
                .operation
                .and_then(|name| suspect.finding.criterion(name))
                .map(|it| format!("{own} and {}", is_bad(it))),
        );
        usual.push(own);
        wanted.push(suspect);
    }
    let services = one_of("service", BTreeSet::from_iter(wanted.iter().map(|it| &it.finding.service)));
    if onset.is_silence {
        let ids = last_requests(spans, &onset.before, &services, &wanted).await?;
        let before = whole_traces(spans, system, &onset.before, &ids, true).await?;
        return Ok([Sample::new(system, before, &Sample::default()), Sample::default()]);
    }
    let (before, during) = try_join!(
        traces_with(spans, system, &onset.before, &services, &usual),
        traces_with(spans, system, &onset.during, &services, &bad),
    )?;
    let before = Sample::new(system, before, &Sample::default());
    let during = Sample::new(system, during, &before);
    Ok([before, during])
}

/// Returns the SQL condition for a bad span.
pub(crate) fn is_bad(criterion: Bad) -> String {
    match criterion {
        Bad::Failed => "status = 'error'".to_owned(),
        Bad::SlowerThan(ms) => format!("duration_nanos > {}", (ms * 1e6) as i64),
    }
}

/// Returns the SQL condition on the rows of [`classified`] that selects a suspect's spans.
fn spans_of(system: &System, Suspect { finding, operation }: Suspect<'_>) -> String {
    let mut terms = vec![format!("service = {}", string(&finding.service))];
    terms.push(match finding.measure {
        Measure::Calls(peer) => format!("is_call and ({})", system.peers[peer].condition()),
        _ => "is_request".to_owned(),
    });
    terms.extend(finding.named_environment().map(|environment| format!("environment = {}", string(environment))));
    terms.extend(operation.map(|name| has_name(finding, name)));
    terms.join(" and ")
}

/// Returns the SQL condition for the spans of one of a finding's operations. The empty name stands for all spans that
/// belong to no named operation.
pub(super) fn has_name(finding: &Finding, operation: &str) -> String {
    match operation {
        "" => format!("not ({})", one_of("name", finding.outcomes.keys().filter(|name| !name.is_empty()))),
        name => format!("name = {}", string(name)),
    }
}

/// Returns the query for the spans that meet `wanted`, with each span's role and target. For a silence the target is
/// left empty, because finding the target means reading all attributes and adds nothing to the explanation.
fn classified(wanted: &str, is_silence: bool) -> Result<String, Error> {
    let call = match is_silence {
        true => "'' as statement, '' as store, '' as queue, '' as host, '' as port".to_owned(),
        false => format!("{STATEMENT} as statement, {}", target_columns()),
    };
    Ok(format!(
        "select trace_id, span_id, parent_span_id, timestamp, service, name, kind, status, duration_nanos, \
           {ENVIRONMENT_OF_SPAN} as environment, {} as is_request, {CALLS} as is_call, {call} \
         from spans where {wanted}",
        condition(Table::Spans, REQUESTS)?
    ))
}

/// Reads the IDs of a few traces of each suspect, which are enough to tell who called a service before the silence.
async fn last_requests(
    spans: &Spans<'_>,
    time: &Range<Micros>,
    services: &str,
    suspects: &[Suspect<'_>],
) -> Result<BTreeSet<String>, Error> {
    let environments = BTreeSet::from_iter(suspects.iter().filter_map(|it| it.finding.named_environment()));
    let names = BTreeSet::from_iter(suspects.iter().filter_map(|it| it.operation));
    let keys = [(ENVIRONMENT_OF_SPAN, environments), ("name", names)].map(|(key, values)| {
        if values.is_empty() { String::new() } else { format!(", case when {} then {key} end", one_of(key, values)) }
    });
    let sql = format!(
        "select min(trace_id) as id from spans where {} and {services} and {} \
         group by service, ascii(right(trace_id, 1)) % 4{}",
        within(time),
        condition(Table::Spans, REQUESTS)?,
        keys.concat()
    );
    Ok(BTreeSet::from_iter(rows(&spans.query(time, sql).await?, |row| row.text("id"))?))
}

/// Reads up to 16 traces for each condition, one for each last hex digit of the trace ID. Each trace has a span that
/// meets the condition.
async fn traces_with(
    spans: &Spans<'_>,
    system: &System,
    time: &Range<Micros>,
    services: &str,
    conditions: &[String],
) -> Result<Vec<Span>, Error> {
    if conditions.is_empty() {
        return Ok(Vec::new());
    }
    let columns =
        conditions.iter().enumerate().map(|(at, own)| format!(", min(trace_id) filter (where {own}) as id{at}"));
    let sql = format!(
        "select right(trace_id, 1) as digit{} from ({}) group by 1",
        String::from_iter(columns),
        classified(&format!("{} and {services}", within(time)), false)?
    );
    let batches = spans.query(time, sql).await?;
    let ids: Vec<Vec<String>> =
        rows(&batches, |row| (0..conditions.len()).map(|at| row.text(&format!("id{at}"))).collect())?;
    let ids = BTreeSet::from_iter(ids.into_iter().flatten().filter(|id| !id.is_empty()));
    whole_traces(spans, system, time, &ids, false).await
}

/// Reads all spans of the traces `ids`, which lie in or around `time`.
async fn whole_traces(
    spans: &Spans<'_>,
    system: &System,
    time: &Range<Micros>,
    ids: &BTreeSet<String>,
    is_silence: bool,
) -> Result<Vec<Span>, Error> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    // A trace's other spans may begin a little earlier or later. `distinct` drops spans that were sent twice, and makes
    // this an aggregate that the engine caches.
    let around = time.start - MINUTE..time.end + MINUTE;
    let wanted = format!("{} and {}", within(&around), one_of("trace_id", ids.iter().take(TRACES_MAX)));
    let sql = format!(
        "select distinct * from ({}) order by trace_id, timestamp, span_id limit {SPANS_MAX}",
        classified(&wanted, is_silence)?
    );
    let mut peers = BTreeMap::new();
    for (at, peer) in system.peers.iter().enumerate() {
        peers.extend(peer.targets.iter().map(|target| (target, at)));
    }
    // For a silence no targets are read, so no call would match a peer, and none would get `Role::Call`. That role is
    // still needed to tell a client span from a server span with the same ID. So assign every call to an arbitrary
    // peer.
    let unknown = Target::default();
    if is_silence && !peers.is_empty() {
        peers.insert(&unknown, 0);
    }
    rows(&spans.query(&around, sql).await?, |row| span(row, &peers))
}

fn span(row: &Row<'_>, peers: &BTreeMap<&Target, usize>) -> Result<Span, Error> {
    let role = if row.flag("is_call")? {
        peers.get(&Target::from_row(row)?).map_or(Role::Step, |peer| Role::Call(*peer))
    } else if row.text("kind")? == "consumer" {
        Role::Job
    } else if row.flag("is_request")? {
        Role::Request
    } else {
        Role::Step
    };
    let trace = row.text("trace_id")?;
    Ok(Span {
        id: format!("{trace}{}", row.text("span_id")?),
        parent: format!("{trace}{}", row.text("parent_span_id")?),
        service: row.text("service")?,
        environment: row.text("environment")?,
        name: row.text("name")?,
        statement: Vec::from_iter(LITERAL.replace_all(&row.text("statement")?, "?").split_whitespace()).join(" "),
        role,
        start: row.time("timestamp")?,
        ms: row.number("duration_nanos")?.max(0.0) / 1e6,
        has_failed: row.text("status")? == "error",
    })
}
