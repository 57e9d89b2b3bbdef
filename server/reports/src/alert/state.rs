//! Which alerts are pending, firing or resolved, and what their receivers know of them.
mod findings;
mod incidents;
mod inherited;
mod outage;

pub use findings::{Certainty, Finding};
pub use inherited::Inherited;

use super::instances::{INSTANCES_MAX, Labels};
use super::route::Route;
use super::rule::{DEFAULT_SEVERITY, Rule};
use crate::exceptions::Exception;
use crate::number::rounded;
use crate::range::Micros;
use metlog_read::receiver::DEFAULT_RECEIVER;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The file format version.
const VERSION: u32 = 1;
/// The changes of phase that are kept for each rule.
const HISTORY_MAX: usize = 20;
/// How many of a rule's resolved alerts wait for a webhook that is down; beyond this, the oldest are dropped.
const RESOLVED_MAX: usize = 5 * INSTANCES_MAX;
/// The key of the alert for a rule that cannot be evaluated; no label set serialises to this.
const BROKEN: &str = "broken";
/// Stands in for a rule's name in the alert about partial results. No file or saved rule can have it.
pub const OUTAGE: &str = "metlog/outage";

/// An alert's lifecycle phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// In breach of its threshold, but not yet for long enough.
    Pending,
    /// Notifications are sent.
    Firing,
    /// It was firing, and is not any more.
    Resolved,
}

/// One alert.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Alert {
    /// Distinguishes it from the rule's other alerts.
    pub labels: Labels,
    /// The rule's summary of it.
    pub summary: String,
    /// The latest value; `None` if the rule could not be evaluated.
    pub value: Option<f64>,
    /// Its current phase.
    pub phase: Phase,
    /// When the breach began, µs since 1970 UTC.
    pub since: Micros,
    /// When it was resolved.
    #[serde(default)]
    pub until: Option<Micros>,
    /// The phase that the webhook last accepted, and when.
    #[serde(default)]
    pub told: Option<(Phase, Micros)>,
}

/// An alert with all that it takes to resolve it once its rule has changed or is gone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Tracked {
    /// The alert.
    #[serde(flatten)]
    pub alert: Alert,
    /// Its rule's title when it began.
    #[serde(default)]
    pub title: String,
    /// Its rule's severity when it began; `None` in files from releases that did not record it, see [`State::upgrade`].
    #[serde(default)]
    severity: Option<String>,
    /// True if the webhook may know of it, whether or not a response arrived.
    #[serde(default)]
    was_posted: bool,
    /// Its rule's receiver when it began; `None` for the default one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    receiver: Option<String>,
    /// Whether a silence covers it; `None` until that is checked, which must come before it is posted.
    #[serde(skip)]
    pub is_silenced: Option<bool>,
    /// As of its last breach; `None` for a rule that cannot be evaluated, and in files from earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<Context>,
    /// The end of the latest window in which it was in breach. No earlier window can resolve it.
    #[serde(default)]
    seen_until: Micros,
    /// When it fired, if that was for a missed window, and it was over by the present one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    found_late: Option<Micros>,
    /// When it stopped being pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) fired: Option<Micros>,
    /// `None` unless the rule for incidents raised it, and in files from earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    course: Option<incidents::Course>,
}

/// What a notification says besides an alert's value and labels.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Context {
    /// Its rule's description; may be empty.
    pub description: String,
    /// Such as `> 5`; `None` if every row is an alert.
    pub threshold: Option<String>,
    /// The time range that its link opens.
    pub range: [Micros; 2],
    /// The URL of its rule's runbook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runbook: Option<String>,
    /// The exception that it is about, whose page its link opens instead of the report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exception: Option<ExceptionKey>,
    /// True if it is about an incident, so that its link opens their page.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_incident: bool,
}

/// What the page of an exception needs to find it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExceptionKey {
    /// Its service.
    pub service: String,
    /// The ID of its group.
    pub id: String,
}

