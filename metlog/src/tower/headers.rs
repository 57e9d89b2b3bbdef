//! Reads and writes trace contexts in an `http::HeaderMap`.
use crate::trace::{self, Context, Format};
use http::header::{HeaderMap, HeaderName, HeaderValue};

/// True for a trace header. `http` lower-cases names.
fn is_trace_header(name: &str) -> bool {
    matches!(name, "traceparent" | "tracestate" | "baggage" | "uber-trace-id" | "b3")
        || name.starts_with("x-b3-")
        || name.starts_with("uberctx-")
}

/// A request's trace context, if any, and its baggage, which may come without a context.
pub(super) fn extract(headers: &HeaderMap) -> (Option<Context>, Vec<trace::Item>) {
    let trace_headers = headers.iter().filter(|(name, _)| is_trace_header(name.as_str()));
    // A value that is not UTF-8 is treated as empty instead of being skipped. The header must still count, because a
    // request with two `traceparent` headers has no valid context.
    trace::extract(
        trace_headers.map(|(name, value)| (name.as_str(), std::str::from_utf8(value.as_bytes()).unwrap_or_default())),
    )
}

/// Writes the current span's context as W3C headers. Does nothing outside a span.
///
/// ```
/// let mut headers = http::HeaderMap::new();
/// let span = metlog::span("call");
/// metlog::tower::inject(&mut headers);
/// assert_eq!(headers["traceparent"], span.context().to_string());
/// ```
pub fn inject(headers: &mut HeaderMap) {
    inject_formats(headers, &[Format::W3c]);
}

/// As [`inject`], in these formats.
pub fn inject_formats(headers: &mut HeaderMap, formats: &[Format]) {
    if let Some(context) = trace::current() {
        write(&context, headers, formats);
    }
}

pub(super) fn write(context: &Context, headers: &mut HeaderMap, formats: &[Format]) {
    for format in formats {
        // A `tracestate` that a proxy copied from its incoming request belongs to another span.
        if let Format::W3c = format {
            headers.remove("tracestate");
        }
        context.inject(*format, |name, value| {
            // A header that is invalid is skipped. Jaeger's format puts baggage keys into header names, where they may
            // be invalid.
            if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_str(value)) {
                headers.insert(name, value);
            }
        });
    }
}
