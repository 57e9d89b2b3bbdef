//! Turns a log message into its pattern, by masking the parts that vary between the messages of one logging statement.
//!
//! | message | pattern |
//! |---|---|
//! | `dial tcp 10.0.0.7:5432: refused` | `dial tcp <*>: refused` |
//! | `user=ann request_id=xyz level=error` | `user=<*> request_id=<*> level=error` |
//!
//! A pattern depends on its message alone, unlike the templates of log parsers such as Drain, which learn from the
//! messages that they have seen. A message therefore has the same pattern in every time range, on every server and for
//! every reader, and a filter can name the pattern. A pattern is made from the message's [shape](crate::shape), the
//! text with `0` for each number. So nearly all patterns can be computed from the shapes in the search index.
#[cfg(test)]
mod tests;

use crate::shape::Scanner;
use arrow::array::{Array, StringArray, StringBuilder};

/// The key under which the indexes of earlier releases stored a column of patterns. Nothing reads that column.
pub const KEY: &str = "pattern";
/// Stands for one or more variable parts.
const MASK: &str = "<*>";
/// A long pattern is cut to this many bytes from its start, and as many from its end. The end is kept because some
/// stack traces name the error last.
const END_BYTES: usize = 250;
/// Variable parts with only these characters between them get a single mask: lists, times, `host:port`.
const SEPARATORS: &[u8] = b" ,:;|/.+-";

/// The pattern of each text.
pub fn patterns(texts: &StringArray) -> StringArray {
    let mut patterns = StringBuilder::with_capacity(texts.len(), 0);
    let mut finder = Finder::default();
    texts.iter().for_each(|text| patterns.append_option(text.map(|text| finder.pattern(text))));
    patterns.finish()
}

/// Replaces the contents of `pattern` with the pattern of `text`.
pub fn write(text: &str, pattern: &mut String) {
    Finder::default().pattern(text).clone_into(pattern);
}

/// True if a pattern that was made from a shape may be wrong, so that the text itself is needed.
///
/// That is the case if a 0 is left unmasked. For example, the true pattern keeps the word `S3Exception`, but the shape
/// has only `S0Exception`.
pub fn needs_text(pattern_of_shape: &str) -> bool {
    pattern_of_shape.contains('0')
}

/// Finds the patterns of texts. The pattern of the last shape is cached, because stored rows are sorted by shape, and a
/// failure often repeats its message.
#[derive(Default)]
struct Finder {
    scanner: Scanner,
    shape: Vec<u8>,
    last_shape: Vec<u8>,
    of_last_shape: String,
    of_text: String,
}

impl Finder {
    fn pattern(&mut self, text: &str) -> &str {
        self.scanner.scan(text.as_bytes(), &mut self.shape, |_| ());
        if self.shape != self.last_shape {
            mask(&String::from_utf8_lossy(&self.shape), &mut self.of_last_shape);
            std::mem::swap(&mut self.shape, &mut self.last_shape);
        }
        if !needs_text(&self.of_last_shape) {
            return &self.of_last_shape;
        }
        mask(text, &mut self.of_text);
        &self.of_text
    }
}

/// Replaces the contents of `pattern` with `text`, with its variable parts masked.
fn mask(text: &str, pattern: &mut String) {
    pattern.clear();
    let text = text.trim_ascii();
    let bytes = text.as_bytes();
    // Text up to `copied` is in the pattern. `previous` is the last word, whether or not it was masked.
    let mut at = 0;
    let mut copied = 0;
    let mut previous = 0..0;
    while at < bytes.len() {
        if !starts_word(&bytes[at..]) {
            // Skip both bytes of `</`, so that a closing tag such as `</div>` is not taken for a path.
            at += if bytes[at..].starts_with(b"</") { 2 } else { 1 };
            continue;
        }
        let Word { length, is_variable: has_variable_shape } = scan(&bytes[at..]);
        let (word, rest) = bytes[at..].split_at(length);
        // True if only separators lie between the last mask and this word, so that one mask can stand for both.
        let follows_mask =
            copied > 0 && previous.end <= copied && bytes[copied..at].iter().all(|b| SEPARATORS.contains(b));
        let is_variable = has_variable_shape
            || (follows_mask && is_unit(word))
            || is_in_date(word, rest)
            || is_named_value(&bytes[previous.clone()], &bytes[previous.end..at], rest);
        previous = at..at + length;
        if is_variable {
            if !follows_mask {
                copy(&text[copied..at], pattern);
                pattern.push_str(MASK);
            }
            copied = previous.end + remark(rest);
        }
        at = previous.end.max(copied);
    }
    copy(&text[copied..], pattern);
    if pattern.len() > 2 * END_BYTES {
        let middle = pattern.floor_char_boundary(END_BYTES)..pattern.ceil_char_boundary(pattern.len() - END_BYTES);
        pattern.replace_range(middle, "…");
    }
}

