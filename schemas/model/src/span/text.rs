//! The text form of values, as stored in attribute maps and compared by search.
//!
//! ```text
//! string   /a          as it is, without quotes
//! number   2, 0.5      also NaN, Infinity and -Infinity
//! bool     true
//! bytes    AQI=        base64
//! nested   [1,"a"]     compact JSON
//! ```
//!
//! A nested value arrives as an encoded `AnyValue`. The second half of this file converts those bytes straight to JSON,
//! and thereby validates them.
use super::{NESTING_MAX, Value};
use crate::wire::varint;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, NO_PAD, STANDARD};
use base64::{Engine as _, alphabet};
use std::io::Write as _;

/// The protobuf fields of `AnyValue`.
mod any_field {
    pub(super) const STRING: u64 = 1;
    pub(super) const BOOL: u64 = 2;
    pub(super) const INT: u64 = 3;
    pub(super) const DOUBLE: u64 = 4;
    pub(super) const LIST: u64 = 5;
    pub(super) const MAP: u64 = 6;
    pub(super) const BYTES: u64 = 7;
}

/// The protobuf field of `ArrayValue` and of `KeyValueList`.
mod list_field {
    pub(super) const VALUES: u64 = 1;
}

/// The protobuf fields of `KeyValue`.
mod pair_field {
    pub(super) const KEY: u64 = 1;
    pub(super) const VALUE: u64 = 2;
}

/// Appends bytes as base64, with padding.
fn write_base64(bytes: &[u8], to: &mut Vec<u8>) {
    to.extend_from_slice(base64(bytes).as_bytes());
}

/// Bytes as base64, with padding.
pub fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Decodes base64 in the standard or the URL-safe alphabet, padded or not.
pub fn unbase64(text: &str) -> Option<Vec<u8>> {
    const LENIENT: GeneralPurposeConfig = NO_PAD.with_decode_allow_trailing_bits(true);
    const DECODERS: [GeneralPurpose; 2] =
        [GeneralPurpose::new(&alphabet::STANDARD, LENIENT), GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT)];
    DECODERS.iter().find_map(|decoder| decoder.decode(text.trim_end_matches('=')).ok())
}

/// Appends a value as stored in attribute maps. `None` for an invalid nested value.
pub(super) fn write_value(value: Value<'_>, to: &mut Vec<u8>) -> Option<()> {
    match value {
        Value::Str(text) => to.extend_from_slice(text.as_bytes()),
        Value::Int(number) => write_int(number, to),
        Value::Bool(value) => to.extend_from_slice(if value { b"true" } else { b"false" }),
        Value::Double(number) => write_double(number, to),
        Value::Bytes(bytes) => write_base64(bytes, to),
        Value::Nested(bytes) => {
            let start = to.len();
            if write_any(bytes, 1, to).is_none() {
                to.truncate(start);
                return None;
            }
        }
        Value::Empty | Value::Missing => (),
    }
    Some(())
}

