//! The overview's queries: of spans, their calls, messages, access logs and request timers.
//!
//! Each is grouped by minute, and its range begins and ends at whole hours. So it is the same from one load to the
//! next, and the engine's cache of aggregates leaves only new objects to be read.
use super::super::access_log;
use super::super::activity::{Seen, Sender};
use super::super::deploys::{self, Deploy};
use super::super::service::{ACCESSES, ERRORS, FAILED_ACCESSES, REQUESTS, Source, filter};
use super::system::{Edge, Episodes, Node, Sent, System};
use crate::part::measure::{periods, pinned};
use crate::query::{ResultSet, Row, ViewError};
use crate::request::RequestContext;
use crate::view::traces::figures::{Bin, Figures, MINUTE, Minutes, minute_of, peers, query};
use crate::view::traces::traces;
use futures::future::try_join_all;
use futures::try_join;
use metlog_model::sql::string;
use metlog_model::table::Table;
use metlog_model::time::{HOUR, SECOND};
use metlog_read::service::{OF_MESSAGE, OWNER_TAGS, rules};
use metlog_reports::range::Micros;
use metlog_reports::version;
use std::collections::{BTreeMap, BTreeSet};

/// The past that is read is twice the time range, within these limits, and back to a whole hour.
const PAST_MIN: Micros = 2 * HOUR;
const PAST_MAX: Micros = 6 * HOUR;
/// The series that can stand in for request spans. Merging the sketches of all others would be most of the page's work.
const REQUEST_TIMERS: &str = "kind = 'timer' and (name ilike '%request%' or name ilike '%response%')";
/// More of them are not named one by one.
const NAMES_MAX: usize = 20;
/// The quantiles that stand for a timer's samples in a minute, each with the share of them that it stands for.
const QUANTILES: [(f64, f64); 4] = [(0.5, 0.75), (0.85, 0.15), (0.95, 0.07), (0.99, 0.03)];
/// Who calls whom is read from the traces of this long before and after an episode began, for at most so many.
const AROUND: Micros = 3 * MINUTE;
const ONSETS_MAX: usize = 4;

pub(super) struct ObservedSystem {
    /// It has no edges yet.
    pub(super) system: System,
    /// From when rows were read.
    pub(super) start: Micros,
    /// Those of the time range; `None` if it reaches back further than what was read.
    pub(super) deploys: Option<Vec<Deploy>>,
}

pub(super) async fn system(request: &RequestContext) -> Result<ObservedSystem, ViewError> {
    let [range, before] = periods(&request.range);
    let end = range.end.min(request.now);
    let start = (end - (end - before.start).clamp(PAST_MIN, PAST_MAX)).div_euclid(HOUR) * HOUR;
    // Only a range in the past has rows after its end.
    let last = if end == request.now { end.div_euclid(HOUR) * HOUR + HOUR } else { end };
    let time = pinned(start, last).condition("timestamp");
    let of_spans = by_version(&spans(&time)?, "service, is_request");
    let of_messages = by_version(&messages(&time)?, "service");
    // Access logs have a query of their own, since their durations are in no stored tally.
    let of_accesses = query::sql(&accesses(&time)?, "service", MINUTE / SECOND);
    let (spans, messages, accesses, mut peers, timers) = try_join!(
        request.query(&of_spans),
        request.query(&of_messages),
        request.query(&of_accesses),
        peers::read(request, &time, None, MINUTE / SECOND),
        timers(request, &time),
    )?;
    let mut services: BTreeMap<String, Sent> = BTreeMap::new();
    let mut logged: BTreeMap<String, Minutes> = BTreeMap::new();
    let mut first = end;
    let mut traced_versions = Versions::default();
    let mut logged_versions = Versions::default();
    for (at, row) in until(&spans, end) {
        let figures = query::figures(&row);
        first = first.min(figures.first);
        traced_versions.add(&row, at, &figures);
        let sent = services.entry(row["service"].text()).or_default();
        if row["is_request"].text() == "true" {
            sent.requests.entry(at).or_default().add(&figures);
        }
    }
    for (at, row) in until(&messages, end) {
        let figures = query::figures(&row);
        first = first.min(figures.first);
        logged_versions.add(&row, at, &figures);
        services.entry(row["service"].text()).or_default().messages.entry(at).or_default().add(&figures);
    }
    for (at, row) in until(&accesses, end) {
        logged.entry(row["service"].text()).or_default().entry(at).or_default().add(&query::figures(&row));
    }
    for (name, requests) in logged {
        fall_back(&mut services, name, Source::AccessLog, requests);
    }
    if let Some(timers) = timers {
        add_timers(request, &mut services, &timers, end);
    }
    let timed = services.values().filter_map(|sent| sent.requests.values().next());
    let first = timed.map(|figures| figures.first).fold(first, Micros::min);
    peers.iter_mut().flat_map(|peer| peer.callers.values_mut()).for_each(|minutes| minutes.retain(|at, _| *at < end));
    let deploys_from =
        |from: Micros| deploys::between(&traced_versions.senders(from), &logged_versions.senders(from), from);
    let mut deploys = deploys_from(before.start);
    deploys.retain(|deploy| deploy.at >= range.start);
    let system = System { observed: first..end, services, peers, deploys: deploys_from(start), ..System::default() };
    Ok(ObservedSystem { system, start, deploys: (before.start >= start).then_some(deploys) })
}