/// Appends text with each run of white space as one space, because programs pad their columns, and a pattern must fit
/// into a one-line filter.
fn copy(text: &str, pattern: &mut String) {
    let bytes = text.as_bytes();
    let mut start = 0;
    for (at, byte) in bytes.iter().enumerate() {
        let is_followed = || bytes.get(at + 1).is_some_and(u8::is_ascii_whitespace);
        if byte.is_ascii_whitespace() && (*byte != b' ' || is_followed()) {
            pattern.push_str(&text[start..at]);
            pattern.push_str(if is_followed() { "" } else { " " });
            start = at + 1;
        }
    }
    pattern.push_str(&text[start..]);
}

/// Returns the length of a restatement after a variable part, as in `2048 bytes (2 KB)` or `10.0.0.1 (a.example.com)`,
/// or 0 if there is none.
fn remark(rest: &[u8]) -> usize {
    let Some(inside) = rest.strip_prefix(b" (") else { return 0 };
    let Word { length, is_variable } =
        if starts_word(inside) { scan(inside) } else { Word { length: 0, is_variable: true } };
    let after = &inside[length..];
    let unit = after.iter().take(8).position(|byte| *byte == b')');
    let unit = unit.filter(|end| is_variable && (*end == 0 || is_unit(after[..*end].trim_ascii_start())));
    unit.map_or(0, |end| " (".len() + length + end + 1)
}

/// True for an ASCII letter, a digit or `_`. Other scripts do not count: some have no spaces, so a number would be
/// masked together with the words around it.
fn is_letter_or_digit(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn starts_word(bytes: &[u8]) -> bool {
    match bytes {
        [b'-' | b'+', next, ..] => next.is_ascii_digit(),
        [b'/', next, ..] => is_letter_or_digit(*next) || *next == b'.',
        [b':', b':', next, ..] => next.is_ascii_digit(),
        [first, ..] => is_letter_or_digit(*first),
        [] => false,
    }
}

/// A word of a text.
struct Word {
    length: usize,
    /// True if the word looks like a number, an ID or an address.
    is_variable: bool,
}

/// Measures and classifies the word at the start of `bytes`.
fn scan(bytes: &[u8]) -> Word {
    let letters = bytes.iter().take_while(|byte| byte.is_ascii_alphabetic()).count();
    let mut length = letters.max(1);
    let mut has_digit = false;
    let mut slashes = 0;
    let mut has_at = false;
    let mut has_dot = false;
    for (at, &byte) in bytes.iter().enumerate().skip(letters) {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'_' => length = at + 1,
            b'0'..=b'9' => (length, has_digit) = (at + 1, true),
            b'/' | b'\\' => slashes += 1,
            b'@' => has_at = true,
            b'.' => has_dot = true,
            b'-' | b'+' | b'%' | b'~' | b'$' => (),
            b':' if at < 2 && bytes[0] == b':' => (),
            _ => break,
        }
        // End the word in a long run of punctuation, which keeps the scan linear.
        if at > length + 2 {
            break;
        }
    }
    let (word, rest) = bytes.split_at(length);
    if bytes[0] == b'/' || rest.starts_with(b"://") || rest.starts_with(b":\\") {
        let ends_address = |byte: &u8| byte.is_ascii_whitespace() || b"\"'<>()[]{},;".contains(byte);
        let more = &rest[..rest.iter().position(ends_address).unwrap_or(rest.len())];
        // The punctuation of the sentence is not part of the address.
        let more_length = more.iter().rposition(|byte| !b".:".contains(byte)).map_or(0, |last| last + 1);
        return Word { length: length + more_length, is_variable: true };
    }
    if let Some(length) = rest.starts_with(b":").then(|| hexadecimal_address(bytes)).flatten() {
        return Word { length, is_variable: true };
    }
    let is_variable = match has_digit {
        true => !word.ends_with(b"Exception") && !word.ends_with(b"Error"),
        false => {
            slashes > 1
                || (has_at && word.contains(&b'@'))
                || (has_dot && is_host(word, rest))
                || (length >= 6 && word.iter().all(u8::is_ascii_hexdigit))
        }
    };
    Word { length, is_variable }
}

