//! Decodes Jaeger's Thrift `Batch` straight into the columns of `spans`.
//!
//! A batch has a list of spans, and the process that sent them: a service name and tags. The process becomes the rows'
//! resource, a span's tags become attributes, and its logs become events.
//!
//! A [`Protocol`] is a reader of one of Thrift's two encodings. Its `field` returns the next field's id and type, or
//! `None` at the end of a struct. That method needs `last_field_id`, because the compact encoding writes each id as the
//! difference from the previous one. A clone of a reader is a bookmark: a field that is needed later is bookmarked and
//! skipped.
use super::fields::{batch_field, log_field, process_field, reference_field, span_field, tag_field, tag_type};
use super::tags::{self, DerivedColumns};
use crate::cost::{ATTRIBUTE_BYTES, Scale};
use crate::thrift::{FieldType, Protocol, Result, strict_struct_list, struct_list};
use crate::{Decoded, Entry};
use metlog_model::span::{Refusal, SpanRow, SpanRows, Value};

const NANOS_PER_MICRO: u64 = 1_000;
/// The bit of Jaeger's span flags that means "sampled". W3C's trace flags use the same bit.
const FLAG_SAMPLED: i32 = 1;
/// The `SpanRefType` of [`Reference::FollowsFrom`].
const FOLLOWS_FROM: i32 = 1;

/// Readers positioned at a batch's process and at its spans, which may come in either order.
pub(super) struct Parts<P> {
    pub process: Option<P>,
    pub spans: Option<P>,
}

/// Finds the process and the spans in a batch.
pub(super) fn parts<'a, P: Protocol<'a>>(reader: &mut P) -> Result<Parts<P>> {
    let mut parts = Parts { process: None, spans: None };
    let mut last_field_id = 0;
    while let Some((id, kind)) = reader.field(&mut last_field_id)? {
        match (id, kind) {
            (batch_field::PROCESS, FieldType::Struct) => parts.process = Some(reader.clone()),
            (batch_field::SPANS, FieldType::List) => {
                parts.spans = Some(reader.clone());
                // Once the process is known, nothing after the spans matters here.
                if parts.process.is_some() {
                    return Ok(parts);
                }
            }
            _ => (),
        }
        reader.skip(kind)?;
    }
    Ok(parts)
}

/// The number of spans that a batch claims to have.
pub(super) fn count<'a, P: Protocol<'a>>(reader: &mut P) -> Result<u64> {
    let Some(mut spans) = parts(reader)?.spans else { return Ok(0) };
    let (_, len) = spans.list()?;
    Ok(len as u64)
}

/// Weighs a batch, without its text. Its spans share the process, but each has a copy of the service's name, and of a
/// letter for the type of each tag.
pub(super) fn weigh<'a, P: Protocol<'a>>(mut reader: P, scale: &mut Scale<'_>) -> Result<()> {
    let Parts { process, spans } = parts(&mut reader)?;
    let spans = spans.map_or(0, |spans| scale.add_thrift_spans(spans));
    let Some(mut process) = process else { return Ok(()) };
    let start = process.rest().len();
    let mut last_field_id = 0;
    while let Some((id, kind)) = process.field(&mut last_field_id)? {
        match (id, kind) {
            (process_field::SERVICE_NAME, FieldType::Bytes) => {
                scale.cost.repeated += spans * String::from_utf8_lossy(process.bytes()?).len();
            }
            (process_field::TAGS, FieldType::List) => each_tag(&mut process, |_, _| {
                scale.cost.repeated += spans;
                scale.cost.shared += spans * ATTRIBUTE_BYTES;
            })?,
            _ => process.skip(kind)?,
        }
    }
    scale.cost.shared += spans * (start - process.rest().len());
    Ok(())
}

