//! Manages the alerts of the rule for incidents: one alert for each fault that pages.
//!
//! Each evaluation of the rule analyses the services' recent requests. A *fault* is the problem behind an [`Incident`],
//! followed across analyses: it keeps its alert even if a later incident names another cause.
//!
//! A fault that gets clearly worse is notified again. A higher severity needs a new alert, since the severity is a
//! label, and receivers tell alerts apart by their labels. The milder alert stays open too, because its resolution
//! would look like good news.
//!
//! | minute | fault | notification |
//! |---|---|---|
//! | 5 | requests are slow | a warning fires |
//! | 7 | requests are ten times slower still | the warning is sent again |
//! | 10 | all requests fail | a critical alert fires |
//! | 11 | the last harm is seen | none |
//! | 26 | no harm for 15 minutes | both alerts resolve |
use super::findings::{Certainty, Finding};
use super::{Phase, RuleState, Tracked};
use crate::rule::instances::Labels;
use crate::rule::{DEFAULT_SEVERITY, Rule};
use metlog_incidents::{Harm, Incident, Severity, time_of_day};
use metlog_model::time::{MINUTE, SECOND};
use metlog_reports::number::span;
use metlog_reports::range::Micros;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// An alert resolves only after this long without harm, so that a crash loop is notified once.
const CALM: Micros = 15 * MINUTE;
/// As more traces arrive, the analysis may name another cause for a fault. Two incidents can therefore be the same
/// fault if they begin within this time of each other.
const SAME_ONSET: Micros = 5 * MINUTE;

/// The *course* of the fault behind an alert: when the fault began and ended, and how bad receivers were told it is.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Course {
    /// When the fault first began.
    began: Micros,
    /// When the fault's latest recurrence began.
    relapsed: Micros,
    /// When the fault ended, if the end has been seen.
    ended: Option<Micros>,
    /// All services and dependencies that the fault has involved.
    members: BTreeSet<String>,
    /// The harm in the last notification.
    told: Harm,
    /// When the fault was last about as bad as `told`.
    as_bad_until: Micros,
    /// If the fault has got worse, when the receiver last accepted a notification of the milder state.
    ///
    /// Servers share a record of what they have sent, and skip an alert that another server has sent already. An entry
    /// up to this time describes the milder fault, and so must not suppress the new notification.
    outdated: Option<Micros>,
    /// The highest severity that has been notified for the fault.
    peak: Severity,
    /// The incident's description in the past tense, for the summary of the resolved alert.
    in_past_tense: String,
    /// The key of the alert that has taken over with a higher severity.
    successor: Option<String>,
}

impl Course {
    fn new(incident: &Incident, told: Harm, now: Micros) -> Course {
        Course {
            began: incident.began,
            relapsed: incident.began,
            ended: None,
            members: BTreeSet::new(),
            told,
            as_bad_until: now,
            outdated: None,
            peak: told.severity,
            in_past_tense: String::new(),
            successor: None,
        }
    }

    /// Records the current `harm`, and returns true if the receiver must be notified of it. If the fault has been
    /// clearly milder than `told` for [`CALM`], `told` is lowered to the current harm, so that a relapse is notified
    /// again.
    fn weigh(&mut self, harm: Harm, now: Micros) -> bool {
        let is_news = harm.pages && harm.is_clearly_worse_than(&self.told);
        let is_milder = self.told.is_clearly_worse_than(&harm);
        if is_news || (is_milder && now - self.as_bad_until >= CALM) {
            self.told = harm;
        } else if is_milder {
            return false;
        }
        self.as_bad_until = now;
        is_news
    }

    /// Updates the history from the latest incident of this fault.
    fn follow(&mut self, incident: &Incident) {
        self.relapsed = incident.began;
        self.ended = None;
        self.members.extend(incident.members.iter().map(|member| member.name.clone()));
        self.in_past_tense.clone_from(&incident.in_past_tense);
    }

    /// Returns true if `incident` is this fault, even if the incident now names another cause.
    fn is_same_fault(&self, incident: &Incident) -> bool {
        let shares_member = incident.members.iter().any(|member| self.members.contains(&member.name));
        shares_member && (incident.began - self.relapsed).abs() <= SAME_ONSET
    }

    /// Writes the summary for the resolved alert. `last_seen` is when harm was last seen.
    fn resolution(&self, last_seen: Micros) -> String {
        let ended = self.ended.unwrap_or(last_seen);
        let length = span(((ended - self.began) / SECOND) as f64);
        format!("From {} to {}, for {length}, {}", time_of_day(self.began), time_of_day(ended), self.in_past_tense)
    }
}