/// The length of the IPv6 or MAC address at the start of `bytes`. Addresses need their own rule because a group such as
/// `ff` has no digit.
fn hexadecimal_address(bytes: &[u8]) -> Option<usize> {
    const BYTES_MAX: usize = 48;
    let run = bytes.iter().take(BYTES_MAX).take_while(|byte| byte.is_ascii_hexdigit() || **byte == b':').count();
    let length = bytes[..run].iter().rposition(u8::is_ascii_hexdigit)? + 1;
    let colons = bytes[..length].iter().filter(|byte| **byte == b':').count();
    (colons >= 2 && !bytes.get(length).is_some_and(|next| is_letter_or_digit(*next))).then_some(length)
}

/// True for a host name. Dotted names of classes and settings look alike, so the word must be followed by a port, or
/// end like a domain, as in `.com`.
fn is_host(word: &[u8], rest: &[u8]) -> bool {
    let has_port = matches!(rest, [b':', b'0'..=b'9', ..]) && !word.iter().any(u8::is_ascii_uppercase);
    let mut labels = word.rsplit(|byte| *byte == b'.');
    let last = labels.next().unwrap_or_default();
    let is_country = last.len() == 2 && last.iter().all(u8::is_ascii_lowercase) && labels.count() >= 2;
    has_port
        || is_country
        || matches!(last, b"com" | b"net" | b"org" | b"edu" | b"gov" | b"io" | b"dev" | b"local" | b"internal" | b"svc")
}

/// True for a unit that programs choose by the size of the number, and that must therefore be masked with the number.
fn is_unit(word: &[u8]) -> bool {
    matches!(
        word,
        b"B" | b"bytes" | b"kB" | [b'K' | b'M' | b'G' | b'T', b'B'] | [b'K' | b'M' | b'G' | b'T', b'i', b'B']
    ) || matches!(word, b"ns" | b"us" | b"ms" | b"s" | b"sec" | b"min")
}

/// True for the name of a weekday or month in `Fri, 17 Jun 2005` or `Fri Jun 17`.
fn is_in_date(word: &[u8], rest: &[u8]) -> bool {
    let is_name =
        |word: &[u8]| b"MonTueWedThuFriSatSunJanFebMarAprMayJunJulAugSepOctNovDec".chunks(3).any(|name| name == word);
    if !matches!(word, [b'A'..=b'Z', _, _]) || !is_name(word) {
        return false;
    }
    let next = rest.strip_prefix(b",").unwrap_or(rest).trim_ascii_start();
    next.first().is_some_and(u8::is_ascii_digit) || next.get(..3).is_some_and(is_name)
}

/// True for a name or ID that looks like an ordinary word, but is recognised by its context. `before` is the previous
/// word, `between` the text up to the value, and `rest` the text after the value.
fn is_named_value(before: &[u8], between: &[u8], rest: &[u8]) -> bool {
    const KEYS: [&str; 10] =
        ["id", "user", "username", "login", "account", "host", "hostname", "session", "token", "key"];
    match between {
        // `for user ann` and `for ann from 10.0.0.1`, but not `user not found`.
        b" " if before == b"user" || before == b"for" => match rest {
            [] | [b' ', b'[' | b'(', ..] | [b' ', b'b', b'y', b' ', ..] => before == b"user",
            _ => rest.strip_prefix(b" from ").and_then(<[u8]>::first).is_some_and(u8::is_ascii_digit),
        },
        // `user=ann` and `"session_id": "xyz"`.
        b"=" | b"=\"" | b"='" | b"\":\"" | b"\": \"" | b"': '" => {
            KEYS.iter().any(|key| before[before.len().saturating_sub(key.len())..].eq_ignore_ascii_case(key.as_bytes()))
        }
        _ => false,
    }
}
