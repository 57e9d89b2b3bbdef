//! Strips ANSI colour codes from text. Intake and the web UI share this code, so that a search finds the text that the
//! UI shows.
use std::borrow::Cow;

/// Removes the ANSI escape sequences that set colours. Other sequences, such as cursor movements, stay in the text.
pub fn without_colours(text: &str) -> Cow<'_, str> {
    // Few lines have an escape sequence, and searching for one character is faster than searching for two.
    if memchr::memchr(0x1b, text.as_bytes()).is_none() {
        return Cow::Borrowed(text);
    }
    let Some((first, rest)) = text.split_once("\u{1b}[") else { return Cow::Borrowed(text) };
    let mut plain = first.to_owned();
    for part in rest.split("\u{1b}[") {
        // grep and gcc follow each colour with `K`, which clears the rest of the line.
        match part.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';' || c == ':').strip_prefix(['m', 'K']) {
            Some(after) => plain.push_str(after),
            None => plain.extend(["\u{1b}[", part]),
        }
    }
    Cow::Owned(plain)
}
