//! Transcodes an OTLP request from JSON to protobuf, value by value, guided by the schemas in `messages.rs`.
//!
//! Parsing is as lenient as the specification requires: names in lowerCamelCase or as in the `.proto` files, 64-bit
//! integers as strings or numbers, enums as numbers or names, ids in hexadecimal, other bytes in base64, `null` as
//! absent, unknown names skipped. But a request is not acknowledged if its content was skipped, as that of another
//! signal would be.
//!
//! One unusual value must not cause the loss of a whole request. Half a surrogate pair becomes U+FFFD, and an
//! `intValue` or `asInt` that does not fit a 64-bit integer is kept as a string or a double.
//!
//! Any other invalid value *spoils* only the span, log record, data point, metric, scope or resource around it. A
//! spoilt part is deliberately written as invalid protobuf, so that the decoder rejects and counts the part's items.
//! For example, a span with `"traceId": "xyz"` is rejected, and the other spans of the request are stored.
//!
//! A `Message` is the schema of a protobuf message, and a `Field` is one field of a schema. Methods read JSON from the
//! parser and append protobuf to `to`; `peek` is the kind of the next JSON value, and `depth` is the number of
//! enclosing messages.
use super::DEPTH_MAX;
use super::fields::{any_field, metric_field, number_field};
use super::messages::{Field, METRIC, Message, ProtoType, RESOURCE, SCOPE, TRACES_REQUEST};
use super::proto::{put_bytes, put_fixed32, put_fixed64, put_message, put_number};
use crate::metlog_json::replace_surrogates;
use jiter::{Jiter, JiterError, JiterErrorType, JsonErrorType, LinePosition, Peek};
use metlog_model::span::{unbase64, unhex};
use std::ops::RangeInclusive;

/// Bytes that are neither a protobuf message nor UTF-8, written to make the decoder reject a spoilt part.
const INVALID_BYTES: &[u8] = b"\xff";

/// The names of the only field of each signal's request, and the signal's path.
const SIGNALS: [([&str; 2], &str); 3] = [
    (["resourceSpans", "resource_spans"], "/v1/traces"),
    (["resourceLogs", "resource_logs"], "/v1/logs"),
    (["resourceMetrics", "resource_metrics"], "/v1/metrics"),
];
/// The keys that Tempo and Grafana save traces with, each with its name in OTLP.
const SAVED_KEYS: [(&str, &str); 3] =
    [("batches", "resourceSpans"), ("instrumentationLibrarySpans", "scopeSpans"), ("instrumentationLibrary", "scope")];
/// An error shows this much of an unknown key.
const KEY_CHARS_SHOWN: usize = 64;

/// An error message for the sender of an invalid request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invalid(pub String);

impl std::fmt::Display for Invalid {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// Rewrites a request as protobuf.
///
/// # Errors
/// If the request is not JSON, has the wrong outer structure, or has an invalid or unknown part and no valid item.
pub fn to_protobuf(message: &'static Message, json: &[u8]) -> Result<Vec<u8>, Invalid> {
    transcode(message, json, false)
}

/// Like [`to_protobuf`], for traces that a tool has saved. These may also have [`SAVED_KEYS`], and ids in base64 or
/// without leading zeros.
pub(crate) fn saved_traces_to_protobuf(json: &[u8]) -> Result<Vec<u8>, Invalid> {
    transcode(&TRACES_REQUEST, json, true)
}

fn transcode(message: &'static Message, json: &[u8], is_saved: bool) -> Result<Vec<u8>, Invalid> {
    let repaired = replace_surrogates(json);
    let text = repaired.as_deref().unwrap_or(json);
    let mut reader = Reader {
        text,
        is_saved,
        offset: 0,
        json: parser(text),
        first_error: None,
        first_unknown: None,
        invalid_count: 0,
        valid_items: 0,
    };
    let mut bytes = Vec::with_capacity(json.len() / 2);
    let read = reader.message(message, 0, &mut bytes);
    let read = read.and_then(|()| reader.json.finish().map_err(|error| reader.error(&error)));
    // A request with a spoilt part succeeds, unless the request has no valid item at all.
    let error = match read {
        Err(error) => Some(error),
        Ok(()) if reader.valid_items == 0 => {
            reader.first_error.or(reader.first_unknown.filter(|_| is_request(message)))
        }
        Ok(()) => None,
    };
    match error {
        Some(Error { message, index, .. }) => Err(Invalid(format!("{message} at {}", LinePosition::find(text, index)))),
        None => Ok(bytes),
    }
}

fn is_request(message: &Message) -> bool {
    message.fields.iter().any(|field| SIGNALS.iter().any(|(keys, _)| keys.contains(&field.name)))
}

/// Reads an id of `length` bytes as tools save it. In base64, both lengths of ids end with padding.
fn saved_id(text: &str, length: usize) -> Option<Vec<u8>> {
    if text.ends_with('=') || text.is_empty() {
        return unbase64(text);
    }
    unhex(&format!("{text:0>digits$}", digits = 2 * length))
}

fn parser(text: &[u8]) -> Jiter<'_> {
    Jiter::new(text).with_allow_inf_nan()
}

