//! Finds the values with a covered key in XML, which may be cut, damaged or in the middle of other text. For example,
//! the value of `password` is found in each of these:
//!
//! ```text
//! <password>x</password>                  <wsse:Password Type="text"><![CDATA[x]]></wsse:Password>
//! <add key="password" value="x"/>         <Data Name="Password">x</Data>
//! <name>password</name><value>x</value>
//! ```
//!
//! An attribute such as `password="x"` is an ordinary pair, which `pairs` finds.
use super::members::Place;
use super::pairs::{is_name_char, is_name_start, quoted_at};
use super::pattern::KeyTest;
use std::borrow::Cow;
use std::cell::LazyCell;
use std::ops::Range;

/// The attributes and elements that hold the key of an entry, and those that hold its value.
const KEY_NAMES: [&str; 2] = ["name", "key"];
pub(super) const VALUE_NAME: &str = "value";
/// XML's escape sequences. The last one could make another.
const ENTITIES: [(&str, &str); 5] = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")];

/// Finds the values of the text's elements and entries that have a covered key.
pub(super) fn covered<'t>(text: &'t str, is_covered: KeyTest<'_>) -> Vec<Place<'t>> {
    let mut places = Vec::new();
    let last_end_tag = LazyCell::new(|| text.rfind("</"));
    let mut follows_key = false;
    let mut from = 0;
    while let Some(at) = text[from..].find('<') {
        from += at + 1;
        let Some(tag) = StartTag::new(text, from, is_covered) else { continue };
        let name = tag.name.rsplit(':').next().unwrap_or_default();
        let is_element = is_covered(name) || (follows_key && name.eq_ignore_ascii_case(VALUE_NAME));
        let own_text = tag.end.map(|end| end..text[end..].find('<').map_or(text.len(), |length| end + length));
        follows_key = is_key_name(name) && own_text.clone().is_some_and(|key| is_covered(&text[key]));

        let range = match (tag.value, own_text) {
            (Some(start), _) if is_element || tag.has_covered_key => attribute_value(text, start),
            // In `usage: login <password> now`, the tag only stands for a value.
            (_, Some(own)) if text[own.clone()].starts_with(' ') && *last_end_tag < Some(own.start) => continue,
            (_, Some(own)) if is_element => content(text, own.start, tag.name),
            (_, Some(own)) if tag.has_covered_key => own,
            _ => continue,
        };
        from = range.end;
        places.extend(place(text, range));
    }
    places
}

/// What the search needs of a tag that begins an element.
struct StartTag<'t> {
    /// With its namespace's prefix.
    name: &'t str,
    /// Whether one of [`KEY_NAMES`] holds a covered key.
    has_covered_key: bool,
    /// Where the value of the attribute [`VALUE_NAME`] begins, with its quote.
    value: Option<usize>,
    /// Where the element's content begins; `None` if the element is empty, or the tag is incomplete.
    end: Option<usize>,
}

impl<'t> StartTag<'t> {
    /// Reads the tag whose name begins at `start`.
    fn new(text: &'t str, start: usize, is_covered: KeyTest<'_>) -> Option<StartTag<'t>> {
        // Stop at the next tag, so that no byte is read for two.
        let text = &text[..text[start..].find('<').map_or(text.len(), |length| start + length)];
        let (name, mut rest) = split_name(&text[start..])?;
        let mut tag = StartTag { name, has_covered_key: false, value: None, end: None };

        while let Some((attribute, after)) = split_name(rest.trim_ascii_start()) {
            rest = after.trim_ascii_start();
            let Some(value) = rest.strip_prefix('=') else { continue };
            let start = text.len() - value.trim_ascii_start().len();
            let range = attribute_value(text, start);
            tag.has_covered_key |= is_key_name(attribute) && is_covered(&text[range.clone()]);
            if attribute.eq_ignore_ascii_case(VALUE_NAME) {
                tag.value = Some(start);
            }
            rest = text[range.end..].trim_start_matches(['\\', '"', '\'']);
        }
        tag.end = rest.trim_ascii_start().strip_prefix('>').map(|after| text.len() - after.len());
        Some(tag)
    }
}

/// The name at the start of a text, and the rest.
fn split_name(text: &str) -> Option<(&str, &str)> {
    let rest = text.trim_start_matches(|c| is_name_char(c) || c == ':');
    text.starts_with(is_name_start).then(|| text.split_at(text.len() - rest.len()))
}

pub(super) fn is_key_name(name: &str) -> bool {
    KEY_NAMES.iter().any(|known| name.eq_ignore_ascii_case(known))
}

/// The value of an attribute that begins at `start`, without its quotes.
fn attribute_value(text: &str, start: usize) -> Range<usize> {
    let bare = || start..text[start..].find([' ', '\t', '\r', '\n', '>']).map_or(text.len(), |length| start + length);
    quoted_at(text, start).unwrap_or_else(bare)
}

/// The content of an element, with its children. An element without an end tag takes the rest of the text.
fn content(text: &str, start: usize, name: &str) -> Range<usize> {
    let is_end_tag = |at: &usize| text[at + 2..].strip_prefix(name).is_some_and(|rest| !rest.starts_with(is_name_char));
    start..text[start..].match_indices("</").map(|(at, _)| start + at).find(is_end_tag).unwrap_or(text.len())
}

/// The value in a range of the text, without the whitespace, the CDATA section or the escape sequences of XML.
fn place(text: &str, range: Range<usize>) -> Option<Place<'_>> {
    let raw = text[range].trim_ascii();
    let in_section = raw.strip_prefix("<![CDATA[").and_then(|rest| rest.strip_suffix("]]>"));
    let raw = in_section.unwrap_or(raw);

    let mut value = Cow::Borrowed(raw);
    if in_section.is_none() && raw.contains('&') {
        value = ENTITIES.iter().fold(value, |value, (entity, plain)| value.replace(entity, plain).into());
    }
    let start = raw.as_ptr().addr() - text.as_ptr().addr();
    (!raw.is_empty()).then(|| (start..start + raw.len(), value))
}
