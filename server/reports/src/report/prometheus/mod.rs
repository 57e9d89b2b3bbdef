//! Translates a rule file of Prometheus into reports, one for each alerting rule, and groups of recording rules.
//!
//! ```text
//! - alert: Down          title = "Down"
//!   expr: up == 0        promql = "up == 0"
//!   for: 5m              [alert]
//!                        for = "5m"
//!                        prometheus = true
//! ```
//!
//! A key that a report cannot express is an error, so that no part of a rule is dropped silently.
mod group;
#[cfg(test)]
mod tests;

pub use group::{Recording, RuleGroup};

use super::is_built_in;
use crate::parameter::{found_in_promql, name_at};
use metlog_document::Problem;
use metlog_document::yaml::{self, Node};
use metlog_model::duration::promql_millis;
use regex::Regex;
use std::sync::LazyLock;
use toml::{Table, Value};

/// The most bytes for all reports of a file. Each report repeats the labels of its group.
const REPORTS_BYTES_MAX: usize = 4 << 20;

/// Matches a string or a comment in PromQL.
static NOT_CODE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#""(\\.|[^"\\])*"|'(\\.|[^'\\])*'|`[^`]*`|#.*"#).expect("a constant pattern is valid")
});

/// The rules of one file.
#[derive(Debug, Default)]
pub struct RuleFile {
    /// The alerting rules, in the order of the file.
    pub alerts: Vec<TranslatedRule>,
    /// The recording rules, in the order of the file.
    pub recordings: Vec<RecordingRule>,
    /// The groups, still without their rules.
    pub(super) groups: Vec<RuleGroup>,
    /// The size of the rules.
    bytes: usize,
}

/// One alerting rule.
#[derive(Debug)]
pub struct TranslatedRule {
    /// The value of `alert`, which several rules may share.
    pub title: String,
    /// The label `severity`, unless that is a template.
    pub severity: Option<String>,
    /// The TOML of the report, or the reason why the rule is refused.
    pub text: Result<String, Problem>,
    /// The place of the rule's group in the file.
    pub(super) group: usize,
}

/// One recording rule, which may be refused.
#[derive(Debug)]
pub struct RecordingRule {
    /// The value of `record`, which several rules may share.
    pub metric: String,
    pub(super) rule: Result<Recording, Problem>,
    /// The place of the rule's group in the file.
    pub(super) group: usize,
}

impl RuleFile {
    /// Reads a rule file, a `PrometheusRule` of Kubernetes, or some groups or rules that were cut out of a file.
    ///
    /// # Errors
    /// If the text is not YAML, or the rules in the text cannot be told apart.
    pub fn read(text: &str) -> Result<RuleFile, Problem> {
        let mut file = RuleFile::default();
        for document in yaml::documents(text)? {
            // `kubectl get -o yaml` puts several resources under `items`.
            for item in document.get("items").unwrap_or(&document).one_or_more() {
                match (item.get("spec").unwrap_or(item).get("groups"), item.get("rules")) {
                    (Some(_), Some(stray)) => return Err(stray.problem("`rules` must be inside a group")),
                    (Some(groups), None) => groups.items()?.iter().try_for_each(|group| file.add_group(group))?,
                    (None, Some(_)) => file.add_group(item)?,
                    (None, None) => {
                        if file.groups.last().is_none_or(|last| !last.name.is_empty()) {
                            file.groups.push(RuleGroup::from_node(None));
                        }
                        file.add_rule(item, None)?;
                    }
                }
            }
        }
        Ok(file)
    }

    fn add_group(&mut self, group: &Node) -> Result<(), Problem> {
        self.groups.push(RuleGroup::from_node(Some(group)));
        match group.get("rules") {
            Some(rules) => rules.items()?.iter().try_for_each(|rule| self.add_rule(rule, Some(group))),
            // A group may be empty, but a misspelt `rules` must not go unnoticed.
            None => settings_of_group(group).map(drop),
        }
    }

    /// Adds a rule to the last group.
    fn add_rule(&mut self, rule: &Node, group: Option<&Node>) -> Result<(), Problem> {
        let place = self.groups.len() - 1;
        match (rule.get("alert"), rule.get("record")) {
            (Some(title), None) => {
                let text = report(rule, group).map(|report| report.to_string());
                self.bytes += text.as_ref().map_or_else(|problem| problem.message.len(), String::len);
                let severity = severity(rule, group).map(str::to_owned);
                self.alerts.push(TranslatedRule { title: title.text()?.to_owned(), severity, text, group: place });
            }
            (None, Some(metric)) => {
                let rule = Recording::from_node(rule, group);
                self.bytes += rule.iter().flat_map(|it| &it.labels).map(|(a, b)| a.len() + b.len()).sum::<usize>();
                self.recordings.push(RecordingRule { metric: metric.text()?.to_owned(), rule, group: place });
            }
            _ => {
                return Err(
                    rule.problem("expected `groups` at the top level, or a rule with either `alert` or `record`")
                );
            }
        }
        if self.bytes > REPORTS_BYTES_MAX {
            return Err(rule.problem(format!("the rules have more than {REPORTS_BYTES_MAX} bytes together")));
        }
        Ok(())
    }
}

