//! Finds the members of JSON that no parser accepts, because the JSON is cut at either end, damaged, or in the middle
//! of other text. For example, the value of `email` is found in each of these:
//!
//! ```text
//! ame":"Ann","email":"ann@example.org","ci
//! request failed: {'email': 'ann@example.org'}
//! body="{\"email\":\"ann@example.org\"}"
//! ```
//!
//! Such text does not show which quotes open a string and which close one. So each colon is judged on its own, by the
//! key before it and the value after it. This also finds JSON that is escaped within a string, and objects as Python
//! and JavaScript print them.
use super::pattern::KeyTest;
use metlog_formats::metlog_json::nested::{NESTED_DEPTH_MAX, NESTED_PATH_BYTES_MAX, Unreadable};
use std::borrow::Cow;
use std::ops::Range;

/// A quote has this many backslashes once it has been escaped four times.
const BACKSLASHES_MAX: usize = 15;
/// In damaged text, an object may begin at any key of a path. This many of the path's last keys are tried as its start.
const STARTS_MAX: usize = 8;

/// A byte range of a text, and the unescaped value in that range.
pub(super) type Place<'v> = (Range<usize>, Cow<'v, str>);

/// Finds the values of the members whose path is covered. `field` is the key of the field that holds the text, and is
/// empty for the payload.
///
/// # Errors
/// If the text is nested too deeply to tell the path of a member.
pub(super) fn covered<'t>(field: &str, text: &'t str, is_covered: KeyTest<'_>) -> Result<Vec<Place<'t>>, Unreadable> {
    // A rule may name the end of the path, the whole path, or the whole path below the field.
    find(text, |path| {
        let starts = path.len().saturating_sub(STARTS_MAX)..path.len();
        starts.into_iter().any(|start| is_covered(&path[start..].join(".")))
            || is_covered(&path.join("."))
            || (!field.is_empty() && is_covered(&format!("{field}.{}", path.join("."))))
    })
}

/// Finds the values of the members for whose path, a list of keys, `is_wanted` returns true. In
/// `{"user": {"id": 7}}`, the paths are `[user]` and `[user, id]`.
///
/// The text is read once, byte by byte. Brackets track the depth, and each colon may end the key of a member.
///
/// # Errors
/// If the text is nested too deeply to tell the path of a member.
pub(super) fn find<'t>(
    text: &'t str,
    is_wanted: impl Fn(&[Cow<'t, str>]) -> bool,
) -> Result<Vec<Place<'t>>, Unreadable> {
    let mut places = Vec::new();
    // A member has a colon, and its key is in quotes or within brackets.
    if !text.contains(':') || !text.contains(['"', '\'', '{', '[']) {
        return Ok(places);
    }
    // The keys of the objects and arrays that enclose the current offset, outermost first.
    let mut path: Vec<Cow<'t, str>> = Vec::new();
    // For each key in the path, the bracket depth outside its value.
    let mut depths: Vec<usize> = Vec::new();
    let mut depth = 0usize;
    // Brackets before this offset are inside a string of plain text, and so do not count.
    let mut plain_until = 0;
    let mut at = 0;
    while let Some(&byte) = text.as_bytes().get(at) {
        let is_plain = at < plain_until;
        at += 1;
        match byte {
            b'{' | b'[' if !is_plain => depth += 1,
            b'}' | b']' if !is_plain => {
                depth = depth.saturating_sub(1);
                // This bracket closes the value of the path's last key.
                if depths.last() == Some(&depth) {
                    depths.pop();
                    path.pop();
                }
            }
            b':' => {
                let is_in_object = depth > 0 && !is_plain;
                let Some(name) = key_before(&text[..at - 1], is_in_object) else { continue };
                let start = text.len() - text[at..].trim_ascii_start().len();
                let rest = &text[start..];
                path.push(name);
                if is_too_long(&path) {
                    return Err(Unreadable);
                }
                // Take a wanted value whole. Descend into any other object or array, whose key then stays in the path.
                // For any other string, ignore the brackets inside it.
                if is_wanted(&path) {
                    let (range, value) = value(rest, is_in_object);
                    at = start + range.end;
                    if !value.is_empty() {
                        places.push((start + range.start..at, value));
                    }
                } else if rest.starts_with(['{', '[']) && !is_plain {
                    depths.push(depth);
                    continue;
                } else if !is_plain {
                    plain_until = start + plain_string_length(rest).unwrap_or_default();
                }
                path.pop();
            }
            _ => (),
        }
    }
    Ok(places)
}

