//! Reads all services' spans, calls, messages, access logs, request timers and histograms.
//!
//! Each query is grouped by minute, and its range begins and ends at whole hours. So it is the same from one time to
//! the next, and the engine's cache of aggregates leaves only new objects to be read.
use super::figures::{self, Counted};
use super::operations::{Census, Chosen};
use super::spans::Spans;
use super::warehouse::{Error, Row, Warehouse, condition, one_of, rows, select, within};
use super::{histograms, peers, queues, timers};
use crate::judge::activity::{Seen, Sender};
use crate::judge::deploys::{self, Deploy};
use crate::judge::figures::{Figures, Micros};
use crate::judge::memory::Memory;
use crate::judge::rules;
use crate::judge::system::{Operation, Operations, Source, System};
use crate::requests::{ACCESSES, ERRORS, FAILED_ACCESSES, REQUESTS, access_nanos};
use crate::version;
use futures::try_join;
use metlog_filter::service::OF_MESSAGE;
use metlog_model::table::Table;
use metlog_model::time::{HOUR, MINUTE, minute_of};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The past that is read is twice the time range, within these limits, and back to a whole hour.
const PAST_MIN: Micros = 2 * HOUR;
const PAST_MAX: Micros = 6 * HOUR;
/// A range that ended less than this long ago is about the present.
const RECENT: Micros = 5 * MINUTE;
/// To notice a slowdown that fills all of that, a glimpse of this length is taken this long before it.
const GLIMPSE: Micros = 10 * MINUTE;
const GLIMPSES: [Micros; 2] = [3 * HOUR, 12 * HOUR];

pub(crate) struct Observed<'w> {
    pub(crate) system: System,
    /// The way to its traces.
    pub(crate) traced: Spans<'w>,
    /// True if the present was compared with the shortest past, as it is for alerts. Only such a judgement is
    /// remembered, so that nobody is paged because of the time range that somebody else looked at.
    pub(crate) is_routine: bool,
    /// True if a better past than the one that was read has been looked for in vain.
    pub(crate) has_searched: bool,
    /// Why histograms could not be read.
    pub(crate) histogram_error: Option<Error>,
    /// Those of the time range; `None` if it reaches back further than what was read.
    pub(crate) deploys: Option<Vec<Deploy>>,
}

/// A minute of one version's spans or messages.
struct Versioned {
    counted: Counted,
    version: String,
    is_request: bool,
}

impl Versioned {
    fn from_row(row: &Row<'_>, chosen: &Chosen) -> Result<Versioned, Error> {
        Ok(Versioned {
            counted: Counted::from_row(row, chosen)?,
            version: version::without_prefix(&row.text("version")?).to_owned(),
            is_request: row.flag("is_request")?,
        })
    }

    fn add_to(&self, versions: &mut BTreeMap<String, Operations>) {
        if !self.version.is_empty() {
            self.counted.add_to(versions.entry(self.version.clone()).or_default());
        }
    }
}

pub(crate) async fn read<'w>(
    warehouse: &'w dyn Warehouse,
    range: &Range<Micros>,
    now: Micros,
    memory: &Memory,
) -> Result<Observed<'w>, Error> {
    let before = (2 * range.start - range.end).max(range.start.min(0));
    let end = range.end.min(now);
    let start = (end - (end - before).clamp(PAST_MIN, PAST_MAX)).div_euclid(HOUR) * HOUR;
    // Only a range in the past has rows after its end.
    let time = start..if end == now { end.div_euclid(HOUR) * HOUR + HOUR } else { end };
    let in_time = within(&time);
    let unnamed = Chosen::default();
    let traced = async {
        let mut census = Census::read(warehouse, &time, memory).await?;
        let traced = Spans { warehouse, time: time.clone(), digests: census.digests.take() };
        let (spans, peers) = try_join!(
            only_if(census.has_spans, traced.by_minute(|time| of_spans(time, &census.requests))),
            only_if(census.has_calls, peers::read(&traced, None, &census.calls, MINUTE)),
        )?;
        let spans = rows(&spans, |row| Versioned::from_row(row, &census.requests))?;
        Ok::<_, Error>((census, traced, spans, peers))
    };
    let (traced, mut messages, timers, histograms) = try_join!(
        traced,
        select(warehouse, of_messages(&in_time)?, |row| Versioned::from_row(row, &unnamed)),
        timers::read(warehouse, &in_time),
        histograms::names(warehouse, &in_time),
    )?;
    let (Census { requests, calls, .. }, traced, mut spans, mut peers) = traced;
    // A sender's clock may be ahead.
    spans.retain(|row| row.counted.at < end);
    messages.retain(|row| row.counted.at < end);
    for operations in peers.iter_mut().flat_map(|peer| peer.calls.values_mut()) {
        operations.values_mut().for_each(|minutes| minutes.retain(|at, _| *at < end));
    }
    figures::separate_slow_names(spans.iter_mut().filter(|row| row.is_request).map(|row| &mut row.counted));

    let deploys_from = |from: Micros| deploys::between(&senders(&spans, from), &senders(&messages, from), from);
    let mut system = System { read_from: start, peers, deploys: deploys_from(start), ..System::default() };
    add_rows(&mut system, &spans, &messages);
    add_accesses(warehouse, &mut system, &in_time, end).await?;
    timers::add(warehouse, &mut system.services, &timers, end);
    let histogram_error = histograms::add(warehouse, &mut system, &histograms, end, end == now).await.err();
    system.observed = first_row(&system, &spans).min(end)..end;
    if requests.jobs > 0.0 && calls.jobs > 0.0 {
        queues::add_waits(warehouse, &mut system, &time, requests.jobs + calls.jobs).await?;
    }
    let has_searched =
        memory.searched_before == Some(start) || add_better_past(warehouse, &mut system, &requests, start).await?;
    system.is_partial = warehouse.is_partial();

    let deploys = (before >= start)
        .then(|| Vec::from_iter(deploys_from(before).into_iter().filter(|deploy| deploy.at >= range.start)));
    let is_routine = now - end < RECENT && end - before <= PAST_MIN;
    Ok(Observed { system, traced, is_routine, has_searched, histogram_error, deploys })
}

