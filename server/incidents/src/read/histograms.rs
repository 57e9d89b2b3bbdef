//! Reads the requests of services from Prometheus histograms. The queries use PromQL, which already handles counter
//! resets and duplicate samples.
//!
//! A Prometheus `job` is treated as a service. The result is the service's [`Figures`] for each minute.
//!
//! A service's requests can also be counted from its spans, its access log or a timer. Only one of these is used, and
//! is called the service's [`Source`]. The service's figures and their source are kept in a [`Sent`].
use super::earlier::{BUCKET, earlier_times};
use super::warehouse::{Error, Row, Warehouse, one_of, rows, within};
use crate::conventions::{self, COUNTERS, HISTOGRAMS};
use crate::judge::figures::{Bin, Figures, Micros, Minutes, during, last_row};
use crate::judge::harm::LASTING;
use crate::judge::system::{Charts, Operation, Operations, Sent, Source, System};
use crate::requests::{GRPC_HEALTH, PROBES, is_more_complete};
use futures::future::try_join_all;
use futures::try_join;
use metlog_filter::environment;
use metlog_model::table::Table;
use metlog_model::time::{HOUR, MINUTE, minute_of};
use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::LazyLock;

const ROUTE_LABELS: [&str; 6] = ["http_route", "route", "handler", "uri", "path", "endpoint"];

static LABEL: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"(\w+)=("(?:[^"\\]|\\.)*")"#).expect("a constant pattern is valid"));

/// Maps each Prometheus `job` to the names from [`HISTOGRAMS`] and [`COUNTERS`] that the job has, and to `up` if
/// the job is scraped.
pub(super) type Names = BTreeMap<String, BTreeSet<String>>;

/// Returns the SQL condition for the samples that count requests or scrapes.
pub(super) fn of_requests() -> String {
    let wanted = HISTOGRAMS.iter().map(|name| format!("{name}_count")).chain(COUNTERS.map(str::to_owned));
    one_of("name", wanted.chain(["up".to_owned()]))
}

pub(super) async fn names(warehouse: &dyn Warehouse, time: &Range<Micros>) -> Result<Names, Error> {
    let times = std::slice::from_ref(time);
    if !warehouse.may_have_rows(Table::Samples, times) {
        return Ok(Names::new());
    }

    let from = |time: &Range<Micros>| format!("samples where {} and {}", within(time), of_requests());
    let exact = format!("select job, name from {} group by 1, 2", from(time));
    let hourly = |time: &Range<Micros>| {
        let at = "time_bucket(interval '3600 seconds', timestamp)";
        format!("select job, name, {at} as at from {} group by 1, 2, 3", from(time))
    };
    let batches = warehouse.query_or_buckets(exact, Table::Samples, times, &hourly).await?;

    let mut names = Names::new();
    for (job, name) in rows(&batches, |row| Ok((row.text("job")?, row.text("name")?)))? {
        names.entry(job).or_default().insert(name.trim_end_matches("_count").to_owned());
    }
    Ok(names)
}

/// The series that show a job's requests.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Series {
    histogram: String,
    /// The counter that supplies the requests' status codes if the histogram has no status label.
    counter: Option<&'static str>,
}

/// The jobs, grouped by the series that show their requests, so that one query serves a whole group.
type Jobs<'j> = BTreeMap<Series, Vec<&'j str>>;

fn group<'j>(names: &'j Names, is_wanted: impl Fn(&str) -> bool) -> Jobs<'j> {
    let mut jobs = Jobs::new();
    for (job, own) in names.iter().filter(|(job, _)| !job.is_empty() && is_wanted(job)) {
        if let Some(histogram) = HISTOGRAMS.iter().find(|name| own.contains(*name)) {
            let counter = COUNTERS.into_iter().find(|name| own.contains(*name));
            jobs.entry(Series { histogram: histogram.clone(), counter }).or_default().push(job);
        }
    }
    jobs
}

