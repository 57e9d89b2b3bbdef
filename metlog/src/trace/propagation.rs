//! Reads a trace context from a request's headers, and writes one to headers, in the formats of W3C, Jaeger and Zipkin
//! (B3). Incoming headers are untrusted, so their number and size are limited.
//!
//! A *context* identifies a trace and the caller's span, and says whether the trace is sampled. *Baggage* is the
//! application's own key-value pairs, which travel with the trace. The *debug* flag of Jaeger and B3 forces sampling.
use super::baggage::{self, Item};
use super::context::{Context, id};
use super::w3c;
use crate::text::hex;

/// A header whose value is longer than this is ignored.
const VALUE_BYTES_MAX: usize = 8_192;
/// Only this many headers of a request are examined.
const HEADERS_MAX: usize = 1_024;
/// The prefix of Jaeger's baggage headers.
const UBER_BAGGAGE: &str = "uberctx-";
// The flags in Jaeger's header, `uber-trace-id: TRACE:SPAN:PARENT:FLAGS`.
const JAEGER_SAMPLED: u8 = 1;
const JAEGER_DEBUG: u8 = 2;

/// A propagation format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// W3C `traceparent`, `tracestate` and `baggage`.
    W3c,
    /// Jaeger's `uber-trace-id` and `uberctx-…`.
    Jaeger,
    /// Zipkin's single `b3` header.
    B3,
    /// Zipkin's `X-B3-…` headers.
    B3Multi,
}

impl Context {
    /// Extracts a context from request headers, trying W3C, Jaeger and B3 in that order. Names are case-insensitive.
    /// Returns `None` if none is valid.
    ///
    /// ```
    /// let headers = [("traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")];
    /// let context = metlog::Context::extract(headers);
    /// assert_eq!(context.map(|context| context.is_sampled()), Some(Some(true)));
    /// ```
    pub fn extract<'h>(headers: impl IntoIterator<Item = (&'h str, &'h str)>) -> Option<Context> {
        let (context, baggage) = extract(headers);
        context.map(|context| Context { baggage, ..context })
    }

    /// Calls `header` with the name and value of each header that propagates this context.
    pub fn inject(&self, format: Format, mut header: impl FnMut(&str, &str)) {
        let trace = hex(&self.trace_id);
        let span = hex(&self.span_id);
        let sampled = if self.sampled == Some(true) { "1" } else { "0" };
        match format {
            Format::W3c => {
                header("traceparent", &self.to_string());
                if !self.trace_state.is_empty() {
                    header("tracestate", &self.trace_state);
                }
                if !self.baggage.is_empty() {
                    header("baggage", &baggage::write(&self.baggage));
                }
            }
            Format::Jaeger => {
                let sampled_flag = if self.sampled == Some(true) { JAEGER_SAMPLED } else { 0 };
                let debug_flag = if self.debug { JAEGER_DEBUG } else { 0 };
                let flags = sampled_flag | debug_flag;
                header("uber-trace-id", &format!("{trace}:{span}:0:{flags:x}"));
                for item in self.baggage.iter().filter(|item| baggage::is_token(&item.key)) {
                    header(&format!("{UBER_BAGGAGE}{}", item.key), &baggage::encoded(&item.value));
                }
            }
            Format::B3 => {
                let sampled = if self.debug { "d" } else { sampled };
                header("b3", &format!("{trace}-{span}-{sampled}"));
            }
            Format::B3Multi => {
                header("X-B3-TraceId", &trace);
                header("X-B3-SpanId", &span);
                if self.debug { header("X-B3-Flags", "1") } else { header("X-B3-Sampled", sampled) }
            }
        }
    }
}

/// Extracts the context and the baggage. Baggage may come without a context.
pub(crate) fn extract<'h>(headers: impl IntoIterator<Item = (&'h str, &'h str)>) -> (Option<Context>, Vec<Item>) {
    let headers: Vec<(&str, &str)> = headers.into_iter().take(HEADERS_MAX).collect();
    let mut items = Vec::new();
    if headers.is_empty() {
        return (None, items);
    }
    let context = w3c(&headers).or_else(|| jaeger(&headers)).or_else(|| b3(&headers)).or_else(|| b3_multi(&headers));
    baggage::parse(header_values(&headers, "baggage"), &mut items);
    for (name, value) in headers.iter().filter(|(_, value)| value.len() <= VALUE_BYTES_MAX) {
        let is_uber = name.get(..UBER_BAGGAGE.len()).is_some_and(|start| start.eq_ignore_ascii_case(UBER_BAGGAGE));
        if is_uber {
            let key = name[UBER_BAGGAGE.len()..].to_ascii_lowercase();
            baggage::add(&key, &baggage::decoded(value), &mut items);
        }
    }
    (context, items)
}