/// Appends an integer.
#[inline]
pub(super) fn write_int(number: i64, to: &mut Vec<u8>) {
    // The digits are written from the end of a buffer that fits any `u64`.
    let mut digits = [0_u8; 20];
    let mut rest = number.unsigned_abs();
    let mut at = digits.len();
    loop {
        at -= 1;
        digits[at] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if number < 0 {
        to.push(b'-');
    }
    crate::wire::short::append(to, &digits[at..]);
}

/// Appends a number as JSON and OpenTelemetry write it: the shortest form that round-trips, with an exponent if it is
/// very small or large.
pub(super) fn write_double(number: f64, to: &mut Vec<u8>) {
    let size = number.abs();
    // Writing to a vector cannot fail.
    let _ = if number.is_nan() {
        to.write_all(b"NaN")
    } else if number.is_infinite() {
        to.write_all(if number > 0.0 { b"Infinity" } else { b"-Infinity" })
    } else if size == 0.0 || (1e-6..1e21).contains(&size) {
        write!(to, "{number}")
    } else {
        write!(to, "{number:e}")
    };
}

/// Parses the output of [`write_double`].
pub(super) fn double(text: &str) -> Option<f64> {
    // Rust reads `NaN`, `Infinity` and `-Infinity` too.
    text.parse().ok()
}

/// True if the number's text form round-trips bit for bit. Only a NaN with unusual bits does not.
pub(super) fn is_exact(number: f64) -> bool {
    !number.is_nan() || number.to_bits() == f64::NAN.to_bits()
}

/// Appends text as a JSON string.
fn write_string(text: &str, to: &mut Vec<u8>) {
    to.push(b'"');
    for byte in text.bytes() {
        match byte {
            b'"' | b'\\' => to.extend_from_slice(&[b'\\', byte]),
            b'\n' => to.extend_from_slice(b"\\n"),
            b'\r' => to.extend_from_slice(b"\\r"),
            b'\t' => to.extend_from_slice(b"\\t"),
            0..0x20 => {
                let _ = write!(to, "\\u{byte:04x}");
            }
            _ => to.push(byte),
        }
    }
    to.push(b'"');
}

/// A field of a protobuf message.
enum Field<'a> {
    Varint(u64),
    Fixed64(u64),
    Bytes(&'a [u8]),
    /// A four-byte value, which `AnyValue` does not use.
    Other,
}

/// Takes the next field's number and value off the front. `None` for invalid protobuf.
fn field<'a>(bytes: &mut &'a [u8]) -> Option<(u64, Field<'a>)> {
    let tag = varint::take(bytes)?;
    // The tag's low 3 bits are the wire type: varint, 8 bytes, length-delimited or 4 bytes. The rest is the number.
    let field = match tag & 7 {
        0 => Field::Varint(varint::take(bytes)?),
        1 => Field::Fixed64(u64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?)),
        2 => {
            let length = usize::try_from(varint::take(bytes)?).ok()?;
            Field::Bytes(bytes.split_off(..length)?)
        }
        5 => {
            bytes.split_off(..4)?;
            Field::Other
        }
        _ => return None,
    };
    let number = tag >> 3;
    // Protobuf has no field with the number 0.
    if number == 0 { None } else { Some((number, field)) }
}

/// Appends an `AnyValue` as compact JSON. Bytes become base64, and numbers that JSON cannot represent become strings.
/// `depth` is the value's nesting depth, starting at 1.
///
/// Returns `None` if the bytes are not an `AnyValue` or are nested too deeply. The caller must then discard the output.
pub(super) fn write_any(mut bytes: &[u8], depth: usize, to: &mut Vec<u8>) -> Option<()> {
    if depth > NESTING_MAX {
        return None;
    }
    let start = to.len();
    // An `AnyValue` without a value is `null`. The loop replaces this text if it finds a value.
    to.extend_from_slice(b"null");
    while !bytes.is_empty() {
        let (number, value) = field(&mut bytes)?;
        if !(any_field::STRING..=any_field::BYTES).contains(&number) {
            continue;
        }
        // If a protobuf `oneof` is set several times, the last value wins.
        to.truncate(start);
        match (number, value) {
            (any_field::STRING, Field::Bytes(text)) => write_string(std::str::from_utf8(text).ok()?, to),
            (any_field::BOOL, Field::Varint(value)) => {
                to.extend_from_slice(if value == 0 { b"false" } else { b"true" })
            }
            (any_field::INT, Field::Varint(value)) => write_int(value.cast_signed(), to),
            (any_field::DOUBLE, Field::Fixed64(bits)) => write_json_double(f64::from_bits(bits), to),
            (any_field::LIST, Field::Bytes(items)) => write_items(items, depth, to)?,
            (any_field::MAP, Field::Bytes(pairs)) => write_pairs(pairs, depth, to)?,
            (any_field::BYTES, Field::Bytes(bytes)) => {
                to.push(b'"');
                write_base64(bytes, to);
                to.push(b'"');
            }
            _ => return None,
        }
    }
    Some(())
}

/// Appends a number as JSON. NaN and the infinities are quoted, because JSON has no such numbers.
fn write_json_double(number: f64, to: &mut Vec<u8>) {
    if number.is_finite() {
        return write_double(number, to);
    }
    to.push(b'"');
    write_double(number, to);
    to.push(b'"');
}

/// Appends an `ArrayValue` as a JSON array.
fn write_items(mut items: &[u8], depth: usize, to: &mut Vec<u8>) -> Option<()> {
    to.push(b'[');
    let mut is_first = true;
    while !items.is_empty() {
        if let (list_field::VALUES, Field::Bytes(item)) = field(&mut items)? {
            if !is_first {
                to.push(b',');
            }
            is_first = false;
            write_any(item, depth + 1, to)?;
        }
    }
    to.push(b']');
    Some(())
}

