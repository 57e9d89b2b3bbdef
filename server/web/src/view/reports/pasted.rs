//! Converts a Prometheus alerting rule, pasted as YAML in place of a query, into the fields of the report form.
//!
//! | in the rule | field |
//! |---|---|
//! | `alert: Down` | `title` |
//! | `expr: up == 0` | `sql`, with the language set to PromQL |
//! | `for: 5m` | `alert.for` |
//!
//! A key without a matching field is an error, so that no part of a rule is dropped silently. Only the `name` of a
//! group of rules is ignored.
use super::draft::Fields;
use super::form::ANY;
use metlog_reports::statement::Language;
use saphyr_parser::{Event, Parser};

/// Why a pasted rule cannot be converted.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum Error {
    #[error("The pasted rule cannot be read in line {line}: {reason}.")]
    Syntax { line: usize, reason: String },
    #[error("Paste one rule at a time.")]
    Several,
    #[error("The pasted rule has `{0}`, which metlog's alerts do not have.")]
    Unsupported(String),
}

impl Error {
    fn syntax(line: usize, reason: &str) -> Error {
        Error::Syntax { line, reason: reason.to_owned() }
    }
}

/// A YAML key with a scalar value. Numbers stay as written, as in Prometheus: `1.10` is not `1.1`.
struct Entry {
    /// The key of the enclosing map, or empty at the top level.
    section: String,
    key: String,
    value: String,
}

/// Returns the fields updated from a rule that was pasted into the query's field, or `None` if that field holds no
/// rule.
pub(super) fn adopt(fields: &Fields) -> Result<Option<Fields>, Error> {
    let text = fields.get("sql");
    let has_key = |key: &str| text.lines().any(|line| line.trim_start_matches([' ', '-']).starts_with(key));
    if !has_key("expr:") || !(has_key("alert:") || has_key("record:")) {
        return Ok(None);
    }
    let entries = entries(&with_first_line_indented(text))?;
    let is_query = |entry: &&Entry| entry.key == "expr" && !has_only_text(&entry.section);
    if entries.iter().filter(is_query).count() > 1 {
        return Err(Error::Several);
    }
    let mut adopted = fields.clone();
    let mut labels = Vec::new();
    let mut description = Vec::new();
    for entry in &entries {
        let value = entry.value.trim();
        match (entry.section.as_str(), entry.key.as_str()) {
            ("labels", "severity") => {
                adopted.set("alert.severity", value);
                // Keep the severity as a label too, because only a label overrides a series' label of the same name.
                labels.push(format!("severity={value}"));
            }
            ("labels", name) => labels.push(format!("{name}={value}")),
            ("annotations", "runbook_url") => adopted.set("alert.runbook", value),
            ("annotations", _) => description.push(value.split_whitespace().collect::<Vec<_>>().join(" ")),
            (_, "labels" | "annotations") if value.is_empty() => (),
            (_, "alert") => adopted.set("title", fields.text("title").as_deref().unwrap_or(value)),
            (_, "expr") => adopted.set("sql", value),
            (_, "for") => adopted.set("alert.for", if value == "0" { "0s" } else { value }),
            (_, "interval") => adopted.set("alert.every", value),
            (_, "name") => (),
            (_, key) if has_only_text(key) => return Err(Error::Unsupported(format!("{key}: {value}"))),
            (_, key) => return Err(Error::Unsupported(key.to_owned())),
        }
    }
    adopted.set("language", Language::Promql.key());
    adopted.set("alert.comparison", ANY);
    adopted.set("alert.threshold", "");
    adopted.set("alert.labels", labels.join("\n"));
    if !description.is_empty() {
        adopted.set("answers", description.join(" · "));
    }
    Ok(Some(adopted))
}

/// Returns true for the sections whose keys the user chooses, and whose values must be scalars.
fn has_only_text(section: &str) -> bool {
    matches!(section, "labels" | "annotations")
}

/// Restores the indentation of the first line. Text selected in an editor often begins at the name of a rule or group,
/// without the spaces before.
fn with_first_line_indented(text: &str) -> String {
    let column_of_key = |line: &str| line.len() - line.trim_start_matches([' ', '-']).len();
    let mut lines = text.lines().filter(|line| !line.trim().is_empty() && !line.trim().starts_with('#'));
    let first = lines.next().unwrap_or_default();
    let is_name = ["alert:", "record:", "name:"].iter().any(|key| first[column_of_key(first)..].starts_with(key));
    let second = lines.next().filter(|line| is_name && line.contains(':')).unwrap_or_default();
    " ".repeat(column_of_key(second).saturating_sub(column_of_key(first))) + text
}

