//! `log_pattern(text)`: a message with its numbers, IDs and addresses masked, by which similar messages are grouped.
use super::simple;
use arrow::datatypes::DataType;
use datafusion::common::cast::as_string_array;
use datafusion::logical_expr::ScalarUDF;
use metlog_warehouse::search::pattern::patterns;
use std::sync::Arc;

pub(super) fn function() -> ScalarUDF {
    simple::function("log_pattern", vec![DataType::Utf8], DataType::Utf8, |arguments| {
        Ok(Arc::new(patterns(as_string_array(&arguments[0])?)))
    })
}
