//! Parses a stream's labels, which a protobuf request has as one string: `{job="cart", user="a \"b\""}`.
use super::Labels;

/// Adds the labels in `text`. Returns `None` if the text is malformed.
pub fn read(text: &str, labels: &mut Labels) -> Option<()> {
    let mut rest = match text.trim_ascii() {
        "" => "",
        text => text.strip_prefix('{')?.strip_suffix('}')?.trim_ascii(),
    };
    while !rest.is_empty() {
        let (name, after) = match rest.starts_with('"') {
            true => unquote(rest, '=')?,
            false => rest.split_once('=').map(|(name, after)| (name.trim_ascii_end().to_owned(), after))?,
        };
        let value;
        (value, rest) = unquote(after.trim_ascii_start(), ',').filter(|_| !name.is_empty())?;
        labels.push(&name, &value);
        rest = rest.trim_ascii_start();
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
            rest = &rest[unescape(rest, &mut value)..];
            continue;
        }
        let after = rest.trim_ascii_start();
        match after.strip_prefix(separator).or(after.is_empty().then_some("")) {
            Some(after) => return Some((String::from_utf8_lossy(&value).into_owned(), after)),
            None => value.push(b'"'),
        }
    }
}

/// Decodes the escape that follows a backslash into `value`. Returns the number of bytes of `text` that were consumed.
fn unescape(text: &str, value: &mut Vec<u8>) -> usize {
    let number = |from: usize, to: usize, radix: u32| {
        text.get(from..to)?.chars().try_fold(0, |number: u32, digit| Some(number * radix + digit.to_digit(radix)?))
    };
    let byte = |from, to, radix| Some((vec![u8::try_from(number(from, to, radix)?).ok()?], to));
    let character = |to| Some((char::from_u32(number(1, to, 16)?)?.to_string().into_bytes(), to));
    let found = match text.bytes().next() {
        Some(b'x') => byte(1, 3, 16),
        Some(b'0'..=b'3') => byte(0, 3, 8),
        Some(b'u') => character(5),
        Some(b'U') => character(9),
        letter => {
            let at = b"abtnvfr\"\\".iter().position(|known| Some(*known) == letter);
            at.map(|at| (vec![b"\x07\x08\t\n\x0b\x0c\r\"\\"[at]], 1))
        }
    };
    let (bytes, length) = found.unwrap_or_else(|| (vec![b'\\'], 0));
    value.extend(bytes);
    length
}
