//! Decides which messages a privacy rule applies to, by their type, their logger, their service and their file.
//!
//! A rule's logger or service is one name, which selects both the logger and the service.
//!
//! Such a rule also covers *similar* messages: those of the files that are named like the log's rotations, as
//! `app.log.1` is. These may be logs of their own, like `worker-1.log` beside `worker.log`, so a similar name only ever
//! adds a mask or a hash:
//!
//! ```text
//! the rule                    in a similar message
//! masks or hashes a part      does the same
//! drops a part                masks that part
//! drops the message           does nothing
//! ```
use super::{Action, CompiledRule, Rule, Target, is_json};
use metlog_filter::service;
use metlog_logs::files::is_name_of;
use metlog_logs::parse::{SIMILAR_FIELD, SIMILAR_SEPARATOR};
use metlog_model::rotation::PATH_FIELD;
use metlog_model::span::redact::TYPE as SPAN;
use metlog_model::wire::Message;

/// What a similar message has in place of a part that a rule drops.
pub(super) const MASK: &str = "***";

/// What selects rules for a message, besides its type and logger.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Origin<'m> {
    pub file: Option<File<'m>>,
    /// The value of the field that names the service.
    pub service: Option<&'m str>,
    /// See [`metlog_formats::Redactor::stand_in`].
    pub stored_type: Option<&'m str>,
}

impl<'m> Origin<'m> {
    pub(super) fn from_fields(mut fields: impl Iterator<Item = (&'m str, &'m str)> + Clone) -> Origin<'m> {
        let file = File::from_fields(fields.clone());
        let service = fields.find(|(key, _)| *key == service::FIELD).map(|(_, value)| value);
        Origin { file, service, stored_type: None }
    }

    /// `constant_service` is the service that the listener will give the message if it names none.
    pub(super) fn from_message(
        message: &'m Message,
        constant_service: Option<&'m str>,
        stored_type: Option<&'m str>,
    ) -> Origin<'m> {
        let Origin { file, service, .. } =
            Origin::from_fields(message.fields.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        Origin { file, service: service.or(constant_service), stored_type }
    }

    /// The service of a message with this logger. For a span, the logger is the service.
    fn service_of<'s>(&'s self, logger: &'s str) -> &'s str {
        if self.stored_type == Some(SPAN) { logger } else { service::rules().of_message(logger, self.service) }
    }
}

/// The file that a message was read from.
#[derive(Debug, Clone, Copy)]
pub(super) struct File<'f> {
    pub name: &'f str,
    /// The value of [`SIMILAR_FIELD`], or else empty.
    pub similar_loggers: &'f str,
}

impl<'f> File<'f> {
    /// Finds the file among a message's fields. A line may have the same keys, which come before the parser's.
    fn from_fields(fields: impl Iterator<Item = (&'f str, &'f str)>) -> Option<File<'f>> {
        let mut path = None;
        let mut similar_loggers = "";
        for (key, value) in fields {
            if key.starts_with(PATH_FIELD) {
                path = Some(value);
            } else if key.starts_with(SIMILAR_FIELD) {
                similar_loggers = value;
            }
        }
        Some(File { name: path?.rsplit('/').next()?, similar_loggers })
    }

    fn lists(self, logger: &str) -> bool {
        !self.similar_loggers.is_empty() && self.similar_loggers.split(SIMILAR_SEPARATOR).any(|it| it == logger)
    }
}

/// The messages that a compiled rule applies to, if its rule has a logger.
#[derive(Debug)]
pub(super) struct Reach {
    /// Whether it applies to the messages of that logger.
    has_own: bool,
    /// Whether it applies to similar messages.
    has_similar: bool,
    /// The rules with the same target. A similar name adds nothing where one of these applies, so that no value is
    /// hashed twice.
    rivals: Vec<Rule>,
}