/// Returns the notes for a rule on `:incidents` that may not do what its author expects. `row` has the labels of one of
/// its alerts.
pub(super) fn remarks(rule: &Rule, row: Option<&Labels>) -> Vec<String> {
    if !metlog_reports::incidents::is_read_by(&rule.statement.text) {
        return Vec::new();
    }
    let mut notes = Vec::new();
    let at_once = "Each row fires at once, also for an incident that should wake nobody";
    if !rule.pages() && rule.details.paging.is_none() {
        notes.push(format!("{at_once}. Set `paging` to true to change that, or to false to keep it."));
    } else if rule.pages() && row.is_some_and(|labels| !labels.contains_key("cause")) {
        notes.push(format!("{at_once}, because `paging` needs the column `cause`."));
    }
    notes
}

fn is_named(incident: &Incident, labels: &Labels) -> bool {
    let is_there = labels.get("environment").is_none_or(|it| *it == incident.environment);
    is_there && labels.get("cause") == Some(&incident.cause)
}

/// Returns the incident that an alert's labels name. Among several with the same cause, the most urgent open one wins.
pub(super) fn named<'i>(incidents: &'i [Incident], labels: &Labels) -> Option<&'i Incident> {
    let own = incidents.iter().filter(|incident| is_named(incident, labels));
    own.rev().max_by_key(|it| (it.until.is_none(), it.severity(), it.harm.map(|harm| harm.severity), it.until))
}

impl Tracked {
    /// If the fault has got worse, returns when the receiver last accepted a notification of the milder state.
    pub(crate) fn outdated(&self) -> Option<Micros> {
        self.course.as_ref()?.outdated
    }

    /// Returns true if this is an open alert about an incident, and no alert with a higher severity has taken over.
    fn is_leading(&self) -> bool {
        let is_incident = self.context.as_ref().is_some_and(|context| context.is_incident);
        self.alert.phase != Phase::Resolved
            && is_incident
            && self.course.as_ref().is_none_or(|it| it.successor.is_none())
    }

    /// Returns true if `incident` is this alert's fault, for which the analysis now names another cause. Returns false
    /// if `incidents` still has a harmful incident with the alert's own cause, since the alert then belongs to that
    /// one.
    fn has_become(&self, incident: &Incident, incidents: &[Incident]) -> bool {
        let is_orphan = named(incidents, &self.alert.labels).is_none_or(|own| own.harm.is_none());
        // An alert that an earlier release raised may name no environment or several, and may have no course.
        let includes = |names: &String| names.is_empty() || names.split(" and ").any(|it| it == incident.environment);
        let has_cause = self.alert.labels.get("cause") == Some(&incident.cause);
        let is_same = self.course.as_ref().map_or(has_cause, |course| course.is_same_fault(incident));
        is_orphan && is_same && self.alert.labels.get("environment").is_none_or(includes)
    }

    /// Rewrites the summary to say that the fault is over. Returns true while the alert must wait for a possible
    /// relapse.
    fn calm_down(&mut self, incidents: &[Incident], end: Micros) -> bool {
        let over = named(incidents, &self.alert.labels).and_then(|incident| Some((incident, incident.until?)));
        let Some(course) = &mut self.course else {
            if let Some((incident, _)) = over {
                self.alert.summary = incident.text();
            }
            return false;
        };
        if let Some((incident, until)) = over.filter(|(_, until)| *until > course.relapsed) {
            course.ended = Some(until);
            course.in_past_tense.clone_from(&incident.in_past_tense);
            if let Some(context) = &mut self.context {
                // The incidents page shows an ended incident only if the end lies in the page's time range.
                context.range[0] = context.range[0].min(until - MINUTE);
            }
        }
        self.alert.summary = course.resolution(self.seen_until);
        end - self.seen_until < CALM
    }
}

impl RuleState {
    /// Returns the alert that stands for a row, or `None` if the row should raise none. `new` has the row's labels.
    ///
    /// New labels normally start a new alert. But the rows of a rule that [pages](Rule::pages) are labelled with the
    /// suspected cause, and the next evaluation may blame another cause for the same fault.
    pub(super) fn alert_for(&mut self, new: Tracked, rule: &Rule, incidents: &[Incident]) -> Option<Tracked> {
        match named(incidents, &new.alert.labels).filter(|_| rule.pages()) {
            Some(incident) => self.alert_for_incident(new, rule, incident, incidents),
            None => Some(new),
        }
    }