/// An error and its byte offset. The offset is converted to a line only for the one error that is reported.
struct Error {
    message: String,
    index: usize,
    /// True if the text is not JSON, so that nothing after the error can be read.
    is_fatal: bool,
}

/// The state of transcoding one request.
struct Reader<'j> {
    text: &'j [u8],
    /// True for traces that a tool has saved, and false for a request.
    is_saved: bool,
    /// The offset in `text` at which the parser started. The parser is restarted after each skipped value.
    offset: usize,
    json: Jiter<'j>,
    /// The first invalid value that was skipped, which is reported if no item is valid.
    first_error: Option<Error>,
    /// The first unknown key that may have held items, which is reported if there is no item and no invalid value.
    first_unknown: Option<Error>,
    /// The number of invalid values found inside the innermost item, metric, scope or resource that is being read. If
    /// the number is above 0 when that part ends, the part is written as spoilt.
    invalid_count: usize,
    /// The number of spans, log records or data points without an invalid value.
    valid_items: usize,
}

impl Reader<'_> {
    /// The parser's position, as an offset in `text`.
    fn index(&self) -> usize {
        self.offset + self.json.current_index()
    }

    /// Converts a parser's error. The result is not fatal, because only `skip` can tell a value of the wrong type from
    /// text that is not JSON.
    fn error(&self, error: &JiterError) -> Error {
        Error { message: error.error_type.to_string(), index: self.offset + error.index, is_fatal: false }
    }

    fn type_error(&self, field: &Field, expected: &str) -> Error {
        Error { message: format!("`{}` must be {expected}", field.name), index: self.index(), is_fatal: false }
    }

    /// Moves past the value that starts at `start`. The parser cannot go back, so a new parser is started there. The
    /// error is fatal if the value is not JSON.
    fn skip(&mut self, start: usize) -> Result<(), Error> {
        let rest = &self.text[start..];
        self.offset = start;
        self.json = parser(rest);
        let Err(error) = self.json.next_skip() else { return Ok(()) };
        let is_deep = error.error_type == JiterErrorType::JsonError(JsonErrorType::RecursionLimitExceeded);
        // The parser has a recursion limit, so a very deep value is measured by its brackets.
        let length = if is_deep { nested_length(rest) } else { None };
        let Some(length) = length else {
            return Err(Error { is_fatal: true, ..self.error(&error) });
        };
        self.offset = start + length;
        self.json = parser(&rest[length..]);
        Ok(())
    }

    /// Transcodes an object into a message's fields.
    fn message(&mut self, message: &'static Message, depth: usize, to: &mut Vec<u8>) -> Result<(), Error> {
        if depth > DEPTH_MAX {
            return Err(Error {
                message: format!("nested deeper than {DEPTH_MAX}"),
                index: self.index(),
                is_fatal: false,
            });
        }
        // The loop runs once per key. `field` is an error with the key if that is unknown.
        let other_keys = if self.is_saved { &SAVED_KEYS[..] } else { &[] };
        let find = |key: &str| {
            let key = other_keys.iter().find(|(other, _)| *other == key).map_or(key, |(_, name)| *name);
            let known = message.fields.iter().find(|field| field.name == key || field.original == key);
            known.ok_or_else(|| key.chars().take(KEY_CHARS_SHOWN).collect::<String>())
        };
        let mut next = self.json.next_object().map(|key| key.map(find));
        while let Some(field) = next.map_err(|error| self.error(&error))? {
            match field {
                Err(key) => self.unknown(&key, depth)?,
                // After an invalid field, a metric's other fields are still read, so that the metric's points are
                // counted.
                Ok(field) if has_points(message) => {
                    self.recovering(to, |reader, to| reader.field(field, depth, to))?;
                }
                Ok(field) => self.field(field, depth, to)?,
            }
            next = self.json.next_key().map(|key| key.map(find));
        }
        Ok(())
    }

    /// Skips the value of an unknown key. If it has an object with members, it may hold the items that the sender meant.
    fn unknown(&mut self, key: &str, depth: usize) -> Result<(), Error> {
        let peek = self.json.peek().map_err(|error| self.error(&error))?;
        let index = self.index();
        self.json.known_skip(peek).map_err(|error| self.error(&error))?;
        let has_members = matches!(peek, Peek::Array | Peek::Object) && self.text[index..self.index()].contains(&b':');

        let error = |message| Error { message, index, is_fatal: false };
        if let Some((_, path)) = SIGNALS.iter().find(|(keys, _)| depth == 0 && has_members && keys.contains(&key)) {
            return Err(error(format!("`{key}` must be sent to {path}; found it")));
        }
        if (has_members || depth == 0) && self.first_unknown.is_none() {
            self.first_unknown = Some(error(format!("nothing to store, but the unknown key `{key}`")));
        }
        Ok(())
    }

    /// Reads a value with `read`. An invalid value is skipped and counted in `invalid_count`, and nothing is written.
    fn recovering(
        &mut self,
        to: &mut Vec<u8>,
        read: impl FnOnce(&mut Self, &mut Vec<u8>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let start = self.index();
        let written = to.len();
        match read(self, to) {
            Err(error) if !error.is_fatal => {
                self.skip(start)?;
                to.truncate(written);
                self.invalid_count += 1;
                self.first_error.get_or_insert(error);
                Ok(())
            }
            read => read,
        }
    }

    /// Transcodes a nested message. If the message is an item (a span, log record or data point), a metric, a scope or
    /// a resource, and contains an invalid value, the message is written as spoilt.
    fn nested(
        &mut self,
        field: &Field,
        message: &'static Message,
        depth: usize,
        to: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let is = |other: &Message| std::ptr::eq(message, other);
        if !(field.is_item() || is(&METRIC) || is(&SCOPE) || is(&RESOURCE)) {
            return self.message(message, depth, to);
        }
        let start = to.len();
        // Invalid values inside this part spoil only this part, so the enclosing part's count is set aside meanwhile.
        let outer_invalid_count = std::mem::take(&mut self.invalid_count);
        self.recovering(to, |reader, to| reader.message(message, depth, to))?;
        let inner_invalid_count = self.invalid_count;
        self.invalid_count = outer_invalid_count;
        if inner_invalid_count == 0 {
            if field.is_item() {
                self.valid_items += 1;
            }
        } else if is(&METRIC) {
            invalidate_metric(start, to);
        } else {
            to.extend_from_slice(INVALID_BYTES);
        }
        Ok(())
    }

    /// Transcodes the value after a field name.
    fn field(&mut self, field: &'static Field, depth: usize, to: &mut Vec<u8>) -> Result<(), Error> {
        let peek = self.json.peek().map_err(|error| self.error(&error))?;
        if peek == Peek::Null {
            return self.json.known_null().map_err(|error| self.error(&error));
        }
        if !field.repeated {
            return self.value(field, peek, depth, to);
        }
        let mut item = self.json.next_array();
        while let Some(peek) = item.map_err(|error| self.error(&error))? {
            if peek == Peek::Null && !field.is_item() {
                return Err(self.type_error(field, "a list without null"));
            }
            self.value(field, peek, depth, to)?;
            item = self.json.array_step();
        }
        Ok(())
    }

    /// Reads a string. Any other value is an error.
    fn text(&mut self, field: &Field, peek: Peek) -> Result<&str, Error> {
        if peek != Peek::String {
            return Err(self.type_error(field, "a string"));
        }
        let offset = self.offset;
        let invalid = |error: JiterError| Error {
            message: error.error_type.to_string(),
            index: offset + error.index,
            is_fatal: false,
        };
        self.json.known_str().map_err(invalid)
    }

    /// Transcodes one value of a field, according to the field's type.
    fn value(&mut self, field: &'static Field, peek: Peek, depth: usize, to: &mut Vec<u8>) -> Result<(), Error> {
        let number = field.number;
        match field.kind {
            ProtoType::Text => put_bytes(number, self.text(field, peek)?.as_bytes(), to),
            ProtoType::Bytes => {
                let bytes = unbase64(self.text(field, peek)?);
                put_bytes(number, &bytes.ok_or_else(|| self.type_error(field, "base64"))?, to);
            }
            ProtoType::Id => {
                let bytes = match self.is_saved {
                    true => saved_id(self.text(field, peek)?, if field.name == "traceId" { 16 } else { 8 }),
                    false => unhex(self.text(field, peek)?),
                };
                put_bytes(number, &bytes.ok_or_else(|| self.type_error(field, "hexadecimal digits"))?, to);
            }
            ProtoType::Bool => {
                let value = self.json.next_bool();
                put_number(number, u64::from(value.map_err(|error| self.error(&error))?), to);
            }
            ProtoType::Int64 | ProtoType::SignedFixed64 => self.int_value(field, peek, to)?,
            ProtoType::Unsigned => put_number(number, self.integer(field, peek, 0..=u64::MAX.into())? as u64, to),
            ProtoType::Signed => {
                let value = self.integer(field, peek, i32::MIN.into()..=i32::MAX.into())? as i32;
                // A `sint32` is zigzag-encoded: 0, -1, 1, -2, … are written as 0, 1, 2, 3, ….
                let zigzag = (value << 1) ^ (value >> 31);
                put_number(number, u64::from(zigzag.cast_unsigned()), to);
            }
            ProtoType::Fixed64 => put_fixed64(number, self.integer(field, peek, 0..=u64::MAX.into())? as u64, to),
            ProtoType::Fixed32 => put_fixed32(number, self.integer(field, peek, 0..=u32::MAX.into())? as u32, to),
            ProtoType::Double => {
                let value = double(&self.literal(field, peek)?);
                put_fixed64(number, value.ok_or_else(|| self.type_error(field, "a number"))?.to_bits(), to);
            }
            ProtoType::Enum(prefix, names) => {
                let value = self.enum_value(field, peek, prefix, names)?;
                put_number(number, i64::from(value).cast_unsigned(), to);
            }
            ProtoType::Message(message) => put_message(number, to, |to| self.nested(field, message, depth + 1, to))?,
        }
        Ok(())
    }

    /// Reads a number's text, which may be quoted or not.
    fn literal(&mut self, field: &Field, peek: Peek) -> Result<String, Error> {
        if peek == Peek::String {
            return self.text(field, peek).map(str::to_owned);
        }
        if !peek.is_num() {
            return Err(self.type_error(field, "a number"));
        }
        let literal = self.json.known_number_bytes(peek).map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        literal.map_err(|error| self.error(&error))
    }

    /// Reads an integer, quoted or not, which must be in `range`. The type `i128` holds both `i64` and `u64` values.
    fn integer(&mut self, field: &Field, peek: Peek, range: RangeInclusive<i128>) -> Result<i128, Error> {
        parse_integer(&self.literal(field, peek)?).filter(|value| range.contains(value)).ok_or_else(|| {
            self.type_error(field, &format!("an integer from {} to {}, optionally quoted,", range.start(), range.end()))
        })
    }

    /// Transcodes an `intValue` or `asInt`. JavaScript writes every whole number there, however large. A number that
    /// does not fit 64 bits becomes a double, except in an attribute: an attribute may be an id, so it keeps all its
    /// digits as a string.
    fn int_value(&mut self, field: &Field, peek: Peek, to: &mut Vec<u8>) -> Result<(), Error> {
        let literal = self.literal(field, peek)?;
        // Only an attribute's `intValue` has the type `int64`. A data point's `asInt` is an `sfixed64`.
        let is_attribute = matches!(field.kind, ProtoType::Int64);
        match parse_integer(&literal).and_then(|value| i64::try_from(value).ok()) {
            Some(value) if is_attribute => put_number(field.number, value.cast_unsigned(), to),
            Some(value) => put_fixed64(field.number, value.cast_unsigned(), to),
            None => {
                let value = double(&literal).ok_or_else(|| self.type_error(field, "a number"))?;
                if is_attribute && literal.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-') {
                    put_bytes(any_field::STRING, literal.as_bytes(), to);
                } else {
                    let double_field = if is_attribute { any_field::DOUBLE } else { number_field::AS_DOUBLE };
                    put_fixed64(double_field, value.to_bits(), to);
                }
            }
        }
        Ok(())
    }

    /// Reads an enum value, given as a number or as a name. A name is `prefix` and one of `names`, such as `SPAN_KIND_`
    /// and `SERVER`, and stands for its index in `names`.
    fn enum_value(&mut self, field: &Field, peek: Peek, prefix: &str, names: &[&str]) -> Result<i32, Error> {
        if peek == Peek::String {
            let name = self.text(field, peek)?;
            let named = name.strip_prefix(prefix).and_then(|name| names.iter().position(|known| *known == name));
            let value = match named {
                Some(index) => i32::try_from(index).ok(),
                None => name.parse().ok(),
            };
            return value.ok_or_else(|| self.type_error(field, "a known name or a number"));
        }
        self.integer(field, peek, i32::MIN.into()..=i32::MAX.into()).map(|value| value as i32)
    }
}

