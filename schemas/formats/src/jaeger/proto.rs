//! Decodes the Jaeger collector's protobuf `PostSpansRequest` into rows of `spans`. The field numbers are those in
//! jaeger-idl, proto/api_v2/{collector,model}.proto.
//!
//! A request has batches, each with spans and the process that sent them. The process becomes the rows' resource, a
//! span's tags become attributes, and its logs become events.
//!
//! A [`Cursor`] returns the number and value of each field of a message. If a single-valued field is repeated, protobuf
//! uses the last value, hence `values(…).last()`. `out.reject` takes the reason, the number of refused spans, and the
//! input to keep as an example; `out.counts.fact` counts an accepted span.
use super::batch::{Reference, rows, write_flags, write_link};
use super::tags::{self, DerivedColumns};
use crate::cost::{ATTRIBUTE_BYTES, EVENT_BYTES, LINK_BYTES, SPAN_BYTES, Scale};
use crate::otlp::proto::{Cursor, Malformed, Value as Field, values};
use crate::{Decoded, Entry};
use metlog_model::span::{Refusal, SpanRow, SpanRows, Value};
use std::borrow::Cow;

/// The fields of `Batch`.
pub(super) mod batch_field {
    pub(crate) const SPANS: u32 = 1;
    pub(crate) const PROCESS: u32 = 2;
}

/// The fields of `Process`.
pub(super) mod process_field {
    pub(crate) const SERVICE_NAME: u32 = 1;
    pub(crate) const TAGS: u32 = 2;
}

/// The fields of `Span`.
pub(super) mod span_field {
    pub(crate) const TRACE_ID: u32 = 1;
    pub(crate) const SPAN_ID: u32 = 2;
    pub(crate) const OPERATION_NAME: u32 = 3;
    pub(crate) const REFERENCES: u32 = 4;
    pub(crate) const FLAGS: u32 = 5;
    pub(crate) const START_TIME: u32 = 6;
    pub(crate) const DURATION: u32 = 7;
    pub(crate) const TAGS: u32 = 8;
    pub(crate) const LOGS: u32 = 9;
    pub(crate) const PROCESS: u32 = 10;
    pub(crate) const WARNINGS: u32 = 12;
}

/// The fields of `Timestamp` and `Duration`.
pub(super) mod time_field {
    pub(crate) const SECONDS: u32 = 1;
    pub(crate) const NANOS: u32 = 2;
}

/// The fields of `SpanRef`.
pub(super) mod reference_field {
    pub(crate) const TRACE_ID: u32 = 1;
    pub(crate) const SPAN_ID: u32 = 2;
    pub(crate) const TYPE: u32 = 3;
}

/// The fields of `Log`.
pub(super) mod log_field {
    pub(crate) const TIMESTAMP: u32 = 1;
    pub(crate) const FIELDS: u32 = 2;
}

/// The fields of `KeyValue`.
pub(super) mod tag_field {
    pub(crate) const KEY: u32 = 1;
    pub(crate) const TYPE: u32 = 2;
    pub(crate) const STRING: u32 = 3;
    pub(crate) const BOOL: u32 = 4;
    pub(crate) const INT: u32 = 5;
    pub(crate) const DOUBLE: u32 = 6;
    pub(crate) const BINARY: u32 = 7;
}

/// The values of the enum `ValueType`.
pub(super) mod tag_type {
    pub(crate) const STRING: u64 = 0;
    pub(crate) const BOOL: u64 = 1;
    pub(crate) const INT: u64 = 2;
    pub(crate) const DOUBLE: u64 = 3;
    pub(crate) const BINARY: u64 = 4;
}

/// The only field of a `PostSpansRequest`.
pub(super) const BATCH: u32 = 1;
/// The `SpanRefType` of [`Reference::FollowsFrom`].
pub(super) const FOLLOWS_FROM: u64 = 1;
/// The refusal reason for invalid protobuf.
const REASON: &str = "jaeger_bad_protobuf";
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// The number of spans in the readable part of a request.
pub(super) fn count(request: &[u8]) -> u64 {
    values(request, BATCH).map(|batch| values(batch, batch_field::SPANS).count() as u64).sum()
}

/// Weighs a request, without its text. Spans share their batch's process, but each has a copy of the service's name,
/// and of a letter for the type of each tag.
pub(super) fn weigh(request: &[u8], scale: &mut Scale<'_>) {
    for batch in values(request, BATCH) {
        let process = values(batch, batch_field::PROCESS).last().unwrap_or_default();
        let service = values(process, process_field::SERVICE_NAME).last().unwrap_or_default();
        let tags = values(process, process_field::TAGS).count();
        let repeated = String::from_utf8_lossy(service).len() + tags;
        scale.add_resources(1);
        for span in values(batch, batch_field::SPANS) {
            weigh_span(span, scale);
            scale.cost.repeated += repeated;
            scale.cost.shared += process.len() + tags * ATTRIBUTE_BYTES;
        }
    }
}

