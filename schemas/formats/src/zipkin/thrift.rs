//! Decodes Zipkin's v1 Thrift. Source: openzipkin/zipkin-api, thrift/zipkinCore.thrift.
use super::span::Endpoint;
use super::v1::{self, Binary, V1Span};
use crate::thrift::{Error, FieldType, Protocol, Result};
use crate::{Decoded, Entry};
use std::borrow::Cow;
use std::net::{Ipv4Addr, Ipv6Addr};

/// Decodes a span list into rows. After a Thrift error the rest of the list is unreadable, so the remaining spans are
/// counted as refused, using the span count that the list claims.
pub fn decode_list<'a, P: Protocol<'a>>(mut reader: P, entry: Entry, out: &mut Decoded) {
    let bytes = reader.rest();
    let len = match reader.list() {
        Ok((FieldType::Struct, len)) => len,
        Ok((_, 0)) => 0,
        Ok(_) => return out.reject(entry, Error::Malformed.reason(), 1, bytes),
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

/// Decodes a single span, as carried by Scribe.
pub(crate) fn decode_one<'a, P: Protocol<'a>>(mut reader: P, entry: Entry, out: &mut Decoded) {
    let bytes = reader.rest();
    match read_span(&mut reader) {
        Ok(span) => v1::write(&span, entry, out, bytes),
        Err(error) => out.reject(entry, error.reason(), 1, bytes),
    }
}

fn text<'a, P: Protocol<'a>>(reader: &mut P) -> Result<Cow<'a, str>> {
    reader.bytes().map(String::from_utf8_lossy)
}

fn read_span<'a, P: Protocol<'a>>(reader: &mut P) -> Result<V1Span<'a>> {
    let mut span = V1Span::default();
    let mut low = 0;
    let mut high = 0;
    let mut last_field_id = 0;
    while let Some((id, kind)) = reader.field(&mut last_field_id)? {
        match (id, kind) {
            (1, FieldType::I64) => low = reader.i64()?,
            (3, FieldType::Bytes) => span.name = text(reader)?,
            (4, FieldType::I64) => span.id = reader.i64()?.to_be_bytes(),
            (5, FieldType::I64) => span.parent_id = reader.i64()?.to_be_bytes(),
            (6, FieldType::List) => read_annotations(reader, &mut span)?,
            (8, FieldType::List) => read_binary(reader, &mut span)?,
            (9, FieldType::Bool) => span.debug = reader.bool()?,
            (10, FieldType::I64) => span.timestamp = u64::try_from(reader.i64()?).unwrap_or(u64::MAX),
            (11, FieldType::I64) => span.duration = u64::try_from(reader.i64()?).unwrap_or(0),
            (12, FieldType::I64) => high = reader.i64()?,
            _ => reader.skip(kind)?,
        }
    }
    span.trace_id = (u128::from(i64::cast_unsigned(high)) << 64 | u128::from(i64::cast_unsigned(low))).to_be_bytes();
    Ok(span)
}

fn read_annotations<'a, P: Protocol<'a>>(reader: &mut P, span: &mut V1Span<'a>) -> Result<()> {
    let (kind, len) = reader.list()?;
    for _ in 0..len {
        if kind != FieldType::Struct {
            reader.skip_element(kind)?;
            continue;
        }
        let mut timestamp = 0;
        let mut value = Cow::Borrowed("");
        let mut endpoint = None;
        let mut last_field_id = 0;
        while let Some((id, kind)) = reader.field(&mut last_field_id)? {
            match (id, kind) {
                (1, FieldType::I64) => timestamp = u64::try_from(reader.i64()?).unwrap_or(0),
                (2, FieldType::Bytes) => value = text(reader)?,
                (3, FieldType::Struct) => endpoint = Some(read_endpoint(reader)?),
                _ => reader.skip(kind)?,
            }
        }
        span.annotations.push((timestamp, value, endpoint));
    }
    Ok(())
}

/// Reads a span's binary annotations, which are its tags and addresses.
fn read_binary<'a, P: Protocol<'a>>(reader: &mut P, span: &mut V1Span<'a>) -> Result<()> {
    let (kind, len) = reader.list()?;
    for _ in 0..len {
        if kind != FieldType::Struct {
            reader.skip_element(kind)?;
            continue;
        }
        let mut key = Cow::Borrowed("");
        let mut value = &b""[..];
        // The default type is 6, a string.
        let mut r#type = 6;
        let mut endpoint = None;
        let mut last_field_id = 0;
        while let Some((id, kind)) = reader.field(&mut last_field_id)? {
            match (id, kind) {
                (1, FieldType::Bytes) => key = text(reader)?,
                (2, FieldType::Bytes) => value = reader.bytes()?,
                (3, FieldType::I32) => r#type = reader.i32()?,
                (4, FieldType::Struct) => endpoint = Some(read_endpoint(reader)?),
                _ => reader.skip(kind)?,
            }
        }
        span.binary.push(Binary { key, value: value_text(r#type, value), endpoint });
    }
    Ok(())
}

/// A binary annotation's value as text. The types are 0 for a bool, 2 to 4 for big-endian integers, and 5 for a double.
/// Any other value is taken as text, or as base64 if it is not UTF-8.
fn value_text(r#type: i32, value: &[u8]) -> Cow<'_, str> {
    // Zipkin's annotation types are 0 for bool, 2 to 4 for integers of 16, 32 and 64 bits, and 5 for double.
    let number = match (r#type, value.len()) {
        (0, 1) => Some((value[0] != 0).to_string()),
        (2, _) => value.try_into().ok().map(|bytes| i16::from_be_bytes(bytes).to_string()),
        (3, _) => value.try_into().ok().map(|bytes| i32::from_be_bytes(bytes).to_string()),
        (4, _) => value.try_into().ok().map(|bytes| i64::from_be_bytes(bytes).to_string()),
        (5, _) => value.try_into().ok().map(|bytes| f64::from_be_bytes(bytes).to_string()),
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
            (1, FieldType::I32) => match reader.i32()? {
                0 => (),
                address => endpoint.ipv4 = Ipv4Addr::from(address.cast_unsigned()).to_string().into(),
            },
            (2, FieldType::I16) => endpoint.port = reader.i16()?.cast_unsigned(),
            (3, FieldType::Bytes) => endpoint.service = text(reader)?,
            (4, FieldType::Bytes) => endpoint.ipv6 = ipv6(reader.bytes()?),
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