/// True for a metric and for its gauge, sum, histogram or summary.
fn has_points(message: &Message) -> bool {
    std::ptr::eq(message, &METRIC) || message.fields.first().is_some_and(|field| field.name == "dataPoints")
}

/// Marks the metric at `to[start..]` as invalid, so that the decoder rejects its points. If no point could be read, an
/// empty point is added, so that the loss is counted.
fn invalidate_metric(start: usize, to: &mut Vec<u8>) {
    // The tag of `gauge` and the length 2, then the tag of `dataPoints` and the length 0.
    const GAUGE_WITH_EMPTY_POINT: &[u8] = b"\x2a\x02\x0a\x00";
    if super::points(&to[start..]) == Ok(0) {
        to.extend_from_slice(GAUGE_WITH_EMPTY_POINT);
    }
    // The name is spoilt instead of the metric's structure, so that the decoder can still count the points.
    put_bytes(metric_field::NAME, INVALID_BYTES, to);
}

/// The length of the array or object at the start of `json`, found by matching brackets, with no limit on depth.
fn nested_length(json: &[u8]) -> Option<usize> {
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut bytes = json.iter().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match (byte, in_string) {
            // The byte after a backslash is skipped, because an escaped quote does not end the string.
            (b'\\', true) => _ = bytes.next(),
            (b'"', _) => in_string = !in_string,
            (b'[' | b'{', false) => depth += 1,
            (b']' | b'}', false) if depth <= 1 => return Some(at + 1),
            (b']' | b'}', false) => depth -= 1,
            _ => (),
        }
    }
    None
}

