//! Intake rules, which drop and change messages, spans and series. This crate also holds the constant fields of the
//! listener and of each input. Rules run before the journal, so a replay does not need them.
//!
//! Privacy rules come first, so a rule's condition sees a row as a query would. Privacy rules are applied again to each
//! field that a rule writes (`privacy::written`).
//!
//! `actions` changes a single row. `rewriter` takes a batch of datagrams through all rules, using `messages`,
//! `spans` and `series`. `joined` keeps exceptions when a rule drops the line that they were joined to, and `guessed`
//! keeps the other lines next to it.
#![cfg_attr(test, allow(clippy::unwrap_used))]
mod actions;
mod guessed;
mod joined;
mod messages;
pub mod privacy;
mod rewriter;
mod series;
mod spans;
#[cfg(test)]
mod tests;

pub use rewriter::{Buffers, Rewriter, Rewritten};

use actions::Verdict;
use metlog_filter::Filter;
use metlog_filter::row::{Row, RowFilter};
use metlog_formats::{Redactor, SeriesInfo};
use metlog_logs::parse::{TimeReader, Zone};
use metlog_model::table::Table;
use metlog_model::wire::{Message, Severity};
use regex::Regex;
use series::SeriesRule;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Fields as pairs of key and value.
pub type Fields = Vec<(String, String)>;

/// The rules and constant fields of a listener.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// The rules, in order. Each rule sees a row as the earlier rules have left it.
    pub rules: Vec<Rule>,
    /// Constant fields for all messages, spans and metrics that lack these keys.
    pub fields: Fields,
    /// Constant fields for one input, by the input's key in `[listener]`. They take precedence over `fields`.
    pub input_fields: BTreeMap<String, Fields>,
}

/// A filter, and the actions for the rows that it selects. The actions run in the order of these fields.
#[derive(Debug, Clone)]
pub struct Rule {
    /// The name under which the rows that this rule drops are counted.
    pub name: String,
    /// A filter of messages, spans, metrics or samples. A span's fields are its attributes, and its payload is its name.
    /// A series can only be dropped, or lose tags by `remove`.
    pub filter: Filter,
    /// True if the selected rows are dropped and counted as filtered. No other action is then applied.
    pub drops: bool,
    /// A pattern whose named groups become fields. In a message, a group `severity` that holds a valid severity sets
    /// the severity instead.
    pub extract: Option<Regex>,
    /// The field that `extract` searches instead of the payload.
    pub extract_from: Option<String>,
    /// The fields to rename, as pairs of old and new key.
    pub rename: Vec<(String, String)>,
    /// The fields to add or replace.
    pub set: Fields,
    /// The field that becomes a message's payload.
    pub payload_from: Option<String>,
    /// The field that becomes a message's time, if its value can be read as a time.
    pub time_from: Option<TimeField>,
    /// The field that becomes a message's logger.
    pub logger_from: Option<String>,
    /// A message's new logger, unless `logger_from` provides one.
    pub logger: Option<String>,
    /// The field that becomes a message's type.
    pub type_from: Option<String>,
    /// A message's new type, unless `type_from` provides one.
    pub r#type: Option<String>,
    /// The fields to remove, with all fields that are nested in them.
    pub remove: Vec<String>,
    /// A message's new severity.
    pub severity: Option<Severity>,
    /// The new service of a message or span.
    pub service: Option<String>,
}

/// A field that holds a time.
#[derive(Debug, Clone)]
pub struct TimeField {
    key: String,
    reader: Arc<TimeReader>,
}

impl TimeField {
    /// `format` is in strftime syntax; without one, the usual formats are tried. `zone` is for times that name none.
    pub fn new(key: String, format: Option<&str>, zone: Zone) -> TimeField {
        TimeField { key, reader: Arc::new(TimeReader::new(format, zone)) }
    }
}

impl Rule {
    /// A rule that does nothing yet.
    pub fn new(name: String, filter: Filter) -> Rule {
        Rule {
            name,
            filter,
            drops: false,
            extract: None,
            extract_from: None,
            rename: Vec::new(),
            set: Fields::new(),
            payload_from: None,
            time_from: None,
            logger_from: None,
            logger: None,
            type_from: None,
            r#type: None,
            remove: Vec::new(),
            severity: None,
            service: None,
        }
    }

    /// True if the rule is for series, and its filter asks only for what is known when a value arrives.
    pub fn can_select_series(&self) -> bool {
        metlog_filter::series::SeriesFilter::new(&self.filter).is_some()
    }
}

/// Rules, privacy rules and constant fields, ready to be applied.
#[derive(Debug)]
pub struct Rules {
    /// The privacy rules, which run first.
    pub privacy: Arc<privacy::Rules>,
    message_rules: Vec<(RowFilter, Rule)>,
    /// The rules for spans, each with the privacy rules for the service that the rule sets.
    span_rules: Vec<(Rule, privacy::Rules)>,
    series_rules: Vec<SeriesRule>,
    /// The fields of counters and timers in Metlog JSON that become tags.
    json_tags: Vec<String>,
    fields: Fields,
    /// The constant fields of each input, including the listener's.
    input_fields: BTreeMap<String, Fields>,
}

/// The result of trying the rules on one message.
#[derive(Debug, Clone, PartialEq)]
pub struct Trial {
    /// The names of the rules that selected the message.
    pub selected_by: Vec<String>,
    /// The message as it would be stored; `None` if it is rejected, or the last rule in `selected_by` drops it.
    pub stored: Option<Message>,
    /// Why a privacy rule rejects the message.
    pub rejection: Option<&'static str>,
}

