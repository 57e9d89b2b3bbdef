//! The alerts of the rule for incidents: one for each fault that wakes somebody, however its description changes.
//!
//! A fault that gets clearly worse is told again. If its severity rises, that takes a new alert, since receivers tell
//! alerts apart by their labels. The milder alert goes on beside it, because resolving it would be good news.
use super::{Phase, RuleState, Tracked};
use crate::alert::instances::Labels;
use crate::alert::rule::{DEFAULT_SEVERITY, Rule};
use crate::number::span;
use crate::range::Micros;
use metlog_incidents::{Harm, Incident, Severity, time_of_day};
use metlog_model::time::{MINUTE, SECOND};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// An alert resolves once nothing has suffered for this long, so that a crash loop is told once.
const CALM: Micros = 15 * MINUTE;
/// A fault may be given another cause once more traces have arrived. Its beginning then moves by less than this.
const SAME_ONSET: Micros = 5 * MINUTE;

/// What an alert remembers of its fault.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Course {
    /// When the fault first began, and when its latest bout did.
    began: Micros,
    relapsed: Micros,
    /// When it ended, if that has been seen.
    ended: Option<Micros>,
    /// The services and dependencies that had a part in it.
    members: BTreeSet<String>,
    /// The harm that the receiver was last told of, and when the fault was last about as bad.
    told: Harm,
    as_bad_until: Micros,
    /// When the receiver accepted the last notification from before the fault got worse.
    outdated: Option<Micros>,
    /// The highest severity that it has been told with.
    peak: Severity,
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

    /// Returns true if the receiver must be told of this harm. Once a fault has long been milder than what was told,
    /// it is news if it gets as bad again.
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

    fn follow(&mut self, incident: &Incident) {
        self.relapsed = incident.began;
        self.ended = None;
        self.members.extend(incident.members.iter().map(|member| member.name.clone()));
        self.in_past_tense.clone_from(&incident.in_past_tense);
    }

    /// True if an incident is this fault, whatever cause it is given now.
    fn is_same_fault(&self, incident: &Incident) -> bool {
        let shares_member = incident.members.iter().any(|member| self.members.contains(&member.name));
        shares_member && (incident.began - self.relapsed).abs() <= SAME_ONSET
    }

    /// `last_seen` is when something last suffered.
    fn resolution(&self, last_seen: Micros) -> String {
        let ended = self.ended.unwrap_or(last_seen);
        let length = span(((ended - self.began) / SECOND) as f64);
        format!("From {} to {}, for {length}, {}", time_of_day(self.began), time_of_day(ended), self.in_past_tense)
    }
}

fn is_named(incident: &Incident, labels: &Labels) -> bool {
    let is_there = labels.get("environment").is_none_or(|it| *it == incident.environment);
    is_there && labels.get("cause") == Some(&incident.cause)
}

/// The incident that an alert's labels name. Of several with one cause, it is the one that lasts and is most urgent.
pub(super) fn named<'i>(incidents: &'i [Incident], labels: &Labels) -> Option<&'i Incident> {
    let own = incidents.iter().filter(|incident| is_named(incident, labels));
    own.rev().max_by_key(|it| (it.until.is_none(), it.severity(), it.harm.map(|harm| harm.severity), it.until))
}

impl Tracked {
    /// When the receiver accepted the last notification that did not say how bad its fault has become.
    pub(in crate::alert) fn outdated(&self) -> Option<Micros> {
        self.course.as_ref()?.outdated
    }

    /// True if it is open, and speaks for an incident.
    fn is_leading(&self) -> bool {
        let is_incident = self.context.as_ref().is_some_and(|context| context.is_incident);
        self.alert.phase != Phase::Resolved
            && is_incident
            && self.course.as_ref().is_none_or(|it| it.successor.is_none())
    }

    /// True if one of the `incidents`, which its labels no longer name, is its fault.
    fn has_become(&self, incident: &Incident, incidents: &[Incident]) -> bool {
        let is_orphan = named(incidents, &self.alert.labels).is_none_or(|own| own.harm.is_none());
        let is_there =
            self.alert.labels.get("environment").is_none_or(|it| it.is_empty() || *it == incident.environment);
        is_orphan && is_there && self.course.as_ref().is_some_and(|course| course.is_same_fault(incident))
    }
}

impl RuleState {
    /// The alert that one of the `incidents` continues, or else `new` with its severity; `None` if it wakes nobody.
    pub(super) fn alert_for(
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
            // An earlier release raised an alert for any incident. Such an alert lasts as long as its incident.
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

    /// Adds to `kept` the alerts whose fault has not been calm for long enough at the time `end`, and tells their fault
    /// in the past tense.
    pub(super) fn await_calm(&mut self, kept: &mut BTreeSet<String>, incidents: &[Incident], end: Micros) {
        let receivers = Vec::from_iter(self.route.receivers().cloned());
        for (key, tracked) in &mut self.alerts {
            let is_current = tracked.title == self.title && receivers.contains(&tracked.receiver);
            if kept.contains(key) || tracked.alert.phase != Phase::Firing || !tracked.is_leading() || !is_current {
                continue;
            }
            // Two alerts may turn out to be about one fault.
            if let Some(joint) = incidents.iter().find(|it| it.harm.is_some() && tracked.has_become(it, incidents)) {
                tracked.seen_until = tracked.seen_until.max(end);
                tracked.alert.summary = joint.text();
                kept.insert(key.clone());
            } else if end >= tracked.seen_until && tracked.calm_down(incidents, end) {
                kept.insert(key.clone());
            }
        }
    }

    /// Adds to `kept` the milder alerts of the faults in it, and has each say what its successor says.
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

impl Tracked {
    /// Describes its fault as over. Returns true while the fault may still come back.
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
                // The page of incidents shows only what ended in its time range.
                context.range[0] = context.range[0].min(until - MINUTE);
            }
        }
        self.alert.summary = course.resolution(self.seen_until);
        end - self.seen_until < CALM
    }
}
