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
use super::copies::{self, CoveredValues, LINE_TYPE, Within};
use super::finder::Finder;
use super::members;
use super::selection::Origin;
use super::{CompiledRule, Hashes, Matcher, Replacer, Rules, rewrite};
use metlog_formats::UNREADABLE;
use metlog_logs::parse::unpacked::{LIST_FIELD, List, ORIGINAL_FIELD, OTLP_LIST, fields_within};
use metlog_model::privacy::Found;
use metlog_model::wire::Message;
use std::borrow::Cow;
use std::collections::{HashMap, HashSet};

impl Rules {
    /// Applies all rules. If the message keeps the original line that its payload was taken from, and the rules change
    /// that line, the rewritten line becomes the payload. Returns the values that field rules have found.
    pub(super) fn apply_to_unpacked(
        &self,
        message: &mut Message,
        constant_service: Option<&str>,
        stored_type: Option<&str>,
    ) -> Result<Vec<Found>, &'static str> {
        let list = list_field(message).and_then(List::from_field);
        let origin = Origin::from_message(message, constant_service, stored_type);
        // Choose the rules first, since a rule may change the fields that select the others.
        let rules = Vec::from_iter(self.rules.iter().filter(|compiled| reaches(compiled, list, origin, message)));
        if rules.is_empty() {
            return Ok(Vec::new());
        }
        let rules = Selected::new(self, &rules, message);
        if let Some(at) = message.fields.iter().position(|(key, _)| key == ORIGINAL_FIELD) {
            let line = &message.fields[at].1;
            // Rebuild the message with the original line as its payload.
            let mut unsplit = message.clone();
            unsplit.payload = unsplit.fields.remove(at).1;
            // If the rules change the line, keep this rebuilt message. Otherwise the message can stay unpacked.
            let found = rules.apply_to_line(&mut unsplit)?;
            if unsplit.payload != *line {
                rules.cover_unpacked_text(&message.payload, line, &mut unsplit);
                *message = unsplit;
                return Ok(found);
            }
        }
        rules.apply_to_line(message)
    }
}

/// The rules that apply to one message, in their order.
pub(super) struct Selected<'r> {
    rules: &'r [&'r CompiledRule],
    /// The keys of the message's fields whose whole values a rule replaces.
    named_keys: HashSet<String>,
}

impl<'r> Selected<'r> {
    /// `rules` are those of `all` that apply to the message.
    pub(super) fn new(all: &Rules, rules: &'r [&'r CompiledRule], message: &Message) -> Selected<'r> {
        let is_named = |name: &&String| {
            all.may_cover_key(name)
                && rules.iter().any(|compiled| matches!(&compiled.matcher, Matcher::Fields(key) if key.matches(name)))
        };
        Selected { rules, named_keys: message.fields.iter().map(|(key, _)| key).filter(is_named).cloned().collect() }
    }

    /// Applies the payload rules that match the unpacked `text` but not the `line` that contains it, such as patterns
    /// that begin with `^`. The matches are replaced in the payload of `unsplit`.
    fn cover_unpacked_text(&self, text: &str, line: &str, unsplit: &mut Message) {
        let hashes = Hashes::default();
        for compiled in self.rules {
            let Matcher::Payload(pattern) = &compiled.matcher else { continue };
            if pattern.is_match(line) {
                continue;
            }

            let payload = unsplit.payload.as_str();
            let values: HashSet<_> = pattern.find_iter(text).map(|found| found.as_str()).collect();
            let found = Finder::new(values.into_iter(), payload.len()).find(payload, |_, _| true);
            let found = found.unwrap_or_else(|| vec![(0..payload.len(), payload)]);
            let places = found.into_iter().map(|(range, value)| (range, Cow::Borrowed(value))).collect();
            if let Some(covered) =
                copies::replaced_places(payload, places, Replacer::new(&compiled.rule.action, &hashes))
            {
                unsplit.payload = covered;
            }
        }
    }

    /// Applies all rules to a message whose fields may have been taken from its payload.
    pub(super) fn apply_to_line(&self, message: &mut Message) -> Result<Vec<Found>, &'static str> {
        // Fields can be parsed only from JSON or logfmt. For such a payload, keep the message as it was received, to
        // find out afterwards which fields came from a part that the rules have changed.
        let may_be_line = !message.fields.is_empty() && message.payload.contains(['"', '=']);
        let received = may_be_line.then(|| message.clone());
        // Copy the field that describes the list, since a rule may change that field too.
        let list = list_field(message).map(str::to_owned);
        let list = list.as_deref().and_then(List::from_field);

        let hashes = Hashes::default();
        let is_named = |name: &str| self.named_keys.contains(name);
        let mut found = Vec::new();
        for compiled in self.rules {
            let replacer = Replacer {
                action: &compiled.rule.action,
                hashes: &hashes,
                is_named: &is_named,
                is_repeated: compiled.is_repeated,
            };
            if let Some(list) = list {
                cover_item(list, compiled, replacer, message)?;
            }
            let values = compiled.apply(message, replacer)?;
            // A value may be the hash that an earlier rule has made, which must not be hashed again.
            let sent = values.into_iter().filter(|value| !hashes.borrow().contains(value));
            found.extend(sent.map(|value| Found { rule: compiled.index, value }));
        }

        if let Some(received) = received.filter(|received| received.payload != message.payload) {
            self.follow_payload(&received, message);
        }
        Ok(found)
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
        let is_lost = |(key, value): &&(String, String)| {
            lost_pairs.contains(&(without_repetition(key).to_owned(), value.clone())) && !self.named_keys.contains(key)
        };
        let mut lost_fields = Vec::from_iter(received.fields.iter().filter(is_lost));
        if new_pairs.is_empty() {
            // A rule may leave a line that cannot be parsed. A value is then safe to keep only if it is intact: a word
            // of the payload at least as often as before.
            let finder = finder_for(lost_fields.iter().copied(), &received.payload);
            let [before, after] = [&received.payload, &message.payload].map(|text| finder.count_words(text));
            let is_intact = |value: &str| after.get(value).is_some_and(|count| Some(count) >= before.get(value));
            lost_fields.retain(|(_, value)| !value.is_empty() && !is_intact(value));
        }
        let changed_keys: HashSet<_> = lost_fields.into_iter().map(|(key, _)| key).collect();

        // Give each of those fields its value in the new payload, or remove the field if the payload no longer has its
        // key. A value that the rules have changed just as they have in the payload needs no key there.
        let received_fields: HashSet<_> = received.fields.iter().collect();
        let new_values: HashMap<_, _> = new_pairs.iter().map(|(key, value)| (key, value)).collect();
        let changed_fields = message.fields.iter().filter(|(key, _)| changed_keys.contains(key));
        let in_payload = finder_for(changed_fields, &message.payload).count_words(&message.payload);
        let in_payload: HashSet<String> = in_payload.into_keys().map(str::to_owned).collect();
        message.fields.retain_mut(|field| {
            if !changed_keys.contains(&field.0) || new_pairs.contains(&*field) {
                return true;
            }
            let Some(value) = new_values.get(&field.0) else {
                return !received_fields.contains(&*field) && (field.1.is_empty() || in_payload.contains(&field.1));
            };
            field.1.clone_from(value);
            true
        });
    }
}