/// Returns the part of `[alert]` that all rules of a group share.
fn settings_of_group(group: &Node) -> Result<Table, Problem> {
    let mut alert = Table::new();
    for (key, value) in group.entries()? {
        match key {
            "name" | "rules" => (),
            "interval" | "limit" | "query_offset" if is_zero(value.text()?) => (),
            "interval" => _ = alert.insert("every".to_owned(), duration(value)?),
            "query_offset" => _ = alert.insert(key.to_owned(), duration(value)?),
            "limit" => match value.text()?.parse::<u32>() {
                Ok(limit) => _ = alert.insert(key.to_owned(), limit.into()),
                Err(_) => return Err(value.problem("`limit` must be a whole number")),
            },
            "labels" => _ = alert.insert(key.to_owned(), texts(value)?.into()),
            _ => return Err(value.problem(format!("metlog's groups have no `{key}`"))),
        }
    }
    Ok(alert)
}

fn report(rule: &Node, group: Option<&Node>) -> Result<Table, Problem> {
    let mut report = Table::new();
    let mut alert = group.map(settings_of_group).transpose()?.unwrap_or_default();
    let mut labels = alert.get("labels").and_then(Value::as_table).cloned().unwrap_or_default();
    let mut annotations = Table::new();
    for (key, value) in rule.entries()? {
        match key {
            "alert" => _ = report.insert("title".to_owned(), value.text()?.into()),
            "expr" => _ = report.insert("promql".to_owned(), promql(value)?.into()),
            "for" | "keep_firing_for" => _ = alert.insert(key.to_owned(), duration(value)?),
            "labels" => labels.extend(texts(value)?),
            "annotations" => annotations = texts(value)?,
            _ => return Err(value.problem(format!("a rule has no key `{key}`"))),
        }
    }
    for key in ["alert", "expr"] {
        if rule.get(key).map_or(Ok(""), Node::text)?.trim().is_empty() {
            return Err(rule.problem(format!("`{key}` is missing or empty")));
        }
    }
    if severity(rule, group).is_some() {
        alert.extend(labels.remove_entry("severity"));
    }
    report.extend(annotations.remove("description").map(|text| ("answers".to_owned(), text)));
    alert.extend(annotations.remove("runbook_url").map(|url| ("runbook".to_owned(), url)));
    alert.insert("labels".to_owned(), labels.into());
    alert.insert("annotations".to_owned(), annotations.into());
    alert.insert("prometheus".to_owned(), true.into());
    report.insert("alert".to_owned(), alert.into());
    Ok(report)
}

/// Returns a rule's label `severity` if that is plain text.
fn severity<'n>(rule: &'n Node, group: Option<&'n Node>) -> Option<&'n str> {
    let label = [rule].into_iter().chain(group).find_map(|node| node.get("labels")?.get("severity"))?;
    label.text().ok().filter(|text| !text.is_empty() && !text.contains("{{"))
}

fn texts(map: &Node) -> Result<Table, Problem> {
    map.entries()?.into_iter().map(|(name, value)| Ok((name.to_owned(), value.text()?.into()))).collect()
}

fn is_zero(text: &str) -> bool {
    matches!(text, "" | "0") || promql_millis(text) == Some(0)
}

fn duration(node: &Node) -> Result<Value, Problem> {
    match node.text()? {
        text if is_zero(text) => Ok("0s".into()),
        text if promql_millis(text).is_some_and(|millis| millis % 1_000 == 0) => Ok(text.into()),
        text => Err(node.problem(format!("`{text}` is not a duration of whole seconds, such as `5m`"))),
    }
}

/// Returns true if an expression has a range such as `[5m]` outside all function calls. Only a function can turn a
/// range vector into an instant vector.
fn is_range_vector(expression: &str) -> bool {
    let code = NOT_CODE.replace_all(expression, "");
    let mut depth_in_call = 0;
    for (at, character) in code.char_indices() {
        match character {
            '(' if depth_in_call > 0 || code[..at].trim_end().ends_with(char::is_alphanumeric) => depth_in_call += 1,
            ')' if depth_in_call > 0 => depth_in_call -= 1,
            '[' if depth_in_call == 0 => return true,
            _ => (),
        }
    }
    false
}

/// Returns the text of an expression, unless no rule can use its result.
fn check_instant_vector(expression: &Node) -> Result<&str, Problem> {
    let written = expression.text()?.trim();
    if promql_words(written).any(|word| word == "ALERTS_FOR_STATE") {
        return Err(expression.problem("metlog does not record the metric `ALERTS_FOR_STATE`"));
    }
    if is_range_vector(written) {
        return Err(expression.problem("a rule needs an instant vector, not a range vector"));
    }
    Ok(written)
}

/// Returns the words of an expression that could be the names of metrics.
pub fn promql_words(expression: &str) -> impl Iterator<Item = &str> {
    expression.split(|letter: char| letter.is_whitespace() || "(){}[],+-*/%^<>=!~@\"'`".contains(letter))
}

/// Returns an expression with an escape for each dollar sign that a report would take for a parameter, as in `"a$to"`.
fn promql(expression: &Node) -> Result<String, Problem> {
    let written = check_instant_vector(expression)?;
    let mut escaped = written.to_owned();
    for place @ (start, end, is_in_string) in found_in_promql(written).into_iter().rev() {
        if !is_in_string {
            return Err(expression.problem(format!("`{}` is not PromQL", &written[start..end])));
        }
        if is_built_in(name_at(written, place)) || written[start..].starts_with("${") {
            escaped.replace_range(start..=start, r"\x24");
        }
    }
    Ok(escaped)
}
