//! Decides whether an OTLP request's content is unique, so that an identical request can only be a retry.
use metlog_formats::otlp::Signal;
use metlog_formats::otlp::proto::{Cursor, Value};

// The field numbers that lead from a request to its items (spans, log records or metrics), for every signal.
const REQUEST_RESOURCES: &[u32] = &[1];
const RESOURCE_SCOPES: &[u32] = &[2];
const SCOPE_ITEMS: &[u32] = &[2];

/// `time_unix_nano` and `observed_time_unix_nano` of a log record.
const LOG_TIMES: &[u32] = &[1, 11];
/// The field numbers of the kinds of data that a metric may have.
const METRIC_DATA: &[u32] = &[5, 7, 9, 10, 11];
/// `data_points` of every kind of data.
const DATA_POINTS: &[u32] = &[1];
/// `time_unix_nano` of every kind of data point.
const POINT_TIME: &[u32] = &[3];

/// True if a protobuf request has a span, or a log record or data point with a time. Without a span ID or a time, a
/// sender may legitimately report the same thing twice.
pub(crate) fn is_unique(signal: Signal, request: &[u8]) -> bool {
    let scopes = messages(request, REQUEST_RESOURCES).flat_map(|resource| messages(resource, RESOURCE_SCOPES));
    let mut items = scopes.flat_map(|scope| messages(scope, SCOPE_ITEMS));
    match signal {
        Signal::Traces => items.next().is_some(),
        Signal::Logs => items.any(|record| has_time(record, LOG_TIMES)),
        Signal::Metrics => {
            let data = items.flat_map(|metric| messages(metric, METRIC_DATA));
            data.flat_map(|data| messages(data, DATA_POINTS)).any(|point| has_time(point, POINT_TIME))
        }
    }
}

fn has_time(message: &[u8], numbers: &'static [u32]) -> bool {
    fields(message, numbers).any(|time| time.fixed64().is_ok_and(|nanos| nanos > 0))
}

fn messages<'m>(message: &'m [u8], numbers: &'static [u32]) -> impl Iterator<Item = &'m [u8]> {
    fields(message, numbers).filter_map(|value| value.bytes().ok())
}

/// The values of the fields with these numbers, up to the first error.
fn fields<'m>(message: &'m [u8], numbers: &'static [u32]) -> impl Iterator<Item = Value<'m>> {
    let mut cursor = Cursor::new(message);
    let all = std::iter::from_fn(move || cursor.next().ok().flatten());
    all.filter(|(number, _)| numbers.contains(number)).map(|(_, value)| value)
}
