//! Tracks which alerts are pending, firing or resolved, and what each receiver has accepted.
//!
//! | phase | event | result |
//! |---|---|---|
//! | none | a row breaches the threshold | pending |
//! | pending | the breach has lasted for the rule's `for` | firing |
//! | pending | the breach ends | the alert is dropped |
//! | firing | the breach has been over for `keep_firing_for` | resolved, or dropped if the alert was never posted |
//! | resolved | the breach returns | firing |
//! | resolved | the receiver accepts the resolution | the alert is dropped |
//!
//! An alert is *posted* once a request with it may have been sent, and *accepted* once the receiver has answered with
//! success.
//!
//! A rule with several receivers keeps a separate copy of each alert for every receiver.
mod erasure;
mod findings;
mod groups;
mod incidents;
mod inherited;
mod late;
mod outage;
mod scope;
mod server_labels;
mod tallies;

pub(crate) use findings::{Certainty, Finding};
pub(crate) use groups::{Groups, SILENCE_MAX};
pub(crate) use inherited::Inherited;
pub(crate) use late::{Discovery, LATENESS_MAX, LateBreach, LateRows};
pub(crate) use scope::PresentScope;
pub(crate) use scope::Scope;
pub(crate) use tallies::{Count, Tallies};

use crate::route::Route;
use crate::rule::instances::{INSTANCES_MAX, Labels};
use crate::rule::{DEFAULT_SEVERITY, Rule};
use metlog_read::receiver::DEFAULT_RECEIVER;
use metlog_reports::exceptions::Exception;
use metlog_reports::number::rounded;
use metlog_reports::range::Micros;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The file format version.
const VERSION: u32 = 1;
/// The most changes of phase that are kept for each rule.
const HISTORY_MAX: usize = 20;
/// The most resolved alerts of one rule that wait for an unreachable receiver. Beyond this, the oldest are dropped.
const RESOLVED_MAX: usize = 5 * INSTANCES_MAX;
/// The key of the alert for a rule that cannot be evaluated. No label set serialises to this text.
const BROKEN: &str = "broken";
/// The rule name of the built-in alert "rules cannot read all rows", which belongs to no real rule. No file or saved
/// rule can have this name.
pub const OUTAGE: &str = "metlog/outage";
/// The rule name under which an obstacle to recording is reported. No file or saved rule can have it.
pub(crate) const RECORDING_OBSTACLE: &str = "metlog/recording";

/// True for the name of an error about recording.
pub(crate) fn is_of_recording(name: &str) -> bool {
    name == RECORDING_OBSTACLE || name.contains(":record:")
}

/// Hashes a text before it is stored, since labels and a webhook's URL may be confidential.
pub(crate) fn digest(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..12])
}

/// Returns a text that is the same only for the same labels.
fn text_of(labels: &Labels) -> String {
    labels.iter().map(|(name, value)| format!("{name:?}={value:?},")).collect()
}

/// An alert's lifecycle phase.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The threshold is breached, but not yet for long enough to notify.
    #[default]
    Pending,
    /// The breach has lasted long enough, and receivers are notified.
    Firing,
    /// The alert was firing, and the breach has ended.
    Resolved,
}

/// One breach of a rule's threshold, identified by its labels.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Alert {
    /// The labels that distinguish this alert from the rule's other alerts.
    pub labels: Labels,
    /// One line for people, usually the rule's title and the value.
    pub summary: String,
    /// The latest value, or `None` if the rule could not be evaluated.
    pub value: Option<f64>,
    /// Whether the alert is pending, firing or resolved.
    pub phase: Phase,
    /// When the breach began, µs since 1970 UTC.
    pub since: Micros,
    /// When the alert was resolved, or `None` while it is open.
    #[serde(default)]
    pub until: Option<Micros>,
    /// The phase that the receiver last accepted, and when.
    #[serde(default)]
    pub told: Option<(Phase, Micros)>,
}

