//! Removes data that a privacy rule covers from *copies* of a log line.
//!
//! Log shippers often parse a line into fields, and also keep the original line, in the payload or in another field.
//! Masking only the parsed field would leave the secret in that copy. For a rule that masks the field `email`:
//!
//! ```text
//! field      before                             after
//! email      ann@example.org                    ***                      changed by the rule itself
//! original   level=info email=ann@example.org   level=info email=***     changed by this module
//! ```
//!
//! A copy can be in any field and any format, so each of the message's texts is searched in two ways:
//!
//! - By key: for the `pairs` and the `members` with a covered key.
//! - By value: for all values that the rule has found in the message, here `ann@example.org`. A short value such as
//!   `ann` could occur by chance, so it is removed only from a text that looks like a copy (see `is_copy`). One as short
//!   as `ok` or `200` is never searched for.
use super::finder::{Finder, has_word, is_word};
use super::members::{self, Place, unescaped};
use super::pairs::{has_separator, pairs_in, quoted_length, without_framing};
use super::pattern::{Key, NAMES};
use super::values::OF_STATISTIC;
use super::{Hashes, Inside, JSON_IN_STRINGS_MAX, Replacer, Rules, entries, is_json, texts_of};
use metlog_formats::metlog_json::nested::{self, Unreadable};
use metlog_model::privacy::Found;
use metlog_model::wire::Message;
use std::borrow::Cow;
use std::cell::LazyCell;
use std::ops::Range;

/// The usual type of a message that was parsed from a line.
pub(crate) const LINE_TYPE: &str = "line";
/// The length from which a value is removed wherever it occurs. A shorter one may be there by chance.
const DISTINCT_BYTES_MIN: usize = 6;
/// The shortest word and the shortest number that are searched for at all. Logs are full of small numbers.
const WORD_BYTES_MIN: usize = 3;
const NUMBER_DIGITS_MIN: usize = 4;
/// The most fields that `is_copy` compares a text with, and the length from which one of them shows a copy.
const PARTS_MAX: usize = 100;
const PART_BYTES_MIN: usize = 3;

/// The values that a rule has found in a message, where it found them, and what replaces their copies.
pub(super) struct CoveredValues<'r> {
    pub values: Vec<String>,
    pub within: Within<'r>,
    pub replacer: Replacer<'r>,
}

/// The part of the message in which a rule found its values.
#[derive(Clone, Copy)]
pub(super) enum Within<'r> {
    /// The fields whose keys match this pattern. Only such a rule is also searched for by key.
    Fields(&'r Key),
    /// The tokens, or any other values that are searched for without a key.
    Tokens,
}

impl Rules {
    /// See [`metlog_formats::Redactor::copies`].
    pub(super) fn cover_shared(&self, found: &[Found], shared: &mut Vec<(String, String)>) -> Result<(), Unreadable> {
        let mut found = Vec::from_iter(found);
        found.sort_by_key(|it| it.rule);

        let mut message = Message { fields: shared.clone(), ..Message::default() };
        let hashes = Hashes::default();
        for of_rule in found.chunk_by(|one, other| one.rule == other.rule) {
            let replacer = Replacer::new(&self.rules[of_rule[0].rule].rule.action, &hashes);
            let values = of_rule.iter().map(|it| it.value.clone()).collect();
            redact(&mut message, CoveredValues { values, within: Within::Tokens, replacer })?;
        }
        *shared = message.fields;
        Ok(())
    }
}

/// Applies a rule's action to the copies of the covered values in a message's fields, payload and tokens. Returns the
/// values that it has searched for.
pub(super) fn redact(message: &mut Message, covered: CoveredValues<'_>) -> Result<Vec<String>, Unreadable> {
    let CoveredValues { values, within, replacer } = covered;
    if values.is_empty() {
        return Ok(values);
    }
    let values = searchable(values);
    let text_bytes_max = texts_of(message).chain(message.tokens.iter().map(String::as_str)).map(str::len).max();
    let finder = Finder::new(values.iter().map(String::as_str), text_bytes_max.unwrap_or_default());

    // The search compares each text with the unchanged message, so collect all changes before making any. The payload
    // and the tokens have no key, and so get an empty one.
    let search = CopySearch { values: &values, finder, within, replacer, message };
    let is_statistic = is_statistic(message);
    let payload = if is_statistic { None } else { search.redact_text("", &message.payload, 0)? };
    let tokens = message.tokens.iter().map(|token| search.redact_text("", token, 0));
    let tokens: Vec<_> = tokens.collect::<Result<_, _>>()?;
    let mut fields = Vec::new();
    for (at, (key, value)) in message.fields.iter().enumerate() {
        let is_spared = NAMES.contains(&key.as_str()) || (is_statistic && OF_STATISTIC.contains(&key.as_str()));
        if !is_spared
            && let Some(text) = search.redact_text(key, value, 0)?
            && !(replacer.is_named)(key)
        {
            fields.push((at, text));
        }
    }

    if let Some(payload) = payload {
        message.payload = payload;
    }
    for (token, text) in message.tokens.iter_mut().zip(tokens) {
        if let Some(text) = text {
            *token = text;
        }
    }
    for (at, text) in fields {
        message.fields[at].1 = text;
    }
    Ok(values)
}

