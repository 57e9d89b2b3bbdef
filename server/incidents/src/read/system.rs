//! Reads all services' spans, calls, messages, access logs, request timers and histograms.
//!
//! The queries are grouped by minute. For a judgement of the present, their range begins and ends at whole hours, so
//! the query text stays the same from one judgement to the next. The query engine caches each query's aggregate per
//! stored file, and so has to read only the new files.
use super::earlier;
use super::figures::{self, Counted};
use super::kept::Kept;
use super::operations::{Census, Chosen};
use super::peers::Answers;
use super::spans::Spans;
use super::warehouse::{Error, Row, Warehouse, condition, rows};
use super::{histograms, messages, peers, queues, timers};
use crate::judge::activity::{Seen, Sender};
use crate::judge::deploys::{self, Deploy};
use crate::judge::figures::{Figures, Micros};
use crate::judge::memory::Memory;
use crate::judge::system::{Operations, Source, System, sort_key};
use crate::requests::REQUESTS;
use crate::version;
use futures::try_join;
use metlog_model::table::Table;
use metlog_model::time::{HOUR, MINUTE, minute_of};
use std::collections::BTreeMap;
use std::ops::Range;

/// A judgement reads twice the length of the requested range, but at least this much, and extends that back to a whole
/// hour.
const PAST_MIN: Micros = 2 * HOUR;
/// The most that a judgement reads, before the extension to a whole hour.
const PAST_MAX: Micros = 6 * HOUR;
/// A range that ended less than this long ago is about the present.
const RECENT: Micros = 5 * MINUTE;

pub(crate) struct Observed<'w> {
    pub(crate) system: System,
    /// Access to the spans of the same time, for reading traces later.
    pub(crate) traced: Spans<'w>,
    /// True if the judgement is about the present and read the shortest history, as judgements for alerts do. Only what
    /// such a judgement finds is remembered and continued by later ones. Otherwise, viewing some other time range in
    /// the web UI could cause an alert.
    pub(crate) is_routine: bool,
    /// Why histograms could not be read.
    pub(crate) histogram_error: Option<Error>,
    /// The deploys in the requested range. They are found by comparing versions with those of the equally long period
    /// before that range, so this is `None` if that period was not read in full.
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
    answers: &mut Answers,
) -> Result<Observed<'w>, Error> {
    // The start of the equally long period that precedes the range.
    let before = (2 * range.start - range.end).max(range.start.min(0));
    let end = range.end.min(now);
    let start = (end - (end - before).clamp(PAST_MIN, PAST_MAX)).div_euclid(HOUR) * HOUR;
    // For the present, extend the range to a whole hour so that the query stays cached. A range in the past must end
    // exactly, because there are rows after its end.
    let time = start..if end == now { end.div_euclid(HOUR) * HOUR + HOUR } else { end };
    let times = std::slice::from_ref(&time);
    let of_messages = async {
        let batches = warehouse.query_buckets(Table::Messages, times, &messages::sql(MINUTE)?).await?;
        let unnamed = Chosen::default();
        rows(&batches, |row| Versioned::from_row(row, &unnamed))
    };
    let traced = async {
        // The census is a first query that finds out which spans there are, and chooses the span names that are counted
        // as separate operations (`Chosen`).
        let mut census = Census::read(warehouse, &time, memory).await?;
        let traced = Spans { warehouse, time: time.clone(), digests: census.digests.take() };
        let of_spans = async {
            let is_request = condition(Table::Spans, REQUESTS)?;
            traced.by_minute(|time| of_spans(time, &is_request, &census.requests)).await
        };
        answers.next_piece(&census.services);
        let (spans, peers) = try_join!(
            only_if(!census.services.is_empty(), of_spans),
            only_if(census.has_calls, peers::read(&traced, None, &census.calls, MINUTE, answers)),
        )?;
        let spans = rows(&spans, |row| Versioned::from_row(row, &census.requests))?;
        Ok::<_, Error>((census, traced, spans, peers))
    };
    let (traced, mut messages, timers, histograms) = try_join!(
        traced,
        only_if(warehouse.may_have_rows(Table::Messages, times), of_messages),
        timers::read(warehouse, times, MINUTE),
        histograms::names(warehouse, &time),
    )?;
    let (Census { requests, calls, .. }, traced, mut spans, mut peers) = traced;
    // Drop the minutes after `end`. The range was extended to a whole hour, and a sender's clock may be ahead.
    spans.retain(|row| row.counted.at < end);
    messages.retain(|row| row.counted.at < end);
    for operations in peers.iter_mut().flat_map(|peer| peer.calls.values_mut()) {
        operations.values_mut().for_each(|minutes| minutes.retain(|at, _| *at < end));
    }
    figures::separate_slow_names(spans.iter_mut().filter(|row| row.is_request).map(|row| &mut row.counted));

    let deploys_from = |from: Micros| deploys::between(&senders(&spans, from), &senders(&messages, from), from);
    let mut system =
        System { read_from: start, judged_from: range.start, peers, deploys: deploys_from(start), ..System::default() };
    add_rows(&mut system, &spans, &messages);
    add_accesses(warehouse, &mut system, times, end).await?;
    // `offer` takes a timer's requests only if the service has no others, or if its spans are only a sample.
    for (service, timed) in timers::requests(warehouse, &system.services, &timers, end) {
        system.services.entry(service).or_default().offer(timed);
    }
    // `Kept` caches the results about earlier days, and needs a number that changes when these may be stale. The time
    // of the first row that was read above serves: it changes each hour, when `start` moves, and also when old rows
    // arrive, as in an import.
    let kept = Kept::new(warehouse, first_row(&system, &spans).cast_unsigned());
    let mut histogram_error = histograms::add(warehouse, &kept, &mut system, &histograms, end, end == now).await.err();
    system.observed = first_row(&system, &spans).min(end)..end;
    let jobs = requests.jobs + calls.jobs;
    if requests.jobs > 0.0 && calls.jobs > 0.0 {
        queues::add_waits(warehouse, &mut system, times, jobs, MINUTE, |sent| &mut sent.waits).await?;
    }
    earlier::add(&kept, &mut system, &requests, jobs).await?;
    if histogram_error.is_none() {
        histogram_error = histograms::add_earlier(&kept, &mut system, &histograms).await.err();
    }
    system.is_partial = warehouse.is_partial();

    let deploys = (before >= start)
        .then(|| Vec::from_iter(deploys_from(before).into_iter().filter(|deploy| deploy.at >= range.start)));
    let is_routine = now - end < RECENT && end - before <= PAST_MIN;
    Ok(Observed { system, traced, is_routine, histogram_error, deploys })
}

