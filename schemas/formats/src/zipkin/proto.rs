//! Decodes Zipkin's v2 protobuf. Source: openzipkin/zipkin-api, zipkin.proto.
//!
//! A `Cursor` yields the number and value of each field of a protobuf message. Rows and counts go to `out`:
//! `out.reject(entry, reason, count, bytes)` counts refused spans, where `entry` is the input's place in the journal
//! and its time of receipt, and `bytes` is the offending input.
use super::span::{Endpoint, Span};
use super::thrift::{ipv4, ipv6};
use crate::cost::{ATTRIBUTE_BYTES, EVENT_BYTES, SPAN_BYTES, Scale};
use crate::otlp::proto::{Cursor, Malformed, Value};
use crate::{Decoded, Entry};
use metlog_model::span::SpanKind;
use std::borrow::Cow;

/// The field of `ListOfSpans`.
mod list_field {
    pub(super) const SPANS: u32 = 1;
}

/// The fields of `Span`.
mod span_field {
    pub(super) const TRACE_ID: u32 = 1;
    pub(crate) const PARENT_ID: u32 = 2;
    pub(super) const ID: u32 = 3;
    pub(crate) const KIND: u32 = 4;
    pub(super) const NAME: u32 = 5;
    pub(super) const TIMESTAMP: u32 = 6;
    pub(super) const DURATION: u32 = 7;
    pub(crate) const LOCAL_ENDPOINT: u32 = 8;
    pub(crate) const REMOTE_ENDPOINT: u32 = 9;
    pub(crate) const ANNOTATIONS: u32 = 10;
    pub(super) const TAGS: u32 = 11;
    pub(super) const DEBUG: u32 = 12;
    pub(super) const SHARED: u32 = 13;
}

/// The fields of `Endpoint`.
mod endpoint_field {
    pub(crate) const SERVICE_NAME: u32 = 1;
    pub(super) const IPV4: u32 = 2;
    pub(crate) const IPV6: u32 = 3;
    pub(super) const PORT: u32 = 4;
}

/// The fields of `Annotation`.
mod annotation_field {
    pub(super) const TIMESTAMP: u32 = 1;
    pub(super) const VALUE: u32 = 2;
}

/// The fields of an entry of the map `tags`.
mod tag_field {
    pub(super) const KEY: u32 = 1;
    pub(super) const VALUE: u32 = 2;
}

/// The reason under which all refusals of invalid protobuf are counted.
const REASON: &str = "zipkin_bad_protobuf";

/// The number of spans in the readable part of a list.
pub(super) fn count(list: &[u8]) -> usize {
    let mut cursor = Cursor::new(list);
    let mut spans = 0;
    while let Ok(Some((field, _))) = cursor.next() {
        if field == list_field::SPANS {
            spans += 1;
        }
    }
    spans
}

/// Weighs a `ListOfSpans`, without its text.
pub(super) fn weigh(list: &[u8], scale: &mut Scale<'_>) {
    let mut spans = Cursor::new(list);
    while let Ok(Some((number, value))) = spans.next() {
        let (list_field::SPANS, Value::Bytes(span)) = (number, value) else { continue };
        let mut annotations = 0;
        let mut tags = 0;
        let mut fields = Cursor::new(span);
        while let Ok(Some((number, _))) = fields.next() {
            annotations += usize::from(number == span_field::ANNOTATIONS);
            tags += usize::from(number == span_field::TAGS);
        }
        scale.add_item(SPAN_BYTES + annotations * EVENT_BYTES + tags * ATTRIBUTE_BYTES, annotations + tags);
    }
}

