//! Applies privacy rules to messages that the log parser has unpacked from a line. Whatever the rules would hide in the
//! whole line is hidden in its parts too, even if another process parsed the line without knowing the rules.
//!
//! For example, the parser may split a line that holds a list into one message per item:
//!
//! ```text
//! line     {"events": [{"msg": "login", "user": "ann"}, {"msg": "logout", "user": "bob"}]}
//! becomes  two messages, each with the field `user`
//! ```
//!
//! A rule for the field `events.user` then covers the field `user` of both messages.
//!
//! The parser leaves two fields from which this module learns about the whole line. `LIST_FIELD` marks a message as an
//! item of a list, and names the list. `ORIGINAL_FIELD` keeps the *original line*, if only the text inside that line
//! has become the payload: for the line `{"msg": "login", "user": "ann"}`, the text is `login`.
//!
//! `file` is the log file that a message was read from, by which a rule for a log also covers the log's rotations.
use super::copies::{self, CoveredValues, LINE_TYPE, Within};
use super::members::{self, Place};
use super::{CompiledRule, File, Matcher, Rules, rewrite};
use metlog_formats::UNREADABLE;
use metlog_logs::parse::unpacked::{LIST_FIELD, List, ORIGINAL_FIELD, OTLP_LIST, fields_within};
use metlog_model::wire::Message;
use std::collections::{HashMap, HashSet};

