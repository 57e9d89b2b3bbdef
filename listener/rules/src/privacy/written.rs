//! Applies privacy rules to the fields that intake rules write, since intake rules run after the privacy rules. For an
//! intake rule that extracts `user`, and a privacy rule that masks `user`:
//!
//! ```text
//! arrives    payload "login by ann"
//! extracted  payload "login by ann"  user "ann"
//! stored     payload "login by ***"  user "***"
//! ```
//!
//! A written value is a slice of the text that it was taken from. So its address in memory shows which other texts
//! contain the value, or a part of it, through any chain of extractions and renames.
//!
//! - A *row* is a message that borrows its texts. Its fields are its `own`, or `shared` with other rows.
//! - A *secret* is a written value that a privacy rule covers, together with its replacement.
//! - A line is a text that has a secret among other text, like the payload above.
//!
//! A hash must be the same wherever a value appears, so no value may be hashed twice. But an intake rule can extract a
//! hash that a privacy rule made on arrival. Several functions therefore recognise such hashes, and skip or undo the
//! second hash.
use super::copies::{self, CoveredValues, Within};
use super::pairs::has_separator;
use super::pattern::Key;
use super::selection::Origin;
use super::{Action, Hashes, Matcher, Replacer, Rules, hash_words, redact_fields, texts_of, values};
use metlog_filter::row::Row;
use metlog_formats::UNREADABLE;
use metlog_formats::metlog_json::nested;
use metlog_model::wire::Message;
use std::cmp::Reverse;
use std::collections::HashSet;

/// A field that an intake rule has written.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Written<'a> {
    pub key: &'a str,
    pub value: &'a str,
    /// The key of the field that the value was taken from; `None` for the payload.
    pub source_key: Option<&'a str>,
    /// The text that the value was taken from.
    pub source: &'a str,
}

/// The types and loggers whose privacy rules apply to a row. The first of each is the one that the row arrived
/// with.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scope<'s> {
    pub types: &'s [&'s str],
    pub loggers: &'s [&'s str],
}

/// What a row had before the intake rules.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Former<'a> {
    pub r#type: &'a str,
    pub logger: &'a str,
    /// The value of the field that names the service.
    pub service: Option<&'a str>,
    pub payload: &'a str,
}

/// A covered value and its replacement; `None` removes the value.
type Secret<'a> = (&'a str, Option<String>);

impl Rules {
    /// False if [`Rules::cover`] has nothing to do for this field.
    pub(crate) fn may_cover(&self, field: &Written<'_>) -> bool {
        let may_hold_fields = || nested::may_nest(field.value) || has_separator(field.value);
        let covers = |key: &Key| key.matches(field.key) || may_hold_fields();
        self.rules.iter().any(|compiled| matches!(&compiled.matcher, Matcher::Fields(key) if covers(key)))
    }

