//! The [`Format`] implementation that decodes redacted spans from the journal.
//!
//! A datagram is an `Item`, a protobuf list of spans. Each `Span` holds the span as OTLP, the name of the format that
//! the span arrived in, and its extras.
//!
//! `entry` holds the datagram's time of receipt. `out` collects the rows, and counts each span as accepted or refused.
use super::{Span, each_span};
use crate::{Decoded, Entry, Format, Redacted, Redactor};
use metlog_model::span::proto::{self, AnyValue, KeyValue, any_value};
use metlog_model::span::{SpanRow, SpanRows, Value};
use prost::Message as _;
use serde_json::Value as Json;

/// The journal format of Jaeger, Zipkin and Milo spans after redaction.
#[derive(Debug)]
pub struct Spans;

/// The format's journal record code.
pub(super) const CODE: u8 = 43;

/// The first byte of a datagram, which is the protobuf tag of the only field of [`super::Item`].
const SPANS_TAG: u8 = 0x0a;
/// The refusal reason for a datagram that redaction cannot have written.
const MALFORMED: &str = "spans_bad_protobuf";
/// The keys of the extras which record that the sender gave no start time.
const NO_START_EXTRAS: [&str; 2] = ["zipkin.timestamp", "milo.timestamp"];
const NANOS_PER_MICRO: u64 = 1_000;

/// The formats whose spans are converted to this format during redaction, as named in the `source` column.
const SOURCES: [&str; 3] = ["jaeger", "zipkin", "milo"];

impl Format for Spans {
    const NAME: &'static str = "spans";
    const CODE: u8 = CODE;
    const IS_WHOLE: bool = true;

    fn recognises(datagram: &[u8]) -> bool {
        datagram.first() == Some(&SPANS_TAG)
    }

    fn count(datagram: &[u8]) -> u64 {
        let mut spans = 0;
        let read = each_span(datagram, |_| spans += 1);
        // The unreadable rest of a datagram counts as one message.
        (spans + u64::from(read.is_err())).max(1)
    }

    /// Returns the datagram unchanged, because spans in this format are already redacted.
    fn redact(datagram: &[u8], _: &dyn Redactor) -> Redacted {
        Redacted { datagram: Some(datagram.to_vec()), ..Redacted::default() }
    }

    fn decode(datagram: &[u8], entry: Entry, _: &mut crate::Scratch, out: &mut Decoded) {
        let read = each_span(datagram, |span| match write(&span, entry, out.rows.of::<SpanRows>()) {
            Ok(()) => out.counts.fact(),
            Err(reason) => out.reject(entry, reason, 1, b""),
        });
        if read.is_err() {
            out.reject(entry, MALFORMED, 1, datagram);
        }
    }

    fn describe(datagram: &[u8]) -> Result<Vec<Json>, String> {
        super::describe::<Spans>(datagram)
    }
}

/// Appends a journaled span as a row.
fn write(journaled: &Span, entry: Entry, rows: &mut SpanRows) -> Result<(), &'static str> {
    // A journaled span is OTLP with exactly one resource, one scope and one span.
    let traces = journaled.traces.as_ref().ok_or(MALFORMED)?;
    let resource_spans = traces.resource_spans.first().ok_or(MALFORMED)?;
    let scope_spans = resource_spans.scope_spans.first().ok_or(MALFORMED)?;
    let span = scope_spans.spans.first().ok_or(MALFORMED)?;
    // The row builder needs the name as a `&'static str`.
    let source = SOURCES.into_iter().find(|source| *source == journaled.source).unwrap_or_default();
    let mut resource = rows.resource(source);
    for pair in resource_spans.resource.iter().flat_map(|resource| &resource.attributes) {
        with_value(pair, |key, value| {
            resource.attribute(key, value);
        });
    }
    let mut row = rows.begin();
    write_span(span, &mut row);
    let lacks_start = journaled.extras.iter().any(|extra| NO_START_EXTRAS.contains(&extra.key.as_str()));
    if lacks_start {
        // The sender gave no start time, so the span starts at its arrival time, which was unknown during redaction.
        row.start(entry.received_at.cast_unsigned().saturating_mul(NANOS_PER_MICRO));
    }
    for extra in &journaled.extras {
        row.extra(&extra.key, &extra.value);
    }
    if let Some(probability) = journaled.sampling_probability {
        row.sampling_probability(probability);
    }
    row.commit(entry.received_at).map_err(|refusal| refusal.reason())
}

/// Copies the OTLP fields of a span into its row. An id that is missing or has the wrong length becomes zeros.
fn write_span(span: &proto::Span, row: &mut SpanRow<'_>) {
    row.trace_id(span.trace_id.as_slice().try_into().unwrap_or_default());
    row.span_id(span.span_id.as_slice().try_into().unwrap_or_default());
    row.parent_span_id(span.parent_span_id.as_slice().try_into().unwrap_or_default());
    row.name(&span.name).kind_number(span.kind).trace_state(&span.trace_state).flags(span.flags);
    row.start(span.start_time_unix_nano);
    if span.end_time_unix_nano != 0 {
        row.end(span.end_time_unix_nano);
    }
    if let Some(status) = &span.status {
        row.status_number(status.code, &status.message);
    }
    for pair in &span.attributes {
        with_value(pair, |key, value| {
            row.attribute(key, value);
        });
    }
    for event in &span.events {
        row.event(event.time_unix_nano, &event.name, event.dropped_attributes_count);
        for pair in &event.attributes {
            with_value(pair, |key, value| {
                row.event_attribute(key, value);
            });
        }
    }
    for link in &span.links {
        row.link(&link.trace_id, &link.span_id, &link.trace_state, link.flags, link.dropped_attributes_count);
        for pair in &link.attributes {
            with_value(pair, |key, value| {
                row.link_attribute(key, value);
            });
        }
    }
}

/// Calls `visit` with an attribute's key and value, in the form that the row builder takes.
fn with_value(pair: &KeyValue, visit: impl FnOnce(&str, Value<'_>)) {
    use any_value::Value as Any;
    let nested = |value: &AnyValue| value.encode_to_vec();
    match &pair.value {
        None => visit(&pair.key, Value::Missing),
        Some(value) => match &value.value {
            None => visit(&pair.key, Value::Empty),
            Some(Any::StringValue(text)) => visit(&pair.key, Value::Str(text)),
            Some(Any::BoolValue(flag)) => visit(&pair.key, Value::Bool(*flag)),
            Some(Any::IntValue(number)) => visit(&pair.key, Value::Int(*number)),
            Some(Any::DoubleValue(number)) => visit(&pair.key, Value::Double(*number)),
            Some(Any::BytesValue(bytes)) => visit(&pair.key, Value::Bytes(bytes)),
            Some(Any::ArrayValue(_) | Any::KvlistValue(_)) => visit(&pair.key, Value::Nested(&nested(value))),
        },
    }
}
