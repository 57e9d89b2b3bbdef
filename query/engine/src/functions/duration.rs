//! Functions of durations: `duration_bucket(nanos)`, for histograms that stored tallies can answer, and
//! `unit_ms(unit)`, the length of a unit that a timer's tag can name.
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

/// statsd's timers have no unit, and are in ms. `None` for a unit that measures no time, such as a size.
fn milliseconds(unit: Option<&str>) -> Option<f64> {
    match unit.unwrap_or_default() {
        "s" | "seconds" => Some(1e3),
        "" | "ms" | "milliseconds" => Some(1.0),
        "us" => Some(1e-3),
        "ns" => Some(1e-6),
        _ => None,
    }
}