    /// Returns the row as a message, with privacy rules applied to the `written` fields. Covered values are also
    /// removed from the texts that they were taken from, and from any copy. `others` are further texts of the row,
    /// which are rewritten in place.
    pub(crate) fn cover(
        &self,
        row: &Row<'_>,
        written: &[Written<'_>],
        scope: Scope<'_>,
        others: &mut [&mut String],
    ) -> Result<Message, &'static str> {
        let rules = self.field_rules(scope, Origin::from_fields(row.fields()));
        let secrets = find_secrets(written, row.r#type, &rules)?;
        // Remove the secrets from each of the row's texts. `lines` are the texts that have a secret among other text.
        let mut message = row.to_message();
        let fields = row.own.iter().chain(row.shared.iter()).copied();
        let sources = written.iter().map(|field| field.source);
        let texts = fields.clone().map(|(_, value)| value).chain(sources).chain([row.payload]);
        let lines = lines_with(texts, &secrets);
        let clean = |text: &str| without_secrets_or_copies(text, &secrets, &lines);
        message.payload = clean(row.payload).unwrap_or_default();
        message.fields = fields.filter_map(|(key, value)| Some((key.to_owned(), clean(value)?))).collect();
        if scope.loggers.first() != Some(&row.logger) {
            // An intake rule may have taken the logger from a field.
            message.logger = clean(row.logger).unwrap_or_default();
        }
        if scope.types.first() != Some(&row.r#type) {
            message.r#type = clean(row.r#type).unwrap_or_default();
        }
        // Add the other texts as temporary fields, so that the searches below include them.
        let own_fields = message.fields.len();
        message.fields.extend(others.iter().map(|text| (String::new(), clean(text).unwrap_or_default())));
        cover_inside(&mut message, written, &secrets, &rules)?;
        // Search all texts for further copies of each secret. `Within::Tokens` searches by value, without a key.
        let hashes = Hashes::default();
        for (value, replacement) in secrets {
            let action = replacement.map_or(Action::Drop, Action::Mask);
            let replacer = Replacer::new(&action, &hashes);
            let found = CoveredValues { values: vec![value.to_owned()], within: Within::Tokens, replacer };
            copies::redact(&mut message, found).map_err(|_| UNREADABLE)?;
        }
        // Move the temporary fields back into the other texts.
        for (text, (_, cleaned)) in others.iter_mut().zip(message.fields.drain(own_fields..)) {
            **text = cleaned;
        }
        Ok(message)
    }

    /// The field rules that apply to any of the types and loggers in the scope.
    fn field_rules(&self, scope: Scope<'_>, origin: Origin<'_>) -> Vec<(&Key, &Action)> {
        let mut rules = Vec::new();
        for compiled in &self.rules {
            let Matcher::Fields(key) = &compiled.matcher else { continue };
            let applies_to =
                |logger: &&str| scope.types.iter().any(|r#type| compiled.applies_to(r#type, logger, origin));
            if scope.loggers.iter().any(applies_to) {
                rules.push((key, &compiled.rule.action));
            }
        }
        rules
    }

    /// Applies the privacy rules that concern a message only because an intake rule gave it another type, logger or
    /// service, or took its payload from a field. `message` is the result of [`Rules::cover`] for `row`.
    pub(crate) fn cover_moved(
        &self,
        message: &mut Message,
        row: &Row<'_>,
        former: Former<'_>,
    ) -> Result<(), &'static str> {
        let hashes = Hashes::new(new_hashes(message, row));
        let origin = Origin::from_fields(row.fields());
        let has_new_payload = !former.payload.contains(row.payload);
        for compiled in &self.rules {
            let replacer = Replacer::new(&compiled.rule.action, &hashes);
            let former_origin = Origin { service: former.service, ..origin };
            if !compiled.applies_to(former.r#type, former.logger, former_origin) {
                // A rule for a type and a logger also applies if the row had one of them before, and has the other now.
                if compiled.applies_to(&message.r#type, &message.logger, origin)
                    || compiled.applies_to(&message.r#type, former.logger, former_origin)
                    || compiled.applies_to(former.r#type, &message.logger, origin)
                {
                    compiled.apply(message, replacer)?;
                }
            } else if let Matcher::Payload(pattern) = &compiled.matcher
                && has_new_payload
                && let Some(payload) = values::replaced(&message.payload, pattern, replacer)
            {
                // The pattern has seen the whole field on arrival, but with `^` or `$` may match only this part of it.
                message.payload = payload;
            }
        }
        Ok(())
    }
}

/// The written values that the rules change. A value that is already a hash is not hashed again.
fn find_secrets<'a>(
    written: &[Written<'a>],
    r#type: &str,
    rules: &[(&Key, &Action)],
) -> Result<Vec<Secret<'a>>, &'static str> {
    let mut secrets = Vec::new();
    for field in written {
        let mut cleaned = Some(field.value.to_owned());
        for (key, action) in rules.iter().filter(|(key, _)| key.matches(field.key)) {
            if !hashes_in(field, written, r#type, key, action)?.contains(&field.value) {
                cleaned = cleaned.and_then(|text| action.replacement(&text));
            }
        }
        if cleaned.as_deref() != Some(field.value) {
            secrets.push((field.value, cleaned));
        }
    }
    Ok(secrets)
}

/// Replaces `from` by `to` in the values of a message's fields, and in its payload.
fn replace_everywhere(message: &mut Message, from: &str, to: &str) {
    for (_, value) in &mut message.fields {
        *value = value.replace(from, to);
    }
    message.payload = message.payload.replace(from, to);
}

/// Replaces the secrets in a text. Secrets are found by their addresses first. A text that overlaps none may be a copy
/// elsewhere in memory, so the text is then compared with each secret, and searched for each of the `lines`. Returns
/// `None` if the text is a secret that is removed.
fn without_secrets_or_copies(text: &str, secrets: &[Secret<'_>], lines: &[(&str, String)]) -> Option<String> {
    let mut cleaned = without_secrets(text, secrets)?;
    if cleaned != text {
        return Some(cleaned);
    }
    if let Some((_, replacement)) = secrets.iter().find(|(value, _)| *value == text && !text.is_empty()) {
        return replacement.clone();
    }
    for (line, rewritten) in lines {
        cleaned = cleaned.replace(*line, rewritten);
    }
    Some(cleaned)
}

/// The hashes that are in `message` but not in the `row` that it was made from.
fn new_hashes(message: &Message, row: &Row<'_>) -> HashSet<String> {
    let before: HashSet<_> = row.fields().map(|(_, value)| value).chain([row.payload]).flat_map(hash_words).collect();
    texts_of(message).flat_map(hash_words).filter(|word| !before.contains(word)).map(str::to_owned).collect()
}

/// The texts that contain a secret among other text, each with its rewritten form. The longest texts come first.
fn lines_with<'a>(texts: impl Iterator<Item = &'a str>, secrets: &[Secret<'_>]) -> Vec<(&'a str, String)> {
    let others = texts.filter(|text| secrets.iter().all(|(value, _)| !value.contains(*text)));
    let cleaned = others.filter_map(|text| Some((text, without_secrets(text, secrets)?)));
    let mut lines = Vec::from_iter(cleaned.filter(|(text, cleaned)| cleaned.as_str() != *text));
    lines.sort_by_key(|(text, _)| Reverse(text.len()));
    lines
}

/// Applies the rules to any JSON and `key=value` pairs inside the written values. Each change is repeated wherever the
/// message has the written value. Rules that match the written field's own key are skipped, since `secrets` accounts
/// for those rules.
fn cover_inside(
    message: &mut Message,
    written: &[Written<'_>],
    secrets: &[Secret<'_>],
    rules: &[(&Key, &Action)],
) -> Result<(), &'static str> {
    let mut changes: Vec<(String, String)> = Vec::new();
    for field in written {
        let Some(before) = without_secrets(field.value, secrets) else { continue };
        // Bring the value into the form that it now has in the message, after the changes for earlier fields.
        let before = changes.iter().fold(before, |text, (before, after)| text.replace(before, after));
        let mut after = before.clone();
        for (key, action) in rules.iter().filter(|(key, _)| !key.matches(field.key)) {
            after = redacted(&message.r#type, Some(field.key), &after, key, action)?;
            // Undo the second hash of any value that was hashed already.
            for hash in hashes_in(field, written, &message.r#type, key, action)? {
                after = after.replace(&action.replacement(hash).unwrap_or_default(), hash);
            }
        }
        if after != before {
            replace_everywhere(message, &before, &after);
            changes.push((before, after));
        }
    }
    Ok(())
}

/// The hashes in a written value that the privacy rule with this `key` and `action` already made in the value's source,
/// and must not hash again. A word counts as such a hash only if applying the rule to the source once more replaces all
/// occurrences of the word: the word is then at a place that the rule covers.
fn hashes_in<'a>(
    field: &Written<'a>,
    written: &[Written<'a>],
    r#type: &str,
    key: &Key,
    action: &Action,
) -> Result<Vec<&'a str>, &'static str> {
    if !matches!(action, Action::Hash(_)) {
        return Ok(Vec::new());
    }
    // The rule has seen only the texts that arrived, so if the source was itself written, go back to its own source.
    let mut field = *field;
    for earlier in written.iter().rev() {
        if field.source_key == Some(earlier.key) && std::ptr::eq(field.source, earlier.value) {
            field = Written { source_key: earlier.source_key, source: earlier.source, ..field };
        }
    }
    let mut words = Vec::from_iter(hash_words(field.value).filter(|word| field.source.contains(word)));
    if !words.is_empty() {
        let again = redacted(r#type, field.source_key, field.source, key, action)?;
        words.retain(|word| !again.contains(word));
    }
    Ok(words)
}

/// Applies a field rule to one text, treated as the value of `field` or, without a field, as a payload.
fn redacted(r#type: &str, field: Option<&str>, text: &str, key: &Key, action: &Action) -> Result<String, &'static str> {
    let mut message = Message { r#type: r#type.to_owned(), ..Message::default() };
    match field {
        Some(field) => message.fields.push((field.to_owned(), text.to_owned())),
        None => text.clone_into(&mut message.payload),
    }
    redact_fields(&mut message, key, Replacer::new(action, &Hashes::default()))?;
    Ok(message.fields.pop().map_or(message.payload, |(_, value)| value))
}

/// Replaces the parts of a text that overlap a secret in memory. Returns `None` if the text is itself a secret that is
/// removed.
fn without_secrets(text: &str, secrets: &[Secret<'_>]) -> Option<String> {
    if secrets.iter().any(|(value, replacement)| replacement.is_none() && std::ptr::eq(*value, text)) {
        return None;
    }
    let start = text.as_ptr().addr();
    // Intersect the addresses of a secret with those of the text, which gives a range within the text.
    let overlap = |(value, replacement): &Secret<'_>| {
        let from = value.as_ptr().addr().max(start);
        let to = (value.as_ptr().addr() + value.len()).min(start + text.len());
        (from < to).then(|| (from - start..to - start, replacement.clone().unwrap_or_default()))
    };
    let mut places = Vec::from_iter(secrets.iter().filter_map(overlap));
    places.sort_by_key(|(range, _)| (range.start, Reverse(range.end)));
    Some(copies::replaced(text, places.into_iter()).unwrap_or_else(|| text.to_owned()))
}
