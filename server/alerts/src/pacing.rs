//! Decides which alerts are sent next to one receiver, and when.
//!
//! The most urgent alerts go first, within the receiver's rate limit. A failure delays as little as possible:
//!
//! | outcome of a request | what waits |
//! |---|---|
//! | an error about this notification, such as 413 from a webhook | that rule, with a growing backoff |
//! | no response, or 429 | the whole receiver, with a growing backoff |
//! | a final rejection | the rejected alerts, until they change or a reminder is due |
//!
//! Alertmanager expects a resolved alert to be sent repeatedly for a few minutes. This module also schedules those
//! repeats.
use crate::receiver::{Quota, Rate, ReceiverError};
use crate::state::{Audience, Group, Phase, State, Tracked};
use crate::urgency::Urgency;
use metlog_model::time::MINUTE;
use metlog_reports::range::Micros;
use metlog_runtime::backoff::Backoff;
use metlog_runtime::outage::Outage;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// The waits after failures.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));
/// For how long an Alertmanager expects a resolution to be repeated.
const RESOLUTION_TIME: Micros = 5 * MINUTE;
/// Notifications are sent in *bursts*, each of which starts with the most urgent alerts. A burst ends after this time,
/// so that a new urgent alert need not wait until all less urgent ones have been sent.
const BURST_TIME: Duration = Duration::from_secs(1);

/// What the background task that sends to one receiver remembers from one burst to the next.
#[derive(Default)]
pub(crate) struct Pacing {
    /// When the current burst ends. `None` if the burst runs until everything due is sent.
    burst_end: Option<Instant>,
    /// The times of the latest requests. Only recorded for a receiver with a rate limit.
    requests: VecDeque<Instant>,
    /// Until this time, only the most urgent alerts ([`Urgency::Page`]) are sent. The rest of the receiver's rate limit
    /// is reserved for them.
    busy_until: Option<Instant>,
    /// Until this time, nothing is sent.
    full_until: Option<Instant>,
    /// Set while the receiver cannot be reached, or wants fewer requests.
    of_receiver: Option<Failure>,
    /// The rules whose last notification failed. Each rule has its own backoff, and so delays no other rule.
    of_rules: BTreeMap<String, Failure>,
    /// The groups of resolved alerts that must be repeated, each with the time of the next repeat.
    resolutions: Vec<(Micros, Group)>,
    /// The alerts that were rejected permanently, by rule and key. These alerts stay due, so that they are sent once
    /// the configuration has been corrected.
    rejected: BTreeMap<(String, String), Rejection>,
    /// Why the last notification reached only some of its recipients.
    shortfall: Option<String>,
    /// Lasts while any notification waits for a retry.
    pub(crate) outage: Outage,
}

struct Rejection {
    why: String,
    /// The alert's phase, such as firing or resolved, when it was rejected. In another phase, the alert is tried again.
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
    /// Begins a burst of [`BURST_TIME`].
    pub(crate) fn begin_burst(&mut self) {
        self.burst_end = Some(Instant::now() + BURST_TIME);
    }

    pub(crate) fn is_burst_over(&self) -> bool {
        self.burst_end.is_some_and(|end| end <= Instant::now())
    }

    /// Forgets the failures, as when the receiver's address may have changed. The requests still count towards its quota.
    pub(crate) fn reset(&mut self) {
        let Pacing { requests, busy_until, full_until, .. } = std::mem::take(self);
        *self = Pacing { requests, busy_until, full_until, ..Pacing::default() };
    }

    /// Records a request. Once a part of the [`Quota`] is used up, holds alerts back until the oldest request that
    /// counts towards it has left the period.
    pub(crate) fn count_request(&mut self, rate: Rate) {
        let Some(Quota { period, shared, all }) = rate.quota else { return };
        self.requests.retain(|at| at.elapsed() < period);
        self.requests.push_back(Instant::now());
        let used_until = |limit: Option<usize>| Some(self.requests[self.requests.len().checked_sub(limit?)?] + period);
        [self.busy_until, self.full_until] = [Some(shared), all].map(used_until);
    }

