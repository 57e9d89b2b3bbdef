//! Decodes the log records of an OTLP request into rows of `messages`.
//!
//! A request nests resources, scopes and log records. The attributes of a resource and scope apply to all of their
//! records, so those attributes are parsed once and attached to each row as a stream.
//!
//! `entry` holds the request's place in its journal record and its time of receipt. `out` collects the rows, and counts
//! each log record as accepted or refused. `each(message, number, visit)` calls `visit` with every value of one
//! protobuf field. A `pair` is an encoded `KeyValue`, and `Value::Nested` holds an encoded list or map, which `flatten`
//! turns into fields such as `user.id`.
use super::super::otlp::cost::{DESCRIPTION_BYTES_MAX, check_copies};
use super::super::otlp::fields::{log_field, request_field, resource_group_field, scope_group_field};
use super::super::otlp::proto::{Cursor, Malformed, Value as Field};
use super::super::otlp::{self, each, value};
use super::super::{Decoded, Entry, Revision, decoded, describe as described};
use super::shared::{Resource, Shared};
use crate::otlp::nested::{flatten, text};
use metlog_model::rows::{MessageRows, Row, Text};
use metlog_model::span::{Value, hex};
use metlog_model::streams::StreamId;
use metlog_wire::{Message, Severity};
use serde_json::Value as Json;

/// The refusal reason for items with invalid protobuf.
const MALFORMED: &str = "otlp_malformed";
/// The type of a record without an event name.
const TYPE: &str = "log";
/// The limit on the memory of a request's records as messages, each of which has a copy of its resource and scope.
const MESSAGES_BYTES_MAX: usize = 64 << 20;
const NANOS_PER_MICRO: u64 = 1_000;

/// Appends a row for each log record of a request, and counts the records that are refused.
pub(super) fn decode(request: &[u8], entry: Entry, revision: Revision, out: &mut Decoded) {
    let mut copies_left = Some(revision.copies_bytes_max());
    let walked = each(request, request_field::RESOURCES, |resource_logs| {
        if decode_resource(resource_logs, entry, out, &mut copies_left).is_err() {
            let records = otlp::count_in(otlp::Signal::Logs, resource_logs).unwrap_or(1);
            out.reject(entry, MALFORMED, records, resource_logs);
        }
        Ok(())
    });
    if walked.is_err() {
        out.reject(entry, MALFORMED, 1, request);
    }
}

/// Adds the records of a `ResourceLogs`. `copies_left` is what remains of [`Revision::copies_bytes_max`].
fn decode_resource(
    resource_logs: &[u8],
    entry: Entry,
    out: &mut Decoded,
    copies_left: &mut Option<usize>,
) -> Result<(), Malformed> {
    let resource = Resource::read(resource_logs)?;
    each(resource_logs, resource_group_field::SCOPES, |scope_logs| {
        decode_scope(scope_logs, &resource, entry, out, copies_left)
    })
}

/// Decodes the records of one scope.
fn decode_scope(
    scope_logs: &[u8],
    resource: &Resource,
    entry: Entry,
    out: &mut Decoded,
    copies_left: &mut Option<usize>,
) -> Result<(), Malformed> {
    // A malformed scope is refused with all of its records, and the other scopes are still decoded.
    let Ok(shared) = Shared::read(resource, scope_logs) else {
        out.reject(entry, MALFORMED, otlp::count_readable(scope_logs), scope_logs);
        return Ok(());
    };
    // The stream is created for the first record, so that a scope without records adds none.
    let mut stream = None;
    each(scope_logs, scope_group_field::ITEMS, |bytes| {
        *copies_left = copies_left.and_then(|left| left.checked_sub(shared.bytes));
        if copies_left.is_none() {
            out.reject(entry, "resource_too_large", 1, bytes);
            return Ok(());
        }
        let rows = out.rows.of::<MessageRows>();
        let stream_id = *stream.get_or_insert_with(|| rows.stream(shared.fields()));
        match decode_record(bytes, resource, stream_id, entry.received_at, rows) {
            Ok(()) => out.counts.fact(),
            Err(reason) => out.reject(entry, reason, 1, bytes),
        }
        Ok(())
    })
}

