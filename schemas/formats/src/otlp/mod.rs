//! Code shared by the OTLP formats: protobuf reading and writing without an object tree, the OTLP messages, and JSON.
//!
//! Requests are always journaled as protobuf: JSON is transcoded first, so there is only one decoder.
//!
//! A request groups its items by resource and scope. An *item* is a span, a log record or a data point:
//!
//! ```text
//! request > resource (ResourceSpans) > scope (ScopeSpans) > span
//! request > resource (ResourceMetrics) > scope (ScopeMetrics) > metric > data point
//! ```
pub(crate) mod cost;
pub(crate) mod fields;
pub mod json;
pub mod messages;
pub(crate) mod nested;
mod precheck;
pub mod proto;
mod redact;
pub mod slices;
pub mod value;

pub(crate) use redact::copy;
pub use redact::redact;

use fields::{data_field, metric_field, request_field, resource_group_field, scope_group_field};
use proto::{Cursor, Malformed, Value};

/// Maximum message nesting depth, as in other protobuf readers.
pub const DEPTH_MAX: usize = 100;

/// The OpenTelemetry signal that a request carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Signal {
    /// Spans.
    Traces,
    /// Log records.
    Logs,
    /// Metric data points.
    Metrics,
}

impl Signal {
    /// The journal record code of the signal's requests.
    pub const fn code(self) -> u8 {
        match self {
            Signal::Traces => 20,
            Signal::Logs => 21,
            Signal::Metrics => 22,
        }
    }

    /// The schema of the signal's request message.
    pub fn request(self) -> &'static messages::Message {
        match self {
            Signal::Traces => &messages::TRACES_REQUEST,
            Signal::Logs => &messages::LOGS_REQUEST,
            Signal::Metrics => &messages::METRICS_REQUEST,
        }
    }
}

/// Validates a request's outer structure and counts its spans, log records or data points. Errors inside an item are
/// found during decoding, and only that item is refused.
///
/// # Errors
/// If the bytes are not a valid request for this signal.
pub fn count(signal: Signal, request: &[u8]) -> Result<u64, Malformed> {
    sum(request, request_field::RESOURCES, |resource| count_in(signal, resource))
}

/// Validates and counts a single resource of a request, with its items.
///
/// # Errors
/// If the bytes are not a valid resource.
pub(crate) fn count_in(signal: Signal, resource: &[u8]) -> Result<u64, Malformed> {
    sum(resource, resource_group_field::SCOPES, |scope| count_in_scope(signal, scope))
}

/// Validates a single scope of a resource, and counts its items.
fn count_in_scope(signal: Signal, scope: &[u8]) -> Result<u64, Malformed> {
    sum(scope, scope_group_field::ITEMS, |item| if signal == Signal::Metrics { points(item) } else { Ok(1) })
}

/// The number of spans or log records in the readable part of a scope.
pub(crate) fn count_readable(scope: &[u8]) -> u64 {
    let mut items = 0;
    let _ = each(scope, scope_group_field::ITEMS, |_| {
        items += 1;
        Ok(())
    });
    items
}

/// Adds up what `items_in` counts in each value of the field number `field` in an encoded message.
fn sum(message: &[u8], field: u32, items_in: impl Fn(&[u8]) -> Result<u64, Malformed>) -> Result<u64, Malformed> {
    let mut items = 0;
    each(message, field, |value| {
        items += items_in(value)?;
        Ok(())
    })?;
    Ok(items)
}

/// Calls `visit` with the bytes of each value of the field number `field` in an encoded message.
///
/// # Errors
/// If the input is not protobuf, or the field is not a message.
pub fn each<'a>(
    message: &'a [u8],
    field: u32,
    mut visit: impl FnMut(&'a [u8]) -> Result<(), Malformed>,
) -> Result<(), Malformed> {
    let mut cursor = Cursor::new(message);
    while let Some((number, value)) = cursor.next()? {
        match value {
            Value::Bytes(bytes) if number == field => visit(bytes)?,
            _ if number == field => return Err(Malformed),
            _ => (),
        }
    }
    Ok(())
}

/// True if the field of a `Metric` with this number holds the metric's points.
fn is_metric_data(number: u32) -> bool {
    matches!(
        number,
        metric_field::GAUGE
            | metric_field::SUM
            | metric_field::HISTOGRAM
            | metric_field::EXPONENTIAL_HISTOGRAM
            | metric_field::SUMMARY
    )
}

/// Counts the data points in a metric of any kind.
///
/// # Errors
/// If the bytes are not a metric.
pub fn points(metric: &[u8]) -> Result<u64, Malformed> {
    let mut points = 0;
    let mut cursor = Cursor::new(metric);
    while let Some((number, value)) = cursor.next()? {
        if let Value::Bytes(data) = value
            && is_metric_data(number)
        {
            points += sum(data, data_field::POINTS, |_| Ok(1))?;
        }
    }
    Ok(points)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_counted_by_their_outer_structure() {
        // resource_spans { scope_spans { spans { 0xff } spans {} } scope_spans {} }, and an unknown field.
        let request = [0x0a, 0x0b, 0x12, 0x05, 0x12, 0x01, 0xff, 0x12, 0x00, 0x12, 0x00, 0x18, 0x07, 0x78, 0x01];
        assert_eq!(count(Signal::Traces, &request), Ok(2));
        assert_eq!(count(Signal::Traces, b""), Ok(0));
        for bad in [&b"\xff\xff\xff"[..], b"\x0a\x05", b"\x0a\x02\x12\x09", b"\x08\x01", b"{\"resourceSpans\":[]}"] {
            assert_eq!(count(Signal::Traces, bad), Err(Malformed), "{bad:x?}");
        }
        // resource_metrics { scope_metrics { metrics { gauge { data_points {} data_points {} } sum { data_points {} } } } }
        let metric = [0x2a, 0x04, 0x0a, 0x00, 0x0a, 0x00, 0x3a, 0x02, 0x0a, 0x00];
        let request = [&[0x0a, 0x0e, 0x12, 0x0c, 0x12, 0x0a][..], &metric].concat();
        assert_eq!(count(Signal::Metrics, &request), Ok(3));
    }
}
