//! SQL functions for durations.
//!
//! - `duration_bucket(nanos)` rounds a duration down to the buckets by which the search index counts rows, so that the
//!   index can answer a latency histogram.
//! - `unit_ms(unit)` returns the length in milliseconds of the unit that a timer's tag names.
use super::simple;
use arrow::array::{Float64Array, Int64Array};
use arrow::datatypes::DataType;
use datafusion::common::cast::{as_int64_array, as_string_array};
use datafusion::logical_expr::ScalarUDF;
use metlog_catalog::search::tally::duration_bucket;
use std::sync::Arc;

pub(crate) const DURATION_BUCKET: &str = "duration_bucket";

pub(super) fn bucket() -> ScalarUDF {
    simple::function(DURATION_BUCKET, vec![DataType::Int64], DataType::Int64, |arguments| {
        let buckets: Int64Array = as_int64_array(&arguments[0])?.unary(duration_bucket);
        Ok(Arc::new(buckets))
    })
}

pub(super) fn unit() -> ScalarUDF {
    simple::function("unit_ms", vec![DataType::Utf8], DataType::Float64, |arguments| {
        let lengths: Float64Array = as_string_array(&arguments[0])?.iter().map(milliseconds).collect();
        Ok(Arc::new(lengths))
    })
}

/// Returns a unit's length in ms, or `None` if the unit measures no time (bytes, say). A missing unit means ms, as it
/// does for statsd's timers.
fn milliseconds(unit: Option<&str>) -> Option<f64> {
    match unit.unwrap_or_default() {
        "s" | "seconds" => Some(1e3),
        "" | "ms" | "milliseconds" => Some(1.0),
        "us" => Some(1e-3),
        "ns" => Some(1e-6),
        _ => None,
    }
}