/// An alert, together with everything needed to resolve the alert after its rule has changed or been removed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tracked {
    /// The labels, value and phase that users see.
    #[serde(flatten)]
    pub alert: Alert,
    /// Those of the server's labels that the alert is sent with. See `server_labels`.
    #[serde(skip_serializing_if = "Labels::is_empty")]
    server_labels: Labels,
    /// The rule's title when the alert began.
    pub title: String,
    /// The rule's severity when the alert began. `None` in files from releases that did not record the severity, until
    /// [`State::upgrade`] fills it in.
    severity: Option<String>,
    /// True if the receiver may know of the alert, whether or not a response arrived.
    was_posted: bool,
    /// The rule's receiver when the alert began, or `None` for the default receiver.
    #[serde(skip_serializing_if = "Option::is_none")]
    receiver: Option<String>,
    /// Whether a silence covers the alert. `None` until the silences are checked, and the alert is not posted before
    /// then.
    #[serde(skip)]
    pub is_silenced: Option<bool>,
    /// The description, threshold and link as of the last breach. `None` for a rule that cannot be evaluated, and in
    /// files from earlier releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context: Option<Context>,
    /// The end of the latest window with a breach. An earlier window cannot resolve the alert.
    seen_until: Micros,
    /// The end of the first window without a breach, while `keep_firing_for` keeps the alert firing. For a pending
    /// alert, the end of the first window that lacked its data.
    #[serde(skip_serializing_if = "Option::is_none")]
    absent_since: Option<Micros>,
    /// If the breach was found only in missed windows, as after a restart, this is when the alert fired. `None` once
    /// the breach is seen in a current window.
    #[serde(skip_serializing_if = "Option::is_none")]
    found_late: Option<Micros>,
    /// If late rows raised or prolonged the alert, when they did so.
    #[serde(skip_serializing_if = "Option::is_none")]
    late: Option<Discovery>,
    /// True if the alert is about a group that has fallen silent, which a user can dismiss.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_of_silent_group: bool,
    /// When the alert went from pending to firing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fired: Option<Micros>,
    /// For an alert about an incident, how the incident has developed. `None` for other alerts, and in files from
    /// earlier releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    course: Option<incidents::Course>,
    /// True if the alert may come from loggers that its rule no longer has. See `scope`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_stale: bool,
}

/// What a notification says besides an alert's value and labels.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Context {
    /// The rule's description with the placeholders filled in, or the empty string.
    pub description: String,
    /// The threshold, such as `> 5`. `None` if every row is an alert.
    pub threshold: Option<String>,
    /// The unit of the value and the threshold, or the empty string.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub unit: String,
    /// The time range that the alert's link opens.
    pub range: [Micros; 2],
    /// The URL of the rule's runbook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runbook: Option<String>,
    /// The rule's annotations besides the summary, the description and the runbook.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub annotations: Labels,
    /// The exception that the alert is about. The link then opens the exception's page instead of the report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exception: Option<ExceptionKey>,
    /// True if the alert is about an incident. The link then opens the incidents page.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_incident: bool,
}

/// Identifies an exception in a link to the exception's page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExceptionKey {
    /// The service that had the exception.
    pub service: String,
    /// The ID of the exception's group.
    pub id: String,
}

/// The properties of a receiver that decide which alerts are due.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Audience<'a> {
    /// The receiver's name.
    pub receiver: &'a str,
    /// How often the receiver is reminded of firing alerts.
    pub repeat: Micros,
    /// True if the receiver treats an alert as resolved once the reminders stop.
    pub expires: bool,
}

impl Tracked {
    fn new(labels: Labels, title: &str, severity: &str, now: Micros) -> Tracked {
        let alert = Alert { labels, since: now, ..Alert::default() };
        let severity = Some(severity.to_owned());
        Tracked { alert, title: title.to_owned(), severity, seen_until: now, ..Tracked::default() }
    }

    fn receiver(&self) -> &str {
        self.receiver.as_deref().unwrap_or(DEFAULT_RECEIVER)
    }

    /// Returns true if the alert has never been posted, and is stale, is silenced, or has not been checked against the
    /// silences yet.
    fn is_withheld(&self) -> bool {
        (self.is_stale || self.is_silenced != Some(false)) && !self.was_posted
    }

    /// Returns the `severity` label from the alert's row, or else the rule's severity.
    pub fn severity(&self) -> &str {
        self.alert.labels.get("severity").or(self.severity.as_ref()).map_or(DEFAULT_SEVERITY, String::as_str)
    }

