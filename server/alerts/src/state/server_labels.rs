//! Gives alerts the server's labels, `[alert] labels`, where they lack a label of the same name.
//!
//! As in Prometheus, these labels are no part of an alert's key, so a change of the setting does not restart its `for`.
//! A receiver does tell alerts apart by them. It is therefore sent a *retired* copy of the alert, which resolves the
//! old labels, and then the alert itself with the new ones.
use super::{Phase, State, Tracked};
use crate::rule::instances::Labels;
use metlog_reports::range::Micros;

/// Stands between an alert's key and the server's labels in the key of a retired copy. No other key has it.
const SEPARATOR: char = '\n';

fn retired_key(key: &str, server_labels: &Labels) -> String {
    format!("{key}{SEPARATOR}{server_labels:?}")
}

impl Tracked {
    /// Returns the alert's own labels together with the server's.
    pub(crate) fn labels(&self) -> Labels {
        self.alert.labels.clone().into_iter().chain(self.server_labels.clone()).collect()
    }

    /// Returns what identifies the alert with this `key` for its receiver. Retiring an alert does not change that.
    pub(crate) fn identity(&self, key: &str) -> String {
        let key = key.split_once(SEPARATOR).map_or(key, |(key, _)| key);
        if self.server_labels.is_empty() { key.to_owned() } else { retired_key(key, &self.server_labels) }
    }
}

impl State {
    /// Gives the server's present labels to all alerts that are not resolved.
    pub(crate) fn apply_server_labels(&mut self, labels: &Labels, now: Micros) {
        for known in self.rules.values_mut() {
            let mut changes = Vec::new();
            for (key, tracked) in known.alerts.iter().filter(|(_, it)| it.alert.phase != Phase::Resolved) {
                let mut missing = labels.clone();
                missing.retain(|name, _| tracked.alert.labels.get(name).is_none_or(String::is_empty));
                if missing != tracked.server_labels {
                    changes.push((key.clone(), tracked.clone(), missing));
                }
            }
            for (key, mut old, server_labels) in changes {
                // If the setting was changed back, the resolution of these very labels may still be waiting.
                let was_posted = known.alerts.remove(&retired_key(&key, &server_labels)).is_some();
                let mut new = Tracked { server_labels, was_posted, ..old.clone() };
                new.alert.told = None;
                if old.was_posted {
                    old.alert.phase = Phase::Resolved;
                    old.alert.until = Some(now);
                    known.alerts.insert(retired_key(&key, &old.server_labels), old);
                }
                known.alerts.insert(key, new);
            }
        }
    }
}