    /// Returns the alert that stands for `incident`, or `None` if the incident should not page. `new` is the alert that
    /// the incident would get if it had none.
    ///
    /// - If no open alert is about the incident's fault, the result is `new`, with the incident's severity.
    /// - If the fault has got clearly worse and has reached a higher severity, `new` takes over from the open alert.
    /// - Otherwise the result is the open alert, which is made due again if the fault has got clearly worse.
    fn alert_for_incident(
        &mut self,
        mut new: Tracked,
        rule: &Rule,
        incident: &Incident,
        incidents: &[Incident],
    ) -> Option<Tracked> {
        let candidates = self.alerts.values_mut().filter(|it| {
            let is_its_fault = it.alert.labels == new.alert.labels || it.has_become(incident, incidents);
            it.is_leading() && it.receiver == new.receiver && it.title == new.title && is_its_fault
        });
        let open = candidates.max_by_key(|it| it.alert.labels == new.alert.labels);

        let Some(harm) = incident.harm else {
            // An earlier release raised an alert for any incident, even a harmless one. Such an alert lasts as long as
            // the incident.
            return open.filter(|open| open.course.is_none()).cloned();
        };
        if rule.severity == DEFAULT_SEVERITY {
            new.severity = Some(harm.severity.name().to_owned());
        }

        let now = new.seen_until;
        let Some(open) = open else {
            new.course.insert(Course::new(incident, harm, now)).follow(incident);
            return harm.pages.then_some(new);
        };

        let has_other_label = new.severity() != open.severity();
        let course = open.course.get_or_insert_with(|| Course::new(incident, harm, now));
        course.follow(incident);
        if course.weigh(harm, now) {
            let has_risen = harm.severity > course.peak;
            course.peak = course.peak.max(harm.severity);
            if has_risen && has_other_label {
                new.course = Some(course.clone());
                course.successor = Some(new.key());
                return Some(new);
            }
            course.outdated = open.alert.told.take().map(|(_, at)| at).or(course.outdated);
        }
        Some(open.clone())
    }

    /// Keeps an alert open, by adding its key to `kept`, if its fault last did harm less than [`CALM`] before the end
    /// of a complete `finding`. Also rewrites the summary of an ended fault in the past tense.
    pub(super) fn await_calm(&mut self, kept: &mut BTreeSet<String>, rule: &Rule, finding: &Finding) {
        if !rule.pages() || finding.certainty != Certainty::Complete || !finding.lacking.is_empty() {
            return;
        }

        let Finding { ref incidents, end, .. } = *finding;
        let receivers = Vec::from_iter(self.route.receivers().cloned());
        for (key, tracked) in &mut self.alerts {
            let is_current = tracked.title == self.title && receivers.contains(&tracked.receiver);
            if kept.contains(key) || tracked.alert.phase != Phase::Firing || !tracked.is_leading() || !is_current {
                continue;
            }
            // Two alerts may turn out to be about one fault. The incident's row continues only one of them. Keep the
            // other open too, with the same summary, since the fault is not over.
            if let Some(joint) = incidents.iter().find(|it| it.harm.is_some() && tracked.has_become(it, incidents)) {
                tracked.seen_until = tracked.seen_until.max(end);
                tracked.alert.summary = joint.text();
                kept.insert(key.clone());
            } else if end >= tracked.seen_until && tracked.calm_down(incidents, end) {
                kept.insert(key.clone());
            }
        }
    }

    /// Keeps a milder alert open for as long as its successor is in `kept`, and copies the successor's summary and
    /// context.
    pub(super) fn keep_predecessors(&mut self, kept: &mut BTreeSet<String>) {
        let successor = |tracked: &Tracked| self.alerts.get_key_value(tracked.course.as_ref()?.successor.as_ref()?);
        let mut updates = Vec::new();
        for (key, tracked) in self.alerts.iter().filter(|(_, tracked)| tracked.alert.phase == Phase::Firing) {
            let chain = std::iter::successors(successor(tracked), |(_, next)| successor(next)).take(self.alerts.len());
            updates.extend(chain.last().map(|(last_key, last)| (key.clone(), kept.contains(last_key), last.clone())));
        }
        for (key, lasts, last) in updates {
            if let Some(tracked) = self.alerts.get_mut(&key) {
                tracked.alert.summary = last.alert.summary;
                tracked.context = last.context;
            }
            kept.extend(lasts.then_some(key));
        }
    }
}