/// A search for the values of these fields in a payload, or in a shorter text.
fn finder_for<'f>(fields: impl Iterator<Item = &'f (String, String)>, payload: &str) -> Finder<'f> {
    let values: HashSet<_> = fields.map(|(_, value)| value.as_str()).collect();
    Finder::new(values.into_iter(), payload.len())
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
fn reaches(rule: &CompiledRule, list: Option<List<'_>>, origin: Origin<'_>, message: &Message) -> bool {
    rule.applies_to(&message.r#type, &message.logger, origin)
        || list.is_some_and(|list| {
            rule.applies_to(&message.r#type, list.logger, origin) || rule.applies_to(LINE_TYPE, list.logger, origin)
        })
        || rule.applies_to_damaged(message, origin)
}

/// Removes from a list item what a field rule would cover only in the whole line, where the keys of the item's fields
/// begin with the list's path.
fn cover_item(
    list: List<'_>,
    compiled: &CompiledRule,
    replacer: Replacer<'_>,
    item: &mut Message,
) -> Result<(), &'static str> {
    let Matcher::Fields(key) = &compiled.matcher else { return Ok(()) };
    let is_covered = |name: &str| key.matches(&format!("{}.{name}", list.path));
    // OTLP has all attribute values under one path, so a rule for that path covers every field of the item.
    let covers_attributes = list.path == OTLP_LIST && is_covered("attributes.value.stringValue");
    // Skip the keys that the rule matches directly: it is applied to those later, and no value may be hashed
    // twice.
    let needs_rewrite = |name: &str| (covers_attributes || is_covered(name)) && !key.matches(name);
    let mut values = rewrite(&mut item.fields, |name| name != LIST_FIELD && needs_rewrite(name), replacer);
    // `text_key` is the key in the item whose value became the payload. If that key is not covered, the payload
    // may be JSON with covered members.
    if list.text_key.is_some_and(is_covered) {
        let replacement = replacer.replacement(&item.payload).unwrap_or_default();
        values.push(std::mem::replace(&mut item.payload, replacement));
    } else if item.payload.starts_with('{') && list.path != OTLP_LIST {
        let is_wanted = |path: &[Cow<'_, str>]| needs_rewrite(&path.join("."));
        let places = members::find(&item.payload, is_wanted).map_err(|_| UNREADABLE)?;
        if let Some(payload) = copies::replaced_places(&item.payload, places, replacer) {
            item.payload = payload;
        }
    }
    // A text that was made from a template contains the values too. As with tokens, they are searched without
    // keys.
    copies::redact(item, CoveredValues { values, within: Within::Tokens, replacer }).map_err(|_| UNREADABLE)?;
    Ok(())
}
