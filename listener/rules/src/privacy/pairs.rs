//! Finds the pairs of a key and a value in free text. For example, the value of `password` is found in each of these:
//!
//! ```text
//! level=info password="a b"          Login(password='x', user='ann')     {"password"=>"x"}
//! /login?next=1&password=x           /go?to=%2Flogin%3Fpassword%3Dx      where password = 'x'
//! Login(password: x)                 {User:ann Password:x}               with password: "x"
//! ```
//!
//! A colon is also punctuation, as in `cannot send email: timeout`. So a colon that a space and a bare word follow
//! makes a pair only after a bracket or a comma, or if the word is one of HTTP's [`SCHEMES`]. `members` finds the keys
//! in quotes before a colon. A terminal's colour codes may stand around the key, the separator and the value.
use super::members::{Place, nested_length, unescaped};
use super::pattern::KeyTest;
use percent_encoding::percent_decode_str;
use std::borrow::Cow;

/// The quotes around a value. An escaped quote opens a value inside another, as in `raw="password=\"x\""`.
const QUOTES: [&str; 3] = ["\"", "\\\"", "'"];

/// The words that precede the credentials in an `Authorization` header. The value includes the word after them.
const SCHEMES: [&str; 3] = ["bearer ", "basic ", "negotiate "];
/// How a colour code begins. Digits and semicolons follow, and then an `m`.
const COLOUR_START: &str = "\x1b[";

/// True if a text has a character that may separate a key from its value.
#[inline]
pub(super) fn has_separator(text: &str) -> bool {
    next_separator(text).is_some()
}

#[inline]
fn next_separator(text: &str) -> Option<usize> {
    memchr::memchr3(b'=', b':', b'%', text.as_bytes())
}

/// Finds the values of the text's pairs that have a covered key.
pub(super) fn pairs_in<'t>(text: &'t str, is_covered: KeyTest<'_>) -> Vec<Place<'t>> {
    let mut places = Vec::new();
    // The key before a `=` begins after the previous one, so that no byte is read more than twice.
    let mut after_equals_sign = 0;
    let mut from = 0;
    while let Some(at) = next_separator(&text[from..]).map(|at| from + at) {
        let after = after_colours(&text[at + 1..]);
        from = text.len() - after.len();
        let place = match text.as_bytes()[at] {
            b'=' => {
                let key_from = std::mem::replace(&mut after_equals_sign, from);
                value_after_equals_sign(uncoloured_key(&text[key_from..at]), after, is_covered)
            }
            b':' => value_after_colon(uncoloured_key(&text[..at]), after, is_covered),
            _ => value_after_percent_sign(&text[..at], after, is_covered),
        };

        if let Some((range, value)) = place.filter(|(range, _)| !range.is_empty()) {
            places.push((from + range.start..from + range.end, value));
            from += range.end;
        }
    }
    places
}

/// The value in the text `after` a `=`, if the text `before` it ends with a covered key.
fn value_after_equals_sign<'t>(before: &str, after: &'t str, is_covered: KeyTest<'_>) -> Option<Place<'t>> {
    let is_arrow = after.starts_with('>');
    let is_spaced = before.ends_with(' ');
    let before = before.trim_end_matches(' ');
    let before = if is_arrow { before.trim_end_matches(['"', '\'', '\\']) } else { before };

    // It is not known which characters the key has, so its start is tried at three places. In `f([user[email]`, the
    // path is `user[email]`.
    let word = suffix(before, |c| !c.is_whitespace() && !"\"?&;".contains(c));
    let path = suffix(word, |c| c.is_alphanumeric() || "_-.[]%".contains(c)).trim_start_matches(['-', '.', '[']);
    let name = name_at_end(word);
    let is_key = |key: &str| !key.is_empty() && is_covered(key);
    let has_key = is_key(name)
        || (path != name && is_key(&percent_decode_str(path).decode_utf8_lossy()))
        || (word != path && word != name && is_key(word));
    if !has_key {
        return None;
    }

    // In logfmt, a space after the sign means an empty value.
    let rest = if is_arrow || is_spaced { after.trim_start_matches(['>', '=']).trim_start_matches(' ') } else { after };
    let is_placeholder = is_spaced && rest.starts_with(['?', '$', ':', '%', '@']);
    let is_in_query = before[..before.len() - word.len()].ends_with(['?', '&']);
    (!is_placeholder).then(|| value_at(after, after.len() - rest.len(), is_in_query))
}

/// The value in the text `after` a colon, if the text `before` it ends with a covered key.
fn value_after_colon<'t>(before: &str, after: &'t str, is_covered: KeyTest<'_>) -> Option<Place<'t>> {
    let path = suffix(before, is_name_char);
    let lead = &before[..before.len() - path.len()];
    // Only the last part of a path counts, because `email.py:12` is a line of a file.
    let name = path.rsplit('.').next().filter(|name| name.starts_with(|c: char| c.is_ascii_alphabetic()))?;

    let rest = after_colours(after.trim_start_matches(' '));
    let is_member = lead.trim_end_matches(' ').ends_with(['(', '[', '{', ',']);
    let is_joined = rest.len() == after.len() && (lead.is_empty() || lead.ends_with(char::is_whitespace));
    let is_quoted = QUOTES.iter().any(|quote| rest.starts_with(quote));
    let is_pair = (is_member || is_joined || is_quoted || scheme_length(rest) > 0) && !after.starts_with([':', '/']);
    (is_pair && is_covered(name)).then(|| value_at(after, after.len() - rest.len(), false))
}

