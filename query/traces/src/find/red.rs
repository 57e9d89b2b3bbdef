//! Computes *RED* metrics (rate, errors and durations) of services and their *operations* (span names) over time,
//! directly from spans.
use super::{Columns, Traces, sql, text};
use crate::error::{Error, ErrorKind};
use metlog_read::sampling::span_weight;
use metlog_runtime::boxed;
use std::collections::BTreeMap;

/// Maximum number of points per series.
const POINTS_MAX: u64 = 20_000;

/// Selects the spans, time range and grouping for RED metrics.
#[derive(Debug, Clone)]
pub struct RedQuery {
    /// The services to include. Empty means all services.
    pub services: Vec<String>,
    /// The span kinds to include, as in the `kind` column. Empty means all kinds.
    pub kinds: Vec<String>,
    /// True for one series per operation, false for one per service.
    pub by_operation: bool,
    /// True to scale calls and errors by the sampling probability of the spans that report one.
    pub is_scaled: bool,
    /// The inclusive start of the range, in nanoseconds since 1970.
    pub from: u64,
    /// The exclusive end of the range, in nanoseconds since 1970.
    pub until: u64,
    /// The interval between points, in nanoseconds.
    pub step: u64,
    /// The duration quantile to compute, if any, from 0 to 1. For the quantile, spans are always weighted by their
    /// sampling probability, whatever `is_scaled` says.
    pub quantile: Option<f64>,
}

/// The metrics for one interval of a series.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Point {
    /// The end of the interval, in nanoseconds since 1970.
    pub at: u64,
    /// The number of spans that start in the interval, scaled for sampling if the query asks for that.
    pub calls: f64,
    /// How many of the `calls` have the status `error`.
    pub errors: f64,
    /// The requested quantile of the spans' durations, in nanoseconds. `None` if no quantile was requested, or no span
    /// has a duration.
    pub quantile: Option<f64>,
}

/// The time series of one service, or of one operation of a service.
#[derive(Debug, Clone, PartialEq)]
pub struct Series {
    /// The name of the service whose spans are counted.
    pub service: String,
    /// The operation, if grouped by operation.
    pub operation: Option<String>,
    /// One point per interval, including intervals without spans.
    pub points: Vec<Point>,
}

/// The result of a [`RedQuery`].
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Red {
    /// The series, sorted by service and operation.
    pub series: Vec<Series>,
    /// Why the result is partial, or `None` if everything could be read.
    pub partial: Option<String>,
}

impl RedQuery {
    fn points(&self) -> u64 {
        self.until.saturating_sub(self.from).div_ceil(self.step.max(1))
    }

    fn sql(&self) -> String {
        let list = |names: &[String]| names.iter().map(|name| sql::literal(name)).collect::<Vec<_>>().join(", ");
        let mut conditions = vec![sql::within(self.from, self.until.saturating_sub(1))];
        if !self.services.is_empty() {
            conditions.push(sql::of_services(&self.services));
        }
        if !self.kinds.is_empty() {
            conditions.push(format!("kind in ({})", list(&self.kinds)));
        }
        let conditions = sql::all(&conditions);
        let from = self.from;
        let step = self.step.max(1);
        let operation = if self.by_operation { "name" } else { "''" };
        let weight = span_weight(self.is_scaled);
        // Spans are counted in bins of durations that are 0.5 % wide. The result is the shortest duration in the bin
        // into which the quantile falls, and so is a duration that really occurred. The usual approximation, a
        // t-digest, would interpolate, and could return a value between the fast and the slow requests that no request
        // had.
        let (bin, quantile) = match self.quantile {
            Some(rank) => (
                "floor(200 * ln(cast(greatest(nanos, 1) as double)))",
                format!("cast(min(shortest) filter (where up_to >= ({rank} - 1e-10) * total) as double)"),
            ),
            None => ("0", "cast(null as double)".to_owned()),
        };
        // In the SQL, `bucket` numbers the intervals, and `timed` is the weight of the spans that have a duration.
        // `up_to` sums that weight up to each bin, in order of duration.
        let sampled = span_weight(true);
        let keys = "service, operation, bucket";
        let bins = format!(
            "select {keys}, {bin} as bin, sum(weight) as calls, min(nanos) as shortest, sum(timed) as timed, \
               sum(case when status = 'error' then weight else 0.0 end) as errors \
             from (select service, {operation} as operation, (start_unix_nanos - {from}) div {step} as bucket, status, \
               {weight} as weight, case when duration_nanos is not null then {sampled} end as timed, \
               case when duration_nanos < 0 then 0 else duration_nanos end as nanos from spans where {conditions}) \
             group by 1, 2, 3, 4"
        );
        format!(
            "select {keys}, sum(calls) as calls, sum(errors) as errors, {quantile} as quantile \
             from (select *, sum(timed) over (partition by {keys} order by bin) as up_to, \
               sum(timed) over (partition by {keys}) as total from ({bins})) group by {keys} order by {keys}"
        )
    }
}

impl Traces {
    /// Computes the rate, errors and durations that `query` asks for.
    ///
    /// # Errors
    /// [`ErrorKind::Request`] if there would be too many points, and any query error.
    #[boxed]
    pub async fn red(&self, query: &RedQuery) -> Result<Red, Error> {
        let count = query.points();
        if count > POINTS_MAX {
            let message = format!("{count} points per series exceed the limit of {POINTS_MAX}: choose a longer step");
            return Err(Error::new(ErrorKind::Request, message));
        }
        let found = self.sql(query.sql()).await?;
        let mut series: BTreeMap<(String, String), Vec<Point>> = BTreeMap::new();
        let blank = || {
            let at = |nth| query.from.saturating_add(query.step.max(1).saturating_mul(nth + 1));
            (0..count).map(|nth| Point { at: at(nth), ..Point::default() }).collect::<Vec<_>>()
        };
        for batch in &found.batches {
            let columns = Columns(batch);
            let services = columns.texts("service")?;
            let operations = columns.texts("operation")?;
            let calls = columns.doubles("calls")?;
            let errors = columns.doubles("errors")?;
            let buckets = columns.numbers("bucket")?;
            let quantiles = columns.doubles("quantile")?;
            for row in 0..batch.num_rows() {
                let key = (text(&services, row).to_owned(), text(&operations, row).to_owned());
                let points = series.entry(key).or_insert_with(blank);
                let point = usize::try_from(buckets[row]).ok().and_then(|bucket| points.get_mut(bucket));
                if let Some(point) = point {
                    point.calls = calls[row].unwrap_or_default();
                    point.errors = errors[row].unwrap_or_default();
                    point.quantile = quantiles[row];
                }
            }
        }
        let series = series.into_iter().map(|((service, operation), points)| Series {
            service,
            operation: query.by_operation.then_some(operation),
            points,
        });
        Ok(Red { series: series.collect(), partial: found.partial })
    }
}