/// The rows of the minutes that begin before `end`, each with its minute.
fn until(rows: &ResultSet, end: Micros) -> impl Iterator<Item = (Micros, Row<'_>)> {
    rows.rows().filter_map(move |row| Some((row["at"].time().filter(|at| *at < end)?, row)))
}

fn spans(time: &str) -> Result<String, ViewError> {
    let is_request = filter(Table::Spans, REQUESTS)?.to_sql();
    Ok(format!(
        "select service, {} as environment, {} as named, ({is_request}) as is_request, {} \
         from spans where {time}",
        version::ENVIRONMENT_OF_SPAN,
        version::OF_SPAN,
        query::of_span(&is_request)
    ))
}

fn messages(time: &str) -> Result<String, ViewError> {
    Ok(format!(
        "select {OF_MESSAGE} as service, {} as environment, {} as named, {} from messages where {time}",
        version::environment_of_message(),
        version::of_message(),
        query::of_message(&filter(Table::Messages, ERRORS)?.to_sql(), None)
    ))
}

fn accesses(time: &str) -> Result<String, ViewError> {
    Ok(format!(
        "select {OF_MESSAGE} as service, {} from messages where {time} and ({})",
        query::of_message(&filter(Table::Messages, FAILED_ACCESSES)?.to_sql(), Some(&access_log::nanos())),
        filter(Table::Messages, ACCESSES)?.to_sql()
    ))
}

/// The figures of some rows by minute, `keys`, environment and version.
fn by_version(rows: &str, keys: &str) -> String {
    let figures = query::sql(rows, &format!("{keys}, environment, named"), MINUTE / SECOND);
    format!("select *, {} as version from ({figures})", version::normalised("named"))
}

/// What each version sent in each minute, by service, environment and version.
#[derive(Default)]
struct Versions(BTreeMap<[String; 3], BTreeMap<Micros, Seen>>);

impl Versions {
    fn add(&mut self, row: &Row<'_>, at: Micros, figures: &Figures) {
        let Figures { stored: count, first, last, .. } = *figures;
        let seen = Seen { count, errors: 0.0, buckets: 1, busy: MINUTE, first, last };
        let minutes = self.0.entry(["service", "environment", "version"].map(|name| row[name].text())).or_default();
        let in_same_minute = |known: &mut Seen| *known = Seen { buckets: 1, busy: MINUTE, ..known.and(seen) };
        minutes.entry(at).and_modify(in_same_minute).or_insert(seen);
    }

    fn senders(&self, from: Micros) -> Vec<Sender> {
        let senders = self.0.iter().filter_map(|(names, minutes)| {
            let seen = minutes.range(minute_of(from)..).map(|(_, seen)| *seen).reduce(Seen::and)?;
            let [service, environment, version] = names.clone();
            Some(Sender { service, environment, version, period: 0, seen })
        });
        senders.collect()
    }
}

/// Gives a service these requests, unless it has some from a better source.
fn fall_back(services: &mut BTreeMap<String, Sent>, name: String, source: Source, requests: Minutes) {
    let sent = services.entry(name).or_default();
    if sent.requests.is_empty() {
        sent.requests = requests;
        sent.source = source;
    }
}

/// The [`REQUEST_TIMERS`] by minute, if there are any. Their names are read first: that is cheap, and lets the second
/// query skip the other series.
async fn timers(request: &RequestContext, time: &str) -> Result<Option<ResultSet>, ViewError> {
    let names =
        request.query(&format!("select name from metrics where {time} and {REQUEST_TIMERS} group by 1")).await?;
    let names = BTreeSet::from_iter(names.rows().map(|row| string(&row["name"].text())));
    let wanted = match names.len() {
        0 => return Ok(None),
        1..=NAMES_MAX => format!("kind = 'timer' and name in ({})", Vec::from_iter(names).join(", ")),
        _ => REQUEST_TIMERS.to_owned(),
    };
    let tags: String = OWNER_TAGS.iter().enumerate().map(|(at, tag)| format!("tags['{tag}'] as tag{at}, ")).collect();
    let keys: String = (0..OWNER_TAGS.len()).map(|at| format!("tag{at}, ")).collect();
    let quantile = |(at, (rank, _))| format!(", sketch_quantile(sketch, {rank}) * unit_ms(unit) as q{at}");
    let quantiles: String = QUANTILES.into_iter().enumerate().map(quantile).collect();
    // A window's time is its end, so one that ends on the minute belongs to the minute before.
    let within = "timestamp - interval '1 microsecond'";
    let sql = format!(
        "select name, {keys}at, n, earliest, latest{quantiles} from ( \
           select name, {tags}tags['unit'] as unit, \
             time_bucket(interval '60 seconds', {within}) as at, sum(count) as n, \
             min({within}) as earliest, max(timestamp) as latest, sketch_merge(sketch) as sketch \
           from metrics where {time} and {wanted} and count > 0 group by name, {keys}unit, at)"
    );
    request.query(&sql).await.map(Some)
}