    /// Returns the key that identifies the alert within its rule. Receivers tell alerts apart by all labels, so a new
    /// title or severity makes a new alert. A new receiver does too, because the old receiver must still get a
    /// resolution.
    fn key(&self) -> String {
        let labels = text_of(&self.alert.labels);
        format!("{labels}{:?},{:?}{}", self.title, self.severity(), self.receiver.as_deref().unwrap_or_default())
    }

    /// Moves the alert to `phase` and adds the transition to `history`, unless the alert is already in that phase.
    fn enter(&mut self, phase: Phase, now: Micros, history: &mut VecDeque<Transition>) {
        if self.alert.phase == phase {
            return;
        }
        self.alert.phase = phase;
        self.alert.until = (phase == Phase::Resolved).then_some(now);
        let Alert { labels, summary, since, .. } = self.alert.clone();
        let transition = Transition { at: now, phase, labels, summary, since: Some(since) };
        // The alert's copy for another receiver may have just recorded the same transition.
        if history.front().is_none_or(|last| *last != Transition { since: last.since, ..transition.clone() }) {
            history.push_front(transition);
        }
        history.truncate(HISTORY_MAX);
    }

    /// Returns true if the receiver has not accepted the alert's phase, or needs a reminder. A silence never holds back
    /// a resolution.
    pub(crate) fn is_due(&self, Audience { receiver, repeat, expires }: Audience<'_>, now: Micros) -> bool {
        match (self.alert.phase, self.alert.told) {
            _ if self.receiver() != receiver || self.is_withheld() => false,
            (Phase::Pending, _) => false,
            (Phase::Firing, _) if self.is_silenced == Some(true) && !expires => false,
            (_, None) => true,
            (phase, Some((accepted, at))) => phase != accepted || !(0..repeat).contains(&(now - at)),
        }
    }
}

/// An entry in a rule's history: an alert began to fire, or resolved.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Transition {
    /// The time of the change, in µs since 1970 UTC.
    pub at: Micros,
    /// The new phase.
    pub phase: Phase,
    /// The alert's labels.
    pub labels: Labels,
    /// The alert's summary as of the last breach.
    pub summary: String,
    /// When the alert's breach began. `None` in files from earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) since: Option<Micros>,
}

/// The alerts, history and progress of one rule.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RuleState {
    /// The title of the rule's report.
    pub title: String,
    /// When the rule was last evaluated.
    pub evaluated: Option<Micros>,
    /// The reason why the rule cannot be evaluated, if it cannot.
    pub error: Option<String>,
    /// The worst value of the last evaluation, whether or not it breached the threshold.
    pub value: Option<f64>,
    /// The unit of the value and the threshold, or the empty string.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub unit: String,
    /// The rule's alerts, keyed by their serialised labels, title, severity and receiver.
    pub alerts: BTreeMap<String, Tracked>,
    /// The latest transitions, with the newest first.
    pub history: VecDeque<Transition>,
    /// True if this state comes entirely from a saved rule.
    ///
    /// Users who may read only some of the data see a state only if this is set. A rule from a file reads all data, so
    /// such users must not see what an earlier rule from a file, with the same name, has left here.
    pub is_of_saved_rule: bool,
    /// The loggers of a saved rule, as of its last reading. `None` for other rules, and in files from earlier releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) scope: Option<Scope>,
    /// The receivers of new alerts. `alerts` has a copy of each alert for every receiver.
    #[serde(flatten)]
    pub route: Route,
    /// The reason why the last result was partial, if it was.
    pub gap: Option<String>,
    /// The engine's notes on the last result, such as that numbers were compared as text.
    pub notes: Vec<String>,
    /// How far the rule has read, which is where the next evaluation continues.
    pub examined: Option<Examined>,
    /// The groups that count as 0 if they fall silent.
    #[serde(skip_serializing_if = "Groups::is_empty")]
    pub(crate) groups: Groups,
    /// What the rule needs to examine late rows. `None` if it examines none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) late_rows: Option<LateRows>,
    /// When the latest erasure was complete, once this process has learnt of it.
    #[serde(skip)]
    pub(crate) erased_at: Option<Micros>,
}

