//! Sends each receiver the notifications that are due, and test notifications.
//!
//! A notification is a [`Group`]. [`Pacing`] decides the order and the waits after failures. If several servers have
//! the same rule, a [`NotificationLog`] in the warehouse decides which server sends.
use crate::pacing::Pacing;
use crate::receiver::{DEFAULT_RECEIVER, Outcome, Receiver, ReceiverStatus};
use crate::route::Route;
use crate::runner::Alerts;
use crate::runner::shared::{Notification, NotificationLog, Turn};
use crate::state::{Audience, Group, OUTAGE};
use crate::urgency::Urgency;
use futures::future::join_all;
use metlog_engine::Permissions;
use metlog_reports::range::Micros;
use metlog_runtime::boxed;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why a test notification was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum TestError {
    /// The user's role does not allow sending tests.
    #[error("Sending a test requires the role `editor` or `admin`.")]
    NotAnEditor,
    /// No receiver with that name is configured.
    #[error("This server has no such receiver.")]
    NoReceiver,
    /// The test was sent, and failed for this reason.
    #[error("The test was not delivered: {0}")]
    Failed(String),
}

/// The text that restricted users see instead of a receiver's error, since the error may name hosts.
const HIDDEN: &str = "the receiver did not accept it";
/// The most rules that a problem names.
const NAMED_MAX: usize = 5;

impl Alerts {
    pub(crate) fn receivers(&self) -> Vec<Arc<Receiver>> {
        self.receivers.borrow().0.clone()
    }

    pub(crate) fn receiver(&self, name: &str) -> Option<Arc<Receiver>> {
        self.receivers().into_iter().find(|receiver| receiver.name == name)
    }

    pub(crate) fn receiver_names(&self) -> Vec<String> {
        self.receivers.borrow().0.iter().map(|receiver| receiver.name.clone()).collect()
    }

    /// Returns whom a rule with these receivers notifies at present.
    pub(crate) fn route(&self, names: &[String]) -> Route {
        Route::new(names, &self.receiver_names())
    }

    /// Returns a problem that names the rules which notify nobody, if there are any. A server without receivers answers
    /// only for its own rules, since another server may notify for the saved ones.
    pub fn routing_problem(&self) -> Option<String> {
        let configured = self.receiver_names();
        let mut rules = Vec::new();
        for (name, state) in self.state.lock().rules.iter().filter(|(name, _)| *name != OUTAGE) {
            rules.extend((!state.route.reaches_any(&configured)).then(|| name.clone()));
        }
        rules.retain(|name| !configured.is_empty() || !self.saved_rules.contains(name));
        if rules.is_empty() {
            return None;
        }

        let more = rules.len().saturating_sub(NAMED_MAX);
        rules.truncate(NAMED_MAX);
        rules.extend((more > 0).then(|| format!("and {more} more")));
        let advice = match configured.as_slice() {
            [] => "add [[alert.receivers]] to the configuration",
            _ => "give each a receiver, or name a receiver `default`",
        };
        Some(format!("these alert rules notify nobody: {}; {advice}", rules.join(", ")))
    }

    /// Returns the status of each configured receiver. A restricted user does not get the details of errors.
    pub fn receivers_for(&self, user: &Permissions) -> Vec<ReceiverStatus> {
        let mut all: Vec<_> = self.receivers().iter().map(|receiver| receiver.status()).collect();
        for status in all.iter_mut().filter(|_| user.is_restricted()) {
            let of_test = status.test.as_mut().and_then(|(_, error)| error.as_mut());
            status.error.iter_mut().chain(of_test).for_each(|error| HIDDEN.clone_into(error));
        }
        all
    }

    /// Returns the reasons why notifications are not reaching their receivers, or `None` if all is well.
    pub fn webhook_error(&self) -> Option<String> {
        let named = |ReceiverStatus { name, error, .. }| {
            error.map(|why| if name == DEFAULT_RECEIVER { why } else { format!("{name}: {why}") })
        };
        let receivers = self.receivers();
        let mut errors: Vec<String> = receivers.iter().map(|receiver| receiver.status()).filter_map(named).collect();
        // A server without any receivers leaves notifying to other servers, so unknown names are no error there.
        for (rule, state) in self.state.lock().rules.iter().filter(|_| !receivers.is_empty()) {
            if let Some(name) = &state.route.unknown_receiver {
                errors.push(format!("{name}, which {rule} names, is not configured"));
            }
        }
        errors.extend(self.routing_problem().filter(|_| !receivers.is_empty()));
        (!errors.is_empty()).then(|| errors.join("; "))
    }