/// Decodes a batch into rows. After a Thrift error the rest of the batch is unreadable, so the remaining spans are
/// counted as refused, using the span count that the batch claims. `out.reject` takes the reason, the number of refused
/// spans, and the input to keep as an example; `out.counts.fact` counts an accepted span.
pub(super) fn decode<'a, P: Protocol<'a>>(mut reader: P, at: Entry, out: &mut Decoded) {
    let bytes = reader.rest();
    let mut spans = match begin_batch(&mut reader, out) {
        Ok(Some(spans)) => spans,
        Ok(None) => return,
        Err(error) => return out.reject(at, error.reason(), 1, bytes),
    };
    let len = match strict_struct_list(&mut spans) {
        Ok(len) => len,
        Err(error) => return out.reject(at, error.reason(), 1, bytes),
    };
    for index in 0..len {
        let span_bytes = spans.rest();
        let mut row = rows(out).begin();
        match read_span(&mut spans, &mut row) {
            Ok(true) => match row.commit(at.received_at) {
                Ok(()) => out.counts.fact(),
                Err(refusal) => out.reject(at, refusal.reason(), 1, span_bytes),
            },
            Ok(false) => out.reject(at, Refusal::Timestamp.reason(), 1, span_bytes),
            Err(error) => return out.reject(at, error.reason(), (len - index) as u64, span_bytes),
        }
    }
}

/// Sets the batch's process as the resource of the rows that follow, and returns a reader at the batch's spans.
fn begin_batch<'a, P: Protocol<'a>>(reader: &mut P, out: &mut Decoded) -> Result<Option<P>> {
    let parts = parts(reader)?;
    let rows = rows(out);
    let Some(spans) = parts.spans else { return Ok(None) };
    match parts.process {
        Some(process) => read_process(process, rows)?,
        None => {
            rows.resource("jaeger").attribute("service.name", Value::Str(""));
        }
    }
    Ok(Some(spans))
}

/// Reads a `Process` as the resource of the following spans.
fn read_process<'a, P: Protocol<'a>>(mut reader: P, rows: &mut SpanRows) -> Result<()> {
    let mut tags = None;
    let mut service = "".into();
    let mut last_field_id = 0;
    while let Some((id, kind)) = reader.field(&mut last_field_id)? {
        match (id, kind) {
            (process_field::SERVICE_NAME, FieldType::Bytes) => service = String::from_utf8_lossy(reader.bytes()?),
            (process_field::TAGS, FieldType::List) => {
                tags = Some(reader.clone());
                reader.skip(kind)?;
            }
            _ => reader.skip(kind)?,
        }
    }
    let mut resource = rows.resource("jaeger");
    resource.attribute("service.name", Value::Str(&service));
    if let Some(mut tags) = tags {
        each_tag(&mut tags, |key, value| {
            resource.attribute(key, value);
        })?;
    }
    Ok(())
}

/// Reads a span. Returns false if the span's start time is out of range for a row.
fn read_span<'a, P: Protocol<'a>>(reader: &mut P, row: &mut SpanRow<'_>) -> Result<bool> {
    let mut trace_low = 0;
    let mut trace_high = 0;
    let mut parent = 0;
    let mut start = 0;
    let mut duration = 0;
    let mut flags = 0;
    let mut references = None;
    // Some tags also decide columns, such as the span's kind and status. `derived` collects those tags.
    let mut derived = DerivedColumns::default();
    let mut last_field_id = 0;
    while let Some((id, kind)) = reader.field(&mut last_field_id)? {
        match (id, kind) {
            (span_field::TRACE_ID_LOW, FieldType::I64) => trace_low = reader.i64()?,
            (span_field::TRACE_ID_HIGH, FieldType::I64) => trace_high = reader.i64()?,
            (span_field::SPAN_ID, FieldType::I64) => {
                row.span_id(reader.i64()?.to_be_bytes());
            }
            (span_field::PARENT_SPAN_ID, FieldType::I64) => parent = reader.i64()?,
            (span_field::OPERATION_NAME, FieldType::Bytes) => {
                row.name(&String::from_utf8_lossy(reader.bytes()?));
            }
            (span_field::REFERENCES, FieldType::List) => {
                references = Some(reader.clone());
                reader.skip(kind)?;
            }
            (span_field::FLAGS, FieldType::I32) => flags = reader.i32()?,
            (span_field::START_TIME, FieldType::I64) => start = reader.i64()?,
            (span_field::DURATION, FieldType::I64) => duration = reader.i64()?,
            (span_field::TAGS, FieldType::List) => each_tag(reader, |key, value| {
                row.attribute(key, value);
                derived.observe(key, value);
            })?,
            (span_field::LOGS, FieldType::List) => read_logs(reader, row)?,
            _ => reader.skip(kind)?,
        }
    }
    let trace = trace_id(trace_high, trace_low);
    row.trace_id(trace);
    // References are read last, because choosing the parent needs the trace id and the parent field.
    if let Some(mut references) = references {
        read_references(&mut references, trace, &mut parent, row)?;
    }
    row.parent_span_id(parent.to_be_bytes());
    write_flags(flags, row);
    derived.write(row);
    let Some(start) = nanos(start) else { return Ok(false) };
    row.start(start).duration(duration.cast_unsigned().wrapping_mul(NANOS_PER_MICRO));
    Ok(true)
}