/// Reads the histograms up to `end`. A histogram becomes the source of its job's requests if the job has no other
/// source, or if its spans are only a sample. Jobs that already have a complete source are skipped. `kept` is a
/// warehouse that caches results for an hour, and `is_present` is true if `end` is now.
pub(super) async fn add(
    warehouse: &dyn Warehouse,
    kept: &dyn Warehouse,
    system: &mut System,
    names: &Names,
    end: Micros,
    is_present: bool,
) -> Result<(), Error> {
    let has_all_spans = fully_traced(kept, system, names, end).await?;
    let may_be_better = |job: &str| {
        let is_complete = |sent: &Sent| sent.source != Source::Spans || has_all_spans.iter().any(|it| it == job);
        system.services.get(job).is_none_or(|sent| sent.requests.is_empty() || !is_complete(sent))
    };
    let last = minute_of(end - 1);
    for (series, jobs) in group(names, may_be_better) {
        for (job, mut sent) in series.read(warehouse, &jobs, system.read_from..last + MINUTE).await? {
            for figures in sent.requests.values_mut().filter_map(|minutes| minutes.get_mut(&last)) {
                // The read was rounded up to a whole minute. If `end` is in the past, the last minute therefore
                // includes requests from after `end`, so scale it down to the part before.
                let fraction = if is_present { 1.0 } else { (end - last) as f64 / MINUTE as f64 };
                *figures = Figures { last: end - 1, ..figures.scaled(fraction) };
            }
            system.services.entry(job).or_default().offer(sent);
        }
    }
    add_scrapes(warehouse, system, names, end).await
}

/// The scrapes of one job.
#[derive(Clone, Copy)]
struct Scrapes {
    /// The time of the last scrape.
    tried: Micros,
    /// The time of the last successful scrape.
    answered: Option<Micros>,
    has_failed: bool,
}

impl Scrapes {
    fn from_row(row: &Row<'_>) -> Result<Scrapes, Error> {
        Ok(Scrapes {
            tried: row.time("tried")?,
            answered: row.optional_time("answered")?,
            has_failed: row.flag("has_failed")?,
        })
    }

    fn and(self, other: Scrapes) -> Scrapes {
        Scrapes {
            tried: self.tried.max(other.tried),
            answered: self.answered.max(other.answered),
            has_failed: self.has_failed || other.has_failed,
        }
    }
}

/// Looks up the last scrapes of the services whose requests have stopped. Records which services are down, and up to
/// when each histogram has reported.
///
/// A scraper writes the series `up` at every scrape: 1 if the job answered, and 0 if not. So `up` is 0 for a dead job,
/// 1 for an idle one, and missing if the samples are merely late.
async fn add_scrapes(warehouse: &dyn Warehouse, system: &mut System, names: &Names, end: Micros) -> Result<(), Error> {
    let latest = |job: &String| last_row(system.services.get(job)?.requests.values());
    let stopped = Vec::from_iter(names.keys().filter(|job| latest(job).is_some_and(|at| end - at >= MINUTE)));
    if stopped.is_empty() {
        return Ok(());
    }

    let wanted = one_of("name", HISTOGRAMS.iter().map(|name| format!("{name}_count")).chain(["up".to_owned()]));
    let sql = |time: &Range<Micros>, jobs: &str| {
        format!(
            "select job, time_bucket(interval '60 seconds', timestamp) as at, max(timestamp) as tried, \
               max(timestamp) filter (where name != 'up' or value = 1) as answered, \
               count(*) filter (where name = 'up' and value = 0) > 0 as has_failed \
             from samples where {} and {wanted}{jobs} group by 1, 2",
            within(time)
        )
    };
    let time = end - LASTING - MINUTE..end;
    let exact = sql(&time, &format!(" and {}", one_of("job", &stopped)));
    let of_all = |time: &Range<Micros>| sql(time, "");
    let batches = warehouse.query_or_buckets(exact, Table::Samples, std::slice::from_ref(&time), &of_all).await?;

    let mut scrapes: BTreeMap<String, Scrapes> = BTreeMap::new();
    for (job, minute) in rows(&batches, |row| Ok((row.text("job")?, Scrapes::from_row(row)?)))? {
        scrapes.entry(job).and_modify(|all| *all = all.and(minute)).or_insert(minute);
    }
    scrapes.retain(|job, _| stopped.contains(&job));
    for (job, Scrapes { tried, answered, has_failed }) in scrapes {
        let Some(sent) = system.services.get_mut(&job) else { continue };
        sent.is_down = has_failed && answered.is_none_or(|at| tried - at >= MINUTE);
        if sent.charts.is_none() {
            continue;
        }
        sent.reported_until = tried;
        // `figures.last` was set to the end of its minute, but the job is known to have run only until the last
        // successful scrape.
        for figures in sent.requests.values_mut().filter_map(|minutes| minutes.values_mut().next_back()) {
            figures.last = answered.unwrap_or(figures.last).clamp(figures.first, figures.last);
        }
    }
    Ok(())
}

