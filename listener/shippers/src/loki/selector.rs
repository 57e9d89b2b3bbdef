//! Parses a stream's labels, which a protobuf request has as one string: `{job="cart", user="a \"b\""}`.
use super::Labels;
use std::ops::Range;

/// Adds the labels in `text`. Returns `None` if the text is malformed.
pub(super) fn read(text: &str, labels: &mut Labels) -> Option<()> {
    let mut rest = match text.trim_ascii() {
        "" => "",
        text => text.strip_prefix('{')?.strip_suffix('}')?.trim_ascii(),
    };
    while !rest.is_empty() {
        let (name, after_name) = if rest.starts_with('"') {
            unquote(rest, '=')?
        } else {
            let (name, after_name) = rest.split_once('=')?;
            (name.trim_ascii_end().to_owned(), after_name)
        };
        if name.is_empty() {
            return None;
        }
        let (value, after_value) = unquote(after_name.trim_ascii_start(), ',')?;
        labels.push(&name, &value);
        rest = after_value.trim_ascii_start();
    }
    Some(())
}

/// Reads a quoted string in Go's syntax. Returns its value, and the text after the following `separator`.
///
/// winston-loki escapes nothing, so a quote only closes the string before the separator or at the end of the text, and
/// unknown escapes are kept as they are.
fn unquote(text: &str, separator: char) -> Option<(String, &str)> {
    let mut rest = text.strip_prefix('"')?;
    let mut value = Vec::new();
    loop {
        let (plain, special) = rest.split_at(rest.find(['"', '\\'])?);
        value.extend_from_slice(plain.as_bytes());
        rest = &special[1..];
        if special.starts_with('\\') {
            let escape_bytes = unescape(rest, &mut value);
            rest = &rest[escape_bytes..];
            continue;
        }
        let after = rest.trim_ascii_start();
        let after_separator = if after.is_empty() { Some("") } else { after.strip_prefix(separator) };
        match after_separator {
            Some(after) => return Some((String::from_utf8_lossy(&value).into_owned(), after)),
            None => value.push(b'"'),
        }
    }
}

/// Decodes the escape that follows a backslash into `value`. Returns the number of bytes of `text` that were consumed.
fn unescape(text: &str, value: &mut Vec<u8>) -> usize {
    let (bytes, length) = decode_escape(text).unwrap_or_else(|| (vec![b'\\'], 0));
    value.extend(bytes);
    length
}

/// The bytes that the escape at the start of `text` stands for, and the escape's length. `None` for an unknown escape.
fn decode_escape(text: &str) -> Option<(Vec<u8>, usize)> {
    // The number that is written in this range of the text.
    let number = |digits: Range<usize>, radix: u32| {
        text.get(digits)?.chars().try_fold(0, |number: u32, digit| Some(number * radix + digit.to_digit(radix)?))
    };
    let utf8 = |code: u32| Some(char::from_u32(code)?.to_string().into_bytes());
    Some(match text.bytes().next()? {
        // `\xe9` and `\351` are a byte; `\u00e9` and `\U000000e9` are a character.
        b'x' => (vec![u8::try_from(number(1..3, 16)?).ok()?], 3),
        b'0'..=b'3' => (vec![u8::try_from(number(0..3, 8)?).ok()?], 3),
        b'u' => (utf8(number(1..5, 16)?)?, 5),
        b'U' => (utf8(number(1..9, 16)?)?, 9),
        b'a' => (vec![0x07], 1),
        b'b' => (vec![0x08], 1),
        b't' => (vec![b'\t'], 1),
        b'n' => (vec![b'\n'], 1),
        b'v' => (vec![0x0b], 1),
        b'f' => (vec![0x0c], 1),
        b'r' => (vec![b'\r'], 1),
        byte @ (b'"' | b'\\') => (vec![byte], 1),
        _ => return None,
    })
}