/// Writes the W3C `sampled` flag. If other Jaeger flags such as debug are set, also stores all flags in `extras`.
pub(super) fn write_flags(flags: i32, row: &mut SpanRow<'_>) {
    row.flags((flags & FLAG_SAMPLED).cast_unsigned());
    if flags & !FLAG_SAMPLED != 0 {
        row.extra("jaeger.flags", &flags.to_string());
    }
}

/// Joins the two halves in which Jaeger sends a 128-bit trace id.
fn trace_id(high: i64, low: i64) -> [u8; 16] {
    (u128::from(high.cast_unsigned()) << 64 | u128::from(low.cast_unsigned())).to_be_bytes()
}

/// Converts a timestamp from µs to ns; `None` before 1970 or after 2554, when ns overflow.
fn nanos(micros: i64) -> Option<u64> {
    u64::try_from(micros).ok()?.checked_mul(NANOS_PER_MICRO)
}

/// Reads a span's references. If the span names no parent, the parent is the first `CHILD_OF` reference in the same
/// trace, or else the first `FOLLOWS_FROM`. Every reference except a `CHILD_OF` to the parent becomes a link.
fn read_references<'a, P: Protocol<'a>>(
    reader: &mut P,
    trace: [u8; 16],
    parent: &mut i64,
    row: &mut SpanRow<'_>,
) -> Result<()> {
    if *parent == 0 {
        *parent = find_parent(&mut reader.clone(), trace)?;
    }
    each_reference(reader, |kind, other_trace, span| {
        let is_parent = kind == Reference::ChildOf && other_trace == trace && span == *parent;
        if !is_parent {
            write_link(kind, &other_trace, &span.to_be_bytes(), row);
        }
    })
}

/// Writes a link that records the reference kind.
pub(super) fn write_link(kind: Reference, trace: &[u8], span: &[u8], row: &mut SpanRow<'_>) {
    let word = if kind == Reference::ChildOf { "child_of" } else { "follows_from" };
    // Jaeger's references have no trace state, no flags and no count of dropped attributes.
    row.link(trace, span, "", 0, 0).link_attribute("opentracing.ref_type", Value::Str(word));
}

/// The kind of a reference from one span to another, as in OpenTracing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reference {
    ChildOf,
    FollowsFrom,
}

/// The span id of the first `CHILD_OF` reference in `trace`, or else of the first `FOLLOWS_FROM`, or else 0.
fn find_parent<'a, P: Protocol<'a>>(reader: &mut P, trace: [u8; 16]) -> Result<i64> {
    let mut child_of = None;
    let mut follows_from = None;
    each_reference(reader, |kind, other_trace, span| {
        if other_trace == trace {
            let found = if kind == Reference::ChildOf { &mut child_of } else { &mut follows_from };
            found.get_or_insert(span);
        }
    })?;
    Ok(child_of.or(follows_from).unwrap_or(0))
}

/// Visits each reference in a list, with its kind, trace id and span id.
fn each_reference<'a, P: Protocol<'a>>(reader: &mut P, mut visit: impl FnMut(Reference, [u8; 16], i64)) -> Result<()> {
    for _ in 0..struct_list(reader)? {
        let mut reference = Reference::ChildOf;
        let mut trace_low = 0;
        let mut trace_high = 0;
        let mut span = 0;
        let mut last_field_id = 0;
        while let Some((id, kind)) = reader.field(&mut last_field_id)? {
            match (id, kind) {
                (reference_field::TYPE, FieldType::I32) => {
                    let reference_type = reader.i32()?;
                    if reference_type == FOLLOWS_FROM {
                        reference = Reference::FollowsFrom;
                    }
                }
                (reference_field::TRACE_ID_LOW, FieldType::I64) => trace_low = reader.i64()?,
                (reference_field::TRACE_ID_HIGH, FieldType::I64) => trace_high = reader.i64()?,
                (reference_field::SPAN_ID, FieldType::I64) => span = reader.i64()?,
                _ => reader.skip(kind)?,
            }
        }
        visit(reference, trace_id(trace_high, trace_low), span);
    }
    Ok(())
}

