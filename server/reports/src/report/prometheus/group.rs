//! The groups of a rule file, and their recording rules.
use super::yaml::Node;
use super::{check_instant_vector, settings_of_group};
use crate::range::Micros;
use metlog_document::Problem;
use metlog_model::duration::promql_millis;
use metlog_model::time::MINUTE;
use std::collections::BTreeMap;

/// Rules that share their timing.
#[derive(Debug, Clone, Default)]
pub struct RuleGroup {
    /// The name of the group's file. Empty for pasted text.
    pub file: String,
    /// The group's name, which need not be unique. Empty for rules outside all groups.
    pub name: String,
    /// The time between evaluations.
    pub interval: Micros,
    /// How far evaluations lie in the past.
    pub query_offset: Micros,
    /// The most series that a rule may return, or 0 for any number.
    pub limit: usize,
    /// The valid recording rules, in the order of the file.
    pub recordings: Vec<Recording>,
    /// The names of the reports for the alerting rules. Empty for pasted text.
    pub alerts: Vec<String>,
}

/// A *recording rule*, which stores the result of a query as a new metric.
#[derive(Debug, Clone, Default)]
pub struct Recording {
    /// A name that no other rule has, as in `node.yml:record:job:up:sum`. Empty for pasted text.
    pub name: String,
    /// The name of the new metric.
    pub metric: String,
    /// The query, in PromQL.
    pub expression: String,
    /// The labels of the group and of the rule, which replace those of the result. An empty one is removed.
    pub labels: BTreeMap<String, String>,
}

impl RuleGroup {
    /// Reads a group without its rules. An invalid setting is left at its default here, and refuses each of the rules.
    pub(super) fn from_node(group: Option<&Node>) -> RuleGroup {
        let setting = |key| group?.get(key)?.text().ok();
        let time = |key| promql_millis(setting(key)?)?.checked_mul(1_000).filter(|time| *time > 0);
        RuleGroup {
            name: setting("name").unwrap_or_default().to_owned(),
            interval: time("interval").unwrap_or(MINUTE),
            query_offset: time("query_offset").unwrap_or(0),
            limit: setting("limit").and_then(|limit| limit.parse().ok()).unwrap_or(0),
            ..RuleGroup::default()
        }
    }
}

impl Recording {
    pub(super) fn from_node(rule: &Node, group: Option<&Node>) -> Result<Recording, Problem> {
        group.map(settings_of_group).transpose()?;
        let mut recording = Recording::default();
        for labels in group.into_iter().chain([rule]).filter_map(|node| node.get("labels")) {
            for (name, value) in labels.entries()? {
                if name.is_empty() || name.starts_with("__") {
                    return Err(value.problem(format!("a label cannot be named `{name}`")));
                }
                recording.labels.insert(name.to_owned(), value.text()?.to_owned());
            }
        }
        for (key, value) in rule.entries()? {
            match key {
                "record" => value.text()?.clone_into(&mut recording.metric),
                "expr" => check_instant_vector(value)?.clone_into(&mut recording.expression),
                "labels" => (),
                _ => return Err(value.problem(format!("a recording rule has no key `{key}`"))),
            }
        }
        if recording.metric.trim().is_empty() || recording.metric.contains(['{', '}']) {
            return Err(rule.problem("`record` must be the name of a metric; give labels under `labels`"));
        }
        if recording.expression.is_empty() {
            return Err(rule.problem("`expr` is missing or empty"));
        }
        Ok(recording)
    }
}
