//! A service's traffic, request time and error rate over time, with those of the previous period.
use super::one::Data;
use super::service::{REQUESTS, Service};
use super::totals::{Rows, Totals};
use crate::part::chart::{Chart, Series};
use crate::part::measure::Periods;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::view::page::Page;
use futures::{FutureExt, try_join};
use std::collections::BTreeMap;

/// Points per chart.
const BUCKETS: i64 = 60;

fn bucket_seconds(request: &RequestContext) -> i64 {
    // Shorter buckets than statsd's usual window would be empty.
    request.range.bucket_seconds(BUCKETS).max(10)
}

/// The SQL expression for a row's point in the charts.
pub(super) fn bucket(request: &RequestContext) -> String {
    format!("time_bucket(interval '{} seconds', timestamp)", bucket_seconds(request))
}

/// What the three charts are drawn from, by bucket.
#[derive(Clone, Default)]
struct Buckets {
    messages: BTreeMap<i64, Periods<Totals>>,
    requests: BTreeMap<i64, Periods<Totals>>,
    /// False for a timer, which knows no errors.
    has_status: bool,
}

/// A line: its name, its rows, and its value for a bucket's totals and the seconds that they cover.
type Line =
    (&'static str, fn(&Buckets) -> Option<&BTreeMap<i64, Periods<Totals>>>, fn(Totals, Option<f64>) -> Option<f64>);

const CHARTS: [(&str, &str, [Line; 2]); 3] = [
    ("Traffic", "/s", [("requests", |all| Some(&all.requests), rate), ("messages", |all| Some(&all.messages), rate)]),
    (
        "Request time",
        "ms",
        [("median", |all| Some(&all.requests), |of, _| of.p50), ("p95", |all| Some(&all.requests), |of, _| of.p95)],
    ),
    (
        "Error rate",
        "%",
        [
            ("requests", |all| all.has_status.then_some(&all.requests), |of, _| of.error_percent()),
            ("messages", |all| Some(&all.messages), |of, _| of.error_percent()),
        ],
    ),
];

fn rate(totals: Totals, seconds: Option<f64>) -> Option<f64> {
    Some(totals.count / seconds?)
}

pub(super) fn cards(page: &mut Page, data: &Data) {
    let buckets = crate::partial::collect(read(data.clone())).boxed().shared();
    page.begin("grid three");
    for (title, unit, lines) in CHARTS {
        let (service, buckets) = (data.service.clone(), buckets.clone());
        page.later(title, async move {
            let (buckets, partial) = buckets.await;
            crate::partial::note(partial.as_deref());
            let (chart, current) = chart(&service, &buckets?, &lines);
            Ok(Chart { caption: title.to_owned(), unit: unit.to_owned(), ..chart }.show_compared(current))
        });
    }
    page.end();
}

async fn read(data: Data) -> Result<Buckets, ViewError> {
    let (service, request) = (&data.service, &data.service.request);
    let (requests, messages) = try_join!(data.requests(), data.messages.get())?;
    let mut buckets = Buckets { messages: messages.by_time(), ..Buckets::default() };
    if let Some(requests) = requests {
        let rows = match &requests.timer {
            Some(name) => Rows::Metrics(service.metric("timer", name)),
            None => Rows::Spans(service.spans(REQUESTS)),
        };
        let groups = rows.totals(request, &service.periods, &bucket(request)).await?;
        buckets.has_status = requests.timer.is_none();
        buckets.requests =
            if buckets.has_status { groups.by_time() } else { groups.by_window(bucket_seconds(request)) };
    }
    Ok(buckets)
}

/// The chart, and how many of its series are of the time range. The same of the previous period follow, if it has data.
fn chart(service: &Service, buckets: &Buckets, lines: &[Line]) -> (Chart, usize) {
    let (request, range) = (&service.request, &service.request.range);
    let length = bucket_seconds(request) * 1_000_000;
    let times = range.bucket_starts(bucket_seconds(request));
    // By whole buckets, since those of both periods start at multiples of their length.
    let shifts = [0, (range.end - range.start + length / 2) / length * length];
    // A period cuts its first and last bucket, and a small part of one gives a wild rate.
    let seconds = |period: usize, at: i64| {
        let within = &service.periods[period];
        let covered = (at + length).min(within.end).min(request.now) - at.max(within.start);
        (2 * covered >= length).then_some(covered as f64 / 1e6)
    };
    let lines: Vec<_> = lines
        .iter()
        .filter_map(|(name, rows, value)| Some((name, rows(buckets).filter(|rows| !rows.is_empty())?, value)))
        .collect();
    let has_previous = lines.iter().any(|(_, rows, _)| rows.values().any(|totals| totals[1].count > 0.0));
    let mut series = Vec::new();
    for (period, suffix) in ["", ", previous period"].into_iter().enumerate().take(1 + usize::from(has_previous)) {
        for (name, rows, value) in &lines {
            let starts = times.iter().map(|at| at - shifts[period]);
            let values = starts
                .map(|at| value(rows.get(&at).map(|totals| totals[period]).unwrap_or_default(), seconds(period, at)));
            series.push(Series { name: format!("{name}{suffix}"), values: values.collect() });
        }
    }
    (Chart { range: times.first().map(|first| (*first, range.end)), times, series, ..Chart::default() }, lines.len())
}