/// The values of all headers with this name, in any case. Oversized values are skipped.
fn header_values<'h>(headers: &'h [(&'h str, &'h str)], name: &'h str) -> impl Iterator<Item = &'h str> {
    let is_match =
        move |(known, value): &&(&str, &str)| known.eq_ignore_ascii_case(name) && value.len() <= VALUE_BYTES_MAX;
    headers.iter().filter(is_match).map(|(_, value)| *value)
}

/// The value of a header; `None` if the header is missing or repeated.
fn single_value<'h>(headers: &'h [(&'h str, &'h str)], name: &'h str) -> Option<&'h str> {
    let mut values = header_values(headers, name);
    let value = values.next()?;
    let is_repeated = values.next().is_some();
    if is_repeated { None } else { Some(value) }
}

/// Parses `traceparent` and `tracestate`.
fn w3c(headers: &[(&str, &str)]) -> Option<Context> {
    let mut context = w3c::parent(single_value(headers, "traceparent")?)?;
    context.trace_state = w3c::state(header_values(headers, "tracestate"));
    Some(context)
}

/// A context from a caller that uses Jaeger or B3. These formats have no trace state, and no flag that says that the
/// trace id is random. `sampled` is `None` if the caller left the decision open.
fn remote(trace_id: [u8; 16], span_id: [u8; 8], sampled: Option<bool>, debug: bool) -> Context {
    Context {
        trace_id,
        span_id,
        sampled,
        random: false,
        debug,
        trace_state: String::new(),
        baggage: Vec::new(),
        remote: true,
    }
}

/// Parses `uber-trace-id: TRACE:SPAN:PARENT:FLAGS`, which may be percent-encoded.
fn jaeger(headers: &[(&str, &str)]) -> Option<Context> {
    let value = baggage::decoded(single_value(headers, "uber-trace-id")?.trim());
    let parts: Vec<&str> = value.split(':').collect();
    let [trace, span, _parent, flags] = parts[..] else { return None };
    let flags = u8::from_str_radix(flags, 16).ok()?;
    let is_debug = flags & JAEGER_DEBUG != 0;
    Some(remote(id(trace)?, id(span)?, Some(flags & JAEGER_SAMPLED != 0 || is_debug), is_debug))
}

/// Parses a B3 trace id, which has exactly 16 or 32 digits.
fn b3_trace_id(text: &str) -> Option<[u8; 16]> {
    if matches!(text.len(), 16 | 32) { id(text) } else { None }
}

fn b3_span_id(text: &str) -> Option<[u8; 8]> {
    if text.len() == 16 { id(text) } else { None }
}

/// Parses `b3: TRACE-SPAN-DECISION-PARENT`, whose last two parts are optional. The decision `d` means debug.
fn b3(headers: &[(&str, &str)]) -> Option<Context> {
    let parts: Vec<&str> = single_value(headers, "b3")?.trim().split('-').collect();
    let (trace, span, decision) = match parts[..] {
        [trace, span] => (trace, span, None),
        [trace, span, decision] | [trace, span, decision, _] => (trace, span, Some(decision)),
        _ => return None,
    };
    let (sampled, debug) = match decision {
        None => (None, false),
        Some("1" | "true") => (Some(true), false),
        Some("0" | "false") => (Some(false), false),
        Some("d") => (Some(true), true),
        Some(_) => return None,
    };
    Some(remote(b3_trace_id(trace)?, b3_span_id(span)?, sampled, debug))
}

/// Parses the `X-B3-…` headers. `X-B3-Flags: 1` means debug.
fn b3_multi(headers: &[(&str, &str)]) -> Option<Context> {
    let value = |name| single_value(headers, name).map(str::trim);
    let trace = b3_trace_id(value("x-b3-traceid")?)?;
    let span = b3_span_id(value("x-b3-spanid")?)?;
    let debug = value("x-b3-flags") == Some("1");
    let sampled = match value("x-b3-sampled") {
        _ if debug => Some(true),
        Some("1" | "true") => Some(true),
        Some("0" | "false") => Some(false),
        _ => None,
    };
    Some(remote(trace, span, sampled, debug))
}