fn weigh_span(span: &[u8], scale: &mut Scale<'_>) {
    let mut bytes = SPAN_BYTES;
    let mut parts = 0;
    let mut cursor = Cursor::new(span);
    while let Ok(Some((number, field))) = cursor.next() {
        let tags_of = |number| values(field.bytes().unwrap_or_default(), number).count();
        let (part_bytes, tags) = match number {
            span_field::TAGS => (ATTRIBUTE_BYTES, 0),
            span_field::WARNINGS => (EVENT_BYTES, 0),
            // A link has an attribute for the kind of reference.
            span_field::REFERENCES => (2 * LINK_BYTES, 0),
            span_field::LOGS => (EVENT_BYTES, tags_of(log_field::FIELDS)),
            span_field::PROCESS => {
                scale.add_resources(1);
                (0, tags_of(process_field::TAGS))
            }
            _ => continue,
        };
        bytes += part_bytes + tags * ATTRIBUTE_BYTES;
        parts += 1 + tags;
    }
    scale.add_item(bytes, parts);
}

/// Decodes a request. Each span becomes a row or is refused individually; invalid protobuf between spans ends the
/// batch.
pub(super) fn decode(request: &[u8], at: Entry, out: &mut Decoded) {
    let mut cursor = Cursor::new(request);
    loop {
        match cursor.next() {
            Ok(Some((BATCH, Field::Bytes(batch)))) => decode_batch(batch, at, out),
            Ok(Some(_)) => (),
            Ok(None) => return,
            Err(Malformed) => return out.reject(at, REASON, 1, request),
        }
    }
}

/// Decodes a `Batch`. The batch's process is the resource of each span that has no process of its own.
fn decode_batch(batch: &[u8], at: Entry, out: &mut Decoded) {
    let process = values(batch, batch_field::PROCESS).last().unwrap_or_default();
    let mut cursor = Cursor::new(batch);
    // True while the rows' current resource is the batch's process, which then need not be read again.
    let mut uses_batch_process = false;
    loop {
        let span = match cursor.next() {
            Ok(Some((batch_field::SPANS, Field::Bytes(span)))) => span,
            Ok(Some(_)) => continue,
            Ok(None) => return,
            Err(Malformed) => return out.reject(at, REASON, 1, batch),
        };
        // A span may have its own process, which applies only to that span.
        let span_process = values(span, span_field::PROCESS).last();
        let process_result = match span_process {
            Some(span_process) => read_process(span_process, rows(out)),
            None if !uses_batch_process => read_process(process, rows(out)),
            None => Ok(()),
        };
        uses_batch_process = span_process.is_none() && process_result.is_ok();
        let mut row = rows(out).begin();
        match process_result.and_then(|()| read_span(span, &mut row)) {
            Ok(true) => match row.commit(at.received_at) {
                Ok(()) => out.counts.fact(),
                Err(refusal) => out.reject(at, refusal.reason(), 1, span),
            },
            Ok(false) => out.reject(at, Refusal::Timestamp.reason(), 1, span),
            Err(Malformed) => out.reject(at, REASON, 1, span),
        }
    }
}

/// Reads a `Process` as the resource of the following spans.
fn read_process(process: &[u8], rows: &mut SpanRows) -> Result<(), Malformed> {
    let service = values(process, process_field::SERVICE_NAME).last().unwrap_or_default();
    let mut resource = rows.resource("jaeger");
    resource.attribute("service.name", Value::Str(&String::from_utf8_lossy(service)));
    for tag in values(process, process_field::TAGS) {
        let (key, value) = read_tag(tag)?;
        resource.attribute(&key, value);
    }
    Ok(())
}

/// Reads a span. Returns false if the span's start time is out of range for a row.
fn read_span(span: &[u8], row: &mut SpanRow<'_>) -> Result<bool, Malformed> {
    let mut trace = [0; 16];
    let mut flags = 0;
    let mut start = 0;
    let mut duration = 0;
    // Some tags also decide columns, such as the span's kind and status. `derived` collects those tags.
    let mut derived = DerivedColumns::default();
    let mut cursor = Cursor::new(span);
    while let Some((field, value)) = cursor.next()? {
        match field {
            span_field::TRACE_ID => trace = value.padded_id()?,
            span_field::SPAN_ID => {
                row.span_id(value.padded_id()?);
            }
            span_field::OPERATION_NAME => {
                row.name(&value.lossy_text()?);
            }
            span_field::FLAGS => flags = value.varint()? as u32,
            span_field::START_TIME => start = nanos(value.bytes()?)?,
            span_field::DURATION => duration = nanos(value.bytes()?)?,
            span_field::TAGS => {
                let (key, value) = read_tag(value.bytes()?)?;
                row.attribute(&key, value);
                derived.observe(&key, value);
            }
            span_field::LOGS => read_log(value.bytes()?, row)?,
            span_field::WARNINGS => {
                row.extra("jaeger.warning", &value.lossy_text()?);
            }
            _ => (),
        }
    }
    row.trace_id(trace);
    read_references(span, trace, row)?;
    write_flags(flags.cast_signed(), row);
    derived.write(row);
    let Ok(start) = u64::try_from(start) else { return Ok(false) };
    row.start(start).duration(duration.cast_unsigned());
    Ok(true)
}

