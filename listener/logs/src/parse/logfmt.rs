//! Reads logfmt: `key=value` pairs, with values quoted as Go does it.
use crate::record::Fields;
use metlog_formats::metlog_json::FIELDS_MAX;

/// Adds the pairs of a line to `fields`. Returns `None` if the line has no pair, or is malformed. With `allows_flags`,
/// a key without a value is `true`, except before the first pair, where it suggests prose. `value` is scratch space.
pub(super) fn read(line: &str, allows_flags: bool, value: &mut String, fields: &mut Fields) -> Option<()> {
    let mut rest = line.trim_ascii();
    let mut has_pair = false;
    while !rest.is_empty() {
        let (key, after) = rest.split_at(rest.find(['=', ' ', '\t', '"']).unwrap_or(rest.len()));
        if key.is_empty() || fields.len() >= FIELDS_MAX {
            return None;
        }
        if let Some(text) = after.strip_prefix('=') {
            has_pair = true;
            rest = if text.starts_with('"') { unquote(text, value)? } else { word(text, value) };
            fields.push(key, value);
        } else if allows_flags && has_pair {
            fields.push(key, "true");
            rest = after;
        } else {
            return None;
        }
        rest = rest.trim_ascii_start();
    }
    has_pair.then_some(())
}

/// Reads an unquoted value into `value`, and returns the text after it.
fn word<'t>(text: &'t str, value: &mut String) -> &'t str {
    let (word, rest) = text.split_at(text.find([' ', '\t']).unwrap_or(text.len()));
    word.clone_into(value);
    rest
}

/// Reads a string in double quotes into `value`, and returns the text after it. An escape that is not a whole
/// character, such as one byte of UTF-8, is kept unchanged.
pub(super) fn unquote<'t>(text: &'t str, value: &mut String) -> Option<&'t str> {
    let mut rest = text.strip_prefix('"')?;
    value.clear();
    loop {
        let at = memchr::memchr2(b'"', b'\\', rest.as_bytes())?;
        value.push_str(&rest[..at]);
        let Some(escape) = rest[at..].strip_prefix('\\') else { return Some(&rest[at + 1..]) };
        let hex_character = |digits: usize| char::from_u32(u32::from_str_radix(escape.get(1..=digits)?, 16).ok()?);
        // `length` counts the bytes of the escape after its backslash.
        let (character, length) = match escape.bytes().next()? {
            byte @ (b'"' | b'\\') => (Some(char::from(byte)), 1),
            b'n' => (Some('\n'), 1),
            b'r' => (Some('\r'), 1),
            b't' => (Some('\t'), 1),
            b'x' => (hex_character(2).filter(char::is_ascii), 3),
            b'u' => (hex_character(4), 5),
            b'U' => (hex_character(8), 9),
            _ => (None, 0),
        };
        if let Some(character) = character {
            value.push(character);
            rest = &escape[length..];
        } else {
            value.push('\\');
            rest = escape;
        }
    }
}
