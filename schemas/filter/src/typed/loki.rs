//! Recognises Loki's LogQL, and translates stream selectors, line filters and label filters into a filter.
use super::write_out;
use crate::Operator;
use crate::anywhere::ANYWHERE;
use crate::constant;
use crate::text::{quoted, term};
use metlog_model::table::Table;
use regex::{Regex, regex};
use std::sync::LazyLock;

/// Matches the next step of a query: a condition on a label or on the line, or else punctuation or a parser stage such
/// as `| json`, which is skipped.
static STEP: LazyLock<Regex> = LazyLock::new(|| {
    let condition = r#"(?:\|?\s*(\w+)\s*)?(\|[=~]|=~?|![=~]|[<>]=?)\s*("(?:[^"\\]|\\.)*"|`[^`]*`|[0-9.]+)"#;
    constant(&format!(r"^\s*(?:{condition}|[{{}},]|\|\s*(?:json|logfmt)\b)"))
});

/// Looks for a sign of LogQL: a selector at the start or inside a function call, or a line filter outside quotes.
pub(super) fn is_used_in(text: &str) -> bool {
    regex!(r#"^([^"]*\()?\s*\{\s*\w+\s*(=~?|![=~])\s*["`]|^([^"]*\s)?\|[=~]\s*["`]"#).is_match(text)
}

/// Translates a LogQL query. Returns `None` if the query does more than select rows.
pub(super) fn translate(table: Table, query: &str) -> Option<String> {
    let mut rest = query.trim_end();
    let mut terms = Vec::new();
    while !rest.is_empty() {
        let step = STEP.captures(rest)?;
        rest = &rest[step[0].len()..];
        let (Some(operator), Some(value)) = (step.get(2), step.get(3)) else { continue };
        let value = match value.as_str().starts_with('"') {
            true => serde_json::from_str(value.as_str()).ok()?,
            false => value.as_str().trim_matches('`').to_owned(),
        };
        let name = step.get(1).map(|name| match name.as_str() {
            "job" | "service_name" => "service",
            "detected_level" => "level",
            other => other,
        });
        terms.push(match (name, operator.as_str()) {
            (None, operator) => term(ANYWHERE, Operator::from_sign(operator.trim_start_matches('|'))?, &value),
            // In LogQL, a regular expression must match the label's whole value.
            (Some(name), operator @ ("=~" | "!~")) => {
                term(name, Operator::from_sign(operator.trim_start_matches('='))?, &format!("^({value})$"))
            }
            (Some(name), operator) => format!("{name}{operator}{}", quoted(&value)),
        });
    }
    Some(write_out(table, &terms.join(" ")))
}
