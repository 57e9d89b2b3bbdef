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
//! - By key: for logfmt's `key=value` and JSON's `"key":value` with a covered key.
//! - By value: for the values that the rule has found in the message, here `ann@example.org`. A short value such as
//!   `42` could occur by chance, so it is removed only from a text that looks like a copy (see `is_copy`).
//!
//! If the search would take too much work, it fails with `Unreadable`, and the whole message is refused.
use super::members::{self, Place, unescaped};
use super::pattern::Key;
use super::{Action, JSON_IN_STRINGS_MAX, is_json};
use metlog_formats::metlog_json::nested::{self, Unreadable};
use metlog_model::privacy::DISTINCT_BYTES_MIN;
use metlog_model::wire::Message;
use std::borrow::Cow;
use std::cell::{Cell, LazyCell};
use std::ops::Range;

/// The usual type of a message that was parsed from a line.
pub(crate) const LINE_TYPE: &str = "line";
/// The most fields that `is_copy` compares a text with. That check decides whether a value shorter than
/// [`DISTINCT_BYTES_MIN`] is removed from the text.
const PARTS_MAX: usize = 100;
/// The most bytes that are searched for one rule in one message. Each value needs its own pass over each text.
const SEARCHED_BYTES_MAX: usize = 256 << 20;
/// Searching a shorter text counts as searching this many bytes.
const TEXT_COST_MIN: usize = 16;

/// The values that a rule has found in a message, where it found them, and the action to apply to their copies.
pub(super) struct CoveredValues<'r> {
    pub values: Vec<String>,
    pub within: Within<'r>,
    pub action: &'r Action,
}

/// The part of the message in which a rule found its values.
#[derive(Clone, Copy)]
pub(super) enum Within<'r> {
    /// The fields whose keys match this pattern. Only such a rule is also searched for by key.
    Fields(&'r Key),
    /// The tokens, or any other values that are searched for without a key.
    Tokens,
}

/// Applies a rule's action to the copies of the `found` values in a message's fields and payload.
pub(super) fn redact(message: &mut Message, mut found: CoveredValues<'_>) -> Result<(), Unreadable> {
    // Punctuation and JSON's constants reveal nothing, and would match all over a line.
    let is_informative =
        |value: &str| value.contains(char::is_alphanumeric) && !matches!(value, "true" | "false" | "null");
    found.values.retain(|value| is_informative(value));
    found.values.sort_unstable();
    found.values.dedup();
    // A counter or timer was not parsed from a line, so do not search it by value. Its field `name` is the metric's
    // name, and is skipped below.
    let is_statistic = is_statistic(message);
    if is_statistic {
        found.values.clear();
    }
    if found.values.is_empty() && !matches!(found.within, Within::Fields(_)) {
        return Ok(());
    }
    // The search compares each text with the unchanged message, so collect all changes before making any. The payload
    // has no key, and so gets an empty one.
    let search = CopySearch { found, message, searched: Cell::new(0) };
    let payload = if search.is_payload_a_line()? { search.redact_text("", &message.payload, 0)? } else { None };
    let mut fields = Vec::new();
    for (at, (key, value)) in message.fields.iter().enumerate() {
        if is_statistic && key == "name" {
            continue;
        }
        // Skip a field whose whole value equals a found value. Such a field is not a copy of the line, and the rule
        // does not name it. The exception is a field that equals the payload.
        if *value == message.payload || search.found.values.binary_search(value).is_err() {
            let Some(text) = search.redact_text(key, value, 0)? else { continue };
            fields.push((at, text));
        }
    }
    if let Some(payload) = payload {
        message.payload = payload;
    }
    for (at, text) in fields {
        message.fields[at].1 = text;
    }
    Ok(())
}

/// Whether a message is a counter or a timer, which becomes a metric's value instead of a row.
pub(super) fn is_statistic(message: &Message) -> bool {
    matches!(message.r#type.as_str(), "counter" | "timer")
}

/// The search for one rule's data in one message. `searched` counts the bytes searched so far.
struct CopySearch<'s> {
    found: CoveredValues<'s>,
    message: &'s Message,
    searched: Cell<usize>,
}