/// Gives each service without other requests those of its busiest timer.
fn add_timers(request: &RequestContext, services: &mut BTreeMap<String, Sent>, rows: &ResultSet, end: Micros) {
    let mut timers: BTreeMap<String, BTreeMap<String, Minutes>> = BTreeMap::new();
    for (at, row) in until(rows, end) {
        let name = row["name"].text();
        let values = Vec::from_iter((0..OWNER_TAGS.len()).map(|at| row[&*format!("tag{at}")].text()));
        let tags = OWNER_TAGS.into_iter().zip(values.iter().map(String::as_str)).filter(|(_, value)| !value.is_empty());
        // The start of a name is a service only if something else says so.
        let known = rules().of_series(&name, []).filter(|owner| services.contains_key(*owner));
        let owners: BTreeSet<&str> = rules().named_for_series(&name, tags).chain(known).collect();
        let count = row["n"].number().unwrap_or_default();
        let bin = |(at, (_, share)): (usize, (f64, f64))| {
            Some(Bin { ms: row[&*format!("q{at}")].number()?, count: share * count })
        };
        let [first, last] = ["earliest", "latest"].map(|name| row[name].time().unwrap_or(at));
        let bins = QUANTILES.into_iter().enumerate().filter_map(bin).collect();
        let figures = Figures { count, stored: count, first, last, bins, ..Figures::default() };
        // A visible series may also be tagged with somebody else's service.
        for owner in owners.into_iter().filter(|owner| request.rights.sees_logger(owner)) {
            let minutes = timers.entry(owner.to_owned()).or_default().entry(name.clone()).or_default();
            minutes.entry(at).or_default().add(&figures);
        }
    }
    for (owner, timers) in timers {
        let rank = |(_, minutes): &(String, Minutes)| {
            let all = Figures::sum(minutes.values());
            (!all.bins.is_empty(), all.count as u64)
        };
        if let Some((name, minutes)) = timers.into_iter().rev().max_by_key(rank) {
            fall_back(services, owner, Source::Timer(name), minutes);
        }
    }
}

/// Who called whom when the latest episodes began. That takes a pass over whole traces, so it is read only if several
/// services with spans have an episode whose end `is_shown`.
pub(super) async fn edges(
    request: &RequestContext,
    system: &System,
    episodes: &Episodes,
    is_shown: impl Fn(Option<Micros>) -> bool,
) -> Result<BTreeSet<Edge>, ViewError> {
    let mut troubled = BTreeSet::new();
    let mut onsets = BTreeSet::new();
    for (node, episodes) in episodes {
        let Node::Service(name) = node else { continue };
        let is_traced = |sent: &Sent| sent.source == Source::Spans && !sent.requests.is_empty();
        if system.services.get(name).is_some_and(is_traced) {
            for episode in episodes.iter().filter(|episode| is_shown(episode.until)) {
                troubled.insert(name);
                onsets.insert(minute_of(episode.since));
            }
        }
    }
    if troubled.len() < 2 {
        return Ok(BTreeSet::new());
    }
    let mut onsets = Vec::from_iter(onsets.into_iter().rev());
    onsets.dedup_by(|earlier, later| *later - *earlier < AROUND);
    let traces = traces(request)?;
    let nanos = |micros: Micros| u64::try_from(micros).unwrap_or_default().saturating_mul(1_000);
    let each = onsets.iter().take(ONSETS_MAX).map(|at| traces.dependencies(nanos(at - AROUND), nanos(at + AROUND)));
    let calls = try_join_all(Vec::from_iter(each)).await?.into_iter().flat_map(|(calls, _)| calls);
    Ok(calls.map(|call| Edge { caller: call.parent, callee: call.child }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_search::dimensions::OF_TABLES;

    /// Otherwise the first load of the overview would read every row.
    #[test]
    fn stored_tallies_have_every_field_that_the_passes_over_all_rows_use() {
        let sql = [spans("true").unwrap(), messages("true").unwrap(), peers::figures("true", 60)].concat();
        let entry = regex::Regex::new(r"(\w+)\['([^']*)'\]").unwrap();
        let used = BTreeSet::from_iter(entry.captures_iter(&sql).map(|found| found.extract().1));
        let tallied = OF_TABLES.into_iter().flatten().filter_map(|it| Some([it.column, it.key?]));
        assert_eq!(used, tallied.collect());
    }
}
