//! `gauge_points(from, until, interval, zone, statistic, …)`: the points of a chart of gauges.
//!
//! It is written as an aggregate over `metrics`, whose groups are the chart's *lines*. A gauge's value outlasts its
//! row, so no accumulator could compute it from the selected rows alone. The planner therefore replaces the aggregate
//! with a scan of series, which fills a [`Chart`].
//!
//! A statsd gauge is [*kept*](metlog_model::sent::idle::is_kept): each value lasts until the next one, or until the
//! gauge ends, and weighs as much as that time. So a bucket needs no report, and a mean is the same however the range is
//! cut into buckets. An OpenTelemetry gauge counts only while it reports, and each report weighs the same.
mod bucket;
mod chart;
mod series;

pub(crate) use chart::Chart;
pub(crate) use series::{Kept, Report};

use crate::functions::time::calendar::{Length, read_length, read_zone};
use crate::functions::{aggregates, documents};
use arrow::array::timezone::Tz;
use arrow::datatypes::{DataType, Field, Fields};
use datafusion::common::{ScalarValue, plan_datafusion_err, plan_err};
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Documentation, Expr, Signature, Volatility,
};
use metlog_model::table::timestamp_type;
use metlog_model::time::{DAY, TIMESTAMP_END};
use std::time::Duration;

pub(crate) const NAME: &str = "gauge_points";
/// The number of arguments before the statistics.
const FIXED_ARGUMENTS: usize = 4;
const BUCKETS_MAX: i64 = 100_000;

/// What a point says of the values in its bucket.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Statistic {
    /// The sum of the series' means.
    Sum,
    /// The sum of the series' values at the bucket's end.
    Last,
    Mean,
    Min,
    Max,
    Deviation,
    /// With a rank from 0 to 1.
    Quantile(f64),
}

impl Statistic {
    fn from_argument(argument: &ScalarValue) -> Result<Statistic> {
        let rank = argument.data_type().is_numeric().then(|| argument.cast_to(&DataType::Float64));
        match (argument.try_as_str().flatten(), rank) {
            (Some("sum"), _) => Ok(Statistic::Sum),
            (Some("last"), _) => Ok(Statistic::Last),
            (Some("mean"), _) => Ok(Statistic::Mean),
            (Some("min"), _) => Ok(Statistic::Min),
            (Some("max"), _) => Ok(Statistic::Max),
            (Some("std"), _) => Ok(Statistic::Deviation),
            (_, Some(Ok(ScalarValue::Float64(Some(rank @ 0.0..=1.0))))) => Ok(Statistic::Quantile(rank)),
            _ => plan_err!(
                "a statistic of {NAME} is 'sum', 'last', 'mean', 'min', 'max', 'std' or a quantile from 0 to 1, not \
                 {argument}"
            ),
        }
    }
}

/// The arguments of a call. Times are in µs.
#[derive(Debug, Clone)]
pub(crate) struct Arguments {
    pub(crate) from: i64,
    /// When the kept gauges stop counting.
    pub(crate) until: i64,
    /// `None` if the whole range is one bucket.
    buckets: Option<(Length, Tz)>,
    statistics: Vec<Statistic>,
}

impl Arguments {
    pub(crate) fn from_call(arguments: &[Expr]) -> Result<Arguments> {
        let constants: Option<Vec<&ScalarValue>> = arguments.iter().map(Expr::as_literal).collect();
        let Some([from, until, interval, zone, statistics @ ..]) = constants.as_deref() else {
            return plan_err!("the arguments of {NAME} must be constants");
        };
        let time = |time: &ScalarValue| match time.cast_to(&timestamp_type()) {
            Ok(ScalarValue::TimestampMicrosecond(Some(micros), _))
                if (-TIMESTAMP_END..TIMESTAMP_END).contains(&micros) =>
            {
                Ok(micros)
            }
            _ => plan_err!("the first two arguments of {NAME} must be times, not {time}"),
        };

        Ok(Arguments {
            from: time(from)?,
            until: time(until)?,
            buckets: if interval.is_null() { None } else { Some((read_length(interval)?, read_zone(zone)?)) },
            statistics: statistics.iter().map(|it| Statistic::from_argument(it)).collect::<Result<_>>()?,
        })
    }

    /// Returns the starts of the buckets that overlap the times from `first` to `last`, and the end of the last one.
    fn edges(&self, first: i64, last: i64) -> Result<Vec<i64>> {
        let Some((length, zone)) = self.buckets else { return Ok(vec![i64::MIN, i64::MAX]) };
        let usual = match length {
            Length::Micros(micros) => micros,
            Length::Months(months) => i64::from(months).saturating_mul(28 * DAY),
        };
        if (last - first) / usual > BUCKETS_MAX {
            return plan_err!("{NAME} can make at most {BUCKETS_MAX} buckets; choose a longer interval");
        }

        // Buckets vary in length with the calendar, so several steps fall into each.
        let mut edges = Vec::new();
        let mut time = first;
        while edges.len() < 2 || edges.last() <= Some(&last) {
            let start = length.start(time, zone);
            let start = start.ok_or_else(|| plan_datafusion_err!("the buckets of {NAME} exceed the calendar"))?;
            edges.extend(Some(start).filter(|start| Some(start) > edges.last()));
            time = time.saturating_add((usual / 4).max(1));
        }
        Ok(edges)
    }
}

/// Returns the fields of a point with this many statistics.
fn point_fields(statistics: usize) -> Fields {
    let values = (1..=statistics).map(|nth| Field::new(format!("value{nth}"), DataType::Float64, true));
    [Field::new("time", timestamp_type(), true)].into_iter().chain(values).collect()
}

/// Returns the error for a call that the planner cannot replace.
pub(crate) fn misplaced() -> DataFusionError {
    plan_datafusion_err!(
        "{NAME} must be the only aggregate of a query that reads `metrics` itself, and that groups by values of name, \
         kind, hostname or tags"
    )
}

pub(crate) fn function() -> AggregateUDF {
    AggregateUDF::new_from_impl(GaugePoints { signature: Signature::variadic_any(Volatility::Immutable) })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct GaugePoints {
    signature: Signature,
}

impl AggregateUDFImpl for GaugePoints {
    fn name(&self) -> &str {
        NAME
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn documentation(&self) -> Option<&Documentation> {
        documents::of(NAME)
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        let Some(statistics) = arguments.len().checked_sub(FIXED_ARGUMENTS) else {
            return plan_err!("{NAME} takes two times, an interval, a time zone, and statistics such as 'mean'");
        };
        Ok(DataType::List(aggregates::element(point_fields(statistics))))
    }

    fn accumulator(&self, _: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Err(misplaced())
    }
}

/// What all lines of a chart share. Times are in µs.
struct Frame {
    arguments: Arguments,
    /// The start of each bucket, and the end of the last one.
    edges: Vec<i64>,
    /// The setting `statsd.idle_after`.
    idle_after: Duration,
    has_quantiles: bool,
    has_sums: bool,
}

impl Frame {
    /// Returns the number of the bucket that contains `time`, or the number of buckets for any later time.
    fn bucket_of(&self, time: i64) -> usize {
        self.edges.partition_point(|edge| *edge <= time).saturating_sub(1)
    }

    /// Returns the part of a bucket in which kept gauges count.
    fn extent(&self, bucket: usize) -> std::ops::Range<i64> {
        self.edges[bucket].max(self.arguments.from)..self.edges[bucket + 1].min(self.arguments.until)
    }
}
