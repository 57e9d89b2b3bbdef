//! Decodes Zipkin's v2 protobuf. Source: openzipkin/zipkin-api, zipkin.proto.
use super::span::{Endpoint, Span, id_of_bytes};
use super::thrift::{ipv4, ipv6};
use crate::otlp::proto::{Cursor, Malformed, Value};
use crate::{Decoded, Entry};
use metlog_model::span::SpanKind;
use std::borrow::Cow;

const REASON: &str = "zipkin_bad_protobuf";

/// The number of spans in the readable part of a list.
pub(super) fn count(list: &[u8]) -> usize {
    let mut cursor = Cursor::new(list);
    std::iter::from_fn(|| cursor.next().ok().flatten()).filter(|(field, _)| *field == 1).count()
}

/// Decodes a `ListOfSpans`. Each span becomes a row or is refused individually; invalid protobuf between spans ends the
/// list.
pub(super) fn decode(list: &[u8], entry: Entry, out: &mut Decoded) {
    let mut cursor = Cursor::new(list);
    loop {
        match cursor.next() {
            Ok(Some((1, Value::Bytes(bytes)))) => match read_span(bytes) {
                Ok(span) => span.write(entry, out, bytes),
                Err(Malformed) => out.reject(entry, REASON, 1, bytes),
            },
            Ok(Some(_)) => (),
            Ok(None) => return,
            Err(Malformed) => return out.reject(entry, REASON, 1, list),
        }
    }
}

fn text(value: Value<'_>) -> Result<Cow<'_, str>, Malformed> {
    value.bytes().map(String::from_utf8_lossy)
}

fn read_span(bytes: &[u8]) -> Result<Span<'_>, Malformed> {
    let mut span = Span::default();
    let mut cursor = Cursor::new(bytes);
    while let Some((field, value)) = cursor.next()? {
        match field {
            1 => span.trace_id = id_of_bytes(value.bytes()?).ok_or(Malformed)?,
            2 => span.parent_id = id_of_bytes(value.bytes()?).ok_or(Malformed)?,
            3 => span.id = id_of_bytes(value.bytes()?).ok_or(Malformed)?,
            4 => span.kind = kind(value.varint()?),
            5 => span.name = text(value)?,
            6 => span.timestamp = value.fixed64()?,
            7 => span.duration = value.varint()?,
            8 => span.local = read_endpoint(value.bytes()?)?,
            9 => span.remote = read_endpoint(value.bytes()?)?,
            10 => span.annotations.push(read_annotation(value.bytes()?)?),
            11 => span.tags.push(read_tag(value.bytes()?)?),
            12 => span.debug = value.varint()? != 0,
            13 => span.shared = value.varint()? != 0,
            _ => (),
        }
    }
    Ok(span)
}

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
            1 => endpoint.service = text(value)?,
            2 => endpoint.ipv4 = ipv4(value.bytes()?),
            3 => endpoint.ipv6 = ipv6(value.bytes()?),
            4 => endpoint.port = u16::try_from(value.varint()?).unwrap_or(0),
            _ => (),
        }
    }
    Ok(endpoint)
}

fn read_annotation(bytes: &[u8]) -> Result<(u64, Cow<'_, str>), Malformed> {
    let mut timestamp = 0;
    let mut label = Cow::Borrowed("");
    let mut cursor = Cursor::new(bytes);
    while let Some((field, value)) = cursor.next()? {
        match field {
            1 => timestamp = value.fixed64()?,
            2 => label = text(value)?,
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
            1 => key = text(value)?,
            2 => tag_value = text(value)?,
            _ => (),
        }
    }
    Ok((key, tag_value))
}