/// Adds a log record as a row.
fn decode_record(
    bytes: &[u8],
    resource: &Resource,
    stream: StreamId,
    received_at: i64,
    rows: &mut MessageRows,
) -> Result<(), &'static str> {
    let mut row = rows.begin();
    resource.fill_columns(&mut row);
    fill_row(bytes, &mut row).map_err(|Malformed| MALFORMED)?;
    if let Some(timestamp) = row.timestamp
        && !decoded::in_range(timestamp)
    {
        return Err("timestamp_out_of_range");
    }
    row.share(stream);
    row.commit(received_at);
    Ok(())
}

/// Fills a row from the fields of a `LogRecord`.
fn fill_row(bytes: &[u8], row: &mut Row<'_>) -> Result<(), Malformed> {
    let mut time = 0;
    let mut observed = 0;
    let mut severity_number = 0;
    let mut severity_text = "";
    let mut event = "";
    let mut name_attribute = None;
    // The attributes that are lists or maps. Each is stored as JSON text in the loop, and also flattened at the end.
    let mut nested = Vec::new();
    let mut cursor = Cursor::new(bytes);
    while let Some((field_number, field)) = cursor.next()? {
        match field_number {
            log_field::TIME => time = field.fixed64()?,
            log_field::SEVERITY_NUMBER => severity_number = field.varint()? as i32,
            log_field::SEVERITY_TEXT => severity_text = field.text()?,
            log_field::BODY => match value::value(field.bytes()?)? {
                Value::Str(body) => row.text(Text::Payload, body),
                body => row.text(Text::Payload, &text(body)?),
            },
            log_field::ATTRIBUTES => {
                let (key, value) = value::attribute(field.bytes()?)?;
                match value {
                    Value::Str(text) if key == "event.name" && name_attribute.is_none() => name_attribute = Some(text),
                    Value::Str(text) => row.field(key, text),
                    Value::Nested(any) => {
                        row.field(key, &text(value)?);
                        nested.push((key, any));
                    }
                    value => row.field(key, &text(value)?),
                }
            }
            log_field::DROPPED_ATTRIBUTES => add_number(row, "dropped_attributes", field.varint()?),
            log_field::FLAGS => add_number(row, "trace_flags", u64::from(field.fixed32()?)),
            log_field::TRACE_ID => add_id(row, "trace_id", field)?,
            log_field::SPAN_ID => add_id(row, "span_id", field)?,
            log_field::OBSERVED_TIME => observed = field.fixed64()?,
            log_field::EVENT_NAME => event = field.text()?,
            _ => (),
        }
    }
    // A time of 0 means that none was given. The fallback is the time at which a collector observed the record; a row
    // with neither gets the time of receipt.
    let nanos = if time == 0 { observed } else { time };
    row.timestamp = (nanos != 0).then_some((nanos / NANOS_PER_MICRO).cast_signed());
    write_severity(severity_number, severity_text, row);
    write_type(event, name_attribute, row);
    // Flattened values come last, so that a plain attribute with the same key keeps its name.
    for (key, any) in nested {
        flatten(key, any, &mut |key, text| row.field(key, text))?;
    }
    Ok(())
}

/// Sets the row's severity from a record's severity number, or else from its severity text. The text is also kept as
/// a field.
#[inline]
fn write_severity(number: i32, text: &str, row: &mut Row<'_>) {
    row.severity = match severity(number) {
        Some(severity) => severity,
        None if text.is_empty() => Severity::default(),
        None => Severity::find(text).unwrap_or_default(),
    };
    if !text.is_empty() {
        row.field("severity_text", text);
    }
}

/// Sets the row's type from a record's `event_name`, or else from its attribute `event.name`. If both are given, the
/// attribute is kept as a field.
#[inline]
fn write_type(event_name: &str, name_attribute: Option<&str>, row: &mut Row<'_>) {
    if event_name.is_empty() {
        row.text(Text::Type, name_attribute.filter(|name| !name.is_empty()).unwrap_or(TYPE));
    } else {
        row.text(Text::Type, event_name);
        if let Some(name) = name_attribute {
            row.field("event.name", name);
        }
    }
}