async fn only_if<T>(is_needed: bool, rows: impl Future<Output = Result<Vec<T>, Error>>) -> Result<Vec<T>, Error> {
    if is_needed { rows.await } else { Ok(Vec::new()) }
}

async fn read_spans(warehouse: &dyn Warehouse, wanted: &str, chosen: &Chosen) -> Result<Vec<Versioned>, Error> {
    select(warehouse, of_spans(wanted, chosen)?, |row| Versioned::from_row(row, chosen)).await
}

fn add_rows(system: &mut System, spans: &[Versioned], messages: &[Versioned]) {
    for row in spans {
        let sent = system.services.entry(row.counted.service.clone()).or_default();
        if row.is_request {
            row.counted.add_to(&mut sent.requests);
            row.add_to(&mut sent.requests_by_version);
        }
    }
    for row in messages {
        let sent = system.services.entry(row.counted.service.clone()).or_default();
        sent.messages.entry(row.counted.at).or_default().add(&row.counted.figures);
        row.add_to(&mut sent.messages_by_version);
    }
}

/// Gives each service without request spans the requests in its access log. They are in no stored tally, so they are
/// looked for only if there is such a service.
async fn add_accesses(warehouse: &dyn Warehouse, system: &mut System, time: &str, end: Micros) -> Result<(), Error> {
    if system.services.values().all(|sent| sent.messages.is_empty() || !sent.requests.is_empty()) {
        return Ok(());
    }
    let accesses = select(warehouse, of_accesses(time)?, |row| Counted::from_row(row, &Chosen::default())).await?;
    for row in accesses.iter().filter(|row| row.at < end) {
        let sent = system.services.entry(row.service.clone()).or_default();
        if sent.requests.is_empty() || sent.source == Source::AccessLog {
            sent.source = Source::AccessLog;
            row.add_to(&mut sent.requests);
        }
    }
    Ok(())
}

fn first_row(system: &System, spans: &[Versioned]) -> Micros {
    let series = system.services.values().flat_map(|sent| sent.requests.values().chain([&sent.messages]));
    let firsts =
        series.filter_map(|minutes| minutes.values().next()).chain(spans.iter().map(|row| &row.counted.figures));
    firsts.map(|figures| figures.first).min().unwrap_or(Micros::MAX)
}

