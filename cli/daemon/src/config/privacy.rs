//! The `[privacy]` section.
use super::document::{Section, ValueError};
use super::values;
use metlog_model::wire::v1::secret;
use metlog_rules::privacy::{Action, Rule, Target};

/// The `action` of a privacy rule, without the hash key or the mask text that goes with it.
#[derive(Clone, Copy)]
enum Verb {
    Drop,
    Hash,
    Mask,
}

pub(super) fn read(root: &mut Section<'_>) -> Vec<Rule> {
    let mut section = root.section("privacy");
    let rules = Vec::from_iter(section.sections("rules").into_iter().filter_map(rule));
    section.finish();
    rules
}

fn rule(mut section: Section<'_>) -> Option<Rule> {
    let r#type = section.read("type", values::text);
    let logger = section.read("logger", values::text);
    let service = section.read("service", values::text);
    if logger.is_some() && service.is_some() {
        section.problem("service", "also covers the logger with this name, so a rule has only one of the two keys");
    }
    let tokens = section.read("tokens", values::whole_regex).map(Target::Tokens);
    let fields = section.read("fields", values::regex).map(Target::Fields);
    let payload = section.read("payload", values::regex).map(Target::Payload);
    let verb =
        section.read("action", values::choice(&[("drop", Verb::Drop), ("hash", Verb::Hash), ("mask", Verb::Mask)]));
    let key = section.read("key", |value| secret(&values::text(value)?).map_err(ValueError::refused));
    let mask = section.read("mask", values::any_text);
    let typed = ["tokens", "fields", "payload"].into_iter().filter(|key| section.has(key)).count();
    if typed > 1 {
        section.problem(
            "action",
            "a rule can target only one of tokens, fields and payload: split it into separate rules",
        );
    }
    if !section.has("action") {
        section.problem("action", "is required: drop, hash or mask");
    }
    let action = match verb {
        Some(Verb::Drop) => Some(Action::Drop),
        Some(Verb::Hash) if !section.has("key") => {
            section.problem("key", "a hash needs a key: `key = \"hex:…\"` or any string");
            None
        }
        Some(Verb::Hash) => key.map(Action::Hash),
        Some(Verb::Mask) => Some(Action::Mask(mask.unwrap_or_else(|| "***".to_owned()))),
        None => None,
    };
    if section.has("key") && !matches!(verb, Some(Verb::Hash)) {
        section.problem("key", "only `action = \"hash\"` takes a key");
    }
    if section.has("mask") && !matches!(verb, Some(Verb::Mask)) {
        section.problem("mask", "only `action = \"mask\"` takes a mask");
    }
    if typed == 0 && matches!(verb, Some(Verb::Hash | Verb::Mask)) {
        section.problem(
            "action",
            "a rule without tokens, fields or payload applies to the whole message, so its action must be drop",
        );
    }
    section.finish();
    let target = tokens.or(fields).or(payload).unwrap_or(Target::Message);
    Some(Rule { r#type, logger, service, target, action: action? })
}

#[cfg(test)]
mod tests {
    use super::super::tests::problems;

    #[test]
    fn a_rule_has_a_logger_or_a_service() {
        let both = "[[privacy.rules]]\nlogger = 'a'\nservice = 'b'\naction = 'drop'";
        assert!(problems(both).contains("privacy.rules[0].service: also covers the logger"));
    }
}