    /// Starts sharing `log` with other servers, so that a notification that another server has sent is not repeated.
    pub fn share(&self, log: NotificationLog) {
        self.log.get_or_init(|| log);
    }

    /// Returns the log of notifications that servers share, if any receiver needs it. Alertmanager does not, since it
    /// merges duplicates itself.
    pub(crate) fn shared_log(&self) -> Option<&NotificationLog> {
        self.log.get().filter(|_| self.receivers().iter().any(|receiver| !receiver.is_alertmanager()))
    }

    /// Returns the reason why the shared log is unusable. This server may then repeat other servers' notifications.
    pub fn sharing_error(&self) -> Option<String> {
        self.shared_log()?.error()
    }

    /// Keeps [`Alerts::sharing_error`] up to date, so that a problem is known before an alert fires.
    pub(crate) async fn check_sharing(&self, now: Micros) {
        if let Some(log) = self.shared_log() {
            log.check(now).await;
        }
    }

    /// Sends a made-up alert to the receiver called `name`.
    ///
    /// # Errors
    /// If the user may not send tests, the receiver does not exist, or the delivery fails.
    #[boxed]
    pub async fn send_test(&self, name: &str, by: &Permissions, now: Micros) -> Result<(), TestError> {
        if !by.can_edit() {
            return Err(TestError::NotAnEditor);
        }
        let receiver = self.receiver(name).ok_or(TestError::NoReceiver)?;
        let error = receiver.post(&Group::test(name, by.user(), now), now).await.err().map(|error| error.to_string());
        receiver.status.lock().test = Some((now, error.clone()));
        error.map_or(Ok(()), |why| Err(TestError::Failed(if by.is_restricted() { HIDDEN.to_owned() } else { why })))
    }

    /// Sends the outstanding notifications. Returns false if any receiver did not accept all its notifications.
    #[boxed]
    pub async fn tell(&self, now: Micros) -> bool {
        self.forget_unsendable();
        let receivers = self.receivers();
        let mut pacings = Vec::from_iter(receivers.iter().map(|_| Pacing::default()));
        let sends =
            Vec::from_iter(receivers.iter().zip(&mut pacings).map(|(to, pacing)| self.tell_one(to, pacing, now)));
        join_all(sends).await.into_iter().all(|it| it)
    }

    /// Drops the resolved alerts whose receiver is not configured, since their resolution can never be sent.
    pub(crate) fn forget_unsendable(&self) {
        self.state.lock().forget_resolved(|name| self.receiver(name).is_none());
    }

    /// Like [`Alerts::tell`], for one receiver. If `pacing` has begun a burst, sending stops at its end.
    pub(crate) async fn tell_one(&self, receiver: &Receiver, pacing: &mut Pacing, mut now: Micros) -> bool {
        let repeat = receiver.repeat_interval();
        let expires = receiver.is_alertmanager();
        let to = Audience { receiver: &receiver.name, repeat, expires };
        self.apply_silences(to, now).await;

        let ready = pacing.ready(&self.state.lock(), to, now);
        let rate = receiver.rate();
        let mut requests = ready.chunks(rate.rules_per_request(ready.len())).peekable();
        while let Some(rules) = requests.next().filter(|_| !pacing.is_paused()) {
            if !self.notify(receiver, pacing, to, rules, now).await {
                continue;
            }
            if let Some(pause) = rate.pause.filter(|_| requests.peek().is_some()) {
                tokio::time::sleep(pause).await;
                now += pause.as_micros() as Micros;
            }
            if pacing.is_burst_over() {
                break;
            }
        }

        while let Some(group) = pacing.next_resolutions(now) {
            if let Err(error) = receiver.post(&group, now).await {
                pacing.failed(&group.rule, &error);
            }
        }

        receiver.status.lock().error = pacing.error();
        pacing.error().is_none()
    }

