//! Decodes the spans of an OTLP request into rows of `spans`.
//!
//! A request nests resources, scopes and spans. The setters of a row return the row for chaining, and `_ =` discards
//! that result. A `Set` is the builder of the resource or the scope that the following rows share.
//!
//! `entry` holds the request's place in its journal record and its time of receipt. `out` collects the rows, and counts
//! each span as accepted or refused. `each(message, number, visit)` calls `visit` with every value of one protobuf
//! field.
//!
//! The rows keep enough to rebuild the request: `absent` records that a resource or scope was left out, and `present`
//! records that an empty part, such as a status, was sent.
use super::super::otlp::fields::{
    event_field, link_field, request_field, resource_field, resource_group_field, scope_field, scope_group_field,
    span_field, status_field,
};
use super::super::otlp::proto::{Cursor, Malformed, Value as Field};
use super::super::otlp::{self, each, value};
use super::super::{Decoded, Entry};
use metlog_model::span::{Set, SpanRow, SpanRows, presence};
use prost::Message as _;
use serde_json::Value as Json;

/// The value of the `source` column.
const SOURCE: &str = "otlp";
/// The refusal reason for items with invalid protobuf.
const MALFORMED: &str = "otlp_malformed";

/// The reason under which a refused span is counted.
type Refused = &'static str;

/// Adds the spans of a request.
pub(super) fn decode(request: &[u8], entry: Entry, out: &mut Decoded) {
    let walked = each(request, request_field::RESOURCES, |resource_spans| {
        if let Err(Malformed) = decode_resource(resource_spans, entry, out) {
            // An error means that none of this resource's spans was accepted, so all of them are rejected.
            let spans = otlp::count_in(otlp::Signal::Traces, resource_spans).unwrap_or(1);
            out.reject(entry, MALFORMED, spans, resource_spans);
        }
        Ok(())
    });
    if walked.is_err() {
        out.reject(entry, MALFORMED, 1, request);
    }
}

/// Adds the spans of a `ResourceSpans`.
fn decode_resource(resource_spans: &[u8], entry: Entry, out: &mut Decoded) -> Result<(), Malformed> {
    let (encoded, schema_url) =
        read_head(resource_spans, resource_group_field::RESOURCE, resource_group_field::SCHEMA_URL)?;
    // The attributes are validated before the first span is accepted, so that a bad resource rejects all its spans.
    if let Some(resource) = encoded {
        validate_attributes(resource)?;
    }
    let mut set = out.rows.of::<SpanRows>().resource(SOURCE);
    set.schema_url(schema_url);
    match encoded {
        None => _ = set.absent(),
        Some(resource) => read_resource(resource, &mut set)?,
    }
    let mut scopes = Cursor::new(resource_spans);
    while let Some((number, field)) = scopes.next()? {
        if let (resource_group_field::SCOPES, Field::Bytes(scope_spans)) = (number, field)
            && let Err(Malformed) = decode_scope(scope_spans, entry, out)
        {
            out.reject(entry, MALFORMED, otlp::count_readable(scope_spans), scope_spans);
        }
    }
    Ok(())
}

/// Reads what a group of spans says about itself: its encoded resource or scope, if any, and its schema's URL.
fn read_head(group: &[u8], owner_field: u32, schema_url_field: u32) -> Result<(Option<&[u8]>, &str), Malformed> {
    let mut encoded = None;
    let mut schema_url = "";
    let mut cursor = Cursor::new(group);
    while let Some((number, field)) = cursor.next()? {
        if number == owner_field {
            encoded = Some(field.bytes()?);
        } else if number == schema_url_field {
            schema_url = field.text()?;
        }
    }
    Ok((encoded, schema_url))
}

fn validate_attributes(resource: &[u8]) -> Result<(), Malformed> {
    each(resource, resource_field::ATTRIBUTES, |pair| value::attribute(pair).map(drop))
}

