//! Transcodes a trace from the JSON of Jaeger's query API, which its UI saves, to a protobuf `PostSpansRequest`. No port
//! takes that JSON, so this lets the collector's decoder read a saved trace.
use super::proto::{
    BATCH, FOLLOWS_FROM, batch_field, log_field, process_field, reference_field, span_field, tag_field, tag_type,
    time_field,
};
use crate::otlp::proto::{put_bytes, put_fixed64, put_number};
use crate::raw_json::{items, members, pick, text};
use metlog_model::span::unbase64;
use std::collections::BTreeMap;

const MICROS_PER_SECOND: i64 = 1_000_000;
const NANOS_PER_MICRO: i64 = 1_000;

/// Appends a batch for each of a trace's processes. `spans` and `processes` are those members of the trace.
pub(crate) fn put_trace(spans: &[u8], processes: &[u8], to: &mut Vec<u8>) {
    let mut batches: BTreeMap<String, Vec<u8>> = BTreeMap::new();
    for span in items(spans) {
        let [process] = pick(span, ["processID"]);
        put_bytes(batch_field::SPANS, &encode_span(span), batches.entry(text(process)).or_default());
    }

    for (id, process) in members(processes) {
        if let Some(batch) = batches.get_mut(&id) {
            put_bytes(batch_field::PROCESS, &encode_process(process), batch);
        }
    }
    for batch in batches.into_values() {
        put_bytes(BATCH, &batch, to);
    }
}

fn encode_process(process: &[u8]) -> Vec<u8> {
    let [service, tags] = pick(process, ["serviceName", "tags"]);
    let mut to = Vec::new();
    put_bytes(process_field::SERVICE_NAME, text(service).as_bytes(), &mut to);
    put_tags(process_field::TAGS, tags, &mut to);
    to
}

fn encode_span(span: &[u8]) -> Vec<u8> {
    let [trace_id, span_id, name, flags] = pick(span, ["traceID", "spanID", "operationName", "flags"]);
    let mut to = Vec::new();
    put_id::<16>(span_field::TRACE_ID, trace_id, &mut to);
    put_id::<8>(span_field::SPAN_ID, span_id, &mut to);
    put_bytes(span_field::OPERATION_NAME, text(name).as_bytes(), &mut to);
    put_number(span_field::FLAGS, text(flags).parse().unwrap_or_default(), &mut to);

    let [start, duration, tags, logs, parent, references, process, warnings] =
        pick(span, ["startTime", "duration", "tags", "logs", "parentSpanID", "references", "process", "warnings"]);
    put_time(span_field::START_TIME, start, &mut to);
    put_time(span_field::DURATION, duration, &mut to);
    put_tags(span_field::TAGS, tags, &mut to);
    for log in items(logs) {
        put_bytes(span_field::LOGS, &encode_log(log), &mut to);
    }

    // Early versions of Jaeger name the parent outside the references.
    if id(parent).is_some_and(|id| id != 0) {
        put_bytes(span_field::REFERENCES, &encode_reference([trace_id, parent, &[]]), &mut to);
    }
    for reference in items(references) {
        let reference = pick(reference, ["traceID", "spanID", "refType"]);
        put_bytes(span_field::REFERENCES, &encode_reference(reference), &mut to);
    }

    if !process.is_empty() {
        put_bytes(span_field::PROCESS, &encode_process(process), &mut to);
    }
    for warning in items(warnings) {
        put_bytes(span_field::WARNINGS, text(warning).as_bytes(), &mut to);
    }
    to
}

fn encode_reference([trace_id, span_id, kind]: [&[u8]; 3]) -> Vec<u8> {
    let mut to = Vec::new();
    put_id::<16>(reference_field::TRACE_ID, trace_id, &mut to);
    put_id::<8>(reference_field::SPAN_ID, span_id, &mut to);
    if text(kind) == "FOLLOWS_FROM" {
        put_number(reference_field::TYPE, FOLLOWS_FROM, &mut to);
    }
    to
}

fn encode_log(log: &[u8]) -> Vec<u8> {
    let [time, fields] = pick(log, ["timestamp", "fields"]);
    let mut to = Vec::new();
    put_time(log_field::TIMESTAMP, time, &mut to);
    put_tags(log_field::FIELDS, fields, &mut to);
    to
}

fn put_tags(field: u32, tags: &[u8], to: &mut Vec<u8>) {
    for tag in items(tags) {
        put_bytes(field, &encode_tag(tag), to);
    }
}

/// A value that does not fit the tag's type is kept as text.
fn encode_tag(tag: &[u8]) -> Vec<u8> {
    let [key, kind, value] = pick(tag, ["key", "type", "value"]);
    let (kind, value) = (text(kind), text(value));
    let mut to = Vec::new();
    put_bytes(tag_field::KEY, text(key).as_bytes(), &mut to);

    let kind = if let ("bool", Ok(flag)) = (&*kind, value.parse::<bool>()) {
        put_number(tag_field::BOOL, flag.into(), &mut to);
        tag_type::BOOL
    } else if let ("int64", Ok(number)) = (&*kind, value.parse::<i64>()) {
        put_number(tag_field::INT, number.cast_unsigned(), &mut to);
        tag_type::INT
    } else if let ("float64", Ok(number)) = (&*kind, value.parse::<f64>()) {
        put_fixed64(tag_field::DOUBLE, number.to_bits(), &mut to);
        tag_type::DOUBLE
    } else if let Some(bytes) = (kind == "binary").then(|| unbase64(&value)).flatten() {
        put_bytes(tag_field::BINARY, &bytes, &mut to);
        tag_type::BINARY
    } else {
        put_bytes(tag_field::STRING, value.as_bytes(), &mut to);
        tag_type::STRING
    };
    put_number(tag_field::TYPE, kind, &mut to);
    to
}

fn id(digits: &[u8]) -> Option<u128> {
    u128::from_str_radix(&text(digits), 16).ok()
}

/// Appends an ID of `BYTES` bytes. An invalid one is left out, and the decoder refuses a span without its IDs.
fn put_id<const BYTES: usize>(field: u32, digits: &[u8], to: &mut Vec<u8>) {
    let Some(bytes) = id(digits).map(u128::to_be_bytes) else { return };
    let (excess, id) = bytes.split_at(bytes.len() - BYTES);
    if excess.iter().all(|byte| *byte == 0) {
        put_bytes(field, id, to);
    }
}

/// Appends a number of microseconds as a `Timestamp` or `Duration`.
fn put_time(field: u32, micros: &[u8], to: &mut Vec<u8>) {
    let micros = text(micros).parse::<f64>().unwrap_or_default() as i64;
    let mut time = Vec::new();
    put_number(time_field::SECONDS, (micros / MICROS_PER_SECOND).cast_unsigned(), &mut time);
    put_number(time_field::NANOS, (micros % MICROS_PER_SECOND * NANOS_PER_MICRO).cast_unsigned(), &mut time);
    put_bytes(field, &time, to);
}