impl CopySearch<'_> {
    /// True if the payload must be searched, because it may be the line that the fields were parsed from, and not a
    /// program's own text. The operator can give lines any type, so for types other than [`LINE_TYPE`] the payload's
    /// content decides.
    fn is_payload_a_line(&self) -> Result<bool, Unreadable> {
        let Message { r#type, payload, fields, .. } = self.message;
        Ok(match self.found.within {
            _ if r#type == LINE_TYPE => true,
            // The payload has a JSON member with a covered key.
            Within::Fields(key) if !members::covered("", payload, key)?.is_empty() => true,
            // The payload has a pair with a covered key, and the fields have that key too, if only within a URL.
            Within::Fields(key) if !pairs_in(payload, key).is_empty() => {
                !self.found.values.is_empty() || fields.iter().any(|(_, value)| !pairs_in(value, key).is_empty())
            }
            // The rule has found no value that the payload could be the source of.
            _ if self.found.values.is_empty() => false,
            // The payload begins like JSON, or repeats another part of the message.
            _ => nested::may_nest(payload) || self.is_copy(payload, 0),
        })
    }

    /// Applies the rule's action to the covered data in one text. Returns `None` if the text has no such data. `field`
    /// is the key of the field that holds the text, and `depth` counts the JSON strings that enclose the text.
    fn redact_text(&self, field: &str, text: &str, depth: usize) -> Result<Option<String>, Unreadable> {
        // Without values to search for, only a key can match. A key is followed by `=` or `:`, which JSON may escape.
        let may_have_key = || text.contains(['=', ':']) || (nested::may_nest(text) && text.contains('\\'));
        if self.found.values.is_empty() && !may_have_key() {
            return Ok(None);
        }
        if is_json(text) {
            return self.redact_json(text, depth);
        }
        // A place is a byte range of the text, with the unescaped value in that range. Find places by value and by key,
        // and sort them so that a range comes before the ranges inside it.
        let mut places = self.values_in(text, depth)?;
        if let Within::Fields(key) = self.found.within {
            places.extend(pairs_in(text, key));
            places.extend(members::covered(field, text, key)?);
        }
        places.sort_by_key(|(range, _)| (range.start, std::cmp::Reverse(range.end)));
        let replace = |(range, value): Place<'_>| (range, self.found.action.replacement(&value).unwrap_or_default());
        Ok(replaced(text, places.into_iter().map(replace)))
    }

    /// Applies the rule's action inside each string value of a valid JSON text; `None` if nothing changes. Keys and
    /// other values are left alone, so that the text stays valid.
    fn redact_json(&self, text: &str, depth: usize) -> Result<Option<String>, Unreadable> {
        if depth == JSON_IN_STRINGS_MAX {
            return Err(Unreadable);
        }
        let mut changes = Vec::new();
        let mut end = 0;
        while let Some(start) = text[end..].find('"').map(|at| end + at) {
            // `start..end` is the next string, including its quotes.
            let content_start = start + 1;
            let content_end = content_start + quoted_length(&text[content_start..], "\"");
            end = (content_end + 1).min(text.len());
            let is_key = text[end..].trim_ascii_start().starts_with(':');
            if is_key {
                continue;
            }
            let string = unescaped(text.get(content_start..end - 1).unwrap_or_default());
            if let Some(rewritten) = self.redact_json_string(&string, depth + 1)? {
                changes.push((start..end, serde_json::Value::from(rewritten).to_string()));
            }
        }
        Ok(replaced(text, changes.into_iter()))
    }

    /// Applies the rule's action to the unescaped content of a JSON string; `None` if nothing changes.
    fn redact_json_string(&self, string: &str, depth: usize) -> Result<Option<String>, Unreadable> {
        // The string may itself be JSON, as when Docker wraps a line of JSON.
        if let Within::Fields(key) = self.found.within
            && let Some(inner) = nested::rewritten("", string, &super::Inside { key, action: self.found.action })?
            && inner.is_changed
        {
            return Ok(Some(self.redact_text("", &inner.text, depth)?.unwrap_or(inner.text)));
        }
        self.redact_text("", string, depth)
    }

    /// Finds where the rule's values occur in the text, either verbatim or escaped.
    fn values_in(&self, text: &str, depth: usize) -> Result<Vec<Place<'_>>, Unreadable> {
        self.searched.set(self.searched.get() + self.found.values.len() * text.len().max(TEXT_COST_MIN));
        if self.searched.get() > SEARCHED_BYTES_MAX {
            return Err(Unreadable);
        }
        let is_copy = LazyCell::new(|| self.is_copy(text, depth));
        let mut places = Vec::new();
        for value in self.found.values.iter().filter(|value| value.len() <= text.len()) {
            for form in forms(value) {
                for (at, _) in text.match_indices(&*form) {
                    let range = at..at + form.len();
                    // A short value may occur by chance, so it counts only in a copy of the line.
                    if is_word(text, &range) && (value.len() >= DISTINCT_BYTES_MIN || *is_copy) {
                        places.push((range, Cow::Borrowed(value.as_str())));
                    }
                }
            }
            // Give up if overlapping values produce far more matches than the text has bytes.
            if places.len() > 2 * text.len() {
                return Err(Unreadable);
            }
        }
        Ok(places)
    }

    /// True if the text is probably a copy of the line: it contains the payload, or the value of a field that the rule
    /// does not cover, as a whole word. For example, `login bob 42` is a copy if the message has the field `user` =
    /// `bob`.
    fn is_copy(&self, text: &str, depth: usize) -> bool {
        let Message { payload, fields, .. } = self.message;
        let values = fields.iter().take(PARTS_MAX).map(|(_, value)| value);
        let parts = values.filter(|value| self.found.values.binary_search(value).is_err()).chain([payload]);
        // Compare only with shorter parts, because the text is itself one of the message's parts and would match
        // itself. `is_payload` handles a text that is a second, equally long copy of the payload.
        let is_other = |part: &&String| !part.is_empty() && part.len() < text.len();
        let is_payload = text == payload && depth > 0;
        is_payload || parts.filter(is_other).any(|part| count_as_word(part, text) > 0)
    }
}