/// Returns the jobs that, in the last whole hour, had request spans for at least half of the requests that their
/// histogram counted. The spans stay the source of such a job, so reading its histogram by minute would be wasted.
async fn fully_traced(kept: &dyn Warehouse, system: &System, names: &Names, end: Micros) -> Result<Vec<String>, Error> {
    let hour = end.div_euclid(HOUR) * HOUR;
    let traced = |job: &str| system.services.get(job).filter(|sent| sent.is_traced && sent.source == Source::Spans);
    let mut complete = Vec::new();
    for (Series { histogram, .. }, jobs) in group(names, |job| traced(job).is_some()) {
        let expression = format!("sum by (job) (increase({histogram}_count{}[1h]))", matchers(&jobs));
        let counted = points(kept, &histogram, expression, &(hour..hour), HOUR).await?;
        for job in jobs {
            let count = total(of_job(&counted, job).flat_map(|(_, points)| points.values()).flatten());
            let operations = traced(job).into_iter().flat_map(|sent| sent.requests.values());
            let spans: f64 = operations.map(|minutes| during(minutes, &(hour - HOUR..hour)).stored).sum();
            if count > 0.0 && !is_more_complete(count, spans) {
                complete.push(job.to_owned());
            }
        }
    }
    Ok(complete)
}

/// Adds the requests in the [`earlier_times`], which show what is usual, to each job whose source is a histogram.
pub(super) async fn add_earlier(warehouse: &dyn Warehouse, system: &mut System, names: &Names) -> Result<(), Error> {
    let times = earlier_times(system);
    let is_used = |job: &str| system.services.get(job).is_some_and(|sent| sent.charts.is_some());
    for (series, jobs) in group(names, is_used) {
        let days = Vec::from_iter(times.iter().map(|time| series.read(warehouse, &jobs, time.clone())));
        for (job, day) in try_join_all(days).await?.into_iter().flatten() {
            let earlier = &mut system.services.entry(job).or_default().earlier;
            for (operation, minutes) in day.requests {
                let buckets = earlier.requests.entry(operation).or_default();
                for (at, figures) in minutes {
                    buckets.entry(at - at.rem_euclid(BUCKET)).or_default().add(&figures);
                }
            }
        }
    }
    Ok(())
}

