//! Lists rules and alerts in the JSON of Prometheus's API.
//!
//! A rule that is not from a rule file is a group of its own, in the file `metlog`.
use crate::payload;
use crate::rule::Rule;
use crate::rule::details::Details;
use crate::runner::Alerts;
use crate::state::{Phase, RuleState, Tracked};
use metlog_engine::Permissions;
use metlog_model::time::{MINUTE, rfc3339};
use metlog_reports::range::Micros;
use metlog_reports::report::{Recording, RuleGroup};
use serde_json::{Value, json};
use std::collections::BTreeMap;

fn seconds(time: Micros) -> f64 {
    time as f64 / 1e6
}

/// Returns the members that both kinds of rule have.
fn health(evaluated: Option<Micros>, seconds: f64, error: Option<&str>) -> Value {
    let health = match (error, evaluated) {
        (Some(_), _) => "err",
        (None, Some(_)) => "ok",
        (None, None) => "unknown",
    };
    let evaluated = evaluated.map_or_else(|| payload::NO_END.to_owned(), rfc3339);
    let mut rule = json!({ "health": health, "lastEvaluation": evaluated, "evaluationTime": seconds });
    if let Some(error) = error {
        rule["lastError"] = error.into();
    }
    rule
}

fn group(file: &str, name: &str, interval: Micros, limit: usize, rules: Vec<Value>) -> Value {
    let seconds_taken: f64 = rules.iter().filter_map(|rule| rule["evaluationTime"].as_f64()).sum();
    let evaluated = rules.iter().filter_map(|rule| rule["lastEvaluation"].as_str()).max();
    json!({
        "name": name, "file": file, "interval": seconds(interval), "limit": limit, "lastEvaluation": evaluated,
        "evaluationTime": seconds_taken, "rules": rules,
    })
}

fn alert(rule: &str, tracked: &Tracked) -> Value {
    json!({
        "labels": payload::labels(rule, tracked), "annotations": payload::annotations(tracked),
        "state": tracked.alert.phase, "activeAt": rfc3339(tracked.alert.since),
        "value": tracked.alert.value.unwrap_or(f64::NAN).to_string().replace("inf", "Inf"),
    })
}

impl Alerts {
    /// Returns the groups with the rules that this user may see.
    pub fn prometheus_groups(&self, user: &Permissions) -> Vec<Value> {
        let mut alerting = BTreeMap::new();
        for (name, state, rule) in self.snapshot_for(user) {
            let listed = self.alerting_rule(&name, &state, rule.as_ref());
            alerting.insert(name, (listed, rule.map_or(MINUTE, |rule| rule.every)));
        }
        let mut groups = Vec::new();
        for of_file in self.files.groups().iter().filter(|_| !user.is_restricted()) {
            let RuleGroup { file, name, interval, limit, recordings, alerts, .. } = &**of_file;
            let mut rules = Vec::from_iter(recordings.iter().map(|rule| self.recording_rule(rule)));
            rules.extend(alerts.iter().filter_map(|name| Some(alerting.remove(name)?.0)));
            groups.push(group(file, name, *interval, *limit, rules));
        }
        groups.extend(alerting.into_iter().map(|(name, (rule, every))| group("metlog", &name, every, 0, vec![rule])));
        groups
    }

    fn recording_rule(&self, rule: &Recording) -> Value {
        let mut listed = match self.recorder.as_ref().and_then(|recorder| recorder.state(&rule.name)) {
            Some(state) => health(Some(state.evaluated), state.seconds, state.error.as_deref()),
            None => health(None, 0.0, None),
        };
        listed["type"] = "recording".into();
        listed["name"] = json!(rule.metric);
        listed["query"] = json!(rule.expression);
        listed["labels"] = json!(rule.labels);
        listed
    }

    fn alerting_rule(&self, name: &str, state: &RuleState, rule: Option<&Rule>) -> Value {
        let open = Vec::from_iter(state.alerts.values().filter(|tracked| tracked.alert.phase != Phase::Resolved));
        let is_firing = open.iter().any(|tracked| tracked.alert.phase == Phase::Firing);
        let Details { labels, mut annotations, keep_firing_for, .. } =
            rule.map(|rule| rule.details.clone()).unwrap_or_default();
        annotations.retain(|_, text| !text.is_empty());
        let mut listed = health(state.evaluated, self.schedule.lateness(name).as_secs_f64(), state.error.as_deref());
        listed["type"] = "alerting".into();
        listed["name"] = json!(state.title);
        listed["query"] = json!(rule.map(|rule| rule.statement.text.as_str()).unwrap_or_default());
        listed["duration"] = json!(seconds(rule.map_or(0, |rule| rule.hold)));
        listed["keepFiringFor"] = json!(seconds(keep_firing_for));
        listed["labels"] = json!(labels);
        listed["annotations"] = json!(annotations);
        listed["state"] = match (is_firing, open.is_empty()) {
            (true, _) => "firing".into(),
            (false, false) => "pending".into(),
            (false, true) => "inactive".into(),
        };
        listed["alerts"] = open.iter().map(|tracked| alert(name, tracked)).collect();
        listed
    }
}