/// A receiver, as far as it decides what is due.
#[derive(Debug, Clone, Copy)]
pub struct Audience<'a> {
    /// Its name.
    pub receiver: &'a str,
    /// How often it is reminded of firing alerts.
    pub repeat: Micros,
    /// True if it takes an alert for resolved once the reminders stop.
    pub expires: bool,
}

impl Tracked {
    fn new(labels: Labels, title: &str, severity: &str, now: Micros) -> Tracked {
        let summary = String::new();
        let phase = Phase::Pending;
        let alert = Alert { labels, summary, value: None, phase, since: now, until: None, told: None };
        let title = title.to_owned();
        let severity = Some(severity.to_owned());
        Tracked {
            alert,
            title,
            severity,
            was_posted: false,
            receiver: None,
            is_silenced: None,
            context: None,
            seen_until: now,
            found_late: None,
            fired: None,
            course: None,
        }
    }

    fn receiver(&self) -> &str {
        self.receiver.as_deref().unwrap_or(DEFAULT_RECEIVER)
    }

    /// True if a silence keeps it from its receiver altogether.
    fn is_withheld(&self) -> bool {
        self.is_silenced != Some(false) && !self.was_posted
    }

    /// The `severity` label: its row's, or else its rule's.
    pub fn severity(&self) -> &str {
        self.alert.labels.get("severity").or(self.severity.as_ref()).map_or(DEFAULT_SEVERITY, String::as_str)
    }

    /// Receivers tell alerts apart by all their labels, so a new title or severity makes a new alert. So does
    /// a new receiver, because the old one must still learn that its alert has ended.
    fn key(&self) -> String {
        let labels: String = self.alert.labels.iter().map(|(name, value)| format!("{name:?}={value:?},")).collect();
        format!("{labels}{:?},{:?}{}", self.title, self.severity(), self.receiver.as_deref().unwrap_or_default())
    }

    /// Changes the phase, and records that if it is a change.
    fn enter(&mut self, phase: Phase, now: Micros, history: &mut VecDeque<Transition>) {
        if self.alert.phase == phase {
            return;
        }
        self.alert.phase = phase;
        self.alert.until = (phase == Phase::Resolved).then_some(now);
        let Alert { labels, summary, .. } = self.alert.clone();
        let transition = Transition { at: now, phase, labels, summary };
        // Its copy for another receiver may have just done the same.
        if history.front() != Some(&transition) {
            history.push_front(transition);
        }
        history.truncate(HISTORY_MAX);
    }

    /// True if the receiver has not accepted its phase, or needs a reminder. No silence holds back a resolution.
    pub(super) fn is_due(&self, Audience { receiver, repeat, expires }: Audience<'_>, now: Micros) -> bool {
        match (self.alert.phase, self.alert.told) {
            _ if self.receiver() != receiver || self.is_withheld() => false,
            (Phase::Pending, _) => false,
            (Phase::Firing, _) if self.is_silenced == Some(true) && !expires => false,
            (_, None) => true,
            (phase, Some((accepted, at))) => phase != accepted || !(0..repeat).contains(&(now - at)),
        }
    }
}

/// An alert that began to fire, or resolved.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Transition {
    /// When, µs since 1970 UTC.
    pub at: Micros,
    /// The new phase.
    pub phase: Phase,
    /// The alert's labels.
    pub labels: Labels,
    /// Its summary when it last breached the threshold.
    pub summary: String,
}

/// A rule's state.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RuleState {
    /// Its report's title.
    pub title: String,
    /// When it was last evaluated.
    pub evaluated: Option<Micros>,
    /// Why it cannot be evaluated.
    pub error: Option<String>,
    /// The worst value of the last evaluation, whether or not it breached the threshold.
    pub value: Option<f64>,
    /// Its alerts, keyed by their serialised labels.
    pub alerts: BTreeMap<String, Tracked>,
    /// Its latest transitions, newest first.
    pub history: VecDeque<Transition>,
    /// True if all of this comes from the saved rule of its name, and nothing from a file's, which reads all loggers.
    pub is_of_saved_rule: bool,
    /// Where its new alerts go. It has each of them once for every receiver.
    #[serde(flatten)]
    pub route: Route,
    /// Why its last result was partial.
    pub gap: Option<String>,
    /// What its last result said about itself, such as that numbers were compared as text.
    pub notes: Vec<String>,
    /// Where its next evaluation goes on.
    pub examined: Option<Examined>,
}