/// Whether a path exceeds the limit on its keys or its bytes.
fn is_too_long(path: &[Cow<'_, str>]) -> bool {
    path.len() > NESTED_DEPTH_MAX || path.iter().map(|key| key.len()).sum::<usize>() > NESTED_PATH_BYTES_MAX
}

/// The key at the end of `text`, which is the text before a colon. Within an object, the key may lack its quotes.
fn key_before(text: &str, is_in_object: bool) -> Option<Cow<'_, str>> {
    let text = text.trim_ascii_end();
    if let Some(quoted) = text.strip_suffix(['"', '\'']) {
        // The key begins after its opening quote or, if that was lost, after a brace or a comma.
        let name = quoted.rsplit(['"', '\'', '{', ',']).next()?;
        // The backslashes before the closing quote show how often the key was escaped.
        let unescaped = name.trim_end_matches('\\');
        let quote = Quote { mark: b'"', backslashes: name.len() - unescaped.len() };
        let key = quote.unescaped(unescaped);
        // If the opening quote was lost, the backslashes that escaped it may remain.
        return Some(if key.starts_with('\\') { key.trim_start_matches('\\').to_owned().into() } else { key });
    }
    // If an escaped closing quote was lost, its backslashes may remain.
    let text = text.trim_end_matches('\\');
    let before = text.trim_end_matches(|c: char| c.is_alphanumeric() || "_-.@$".contains(c));
    let name = &text[before.len()..];
    let is_member = is_in_object && !name.is_empty() && before.trim_ascii_end().ends_with(['{', ',', '"']);
    is_member.then_some(name.into())
}

/// The value at the start of `text`, without its quotes. An unterminated value takes the rest of the text.
fn value(text: &str, is_in_object: bool) -> Place<'_> {
    if let Some(quote) = Quote::opening(text) {
        // A quote in the middle of a value may have been left unescaped.
        let is_last = |end: &usize| !is_in_object || ends_member(&text[end + quote.length()..]);
        let range = quote.length()..quote.closings(text).find(is_last).unwrap_or(text.len());
        return (range.clone(), quote.unescaped(&text[range]));
    }
    let end = if text.starts_with(['{', '[']) {
        nested_length(text)
    } else {
        text.find([',', '}', ']', '\r', '\n']).unwrap_or(text.len())
    };
    let value = text[..end].trim_end_matches([' ', '"', '\\']);
    (0..value.len(), value.into())
}

/// The length of the object or array at the start of `text`.
pub(super) fn nested_length(text: &str) -> usize {
    let mut depth = 0;
    let mut at = 0;
    while let Some(&byte) = text.as_bytes().get(at) {
        match byte {
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth == 1 => return at + 1,
            b'}' | b']' => depth -= 1,
            b'"' | b'\'' | b'\\' => {
                if let Some(quote) = Quote::opening(&text[at..]) {
                    let Some(end) = quote.closings(&text[at..]).next() else { break };
                    // Skip to the mark of the closing quote.
                    at += end + quote.backslashes;
                }
            }
            _ => (),
        }
        at += 1;
    }
    text.len()
}

/// The length of the string at the start of `text`, if the string is complete and holds no JSON of its own.
fn plain_string_length(text: &str) -> Option<usize> {
    let quote = Quote::opening(text)?;
    let end = quote.closings(text).next()?;
    let length = end + quote.length();
    (ends_member(&text[length..]) && !text[quote.length()..end].contains("\":")).then_some(length)
}

/// True if `text` can follow a member's value: it is empty, or starts with a comma, a closing bracket or a line break.
fn ends_member(text: &str) -> bool {
    let text = text.trim_start_matches([' ', '\t']);
    text.is_empty() || text.starts_with([',', '}', ']', '\r', '\n'])
}

/// The delimiter of a string: a quotation mark and its backslashes. Each time that JSON is put into a string, its
/// quotes get more backslashes.
#[derive(Clone, Copy)]
struct Quote {
    /// `"` or `'`.
    mark: u8,
    backslashes: usize,
}

impl Quote {
    /// The quote at the start of `text`, if there is one.
    fn opening(text: &str) -> Option<Quote> {
        let backslashes = text.bytes().take(BACKSLASHES_MAX).take_while(|byte| *byte == b'\\').count();
        let mark = *text.as_bytes().get(backslashes)?;
        matches!(mark, b'"' | b'\'').then_some(Quote { mark, backslashes })
    }

    fn length(self) -> usize {
        self.backslashes + 1
    }

    /// The offsets of the quotes that could close the string at the start of `text`.
    fn closings(self, text: &str) -> impl Iterator<Item = usize> {
        let content = &text.as_bytes()[self.length()..];
        memchr::memchr_iter(self.mark, content).filter_map(move |at| {
            let backslashes = content[..at].iter().rev().take_while(|byte| **byte == b'\\').count();
            // The content may end with backslashes of its own, each of which is escaped once more than the quote.
            // So a plain `"` closes after 0, 2, 4… backslashes, and a `\"` closes after 1, 5, 9….
            (backslashes % (2 * self.length()) == self.backslashes).then(|| self.length() + at - self.backslashes)
        })
    }

    /// Unescapes a string's content once for each level of nesting.
    fn unescaped(self, content: &str) -> Cow<'_, str> {
        let mut text = Cow::Borrowed(content);
        // Each level doubles the length of a quote: `"`, `\"`, `\\\"`.
        for _ in 0..=self.length().ilog2() {
            if let Cow::Owned(plain) = unescaped(&text) {
                text = Cow::Owned(plain);
            }
        }
        text
    }
}

/// Removes JSON's escapes from the content of a string. Content with an invalid escape is returned unchanged.
pub(super) fn unescaped(text: &str) -> Cow<'_, str> {
    if !text.contains('\\') {
        return Cow::Borrowed(text);
    }
    serde_json::from_str::<String>(&format!("\"{text}\"")).map_or(Cow::Borrowed(text), Cow::Owned)
}
