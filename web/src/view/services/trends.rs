//! A service's traffic, request time and error rate over time.
use super::one::Data;
use super::service::REQUESTS;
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
type Line = (&'static str, fn(&Buckets) -> Option<&BTreeMap<i64, Periods<Totals>>>, fn(Totals, Option<f64>) -> Option<f64>);

const CHARTS: [(&str, &str, [Line; 2]); 3] = [
    ("Traffic", "/s", [("requests", |all| Some(&all.requests), rate), ("messages", |all| Some(&all.messages), rate)]),
    ("Request time", "ms", [("median", |all| Some(&all.requests), |of, _| of.p50), ("p95", |all| Some(&all.requests), |of, _| of.p95)]),
    ("Error rate", "%", [
        ("requests", |all| all.has_status.then_some(&all.requests), |of, _| of.error_percent()),
        ("messages", |all| Some(&all.messages), |of, _| of.error_percent()),
    ]),
];

fn rate(totals: Totals, seconds: Option<f64>) -> Option<f64> {
    Some(totals.count / seconds?)
}

pub(super) fn cards(page: &mut Page, data: &Data) {
    let buckets = crate::partial::collect(read(data.clone())).boxed().shared();
    page.begin("grid three");
    for (title, unit, lines) in CHARTS {
        let (request, buckets) = (data.service.request.clone(), buckets.clone());
        page.later(title, async move {
            let (buckets, partial) = buckets.await;
            crate::partial::note(partial.as_deref());
            Ok(Chart { caption: title.to_owned(), unit: unit.to_owned(), ..chart(&request, &buckets?, &lines) }.show())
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
            Some(name) => Rows::Timers(service.metric("timer", name)),
            None => Rows::Spans(service.spans(REQUESTS)),
        };
        buckets.requests = rows.totals(request, &service.periods[..1], &bucket(request)).await?.by_time();
        buckets.has_status = requests.timer.is_none();
    }
    Ok(buckets)
}

fn chart(request: &RequestContext, buckets: &Buckets, lines: &[Line]) -> Chart {
    let (range, length) = (&request.range, bucket_seconds(request) * 1_000_000);
    let times = range.bucket_starts(bucket_seconds(request));
    // The range cuts the first and last bucket, and a small part of one gives a wild rate.
    let seconds = |at: i64| {
        let covered = (at + length).min(range.end).min(request.now) - at.max(range.start);
        (2 * covered >= length).then_some(covered as f64 / 1e6)
    };
    let series = lines.iter().filter_map(|(name, rows, value)| {
        let rows = rows(buckets).filter(|rows| !rows.is_empty())?;
        let values = times.iter().map(|at| value(rows.get(at).map(|totals| totals[0]).unwrap_or_default(), seconds(*at)));
        Some(Series { name: (*name).to_owned(), values: values.collect() })
    });
    let series = series.collect();
    Chart { range: times.first().map(|first| (*first, range.end)), times, series, ..Chart::default() }
}
