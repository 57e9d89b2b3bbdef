//! The structured data of RFC 5424: `[id name="value" …][id …]`.

/// The maximum length of an ID or name. The RFC allows 32 bytes, but senders exceed that. A limit is needed because an
/// element's ID is repeated in the key of each parameter.
const NAME_BYTES_MAX: usize = 128;

/// Splits text into its structured data and the rest. Invalid structured data counts as part of the rest.
pub(super) fn split(text: &str) -> (&str, &str) {
    let mut rest = text;
    while let Some(after) = element(rest, |_, _, _| ()) {
        rest = after;
    }
    let data = &text[..text.len() - rest.len()];
    // The space between the structured data and the rest belongs to neither.
    match rest.strip_prefix(' ') {
        Some(rest) if !data.is_empty() => (data, rest),
        _ => (data, rest),
    }
}

/// Calls `field` for each parameter, with the key `id.name`. An element without parameters gives the key `id` and an
/// empty value.
pub(super) fn fields(mut data: &str, mut field: impl FnMut(&str, &str)) {
    let mut key = String::new();
    let mut parameter = |id: &str, name: &str, value: &str| {
        key.clear();
        key.extend([id, if name.is_empty() { "" } else { "." }, name]);
        if value.contains('\\') { field(&key, &unescaped(value)) } else { field(&key, value) }
    };
    while let Some(rest) = element(data, &mut parameter) {
        data = rest;
    }
}

/// Reads one `[...]` element, and calls `parameter` with each ID, name and value. Returns the text after the element.
fn element(text: &str, mut parameter: impl FnMut(&str, &str, &str)) -> Option<&str> {
    let (id, mut rest) = name(text.strip_prefix('[')?)?;
    if rest.starts_with(']') {
        parameter(id, "", "");
    }
    while let Some(next) = rest.strip_prefix(' ') {
        let (name, next) = name(next)?;
        let (value, next) = value(next.strip_prefix("=\"")?)?;
        parameter(id, name, value);
        rest = next;
    }
    rest.strip_prefix(']')
}

/// Splits an ID or a parameter's name off the start of `text`.
fn name(text: &str) -> Option<(&str, &str)> {
    let length = text.bytes().take_while(|byte| byte.is_ascii_graphic() && !b"=]\"".contains(byte)).count();
    (1..=NAME_BYTES_MAX).contains(&length).then(|| text.split_at(length))
}

/// Splits text at the closing quote of a value, skipping escaped quotes.
fn value(text: &str) -> Option<(&str, &str)> {
    let mut at = 0;
    loop {
        at += memchr::memchr2(b'"', b'\\', text.as_bytes().get(at..)?)?;
        if text.as_bytes()[at] == b'"' {
            return Some((&text[..at], &text[at + 1..]));
        }
        at += 2; // skips the backslash and the byte that it escapes
    }
}

/// Decodes the escapes `\"`, `\\` and `\]`. Any other backslash stays in the text.
fn unescaped(value: &str) -> String {
    let mut text = String::with_capacity(value.len());
    let mut characters = value.chars().peekable();
    while let Some(character) = characters.next() {
        if character == '\\'
            && let Some(escaped) = characters.next_if(|next| matches!(next, '"' | '\\' | ']'))
        {
            text.push(escaped);
        } else {
            text.push(character);
        }
    }
    text
}