pub(super) async fn only_if<T, E>(is_needed: bool, rows: impl Future<Output = Result<Vec<T>, E>>) -> Result<Vec<T>, E> {
    if is_needed { rows.await } else { Ok(Vec::new()) }
}

fn add_rows(system: &mut System, spans: &[Versioned], messages: &[Versioned]) {
    for row in spans {
        let sent = system.services.entry(row.counted.service.clone()).or_default();
        sent.environments.insert(row.counted.operation.environment.clone());
        if row.is_request {
            sent.is_traced = true;
            row.counted.add_to(&mut sent.requests);
            row.add_to(&mut sent.requests_by_version);
        }
    }
    for row in messages {
        let sent = system.services.entry(row.counted.service.clone()).or_default();
        if !sent.is_traced {
            sent.environments.insert(row.counted.operation.environment.clone());
        }
        sent.messages.entry(row.counted.at).or_default().add(&row.counted.figures);
        row.counted.add_to(&mut sent.messages_by_environment);
        row.add_to(&mut sent.messages_by_version);
    }
}

/// Gives each service without request spans the requests in its access log. The query has to read the messages
/// themselves, so it runs only if there is such a service.
async fn add_accesses(
    warehouse: &dyn Warehouse,
    system: &mut System,
    times: &[Range<Micros>],
    end: Micros,
) -> Result<(), Error> {
    if system.services.values().all(|sent| sent.messages.is_empty() || !sent.requests.is_empty()) {
        return Ok(());
    }
    let accesses = messages::accesses(warehouse, times, MINUTE).await?;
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

fn of_spans(wanted: &str, is_request: &str, chosen: &Chosen) -> String {
    let columns = figures::of_span(is_request, chosen);
    let rows = format!(
        "select {} as version, {is_request} as is_request, {columns} from spans where {wanted}",
        version::OF_SPAN
    );
    figures::sql(&rows, &["version", "is_request"], chosen, MINUTE)
}

/// Summarises what each version sent since `from`.
fn senders(rows: &[Versioned], from: Micros) -> Vec<Sender> {
    let mut versions: BTreeMap<[Option<&String>; 3], BTreeMap<Micros, Seen>> = BTreeMap::new();
    for Versioned { counted, version, .. } in rows.iter().filter(|row| row.counted.at >= minute_of(from)) {
        let Figures { stored: count, first, last, .. } = counted.figures;
        let seen = Seen { count, errors: 0.0, buckets: 1, busy: MINUTE, first, last };
        let names = sort_key([&counted.service, &counted.operation.environment, version]);
        let minutes = versions.entry(names).or_default();
        let in_same_minute = |known: &mut Seen| *known = Seen { buckets: 1, busy: MINUTE, ..known.and(seen) };
        minutes.entry(counted.at).and_modify(in_same_minute).or_insert(seen);
    }
    let senders = versions.into_iter().filter_map(|(names, minutes)| {
        let [service, environment, version] = names.map(|name| name.cloned().unwrap_or_default());
        Some(Sender { service, environment, version, period: 0, seen: minutes.into_values().reduce(Seen::and)? })
    });
    senders.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_search::dimensions::OF_TABLES;
    use std::collections::BTreeSet;

    /// Tallies are the aggregates that are stored with the rows. If a field were missing from them, the first load of
    /// the overview would read every row.
    #[test]
    fn stored_tallies_have_every_field_that_the_passes_over_all_rows_use() {
        let sql = [
            of_spans("true", &condition(Table::Spans, REQUESTS).unwrap(), &Chosen::default()),
            messages::sql(MINUTE).unwrap()(&(0..1)),
            peers::target_columns(),
        ]
        .concat();
        let entry = regex::Regex::new(r"(\w+)\['([^']*)'\]").unwrap();
        let used = BTreeSet::from_iter(entry.captures_iter(&sql).map(|found| found.extract().1));
        let tallied = OF_TABLES.into_iter().flatten().filter_map(|it| Some([it.column, it.key?]));
        assert_eq!(used, tallied.collect());
    }
}
