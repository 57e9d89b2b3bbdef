//! When one receiver is next sent something: after its failures, and to repeat resolutions.
use super::receiver::ReceiverError;
use super::state::{Audience, Group, Phase, State};
use crate::range::Micros;
use metlog_model::time::MINUTE;
use metlog_runtime::backoff::Backoff;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The waits after failures.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));
/// For how long an Alertmanager expects a resolution to be repeated.
const RESOLUTION_TIME: Micros = 5 * MINUTE;

/// What a receiver's task remembers between its rounds.
#[derive(Default)]
pub(super) struct Pacing {
    /// Set while it cannot be reached, or wants fewer requests.
    of_receiver: Option<Failure>,
    /// The rules whose last notification failed. Each waits by itself, so that it delays no other.
    of_rules: BTreeMap<String, Failure>,
    /// Resolved alerts that are repeated, and when each group is next.
    resolutions: Vec<(Micros, Group)>,
    /// The alerts that it called invalid, by their rule and key. They stay due, so that they are sent once the
    /// configuration has been corrected.
    rejected: BTreeMap<(String, String), Rejection>,
    /// Why the last notification reached only some of its recipients.
    shortfall: Option<String>,
}

struct Rejection {
    why: String,
    phase: Phase,
    at: Micros,
}

struct Failure {
    why: String,
    backoff: Backoff,
    retry_at: Instant,
}

impl Failure {
    fn new(previous: Option<Failure>, error: &ReceiverError) -> Failure {
        let mut backoff = previous.map_or(BACKOFF, |previous| previous.backoff);
        let wait = backoff.next_wait().max(error.retry_after().unwrap_or_default());
        Failure { why: error.to_string(), backoff, retry_at: Instant::now() + wait }
    }

    fn is_waiting(&self) -> bool {
        Instant::now() < self.retry_at
    }
}

impl Pacing {
    /// True while the receiver must be sent nothing.
    pub(super) fn is_paused(&self) -> bool {
        self.of_receiver.as_ref().is_some_and(Failure::is_waiting)
    }

    /// Of the rules that are due, those whose turn it is. The ones that have failed come last.
    pub(super) fn ready(&mut self, mut due: Vec<String>) -> Vec<String> {
        self.of_rules.retain(|rule, _| due.contains(rule));
        due.retain(|rule| !self.of_rules.get(rule).is_some_and(Failure::is_waiting));
        due.sort_by_key(|rule| self.of_rules.get(rule).map(|failure| failure.retry_at));
        due
    }

    pub(super) fn succeeded(&mut self, rule: &str, shortfall: Option<String>) {
        self.shortfall = shortfall;
        self.of_receiver = None;
        self.of_rules.remove(rule);
    }

    pub(super) fn failed(&mut self, rule: &str, error: &ReceiverError) {
        let failure = Failure::new(self.of_rules.remove(rule), error);
        self.of_rules.insert(rule.to_owned(), failure);
        if error.concerns_all() {
            self.of_receiver = Some(Failure::new(self.of_receiver.take(), error));
        }
    }

    /// Holds back these alerts until they change, or a reminder would be due.
    pub(super) fn reject(&mut self, group: &Group, error: &ReceiverError, now: Micros) {
        for (key, tracked) in &group.alerts {
            let why = format!("{error}; check its routing key");
            let rejection = Rejection { why, phase: tracked.alert.phase, at: now };
            self.rejected.insert((group.rule.clone(), key.clone()), rejection);
        }
    }

    pub(super) fn is_rejected(&self, rule: &str, key: &str) -> bool {
        self.rejected.contains_key(&(rule.to_owned(), key.to_owned()))
    }

    /// Forgets the rejections that are over, and removes the rules that have only rejected alerts from `due`.
    pub(super) fn skip_rejected(&mut self, due: &mut Vec<String>, state: &State, to: Audience<'_>, now: Micros) {
        self.rejected.retain(|(rule, key), rejection| {
            let tracked = state.rules.get(rule).and_then(|known| known.alerts.get(key));
            let is_unchanged = tracked.is_some_and(|it| it.alert.phase == rejection.phase && it.is_due(to, now));
            is_unchanged && now - rejection.at < to.repeat
        });
        due.retain(|rule| {
            let mut alerts = state.rules.get(rule).into_iter().flat_map(|known| &known.alerts);
            self.rejected.is_empty() || alerts.any(|(key, it)| it.is_due(to, now) && !self.is_rejected(rule, key))
        });
    }

    /// Why a notification is still waiting, or did not reach everybody.
    pub(super) fn error(&self) -> Option<String> {
        let failure = self.of_rules.values().max_by_key(|failure| failure.retry_at).map(|failure| &failure.why);
        let rejection = self.rejected.values().next().map(|rejection| &rejection.why);
        failure.or(rejection).or(self.shortfall.as_ref()).cloned()
    }

    /// Plans to repeat the resolutions in a notification, instead of earlier ones of any of its alerts.
    pub(super) fn repeat_resolutions(&mut self, mut group: Group, now: Micros) {
        for (_, earlier) in self.resolutions.iter_mut().filter(|(_, earlier)| earlier.rule == group.rule) {
            earlier.alerts.retain(|key, _| !group.alerts.contains_key(key));
        }
        group.alerts.retain(|_, tracked| {
            tracked.alert.phase == Phase::Resolved && tracked.alert.until > Some(now + MINUTE - RESOLUTION_TIME)
        });
        self.resolutions.push((now + MINUTE, group));
        self.resolutions.retain(|(_, group)| !group.alerts.is_empty());
    }

    /// Resolutions that are due to be repeated.
    pub(super) fn next_resolutions(&mut self, now: Micros) -> Option<Group> {
        let (_, group) = self.resolutions.iter().find(|(at, _)| *at <= now && !self.is_paused())?.clone();
        self.repeat_resolutions(group.clone(), now);
        Some(group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reqwest::StatusCode;

    #[tokio::test(start_paused = true)]
    async fn a_rejected_rule_waits_alone_and_a_throttled_receiver_as_a_whole() {
        let refusal = |status, retry_after| ReceiverError::Status { status, reason: String::new(), retry_after };
        let due = || vec!["large".to_owned(), "small".to_owned()];
        let mut pacing = Pacing::default();
        pacing.failed("large", &refusal(StatusCode::PAYLOAD_TOO_LARGE, None));
        assert!(!pacing.is_paused());
        assert_eq!(pacing.ready(due()), ["small"]);
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(pacing.ready(due()), ["small", "large"]);

        pacing.failed("small", &refusal(StatusCode::TOO_MANY_REQUESTS, Some(Duration::from_secs(90))));
        for (seconds, is_paused) in [(89, true), (1, false)] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            assert_eq!(pacing.is_paused(), is_paused);
        }
    }
}