    /// Returns true if a due alert may be sent now: the receiver has not rejected it permanently, and the rate limit
    /// leaves room.
    pub(crate) fn admits(&self, rule: &str, key: &str, tracked: &Tracked) -> bool {
        let held_until = if Urgency::from_alert(tracked) == Urgency::Page { self.full_until } else { self.busy_until };
        held_until.is_none_or(|end| end <= Instant::now())
            && !self.rejected.contains_key(&(rule.to_owned(), key.to_owned()))
    }

    /// Returns true while the whole receiver is backing off.
    pub(crate) fn is_paused(&self) -> bool {
        self.of_receiver.as_ref().is_some_and(Failure::is_waiting)
    }

    /// Returns the due rules that may be sent now, ordered by each rule's most urgent alert. At equal urgency, a rule
    /// that has failed comes last, and a rule with few alerts comes before one with many.
    pub(crate) fn ready(&mut self, state: &State, to: Audience<'_>, now: Micros) -> Vec<String> {
        self.forget_rejections(state, to, now);
        let due = state.due(to, now);
        self.of_rules.retain(|rule, _| due.contains_key(rule.as_str()));
        let mut ready = Vec::new();
        for (rule, alerts) in due {
            let admitted = alerts.into_iter().filter(|(key, tracked)| self.admits(rule, key, tracked));
            let urgencies = Vec::from_iter(admitted.map(|(_, tracked)| Urgency::from_alert(tracked)));
            let failure = self.of_rules.get(rule);
            if let Some(urgency) = urgencies.iter().min()
                && !failure.is_some_and(Failure::is_waiting)
            {
                ready.push((*urgency, failure.map(|failure| failure.retry_at), urgencies.len(), rule));
            }
        }
        ready.sort();
        ready.into_iter().map(|(.., rule)| rule.to_owned()).collect()
    }

    pub(crate) fn succeeded(&mut self, rule: &str, shortfall: Option<String>) {
        self.shortfall = shortfall;
        self.of_receiver = None;
        self.of_rules.remove(rule);
    }

    pub(crate) fn has_failures(&self) -> bool {
        !self.of_rules.is_empty()
    }

    pub(crate) fn failed(&mut self, rule: &str, error: &ReceiverError) {
        let failure = Failure::new(self.of_rules.remove(rule), error);
        self.of_rules.insert(rule.to_owned(), failure);
        self.pause_if_needed(error);
    }

    fn pause_if_needed(&mut self, error: &ReceiverError) {
        // A request for several rules fails for each of them, but lengthens the receiver's backoff only once.
        if error.concerns_all() && !self.is_paused() {
            self.of_receiver = Some(Failure::new(self.of_receiver.take(), error));
        }
    }

    /// Holds back the alerts in `group` until their phase changes, or until a *reminder*, the periodic repeat of a
    /// firing alert, would be due.
    pub(crate) fn reject(&mut self, group: &Group, error: &ReceiverError, now: Micros) {
        for (key, tracked) in &group.alerts {
            let rejection = Rejection { why: error.to_string(), phase: tracked.alert.phase, at: now };
            self.rejected.insert((group.rule.clone(), key.clone()), rejection);
        }
        self.of_rules.remove(&group.rule);
        self.pause_if_needed(error);
    }

    /// Forgets the rejections that are over.
    fn forget_rejections(&mut self, state: &State, to: Audience<'_>, now: Micros) {
        self.rejected.retain(|(rule, key), rejection| {
            let tracked = state.rules.get(rule).and_then(|known| known.alerts.get(key));
            let is_unchanged = tracked.is_some_and(|it| it.alert.phase == rejection.phase && it.is_due(to, now));
            is_unchanged && now - rejection.at < to.repeat
        });
    }

    /// Returns the reason why a notification is still waiting, or did not reach every recipient.
    pub(crate) fn error(&self) -> Option<String> {
        let failure = self.of_rules.values().max_by_key(|failure| failure.retry_at).map(|failure| &failure.why);
        let rejection = self.rejected.values().next().map(|rejection| &rejection.why);
        failure.or(rejection).or(self.shortfall.as_ref()).cloned()
    }

