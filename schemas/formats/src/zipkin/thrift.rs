//! Decodes Zipkin's v1 Thrift. Source: openzipkin/zipkin-api, thrift/zipkinCore.thrift.
//!
//! Each span is read into a `V1Span`, which `v1::write` converts to rows. A `Protocol` is a reader of Thrift's binary
//! or compact encoding. A field with an unknown id or an unexpected type is skipped.
//!
//! Rows and counts go to `out`: `out.reject(entry, reason, count, bytes)` counts refused spans, where `entry` is the
//! input's place in the journal and its time of receipt, and `bytes` is the offending input.
use super::span::Endpoint;
use super::v1::{self, Annotation, BinaryAnnotation, V1Span};
use crate::thrift::{FieldType, Protocol, Result, strict_struct_list, struct_list, text};
use crate::{Decoded, Entry};
use std::borrow::Cow;
use std::net::{Ipv4Addr, Ipv6Addr};

/// The fields of `Span`.
mod span_field {
    pub(crate) const TRACE_ID_LOW: i16 = 1;
    pub(super) const NAME: i16 = 3;
    pub(super) const ID: i16 = 4;
    pub(crate) const PARENT_ID: i16 = 5;
    pub(crate) const ANNOTATIONS: i16 = 6;
    pub(crate) const BINARY_ANNOTATIONS: i16 = 8;
    pub(super) const DEBUG: i16 = 9;
    pub(super) const TIMESTAMP: i16 = 10;
    pub(super) const DURATION: i16 = 11;
    pub(crate) const TRACE_ID_HIGH: i16 = 12;
}

/// The fields of `Annotation`.
mod annotation_field {
    pub(super) const TIMESTAMP: i16 = 1;
    pub(super) const VALUE: i16 = 2;
    pub(crate) const ENDPOINT: i16 = 3;
}

/// The fields of `BinaryAnnotation`.
mod binary_field {
    pub(super) const KEY: i16 = 1;
    pub(super) const VALUE: i16 = 2;
    pub(super) const TYPE: i16 = 3;
    pub(crate) const ENDPOINT: i16 = 4;
}

/// The fields of `Endpoint`.
mod endpoint_field {
    pub(super) const IPV4: i16 = 1;
    pub(super) const PORT: i16 = 2;
    pub(crate) const SERVICE_NAME: i16 = 3;
    pub(crate) const IPV6: i16 = 4;
}

/// The values of the enum `AnnotationType`.
mod value_type {
    pub(crate) const BOOL: i32 = 0;
    pub(super) const I16: i32 = 2;
    pub(super) const I32: i32 = 3;
    pub(super) const I64: i32 = 4;
    pub(super) const DOUBLE: i32 = 5;
    pub(super) const STRING: i32 = 6;
}

/// Decodes a span list into rows. After a Thrift error the rest of the list is unreadable, so the remaining spans are
/// counted as refused, using the span count that the list claims.
pub(crate) fn decode_list<'a, P: Protocol<'a>>(mut reader: P, entry: Entry, out: &mut Decoded) {
    let bytes = reader.rest();
    let len = match strict_struct_list(&mut reader) {
        Ok(len) => len,
        Err(error) => return out.reject(entry, error.reason(), 1, bytes),
    };
    for index in 0..len {
        let start = reader.rest();
        match read_span(&mut reader) {
            Ok(span) => v1::write(&span, entry, out, start),
            Err(error) => return out.reject(entry, error.reason(), (len - index) as u64, start),
        }
    }
}

/// Decodes a single span that is not in a list, as the log transport Scribe carries it.
pub(crate) fn decode_one<'a, P: Protocol<'a>>(mut reader: P, entry: Entry, out: &mut Decoded) {
    let bytes = reader.rest();
    match read_span(&mut reader) {
        Ok(span) => v1::write(&span, entry, out, bytes),
        Err(error) => out.reject(entry, error.reason(), 1, bytes),
    }
}

fn read_span<'a, P: Protocol<'a>>(reader: &mut P) -> Result<V1Span<'a>> {
    let mut span = V1Span::default();
    let mut trace_low = 0;
    let mut trace_high = 0;
    let mut last_field_id = 0;
    while let Some((id, kind)) = reader.field(&mut last_field_id)? {
        match (id, kind) {
            (span_field::TRACE_ID_LOW, FieldType::I64) => trace_low = reader.i64()?.cast_unsigned(),
            (span_field::NAME, FieldType::Bytes) => span.name = text(reader)?,
            (span_field::ID, FieldType::I64) => span.id = reader.i64()?.to_be_bytes(),
            (span_field::PARENT_ID, FieldType::I64) => span.parent_id = reader.i64()?.to_be_bytes(),
            (span_field::ANNOTATIONS, FieldType::List) => read_annotations(reader, &mut span)?,
            (span_field::BINARY_ANNOTATIONS, FieldType::List) => read_binary(reader, &mut span)?,
            (span_field::DEBUG, FieldType::Bool) => span.debug = reader.bool()?,
            (span_field::TIMESTAMP, FieldType::I64) => {
                // A negative time becomes `u64::MAX`, which is later refused as out of range.
                span.timestamp = u64::try_from(reader.i64()?).unwrap_or(u64::MAX)
            }
            (span_field::DURATION, FieldType::I64) => span.duration = u64::try_from(reader.i64()?).unwrap_or(0),
            (span_field::TRACE_ID_HIGH, FieldType::I64) => trace_high = reader.i64()?.cast_unsigned(),
            _ => reader.skip(kind)?,
        }
    }
    span.trace_id = (u128::from(trace_high) << 64 | u128::from(trace_low)).to_be_bytes();
    Ok(span)
}