/// Adds a number as a field, unless the number is 0.
fn add_number(row: &mut Row<'_>, key: &str, value: u64) {
    if value != 0 {
        row.field(key, &value.to_string());
    }
}

/// Adds an id as a field in hexadecimal, unless the id is all zeros.
fn add_id(row: &mut Row<'_>, key: &str, field: Field<'_>) -> Result<(), Malformed> {
    let id = field.bytes()?;
    if id.iter().any(|byte| *byte != 0) {
        row.field(key, &hex(id));
    }
    Ok(())
}

/// Maps an OpenTelemetry severity to syslog, per the appendix of its log data model; `None` if there is none.
fn severity(number: i32) -> Option<Severity> {
    Some(match number {
        1..=8 => Severity::DEBUG,
        9 => Severity::INFORMATIONAL,
        10..=12 => Severity::NOTICE,
        13..=16 => Severity::WARNING,
        17 => Severity::ERROR,
        18 => Severity::CRITICAL,
        19..=20 => Severity::ALERT,
        21..=24 => Severity::EMERGENCY,
        _ => return None,
    })
}

/// Describes each log record as a message, for an operator.
pub(super) fn describe(request: &[u8]) -> Result<Vec<Json>, String> {
    check_copies(otlp::Signal::Logs, request, DESCRIPTION_BYTES_MAX)?;
    let mut values = Vec::new();
    let read = visit_messages(request, |message| {
        values.push(match message {
            Ok((message, timestamp)) => described::message(&message, timestamp),
            Err(bytes) => described::refused(MALFORMED, bytes),
        });
        Some(())
    });
    if read.is_some() { Ok(values) } else { Err(MALFORMED.to_owned()) }
}

/// Calls `visit` for each log record: with the message and its own time, or with the record's bytes if they are
/// malformed. Returns `None` if the request is malformed or its messages would take more than 64 MiB, or as soon as
/// `visit` returns `None`.
pub fn for_each_message(
    request: &[u8],
    visit: impl FnMut(Result<(Message, Option<i64>), &[u8]>) -> Option<()>,
) -> Option<()> {
    check_copies(otlp::Signal::Logs, request, MESSAGES_BYTES_MAX).ok()?;
    visit_messages(request, visit)
}

/// Like [`for_each_message`], without a limit.
fn visit_messages(
    request: &[u8],
    mut visit: impl FnMut(Result<(Message, Option<i64>), &[u8]>) -> Option<()>,
) -> Option<()> {
    let mut rows = MessageRows::default();
    let result = each(request, request_field::RESOURCES, |resource_logs| {
        let resource = Resource::read(resource_logs)?;
        each(resource_logs, resource_group_field::SCOPES, |scope_logs| {
            visit_scope(scope_logs, &resource, &mut rows, &mut visit)
        })
    });
    result.ok()
}

/// Calls `visit` for each log record of one scope, and fails as soon as `visit` returns `None`.
fn visit_scope(
    scope_logs: &[u8],
    resource: &Resource,
    rows: &mut MessageRows,
    visit: &mut impl FnMut(Result<(Message, Option<i64>), &[u8]>) -> Option<()>,
) -> Result<(), Malformed> {
    let shared = Shared::read(resource, scope_logs)?;
    each(scope_logs, scope_group_field::ITEMS, |bytes| {
        let message = to_message(bytes, &shared, rows).map_err(|Malformed| bytes);
        // An error is the only way to stop `each`.
        visit(message).ok_or(Malformed)
    })
}

/// Reads one record as a message with its timestamp, using `rows` as scratch space.
fn to_message(bytes: &[u8], shared: &Shared<'_>, rows: &mut MessageRows) -> Result<(Message, Option<i64>), Malformed> {
    let mut row = rows.begin();
    shared.resource.fill_columns(&mut row);
    fill_row(bytes, &mut row)?;
    for (key, value) in shared.fields() {
        row.field(key, value);
    }
    Ok((row.to_message(0), row.timestamp))
}