/// Compiles the rules in order. A rule that drops a part for one logger is followed by its mask for similar messages.
pub(super) fn compile(rules: &[Rule]) -> Vec<CompiledRule> {
    let mut compiled = Vec::new();
    for rule in rules {
        let rivals = || rules.iter().filter(|other| is_same(&other.target, &rule.target)).cloned().collect();
        let drops = matches!(rule.action, Action::Drop);
        compiled.push(CompiledRule::new(
            compiled.len(),
            rule.clone(),
            Reach { has_own: true, has_similar: !drops, rivals: rivals() },
        ));
        if drops && rule.owner().is_some() && !matches!(rule.target, Target::Message) {
            let masking = Rule { action: Action::Mask(MASK.to_owned()), ..rule.clone() };
            compiled.push(CompiledRule::new(
                compiled.len(),
                masking,
                Reach { has_own: false, has_similar: true, rivals: rivals() },
            ));
        }
    }
    compiled
}

fn is_same(one: &Target, other: &Target) -> bool {
    match (one, other) {
        (Target::Tokens(one), Target::Tokens(other))
        | (Target::Fields(one), Target::Fields(other))
        | (Target::Payload(one), Target::Payload(other)) => one.as_str() == other.as_str(),
        _ => false,
    }
}

impl Rule {
    /// The name of the logger or service that the rule is limited to.
    pub fn owner(&self) -> Option<&str> {
        self.service.as_deref().or(self.logger.as_deref())
    }

    /// Whether the rule is for this type. A rule that drops whole rows does not go by the stored type.
    fn has_type(&self, r#type: &str, origin: Origin<'_>) -> bool {
        let Some(expected) = self.r#type.as_deref() else { return true };
        expected == r#type || (origin.stored_type == Some(expected) && !matches!(self.target, Target::Message))
    }

    /// Whether the rule names this logger or its service. A rule for `app.log.1` also names the messages of that very file if their
    /// sender has given them the logger `app.log`.
    fn names(&self, logger: &str, origin: Origin<'_>) -> bool {
        let Some(expected) = self.owner() else { return true };
        expected == logger
            || origin.file.is_some_and(|file| expected == file.name && is_name_of(logger, file.name))
            || expected == origin.service_of(logger)
    }

    /// Whether the message is similar to those of the rule's logger.
    fn resembles(&self, logger: &str, origin: Origin<'_>) -> bool {
        let Some(expected) = self.owner() else { return false };
        let is_rotation =
            |file: File<'_>| file.lists(expected) || (is_name_of(expected, file.name) && is_name_of(logger, file.name));
        origin.file.is_some_and(is_rotation)
    }
}

impl CompiledRule {
    /// False for the mask that stands in for a drop in similar messages.
    pub(super) fn is_for_own_rows(&self) -> bool {
        self.reach.has_own
    }

    pub(super) fn applies_to(&self, r#type: &str, logger: &str, origin: Origin<'_>) -> bool {
        let CompiledRule { rule, reach, .. } = self;
        if !rule.has_type(r#type, origin) {
            return false;
        }
        if rule.names(logger, origin) {
            return reach.has_own;
        }
        let is_covered =
            || reach.rivals.iter().any(|rival| rival.has_type(r#type, origin) && rival.names(logger, origin));
        reach.has_similar && rule.resembles(logger, origin) && !is_covered()
    }

    /// True if the message is broken JSON that was stored as text, and the rule could have applied to the intact
    /// message.
    pub(super) fn applies_to_damaged(&self, message: &Message, origin: Origin<'_>) -> bool {
        let CompiledRule { rule, reach, .. } = self;
        let text = &message.payload;
        let has_quoted = |string: &str| text.contains(&format!("\"{string}\""));
        // Sorted keys put `fields` before `logger` and `type`, so a truncated message may have lost those two keys.
        let is_cut_off = |key| !matches!(rule.target, Target::Message) && has_quoted("fields") && !has_quoted(key);
        // Whether the intact message may have had the type or logger that the rule wants.
        let may_match = |expected: Option<&str>, key, actual: &str| {
            expected.is_none_or(|expected| expected == actual || has_quoted(expected) || is_cut_off(key))
        };
        let has_logger = || {
            if may_match(rule.owner(), "logger", &message.logger) || rule.names(&message.logger, origin) {
                reach.has_own
            } else {
                reach.has_similar && rule.resembles(&message.logger, origin)
            }
        };
        text.starts_with('{')
            && may_match(rule.r#type.as_deref(), "type", &message.r#type)
            && has_logger()
            && !is_json(text)
    }
}
