//! Rules at intake: they drop and change messages and spans before the journal, so a replay needs to know nothing of them.
//! Also the constant fields of the listener and its inputs.
//!
//! Privacy rules come first, so a condition sees a row as a query would. They are applied again to each field that a
//! rule writes (`privacy::written`). `actions` changes a single row, `rewriter` takes a batch of datagrams through all
//! rules, with `messages` and `spans` for the two tables. `joined` saves exceptions from the rules that drop lines.
mod actions;
mod joined;
mod messages;
mod rewriter;
mod spans;
#[cfg(test)]
mod tests;

pub(crate) use rewriter::{Buffers, Rewriter, Rewritten};

use crate::privacy;
use actions::Verdict;
use metlog_filter::Filter;
use metlog_filter::row::{Row, RowFilter};
use metlog_formats::Redactor;
use metlog_logs::parse::{TimeReader, Zone};
use metlog_model::wire::{Message, Severity};
use regex::Regex;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Keys and values.
pub type Fields = Vec<(String, String)>;

/// The rules and constant fields of a listener.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Settings {
    /// Each sees a row as those before it have left it.
    pub rules: Vec<Rule>,
    /// For all messages, spans and metrics that lack these keys.
    pub fields: Fields,
    /// For those of one input, by its key in `[listener]`. They take precedence over `fields`.
    pub input_fields: BTreeMap<String, Fields>,
}

/// What is done to the messages or spans that a filter selects, in the order of these fields.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Rule {
    /// Its name in the ledger.
    pub name: String,
    /// A filter of messages or of spans. A span's fields are its attributes, and its payload is its name.
    pub filter: Filter,
    /// They are counted as filtered, and nothing else is done.
    pub drops: bool,
    /// Its named groups become fields. In a message, a group `severity` that holds one sets it instead.
    pub extract: Option<Regex>,
    /// The field that it searches instead of the payload.
    pub extract_from: Option<String>,
    /// Former and new keys.
    pub rename: Vec<(String, String)>,
    /// These fields are added, or replaced.
    pub set: Fields,
    /// The field that becomes a message's payload.
    pub payload_from: Option<String>,
    /// The field that becomes its time, if that can be read.
    pub time_from: Option<TimeField>,
    /// The field that becomes its logger.
    pub logger_from: Option<String>,
    /// Its logger, unless it has that field.
    pub logger: Option<String>,
    /// These fields are removed, with all that is nested in them.
    pub remove: Vec<String>,
    /// That of a message.
    pub severity: Option<Severity>,
    /// Its service.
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
            remove: Vec::new(),
            severity: None,
            service: None,
        }
    }
}

/// Rules, privacy rules and constant fields, ready to be applied.
#[derive(Debug)]
pub struct Rules {
    pub(crate) privacy: Arc<privacy::Rules>,
    of_messages: Vec<(RowFilter, Rule)>,
    /// Each with the privacy rules for the service that it sets.
    of_spans: Vec<(Rule, privacy::Rules)>,
    fields: Fields,
    /// With the listener's.
    input_fields: BTreeMap<String, Fields>,
}

/// What the rules make of one message.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Trial {
    /// The names of the rules that selected it.
    pub selected_by: Vec<String>,
    /// As it would be stored; `None` if the last of these rules drops it, or it is rejected.
    pub stored: Option<Message>,
    /// Why a privacy rule rejects it.
    pub rejection: Option<&'static str>,
}

impl Rules {
    /// Prepares them.
    pub fn new(privacy: &[privacy::Rule], settings: &Settings) -> Rules {
        let mut rules = Rules {
            privacy: Arc::new(privacy::Rules::new(privacy.to_vec())),
            of_messages: Vec::new(),
            of_spans: Vec::new(),
            fields: Fields::new(),
            input_fields: BTreeMap::new(),
        };
        rules.fields = rules.with_listener_fields(&settings.fields);
        let of_input = |(input, fields): (&String, &Fields)| (input.clone(), rules.with_listener_fields(fields));
        rules.input_fields = settings.input_fields.iter().map(of_input).collect();
        for rule in settings.rules.iter().cloned() {
            if let Some(filter) = RowFilter::new(&rule.filter) {
                rules.of_messages.push((filter, rule));
                continue;
            }
            let of_service = privacy.iter().filter(|it| it.logger.is_some() && it.logger == rule.service);
            let of_service = privacy::Rules::new(of_service.cloned().collect());
            rules.of_spans.push((rule, of_service));
        }
        rules
    }

    /// True if no row is ever changed or left out.
    pub(crate) fn is_empty(&self) -> bool {
        self.privacy.is_empty() && self.of_messages.is_empty() && self.of_spans.is_empty()
    }

    /// The constant fields of an input, which may bring more.
    pub(crate) fn constants(&self, input: Option<&str>, more: &[(String, String)]) -> Cow<'_, [(String, String)]> {
        match more {
            [] => {
                Cow::Borrowed(input.and_then(|input| self.input_fields.get(input)).unwrap_or(&self.fields).as_slice())
            }
            more => Cow::Owned(self.with_listener_fields(more)),
        }
    }

    /// These constant fields after the privacy rules, followed by those of the listener that have other keys.
    fn with_listener_fields(&self, fields: &[(String, String)]) -> Fields {
        let mut all = fields.to_vec();
        self.privacy.tags(&mut all);
        all.extend(self.fields.iter().filter(|(key, _)| fields.iter().all(|(known, _)| known != key)).cloned());
        all
    }

    /// Applies everything to a message from a log file with these constant fields.
    pub fn try_on(&self, mut message: Message, fields: &[(String, String)]) -> Trial {
        let mut trial = Trial { selected_by: Vec::new(), stored: None, rejection: None };
        if let Err(reason) = self.privacy.message(&mut message) {
            return Trial { rejection: Some(reason), ..trial };
        }
        let constants = self.constants(None, fields);
        let mut row = Row { constants: &constants, received_at: crate::clock::wall(), ..Row::of(&message) };
        let stored = |mut message: Message| {
            let lacking = constants.iter().filter(|(key, _)| message.fields.iter().all(|(known, _)| known != key));
            let lacking = Vec::from_iter(lacking.cloned());
            message.fields.extend(lacking);
            message
        };
        match self.judge(&mut row, true, |rule| trial.selected_by.push(rule.name.clone())) {
            Verdict::Unchanged | Verdict::Changed => trial.stored = Some(stored(row.to_message())),
            Verdict::Covered(message) => trial.stored = Some(stored(*message)),
            Verdict::Dropped(_) => (),
            Verdict::Refused(reason) => trial.rejection = Some(reason),
        }
        trial
    }
}
