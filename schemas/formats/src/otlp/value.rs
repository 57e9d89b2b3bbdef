//! OTLP attributes and values, borrowed from the request bytes.
use super::proto::{Cursor, Malformed, Value as Field};
use metlog_model::span::Value;

/// The tags of the two length-delimited fields of a `KeyValue`.
const KEY_TAG: u8 = 1 << 3 | 2;
const VALUE_TAG: u8 = 2 << 3 | 2;
/// The tag of a string in an `AnyValue`.
const STRING_TAG: u8 = 1 << 3 | 2;

/// Parses a `KeyValue` into its key and value.
///
/// # Errors
/// If the bytes are not a valid `KeyValue`.
#[inline(always)]
pub fn attribute(pair: &[u8]) -> Result<(&str, Value<'_>), Malformed> {
    // Fast path: nearly every attribute is a short key and then a short value, each with a one-byte length.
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
            1 => key = field.text()?,
            2 => value = self::value(field.bytes()?)?,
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
            1 => Value::Str(field.text()?),
            2 => Value::Bool(field.varint()? != 0),
            3 => Value::Int(field.varint()?.cast_signed()),
            4 => Value::Double(field.double()?),
            5 | 6 if matches!(field, Field::Bytes(_)) => Value::Nested(any),
            5 | 6 => return Err(Malformed),
            7 => Value::Bytes(field.bytes()?),
            _ => value,
        };
    }
    Ok(value)
}