/// Reads a `Timestamp` or `Duration` as ns. A value that is out of range becomes `i64::MIN`.
fn nanos(message: &[u8]) -> Result<i64, Malformed> {
    let mut seconds = 0;
    let mut nanos = 0;
    let mut cursor = Cursor::new(message);
    while let Some((field, value)) = cursor.next()? {
        match field {
            time_field::SECONDS => seconds = value.varint()?.cast_signed(),
            time_field::NANOS => nanos = value.varint()?.cast_signed(),
            _ => (),
        }
    }
    Ok(i64::checked_mul(seconds, NANOS_PER_SECOND).and_then(|total| total.checked_add(nanos)).unwrap_or(i64::MIN))
}

/// Reads a span's references. The parent is the first `CHILD_OF` reference in the same trace, or else the first
/// `FOLLOWS_FROM`. Every reference except a `CHILD_OF` to the parent becomes a link.
fn read_references(span: &[u8], trace: [u8; 16], row: &mut SpanRow<'_>) -> Result<(), Malformed> {
    let mut child_of = None;
    let mut follows_from = None;
    for reference in values(span, span_field::REFERENCES) {
        let SpanRef { kind, trace_id, span_id } = read_reference(reference)?;
        if trace_id == trace {
            let found = if kind == Reference::ChildOf { &mut child_of } else { &mut follows_from };
            found.get_or_insert(span_id);
        }
    }
    let parent = child_of.or(follows_from);
    row.parent_span_id(parent.unwrap_or_default());
    for reference in values(span, span_field::REFERENCES) {
        let SpanRef { kind, trace_id, span_id } = read_reference(reference)?;
        let is_parent = kind == Reference::ChildOf && trace_id == trace && Some(span_id) == parent;
        if !is_parent {
            write_link(kind, &trace_id, &span_id, row);
        }
    }
    Ok(())
}

/// A reference to another span.
struct SpanRef {
    kind: Reference,
    trace_id: [u8; 16],
    span_id: [u8; 8],
}

fn read_reference(message: &[u8]) -> Result<SpanRef, Malformed> {
    let mut kind = Reference::ChildOf;
    let mut trace_id = [0; 16];
    let mut span_id = [0; 8];
    let mut cursor = Cursor::new(message);
    while let Some((field, value)) = cursor.next()? {
        match field {
            reference_field::TRACE_ID => trace_id = value.padded_id()?,
            reference_field::SPAN_ID => span_id = value.padded_id()?,
            reference_field::TYPE if value.varint()? == FOLLOWS_FROM => kind = Reference::FollowsFrom,
            _ => (),
        }
    }
    Ok(SpanRef { kind, trace_id, span_id })
}

/// Reads a `Log` as an event of the span.
fn read_log(log: &[u8], row: &mut SpanRow<'_>) -> Result<(), Malformed> {
    let time = match values(log, log_field::TIMESTAMP).last() {
        Some(timestamp) => nanos(timestamp)?,
        None => 0,
    };
    // The row needs the event's name before its attributes, but Jaeger sends the name as the field `event`.
    let mut name = "";
    for field in values(log, log_field::FIELDS) {
        if let (key, Value::Str(event)) = read_tag(field)?
            && key == "event"
            && !event.is_empty()
        {
            name = event;
            break;
        }
    }
    // The last argument is the number of dropped attributes, which Jaeger does not report.
    row.event(u64::try_from(time).unwrap_or(0), name, 0);
    for field in values(log, log_field::FIELDS) {
        let (key, value) = read_tag(field)?;
        row.event_attribute(&key, value);
    }
    Ok(())
}

/// Reads a `KeyValue` as its key and its value. A tag of an unknown type gets a placeholder text as its value.
fn read_tag(tag: &[u8]) -> Result<(Cow<'_, str>, Value<'_>), Malformed> {
    let mut key = Cow::Borrowed("");
    let mut r#type = tag_type::STRING;
    // A tag has a field for each type of value. An omitted value defaults to its type's zero value.
    let mut string = Value::Str("");
    let mut boolean = Value::Bool(false);
    let mut int = Value::Int(0);
    let mut double = Value::Double(0.0);
    let mut binary = Value::Bytes(&[]);
    let mut cursor = Cursor::new(tag);
    while let Some((field, value)) = cursor.next()? {
        match field {
            tag_field::KEY => key = value.lossy_text()?,
            tag_field::TYPE => r#type = value.varint()?,
            tag_field::STRING => string = tags::text(value.bytes()?),
            tag_field::BOOL => boolean = Value::Bool(value.varint()? != 0),
            tag_field::INT => int = Value::Int(value.varint()?.cast_signed()),
            tag_field::DOUBLE => double = Value::Double(value.double()?),
            tag_field::BINARY => binary = Value::Bytes(value.bytes()?),
            _ => (),
        }
    }
    let value = match r#type {
        tag_type::STRING => string,
        tag_type::BOOL => boolean,
        tag_type::INT => int,
        tag_type::DOUBLE => double,
        tag_type::BINARY => binary,
        _ => Value::Str("<unknown tag type>"),
    };
    Ok((key, value))
}
