//! Says which numbers of a row each statistic needs, reads them, and combines the rows of a point.
//!
//! A *bin* is the rows of one series on one host in a stretch of time, combined into one. Each [`Column`] combines in
//! one way, so a row, a stored rollup and a bin all have the same columns. NaN stands for null.
use crate::rows::column;
use crate::tree::{Leaf, Wanted};
use arrow::array::{Array, AsArray, BinaryArray, Float64Array, Int64Array, MapArray, RecordBatch};
use arrow::datatypes::Float64Type;
use metlog_engine::sketch_quantile;
use metlog_model::carbon::Number;
use metlog_model::window::MetricKind;
use metlog_read::error::Error;

/// The column that only rollups have: how many rows each combines.
const ROWS: &str = "rows";

/// A number of each row.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Column {
    /// A stored column that adds up.
    Total(&'static str),
    Samples,
    SetSize,
    Min,
    Max,
    /// The extremes of a histogram, whose older rows may have only a sketch. Rollups cannot give these, so statsd's
    /// timers, which are known by their percentiles, use the plain columns.
    HistogramMin,
    HistogramMax,
    MedianTimesCount,
    /// The sum of a gauge's values, and their number.
    Value,
    Values,
    /// The number of rows without a value, which end a gauge. Its value has then moved to another series, and a sum
    /// would count it twice.
    Ends,
    Percentile(String),
    /// A total over a timer's samples, for all the calls that they stand for. Rows may have different sample rates.
    Scaled(Box<Column>),
}

const COUNT: Column = Column::Total("count");
const SUM: Column = Column::Total("sum");
const SUM_SQUARES: Column = Column::Total("sum_squares");

/// Returns the columns that a statistic is computed from. [`combined`] relies on their order.
pub(super) fn columns_of(leaf: &Leaf) -> Vec<Column> {
    let scaled = |total: Column| Column::Scaled(Box::new(total));
    match &leaf.wanted {
        Wanted::Number(number) => match number {
            Number::Count if leaf.series.kind == MetricKind::Set => vec![Column::SetSize],
            Number::Count | Number::PerSecond => vec![COUNT],
            Number::Last if leaf.series.is_kept => vec![Column::Value, Column::Values, Column::Ends],
            Number::Last => vec![Column::Value, Column::Values],
            Number::Std => vec![Column::Total("std"), scaled(SUM_SQUARES), scaled(SUM), COUNT],
            Number::Upper if leaf.series.percentiles.is_empty() => vec![Column::HistogramMax],
            Number::Lower if leaf.series.percentiles.is_empty() => vec![Column::HistogramMin],
            Number::Upper => vec![Column::Max],
            Number::Lower => vec![Column::Min],
            Number::Sum => vec![SUM],
            Number::SumSquares => vec![SUM_SQUARES],
            Number::Mean => vec![SUM, Column::Samples, scaled(SUM), COUNT],
            Number::Median => vec![Column::Total("median"), Column::MedianTimesCount, COUNT],
        },
        Wanted::Percentile(name) => {
            let own = Column::Percentile(name.clone());
            let Some(percent) = name.strip_prefix("mean_") else { return vec![own] };
            let of = |total: &str| scaled(Column::Percentile(format!("{total}_{percent}")));
            vec![own, of("sum"), of("count")]
        }
    }
}

fn numbers(rows: &RecordBatch, name: &str) -> Result<Vec<f64>, Error> {
    let numbers = column::<Float64Array>(rows, name)?;
    Ok(match numbers.null_count() {
        0 => numbers.values().to_vec(),
        _ => numbers.iter().map(|number| number.unwrap_or(f64::NAN)).collect(),
    })
}

fn pairwise(mut left: Vec<f64>, right: Vec<f64>, combine: impl Fn(f64, f64) -> f64) -> Vec<f64> {
    left.iter_mut().zip(right).for_each(|(left, right)| *left = combine(*left, right));
    left
}