/// How far a rule has read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Examined {
    /// The end of the last window with a complete result.
    pub wholly: Micros,
    /// The end of the last window with any result, even a partial one.
    pub partly: Micros,
}

/// Everything that persists across restarts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct State {
    /// The file format version.
    pub version: u32,
    /// The state of each rule, by the rule's name.
    pub rules: BTreeMap<String, RuleState>,
    /// A rule about new exceptions also alerts on a backlog from before the rule's window. That applies only to rows
    /// that arrive after this time. A state file from an earlier release gets the time of the upgrade, so that the
    /// upgrade itself raises no alert.
    pub backlogs_since: Option<Micros>,
    /// The last sample of the sender that is furthest behind, so that a restart does not forget a silent sender.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub samples_awaited_since: Option<Micros>,
    /// How many rows the tables had for each time, which shows where late rows arrive.
    #[serde(skip_serializing_if = "Tallies::is_empty")]
    pub tallies: Tallies,
}

/// One notification: all of a rule's firing alerts, and the resolved ones that the receiver has not accepted.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Group {
    /// The rule's name; empty for a test.
    pub rule: String,
    /// The rule's title.
    pub title: String,
    /// The alerts, by key.
    pub alerts: BTreeMap<String, Tracked>,
}

impl Group {
    /// Creates a notification that only shows that a receiver works.
    pub(crate) fn test(receiver: &str, user: Option<&str>, now: Micros) -> Group {
        let title = "Test notification".to_owned();
        let mut tracked =
            Tracked::new(Labels::from([("receiver".to_owned(), receiver.to_owned())]), &title, "info", now);
        tracked.alert.phase = Phase::Firing;
        tracked.alert.summary = format!("{title} from {}", user.unwrap_or("metlog"));
        Group { rule: String::new(), title, alerts: [(tracked.key(), tracked)].into() }
    }
}

impl State {
    /// Creates an empty state.
    pub(crate) fn new() -> State {
        State { version: VERSION, backlogs_since: Some(0), ..State::default() }
    }

    /// Completes the alerts in a file from an earlier release. Such releases did not store an alert's title and
    /// severity, but took both from the rule for each notification.
    pub(crate) fn upgrade(&mut self, rules: &[Rule]) {
        for (name, known) in &mut self.rules {
            let severity = rules.iter().find(|rule| rule.name == *name).map_or(DEFAULT_SEVERITY, |rule| &rule.severity);
            for (mut key, mut tracked) in std::mem::take(&mut known.alerts) {
                if tracked.severity.is_none() {
                    tracked.title = known.title.clone();
                    tracked.severity = Some(severity.to_owned());
                    tracked.was_posted = tracked.alert.phase != Phase::Pending;
                    key = if key == BROKEN { key } else { tracked.key() };
                }
                known.alerts.insert(key, tracked);
            }
        }
    }

    /// Raises an alert for a rule that cannot be evaluated, and keeps the rule's other alerts. `rule` is `None` if the
    /// rule could not even be parsed.
    pub(crate) fn failed(&mut self, name: &str, rule: Option<&Rule>, why: &str, now: Micros) {
        let untitled = || RuleState { title: name.to_owned(), ..RuleState::default() };
        let known = self.rules.entry(name.to_owned()).or_insert_with(untitled);
        if let Some(rule) = rule {
            known.title.clone_from(&rule.title);
        }
        known.evaluated = Some(now);
        known.error = Some(why.to_owned());
        known.gap = None;
        known.value = None;
        let labels = Labels::from([("problem".to_owned(), "rule_cannot_be_evaluated".to_owned())]);
        let new = Tracked::new(labels, &known.title, rule.map_or(DEFAULT_SEVERITY, |rule| &rule.severity), now);
        for receiver in known.route.receivers() {
            let key = format!("{BROKEN}{}", receiver.as_deref().unwrap_or_default());
            let tracked = known.alerts.entry(key).or_insert(Tracked { receiver: receiver.clone(), ..new.clone() });
            tracked.alert.summary = format!("{} cannot be evaluated: {why}", known.title);
            tracked.is_stale = false;
            // Like a breach, a failure fires only once it has lasted for the rule's `for`.
            if tracked.alert.phase != Phase::Pending || rule.is_none_or(|rule| now - tracked.alert.since >= rule.hold) {
                tracked.fired.get_or_insert(now);
                tracked.enter(Phase::Firing, now, &mut known.history);
            }
        }
    }