/// The value in the text `after` a `%`, if that encodes the `=` of a covered key: in a URL within another URL.
fn value_after_percent_sign<'t>(before: &str, after: &'t str, is_covered: KeyTest<'_>) -> Option<Place<'t>> {
    let rest = after.strip_prefix("3D").or_else(|| after.strip_prefix("3d"))?;
    let name = name_at_end(before);
    if name.is_empty() || !is_covered(name) {
        return None;
    }

    let is_end = |&(at, c): &(usize, char)| c.is_whitespace() || "&\"'".contains(c) || rest[at..].starts_with("%26");
    let length = rest.char_indices().find(is_end).map_or(rest.len(), |(at, _)| at);
    let once = percent_decode_str(&rest[..length]).decode_utf8_lossy();
    let value = percent_decode_str(&once).decode_utf8_lossy().into_owned();
    let start = after.len() - rest.len();
    Some((start..start + length, value.into()))
}

/// The value that begins at `start`, without its quotes or encoding.
fn value_at(text: &str, start: usize, is_in_query: bool) -> Place<'_> {
    let rest = &text[start..];
    if let Some(quote) = QUOTES.into_iter().find(|quote| rest.starts_with(quote)) {
        let start = start + quote.len();
        let end = start + quoted_length(&text[start..], quote);
        return (start..end, unescaped(&text[start..end]));
    }

    // A bare value goes on after its brackets, as the password `[a]b` does, and after its scheme.
    let nested = if rest.starts_with(['[', '{']) && !is_in_query { nested_length(rest) } else { scheme_length(rest) };
    let is_end = |&(at, c): &(usize, char)| match c {
        ' ' | '\t' | '\r' | '\n' | '\x1b' => true,
        '&' | '"' if is_in_query => true,
        // These may be a part of a password, unless another pair follows.
        '&' | ',' | ';' => starts_with_key(&rest[at + 1..]),
        _ => false,
    };
    let mut later = rest[nested..].char_indices().map(|(at, c)| (nested + at, c));
    let end = later.find(is_end).map_or(rest.len(), |(at, _)| at);
    // The punctuation of the surrounding text is not a part of the value.
    let end = nested + rest[nested..end].trim_end_matches(['"', '\'', ',', ';', ')', ']', '}']).len();

    let value = &rest[..end];
    (start..start + end, if is_in_query { percent_decode_str(value).decode_utf8_lossy() } else { Cow::Borrowed(value) })
}

/// The length of the scheme with which a value begins, with its space, or else 0.
fn scheme_length(value: &str) -> usize {
    let is_start = |scheme: &&str| value.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme));
    SCHEMES.into_iter().find(is_start).map_or(0, str::len)
}

fn is_colour_parameter(c: char) -> bool {
    c.is_ascii_digit() || c == ';'
}

/// A text without the colour codes at its start.
fn after_colours(mut text: &str) -> &str {
    while let Some(code) = text.strip_prefix(COLOUR_START)
        && let Some(rest) = code.trim_start_matches(is_colour_parameter).strip_prefix('m')
    {
        text = rest;
    }
    text
}

/// The text before a separator, without the colour codes at its end. If a code precedes the key, only the key is left.
fn uncoloured_key(mut before: &str) -> &str {
    while let Some(code) = before.strip_suffix('m')
        && let Some(rest) = code.trim_end_matches(is_colour_parameter).strip_suffix(COLOUR_START)
    {
        before = rest;
    }

    // The end of a code, as in `36mpassword`, looks like a part of the name.
    let name = suffix(before, is_name_char);
    let lead = before[..before.len() - name.len()].trim_end_matches(is_colour_parameter);
    match name.trim_start_matches(is_colour_parameter).strip_prefix('m') {
        Some(key) if lead.ends_with(COLOUR_START) => key,
        _ => before,
    }
}

/// True if a text begins with a name and a `=`.
fn starts_with_key(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic()) && text.trim_start_matches(is_name_char).starts_with('=')
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.')
}

/// The name at the end of a text, without the dashes of an option or the end of an escape sequence.
fn name_at_end(text: &str) -> &str {
    let name = suffix(text, is_name_char);
    let escape_bytes = match text.as_bytes()[..text.len() - name.len()].last() {
        Some(b'%') if name.starts_with(|c: char| c.is_ascii_digit()) => 2,
        Some(b'\\') if name.starts_with(['n', 'r', 't']) => 1,
        _ => 0,
    };
    name.get(escape_bytes..).unwrap_or_default().trim_start_matches(['-', '.'])
}

/// The longest end of a text whose characters all pass a test.
fn suffix(text: &str, test: impl Fn(char) -> bool) -> &str {
    &text[text.trim_end_matches(test).len()..]
}

/// The length of `text` before the closing `quote`, or its whole length if the quote is never closed.
pub(super) fn quoted_length(text: &str, quote: &str) -> usize {
    let bytes = text.as_bytes();
    let mut at = 0;
    while at < bytes.len() && !bytes[at..].starts_with(quote.as_bytes()) {
        // In a value between escaped quotes, an escape sequence is escaped a second time, and takes four bytes: `\\\"`.
        let is_twice = quote.len() > 1 && bytes[at..].starts_with(br"\\\");
        at += match bytes[at] {
            b'\\' if is_twice => 4,
            b'\\' => 2,
            _ => 1,
        };
    }
    at.min(bytes.len())
}