/// Parses a number, or one of the words `NaN`, `Infinity` and `-Infinity`.
fn double(literal: &str) -> Option<f64> {
    // Rust's parser would also accept words such as `nan` and `inf`.
    let is_word = matches!(literal, "NaN" | "Infinity" | "-Infinity");
    let is_number = literal.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    if is_word || is_number { literal.parse().ok() } else { None }
}

/// Parses an integer, even if it is written with a fraction or exponent, which JSON allows.
fn parse_integer(literal: &str) -> Option<i128> {
    // 2^53, up to which a double holds every integer.
    const EXACT: f64 = 9_007_199_254_740_992.0;
    if let Ok(integer) = literal.parse::<i128>() {
        return Some(integer);
    }
    let value: f64 = literal.parse().ok()?;
    (value.fract() == 0.0 && value.abs() <= EXACT).then_some(value as i128)
}

#[cfg(test)]
mod tests {
    use super::super::messages::{ANY_VALUE, METRICS_REQUEST, TRACES_REQUEST};
    use super::super::{Signal, count};
    use super::*;

    fn any(json: &str) -> Result<Vec<u8>, String> {
        to_protobuf(&ANY_VALUE, json.as_bytes()).map_err(|invalid| invalid.0)
    }

    #[test]
    fn values_of_every_type() {
        for (json, bytes) in [
            (r#"{"stringValue":"é"}"#, &b"\x0a\x02\xc3\xa9"[..]),
            (r#"{"string_value":"x"}"#, b"\x0a\x01x"),
            (r#"{"boolValue":false}"#, b"\x10\x00"),
            (r#"{"intValue":"-1"}"#, b"\x18\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
            (r#"{"intValue":9223372036854775807}"#, b"\x18\xff\xff\xff\xff\xff\xff\xff\xff\x7f"),
            (r#"{"intValue":1e2}"#, b"\x18\x64"),
            (r#"{"intValue":"18446744073709551615"}"#, b"\x0a\x1418446744073709551615"),
            (r#"{"intValue":1.5}"#, b"\x21\x00\x00\x00\x00\x00\x00\xf8\x3f"),
            (r#"{"stringValue":"a\ud83d"}"#, b"\x0a\x04a\xef\xbf\xbd"),
            (r#"{"doubleValue":-Infinity}"#, b"\x21\x00\x00\x00\x00\x00\x00\xf0\xff"),
            (r#"{"intValue":0}"#, b"\x18\x00"),
            (r#"{"doubleValue":1}"#, b"\x21\x00\x00\x00\x00\x00\x00\xf0\x3f"),
            (r#"{"doubleValue":"Infinity"}"#, b"\x21\x00\x00\x00\x00\x00\x00\xf0\x7f"),
            (r#"{"bytesValue":"-_8="}"#, b"\x3a\x02\xfb\xff"),
            (r#"{"bytesValue":"+/8"}"#, b"\x3a\x02\xfb\xff"),
            (r#"{"arrayValue":{"values":[{"intValue":1},{}]}}"#, b"\x2a\x06\x0a\x02\x18\x01\x0a\x00"),
            (
                r#"{"kvlistValue":{"values":[{"key":"k","value":{"boolValue":true}}]}}"#,
                b"\x32\x09\x0a\x07\x0a\x01k\x12\x02\x10\x01",
            ),
            (r#"{"arrayValue":{}}"#, b"\x2a\x00"),
            (r#"{"stringValue":null,"later":[{"x":1}]}"#, b""),
            ("{}", b""),
        ] {
            assert_eq!(any(json).as_deref(), Ok(bytes), "{json}");
        }
    }

    #[test]
    fn what_is_wrong_is_said() {
        for (json, why) in [
            ("{", "EOF while parsing"),
            ("[]", "expected object"),
            ("{} x", "trailing characters"),
            (r#"{"intValue":"many"}"#, "`intValue` must be a number"),
            (r#"{"intValue":true}"#, "`intValue` must be a number"),
            (r#"{"doubleValue":"nan"}"#, "`doubleValue` must be a number"),
            (r#"{"boolValue":1}"#, "expected bool"),
            (r#"{"stringValue":1}"#, "`stringValue` must be a string"),
            (r#"{"bytesValue":"a"}"#, "`bytesValue` must be base64"),
            (r#"{"arrayValue":{"values":[null]}}"#, "a list without null"),
        ] {
            let found = any(json).unwrap_err();
            assert!(found.contains(why), "{json}: {found}");
        }
        let deep = format!("{}{}", r#"{"arrayValue":{"values":["#.repeat(60), "]}}".repeat(60));
        assert!(any(&deep).unwrap_err().contains("nested deeper"), "bounded");
        let unknown = format!(r#"{{"x":{}{}}}"#, "[".repeat(10_000), "]".repeat(10_000));
        assert!(any(&unknown).unwrap_err().contains("recursion"), "bounded");
    }

    #[test]
    fn a_request_of_the_specification() {
        let json = br#"{"resourceSpans":[{"resource":{"attributes":[{"key":"service.name","value":{"stringValue":"s"}}]},
            "scopeSpans":[{"scope":{"name":"l"},"spans":[{"traceId":"5B8EFFF798038103D269B633813FC60C","spanId":"EEE19B7EC3C1B174",
            "parentSpanId":"","name":"n","startTimeUnixNano":"1544712660000000000","end_time_unix_nano":1544712661000000000,
            "kind":"SPAN_KIND_SERVER","status":{"code":2}},{"kind":2}]}]}]}"#;
        let bytes = to_protobuf(&TRACES_REQUEST, json).unwrap();
        assert_eq!(count(Signal::Traces, &bytes), Ok(2));
        let id = b"\x0a\x10\x5b\x8e\xff\xf7\x98\x03\x81\x03\xd2\x69\xb6\x33\x81\x3f\xc6\x0c\x12\x08\xee\xe1\x9b";
        assert!(bytes.windows(id.len()).any(|window| window == id), "{bytes:x?}");
        assert!(bytes.ends_with(b"\x7a\x02\x18\x02\x12\x02\x30\x02"), "{bytes:x?}");
        assert_eq!(to_protobuf(&METRICS_REQUEST, b"{}"), Ok(vec![]));
    }
}