/// The end of the last window that a rule has read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Examined {
    /// With a complete result.
    pub wholly: Micros,
    /// With any result.
    pub partly: Micros,
}

/// Everything that persists across restarts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// The file format version.
    pub version: u32,
    /// Keyed by rule name.
    pub rules: BTreeMap<String, RuleState>,
    /// Since when exceptions that arrive late are announced. The file of an earlier release gets the time of the
    /// upgrade, which thus raises no alert.
    pub backlogs_since: Option<Micros>,
}

/// One notification: all of a rule's firing alerts, and the resolved ones that the webhook has not accepted.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Group {
    /// The rule's name; empty for a test.
    pub rule: String,
    /// Its title.
    pub title: String,
    /// The alerts, by key.
    pub alerts: BTreeMap<String, Tracked>,
}

impl Group {
    /// A notification that only shows that a receiver works.
    pub fn test(receiver: &str, user: Option<&str>, now: Micros) -> Group {
        let title = "Test notification".to_owned();
        let mut tracked =
            Tracked::new(Labels::from([("receiver".to_owned(), receiver.to_owned())]), &title, "info", now);
        tracked.alert.phase = Phase::Firing;
        tracked.alert.summary = format!("{title} from {}", user.unwrap_or("metlog"));
        Group { rule: String::new(), title, alerts: [(tracked.key(), tracked)].into() }
    }
}

impl State {
    /// An empty state.
    pub fn new() -> State {
        State { version: VERSION, rules: BTreeMap::new(), backlogs_since: Some(0) }
    }

    /// Completes alerts from an earlier release, which took title and severity from the rule whenever it posted.
    pub fn upgrade(&mut self, rules: &[Rule]) {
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

    /// Raises an alert for a rule that cannot be evaluated, or read (then `rule` is `None`), keeping its other alerts.
    pub fn failed(&mut self, name: &str, rule: Option<&Rule>, why: &str, now: Micros) {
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
            // A failure must last as long as a breach.
            if tracked.alert.phase != Phase::Pending || rule.is_none_or(|rule| now - tracked.alert.since >= rule.hold) {
                tracked.fired.get_or_insert(now);
                tracked.enter(Phase::Firing, now, &mut known.history);
            }
        }
    }

    /// Keeps only these rules, resolving the alerts of all others.
    pub fn keep_rules(&mut self, names: &[&str], now: Micros) {
        for (_, known) in self.rules.iter_mut().filter(|(name, _)| *name != OUTAGE && !names.contains(&name.as_str())) {
            known.error = None;
            known.value = None;
            known.route.unknown_receiver = None;
            known.gap = None;
            known.examined = None;
            known.resolve_all_but(&BTreeSet::new(), now);
        }
        self.rules.retain(|name, known| names.contains(&name.as_str()) || !known.alerts.is_empty());
    }

    /// Marks the alerts that a silence covers, given their rule's name and state and their labels.
    pub fn silence(&mut self, covers: impl Fn(&str, &RuleState, &Labels) -> bool) {
        for (name, known) in &mut self.rules {
            let covered: Vec<bool> = known.alerts.values().map(|it| covers(name, known, &it.alert.labels)).collect();
            known
                .alerts
                .values_mut()
                .zip(covered)
                .for_each(|(tracked, is_covered)| tracked.is_silenced = Some(is_covered));
        }
    }

    /// True if any alert of this receiver fires.
    pub fn is_firing(&self, receiver: &str) -> bool {
        let mut alerts = self.rules.values().flat_map(|known| known.alerts.values());
        alerts.any(|tracked| tracked.alert.phase == Phase::Firing && tracked.receiver() == receiver)
    }