/// Returns the scalar entries at every depth, in document order.
fn entries(text: &str) -> Result<Vec<Entry>, Error> {
    let mut entries = Vec::new();
    // The stack of open lists and maps, each with its key and whether it is a map.
    let mut open: Vec<(String, bool)> = Vec::new();
    let mut pending_key = None;
    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| Error::syntax(error.marker().line(), error.info()))?;
        let refuse = |reason: &str| Err(Error::syntax(span.start.line(), reason));
        let (section, is_in_map) = open.last().cloned().unwrap_or_default();
        match event {
            Event::Scalar(value, ..) => match pending_key.take() {
                Some(key) => entries.push(Entry { section, key, value: value.into_owned() }),
                None if is_in_map => pending_key = Some(value.into_owned()),
                None if value.is_empty() => (),
                None => return refuse("expected a key and its value"),
            },
            Event::MappingStart(..) | Event::SequenceStart(..) => {
                let key = pending_key.take();
                let is_section = |key: &str| matches!(key, "groups" | "rules") || has_only_text(key);
                if has_only_text(&section) || (is_in_map && !key.as_deref().is_some_and(is_section)) {
                    return refuse("expected text; put it in quotes if it begins with a bracket");
                }
                open.push((key.unwrap_or_default(), matches!(event, Event::MappingStart(..))));
            }
            Event::MappingEnd | Event::SequenceEnd => drop(open.pop()),
            Event::Alias(_) => return refuse("replace the alias with its value"),
            _ => (),
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adopted(text: &str) -> Result<Option<Fields>, Error> {
        adopt(&Fields(vec![("sql".to_owned(), text.to_owned()), ("alert.threshold".to_owned(), "10".to_owned())]))
    }

    #[test]
    fn every_part_of_a_rule_gets_its_field() {
        let text = "groups:\n- name: web\n  interval: 30s\n  rules:\n  # Why.\n  - alert: Slow\n    expr: |\n      a{b=\"c: d\"}\n        > 0.5\n    \
                    for: 1w # long\n    labels:\n      severity: page\n      team: 'it''s'\n    annotations:\n      \
                    summary: \"{{ $labels.job }} is \\\"slow\\\"\"\n      runbook_url:\n        https://x.org/a#b\n";
        let fields = adopted(text).unwrap().unwrap();
        for (name, value) in [
            ("title", "Slow"),
            ("sql", "a{b=\"c: d\"}\n  > 0.5"),
            ("language", "promql"),
            ("alert.comparison", "any"),
            ("alert.threshold", ""),
            ("alert.for", "1w"),
            ("alert.every", "30s"),
            ("alert.severity", "page"),
            ("alert.labels", "severity=page\nteam=it's"),
            ("answers", "{{ $labels.job }} is \"slow\""),
            ("alert.runbook", "https://x.org/a#b"),
        ] {
            assert_eq!(fields.get(name), value);
        }
        assert_eq!(adopted("- alert: A\n      expr: up\n        == 0").unwrap().unwrap().get("sql"), "up == 0");
    }

    #[test]
    fn what_cannot_be_kept_is_refused() {
        assert_eq!(adopted("select 1"), Ok(None));
        let rule = "- alert: A\n  expr: up == 0\n";
        assert_eq!(adopted(&rule.repeat(2)), Err(Error::Several));
        assert_eq!(
            adopted(&format!("{rule}  keep_firing_for: 5m")),
            Err(Error::Unsupported("keep_firing_for".to_owned()))
        );
        for third in ["for: [1m]", "labels: [a]", "labels: {a: {b: c}}", "labels: {a: &x b, c: *x}", "for: a: b"] {
            let result = adopted(&format!("{rule}  {third}"));
            assert!(matches!(result, Err(Error::Syntax { line: 3, .. })), "{third}: {result:?}");
        }
    }

    #[test]
    fn values_mean_what_they_do_in_yaml() {
        let text = "alert: \"caf\\xe9\"\nexpr: >-\n  up\n  == 0\nlabels: {version: 1.10, expr: no}\nannotations:\n";
        let fields = adopted(text).unwrap().unwrap();
        assert_eq!(fields.get("title"), "café");
        assert_eq!(fields.get("sql"), "up == 0");
        assert_eq!(fields.get("alert.labels"), "version=1.10\nexpr=no");
    }
}
