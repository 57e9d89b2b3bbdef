//! The form in which an unresolved alert is handed from one server's state to another's. When a server is replaced, its
//! successor must tell the receiver once the alert has resolved (see `shared::handover`).
use super::{Phase, RuleState, State, Tracked};
use serde::{Deserialize, Serialize};

/// An alert that the receiver may still consider to be firing.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Inherited {
    pub rule: String,
    pub key: String,
    /// A digest of the receiver's address.
    pub destination: String,
    is_of_saved_rule: bool,
    tracked: Tracked,
}

impl Inherited {
    /// Returns the name of the alert's receiver.
    pub(crate) fn receiver(&self) -> &str {
        self.tracked.receiver()
    }

    /// Returns the rule, key and destination, which together identify the alert.
    pub(crate) fn id(&self) -> [String; 3] {
        [self.rule.clone(), self.key.clone(), self.destination.clone()]
    }
}

impl State {
    /// Returns the alerts that a server that replaces this one would have to resolve. `destination` maps a receiver's
    /// name to a digest of its address, and receivers for which it returns `None` are left out.
    pub(crate) fn unresolved(&self, destination: impl Fn(&str) -> Option<String>) -> Vec<Inherited> {
        let mut all = Vec::new();
        for (rule, known) in &self.rules {
            for (key, tracked) in known.alerts.iter().filter(|(_, tracked)| tracked.was_posted) {
                all.extend(destination(tracked.receiver()).map(|destination| Inherited {
                    rule: rule.clone(),
                    key: key.clone(),
                    destination,
                    is_of_saved_rule: known.is_of_saved_rule,
                    tracked: tracked.clone(),
                }));
            }
        }
        all
    }

    /// Adds another server's alert, which the next evaluation then continues or resolves.
    pub(crate) fn inherit(&mut self, Inherited { rule, key, is_of_saved_rule, tracked, .. }: Inherited) {
        let new = || RuleState { title: tracked.title.clone(), is_of_saved_rule, ..RuleState::default() };
        let known = self.rules.entry(rule).or_insert_with(new);
        match known.alerts.get_mut(&key).filter(|own| own.alert.phase != Phase::Pending) {
            Some(own) => {
                own.was_posted = true;
                // If this server has other labels, it must retire those that the receiver knows.
                own.server_labels = tracked.server_labels;
            }
            None => {
                // Users who may read only some of the data see a rule's state only while `is_of_saved_rule` is set. If
                // the alert comes from a rule in a file, which reads all data, clear the flag, even if this server's
                // rule of that name was saved by a user.
                known.is_of_saved_rule &= is_of_saved_rule;
                // The other server may have run a saved rule with other loggers.
                // This server may never have seen the alert's group, and would not miss it.
                known.groups.recall_at([tracked.alert.since]);
                known.alerts.insert(key, Tracked { is_stale: is_of_saved_rule, ..tracked });
            }
        }
    }
}