    /// By rule, the alerts that have changed or that the receiver needs a reminder of, each with its key.
    pub fn due(&self, to: Audience<'_>, now: Micros) -> BTreeMap<&str, Vec<(&String, &Tracked)>> {
        let mut due: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (name, known) in &self.rules {
            for alert in known.alerts.iter().filter(|(_, tracked)| tracked.is_due(to, now)) {
                due.entry(name).or_default().push(alert);
            }
        }
        due
    }

    /// Records that a rule's notification is about to be posted, and returns it; `None` if it would be empty.
    pub fn prepare(&mut self, rule: &str, receiver: &str) -> Option<Group> {
        let known = self.rules.get_mut(rule)?;
        let mut alerts = BTreeMap::new();
        let is_listed =
            |it: &Tracked| it.receiver() == receiver && it.alert.phase != Phase::Pending && !it.is_withheld();
        for (key, tracked) in known.alerts.iter_mut().filter(|(_, tracked)| is_listed(tracked)) {
            tracked.was_posted = true;
            // Until a response arrives, the webhook may believe either phase.
            let phase = tracked.alert.phase;
            tracked.alert.told.take_if(|(accepted, _)| *accepted != phase);
            alerts.insert(key.clone(), tracked.clone());
        }
        (!alerts.is_empty()).then(|| Group { rule: rule.to_owned(), title: known.title.clone(), alerts })
    }

    /// Records that the webhook accepted a notification. Its alerts may have changed while it was in flight.
    pub fn accepted(&mut self, group: &Group, now: Micros) {
        let Some(known) = self.rules.get_mut(&group.rule) else { return };
        known.alerts.retain(|key, tracked| {
            let Some(sent) = group.alerts.get(key) else { return true };
            tracked.alert.told = Some((sent.alert.phase, now));
            (sent.alert.phase, tracked.alert.phase) != (Phase::Resolved, Phase::Resolved)
        });
    }

    /// Drops the resolved alerts of receivers that do not exist.
    pub fn forget_resolved(&mut self, is_missing: impl Fn(&str) -> bool) {
        for known in self.rules.values_mut() {
            known.alerts.retain(|_, tracked| tracked.alert.phase != Phase::Resolved || !is_missing(tracked.receiver()));
        }
    }
}

impl RuleState {
    /// The state as users see it: with each alert once, however many receivers it has.
    pub(super) fn without_copies(&self) -> RuleState {
        let mut shown = self.clone();
        let mut seen = BTreeSet::new();
        shown.alerts.retain(|_, it| seen.insert((it.alert.labels.clone(), it.title.clone(), it.alert.phase as u8)));
        shown
    }

    /// Adds its exception to each alert whose labels name one of these. An exception's text differs from one occurrence
    /// to the next, so as a label it would start a new alert each time.
    pub(super) fn describe_exceptions(&mut self, all: &[Exception]) {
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

    /// Records that a saved rule was just evaluated, or failed. After a file's rule of the same name, the state becomes
    /// its own once that rule's alerts are gone, without the history.
    pub fn claim_for_saved_rule(&mut self, is_new: bool) {
        let is_settled = self.error.is_none() && self.alerts.values().all(|it| it.alert.phase != Phase::Resolved);
        if is_new {
            self.is_of_saved_rule = true;
        } else if !self.is_of_saved_rule && is_settled {
            self.history.clear();
            self.is_of_saved_rule = true;
        }
    }

    /// Ends all alerts but those with these keys. Only the ones that were posted need a notification.
    fn resolve_all_but(&mut self, keys: &BTreeSet<String>, now: Micros) {
        self.alerts.retain(|key, tracked| {
            if keys.contains(key) {
                return true;
            }
            if tracked.alert.phase == Phase::Firing {
                tracked.enter(Phase::Resolved, now, &mut self.history);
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
