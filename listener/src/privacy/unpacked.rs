//! Follows the rules into the parts of a line that the parser of logs has taken apart. Whatever they would hide in the
//! whole line is hidden in its parts too, also if another process has parsed it without knowing the rules.
use super::copies::{self, CoveredValues, LINE_TYPE, Within};
use super::members::{self, Place};
use super::{CompiledRule, Matcher, Rule, Rules, rewrite};
use metlog_formats::UNREADABLE;
use metlog_logs::parse::unpacked::{LIST_FIELD, List, ORIGINAL_FIELD, OTLP_LIST, fields_within};
use metlog_model::wire::Message;
use std::collections::{HashMap, HashSet};

impl Rules {
    /// Applies all rules. If they change the line that the payload was taken from, that line becomes the payload.
    pub(super) fn apply_to_unpacked(&self, message: &mut Message) -> Result<(), &'static str> {
        let list = list_field(message).and_then(List::from_field);
        if !self.rules.iter().any(|compiled| reaches(&compiled.rule, list, message)) {
            return Ok(());
        }
        if let Some(at) = message.fields.iter().position(|(key, _)| key == ORIGINAL_FIELD) {
            let line = &message.fields[at].1;
            let mut whole = message.clone();
            whole.payload = whole.fields.remove(at).1;
            self.apply_to_line(&mut whole)?;
            if whole.payload != *line {
                self.cover_text(&message.payload, line, &mut whole);
                *message = whole;
                return Ok(());
            }
        }
        self.apply_to_line(message)
    }

    /// Applies the payload rules that match a text only outside its line, such as those that begin with `^`.
    fn cover_text(&self, text: &str, line: &str, whole: &mut Message) {
        for CompiledRule { rule, matcher } in &self.rules {
            if let Matcher::Payload(pattern) = matcher
                && rule.applies_to(&whole.r#type, &whole.logger)
                && !pattern.is_match(line)
            {
                for found in pattern.find_iter(text).filter(|found| !found.is_empty()) {
                    let put = rule.action.of(found.as_str()).unwrap_or_default();
                    for form in copies::forms(found.as_str()) {
                        whole.payload = whole.payload.replace(&*form, &put);
                    }
                }
            }
        }
    }

    /// Applies all rules to a message whose fields may have been taken from its payload.
    fn apply_to_line(&self, message: &mut Message) -> Result<(), &'static str> {
        let may_be_line = !message.fields.is_empty() && message.payload.contains(['"', '=']);
        let received = may_be_line.then(|| message.clone());
        // A rule may change that field too.
        let list = list_field(message).map(str::to_owned);
        let list = list.as_deref().and_then(List::from_field);
        for compiled in &self.rules {
            if reaches(&compiled.rule, list, message) {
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

    /// Leaves of each field that was taken from the payload what the rules have left of it there.
    fn follow_payload(&self, received: &Message, message: &mut Message) {
        let left: HashSet<_> = fields_within(&message.payload).into_iter().collect();
        let mut changed: HashSet<_> = fields_within(&received.payload).into_iter().collect();
        changed.retain(|pair| !left.contains(pair));
        let is_changed = |(key, value): &&(String, String)| {
            // A rule may leave a line that cannot be parsed. A value is then safe only if all its copies are there.
            let count = |text: &str| text.matches(value.as_str()).count();
            let is_intact = || value.is_empty() || count(&message.payload) >= count(&received.payload).max(1);
            changed.contains(&(without_repetition(key).to_owned(), value.clone()))
                && !self.names_field(key, received)
                && !(left.is_empty() && is_intact())
        };
        let keys: HashSet<_> = received.fields.iter().filter(is_changed).map(|(key, _)| key).collect();
        let values: HashMap<_, _> = left.iter().map(|(key, value)| (key, value)).collect();
        message.fields.retain_mut(|field| {
            let is_due = keys.contains(&field.0) && !left.contains(&*field);
            !is_due || values.get(&field.0).map(|value| field.1.clone_from(value)).is_some()
        });
    }

    /// True if a rule replaces the whole value of this field.
    fn names_field(&self, name: &str, message: &Message) -> bool {
        let mut rules = self.rules.iter().filter(|it| it.rule.applies_to(&message.r#type, &message.logger));
        rules.any(|it| matches!(&it.matcher, Matcher::Fields(key) if key.matches(name)))
    }
}

/// `user` for `user#2`.
fn without_repetition(key: &str) -> &str {
    key.rsplit_once('#').filter(|(_, number)| number.parse::<u32>().is_ok()).map_or(key, |(name, _)| name)
}

fn list_field(message: &Message) -> Option<&str> {
    message.fields.iter().find(|(key, _)| key == LIST_FIELD).map(|(_, value)| value.as_str())
}

/// True if the rule applies to the message, or to the whole line of the list that it is an item of.
fn reaches(rule: &Rule, list: Option<List<'_>>, message: &Message) -> bool {
    rule.applies_to(&message.r#type, &message.logger)
        || list.is_some_and(|it| rule.applies_to(&message.r#type, it.logger) || rule.applies_to(LINE_TYPE, it.logger))
        || rule.applies_to_damaged(message)
}

/// Removes what a rule covers only in the whole line: all of that is a payload, and its keys begin with the list's.
fn cover_item(list: List<'_>, compiled: &CompiledRule, item: &mut Message) -> Result<(), &'static str> {
    let action = &compiled.rule.action;
    match &compiled.matcher {
        Matcher::Payload(pattern) => {
            let put = |found: &regex::Captures<'_>| action.of(&found[0]).unwrap_or_default();
            for (_, value) in item.fields.iter_mut().filter(|(key, _)| key != LIST_FIELD) {
                *value = pattern.replace_all(value, put).into_owned();
            }
        }
        Matcher::Fields(key) => {
            let is_covered = |name: &str| key.matches(&format!("{}.{name}", list.path));
            let covers_attributes = list.path == OTLP_LIST && is_covered("attributes.value.stringValue");
            // The rule itself takes the keys that it matches as they are, and none may be hashed twice.
            let is_due = |name: &str| (covers_attributes || is_covered(name)) && !key.matches(name);
            let mut values = rewrite(&mut item.fields, |name| name != LIST_FIELD && is_due(name), action);
            if list.text_key.is_some_and(is_covered) {
                let put = action.of(&item.payload).unwrap_or_default();
                values.push(std::mem::replace(&mut item.payload, put));
            } else if item.payload.starts_with('{') && list.path != OTLP_LIST {
                let is_wanted = |path: &[std::borrow::Cow<'_, str>]| is_due(&path.join("."));
                let places = members::find(&item.payload, is_wanted).map_err(|_| UNREADABLE)?;
                let put = |(range, value): Place<'_>| (range, action.of(&value).unwrap_or_default());
                if let Some(payload) = copies::replaced(&item.payload, places.into_iter().map(put)) {
                    item.payload = payload;
                }
            }
            // A text that was made from a template has the values too. Like tokens, they are found without their keys.
            copies::redact(item, CoveredValues { values, within: Within::Tokens, action }).map_err(|_| UNREADABLE)?;
        }
        Matcher::Tokens(_) | Matcher::Message => (),
    }
    Ok(())
}
