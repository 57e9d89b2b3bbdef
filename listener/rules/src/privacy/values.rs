//! Applies a rule's pattern to the values of a message: its payload, its tokens and its fields.
use super::copies::{self, CoveredValues, Within};
use super::finder::rest_of_decimal;
use super::pattern::NAMES;
use super::prefilter::Prefilter;
use super::{HASH_DIGITS, KeepAll, Replacer, is_json, unescape};
use metlog_formats::UNREADABLE;
use metlog_formats::metlog_json::nested;
use metlog_logs::parse::unpacked::{LIST_FIELD, List};
use metlog_model::wire::Message;
use regex::{Match, Regex};
use std::ops::Range;

/// The numbers of hex digits that the ID of a span or a trace may have.
const ID_DIGITS: [usize; 2] = [16, 32];
/// The fields of a counter or timer that are not tags.
pub(super) const OF_STATISTIC: [&str; 2] = ["name", "rate"];

/// The pattern of a payload rule.
#[derive(Debug)]
pub(super) struct Pattern {
    regex: Regex,
    prefilter: Prefilter,
}

impl Pattern {
    pub(super) fn new(regex: &Regex) -> Pattern {
        Pattern { regex: regex.clone(), prefilter: Prefilter::new(std::iter::once(regex)) }
    }

    pub(super) fn is_match(&self, text: &str) -> bool {
        self.prefilter.may_match(text) && self.regex.is_match(text)
    }

    pub(super) fn find_iter<'t>(&self, text: &'t str) -> impl Iterator<Item = Match<'t>> {
        self.regex.find_iter(text)
    }
}

/// Replaces each match in the message. An error is the reason why the message is rejected.
pub(super) fn redact(message: &mut Message, pattern: &Pattern, replacer: Replacer<'_>) -> Result<(), &'static str> {
    let is_statistic = copies::is_statistic(message);
    for (key, value) in &mut message.fields {
        let is_spared = !is_searched(key, value) || (is_statistic && OF_STATISTIC.contains(&key.as_str()));
        if !is_spared
            && let Some(redacted) = redacted_text(value, pattern, replacer)
            && !(replacer.is_named)(key)
        {
            *value = redacted;
        }
    }
    for token in &mut message.tokens {
        if let Some(redacted) = redacted_text(token, pattern, replacer) {
            *token = redacted;
        }
    }
    if is_statistic && message.payload.trim().parse::<f64>().is_ok() {
        return Ok(());
    }
    unescape(&mut message.payload)?;
    let Some(payload) = replaced(&message.payload, pattern, replacer) else { return Ok(()) };
    // In a field that quotes the payload, a pattern with `^` or a quote in it finds nothing. So search by value too.
    let original = std::mem::take(&mut message.payload);
    let values = matches(&original, pattern).map(|found| found.as_str().to_owned()).collect();
    copies::redact(message, CoveredValues { values, within: Within::Tokens, replacer }).map_err(|_| UNREADABLE)?;
    message.payload = payload;
    Ok(())
}

/// Whether patterns apply to a field or tag. They spare the values that metlog needs whole: a pattern for card numbers
/// would match some random IDs.
fn is_searched(key: &str, value: &str) -> bool {
    match key {
        "trace_id" | "span_id" => !(ID_DIGITS.contains(&value.len()) && value.bytes().all(|it| it.is_ascii_hexdigit())),
        LIST_FIELD => List::from_field(value).is_none(),
        _ => !NAMES.contains(&key),
    }
}

/// A text with each match replaced; `None` if there is no match. An escape sequence in JSON could hide a match, so JSON
/// is searched without those first.
fn redacted_text(text: &str, pattern: &Pattern, replacer: Replacer<'_>) -> Option<String> {
    let may_hide_match = nested::may_nest(text) && text.contains('\\');
    let unescaped = if may_hide_match { nested::rewritten("", text, &KeepAll).ok().flatten() } else { None };
    let text = unescaped.as_ref().map(|it| it.text.as_str()).filter(|it| pattern.is_match(it)).unwrap_or(text);
    let redacted = replaced(text, pattern, replacer)?;

    // A list or map of OTLP becomes fields only while it is valid JSON, which a mask in place of a number is not.
    if is_json(text) && !is_json(&redacted) {
        return with_numbers_as_strings(text, pattern, replacer).or(Some(redacted));
    }
    Some(redacted)
}

/// Like [`replaced`] for valid JSON, but a number with a match inside it becomes a string.
fn with_numbers_as_strings(json: &str, pattern: &Pattern, replacer: Replacer<'_>) -> Option<String> {
    let mut changes = Vec::from_iter(replacements(json, pattern, replacer));
    let mut quotes = Vec::new();
    for number in copies::numbers_in(json) {
        let first = changes.partition_point(|(range, _)| range.start < number.start);
        if changes.get(first).is_some_and(|(range, _)| range.end <= number.end) {
            quotes.extend([number.start, number.end].map(|at| (at..at, "\"".to_owned())));
        }
    }
    changes.append(&mut quotes);
    changes.sort_by_key(|(range, _)| (range.start, range.end));
    copies::replaced(json, changes.into_iter())
}

/// The text with each match replaced; `None` if there is no match.
pub(super) fn replaced(text: &str, pattern: &Pattern, replacer: Replacer<'_>) -> Option<String> {
    // Most texts have no match, and this test is quicker than a search for its place.
    if !pattern.is_match(text) {
        return None;
    }
    copies::replaced(text, replacements(text, pattern, replacer))
}

/// The place of each match, with the text to put there.
fn replacements(text: &str, pattern: &Pattern, replacer: Replacer<'_>) -> impl Iterator<Item = (Range<usize>, String)> {
    matches(text, pattern).map(move |found| (found.range(), replacer.replacement(found.as_str()).unwrap_or_default()))
}

fn matches<'t>(text: &'t str, pattern: &Pattern) -> impl Iterator<Item = Match<'t>> {
    // A pattern that matches both parts of a decimal number is meant for such numbers.
    let is_in_decimal =
        |found: &Match<'_>| rest_of_decimal(text, &found.range()).is_some_and(|it| !pattern.is_match(it));
    pattern
        .find_iter(text)
        .filter(move |found| !found.is_empty() && !is_chance_number(text, found) && !is_in_decimal(found))
}

/// Whether a match is some digits within an earlier rule's hash, or within a trace ID, which has the same form.
fn is_chance_number(text: &str, found: &Match<'_>) -> bool {
    let bytes = text.as_bytes();
    let is_hex = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let is_number = |bytes: &[u8]| bytes.iter().all(u8::is_ascii_digit);
    let before = bytes[..found.start()].iter().rev().take(HASH_DIGITS).take_while(is_hex).count();
    let after = bytes[found.end()..].iter().take(HASH_DIGITS).take_while(is_hex).count();
    let word = &bytes[found.start() - before..found.end() + after];
    word.len() == HASH_DIGITS && !is_number(word) && is_number(&bytes[found.range()])
}
