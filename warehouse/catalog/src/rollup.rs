//! The contents of rollups of merged metrics, for the compactor that writes rollups and the queries that read them.
//!
//! A rollup row combines the rows of one series within one minute or hour. For example, six rows of ten seconds with a
//! `count` of 5 each become one row with `rows` 6 and `count` 30.
//!
//! Only measures that can be combined again are stored, such as sums and maxima. So a series may have several rollup
//! rows in an interval, and aggregating these gives the same result as aggregating the original rows.
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use metlog_model::table::Table;
use metlog_model::time::{HOUR, SECOND};
use std::sync::{Arc, LazyLock};

/// The intervals of a rollup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resolution {
    /// One row per minute. This rollup leaves out the quantile sketches, which would hardly shrink.
    Minute,
    /// One row per hour. A metric's timestamp is the end of the interval that it sums up, so a row at exactly 10:00:00
    /// describes the hour before. Such rows are therefore rolled up apart from the rest of their hour.
    Hour,
}

impl Resolution {
    /// The length of an interval in µs.
    pub const fn micros(self) -> i64 {
        match self {
            Resolution::Minute => 60 * SECOND,
            Resolution::Hour => HOUR,
        }
    }
}

/// How numbers are combined. Nulls are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Combine {
    /// The sum of the numbers.
    Sum,
    /// The smallest number.
    Min,
    /// The largest number.
    Max,
    /// The count of the numbers.
    Count,
}

impl Combine {
    /// How the entry of `percentiles` with this key is combined: `upper_90` by its maximum, `lower_90` by its minimum,
    /// and the other entries by their sum.
    pub fn of_percentile(key: &str) -> Combine {
        match key.split_once('_') {
            Some(("upper", _)) => Combine::Max,
            Some(("lower", _)) => Combine::Min,
            _ => Combine::Sum,
        }
    }

    /// Adds a number to what was combined so far.
    pub fn apply(self, so_far: Option<f64>, number: Option<f64>) -> Option<f64> {
        match (self, so_far, number) {
            (Combine::Count, ..) => Some(so_far.unwrap_or_default() + f64::from(number.is_some())),
            (_, None, only) | (_, only, None) => only,
            (Combine::Sum, Some(a), Some(b)) => Some(a + b),
            (Combine::Min, Some(a), Some(b)) => Some(std::cmp::min_by(a, b, f64::total_cmp)),
            (Combine::Max, Some(a), Some(b)) => Some(std::cmp::max_by(a, b, f64::total_cmp)),
        }
    }
}

/// A column of doubles in a rollup.
#[derive(Debug, Clone, Copy)]
pub struct Measure {
    /// The column's name in the rollup.
    pub name: &'static str,
    /// The column of `metrics` that the measure is computed from.
    pub source: &'static str,
    /// How the values of `source` are combined.
    pub combine: Combine,
}

const fn measure(name: &'static str, source: &'static str, combine: Combine) -> Measure {
    Measure { name, source, combine }
}

/// The number of rows that were combined.
pub const ROWS: Measure = measure("rows", "window_seconds", Combine::Count);

/// The measures of a rollup. Stored rollups have exactly these, so a change needs a new kind of rollup in
/// [`crate::layout::Side`].
pub const MEASURES: [Measure; 12] = [
    ROWS,
    measure("window_seconds", "window_seconds", Combine::Max),
    measure("count", "count", Combine::Sum),
    measure("sum", "sum", Combine::Sum),
    measure("sum_squares", "sum_squares", Combine::Sum),
    measure("std", "std", Combine::Sum),
    measure("min", "min", Combine::Min),
    measure("max", "max", Combine::Max),
    measure("value_count", "value", Combine::Count),
    measure("value_sum", "value", Combine::Sum),
    measure("value_min", "value", Combine::Min),
    measure("value_max", "value", Combine::Max),
];

/// The columns that identify a [series](crate::series).
pub const KEYS: [&str; 4] = ["name", "kind", "hostname", "tags"];

/// A rollup's columns: [`KEYS`], the latest `timestamp`, the sum of `samples`, the merged `sketch`, the combined
/// `percentiles`, and [`MEASURES`].
pub fn schema() -> SchemaRef {
    static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| {
        let metrics = Table::Metrics.schema();
        let field = |name: &str| metrics.field_with_name(name).ok().cloned();
        let measure = |measure: &Measure| match measure.combine {
            Combine::Count => Some(Field::new(measure.name, DataType::Float64, false)),
            _ => Some(field(measure.source)?.with_name(measure.name)),
        };
        let own = KEYS.into_iter().chain(["timestamp", "samples", "sketch", "percentiles"]).filter_map(field);
        Arc::new(Schema::new(own.chain(MEASURES.iter().filter_map(measure)).collect::<Vec<_>>()))
    });
    Arc::clone(&SCHEMA)
}