impl Column {
    /// Returns the stored columns that [`Column::read`] needs, of rows and of rollups.
    pub(super) fn sources(&self) -> Vec<&'static str> {
        match self {
            Column::Total(name) => vec![name],
            Column::Samples => vec!["samples"],
            Column::SetSize => vec!["count"],
            Column::Min => vec!["min"],
            Column::Max => vec!["max"],
            Column::HistogramMin => vec!["min", "sketch"],
            Column::HistogramMax => vec!["max", "sketch"],
            Column::MedianTimesCount => vec!["median", "count"],
            Column::Value | Column::Values | Column::Ends => vec!["value", "value_sum", "value_count", ROWS],
            Column::Percentile(_) => vec!["percentiles"],
            Column::Scaled(total) => [total.sources(), vec!["count", "samples"]].concat(),
        }
    }

    pub(super) fn is_in_rollups(&self) -> bool {
        !matches!(self, Column::SetSize | Column::HistogramMin | Column::HistogramMax | Column::MedianTimesCount)
    }

    /// Returns the number of each row in a batch of rows or of rollups.
    pub(super) fn read(&self, rows: &RecordBatch) -> Result<Vec<f64>, Error> {
        let is_rollup = rows.column_by_name(ROWS).is_some();
        let flags = |is_null: bool| {
            let values = column::<Float64Array>(rows, "value")?;
            Ok((0..values.len()).map(|row| f64::from(values.is_null(row) == is_null)).collect())
        };
        match self {
            Column::Total(name) => numbers(rows, name),
            Column::Samples => {
                let samples = column::<Int64Array>(rows, "samples")?.iter();
                Ok(samples.map(|samples| samples.map_or(f64::NAN, |samples| samples as f64)).collect())
            }
            Column::SetSize => numbers(rows, "count"),
            Column::Min => numbers(rows, "min"),
            Column::Max => numbers(rows, "max"),
            Column::HistogramMin => or_from_sketch(numbers(rows, "min")?, rows, 0.0),
            Column::HistogramMax => or_from_sketch(numbers(rows, "max")?, rows, 1.0),
            Column::MedianTimesCount => Ok(pairwise(numbers(rows, "median")?, COUNT.read(rows)?, |a, b| a * b)),
            Column::Value => numbers(rows, if is_rollup { "value_sum" } else { "value" }),
            Column::Values if is_rollup => numbers(rows, "value_count"),
            Column::Values => flags(false),
            Column::Ends if is_rollup => Ok(pairwise(numbers(rows, ROWS)?, Column::Values.read(rows)?, |a, b| a - b)),
            Column::Ends => flags(true),
            Column::Percentile(name) => Ok(entries(column(rows, "percentiles")?, name)),
            Column::Scaled(total) => {
                let rate = |count: f64, samples: f64| if samples == 0.0 { f64::NAN } else { count / samples };
                let rates = pairwise(COUNT.read(rows)?, Column::Samples.read(rows)?, rate);
                Ok(pairwise(total.read(rows)?, rates, |total, rate| total * rate))
            }
        }
    }

    /// Returns how two numbers of one bin combine. A null gives way to the other.
    pub(super) fn combiner(&self) -> fn(f64, f64) -> f64 {
        match self {
            Column::Min | Column::HistogramMin => f64::min,
            Column::Max | Column::HistogramMax | Column::SetSize => f64::max,
            Column::Percentile(name) if name.starts_with("lower_") => f64::min,
            Column::Percentile(name) if name.starts_with("upper_") => f64::max,
            _ => |a, b| if a.is_nan() || b.is_nan() { a.min(b) } else { a + b },
        }
    }
}

fn or_from_sketch(mut numbers: Vec<f64>, rows: &RecordBatch, rank: f64) -> Result<Vec<f64>, Error> {
    for (number, sketch) in numbers.iter_mut().zip(column::<BinaryArray>(rows, "sketch")?) {
        if number.is_nan() {
            *number = sketch_quantile(sketch, Some(rank))?.unwrap_or(f64::NAN);
        }
    }
    Ok(numbers)
}

/// Returns each map's value of `key`.
fn entries(maps: &MapArray, key: &str) -> Vec<f64> {
    let keys = maps.keys().as_string::<i32>();
    let values = maps.values().as_primitive::<Float64Type>();
    let of_row = |ends: &[i32]| {
        let entry = (ends[0] as usize..ends[1] as usize).find(|entry| keys.value(*entry) == key);
        entry.filter(|entry| values.is_valid(*entry)).map_or(f64::NAN, |entry| values.value(entry))
    };
    maps.value_offsets().windows(2).map(of_row).collect()
}

/// Combines the time-ordered rows of one point into a value. `number(row, n)` reads the statistic's nth column, in the
/// order of [`columns_of`]. `seconds` is the divisor for a rate. `is_one` means that the point is a single stored row,
/// whose statistics can be used as they are.
pub(super) fn combined(
    leaf: &Leaf,
    rows: std::ops::Range<usize>,
    seconds: f64,
    is_one: bool,
    number: &impl Fn(usize, usize) -> Option<f64>,
) -> Option<f64> {
    let all = |nth: usize| rows.clone().filter_map(move |row| number(row, nth));
    let sum = |nth: usize| all(nth).reduce(|a, b| a + b);
    let per = |total: usize, count: usize| Some(sum(total)? / sum(count).filter(|count| *count > 0.0)?);
    match &leaf.wanted {
        // The same members may be in each window and on each host, so only the largest size is certain.
        Wanted::Number(Number::Count) if leaf.series.kind == MetricKind::Set => all(0).reduce(f64::max),
        Wanted::Number(Number::Count | Number::Sum | Number::SumSquares) => sum(0),
        Wanted::Number(Number::PerSecond) => Some(sum(0)? / seconds),
        Wanted::Number(Number::Last) => {
            let lasting = rows.clone().filter(|row| number(*row, 2).is_none_or(|ends| ends == 0.0));
            lasting.rev().find_map(|row| Some(number(row, 0)? / number(row, 1)?))
        }
        Wanted::Number(Number::Upper) => all(0).reduce(f64::max),
        Wanted::Number(Number::Lower) => all(0).reduce(f64::min),
        Wanted::Number(Number::Mean) if is_one => per(0, 1),
        Wanted::Number(Number::Mean) => per(2, 3),
        Wanted::Number(Number::Std | Number::Median) if is_one => sum(0),
        Wanted::Number(Number::Std) => {
            let mean = per(2, 3)?;
            Some((per(1, 3)? - mean * mean).max(0.0).sqrt())
        }
        Wanted::Number(Number::Median) => per(1, 2),
        Wanted::Percentile(name) if name.starts_with("upper_") => all(0).reduce(f64::max),
        Wanted::Percentile(name) if name.starts_with("lower_") => all(0).reduce(f64::min),
        Wanted::Percentile(name) if name.starts_with("mean_") && !is_one => per(1, 2),
        Wanted::Percentile(_) => sum(0),
    }
}