    /// Posts the notifications of some rules together. Returns false if there is nothing to post, or if another server
    /// is responsible.
    async fn notify(
        &self,
        receiver: &Receiver,
        pacing: &mut Pacing,
        to: Audience<'_>,
        rules: &[String],
        now: Micros,
    ) -> bool {
        let log = self.shared_log().filter(|_| !receiver.is_alertmanager());
        let mut groups = Vec::new();
        let mut claims = Vec::new();
        for rule in rules {
            let mut claim = None;
            if let Some(log) = log {
                let every = self.rules.lock().iter().find(|it| it.name == *rule).map_or(0, |it| it.every);
                let due = Notification { webhook: &receiver.identity, to, rule, every, now };
                let Turn::Notify(claimed) = log.begin(&due, &self.state).await else { continue };
                claim = claimed;
            }
            let Some(group) = self.state.lock().prepare(rule, to.receiver) else { continue };
            if receiver.is_alertmanager() {
                pacing.repeat_resolutions(group.clone(), now);
            }
            groups.push(group);
            claims.extend(claim.map(|claim| (rule, claim)));
        }
        if groups.is_empty() {
            return false;
        }
        self.save();

        let accepted = post(receiver, pacing, groups, to, now).await;
        for group in accepted.values() {
            self.state.lock().accepted(group, now);
        }
        self.save();

        if let Some(log) = log.filter(|_| !claims.is_empty()) {
            for (rule, claim) in claims {
                log.end(claim, accepted.get(rule), now).await;
            }
            // Update this server's list of unresolved alerts in the warehouse, for a server that may replace it.
            self.hand_over(now).await;
        }
        true
    }
}

/// Makes the requests for some notifications, records the outcomes in `pacing`, and returns the alerts that were
/// delivered, by their rule.
async fn post(
    receiver: &Receiver,
    pacing: &mut Pacing,
    groups: Vec<Group>,
    to: Audience<'_>,
    now: Micros,
) -> BTreeMap<String, Group> {
    let rules = Vec::from_iter(groups.iter().map(|group| group.rule.clone()));
    let rule = rules.join(", ");
    let mut delivered = Vec::new();
    // Set if the notification counts as delivered, but missed some recipients, as a mail can.
    let mut shortfall = None;
    let mut failure = None;

    let rate = receiver.rate();
    let requests = if rate.takes_single_alerts {
        groups.into_iter().flat_map(|group| single_alerts(group, to, now)).map(|group| vec![group]).collect()
    } else {
        vec![groups]
    };
    for request in requests {
        let is_admitted = |group: &Group| group.alerts.iter().any(|(key, it)| pacing.admits(&group.rule, key, it));
        if !request.iter().any(is_admitted) {
            continue;
        }

        pacing.count_request(rate);
        match receiver.post_together(&request, now).await {
            Ok(()) => {
                for Group { rule, alerts, .. } in &request {
                    tracing::info!(rule, receiver = receiver.name, alerts = alerts.len(), "notified");
                }
                delivered.extend(request);
            }
            Err(error) => {
                let outcome = receiver.outcome(&error);
                let problem = format!("a notification of {rule} to {} {}: {error}", receiver.name, outcome.describe());
                if matches!(outcome, Outcome::Later) {
                    pacing.outage.fail(problem);
                } else {
                    tracing::warn!("{problem}");
                }

                let concerns_all = error.concerns_all();
                match outcome {
                    Outcome::Delivered => {
                        delivered.extend(request);
                        shortfall = Some(error.to_string());
                    }
                    Outcome::Later => failure = Some(error),
                    Outcome::Never => request.iter().for_each(|group| pacing.reject(group, &error, now)),
                }
                if concerns_all {
                    break;
                }
            }
        }

        // Stop when the burst's time is up, unless a request has failed. A failure makes the whole rule back off, so
        // any alert left unsent now would have to wait for the retry too.
        if failure.is_none() && pacing.is_burst_over() {
            break;
        }
    }

    match failure {
        Some(error) => rules.iter().for_each(|rule| pacing.failed(rule, &error)),
        None if !delivered.is_empty() => {
            for rule in &rules {
                pacing.succeeded(rule, shortfall.clone());
            }
            if !pacing.has_failures() {
                pacing.outage.end(format_args!("the receiver {} takes notifications again", receiver.name));
            }
        }
        None => (),
    }

    let mut accepted = BTreeMap::new();
    for Group { rule, alerts, .. } in delivered {
        accepted.entry(rule.clone()).or_insert(Group { rule, ..Group::default() }).alerts.extend(alerts);
    }
    accepted
}

/// Splits a notification into one group for each alert that is due, with the most urgent alert first.
fn single_alerts(group: Group, to: Audience<'_>, now: Micros) -> Vec<Group> {
    let Group { rule, title, alerts } = group;
    let mut due = Vec::from_iter(alerts.into_iter().filter(|(_, tracked)| tracked.is_due(to, now)));
    due.sort_by_key(|(_, tracked)| Urgency::from_alert(tracked));
    due.into_iter().map(|alert| Group { rule: rule.clone(), title: title.clone(), alerts: [alert].into() }).collect()
}
