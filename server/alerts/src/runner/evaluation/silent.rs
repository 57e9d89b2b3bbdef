//! Gives the value 0 to each of a rule's [`Groups`] that has fallen silent, unless a user has dismissed it.
//!
//! The query of a chart finds its silent groups itself, and has a row with 0 for each. Any other query has no row.
use super::examine::Examination;
use crate::rule::instances::{INSTANCES_MAX, Labels};
use crate::runner::silence::Silence;
use crate::state::{Certainty, Finding, Groups, digest};
use metlog_reports::range::Micros;
use std::collections::BTreeMap;

impl Examination<'_> {
    /// Adds the silent groups to the breaches of `findings`, which are in order. `open_since` says when the rule's open
    /// alerts began.
    pub(super) async fn add_silent_groups(&self, findings: &mut [Finding], groups: &mut Groups, open_since: &[Micros]) {
        let rule = self.rule;
        let now = self.occasion.now;
        if findings.iter().all(|finding| finding.groups.is_none()) {
            *groups = Groups::default();
            return;
        }

        let source = format!("{:?}", (&rule.statement.text, &rule.parameters, &rule.column, self.user.loggers()));
        groups.follow(digest(&source), open_since, now);
        if findings.iter().any(|finding| finding.certainty == Certainty::Complete) {
            self.recall(groups).await;
        }

        let mut dismissals = None;
        for finding in findings {
            let Some(values) = finding.groups.take() else { continue };
            groups.note(self.with_rows(&values), finding.end);
            let silent = self.silent_groups(&values, groups, finding);
            if silent.is_empty() {
                continue;
            }

            if dismissals.is_none() {
                dismissals = Some(self.alerts.dismissals(&rule.name, now).await);
            }
            let mut rows = BTreeMap::new();
            let breaches = &mut finding.evaluation.breaches;
            for labels in silent {
                if self.is_dismissed(&labels, groups, dismissals.as_deref().unwrap_or_default()) {
                    breaches.remove(&labels);
                } else if breaches.len() < INSTANCES_MAX {
                    breaches.insert(labels.clone(), 0.0);
                    rows.insert(labels, 0.0);
                }
            }

            if !rows.is_empty() {
                finding.evaluation.worst = Some(finding.evaluation.worst.map_or(0.0, |worst| worst.min(0.0)));
            }
            // Nobody retires the whole of a rule's rows, and keeps the rule.
            rows.remove(&Labels::new());
            finding.silent = rule.details.describe(rows, &mut Vec::new()).into_keys().collect();
        }
    }

    /// Reads the windows whose groups were dropped. An alert begins when its group may be silent already, so the window
    /// before each is read too.
    async fn recall(&self, groups: &mut Groups) {
        let ends = groups.take_recalls().into_iter().filter(|end| self.can_look_back() && *end <= self.latest);
        for end in Vec::from_iter(ends.flat_map(|end| [end - self.window(), end])) {
            // The present window could be read, so another attempt at this one is unlikely to fare better.
            if let Ok(values) = self.values(end, self.moment(end)).await {
                groups.note(self.with_rows(&values), end);
            }
        }
    }

    fn with_rows<'v>(&self, values: &'v BTreeMap<Labels, f64>) -> Vec<&'v Labels> {
        let has_rows = |value: f64| !self.rule.details.is_chart || value != 0.0;
        values.iter().filter(|(_, value)| has_rows(**value)).map(|(labels, _)| labels).collect()
    }

    /// Returns the groups without rows in a window, except those whose rows may only be missing.
    fn silent_groups(&self, values: &BTreeMap<Labels, f64>, groups: &Groups, finding: &Finding) -> Vec<Labels> {
        let mut silent: Vec<Labels> = if self.rule.details.is_chart {
            values.iter().filter(|(_, value)| **value == 0.0).map(|(labels, _)| labels.clone()).collect()
        } else {
            groups.expected(finding.end).filter(|labels| !values.contains_key(*labels)).cloned().collect()
        };
        silent.retain(|labels| finding.certainty == Certainty::Complete && !finding.lacks_data(labels));
        silent
    }

    /// Returns true if a user has dismissed the group, and it has had no rows since.
    fn is_dismissed(&self, group: &Labels, groups: &Groups, dismissals: &[Silence]) -> bool {
        let last_seen = groups.last_seen(group);
        dismissals.iter().filter(|dismissal| last_seen <= dismissal.dismissed_at).any(|dismissal| {
            let alerts = self.rule.details.describe([(group.clone(), 0.0)].into(), &mut Vec::new());
            alerts.keys().any(|labels| dismissal.matches(labels))
        })
    }
}