impl Series {
    /// Reads the requests of `jobs` in `time`, which must consist of whole minutes.
    async fn read(
        &self,
        warehouse: &dyn Warehouse,
        jobs: &[&str],
        time: Range<Micros>,
    ) -> Result<Vec<(String, Sent)>, Error> {
        let histogram = &self.histogram;
        let ends = time.start + MINUTE..time.end;
        let wanted = matchers(jobs);
        let rates =
            format!("sum by (job, le, {}) (rate({histogram}_bucket{wanted}[2m]))", environment::LABELS.join(", "));
        let (counts, buckets) = try_join!(
            points(warehouse, histogram, increases(&format!("{histogram}_count{wanted}")), &ends, MINUTE),
            points(warehouse, histogram, rates, &ends, MINUTE),
        )?;
        let statuses = match self.counter.filter(|_| !counts.values().all(has_statuses)) {
            Some(counter) => {
                points(warehouse, counter, increases(&format!("{counter}{wanted}")), &ends, MINUTE).await?
            }
            None => BTreeMap::new(),
        };
        let unit_ms = if histogram.ends_with("milliseconds") { 1.0 } else { 1e3 };
        let mut all = Vec::new();
        for job in jobs {
            let mut requests = Operations::new();
            let mut lacks_statuses = true;
            for (key, counts) in of_job(&counts, job) {
                let statuses = [Some(counts), statuses.get(key)].into_iter().flatten().find(|it| has_statuses(it));
                lacks_statuses &= statuses.is_none();
                let operation = Operation { environment: key.environment.clone(), name: String::new() };
                requests.insert(operation, minutes(counts, statuses, buckets.get(key), unit_ms));
            }
            requests.retain(|_, minutes| !minutes.is_empty());
            if !requests.is_empty() {
                let sent = Sent {
                    requests,
                    source: Source::Timer(histogram.clone()),
                    lacks_statuses,
                    charts: Some(self.charts(job)),
                    ..Sent::default()
                };
                all.push(((*job).to_owned(), sent));
            }
        }
        Ok(all)
    }

    fn charts(&self, job: &str) -> Charts {
        let histogram = &self.histogram;
        let wanted = matchers(&[job]);
        let counted = self.counter.map_or_else(|| format!("{histogram}_count"), str::to_owned);
        let environments = environment::LABELS.join(", ");
        Charts {
            rates: format!("sum by ({}, {environments}) (rate({counted}{wanted}[2m]))", conventions::status_labels()),
            p95: format!(
                "histogram_quantile(0.95, sum by (le, {environments}) (rate({histogram}_bucket{wanted}[2m])))"
            ),
        }
    }
}

/// Builds one job's figures from the request counts, the counts by status and the histogram's buckets.
fn minutes(counts: &Points, statuses: Option<&Points>, buckets: Option<&Points>, unit_ms: f64) -> Minutes {
    let mut minutes = Minutes::new();
    for (&at, counted) in counts.iter().filter(|(_, counted)| total(counted.iter()) > 0.0) {
        let count = total(counted.iter());
        let by_status = statuses.and_then(|it| it.get(&at)).into_iter().flatten();
        let errors = count.min(total(by_status.filter(|it| it.has_failed == Some(true))));
        let bins = buckets.and_then(|it| it.get(&at)).map(|buckets| bins(buckets, count, unit_ms)).unwrap_or_default();
        let last = at + MINUTE - 1;
        let mut figures = Figures { count, errors, stored: count, stored_errors: errors, first: at, last, bins };
        figures.spread_failures();
        minutes.insert(at, figures);
    }
    minutes
}

