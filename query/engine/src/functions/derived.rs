//! SQL functions for values that are derived from a row rather than stored: patterns, exceptions, services, and whether
//! a request failed.
use super::simple;
use crate::{conventions, exception, service};
use arrow::datatypes::DataType::{Boolean, Utf8};
use datafusion::common::cast::as_string_array;
use datafusion::logical_expr::ScalarUDF;
use metlog_catalog::search::pattern::patterns;
use metlog_model::table::{list_type, map_type};
use std::sync::Arc;

/// `log_pattern(text)`: masks a message's numbers, IDs and addresses, so that similar messages can be grouped.
pub(super) fn pattern() -> ScalarUDF {
    simple::function("log_pattern", vec![Utf8], Utf8, |arguments| {
        Ok(Arc::new(patterns(as_string_array(&arguments[0])?)))
    })
}

/// `exception_of(payload, fields)`: the type of a log message's exception and the place in the code that raised it, or
/// an empty text if the message has no exception.
pub(super) fn exception() -> ScalarUDF {
    simple::function("exception_of", vec![Utf8, map_type()], Utf8, |arguments| {
        Ok(Arc::new(exception::of_messages(as_string_array(&arguments[0])?, &arguments[1])?))
    })
}

/// `service_of(logger, fields['service.name'])`: the service of a message. The function takes the value of one field
/// rather than the whole map, so that a scan can get the value from the search index.
pub(super) fn service() -> ScalarUDF {
    simple::function("service_of", vec![Utf8, Utf8], Utf8, |arguments| {
        Ok(Arc::new(service::of_messages(as_string_array(&arguments[0])?, as_string_array(&arguments[1])?.iter())))
    })
}

/// `services_of(name, tags)`: the services that a series belongs to, as a list.
pub(super) fn services() -> ScalarUDF {
    simple::function("services_of", vec![Utf8, map_type()], list_type(), |arguments| {
        Ok(Arc::new(service::of_all_series(as_string_array(&arguments[0])?, &arguments[1])?))
    })
}

/// `request_failed(name, tags)`: whether the requests of a series failed, or null if that is unknown.
pub(super) fn request_failed() -> ScalarUDF {
    simple::function("request_failed", vec![Utf8, map_type()], Boolean, |arguments| {
        Ok(Arc::new(conventions::have_failed(as_string_array(&arguments[0])?, &arguments[1])?))
    })
}
