//! The SQL functions behind the Exceptions page.
//!
//! `exception_group` and `exception_message` describe the exception in a message. `exception_fields` turns a span's
//! first exception into a map of fields, so that the other two also work on spans.
use super::simple;
use crate::exception;
use arrow::datatypes::DataType::{self, Utf8};
use datafusion::common::cast::as_string_array;
use datafusion::logical_expr::ScalarUDF;
use metlog_model::table::{Table, map_type};
use std::sync::Arc;

pub(super) fn functions() -> [Arc<ScalarUDF>; 3] {
    let group = simple::function("exception_group", vec![Utf8, map_type()], Utf8, |arguments| {
        Ok(Arc::new(exception::groups(as_string_array(&arguments[0])?, &arguments[1])?))
    });
    let message = simple::function("exception_message", vec![Utf8, map_type()], Utf8, |arguments| {
        Ok(Arc::new(exception::messages(as_string_array(&arguments[0])?, &arguments[1])?))
    });
    let fields = simple::function("exception_fields", vec![events_type()], map_type(), |arguments| {
        Ok(exception::of_events(&arguments[0])?)
    });
    [group, message, fields].map(Arc::new)
}

fn events_type() -> DataType {
    Table::Spans.schema().field_with_name("events").expect("spans have events").data_type().clone()
}