fn read_resource(resource: &[u8], set: &mut Set<'_>) -> Result<(), Malformed> {
    let mut cursor = Cursor::new(resource);
    while let Some((number, field)) = cursor.next()? {
        match number {
            resource_field::ATTRIBUTES => {
                let (key, value) = value::attribute(field.bytes()?)?;
                set.attribute(key, value);
            }
            resource_field::DROPPED_ATTRIBUTES => _ = set.dropped_attributes(field.varint()? as u32),
            _ => (),
        }
    }
    Ok(())
}

/// Adds the spans of a `ScopeSpans`.
fn decode_scope(scope_spans: &[u8], entry: Entry, out: &mut Decoded) -> Result<(), Malformed> {
    let (encoded, schema_url) = read_head(scope_spans, scope_group_field::SCOPE, scope_group_field::SCHEMA_URL)?;
    let mut set = out.rows.of::<SpanRows>().scope();
    set.schema_url(schema_url);
    match encoded {
        None => _ = set.absent(),
        Some(scope) => read_scope(scope, &mut set)?,
    }
    let mut spans = Cursor::new(scope_spans);
    let mut accepted = 0;
    let rows = out.rows.of::<SpanRows>();
    // Refusals wait here while `rows` borrows `out`.
    let mut refused = Vec::new();
    while let Some((number, field)) = spans.next()? {
        if let (scope_group_field::ITEMS, Field::Bytes(bytes)) = (number, field) {
            match decode_span(bytes, entry.received_at, rows) {
                Ok(()) => accepted += 1,
                Err(reason) => refused.push((reason, bytes)),
            }
        }
    }
    out.counts.received += accepted;
    out.counts.facts += accepted;
    for (reason, bytes) in refused {
        out.reject(entry, reason, 1, bytes);
    }
    Ok(())
}

fn read_scope(scope: &[u8], set: &mut Set<'_>) -> Result<(), Malformed> {
    let mut cursor = Cursor::new(scope);
    while let Some((number, field)) = cursor.next()? {
        match number {
            scope_field::NAME => _ = set.name(field.text()?),
            scope_field::VERSION => _ = set.version(field.text()?),
            scope_field::ATTRIBUTES => {
                let (key, value) = value::attribute(field.bytes()?)?;
                set.attribute(key, value);
            }
            scope_field::DROPPED_ATTRIBUTES => _ = set.dropped_attributes(field.varint()? as u32),
            _ => (),
        }
    }
    Ok(())
}

/// Adds a span.
fn decode_span(bytes: &[u8], received_at: i64, rows: &mut SpanRows) -> Result<(), Refused> {
    let mut row = rows.begin();
    let mut cursor = Cursor::new(bytes);
    while let Some((number, field)) = cursor.next()? {
        match number {
            span_field::TRACE_ID => _ = row.trace_id(id(field, "no_trace_id", "bad_trace_id")?),
            span_field::SPAN_ID => _ = row.span_id(id(field, "no_span_id", "bad_span_id")?),
            span_field::TRACE_STATE => _ = row.trace_state(field.text()?),
            span_field::PARENT_SPAN_ID => read_parent(field, &mut row)?,
            span_field::NAME => _ = row.name(field.text()?),
            span_field::KIND => _ = row.kind_number(field.varint()? as i32),
            span_field::START => _ = row.start(field.fixed64()?),
            span_field::END => _ = row.end(field.fixed64()?),
            span_field::ATTRIBUTES => {
                let (key, value) = value::attribute(field.bytes()?)?;
                row.attribute(key, value);
            }
            span_field::DROPPED_ATTRIBUTES => _ = row.dropped_attributes(field.varint()? as u32),
            span_field::EVENTS => read_event(field.bytes()?, &mut row)?,
            span_field::DROPPED_EVENTS => _ = row.dropped_events(field.varint()? as u32),
            span_field::LINKS => read_link(field.bytes()?, &mut row)?,
            span_field::DROPPED_LINKS => _ = row.dropped_links(field.varint()? as u32),
            span_field::STATUS => read_status(field.bytes()?, &mut row)?,
            span_field::FLAGS => _ = row.flags(field.fixed32()?),
            _ => (),
        }
    }
    row.commit(received_at).map_err(|refusal| refusal.reason())
}