    /// Resolves the alerts of every rule that is not in `names`, and drops such a rule once it has no alerts left.
    pub(crate) fn keep_rules(&mut self, names: &[&str], now: Micros) {
        for (_, known) in self.rules.iter_mut().filter(|(name, _)| *name != OUTAGE && !names.contains(&name.as_str())) {
            known.error = None;
            known.value = None;
            known.route.unknown_receiver = None;
            known.gap = None;
            known.examined = None;
            known.groups = Groups::default();
            known.late_rows = None;
            known.resolve_all_but(&BTreeSet::new(), now);
        }
        self.rules.retain(|name, known| names.contains(&name.as_str()) || !known.alerts.is_empty());
    }

    /// Marks the alerts that a silence covers. `covers` gets the rule's name, the rule's state and the alert's labels.
    pub(crate) fn silence(&mut self, covers: impl Fn(&str, &RuleState, &Labels) -> bool) {
        for (name, known) in &mut self.rules {
            let covered: Vec<bool> = known.alerts.values().map(|it| covers(name, known, &it.labels())).collect();
            for (tracked, is_covered) in known.alerts.values_mut().zip(covered) {
                tracked.is_silenced = Some(is_covered);
            }
        }
    }

    /// True if any alert of this receiver fires.
    pub(crate) fn is_firing(&self, receiver: &str) -> bool {
        let mut alerts = self.rules.values().flat_map(|known| known.alerts.values());
        alerts.any(|tracked| tracked.alert.phase == Phase::Firing && tracked.receiver() == receiver)
    }

    /// Returns, for each rule, the keys and alerts that have changed or that are due for a reminder.
    pub(crate) fn due(&self, to: Audience<'_>, now: Micros) -> BTreeMap<&str, Vec<(&String, &Tracked)>> {
        let mut due: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (name, known) in &self.rules {
            for alert in known.alerts.iter().filter(|(_, tracked)| tracked.is_due(to, now)) {
                due.entry(name).or_default().push(alert);
            }
        }
        due
    }

    /// Returns a rule's notification, and marks the alerts as posted. Returns `None` if the notification would be
    /// empty.
    pub(crate) fn prepare(&mut self, rule: &str, receiver: &str) -> Option<Group> {
        let known = self.rules.get_mut(rule)?;
        let mut alerts = BTreeMap::new();
        let is_listed =
            |it: &Tracked| it.receiver() == receiver && it.alert.phase != Phase::Pending && !it.is_withheld();
        for (key, tracked) in known.alerts.iter_mut().filter(|(_, tracked)| is_listed(tracked)) {
            tracked.was_posted = true;
            // Until a response arrives, the receiver may know either the old or the new phase. So forget that it has
            // accepted the old one, which keeps the alert due even if it returns to that phase.
            let phase = tracked.alert.phase;
            tracked.alert.told.take_if(|(accepted, _)| *accepted != phase);
            alerts.insert(key.clone(), tracked.clone());
        }
        (!alerts.is_empty()).then(|| Group { rule: rule.to_owned(), title: known.title.clone(), alerts })
    }

    /// Records that the receiver accepted a notification, and drops the alerts whose resolution it has now accepted.
    /// The alerts may have changed while the request was in flight.
    pub(crate) fn accepted(&mut self, group: &Group, now: Micros) {
        let Some(known) = self.rules.get_mut(&group.rule) else { return };
        known.alerts.retain(|key, tracked| {
            let sent = group.alerts.get(key).filter(|sent| sent.server_labels == tracked.server_labels);
            let Some(sent) = sent else { return true };
            tracked.alert.told = Some((sent.alert.phase, now));
            (sent.alert.phase, tracked.alert.phase) != (Phase::Resolved, Phase::Resolved)
        });
    }