impl Rules {
    /// Applies all rules. If the message keeps the original line that its payload was taken from, and the rules change
    /// that line, the rewritten line becomes the payload.
    pub(super) fn apply_to_unpacked(&self, message: &mut Message) -> Result<(), &'static str> {
        let list = list_field(message).and_then(List::from_field);
        let file = File::from_message(message);
        // This first test saves the copies below. Each rule is tested again later, as earlier rules leave the message.
        if !self.rules.iter().any(|compiled| reaches(compiled, list, file, message)) {
            return Ok(());
        }
        if let Some(at) = message.fields.iter().position(|(key, _)| key == ORIGINAL_FIELD) {
            let line = &message.fields[at].1;
            // Rebuild the message with the original line as its payload.
            let mut unsplit = message.clone();
            unsplit.payload = unsplit.fields.remove(at).1;
            // If the rules change the line, keep this rebuilt message. Otherwise the message can stay unpacked.
            self.apply_to_line(&mut unsplit)?;
            if unsplit.payload != *line {
                self.cover_unpacked_text(&message.payload, line, file, &mut unsplit);
                *message = unsplit;
                return Ok(());
            }
        }
        self.apply_to_line(message)
    }

    /// Applies the payload rules that match the unpacked `text` but not the `line` that contains it, such as patterns
    /// that begin with `^`. The matches are replaced in the payload of `unsplit`.
    fn cover_unpacked_text(&self, text: &str, line: &str, file: Option<File<'_>>, unsplit: &mut Message) {
        for compiled in &self.rules {
            if let Matcher::Payload(pattern) = &compiled.matcher
                && compiled.applies_to(&unsplit.r#type, &unsplit.logger, file)
                && !pattern.is_match(line)
            {
                for found in pattern.find_iter(text).filter(|found| !found.is_empty()) {
                    let replacement = compiled.rule.action.replacement(found.as_str()).unwrap_or_default();
                    for form in copies::forms(found.as_str()) {
                        unsplit.payload = unsplit.payload.replace(&*form, &replacement);
                    }
                }
            }
        }
    }

    /// Applies all rules to a message whose fields may have been taken from its payload.
    fn apply_to_line(&self, message: &mut Message) -> Result<(), &'static str> {
        // Fields can be parsed only from JSON or logfmt. For such a payload, keep the message as it was received, to
        // find out afterwards which fields came from a part that the rules have changed.
        let may_be_line = !message.fields.is_empty() && message.payload.contains(['"', '=']);
        let received = may_be_line.then(|| message.clone());
        // Copy the fields that describe the file and the list, since a rule may change those fields too.
        let file = File::from_message(message).map(|file| (file.name.to_owned(), file.similar_loggers.to_owned()));
        let file = file.as_ref().map(|(name, similar_loggers)| File { name, similar_loggers });
        let list = list_field(message).map(str::to_owned);
        let list = list.as_deref().and_then(List::from_field);
        for compiled in &self.rules {
            if reaches(compiled, list, file, message) {
                if let Some(list) = list {
                    cover_item(list, compiled, message)?;
                }
                compiled.apply(message)?;
            }
        }
        if let Some(received) = received.filter(|received| received.payload != message.payload) {
            self.follow_payload(&received, message);
        }
        Ok(())
    }

    /// Updates the fields that were parsed from the payload, after rules have changed the payload. Each such field gets
    /// the value that the new payload has, or is removed. `received` is the message before the rules.
    ///
    /// For example, if a payload rule turns `user=ann id=7` into `user=*** id=7`, the field `user` becomes `***`.
    fn follow_payload(&self, received: &Message, message: &mut Message) {
        // Parse the payload as it is now and as it was, and find the pairs of key and value that the rules have removed
        // or changed.
        let new_pairs: HashSet<_> = fields_within(&message.payload).into_iter().collect();
        let mut lost_pairs: HashSet<_> = fields_within(&received.payload).into_iter().collect();
        lost_pairs.retain(|pair| !new_pairs.contains(pair));
        // Find the fields that came from such a pair. A field that a rule names has its replacement already.
        let mut changed_keys = HashSet::new();
        for (key, value) in &received.fields {
            // A rule may leave a line that cannot be parsed. A value is then safe to keep only if it is intact.
            let is_changed = lost_pairs.contains(&(without_repetition(key).to_owned(), value.clone()))
                && !self.names_field(key, received)
                && !(new_pairs.is_empty() && is_intact(value, &received.payload, &message.payload));
            if is_changed {
                changed_keys.insert(key);
            }
        }
        // Give each of those fields its value in the new payload, or remove the field if the payload no longer has its
        // key.
        let new_values: HashMap<_, _> = new_pairs.iter().map(|(key, value)| (key, value)).collect();
        message.fields.retain_mut(|field| {
            if !changed_keys.contains(&field.0) || new_pairs.contains(&*field) {
                return true;
            }
            let Some(value) = new_values.get(&field.0) else { return false };
            field.1.clone_from(value);
            true
        });
    }

    /// True if a rule replaces the whole value of this field.
    fn names_field(&self, name: &str, message: &Message) -> bool {
        let file = File::from_message(message);
        let mut rules =
            self.rules.iter().filter(|compiled| compiled.applies_to(&message.r#type, &message.logger, file));
        rules.any(|compiled| matches!(&compiled.matcher, Matcher::Fields(key) if key.matches(name)))
    }
}

/// Whether `value` occurs in the payload `after` the rules, and at least as often as `before` them.
fn is_intact(value: &str, before: &str, after: &str) -> bool {
    value.is_empty() || after.matches(value).count() >= before.matches(value).count().max(1)
}

/// Removes the number from a repeated key: `user#2` becomes `user`.
fn without_repetition(key: &str) -> &str {
    match key.rsplit_once('#') {
        Some((name, number)) if number.parse::<u32>().is_ok() => name,
        _ => key,
    }
}

fn list_field(message: &Message) -> Option<&str> {
    message.fields.iter().find(|(key, _)| key == LIST_FIELD).map(|(_, value)| value.as_str())
}

/// True if the rule applies to the message, or to the whole line of which the message is a list item.
fn reaches(rule: &CompiledRule, list: Option<List<'_>>, file: Option<File<'_>>, message: &Message) -> bool {
    rule.applies_to(&message.r#type, &message.logger, file)
        || list.is_some_and(|list| {
            rule.applies_to(&message.r#type, list.logger, file) || rule.applies_to(LINE_TYPE, list.logger, file)
        })
        || rule.applies_to_damaged(message, file)
}

/// Removes from a list item what a rule would cover only in the whole line. In the whole line, the item's fields are
/// part of the payload, and their keys begin with the list's path.
fn cover_item(list: List<'_>, compiled: &CompiledRule, item: &mut Message) -> Result<(), &'static str> {
    let action = &compiled.rule.action;
    match &compiled.matcher {
        Matcher::Payload(pattern) => {
            let replace = |found: &regex::Captures<'_>| action.replacement(&found[0]).unwrap_or_default();
            for (_, value) in item.fields.iter_mut().filter(|(key, _)| key != LIST_FIELD) {
                *value = pattern.replace_all(value, replace).into_owned();
            }
        }
        Matcher::Fields(key) => {
            let is_covered = |name: &str| key.matches(&format!("{}.{name}", list.path));
            // OTLP has all attribute values under one path, so a rule for that path covers every field of the item.
            let covers_attributes = list.path == OTLP_LIST && is_covered("attributes.value.stringValue");
            // Skip the keys that the rule matches directly: it is applied to those later, and no value may be hashed
            // twice.
            let needs_rewrite = |name: &str| (covers_attributes || is_covered(name)) && !key.matches(name);
            let mut values = rewrite(&mut item.fields, |name| name != LIST_FIELD && needs_rewrite(name), action);
            // `text_key` is the key in the item whose value became the payload. If that key is not covered, the payload
            // may be JSON with covered members.
            if list.text_key.is_some_and(is_covered) {
                let replacement = action.replacement(&item.payload).unwrap_or_default();
                values.push(std::mem::replace(&mut item.payload, replacement));
            } else if item.payload.starts_with('{') && list.path != OTLP_LIST {
                let is_wanted = |path: &[std::borrow::Cow<'_, str>]| needs_rewrite(&path.join("."));
                let places = members::find(&item.payload, is_wanted).map_err(|_| UNREADABLE)?;
                let replace = |(range, value): Place<'_>| (range, action.replacement(&value).unwrap_or_default());
                if let Some(payload) = copies::replaced(&item.payload, places.into_iter().map(replace)) {
                    item.payload = payload;
                }
            }
            // A text that was made from a template contains the values too. As with tokens, they are searched without
            // keys.
            copies::redact(item, CoveredValues { values, within: Within::Tokens, action }).map_err(|_| UNREADABLE)?;
        }
        Matcher::Tokens(_) | Matcher::Message => (),
    }
    Ok(())
}