/// Reads an id of exactly `N` bytes. An empty id is refused as `absent`, and any other length as `wrong`.
fn id<const N: usize>(field: Field<'_>, absent: Refused, wrong: Refused) -> Result<[u8; N], Refused> {
    let bytes = field.bytes()?;
    bytes.try_into().map_err(|_| if bytes.is_empty() { absent } else { wrong })
}

/// Reads a parent's id, which is empty for a root span.
fn read_parent(field: Field<'_>, row: &mut SpanRow<'_>) -> Result<(), Refused> {
    let bytes = field.bytes()?;
    if bytes.is_empty() {
        return Ok(());
    }
    let id: [u8; 8] = bytes.try_into().map_err(|_| "bad_parent_span_id")?;
    if id == [0; 8] {
        // The row remembers that the sender wrote a parent id of zeros, as opposed to no parent id.
        row.present(presence::ZERO_PARENT);
    }
    row.parent_span_id(id);
    Ok(())
}

fn read_status(bytes: &[u8], row: &mut SpanRow<'_>) -> Result<(), Malformed> {
    let mut message = "";
    let mut code = 0;
    let mut cursor = Cursor::new(bytes);
    while let Some((number, field)) = cursor.next()? {
        match number {
            status_field::MESSAGE => message = field.text()?,
            status_field::CODE => code = field.varint()? as i32,
            _ => (),
        }
    }
    row.present(presence::STATUS);
    row.status_number(code, message);
    Ok(())
}

/// Adds an event to the row. The attributes take a second pass, because the row needs the event before its attributes,
/// and protobuf fields may come in any order.
fn read_event(bytes: &[u8], row: &mut SpanRow<'_>) -> Result<(), Malformed> {
    let mut time = 0;
    let mut name = "";
    let mut dropped = 0;
    let mut cursor = Cursor::new(bytes);
    while let Some((number, field)) = cursor.next()? {
        match number {
            event_field::TIME => time = field.fixed64()?,
            event_field::NAME => name = field.text()?,
            event_field::DROPPED_ATTRIBUTES => dropped = field.varint()? as u32,
            _ => (),
        }
    }
    row.event(time, name, dropped);
    each(bytes, event_field::ATTRIBUTES, |pair| {
        let (key, value) = value::attribute(pair)?;
        row.event_attribute(key, value);
        Ok(())
    })
}

/// Adds a link to the row, and then the link's attributes in a second pass.
fn read_link(bytes: &[u8], row: &mut SpanRow<'_>) -> Result<(), Malformed> {
    let mut trace_id = &b""[..];
    let mut span_id = &b""[..];
    let mut state = "";
    let mut flags = 0;
    let mut dropped = 0;
    let mut cursor = Cursor::new(bytes);
    while let Some((number, field)) = cursor.next()? {
        match number {
            link_field::TRACE_ID => trace_id = field.bytes()?,
            link_field::SPAN_ID => span_id = field.bytes()?,
            link_field::TRACE_STATE => state = field.text()?,
            link_field::DROPPED_ATTRIBUTES => dropped = field.varint()? as u32,
            link_field::FLAGS => flags = field.fixed32()?,
            _ => (),
        }
    }
    row.link(trace_id, span_id, state, flags, dropped);
    each(bytes, link_field::ATTRIBUTES, |pair| {
        let (key, value) = value::attribute(pair)?;
        row.link_attribute(key, value);
        Ok(())
    })
}

/// Each span as OTLP JSON, with its resource and scope.
pub(super) fn describe(request: &[u8]) -> Result<Vec<Json>, String> {
    let data =
        metlog_model::span::proto::TracesData::decode(request).map_err(|error| format!("{MALFORMED}: {error}"))?;
    Ok(vec![metlog_model::span::json::traces(&data)])
}
