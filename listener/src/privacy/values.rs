//! Applies a rule's pattern to the values of a message: its payload, its tokens and its fields.
use super::copies::{self, CoveredValues, Within};
use super::pattern::NAMES;
use super::{Action, HASH_DIGITS, KeepAll, unescape};
use metlog_formats::UNREADABLE;
use metlog_formats::metlog_json::nested;
use metlog_logs::parse::unpacked::LIST_FIELD;
use metlog_model::wire::Message;
use regex::{Match, Regex};

/// The fields that metlog needs whole, besides [`NAMES`]. A pattern for card numbers would match some random IDs.
const LINKS: [&str; 3] = ["trace_id", "span_id", LIST_FIELD];
/// The fields of a counter or timer that are not tags.
const OF_STATISTIC: [&str; 2] = ["name", "rate"];

/// Whether a field rule replaces the whole value of the field with this key. Patterns leave such a value to that rule,
/// whose hash would otherwise be the hash of their mask.
pub(super) type IsNamed<'f> = &'f dyn Fn(&str) -> bool;

/// Replaces each match in the message. An error is the reason why the message is rejected.
pub(super) fn redact(
    message: &mut Message,
    pattern: &Regex,
    action: &Action,
    is_named: IsNamed<'_>,
) -> Result<(), &'static str> {
    let is_statistic = copies::is_statistic(message);
    for (key, value) in &mut message.fields {
        if !(is_statistic && OF_STATISTIC.contains(&key.as_str())) {
            redact_field(key, value, pattern, action, is_named);
        }
    }
    for token in &mut message.tokens {
        redact_text(token, pattern, action);
    }
    unescape(&mut message.payload)?;
    let Some(payload) = replaced(&message.payload, pattern, action) else { return Ok(()) };
    // In a field that quotes the payload, a pattern with `^` or a quote in it finds nothing. So search by value too.
    let original = std::mem::take(&mut message.payload);
    let values = matches(&original, pattern).map(|found| found.as_str().to_owned()).collect();
    copies::redact(message, CoveredValues { values, within: Within::Tokens, action }).map_err(|_| UNREADABLE)?;
    message.payload = payload;
    Ok(())
}

/// Whether patterns apply to the value of a field or tag with this key.
pub(super) fn is_searched(key: &str) -> bool {
    !NAMES.contains(&key) && !LINKS.contains(&key)
}

/// Replaces each match in the value of a field or tag.
pub(super) fn redact_field(key: &str, value: &mut String, pattern: &Regex, action: &Action, is_named: IsNamed<'_>) {
    if is_searched(key) && !is_named(key) {
        redact_text(value, pattern, action);
    }
}

/// Replaces each match in a text. An escape sequence in JSON could hide a match, so JSON is searched without those
/// first. A text without a match keeps its form.
fn redact_text(text: &mut String, pattern: &Regex, action: &Action) {
    if nested::may_nest(text)
        && text.contains('\\')
        && let Ok(Some(unescaped)) = nested::rewritten("", text, &KeepAll)
        && pattern.is_match(&unescaped.text)
    {
        *text = unescaped.text;
    }
    if let Some(redacted) = replaced(text, pattern, action) {
        *text = redacted;
    }
}

/// The text with each match replaced; `None` if there is no match.
pub(super) fn replaced(text: &str, pattern: &Regex, action: &Action) -> Option<String> {
    // Most texts have no match, and this test is quicker than a search for its place.
    if !pattern.is_match(text) {
        return None;
    }
    let replace = |found: Match<'_>| (found.range(), action.replacement(found.as_str()).unwrap_or_default());
    copies::replaced(text, matches(text, pattern).map(replace))
}

fn matches<'t>(text: &'t str, pattern: &Regex) -> impl Iterator<Item = Match<'t>> {
    pattern.find_iter(text).filter(|found| !found.is_empty() && !is_chance_number(text, found))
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
