//! Removes from the state what may have come from erased rows.
//!
//! An alert is *unconfirmed* if its breach was last seen before the latest erasure. If the next evaluation finds the
//! breach again, the alert goes on unchanged. Otherwise it loses its summary and description, and resolves without
//! waiting for `keep_firing_for`. That includes an evaluation that fails, since the rule may never work again. The alert
//! keeps its labels until the receiver has accepted the resolution, which needs them.
use super::findings::is_of_failure;
use super::{Certainty, Finding, OUTAGE, Phase, RuleState, State, Tracked};
use metlog_reports::range::Micros;
use std::collections::BTreeSet;

fn erased_summary(title: &str) -> String {
    format!("{title} (details removed by an erasure)")
}

impl Tracked {
    fn clear_details(&mut self) {
        self.alert.summary = erased_summary(&self.title);
        self.context = None;
    }
}

impl State {
    /// True if the state has nothing that an erasure could concern.
    pub(crate) fn is_blank(&self) -> bool {
        self.rules.values().all(|rule| rule.history.is_empty() && rule.alerts.is_empty() && rule.groups.is_empty())
    }

    /// Applies an erasure whose rows no query returns from `time` on. Returns the rules that must be evaluated again.
    pub(crate) fn apply_erasure(&mut self, time: Micros, now: Micros) -> Vec<String> {
        let mut outdated = Vec::new();
        for (name, rule) in &mut self.rules {
            if rule.error.is_some() && rule.evaluated >= Some(time) && now >= time && name != OUTAGE {
                rule.resolve_unconfirmed(time, now);
            }
            for transition in rule.history.iter_mut().filter(|it| it.since.unwrap_or(it.at) < time) {
                transition.labels.clear();
                transition.summary = erased_summary(&rule.title);
            }
            if now < time || name == OUTAGE {
                continue;
            }

            // No evaluation will confirm these alerts.
            for (key, tracked) in rule.alerts.iter_mut().filter(|(_, tracked)| tracked.seen_until < time) {
                if !is_of_failure(key, tracked) && (tracked.alert.phase == Phase::Resolved || rule.error.is_some()) {
                    tracked.clear_details();
                }
            }
            let had_groups = rule.groups.erase(time, now);
            if (rule.erased_at.replace(time) != Some(time) && !rule.alerts.is_empty()) || had_groups {
                outdated.push(name.clone());
            }
        }
        outdated
    }
}

impl RuleState {
    /// Resolves the alerts with labels that no evaluation has confirmed since `time`.
    fn resolve_unconfirmed(&mut self, time: Micros, now: Micros) {
        let stays = |(key, tracked): &(&String, &Tracked)| {
            tracked.seen_until >= time || tracked.alert.labels.is_empty() || is_of_failure(key, tracked)
        };
        let kept = self.alerts.iter().filter(stays).map(|(key, _)| key.clone()).collect();
        self.resolve_all_but(&kept, now);
    }

    /// Clears the unconfirmed alerts that a finding lacks, and takes them out of `kept` if it proves that they are over.
    /// `found` has the keys of the alerts that it has.
    pub(super) fn end_unconfirmed(
        &mut self,
        kept: &mut BTreeSet<String>,
        found: &BTreeSet<String>,
        finding: &Finding,
        now: Micros,
    ) {
        let Some(time) = self.erased_at.filter(|time| *time <= now && !finding.was_missed) else { return };
        for (key, tracked) in self.alerts.iter_mut().filter(|(key, _)| !found.contains(*key)) {
            if tracked.seen_until >= time || is_of_failure(key, tracked) {
                continue;
            }
            tracked.clear_details();
            let labels = &tracked.alert.labels;
            if !labels.is_empty() && finding.certainty == Certainty::Complete && !finding.lacks_data(labels) {
                kept.remove(key);
            }
        }
    }
}