/// Reads further back for the operations that used to be far quicker than at the `start` of what was read, so that a
/// long slowdown does not become usual even if nothing remembers it. Returns true if it looked, and found none.
async fn add_better_past(
    warehouse: &dyn Warehouse,
    system: &mut System,
    chosen: &Chosen,
    start: Micros,
) -> Result<bool, Error> {
    let mut recent: BTreeMap<(String, Operation), Figures> = BTreeMap::new();
    for (service, sent) in system.services.iter().filter(|(_, sent)| sent.source == Source::Spans) {
        for (operation, minutes) in &sent.requests {
            let early = minutes.range(start + GLIMPSE..start + HOUR).map(|(_, figures)| figures);
            recent.insert((service.clone(), operation.clone()), Figures::sum(early));
        }
    }
    recent.retain(|_, figures| figures.stored > 0.0);
    let mut is_in_vain = !recent.is_empty();
    let key = |row: &Versioned| (row.counted.service.clone(), row.counted.operation.clone());
    for from in GLIMPSES.map(|earlier| start - earlier) {
        if recent.is_empty() {
            break;
        }
        let mut slowed: BTreeMap<(String, Operation), Figures> = BTreeMap::new();
        let glimpse = read_spans(warehouse, &within(&(from..from + GLIMPSE)), chosen).await?;
        for row in glimpse.iter().filter(|row| row.is_request) {
            slowed.entry(key(row)).or_default().add(&row.counted.figures);
        }
        slowed.retain(|key, once| recent.get(key).is_some_and(|now| rules::is_far_slower(now, once)));
        if slowed.is_empty() {
            continue;
        }
        is_in_vain = false;
        recent.retain(|key, _| !slowed.contains_key(key));
        let services = one_of("service", BTreeSet::from_iter(slowed.keys().map(|(service, _)| service)));
        let mut past = read_spans(warehouse, &format!("{} and {services}", within(&(from..start))), chosen).await?;
        past.retain(|row| slowed.contains_key(&key(row)));
        system.deploys.extend(deploys::between(&senders(&past, from), &[], from));
        add_rows(system, &past, &[]);
    }
    Ok(is_in_vain)
}

fn of_spans(wanted: &str, chosen: &Chosen) -> Result<String, Error> {
    let is_request = condition(Table::Spans, REQUESTS)?;
    let columns = figures::of_span(&is_request, chosen);
    let rows = format!(
        "select {} as version, {is_request} as is_request, {columns} from spans where {wanted}",
        version::OF_SPAN
    );
    Ok(figures::sql(&rows, &["version", "is_request"], chosen, MINUTE))
}

/// It has the columns of [`of_spans`], but needs only one aggregate, since messages have no durations.
fn of_messages(time: &str) -> Result<String, Error> {
    Ok(format!(
        "select *, n as stored, errors as stored_errors, '' as span_name, '' as bins, false as is_request from ( \
           select {OF_MESSAGE} as service, {} as environment, {} as version, \
             time_bucket(interval '60 seconds', timestamp) as at, count(*) as n, \
             count(*) filter (where {}) as errors, min(timestamp) as earliest, max(timestamp) as latest \
           from messages where {time} group by 1, 2, 3, 4)",
        version::environment_of_message(),
        version::of_message(),
        condition(Table::Messages, ERRORS)?
    ))
}

fn of_accesses(time: &str) -> Result<String, Error> {
    let rows = format!(
        "select {OF_MESSAGE} as service, '' as environment, '' as span_name, timestamp, 1.0 as weight, \
           {} as is_error, {} as duration_nanos, true as is_timed from messages where {time} and {}",
        condition(Table::Messages, FAILED_ACCESSES)?,
        access_nanos(),
        condition(Table::Messages, ACCESSES)?
    );
    Ok(figures::sql(&rows, &[], &Chosen::default(), MINUTE))
}

/// What each version sent from a time on.
fn senders(rows: &[Versioned], from: Micros) -> Vec<Sender> {
    let mut versions: BTreeMap<[&String; 3], BTreeMap<Micros, Seen>> = BTreeMap::new();
    for Versioned { counted, version, .. } in rows.iter().filter(|row| row.counted.at >= minute_of(from)) {
        let Figures { stored: count, first, last, .. } = counted.figures;
        let seen = Seen { count, errors: 0.0, buckets: 1, busy: MINUTE, first, last };
        let minutes = versions.entry([&counted.service, &counted.operation.environment, version]).or_default();
        let in_same_minute = |known: &mut Seen| *known = Seen { buckets: 1, busy: MINUTE, ..known.and(seen) };
        minutes.entry(counted.at).and_modify(in_same_minute).or_insert(seen);
    }
    let senders = versions.into_iter().filter_map(|(names, minutes)| {
        let [service, environment, version] = names.map(String::clone);
        Some(Sender { service, environment, version, period: 0, seen: minutes.into_values().reduce(Seen::and)? })
    });
    senders.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_search::dimensions::OF_TABLES;

    /// Otherwise the first load of the overview would read every row.
    #[test]
    fn stored_tallies_have_every_field_that_the_passes_over_all_rows_use() {
        let sql =
            [of_spans("true", &Chosen::default()).unwrap(), of_messages("true").unwrap(), peers::target_columns()]
                .concat();
        let entry = regex::Regex::new(r"(\w+)\['([^']*)'\]").unwrap();
        let used = BTreeSet::from_iter(entry.captures_iter(&sql).map(|found| found.extract().1));
        let tallied = OF_TABLES.into_iter().flatten().filter_map(|it| Some([it.column, it.key?]));
        assert_eq!(used, tallied.collect());
    }
}
