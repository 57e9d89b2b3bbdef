//! The requests of services that only Prometheus's histograms show. PromQL reads them, since it knows of counters that
//! begin anew and of samples that arrived twice.
use super::warehouse::{Error, Row, Warehouse, one_of, rows, select};
use crate::judge::figures::{Bin, Figures, Micros, Minutes};
use crate::judge::findings::PROBES;
use crate::judge::system::{Charts, Operation, Operations, Source, System};
use futures::try_join;
use metlog_model::time::{MINUTE, minute_of};
use regex::Regex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;

/// The histograms of common libraries and proxies. A job's first one counts. Unlike a pattern, a list of names lets a
/// query skip all other samples.
const HISTOGRAMS: [&str; 16] = [
    "http_server_request_duration_seconds",
    "http_server_duration_milliseconds",
    "http_server_duration_seconds",
    "http_server_requests_seconds",
    "http_request_duration_seconds",
    "http_requests_duration_seconds",
    "flask_http_request_duration_seconds",
    "starlette_request_duration_seconds",
    "django_http_requests_latency_seconds_by_view_method",
    "grpc_server_handling_seconds",
    "rpc_server_duration_milliseconds",
    "caddy_http_request_duration_seconds",
    "traefik_service_request_duration_seconds",
    "nginx_ingress_controller_request_duration_seconds",
    "request_duration_seconds",
    "request_latency_seconds",
];
/// Where statuses are counted if a histogram has none.
const COUNTERS: [&str; 4] = [
    "http_requests_total",
    "http_server_requests_total",
    "django_http_responses_total_by_status_total",
    "grpc_server_handled_total",
];
const STATUS_LABELS: &str = "http_response_status_code, http_status_code, status_code, status, code, grpc_code";
const ROUTE_LABELS: [&str; 6] = ["http_route", "route", "handler", "uri", "path", "endpoint"];
/// The codes for which gRPC's server is at fault.
const GRPC_FAILURES: [&str; 6] =
    ["Unknown", "DeadlineExceeded", "Unimplemented", "Internal", "Unavailable", "DataLoss"];

