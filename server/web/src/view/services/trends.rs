//! The charts of a service's traffic, request time and errors, each compared with the previous period.
use super::mean;
use super::offer::{self, Subject};
use super::one::Data;
use super::service::{ERRORS, REQUESTS, Service, Source};
use super::summary::add_failures;
use super::totals::{Rows, Totals};
use crate::part::block;
use crate::part::chart::{Chart, Links, Series};
use crate::part::measure::Periods;
use crate::partial::SharedQuery;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::view::page::Page;
use futures::try_join;
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_reports::number::with_unit;
use std::collections::BTreeMap;

/// The number of buckets that a chart aims for.
const BUCKETS: i64 = 60;

pub(super) fn bucket_seconds(request: &RequestContext) -> i64 {
    match request.range.bucket_seconds(BUCKETS) {
        // Metrics from statsd are usually stored every 10 s, so most shorter buckets would be empty.
        ..10 => 10,
        // Rollups (precomputed aggregates) can give percentiles only for whole hours, so round half an hour up.
        1_800 => 3_600,
        seconds => seconds,
    }
}

/// Returns the SQL expression for the start of the bucket that `time` falls in.
pub(super) fn bucket(request: &RequestContext, time: &str) -> String {
    request.calendar().bucket_sql(bucket_seconds(request), time)
}

/// The totals that the charts are drawn from, by the start of each bucket.
#[derive(Clone, Default)]
struct Buckets {
    messages: BTreeMap<i64, Periods<Totals>>,
    requests: BTreeMap<i64, Periods<Totals>>,
    /// The data in which the requests are counted: spans, an access log or a timer metric. `None` without requests.
    source: Option<Source>,
    /// True if that data tells which requests failed.
    tells_failures: bool,
}

