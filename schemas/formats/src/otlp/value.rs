//! OTLP attributes and values, borrowed from the request bytes.
use super::fields::{any_field, pair_field};
use super::proto::{Cursor, Malformed, Value as Field, WIRE_TYPE_BITS, wire_type};
use metlog_model::span::Value;

/// The tags of the two length-delimited fields of a `KeyValue`.
pub(super) const KEY_TAG: u8 = short_tag(pair_field::KEY);
pub(super) const VALUE_TAG: u8 = short_tag(pair_field::VALUE);
/// The tag of a string in an `AnyValue`.
pub(super) const STRING_TAG: u8 = short_tag(any_field::STRING);

/// The one-byte tag of a length-delimited field whose number is below 16.
const fn short_tag(number: u32) -> u8 {
    (number << WIRE_TYPE_BITS) as u8 | wire_type::BYTES as u8
}

/// Parses a `KeyValue` into its key and value.
///
/// # Errors
/// If the bytes are not a valid `KeyValue`.
#[inline(always)]
pub fn attribute(pair: &[u8]) -> Result<(&str, Value<'_>), Malformed> {
    // Fast path: nearly every attribute is a short key and then a short value, each with a one-byte length:
    // `KEY_TAG length key VALUE_TAG length any`. A varint of one byte is below 0x80.
    if let [KEY_TAG, length @ ..0x80, rest @ ..] = pair
        && let Some((key, [VALUE_TAG, length @ ..0x80, any @ ..])) = rest.split_at_checked(usize::from(*length))
        && any.len() == usize::from(*length)
    {
        let value = match any {
            [STRING_TAG, length, text @ ..] if text.len() == usize::from(*length) => {
                Value::Str(Field::Bytes(text).text()?)
            }
            _ => value(any)?,
        };
        return Ok((Field::Bytes(key).text()?, value));
    }
    any_attribute(pair)
}

/// The slow path of [`attribute`], for a `KeyValue` with any layout.
fn any_attribute(pair: &[u8]) -> Result<(&str, Value<'_>), Malformed> {
    let mut key = "";
    let mut value = Value::Missing;
    let mut cursor = Cursor::new(pair);
    while let Some((number, field)) = cursor.next()? {
        match number {
            pair_field::KEY => key = field.text()?,
            pair_field::VALUE => value = self::value(field.bytes()?)?,
            _ => (),
        }
    }
    Ok((key, value))
}

/// Parses an `AnyValue`. If several values are set, the last one wins. Nested contents are not inspected.
///
/// # Errors
/// If the bytes are not a valid `AnyValue`.
#[inline(always)]
pub fn value(any: &[u8]) -> Result<Value<'_>, Malformed> {
    let mut value = Value::Empty;
    let mut cursor = Cursor::new(any);
    while let Some((number, field)) = cursor.next()? {
        value = match number {
            any_field::STRING => Value::Str(field.text()?),
            any_field::BOOL => Value::Bool(field.varint()? != 0),
            any_field::INT => Value::Int(field.varint()?.cast_signed()),
            any_field::DOUBLE => Value::Double(field.double()?),
            any_field::LIST | any_field::MAP if matches!(field, Field::Bytes(_)) => Value::Nested(any),
            any_field::LIST | any_field::MAP => return Err(Malformed),
            any_field::BYTES => Value::Bytes(field.bytes()?),
            _ => value,
        };
    }
    Ok(value)
}
