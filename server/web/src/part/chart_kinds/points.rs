//! Reads the points of a metric's chart: sent metrics with SQL, and scraped ones with PromQL.
//!
//! Sent metrics are in the table `metrics`, with a row for each window.
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible_plain;
use metlog_reports::chart::{Description, Kind, Metric, ROWS_MAX, Scraped, Statistic};
use metlog_reports::range::{Micros, Range};
use serde::Deserialize;
use std::collections::BTreeSet;

pub(super) const MIXED_UNITS: &str = "These series have different units. Choose one with a filter such as tags.unit=s.";

/// The values of one series in one bucket of time.
#[derive(Deserialize)]
pub(super) struct Point {
    pub(super) series: String,
    /// The start of the bucket, or `None` for the whole time range.
    pub(super) time: Option<Micros>,
    /// A value for each of the chart's statistics.
    #[serde(skip)]
    pub(super) values: Vec<Option<f64>>,
}

/// Reads the points of sent metrics in the order of time, in buckets of `every` seconds if given.
pub(super) async fn sent(
    request: &RequestContext,
    metric: &Metric,
    range: &Range,
    every: Option<i64>,
) -> Result<Vec<Point>, ViewError> {
    let rows = request.query_over(format!("{} limit {ROWS_MAX}", metric.sql(range, request.now, every)), range).await?;
    let values = rows.numbers(&Vec::from_iter(metric.statistics.iter().map(Statistic::name)));
    Ok(rows.parse::<Point>()?.into_iter().zip(values).map(|(point, values)| Point { values, ..point }).collect())
}

/// Like [`sent`], for a scraped metric, and no further than the present. Adds the queries' warnings to `warnings`.
pub(super) async fn scraped(
    request: &RequestContext,
    scraped: &Scraped,
    range: &Range,
    every: Option<i64>,
    warnings: &mut BTreeSet<String>,
) -> Result<Vec<Point>, ViewError> {
    let calendar = request.calendar();
    let end = range.end.min(request.now);
    let inner = every.into_iter().flat_map(|seconds| calendar.starts(seconds, range.start..end)).skip(1);
    let edges = Vec::from_iter([range.start].into_iter().chain(inner).chain([end]));
    let mut points = Vec::new();
    for query in scraped.queries(&edges) {
        let rows = request.run(&query).await?;
        warnings.extend(metlog_engine::notes(&rows.schema).map(str::to_owned));
        for (point, values) in rows.parse::<Point>()?.into_iter().zip(rows.numbers(&["value".to_owned()])) {
            // PromQL dates a value at the end of its bucket, but a `Point` has the start.
            let time = every.zip(point.time).map(|(seconds, end)| calendar.start(seconds, end - 1));
            // Skip values that are not finite. For example, the mean of a histogram without new samples is NaN.
            points.extend(values[0].is_some_and(f64::is_finite).then_some(Point { time, values, ..point }));
        }
    }
    Ok(points)
}

/// A unit in which a metric is sent. This is a row of [`Metric::windows_sql`] or of [`Metric::units_sql`].
#[derive(Deserialize)]
struct Sent {
    name: String,
    unit: String,
    /// The usual length of the windows, if that matters.
    seconds: Option<f64>,
}

/// In which units, and how often, a chart's metrics are sent. Empty if the chart is not of sent metrics.
#[derive(Default)]
pub(super) struct Survey {
    units: Vec<Sent>,
}

impl Survey {
    pub(super) async fn read(request: &RequestContext, chart: &Description) -> Result<Survey, ViewError> {
        let Kind::Metric(metric) = &chart.kind else { return Ok(Survey::default()) };
        let (range, now) = (&request.range, request.now);
        let sql = metric.windows_sql(range, now).unwrap_or_else(|| metric.units_sql(range, now));
        Ok(Survey { units: request.query(&sql).await?.parse()? })
    }

    /// Returns the longest of the metrics' usual windows.
    pub(super) fn window(&self) -> Micros {
        (1e6 * self.units.iter().filter_map(|it| it.seconds).fold(0.0, f64::max)) as Micros
    }

    pub(super) fn is_empty(&self) -> bool {
        self.units.is_empty()
    }

    /// Returns the unit of the samples of `names`, or `None` if they have several units.
    pub(super) fn unit(&self, metric: &Metric, names: &[String]) -> Option<String> {
        let mut units =
            self.units.iter().filter(|it| names.contains(&it.name)).map(|it| metric.sample_unit(&it.name, &it.unit));
        let first = units.next().unwrap_or_else(|| metric.sample_unit(&names[0], ""));
        units.all(|unit| unit == first).then(|| visible_plain(&first))
    }

    /// Returns the chart's bucket length in seconds. For a count or a sum, a bucket is no shorter than the windows.
    /// Otherwise a metric that is sent once a minute would show 0 in five of six buckets of 10 s.
    pub(super) fn buckets(&self, metric: &Metric, range: &Range) -> Option<i64> {
        // `bucket_seconds` rounds up to a round length. Take a tenth off first, so that a window of 60.1 s, which
        // closed a little late, still gives buckets of one minute.
        let least = Range::from_instants(0, self.window() / 10 * 9).bucket_seconds(1);
        metric.buckets(range).map(|seconds| seconds.max(least))
    }
}