/// Reads a span's annotations, which are its timed events.
fn read_annotations<'a, P: Protocol<'a>>(reader: &mut P, span: &mut V1Span<'a>) -> Result<()> {
    for _ in 0..struct_list(reader)? {
        let mut timestamp = 0;
        let mut value = Cow::Borrowed("");
        let mut endpoint = None;
        let mut last_field_id = 0;
        while let Some((id, kind)) = reader.field(&mut last_field_id)? {
            match (id, kind) {
                (annotation_field::TIMESTAMP, FieldType::I64) => timestamp = u64::try_from(reader.i64()?).unwrap_or(0),
                (annotation_field::VALUE, FieldType::Bytes) => value = text(reader)?,
                (annotation_field::ENDPOINT, FieldType::Struct) => endpoint = Some(read_endpoint(reader)?),
                _ => reader.skip(kind)?,
            }
        }
        span.annotations.push(Annotation { timestamp, value, endpoint });
    }
    Ok(())
}

/// Reads a span's binary annotations, which are its tags and addresses.
fn read_binary<'a, P: Protocol<'a>>(reader: &mut P, span: &mut V1Span<'a>) -> Result<()> {
    for _ in 0..struct_list(reader)? {
        let mut key = Cow::Borrowed("");
        let mut value = &b""[..];
        let mut r#type = value_type::STRING;
        let mut endpoint = None;
        let mut last_field_id = 0;
        while let Some((id, kind)) = reader.field(&mut last_field_id)? {
            match (id, kind) {
                (binary_field::KEY, FieldType::Bytes) => key = text(reader)?,
                (binary_field::VALUE, FieldType::Bytes) => value = reader.bytes()?,
                (binary_field::TYPE, FieldType::I32) => r#type = reader.i32()?,
                (binary_field::ENDPOINT, FieldType::Struct) => endpoint = Some(read_endpoint(reader)?),
                _ => reader.skip(kind)?,
            }
        }
        span.binary_annotations.push(BinaryAnnotation { key, value: value_text(r#type, value), endpoint });
    }
    Ok(())
}

/// A binary annotation's value as text. Numbers are big-endian. A value that is neither a bool nor a number is taken
/// as text, or as base64 if it is not UTF-8.
fn value_text(r#type: i32, value: &[u8]) -> Cow<'_, str> {
    // `try_into` fails if the value's length does not fit the type.
    let number = match (r#type, value.len()) {
        (value_type::BOOL, 1) => Some((value[0] != 0).to_string()),
        (value_type::I16, _) => value.try_into().ok().map(|bytes| i16::from_be_bytes(bytes).to_string()),
        (value_type::I32, _) => value.try_into().ok().map(|bytes| i32::from_be_bytes(bytes).to_string()),
        (value_type::I64, _) => value.try_into().ok().map(|bytes| i64::from_be_bytes(bytes).to_string()),
        (value_type::DOUBLE, _) => value.try_into().ok().map(|bytes| f64::from_be_bytes(bytes).to_string()),
        _ => None,
    };
    match (number, std::str::from_utf8(value)) {
        (Some(number), _) => number.into(),
        (None, Ok(text)) => text.into(),
        (None, Err(_)) => metlog_model::span::base64(value).into(),
    }
}

fn read_endpoint<'a, P: Protocol<'a>>(reader: &mut P) -> Result<Endpoint<'a>> {
    let mut endpoint = Endpoint::default();
    let mut last_field_id = 0;
    while let Some((id, kind)) = reader.field(&mut last_field_id)? {
        match (id, kind) {
            (endpoint_field::IPV4, FieldType::I32) => match reader.i32()? {
                0 => (),
                address => endpoint.ipv4 = Ipv4Addr::from(address.cast_unsigned()).to_string().into(),
            },
            (endpoint_field::PORT, FieldType::I16) => endpoint.port = reader.i16()?.cast_unsigned(),
            (endpoint_field::SERVICE_NAME, FieldType::Bytes) => endpoint.service = text(reader)?,
            (endpoint_field::IPV6, FieldType::Bytes) => endpoint.ipv6 = ipv6(reader.bytes()?),
            _ => reader.skip(kind)?,
        }
    }
    Ok(endpoint)
}

/// A 16-byte address as text; empty for anything else.
pub(super) fn ipv6(bytes: &[u8]) -> Cow<'static, str> {
    let address = <[u8; 16]>::try_from(bytes).map(|bytes| Ipv6Addr::from(bytes).to_string());
    address.unwrap_or_default().into()
}

/// A 4-byte address as text; empty for anything else.
pub(super) fn ipv4(bytes: &[u8]) -> Cow<'static, str> {
    let address = <[u8; 4]>::try_from(bytes).map(|bytes| Ipv4Addr::from(bytes).to_string());
    address.unwrap_or_default().into()
}