    /// Schedules a repeat of the resolved alerts in `group`. Cancels any earlier repeat of the group's alerts, since
    /// these may be firing again.
    pub(crate) fn repeat_resolutions(&mut self, mut group: Group, now: Micros) {
        let identities = BTreeSet::from_iter(group.alerts.iter().map(|(key, tracked)| tracked.identity(key)));
        for (_, earlier) in self.resolutions.iter_mut().filter(|(_, earlier)| earlier.rule == group.rule) {
            earlier.alerts.retain(|key, tracked| !identities.contains(&tracked.identity(key)));
        }
        group.alerts.retain(|_, tracked| {
            tracked.alert.phase == Phase::Resolved && tracked.alert.until > Some(now + MINUTE - RESOLUTION_TIME)
        });
        self.resolutions.push((now + MINUTE, group));
        self.resolutions.retain(|(_, group)| !group.alerts.is_empty());
    }

    /// Returns the next group of resolved alerts whose repeat is due, and schedules the repeat after that.
    pub(crate) fn next_resolutions(&mut self, now: Micros) -> Option<Group> {
        let (_, group) = self.resolutions.iter().find(|(at, _)| *at <= now && !self.is_paused())?.clone();
        self.repeat_resolutions(group.clone(), now);
        Some(group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Evaluation, Labels, Rule};
    use reqwest::StatusCode;

    const TO: Audience<'_> = Audience { receiver: "default", repeat: 60 * MINUTE, expires: false };

    /// Returns a state with firing alerts. Each rule is given as `(name, severity, number of alerts)`.
    fn firing(rules: &[(&str, &str, usize)]) -> State {
        let mut state = State::new();
        for (name, severity, count) in rules {
            let text = format!("sql = 'select 1'\n[alert]\nthreshold = 0\nseverity = '{severity}'");
            let breaches = (0..*count).map(|host| (Labels::from([("host".to_owned(), host.to_string())]), 1.0));
            let evaluation = Evaluation { breaches: breaches.collect(), worst: None };
            state.evaluated(&Rule::read(name, &text).unwrap().unwrap(), evaluation, 0);
        }
        state.silence(|_, _, _| false);
        state
    }

    fn ready(pacing: &mut Pacing, state: &State) -> Vec<String> {
        pacing.ready(state, TO, 0)
    }

    #[tokio::test(start_paused = true)]
    async fn a_failing_rule_waits_alone_and_a_throttled_receiver_as_a_whole() {
        let rejection = |status, retry_after| ReceiverError::Status { status, reason: String::new(), retry_after };
        let state = firing(&[("large", "warning", 1), ("small", "warning", 1)]);
        let mut pacing = Pacing::default();
        pacing.failed("large", &rejection(StatusCode::PAYLOAD_TOO_LARGE, None));
        assert!(!pacing.is_paused());
        assert_eq!(ready(&mut pacing, &state), ["small"]);
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(ready(&mut pacing, &state), ["small", "large"]);

        pacing.failed("small", &rejection(StatusCode::TOO_MANY_REQUESTS, Some(Duration::from_secs(90))));
        for (seconds, is_paused) in [(89, true), (1, false)] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            assert_eq!(pacing.is_paused(), is_paused);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pages_go_first_and_keep_a_share_of_the_rate() {
        let state = firing(&[("a", "info", 1), ("b", "warning", 300), ("c", "warning", 1), ("d", "page", 9)]);
        let mut pacing = Pacing::default();
        let period = Duration::from_mins(1);
        let rate = Rate { quota: Some(Quota { period, shared: 5, all: Some(7) }), ..Rate::default() };
        for _ in 0..5 {
            assert_eq!(ready(&mut pacing, &state), ["d", "c", "b", "a"]);
            pacing.count_request(rate);
        }
        for _ in 0..2 {
            assert_eq!(ready(&mut pacing, &state), ["d"]);
            pacing.count_request(rate);
        }
        tokio::time::advance(period.saturating_sub(Duration::from_secs(1))).await;
        pacing.reset();
        assert!(ready(&mut pacing, &state).is_empty());
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(ready(&mut pacing, &state), ["d", "c", "b", "a"]);
    }
}