/// Appends a `KeyValueList` as a JSON object.
fn write_pairs(mut pairs: &[u8], depth: usize, to: &mut Vec<u8>) -> Option<()> {
    to.push(b'{');
    let mut is_first = true;
    while !pairs.is_empty() {
        let (list_field::VALUES, Field::Bytes(mut pair)) = field(&mut pairs)? else { continue };
        if !is_first {
            to.push(b',');
        }
        is_first = false;
        let mut key: &[u8] = b"";
        let mut value: &[u8] = b"";
        while !pair.is_empty() {
            match field(&mut pair)? {
                (pair_field::KEY, Field::Bytes(bytes)) => key = bytes,
                (pair_field::VALUE, Field::Bytes(bytes)) => value = bytes,
                _ => (),
            }
        }
        write_string(std::str::from_utf8(key).ok()?, to);
        to.push(b':');
        write_any(value, depth + 1, to)?;
    }
    to.push(b'}');
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_bytes_come_back_from_their_text() {
        let text = |write: &dyn Fn(&mut Vec<u8>)| {
            let mut bytes = Vec::new();
            write(&mut bytes);
            String::from_utf8(bytes).unwrap()
        };
        for number in [0, 7, -1, i64::MIN, i64::MAX] {
            assert_eq!(text(&|to| write_int(number, to)), number.to_string());
        }
        let doubles = [0.0, -0.0, 1.0, -72.5, 1e20, 1e21, 1e300, 5e-324, 1e-6, 1e-7, f64::INFINITY, f64::NAN];
        for number in doubles {
            let text = text(&|to| write_double(number, to));
            assert!(text.len() < 28, "{text}");
            assert_eq!(double(&text).map(f64::to_bits), Some(number.to_bits()), "{text}");
        }
        assert_eq!(text(&|to| write_double(1e21, to)), "1e21");
        for length in 0..20 {
            let bytes: Vec<u8> = (0..length).map(|at| 255 - at * 11).collect();
            assert_eq!(unbase64(&base64(&bytes)), Some(bytes));
        }
        assert_eq!(base64(b"any carnal pleas"), "YW55IGNhcm5hbCBwbGVhcw==");
    }

    #[test]
    fn nested_values_are_json() {
        use super::super::proto::{AnyValue, ArrayValue, KeyValue, KeyValueList, any_value::Value};
        use prost::Message;
        let any = |value| AnyValue { value: Some(value) };
        let list = |values| any(Value::ArrayValue(ArrayValue { values }));
        let text = |value: &AnyValue| {
            let mut text = Vec::new();
            write_any(&value.encode_to_vec(), 1, &mut text).map(|()| String::from_utf8(text).unwrap())
        };
        let items = vec![
            any(Value::IntValue(-1)),
            any(Value::BoolValue(true)),
            any(Value::StringValue("x\"\n\u{1}é".into())),
            any(Value::DoubleValue(0.5)),
            any(Value::DoubleValue(f64::NAN)),
            any(Value::BytesValue(vec![255])),
        ];
        let pair = |key: &str, value| KeyValue { key: key.into(), value };
        let pairs = vec![pair("a", Some(list(items))), pair("b", None), pair("c", Some(AnyValue::default()))];
        let map = any(Value::KvlistValue(KeyValueList { values: pairs }));
        let expected = r#"{"a":[-1,true,"x\"\n\u0001é",0.5,"NaN","/w=="],"b":null,"c":null}"#;
        assert_eq!(text(&map).as_deref(), Some(expected));
        let mut deep = any(Value::IntValue(1));
        for _ in 1..NESTING_MAX {
            deep = list(vec![deep]);
        }
        assert!(text(&deep).is_some());
        assert_eq!(AnyValue::decode(&*deep.encode_to_vec()).as_ref(), Ok(&deep), "other readers must read it too");
        assert_eq!(text(&list(vec![deep])), None);
        for bad in [&b"\x0a\x05x"[..], b"\x0a\x01\xff", b"\xff", b"\x0b", b"\x00\x01", b"\x08\x01"] {
            assert!(write_any(bad, 1, &mut Vec::new()).is_none(), "{bad:x?}");
        }
    }
}