/// A line of a chart: its name and two functions. The first selects the totals to draw. The second computes a point
/// from one bucket's totals and the bucket's length in seconds.
type Line =
    (&'static str, fn(&Buckets) -> Option<&BTreeMap<i64, Periods<Totals>>>, fn(Totals, Option<f64>) -> Option<f64>);

const MESSAGES: &str = "messages";

/// The title, unit, quantity and lines of each chart.
const CHARTS: [(&str, &str, Subject, &[Line]); 4] = [
    (
        "Traffic",
        "/s",
        Subject::Traffic,
        &[("requests", |all| Some(&all.requests), rate), (MESSAGES, |all| Some(&all.messages), rate)],
    ),
    (
        "Request time",
        "ms",
        Subject::RequestTime,
        &[
            ("p50", |all| Some(&all.requests), |of, _| of.durations[0]),
            ("p95", |all| Some(&all.requests), |of, _| of.durations[1]),
            ("p99", |all| Some(&all.requests), |of, _| of.durations[2]),
        ],
    ),
    (
        "Error rate",
        "%",
        Subject::ErrorRate,
        &[("requests", |all| all.tells_failures.then_some(&all.requests), |of, _| of.error_percent())],
    ),
    ("Error messages", "", Subject::ErrorMessages, &[(MESSAGES, |all| Some(&all.messages), |of, _| Some(of.errors))]),
];

fn rate(totals: Totals, seconds: Option<f64>) -> Option<f64> {
    Some(totals.count / seconds?)
}

pub(super) fn cards(page: &mut Page, data: &Data) {
    let buckets = SharedQuery::new(read(data.clone()));
    page.begin("grid pairs");
    for (title, unit, subject, lines) in CHARTS {
        let service = data.service.clone();
        let buckets = buckets.clone();
        page.if_any(title, async move {
            let buckets = buckets.get().await?;
            let (chart, current) = chart(&service, &buckets, lines);
            if chart.series.iter().flat_map(|series| &series.values).all(Option::is_none) {
                return Ok(html! {});
            }
            let chart = Chart { caption: title.to_owned(), unit: unit.to_owned(), ..chart };
            let bucket = bucket_seconds(&service.request) * 1_000_000;
            let series: Vec<String> =
                chart.series[..current].iter().map(|it| rows(&service, &buckets, subject, &it.name)).collect();
            let all = series.first().cloned().unwrap_or_default();
            // Each line links to the rows behind it. One link is enough if all lines have the same rows, as percentiles
            // do.
            let series = if series.iter().all(|link| *link == all) { Vec::new() } else { series };
            let offers = offer::of_chart(&service, buckets.source.as_ref(), subject, title)?;
            let note = note(&service, buckets.source.as_ref(), subject, &chart).await?;
            // The first and last bucket may lie partly outside the time range. That makes a count too low, but not a
            // rate or a percentile, so mark these buckets only in the chart of error messages.
            let request = &service.request;
            let cut = block::cut_ends(request, request.range.start, &chart.times, bucket_seconds(request));
            let cut = cut.map(|is_cut| is_cut && subject == Subject::ErrorMessages);
            Ok(html! { (chart.show_buckets(current, &Links { bucket, all, series }, &[], cut)) (note) span.files.beside { (offers) } })
        });
    }
    page.end();
}

/// Renders the note below a chart: the mean request time, or which buckets are incomplete.
async fn note(service: &Service, source: Option<&Source>, subject: Subject, chart: &Chart) -> Result<Html, ViewError> {
    let request = &service.request;
    Ok(match (subject, source) {
        (Subject::RequestTime, Some(source)) => {
            let mean = mean::request_time(service, source).await?;
            html! { @if let Some(ms) = mean {
                p.note { "Mean of the time range: " strong title=(ms) { (with_unit(ms, "ms")) } ". Percentiles are estimates." }
            } }
        }
        (Subject::ErrorMessages, _) => {
            block::incomplete(request, request.range.start, &chart.times, bucket_seconds(request))
        }
        _ => html! {},
    })
}

/// Returns the URL of the rows behind a line.
fn rows(service: &Service, buckets: &Buckets, subject: Subject, line: &str) -> String {
    let [link, _] = match buckets.source.as_ref().filter(|_| line != MESSAGES) {
        Some(source) => {
            let sort = if subject == Subject::RequestTime { "longest" } else { "" };
            service.request_links(source, "", subject == Subject::ErrorRate, sort)
        }
        None => service.message_links(if subject == Subject::ErrorMessages { ERRORS } else { "" }),
    };
    link
}

async fn read(data: Data) -> Result<Buckets, ViewError> {
    let service = &data.service;
    let request = &data.service.request;
    let (requests, messages) = try_join!(data.requests(), data.messages.get())?;
    let mut buckets = Buckets { messages: messages.by_time(), ..Buckets::default() };
    if let Some(requests) = requests {
        buckets.requests = match &requests.source {
            Source::Timer(name) => {
                let mut timed = by_window(service, service.metric("timer", name)).await?;
                if !requests.counters.is_empty() {
                    for (at, counted) in by_window(service, service.counters(&requests.counters)).await? {
                        timed.entry(at).and_modify(|timed| add_failures(timed, &counted));
                    }
                }
                timed
            }
            source => {
                let rows = match source {
                    Source::AccessLog => Rows::AccessLog(service.rows(Table::Messages, "")),
                    _ => Rows::Spans(service.rows(Table::Spans, REQUESTS)),
                };
                rows.totals(request, &service.periods, &bucket(request, "timestamp")).await?.by_time()
            }
        };
        buckets.tells_failures = requests.tells_failures();
        buckets.source = Some(requests.source);
    }
    Ok(buckets)
}

/// Reads the totals of the series that match a filter, by bucket.
async fn by_window(service: &Service, filter: String) -> Result<BTreeMap<i64, Periods<Totals>>, ViewError> {
    let request = &service.request;
    // A metric's timestamp is the end of the interval that the row sums up. Step back a little, so that an interval
    // that ends exactly on a bucket's boundary counts for the earlier bucket.
    let by = bucket(request, "timestamp - interval '1 microsecond'");
    let groups = Rows::Metrics(filter).totals(request, &service.periods, &by).await?;
    Ok(groups.by_window(request.calendar(), bucket_seconds(request)))
}

/// Builds a chart of the `lines` that have data in either period.
///
/// The series for the time range come first, and their number is returned too. The series for the previous period
/// follow, if that period has data.
fn chart(service: &Service, buckets: &Buckets, lines: &[Line]) -> (Chart, usize) {
    let request = &service.request;
    let range = &service.request.range;
    let length = bucket_seconds(request) * 1_000_000;
    let times = request.bucket_starts(bucket_seconds(request));
    let calendar = request.calendar();
    let shift = request.shift().in_buckets(bucket_seconds(request));
    let start_in =
        |period: usize, at: i64| if period == 0 { Some(at) } else { shift.bucket(bucket_seconds(request), at) };
    // Returns the seconds of a bucket that lie within the period, by which a count is divided to get a rate. Returns
    // `None` if that is less than half the bucket, because the rate would be erratic.
    let seconds = |period: usize, at: i64| {
        let within = &service.periods[period];
        let covered = calendar.end(bucket_seconds(request), at).min(within.end).min(request.now) - at.max(within.start);
        (2 * covered >= length.min(within.end - within.start)).then_some(covered as f64 / 1e6)
    };
    let lines: Vec<_> = lines
        .iter()
        .filter_map(|(name, rows, value)| Some((name, rows(buckets).filter(|rows| !rows.is_empty())?, value)))
        .collect();
    let has_previous = lines.iter().any(|(_, rows, _)| rows.values().any(|totals| totals[1].count > 0.0));
    let mut series = Vec::new();
    for (period, suffix) in ["", ", previous period"].into_iter().enumerate().take(1 + usize::from(has_previous)) {
        for (name, rows, value) in &lines {
            let starts = times.iter().map(|at| start_in(period, *at).filter(|_| *at <= request.now));
            let values = starts
                .map(|at| value(rows.get(&at?).map(|totals| totals[period]).unwrap_or_default(), seconds(period, at?)));
            series.push(Series { name: format!("{name}{suffix}"), values: values.collect() });
        }
    }
    (Chart { range: times.first().map(|first| (*first, range.end)), times, series, ..Chart::default() }, lines.len())
}