/// Reads a span's logs as events.
fn read_logs<'a, P: Protocol<'a>>(reader: &mut P, row: &mut SpanRow<'_>) -> Result<()> {
    for _ in 0..struct_list(reader)? {
        let mut timestamp = 0;
        let mut fields = None;
        let mut last_field_id = 0;
        while let Some((id, kind)) = reader.field(&mut last_field_id)? {
            match (id, kind) {
                (log_field::TIMESTAMP, FieldType::I64) => timestamp = reader.i64()?,
                (log_field::FIELDS, FieldType::List) => {
                    fields = Some(reader.clone());
                    reader.skip(kind)?;
                }
                _ => reader.skip(kind)?,
            }
        }
        // The row needs the event's name before its attributes, but Jaeger sends the name as the field `event`.
        let name = match &fields {
            Some(fields) => event_name(fields.clone())?,
            None => "",
        };
        // The last argument is the number of dropped attributes, which Jaeger does not report.
        row.event(nanos(timestamp).unwrap_or(0), name, 0);
        if let Some(mut fields) = fields {
            each_tag(&mut fields, |key, value| {
                row.event_attribute(key, value);
            })?;
        }
    }
    Ok(())
}

/// The first non-empty text among a log's fields with the key `event`; empty if there is none.
fn event_name<'a, P: Protocol<'a>>(mut fields: P) -> Result<&'a str> {
    let mut name = "";
    each_tag(&mut fields, |key, value| {
        if let ("event", Value::Str(event)) = (key, value)
            && name.is_empty()
        {
            name = event;
        }
    })?;
    Ok(name)
}

/// Visits each tag in a list, with its value as sent. A tag of an unknown type gets a placeholder text as its value.
pub(super) fn each_tag<'a, P: Protocol<'a>>(reader: &mut P, mut visit: impl FnMut(&str, Value<'a>)) -> Result<()> {
    for _ in 0..struct_list(reader)? {
        let mut key = &b""[..];
        let mut r#type = tag_type::STRING;
        // A tag has a field for each type of value. An omitted value defaults to its type's zero value.
        let mut string = Value::Str("");
        let mut double = 0.0;
        let mut boolean = false;
        let mut long = 0;
        let mut binary = &b""[..];
        let mut last_field_id = 0;
        while let Some((id, kind)) = reader.field(&mut last_field_id)? {
            match (id, kind) {
                (tag_field::KEY, FieldType::Bytes) => key = reader.bytes()?,
                (tag_field::TYPE, FieldType::I32) => r#type = reader.i32()?,
                (tag_field::STRING, FieldType::Bytes) => string = tags::text(reader.bytes()?),
                (tag_field::DOUBLE, FieldType::Double) => double = reader.double()?,
                (tag_field::BOOL, FieldType::Bool) => boolean = reader.bool()?,
                (tag_field::LONG, FieldType::I64) => long = reader.i64()?,
                (tag_field::BINARY, FieldType::Bytes) => binary = reader.bytes()?,
                _ => reader.skip(kind)?,
            }
        }
        let value = match r#type {
            tag_type::STRING => string,
            tag_type::DOUBLE => Value::Double(double),
            tag_type::BOOL => Value::Bool(boolean),
            tag_type::LONG => Value::Int(long),
            tag_type::BINARY => Value::Bytes(binary),
            _ => Value::Str("<unknown tag type>"),
        };
        match metlog_wire::short::utf8(key) {
            Ok(key) => visit(key, value),
            Err(_) => visit(&String::from_utf8_lossy(key), value),
        }
    }
    Ok(())
}

/// The rows that spans go into.
pub(super) fn rows(out: &mut Decoded) -> &mut SpanRows {
    out.rows.of::<SpanRows>()
}