/// The values to search for, sorted. Those of JSON are joined by their strings and numbers, and others by their
/// form [`without_framing`].
fn searchable(mut values: Vec<String>) -> Vec<String> {
    let mut parts = Vec::new();
    for json in values.iter().filter(|value| is_json(value)) {
        parts.extend(strings_in(json).map(|(_, string)| string.into_owned()));
        parts.extend(numbers_in(json).into_iter().map(|range| json[range].to_owned()));
    }
    for value in values.iter().filter(|value| !is_json(value)) {
        parts.extend(Some(without_framing(value)).filter(|bare| bare.len() < value.len()).map(str::to_owned));
    }
    values.append(&mut parts);

    values.retain(|value| is_searchable(value));
    values.sort_unstable();
    values.dedup();
    values
}

/// False for a value that any text may have by chance, even a copy of the line.
fn is_searchable(value: &str) -> bool {
    if value.contains(char::is_alphabetic) {
        value.len() >= WORD_BYTES_MIN && !matches!(value, "true" | "false" | "null")
    } else {
        value.matches(char::is_numeric).count() >= NUMBER_DIGITS_MIN
    }
}

/// Whether a message is a counter or a timer, which becomes a metric's value instead of a row.
pub(super) fn is_statistic(message: &Message) -> bool {
    matches!(message.r#type.as_str(), "counter" | "timer")
}

/// The search for one rule's data in one message.
struct CopySearch<'s> {
    /// The covered values, sorted.
    values: &'s [String],
    finder: Finder<'s>,
    within: Within<'s>,
    replacer: Replacer<'s>,
    message: &'s Message,
}

impl CopySearch<'_> {
    fn is_covered(&self, value: &str) -> bool {
        self.values.binary_search_by(|covered| covered.as_str().cmp(value)).is_ok()
    }

    /// Applies the rule's action to the covered data in one text. Returns `None` if the text has no such data. `field`
    /// is the key of the field that holds the text, and `depth` counts the JSON strings that enclose the text.
    fn redact_text(&self, field: &str, text: &str, depth: usize) -> Result<Option<String>, Unreadable> {
        if is_json(text) {
            return self.redact_json(text, depth);
        }

        // A place is a byte range of the text, with the unescaped value in that range. Find places by value and by key.
        let mut places = self.values_in(text, depth);
        if let Within::Fields(key) = self.within {
            places.extend(keyed_in(field, text, key)?);
        }
        Ok(replaced_places(text, places, self.replacer))
    }

    /// Applies the rule's action inside each string value of a valid JSON text, and to each number that is a covered
    /// value; `None` if nothing changes. Keys are left alone, and the text stays valid.
    fn redact_json(&self, text: &str, depth: usize) -> Result<Option<String>, Unreadable> {
        if depth == JSON_IN_STRINGS_MAX {
            return Err(Unreadable);
        }
        let quoted = |string: String| serde_json::Value::from(string).to_string();
        let mut changes = Vec::new();
        if let Within::Fields(key) = self.within {
            for (range, value) in entries::covered(text, &|name| key.matches(name)) {
                changes.push((range, quoted(self.replacer.replacement(&value).unwrap_or_default())));
            }
        }
        for (range, string) in strings_in(text) {
            changes.extend(self.redact_json_string(&string, depth + 1)?.map(|rewritten| (range, quoted(rewritten))));
        }
        for range in numbers_in(text) {
            let number = &text[range.clone()];
            if number.len() >= DISTINCT_BYTES_MIN && self.is_covered(number) {
                changes.push((range, quoted(self.replacer.replacement(number).unwrap_or_default())));
            }
        }
        changes.sort_by_key(|(range, _)| range.start);
        Ok(replaced(text, changes.into_iter()))
    }

    /// Applies the rule's action to the unescaped content of a JSON string; `None` if nothing changes.
    fn redact_json_string(&self, string: &str, depth: usize) -> Result<Option<String>, Unreadable> {
        // The string may itself be JSON, as when Docker wraps a line of JSON.
        if let Within::Fields(key) = self.within
            && let Some(inner) = nested::rewritten("", string, &Inside::new(key, self.replacer))?
            && inner.is_changed
        {
            return Ok(Some(self.redact_text("", &inner.text, depth)?.unwrap_or(inner.text)));
        }
        self.redact_text("", string, depth)
    }

    /// Finds where the rule's values occur in the text. A text with too many occurrences to list is covered whole.
    fn values_in<'t>(&'t self, text: &'t str, depth: usize) -> Vec<Place<'t>> {
        // A short value may occur by chance, so it counts only in a copy of the line.
        let is_copy = LazyCell::new(|| self.is_copy(text, depth));
        let is_kept =
            |range: &Range<usize>, value: &str| is_word(text, range) && (value.len() >= DISTINCT_BYTES_MIN || *is_copy);
        match self.finder.find(text, is_kept) {
            Some(found) => found.into_iter().map(|(range, value)| (range, Cow::Borrowed(value))).collect(),
            None => vec![(0..text.len(), Cow::Borrowed(text))],
        }
    }

    /// True if the text is probably a copy of the line: it contains the payload, or the value of a field that the rule
    /// does not cover, as a whole word. For example, `login bob 4711` is a copy if the message has the field `user` =
    /// `bob`.
    fn is_copy(&self, text: &str, depth: usize) -> bool {
        let Message { payload, fields, .. } = self.message;
        let values = fields.iter().take(PARTS_MAX).map(|(_, value)| value);
        let parts = values.filter(|value| !self.is_covered(value)).chain([payload]);
        // Compare only with shorter parts, because the text is itself one of the message's parts and would match
        // itself. `is_payload` handles a text that is a second, equally long copy of the payload.
        let is_other = |part: &&String| (PART_BYTES_MIN..text.len()).contains(&part.len());
        let is_payload = text == payload && depth > 0;
        is_payload || parts.filter(is_other).any(|part| has_word(text, part))
    }
}

