//! Decides which messages a privacy rule applies to, by their type, their logger and their file.
//!
//! A rule for the logger `app.log` also covers the files that are *similar*: named like its rotations, as `app.log.1`
//! is. Such a file may be a log of its own, like `worker-1.log` beside `worker.log`, so a similar name only ever adds a
//! mask or a hash:
//!
//! ```text
//! the rule                    in a similar file
//! masks or hashes a part      does the same
//! drops a part                masks that part
//! drops the message           does nothing
//! ```
use super::{Action, CompiledRule, Rule, Target, is_json};
use metlog_logs::files::is_name_of;
use metlog_logs::parse::{SIMILAR_FIELD, SIMILAR_SEPARATOR};
use metlog_model::rotation::{PATH_FIELD, log_names};
use metlog_model::wire::Message;

/// What a similar file has in place of a part that a rule drops.
const MASK: &str = "***";

/// The file that a message was read from.
#[derive(Debug, Clone, Copy)]
pub(super) struct File<'f> {
    pub name: &'f str,
    /// The value of [`SIMILAR_FIELD`], or else empty.
    pub similar_loggers: &'f str,
}

impl<'f> File<'f> {
    /// Finds the file among a message's fields. A line may have the same keys, which come before the parser's.
    pub fn from_fields(fields: impl Iterator<Item = (&'f str, &'f str)>) -> Option<File<'f>> {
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

    pub fn from_message(message: &'f Message) -> Option<File<'f>> {
        File::from_fields(message.fields.iter().map(|(key, value)| (key.as_str(), value.as_str())))
    }

    /// Whether the file's name can bring a rule for this logger to the messages of another logger.
    pub fn matters_to(self, logger: &str) -> bool {
        self.lists(logger) || (is_name_of(logger, self.name) && !log_names(self.name).is_empty())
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
    /// Whether it applies to the messages of similar files.
    has_similar: bool,
    /// The rules with the same target. A similar name adds nothing where one of these applies, so that no value is
    /// hashed twice.
    rivals: Vec<Rule>,
}

/// Compiles the rules in order. A rule that drops a part for one logger is followed by its mask for similar files.
pub(super) fn compile(rules: &[Rule]) -> Vec<CompiledRule> {
    let mut compiled = Vec::new();
    for rule in rules {
        let rivals = || rules.iter().filter(|other| is_same(&other.target, &rule.target)).cloned().collect();
        let drops = matches!(rule.action, Action::Drop);
        compiled.push(CompiledRule::new(rule.clone(), Reach { has_own: true, has_similar: !drops, rivals: rivals() }));
        if drops && rule.logger.is_some() && !matches!(rule.target, Target::Message) {
            let masking = Rule { action: Action::Mask(MASK.to_owned()), ..rule.clone() };
            compiled.push(CompiledRule::new(masking, Reach { has_own: false, has_similar: true, rivals: rivals() }));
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
    fn has_type(&self, r#type: &str) -> bool {
        self.r#type.as_ref().is_none_or(|wanted| wanted == r#type)
    }

    /// Whether the rule names this logger. A rule for `app.log.1` also names the messages of that very file if their
    /// sender has given them the logger `app.log`.
    fn names(&self, logger: &str, file: Option<File<'_>>) -> bool {
        let Some(wanted) = &self.logger else { return true };
        wanted == logger || file.is_some_and(|file| wanted == file.name && is_name_of(logger, file.name))
    }

    /// Whether the file is named like a rotation of the rule's logger.
    fn resembles(&self, logger: &str, file: Option<File<'_>>) -> bool {
        let (Some(wanted), Some(file)) = (&self.logger, file) else { return false };
        file.lists(wanted) || (is_name_of(wanted, file.name) && is_name_of(logger, file.name))
    }
}

impl CompiledRule {
    /// `file` is the file that the message was read from, if any.
    pub(super) fn applies_to(&self, r#type: &str, logger: &str, file: Option<File<'_>>) -> bool {
        let CompiledRule { rule, reach, .. } = self;
        if !rule.has_type(r#type) {
            return false;
        }
        if rule.names(logger, file) {
            return reach.has_own;
        }
        let is_covered = || reach.rivals.iter().any(|rival| rival.has_type(r#type) && rival.names(logger, file));
        reach.has_similar && rule.resembles(logger, file) && !is_covered()
    }

    /// True if the message is broken JSON that was stored as text, and the rule could have applied to the intact
    /// message.
    pub(super) fn applies_to_damaged(&self, message: &Message, file: Option<File<'_>>) -> bool {
        let CompiledRule { rule, reach, .. } = self;
        let text = &message.payload;
        let has_quoted = |string: &str| text.contains(&format!("\"{string}\""));
        // Sorted keys put `fields` before `logger` and `type`, so a truncated message may have lost those two keys.
        let is_cut_off = |key| !matches!(rule.target, Target::Message) && has_quoted("fields") && !has_quoted(key);
        // Whether the intact message may have had the type or logger that the rule wants.
        let may_match = |wanted: &Option<String>, key, actual: &str| {
            wanted.as_ref().is_none_or(|wanted| wanted == actual || has_quoted(wanted) || is_cut_off(key))
        };
        let has_logger = || {
            if may_match(&rule.logger, "logger", &message.logger) || rule.names(&message.logger, file) {
                reach.has_own
            } else {
                reach.has_similar && rule.resembles(&message.logger, file)
            }
        };
        text.starts_with('{') && may_match(&rule.r#type, "type", &message.r#type) && has_logger() && !is_json(text)
    }
}