/// Returns the label matchers that select the series of `jobs`, except for health checks.
fn matchers(jobs: &[&str]) -> String {
    let jobs = Vec::from_iter(jobs.iter().map(|job| regex::escape(job))).join("|");
    let jobs = jobs.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    // The pattern requires a slash, as in `/metrics`. Otherwise it would match the label `endpoint="metrics"`, which
    // the Prometheus operator for Kubernetes gives every series, and exclude them all.
    let probes = Vec::from_iter(PROBES.split('|').map(regex::escape)).join("|").replace('\\', r"\\");
    let routes = ROUTE_LABELS.map(|label| format!(r#", {label}!~"(?i)[^{{<:]*/({probes})/*""#));
    let calls = ["grpc_service", "rpc_service", "rpc_method"].map(|label| format!(r#", {label}!~".*{GRPC_HEALTH}.*""#));
    format!(r#"{{job=~"{jobs}"{}{}}}"#, routes.concat(), calls.concat())
}

/// Returns PromQL for the growth of counters in the last minute, by job, environment and status.
///
/// PromQL's `increase` would need two scrapes within the minute. It would also miss a job's first failures, because a
/// new status begins a new series, whose first value `increase` does not count. So the expression subtracts each
/// series' previous value from its latest. A series that is new or was reset counts in full, but only if its instance
/// was scraped before: an instance that is scraped for the first time may have been counting for long.
fn increases(series: &str) -> String {
    let now = format!("last_over_time({series}[1m])");
    let before = format!("last_over_time({series}[10m] offset 1m)");
    let labels = format!("job, {}, {}", environment::LABELS.join(", "), conventions::status_labels());
    format!("sum by ({labels}) (({now} - {before} >= 0) or ({now} and on (job, instance) {before}))")
}

/// The value of one series in one minute.
struct Point {
    /// The upper bound `le`, if the series is a histogram bucket.
    bound: Option<f64>,
    /// Whether the series counts failed requests, or `None` if the labels do not say.
    has_failed: Option<bool>,
    value: f64,
}

/// Points by the start of the minute that they cover.
type Points = BTreeMap<Micros, Vec<Point>>;

/// Whose requests some series count.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Sender {
    /// The job's name in quotes, as it appears in the names of the series.
    job: String,
    environment: String,
}

fn of_job<'p>(
    all: &'p BTreeMap<Sender, Points>,
    job: &str,
) -> impl Iterator<Item = (&'p Sender, &'p Points)> + use<'p> {
    let job = format!("{job:?}");
    all.iter().filter(move |(sender, _)| sender.job == job)
}

fn has_statuses(points: &Points) -> bool {
    points.values().flatten().any(|point| point.has_failed.is_some())
}

fn total<'p>(points: impl Iterator<Item = &'p Point>) -> f64 {
    points.map(|point| point.value).sum()
}

/// Evaluates an expression about `metric`, and groups the points by job and environment.
async fn points(
    warehouse: &dyn Warehouse,
    metric: &str,
    expression: String,
    time: &Range<Micros>,
    step: Micros,
) -> Result<BTreeMap<Sender, Points>, Error> {
    let read = |row: &Row<'_>| Ok((row.text("series")?, row.time("time")?, row.number("value")?));
    let all = rows(&warehouse.promql(expression, time.start, time.end, step).await?, read)?;
    let mut jobs: BTreeMap<Sender, Points> = BTreeMap::new();
    for series in all.chunk_by(|one, next| one.0 == next.0) {
        let pairs = LABEL.captures_iter(&series[0].0).map(|found| found.extract::<2>().1);
        let mut labels = BTreeMap::from_iter(pairs.map(|[name, value]| (name, value)));
        let job = labels.remove("job").unwrap_or_default().to_owned();
        let label = |name: &str| labels.get(name).map(|value| value.trim_matches('"'));
        let environment = environment::LABELS.into_iter().find_map(label).unwrap_or_default().to_owned();
        let points = jobs.entry(Sender { job, environment }).or_default();
        let bound = label("le").and_then(|bound| bound.parse().ok());
        let has_failed = conventions::has_failed(metric, label);
        for (_, end, value) in series.iter().filter(|(.., value)| value.is_finite()) {
            points.entry(end - MINUTE).or_default().push(Point { bound, has_failed, value: *value });
        }
    }
    Ok(jobs)
}

/// Distributes `count` requests over bins in proportion to cumulative buckets. Each request counts at the middle of its
/// bucket, and requests beyond the last finite bound count at twice that bound.
fn bins(buckets: &[Point], count: f64, unit_ms: f64) -> Vec<Bin> {
    let mut bounds = Vec::from_iter(buckets.iter().filter_map(|it| Some((it.bound?, it.value))));
    bounds.sort_by(|one, two| one.0.total_cmp(&two.0));
    let all = bounds.iter().map(|(_, up_to)| *up_to).fold(0.0, f64::max);
    let mut bins = Vec::new();
    let mut lower = 0.0;
    let mut below = 0.0;
    for (upper, up_to) in bounds {
        let middle = if upper.is_finite() { f64::midpoint(lower, upper) } else { 2.0 * lower };
        if up_to > below && middle.is_normal() {
            bins.push(Bin { ms: unit_ms * middle, count: count * (up_to - below) / all, failed: 0.0 });
        }
        lower = upper;
        below = up_to.max(below);
    }
    bins
}
