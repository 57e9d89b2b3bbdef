//! Alerts as they pass from one server's state to another's.
use super::{Phase, RuleState, State, Tracked};
use serde::{Deserialize, Serialize};

/// An alert whose receiver may believe that it fires.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Inherited {
    pub rule: String,
    pub key: String,
    /// A digest of its receiver's address.
    pub destination: String,
    is_of_saved_rule: bool,
    tracked: Tracked,
}

impl Inherited {
    /// The name of its receiver.
    pub fn receiver(&self) -> &str {
        self.tracked.receiver()
    }

    /// What tells it from all other alerts.
    pub fn id(&self) -> [String; 3] {
        [self.rule.clone(), self.key.clone(), self.destination.clone()]
    }
}

impl State {
    /// The alerts that a successor would have to resolve, for the receivers that have a `destination`.
    pub fn unresolved(&self, destination: impl Fn(&str) -> Option<String>) -> Vec<Inherited> {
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
    pub fn inherit(&mut self, Inherited { rule, key, is_of_saved_rule, tracked, .. }: Inherited) {
        let new = || RuleState { title: tracked.title.clone(), is_of_saved_rule, ..RuleState::default() };
        let known = self.rules.entry(rule).or_insert_with(new);
        match known.alerts.get_mut(&key).filter(|own| own.alert.phase != Phase::Pending) {
            Some(own) => own.was_posted = true,
            None => {
                // The alerts of a file's rule are not for the restricted readers of a saved one.
                known.is_of_saved_rule &= is_of_saved_rule;
                known.alerts.insert(key, tracked);
            }
        }
    }
}