    /// Drops the resolved alerts of receivers that do not exist.
    pub(crate) fn forget_resolved(&mut self, is_missing: impl Fn(&str) -> bool) {
        for known in self.rules.values_mut() {
            known.alerts.retain(|_, tracked| tracked.alert.phase != Phase::Resolved || !is_missing(tracked.receiver()));
        }
    }
}

impl RuleState {
    /// Returns the state as users see it, with each alert listed once however many receivers the rule has.
    pub(crate) fn without_copies(&self) -> RuleState {
        let mut shown = self.clone();
        let mut seen = BTreeSet::new();
        shown.alerts.retain(|_, it| seen.insert((it.alert.labels.clone(), it.title.clone(), it.alert.phase as u8)));
        shown
    }

    /// Adds the exception's text and link to each alert whose labels name an exception in `all`. The text goes into the
    /// summary, and not into a label: it differs between occurrences, and each new label value would start a new alert.
    pub(crate) fn describe_exceptions(&mut self, all: &[Exception]) {
        for tracked in self.alerts.values_mut().filter(|tracked| tracked.alert.phase != Phase::Resolved) {
            let alert = &mut tracked.alert;
            let Some(exception) = all.iter().find(|exception| is_named(exception, &alert.labels)) else { continue };
            let Some((value, context)) = alert.value.zip(tracked.context.as_mut()) else { continue };
            let text = if exception.text.is_empty() { String::new() } else { format!(": {}", exception.text) };
            let summary = format!("{}: {} × {}{text}", tracked.title, rounded(value), exception.name);
            let changes = self.history.iter_mut().take_while(|change| Some(change.at) == self.evaluated);
            for change in changes.filter(|change| change.labels == alert.labels) {
                change.summary.clone_from(&summary);
            }
            alert.summary = summary;
            context.exception = Some(ExceptionKey { service: exception.service.clone(), id: exception.id.clone() });
        }
    }

    /// Sets [`RuleState::is_of_saved_rule`] if that is safe. Called after a saved rule was evaluated, or failed.
    ///
    /// `is_new` means that the rule had no state before, so the flag is set at once. Otherwise a rule from a file with
    /// the same name may have left data here that not all users may see. The flag is then set only once that rule's
    /// alerts are gone, and at that point the history is cleared.
    pub(crate) fn claim_for_saved_rule(&mut self, is_new: bool) {
        let is_settled = self.error.is_none() && self.alerts.values().all(|it| it.alert.phase != Phase::Resolved);
        if is_new {
            self.is_of_saved_rule = true;
        } else if !self.is_of_saved_rule && is_settled {
            self.history.clear();
            self.is_of_saved_rule = true;
        }
    }

    /// Ends all alerts whose key is not in `keys`. An ended alert is dropped, unless it was posted and the receiver
    /// must therefore be told of the resolution.
    fn resolve_all_but(&mut self, keys: &BTreeSet<String>, now: Micros) {
        self.alerts.retain(|key, tracked| {
            if keys.contains(key) {
                return true;
            }
            if tracked.alert.phase == Phase::Firing {
                let mut discarded = VecDeque::new();
                let history = if tracked.is_stale { &mut discarded } else { &mut self.history };
                tracked.enter(Phase::Resolved, now, history);
            }
            tracked.was_posted
        });
        let resolved = self.alerts.iter().filter_map(|(key, tracked)| Some((tracked.alert.until?, key.clone())));
        let mut resolved: Vec<(Micros, String)> = resolved.collect();
        if resolved.len() > RESOLVED_MAX {
            let dropped = resolved.len() - RESOLVED_MAX;
            tracing::warn!(dropped, rule = self.title, "too many resolved alerts are waiting for their receiver");
            resolved.sort_unstable();
            for (_, key) in &resolved[..dropped] {
                self.alerts.remove(key);
            }
        }
    }
}

fn is_named(exception: &Exception, labels: &Labels) -> bool {
    let name = labels.get("id").or(labels.get("exception"));
    let is_of_service = labels.get("service").is_none_or(|service| *service == exception.service);
    is_of_service && name.is_some_and(|name| exception.is_called(name) || *name == exception.first_name)
}