/// Finds the values of the pairs and members with a covered key, in a text that is not valid JSON. `field` is the key
/// of the field that holds the text.
pub(super) fn keyed_in<'t>(field: &str, text: &'t str, key: &Key) -> Result<Vec<Place<'t>>, Unreadable> {
    if !has_separator(text) {
        return Ok(Vec::new());
    }
    let is_covered = |name: &str| key.matches(name);
    let mut places = pairs_in(text, &is_covered);
    places.extend(members::covered(field, text, &is_covered)?);
    Ok(places)
}

/// Finds the strings of a valid JSON text that are not keys. A string's range includes its quotes.
pub(super) fn strings_in(json: &str) -> impl Iterator<Item = Place<'_>> {
    let mut end = 0;
    std::iter::from_fn(move || {
        loop {
            let start = end + json[end..].find('"')?;
            let content_end = start + 1 + quoted_length(&json[start + 1..], "\"");
            end = (content_end + 1).min(json.len());
            if !json[end..].trim_ascii_start().starts_with(':') {
                return Some((start..end, unescaped(&json[start + 1..content_end])));
            }
        }
    })
}

/// Finds the numbers of a valid JSON text that are not inside its strings.
pub(super) fn numbers_in(json: &str) -> Vec<Range<usize>> {
    let mut numbers = Vec::new();
    let mut end = 0;
    while let Some(start) = json[end..].find(|c: char| matches!(c, '"' | '-' | '0'..='9')).map(|at| end + at) {
        let rest = &json[start..];
        if let Some(content) = rest.strip_prefix('"') {
            end = (start + quoted_length(content, "\"") + 2).min(json.len());
        } else {
            end = start + rest.find([',', ']', '}', ' ', '\t', '\r', '\n']).unwrap_or(rest.len());
            numbers.push(start..end);
        }
    }
    numbers
}

/// Replaces the values at these places of a text; `None` if there are none.
pub(super) fn replaced_places(text: &str, mut places: Vec<Place<'_>>, replacer: Replacer<'_>) -> Option<String> {
    // A range comes before the ranges inside it, which need no replacement of their own.
    places.sort_by_key(|(range, _)| (range.start, std::cmp::Reverse(range.end)));
    places.dedup_by(|(inner, _), (outer, _)| inner.end <= outer.end);
    let replace = |(range, value): Place<'_>| (range, replacer.replacement(&value).unwrap_or_default());
    replaced(text, places.into_iter().map(replace))
}

/// Replaces ranges of a text; `None` if there are no changes. The changes must be sorted by their start. A range that
/// overlaps the previous one is merged into it.
pub(super) fn replaced(text: &str, changes: impl Iterator<Item = (Range<usize>, String)>) -> Option<String> {
    let mut changes = changes.peekable();
    // Return early if there is no change.
    changes.peek()?;
    let mut result = String::new();
    let mut end = 0;
    for (range, replacement) in changes {
        if range.start >= end {
            result.extend([&text[end..range.start], &replacement]);
        }
        end = end.max(range.end);
    }
    Some(result + &text[end..])
}
