//! `unit_ms(unit)`: the units of time that a timer's tag `unit` can name, and their lengths.
use super::simple;
use arrow::array::Float64Array;
use arrow::datatypes::DataType;
use datafusion::common::cast::as_string_array;
use datafusion::logical_expr::ScalarUDF;
use std::sync::Arc;

pub(super) fn function() -> ScalarUDF {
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