/// Decodes a `ListOfSpans`. Each span becomes a row or is refused individually; invalid protobuf between spans ends the
/// list.
pub(super) fn decode(list: &[u8], entry: Entry, out: &mut Decoded) {
    let mut cursor = Cursor::new(list);
    loop {
        match cursor.next() {
            Ok(Some((list_field::SPANS, Value::Bytes(bytes)))) => match read_span(bytes) {
                Ok(span) => span.write(entry, out, bytes),
                Err(Malformed) => out.reject(entry, REASON, 1, bytes),
            },
            Ok(Some(_)) => (),
            Ok(None) => return,
            Err(Malformed) => return out.reject(entry, REASON, 1, list),
        }
    }
}

fn read_span(bytes: &[u8]) -> Result<Span<'_>, Malformed> {
    let mut span = Span::default();
    let mut cursor = Cursor::new(bytes);
    while let Some((field, value)) = cursor.next()? {
        match field {
            span_field::TRACE_ID => span.trace_id = value.padded_id()?,
            span_field::PARENT_ID => span.parent_id = value.padded_id()?,
            span_field::ID => span.id = value.padded_id()?,
            span_field::KIND => span.kind = kind(value.varint()?),
            span_field::NAME => span.name = value.lossy_text()?,
            span_field::TIMESTAMP => span.timestamp = value.fixed64()?,
            span_field::DURATION => span.duration = value.varint()?,
            span_field::LOCAL_ENDPOINT => span.local = read_endpoint(value.bytes()?)?,
            span_field::REMOTE_ENDPOINT => span.remote = read_endpoint(value.bytes()?)?,
            span_field::ANNOTATIONS => span.annotations.push(read_annotation(value.bytes()?)?),
            span_field::TAGS => span.tags.push(read_tag(value.bytes()?)?),
            span_field::DEBUG => span.debug = value.varint()? != 0,
            span_field::SHARED => span.shared = value.varint()? != 0,
            _ => (),
        }
    }
    Ok(span)
}

/// Converts a value of the enum `Span.Kind`.
fn kind(number: u64) -> SpanKind {
    match number {
        1 => SpanKind::Client,
        2 => SpanKind::Server,
        3 => SpanKind::Producer,
        4 => SpanKind::Consumer,
        _ => SpanKind::Unspecified,
    }
}

fn read_endpoint(bytes: &[u8]) -> Result<Endpoint<'_>, Malformed> {
    let mut endpoint = Endpoint::default();
    let mut cursor = Cursor::new(bytes);
    while let Some((field, value)) = cursor.next()? {
        match field {
            endpoint_field::SERVICE_NAME => endpoint.service = value.lossy_text()?,
            endpoint_field::IPV4 => endpoint.ipv4 = ipv4(value.bytes()?),
            endpoint_field::IPV6 => endpoint.ipv6 = ipv6(value.bytes()?),
            endpoint_field::PORT => endpoint.port = u16::try_from(value.varint()?).unwrap_or(0),
            _ => (),
        }
    }
    Ok(endpoint)
}

/// Reads an annotation, which is an event in a span: its time in µs since 1970 UTC, and its text.
fn read_annotation(bytes: &[u8]) -> Result<(u64, Cow<'_, str>), Malformed> {
    let mut timestamp = 0;
    let mut label = Cow::Borrowed("");
    let mut cursor = Cursor::new(bytes);
    while let Some((field, value)) = cursor.next()? {
        match field {
            annotation_field::TIMESTAMP => timestamp = value.fixed64()?,
            annotation_field::VALUE => label = value.lossy_text()?,
            _ => (),
        }
    }
    Ok((timestamp, label))
}

fn read_tag(bytes: &[u8]) -> Result<(Cow<'_, str>, Cow<'_, str>), Malformed> {
    let mut key = Cow::Borrowed("");
    let mut tag_value = Cow::Borrowed("");
    let mut cursor = Cursor::new(bytes);
    while let Some((field, value)) = cursor.next()? {
        match field {
            tag_field::KEY => key = value.lossy_text()?,
            tag_field::VALUE => tag_value = value.lossy_text()?,
            _ => (),
        }
    }
    Ok((key, tag_value))
}