impl Rules {
    /// Compiles the rules and privacy rules, and applies the privacy rules to the constant fields.
    pub fn new(privacy: &[privacy::Rule], settings: &Settings) -> Rules {
        let mut rules = Rules {
            privacy: Arc::new(privacy::Rules::new(privacy.to_vec())),
            message_rules: Vec::new(),
            span_rules: Vec::new(),
            series_rules: Vec::new(),
            json_tags: Vec::new(),
            fields: Fields::new(),
            input_fields: BTreeMap::new(),
        };

        rules.fields = rules.with_listener_fields(&settings.fields);
        for (input, fields) in &settings.input_fields {
            let fields = rules.with_listener_fields(fields);
            rules.input_fields.insert(input.clone(), fields);
        }

        for rule in settings.rules.iter().cloned() {
            if let Some(filter) = RowFilter::new(&rule.filter) {
                rules.message_rules.push((filter, rule));
                continue;
            }
            if rule.filter.table() != Table::Spans {
                rules.series_rules.extend(SeriesRule::new(rule));
                continue;
            }
            let service_privacy =
                privacy.iter().filter(|other| rule.service.is_some() && other.owner() == rule.service.as_deref());
            let service_privacy = privacy::Rules::new(service_privacy.cloned().collect());
            rules.span_rules.push((rule, service_privacy));
        }
        rules
    }

    /// Names the fields of counters and timers in Metlog JSON that become tags.
    #[must_use]
    pub fn with_json_tags(self, json_tags: Vec<String>) -> Rules {
        Rules { json_tags, ..self }
    }

    /// True if no row is ever changed or left out.
    pub fn is_empty(&self) -> bool {
        self.privacy.is_empty()
            && self.message_rules.is_empty()
            && self.span_rules.is_empty()
            && self.series_rules.is_empty()
    }

    /// True if any rule is for messages.
    pub fn has_message_rules(&self) -> bool {
        !self.message_rules.is_empty()
    }

    /// The keys of the fields whose values a rule may copy into a message's payload or its own fields.
    pub fn copied_keys(&self) -> Vec<&str> {
        let mut keys = Vec::new();
        for (_, rule) in &self.message_rules {
            keys.extend(rule.extract_from.as_deref());
            keys.extend(rule.payload_from.as_deref());
            keys.extend(rule.rename.iter().map(|(former, _)| former.as_str()));
        }
        keys
    }

    /// True if a rule may give a message a field with this key.
    pub fn may_write(&self, key: &str) -> bool {
        self.message_rules.iter().any(|(_, rule)| {
            rule.set.iter().any(|(written, _)| written == key)
                || rule.rename.iter().any(|(_, written)| written == key)
                || rule.extract.iter().any(|pattern| pattern.capture_names().any(|name| name == Some(key)))
                || (rule.service.is_some() && key == metlog_filter::service::FIELD)
        })
    }

    /// The constant fields of an input, including the listener's. `extra_fields` holds the fields of an input that has
    /// no key in `[listener]`, such as a log file.
    pub fn constants(&self, input: Option<&str>, extra_fields: &[(String, String)]) -> Cow<'_, [(String, String)]> {
        match extra_fields {
            [] => {
                Cow::Borrowed(input.and_then(|input| self.input_fields.get(input)).unwrap_or(&self.fields).as_slice())
            }
            extra_fields => Cow::Owned(self.with_listener_fields(extra_fields)),
        }
    }

    /// Applies the privacy rules to constant `fields`, and appends the listener's constant fields that have other keys.
    fn with_listener_fields(&self, fields: &[(String, String)]) -> Fields {
        let mut all = fields.to_vec();
        self.privacy.tags(SeriesInfo { name: "", service: Some(""), is_additive: true }, &mut all);
        all.extend(self.fields.iter().filter(|(key, _)| fields.iter().all(|(known, _)| known != key)).cloned());
        all
    }

    /// The privacy rules for the messages that will get these constant fields.
    fn privacy_with<'r>(
        &'r self,
        constants: &'r [(String, String)],
        series_key: Option<&'r [u8]>,
    ) -> impl Redactor + 'r {
        let service = constants.iter().find(|(key, _)| key == metlog_filter::service::FIELD);
        self.privacy.for_input(service.map(|(_, name)| name.as_str()), series_key)
    }

    /// Tries the privacy rules and rules on a message, as if it came from a log file with these constant fields.
    /// `received_at` is in µs since 1970 UTC.
    pub fn try_on(&self, mut message: Message, fields: &[(String, String)], received_at: i64) -> Trial {
        let mut trial = Trial { selected_by: Vec::new(), stored: None, rejection: None };
        let constants = self.constants(None, fields);
        if let Err(reason) = self.privacy_with(&constants, None).message(&mut message) {
            return Trial { rejection: Some(reason), ..trial };
        }
        let mut row = Row { constants: &constants, received_at, ..Row::from_message(&message) };
        let stored = |message| with_constants(message, &constants);
        let is_from_log = true;
        match self.evaluate(&mut row, is_from_log, |rule| trial.selected_by.push(rule.name.clone())) {
            Verdict::Unchanged | Verdict::Changed => trial.stored = Some(stored(row.to_message())),
            Verdict::Covered(message) => trial.stored = Some(stored(*message)),
            Verdict::Dropped(_) => (),
            Verdict::Rejected(reason) => trial.rejection = Some(reason),
        }
        trial
    }
}

/// Adds the constant fields whose keys the message lacks.
fn with_constants(mut message: Message, constants: &[(String, String)]) -> Message {
    let missing = constants.iter().filter(|(key, _)| message.fields.iter().all(|(known, _)| known != key));
    let missing = Vec::from_iter(missing.cloned());
    message.fields.extend(missing);
    message
}
