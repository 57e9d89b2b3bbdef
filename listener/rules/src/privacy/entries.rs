//! Finds the entries of JSON that hold their key as a value. The value of `token` is found in each of these, and in the
//! fields that are made of them:
//!
//! ```text
//! [{"name":"token","value":"x"}]        {"Value":"x","Key":"token"}        [["token","x"]]
//! ```
//!
//! A list counts only if it has two items and is within another list. Any other is rather a list of names.
use super::markup::{VALUE_NAME, is_key_name};
use super::members::{Place, unescaped};
use super::pairs::quoted_length;
use super::pattern::KeyTest;
use std::borrow::Cow;
use std::collections::HashSet;
use std::ops::Range;

/// The end of the key [`VALUE_NAME`], whose first letter may be a capital.
pub(super) const VALUE_KEY_END: &str = "alue\"";

/// An object or a list that has begun.
#[derive(Default)]
struct Open<'t> {
    start: usize,
    is_list: bool,
    is_in_list: bool,
    /// The latest key of an object, and the number of a list's items so far.
    key: &'t str,
    items: usize,
    has_covered_key: bool,
    value: Option<Range<usize>>,
}

impl Open<'_> {
    /// Notes the value of a member, or an item.
    fn add(&mut self, text: &str, range: Range<usize>, is_covered: KeyTest<'_>) {
        let is_key = if self.is_list { self.is_in_list && self.items == 0 } else { is_key_name(self.key) };
        if is_key {
            self.has_covered_key |= text[range.clone()].starts_with('"') && is_covered(&place(text, range).1);
        } else if self.is_list {
            self.value = (self.items == 1).then_some(range);
        } else if self.key.eq_ignore_ascii_case(VALUE_NAME) {
            self.value = Some(range);
        }
        self.items += 1;
    }

    fn covered_value(self) -> Option<Range<usize>> {
        self.value.filter(|_| self.has_covered_key)
    }
}

/// Finds the values of the entries with a covered key. The JSON may be cut at its end, or follow other text. A string's
/// range includes its quotes.
pub(super) fn covered<'t>(text: &'t str, is_covered: KeyTest<'_>) -> Vec<Place<'t>> {
    let has_list_in_list = || text.split('[').skip(1).any(|between| between.trim_ascii_start().is_empty());
    if !text.contains(VALUE_KEY_END) && !has_list_in_list() {
        return Vec::new();
    }

    let mut ranges = Vec::new();
    let mut open: Vec<Open<'t>> = Vec::new();
    let mut at = 0;
    while let Some(&byte) = text.as_bytes().get(at) {
        let mut start = at;
        at += 1;
        match byte {
            b'{' | b'[' => {
                let is_in_list = open.last().is_some_and(|outer| outer.is_list);
                open.push(Open { start, is_list: byte == b'[', is_in_list, ..Open::default() });
                continue;
            }
            _ if open.is_empty() || byte.is_ascii_whitespace() || matches!(byte, b',' | b':') => continue,
            b'}' | b']' => {
                let Some(closed) = open.pop() else { continue };
                start = closed.start;
                ranges.extend(closed.covered_value());
            }
            b'"' => at = (at + quoted_length(&text[at..], "\"") + 1).min(text.len()),
            _ => at = text[start..].find(|c| ",{}[]\" \t\r\n".contains(c)).map_or(text.len(), |length| start + length),
        }

        let Some(outer) = open.last_mut() else { continue };
        if byte == b'"' && text[at..].trim_ascii_start().starts_with(':') {
            outer.key = text[start..at].trim_matches('"');
        } else {
            outer.add(text, start..at, is_covered);
        }
    }
    ranges.extend(open.into_iter().filter_map(Open::covered_value));

    // An entry within a covered value needs no place of its own.
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|inner, outer| inner.end <= outer.end);
    ranges.into_iter().map(|range| place(text, range)).collect()
}

fn place(text: &str, range: Range<usize>) -> Place<'_> {
    let content = &text[without_quotes(text, range.clone())];
    let is_string = content.len() < range.len();
    (range, if is_string { unescaped(content) } else { Cow::Borrowed(content) })
}

/// The content of a string, whose closing quote may be cut off. The range of any other value stays.
pub(super) fn without_quotes(text: &str, range: Range<usize>) -> Range<usize> {
    let Some(content) = text[range.clone()].strip_prefix('"') else { return range };
    range.start + 1..range.end - usize::from(content.ends_with('"'))
}

/// The key of a list's item, if this field may hold the item's key: `headers[0]` for `headers[0].name`.
#[inline]
pub(super) fn item_named_by(field: &str) -> Option<&str> {
    let item = match field.as_bytes() {
        [.., b']', b'.', b'n' | b'N', b'a', b'm', b'e'] => field.len() - ".name".len(),
        [.., b']', b'.', b'k' | b'K', b'e', b'y'] => field.len() - ".key".len(),
        [.., b']', b'[', b'0', b']'] => field.len() - "[0]".len(),
        _ => return None,
    };
    Some(&field[..item])
}

/// The keys of the fields that hold the value of an entry with a covered key.
pub(super) fn covered_fields(fields: &[(String, String)], is_covered: KeyTest<'_>) -> HashSet<String> {
    let items = fields.iter().filter_map(|(key, value)| item_named_by(key).filter(|_| is_covered(value)));
    let mut keys = HashSet::from_iter(items.flat_map(|it| [".value", ".Value", "[1]"].map(|end| format!("{it}{end}"))));
    if !keys.is_empty() {
        for longer_list in fields.iter().filter_map(|(key, _)| key.strip_suffix("[2]")) {
            keys.remove(&format!("{longer_list}[1]"));
        }
    }
    keys
}
