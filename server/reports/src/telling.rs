//! Picks the most informative fields of a message, for a row in the web UI and a line of `metlog tail`.
use std::collections::HashSet;
use std::sync::LazyLock;

/// The most fields that are shown for one message.
const FIELDS_MAX: usize = 6;
/// The longest value that is shown. A longer value would crowd out the other fields.
const VALUE_BYTES_MAX: usize = 80;
/// The keys that describe a request, in the order in which they are shown. Only the part after a key's last dot is
/// compared, so `req.method` matches `method`.
const OF_REQUEST: [&[&str]; 4] = [
    &STATUS,
    &["method"],
    &["route", "path", "url", "uri", "target"],
    &["duration", "duration_ms", "elapsed", "latency", "ms", "request_time", "responseTime", "took", "took_ms"],
];
const STATUS: [&str; 3] = ["status", "status_code", "statusCode"];
/// A field is left out if its key, up to the first dot, is one of these. Such fields describe the sender, the logger or
/// the trace, or repeat a column.
const ROUTINE: &str = "agent caller cloud code container dropped_attributes ecs env exception file host hostname k8s \
    kubernetes label level log logger namespace node otel otelServiceName otelSpanID otelTraceID otelTraceSampled pid \
    pod process resource scope service service_version severity_text span span_id spanId spanid stream telemetry \
    thread time timestamp trace trace_flags trace_id traceId traceid";

fn last_segment(key: &str) -> &str {
    &key[key.bytes().rposition(|byte| byte == b'.').map_or(0, |dot| dot + 1)..]
}

/// Returns a message's type, unless the type is just the default that every log record or line of a file gets.
pub fn kind(of_message: &str) -> Option<&str> {
    Some(of_message).filter(|kind| !matches!(*kind, "" | "log" | "line"))
}

/// True for a field that holds an HTTP status code.
pub fn is_status(key: &str, value: &str) -> bool {
    STATUS.contains(&last_segment(key)) && value.parse().is_ok_and(|code: u16| (100..600).contains(&code))
}

/// Returns the fields to show: a request's status, method, path and duration, and then other short fields whose values
/// are not already in the `payload`, the message's text.
pub fn fields<'m>(payload: &str, all: impl Iterator<Item = (&'m str, &'m str)>) -> Vec<(&'m str, &'m str)> {
    let ranked = all.filter_map(|(key, value)| Some((rank(key)?, (key, value))));
    pick(payload, ranked)
}

/// Like [`fields`], for fields that come with the [`rank`] of their key.
pub fn pick<'m>(payload: &str, ranked: impl Iterator<Item = (usize, (&'m str, &'m str))>) -> Vec<(&'m str, &'m str)> {
    let is_short =
        |value: &str| value.len() <= VALUE_BYTES_MAX && !value.contains('\n') && !value.starts_with(['{', '[']);
    // A very short value is kept even if the payload contains it, since that may be chance, but a method is not.
    let is_repeated =
        |key: &str, value: &str| (value.len() >= 4 || last_segment(key) == "method") && payload.contains(value);
    let is_news = |key: &str, value: &str| !matches!(value, "" | "-") && !is_repeated(key, value);
    let mut telling: Vec<_> = ranked.filter(|(_, (_, value))| is_short(value)).collect();
    telling.sort_by_key(|(rank, _)| *rank);
    telling.into_iter().map(|(_, field)| field).filter(|(key, value)| is_news(key, value)).take(FIELDS_MAX).collect()
}

/// Returns where the fields with this key are shown, with the lowest first, or `None` if they are left out.
pub fn rank(key: &str) -> Option<usize> {
    static ROUTINE_NAMES: LazyLock<HashSet<&str>> = LazyLock::new(|| ROUTINE.split(' ').collect());

    let first = key.split(['.', '[', '#']).next().unwrap_or(key);
    let is_exception = matches!(key, "err.type" | "err.message" | "error.type" | "error.message");
    if is_exception || key.contains("headers.") || ROUTINE_NAMES.contains(first) {
        return None;
    }
    let last = last_segment(key);
    Some(OF_REQUEST.iter().position(|names| names.contains(&last)).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_comes_first_and_the_sender_not_at_all() {
        let all = [
            ("order", "o-1234"),
            ("user", "ann"),
            ("res", "{\"statusCode\":500}"),
            ("res.statusCode", "500"),
            ("req.url", "/cart"),
            ("req.headers.accept", "*/*"),
            ("resource.os.type", "linux"),
            ("trace_id", "0af7"),
        ];
        let expected = [("res.statusCode", "500"), ("req.url", "/cart"), ("user", "ann")];
        assert_eq!(fields("o-1234 failed", all.into_iter()), expected);
        let access = [("method", "GET"), ("path", "/cart"), ("status", "200")];
        assert_eq!(fields("GET /cart HTTP/1.1", access.into_iter()), [("status", "200")]);
        assert!(is_status("res.statusCode", "500") && !is_status("status", "1") && !is_status("bytes", "500"));
    }
}
