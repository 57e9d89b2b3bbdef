//! Keeps what a saved rule has found from readers who may not see it, when the rule's loggers change.
//!
//! A reader sees a rule if they may read all of its present loggers. So when the rule loses a logger, or gets another
//! owner, its history is cleared and its alerts become *stale*. A stale alert is hidden from restricted readers. If the
//! rule finds the same breach again, the alert goes on without a notification. Otherwise it resolves as usual.
use super::RuleState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The loggers whose rows something may have come from.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Scope {
    /// `None` means all loggers.
    pub loggers: Option<BTreeSet<String>>,
}

impl Scope {
    fn covers(&self, other: &Scope) -> bool {
        let Some(own) = &self.loggers else { return true };
        other.loggers.as_ref().is_some_and(|others| others.is_subset(own))
    }
}

/// The loggers that a saved rule has now.
#[derive(Debug, Clone)]
pub(crate) struct PresentScope {
    pub scope: Scope,
    /// True if the rule has no owner. Whatever an earlier release recorded about the rule is then within `scope`, since
    /// those releases never changed an item's loggers.
    pub is_unowned: bool,
}

impl RuleState {
    /// Records the rule's present loggers, and sets aside what may have come from others. Returns true if they changed.
    pub(crate) fn follow(&mut self, present: &PresentScope) -> bool {
        let before = match self.scope.replace(present.scope.clone()) {
            Some(before) => before,
            None if present.is_unowned => return false,
            None => Scope::default(),
        };
        if !present.scope.covers(&before) {
            self.history.clear();
            self.notes.clear();
            self.value = None;
            self.error = None;
            self.gap = None;
            for tracked in self.alerts.values_mut() {
                tracked.is_stale = true;
            }
        }
        before != present.scope
    }

    /// Returns the state as a restricted reader of the rule's present loggers sees it.
    pub(crate) fn within(mut self, present: &PresentScope) -> RuleState {
        self.follow(present);
        self.alerts.retain(|_, tracked| !tracked.is_stale);
        self
    }
}