static LABEL: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"(\w+)=("(?:[^"\\]|\\.)*")"#).expect("a constant pattern is valid"));

/// The [`HISTOGRAMS`] and [`COUNTERS`] of each job.
pub(super) type Names = BTreeMap<String, Vec<String>>;

pub(super) async fn names(warehouse: &dyn Warehouse, time: &str) -> Result<Names, Error> {
    let wanted = HISTOGRAMS.map(|name| format!("{name}_count")).into_iter().chain(COUNTERS.map(str::to_owned));
    let sql = format!("select job, name from samples where {time} and {} group by 1, 2", one_of("name", wanted));
    let mut names = Names::new();
    for (job, name) in select(warehouse, sql, |row| Ok((row.text("job")?, row.text("name")?))).await? {
        names.entry(job).or_default().push(name.trim_end_matches("_count").to_owned());
    }
    Ok(names)
}

/// Gives each job without other requests those of its histogram, up to the time `end`.
pub(super) async fn add(
    warehouse: &dyn Warehouse,
    system: &mut System,
    names: &Names,
    end: Micros,
    is_present: bool,
) -> Result<(), Error> {
    let mut alike: BTreeMap<(&str, Option<&str>), Vec<&str>> = BTreeMap::new();
    for (job, own) in names {
        let has = |name: &&str| own.iter().any(|it| it == name);
        let lacks_requests = !job.is_empty() && system.services.get(job).is_none_or(|sent| sent.requests.is_empty());
        if let Some(histogram) = HISTOGRAMS.into_iter().find(has).filter(|_| lacks_requests) {
            alike.entry((histogram, COUNTERS.into_iter().find(has))).or_default().push(job);
        }
    }
    let last = minute_of(end - 1);
    let time = system.read_from + MINUTE..last + MINUTE;
    for ((histogram, counter), jobs) in alike {
        let wanted = matchers(&jobs);
        let (counts, buckets) = try_join!(
            points(warehouse, increases(&format!("{histogram}_count{wanted}")), &time),
            points(warehouse, format!("sum by (job, le) (rate({histogram}_bucket{wanted}[2m]))"), &time),
        )?;
        let statuses = match counter.filter(|_| !counts.values().all(has_statuses)) {
            Some(counter) => points(warehouse, increases(&format!("{counter}{wanted}")), &time).await?,
            None => BTreeMap::new(),
        };
        let unit_ms = if histogram.ends_with("milliseconds") { 1.0 } else { 1e3 };
        for job in jobs {
            let key = format!("{job:?}");
            let Some(counts) = counts.get(&key) else { continue };
            let statuses = [Some(counts), statuses.get(&key)].into_iter().flatten().find(|it| has_statuses(it));
            let mut minutes = Minutes::new();
            for (&at, counted) in counts.iter().filter(|(_, counted)| total(counted.iter()) > 0.0) {
                // In the past, the last minute also has the samples after the end.
                let part = if at == last && !is_present { (end - at) as f64 / MINUTE as f64 } else { 1.0 };
                let count = part * total(counted.iter());
                let failed = statuses.and_then(|it| it.get(&at)).into_iter().flatten().filter(|it| it.has_failed());
                let errors = count.min(part * total(failed));
                let buckets = buckets.get(&key).and_then(|it| it.get(&at));
                let bins = buckets.map(|buckets| bins(buckets, count, unit_ms)).unwrap_or_default();
                let last = end.min(at + MINUTE) - 1;
                minutes
                    .insert(at, Figures { count, errors, stored: count, stored_errors: errors, first: at, last, bins });
            }
            if !minutes.is_empty() {
                let sent = system.services.entry(job.to_owned()).or_default();
                sent.requests = Operations::from([(Operation::default(), minutes)]);
                sent.source = Source::Timer(histogram.to_owned());
                sent.lacks_statuses = statuses.is_none();
                sent.charts = Some(charts(histogram, counter, job));
            }
        }
    }
    Ok(())
}

fn charts(histogram: &str, counter: Option<&str>, job: &str) -> Charts {
    let wanted = matchers(&[job]);
    let counted = counter.map_or_else(|| format!("{histogram}_count"), str::to_owned);
    Charts {
        rates: format!("sum by ({STATUS_LABELS}) (rate({counted}{wanted}[2m]))"),
        p95: format!("histogram_quantile(0.95, sum by (le) (rate({histogram}_bucket{wanted}[2m])))"),
    }
}

/// Selects the series of some jobs, without those of health checks.
fn matchers(jobs: &[&str]) -> String {
    let jobs = Vec::from_iter(jobs.iter().map(|job| regex::escape(job))).join("|");
    let jobs = jobs.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    // With the slash, this leaves alone the label `endpoint="metrics"` that Prometheus's operator gives every series.
    let routes = ROUTE_LABELS.map(|label| format!(r#", {label}!~".*/({})/?""#, PROBES.join("|")));
    format!(r#"{{job=~"{jobs}"{}}}"#, routes.concat())
}

/// PromQL for the growth of some counters in the last minute, by job and status. `increase` would need two scrapes in
/// it, and miss the first failures, which begin a series. What a new target has counted before is left out.
fn increases(series: &str) -> String {
    let now = format!("last_over_time({series}[1m])");
    let before = format!("last_over_time({series}[10m] offset 1m)");
    format!("sum by (job, {STATUS_LABELS}) (({now} - {before} >= 0) or ({now} and on (job, instance) {before}))")
}

/// The value of one series in one minute.
struct Point {
    /// Its status or its bucket's bound; may be empty.
    label: String,
    value: f64,
}

impl Point {
    fn has_failed(&self) -> bool {
        (self.label.len() == 3 && self.label.starts_with('5')) || GRPC_FAILURES.contains(&self.label.as_str())
    }
}

/// By the start of their minute.
type Points = BTreeMap<Micros, Vec<Point>>;

fn has_statuses(points: &Points) -> bool {
    let is_status = |label: &str| label == "OK" || label.starts_with(['1', '2', '3', '4']);
    points.values().flatten().any(|point| point.has_failed() || is_status(&point.label))
}

fn total<'p>(points: impl Iterator<Item = &'p Point>) -> f64 {
    points.map(|point| point.value).sum()
}

/// The result of an expression by job, whose name is quoted as it is there.
async fn points(
    warehouse: &dyn Warehouse,
    expression: String,
    time: &Range<Micros>,
) -> Result<BTreeMap<String, Points>, Error> {
    let read = |row: &Row<'_>| Ok((row.text("series")?, row.time("time")?, row.number("value")?));
    let all = rows(&warehouse.promql(expression, time.start, time.end).await?, read)?;
    let mut jobs: BTreeMap<String, Points> = BTreeMap::new();
    for series in all.chunk_by(|one, next| one.0 == next.0) {
        let pairs = LABEL.captures_iter(&series[0].0).map(|found| found.extract::<2>().1);
        let mut labels = BTreeMap::from_iter(pairs.map(|[name, value]| (name, value)));
        let points = jobs.entry(labels.remove("job").unwrap_or_default().to_owned()).or_default();
        let label = labels.values().next().map_or("", |value| value.trim_matches('"'));
        for (_, end, value) in series.iter().filter(|(.., value)| value.is_finite()) {
            points.entry(end - MINUTE).or_default().push(Point { label: label.to_owned(), value: *value });
        }
    }
    Ok(jobs)
}

/// Spreads so many requests as some cumulative buckets are. Each counts at the middle of its bucket, and those beyond
/// the last bound at twice that.
fn bins(buckets: &[Point], count: f64, unit_ms: f64) -> Vec<Bin> {
    let mut bounds = Vec::from_iter(buckets.iter().filter_map(|it| Some((it.label.parse::<f64>().ok()?, it.value))));
    bounds.sort_by(|one, two| one.0.total_cmp(&two.0));
    let all = bounds.iter().map(|(_, up_to)| *up_to).fold(0.0, f64::max);
    let mut bins = Vec::new();
    let mut lower = 0.0;
    let mut below = 0.0;
    for (upper, up_to) in bounds {
        let middle = if upper.is_finite() { f64::midpoint(lower, upper) } else { 2.0 * lower };
        if up_to > below && middle.is_normal() {
            bins.push(Bin { ms: unit_ms * middle, count: count * (up_to - below) / all });
        }
        lower = upper;
        below = up_to.max(below);
    }
    bins
}