/// Finds the values of the text's `key=value` pairs whose key matches `key`. A value may be quoted. A pair may be
/// part of a query string or of a list with `;`.
pub(super) fn pairs_in<'t>(text: &'t str, key: &Key) -> Vec<Place<'t>> {
    let mut places = Vec::new();
    let mut from = 0;
    while let Some((before, after)) = text[from..].split_once('=') {
        from += before.len() + 1;
        let word = before.rsplit([' ', '\t', '\n', '"']).next().unwrap_or_default();
        let (lead, name) = word.split_at(word.rfind(['?', '&', ';']).map_or(0, |at| at + 1));
        let is_covered = |name: &str| !name.is_empty() && key.matches(name);
        if !(is_covered(name) || (!lead.is_empty() && is_covered(word))) {
            continue;
        }
        // Outside a query string, `&` may be part of a password.
        let is_end = |c: char| matches!(c, ' ' | '\t' | '\r' | '\n') || (c == '&' && lead.ends_with(['?', '&']));
        // An escaped quote opens a value that is inside another quoted value, as in `raw="password=\"x\""`.
        let quote = ["\"", "\\\"", "'"].into_iter().find(|quote| after.starts_with(quote));
        let start = from + quote.map_or(0, str::len);
        let rest = &text[start..];
        let value = match quote {
            Some(quote) => &rest[..quoted_length(rest, quote)],
            None => rest.split(is_end).next().unwrap_or_default().trim_end_matches('"'),
        };
        from = start + value.len();
        if !value.is_empty() {
            places.push((start..from, if quote.is_some() { unescaped(value) } else { value.into() }));
        }
    }
    places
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

/// The length of `text` before the closing `quote`, or its whole length if the quote is never closed.
fn quoted_length(text: &str, quote: &str) -> usize {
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

/// The forms in which a value may appear: verbatim, and escaped as in JSON and logfmt if that differs.
pub(super) fn forms(value: &str) -> impl Iterator<Item = Cow<'_, str>> {
    let escaped = value.contains(|c: char| matches!(c, '"' | '\\') || c.is_control()).then(|| {
        let quoted = serde_json::Value::from(value).to_string();
        // Leave out the surrounding quotes.
        Cow::Owned(quoted[1..quoted.len() - 1].to_owned())
    });
    [Cow::Borrowed(value)].into_iter().chain(escaped)
}

/// How often a value occurs in a text as a whole word, in any of its forms.
pub(super) fn count_as_word(value: &str, text: &str) -> usize {
    let count = |form: &str| text.match_indices(form).filter(|(at, _)| is_word(text, &(*at..at + form.len()))).count();
    forms(value).map(|form| count(&form)).sum()
}

/// True if the range is a whole word: it neither begins nor ends within a run of letters and digits. The letter in an
/// escape sequence `\n` or `\t` does not count.
fn is_word(text: &str, range: &Range<usize>) -> bool {
    let splits_word = |at: usize| {
        let (before, after) = text.split_at(at);
        let is_escape = before.ends_with("\\n") || before.ends_with("\\t");
        let is_plain = |c: char| c.is_ascii_alphanumeric();
        before.ends_with(is_plain) && after.starts_with(is_plain) && !is_escape
    };
    !splits_word(range.start) && !splits_word(range.end)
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
