//! Applies the result of one window to the rule's alerts. A partial result is judged by the rows that it has:
//!
//! | result | starts alerts | resolves alerts |
//! |---|---|---|
//! | complete | yes | yes |
//! | partial, for a count `> 5`, a ratio or a percentile | yes | no |
//! | partial, for a count `< 5` | no, since the missing rows may be the reason | no |
//!
//! If only some senders' samples are missing, the result is partial only for the alerts that may be theirs.
use super::incidents::{named, remarks};
use super::{BROKEN, Context, LateBreach, Phase, RuleState, Tracked};
use crate::rule::details::{DESCRIPTION, Described, RUNBOOK, SUMMARY};
use crate::rule::instances::{Evaluation, Labels, shortened};
use crate::rule::units::value_in_unit;
use crate::rule::{Comparison, Rule};
use metlog_engine::Measure;
use metlog_incidents::{Incident, time_of_day};
use metlog_model::time::MINUTE;
use metlog_reports::range::Micros;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

/// How long an alert keeps firing if its breach was found only when it was over. Without this wait, the alert would
/// resolve before anyone is notified. The alert resolves sooner if the receiver has accepted the notification.
const LATE_ALERT_TIME: Micros = MINUTE;

/// How much a result proves, given that rows may be missing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Certainty {
    /// The result proves its breaches, and that there are no others.
    #[default]
    Complete,
    /// Only the result's breaches count. Rows are missing, but they are not the reason for a breach.
    Breaches,
    /// The result proves nothing, since the missing rows could be the very cause of a breach.
    Nothing,
}

/// The result of one window.
#[derive(Debug, Default)]
pub(crate) struct Finding {
    /// The end of the window.
    pub end: Micros,
    /// The breaches, and the worst value.
    pub evaluation: Evaluation,
    pub certainty: Certainty,
    /// The labels of each sender whose data the window lacks.
    pub lacking: Vec<Labels>,
    /// True if the rule can fire although rows are missing.
    pub withstands_gaps: bool,
    /// True if more rows could not undo a breach.
    pub proves_breaches: bool,
    /// The value of every group, if one that falls silent would breach the threshold.
    pub groups: Option<BTreeMap<Labels, f64>>,
    /// The labels of the alerts whose group has fallen silent.
    pub silent: BTreeSet<Labels>,
    /// True if the window was read again because late rows arrived.
    pub has_late_rows: bool,
    /// True if this is a past window that the rule missed, as during a restart, and evaluates only now.
    pub was_missed: bool,
    /// Why the result is partial.
    pub gap: Option<String>,
    /// What kind of value was compared, which decides the time range of the alert's link.
    pub measure: Measure,
    /// The name of the compared column, if the result has one.
    pub column: String,
    /// The incidents, if the rule's query read the table `:incidents`.
    pub incidents: Vec<Incident>,
    /// The query engine's remarks on the result, such as that numbers were compared as text.
    pub notes: Vec<String>,
}

impl Finding {
    /// Returns true if the alert with these labels may stem from a sender whose data is missing. It may unless one of
    /// its labels says otherwise.
    pub(crate) fn lacks_data(&self, labels: &Labels) -> bool {
        self.lacking_for(labels).next().is_some()
    }

    fn lacking_for(&self, labels: &Labels) -> impl Iterator<Item = &Labels> {
        self.lacking
            .iter()
            .filter(|sender| sender.iter().all(|(name, it)| labels.get(name).is_none_or(|own| own == it)))
    }

    /// Returns what an alert's summary must add about the rows, or the empty string.
    fn caveat(&self, labels: &Labels) -> String {
        let sender = self.lacking_for(labels).find(|sender| !sender.is_empty()).map(|sender| {
            let names: String = sender.iter().map(|(name, value)| format!(" {name}={value:?}")).collect();
            format!("samples are missing from the sender{names}")
        });
        let late =
            self.has_late_rows.then(|| format!(" (late rows, from before {})", time_of_day(self.end + MINUTE - 1)));
        let missing = self.gap.as_ref().or(sender.as_ref()).map(|why| format!(" (partial result: {why})"));
        late.into_iter().chain(missing).collect()
    }
}

/// A breach, with the alert that stands for it at one receiver.
struct Assigned<'b> {
    /// The key of the alert, whose labels may be those of an earlier result.
    key: String,
    labels: &'b Labels,
    described: &'b Described,
}

impl RuleState {
    /// Starts, continues and ends alerts, as far as the finding's certainty allows.
    pub(crate) fn record(&mut self, rule: &Rule, mut finding: Finding, now: Micros) {
        self.title.clone_from(&rule.title);
        self.evaluated = Some(now);
        self.error = None;
        self.notes = take(&mut finding.notes);
        self.value = finding.evaluation.worst;

        let breaches = self.take_breaches_with_data(rule, &mut finding);
        self.notes.extend(remarks(rule, breaches.keys().next()));

        let assigned = self.assign_alerts(rule, &breaches, &finding);
        self.start_or_continue(rule, &assigned, &finding, now);

        let found = BTreeSet::from_iter(assigned.into_iter().map(|breach| breach.key));
        // The keys of the alerts that stay open.
        let mut kept = found.clone();
        self.keep_while_data_is_missing(&mut kept, &finding);
        self.await_calm(&mut kept, rule, &finding);
        self.keep_outlasting(&mut kept, &finding, now);
        if rule.details.keep_firing_for > 0 {
            self.keep_firing(&mut kept, rule.details.keep_firing_for, finding.end);
        }
        self.end_unconfirmed(&mut kept, &found, &finding, now);
        self.keep_predecessors(&mut kept);

        self.resolve_all_but(&kept, now);
    }

    /// Starts or prolongs the alert for a breach in late rows. Its window is in the past, and so resolves nothing.
    pub(crate) fn record_late(&mut self, rule: &Rule, late: LateBreach, now: Micros) {
        let LateBreach { mut finding, since, discovery } = late;
        let breaches = rule.details.describe(take(&mut finding.evaluation.breaches), &mut Vec::new());
        let assigned = self.assign_alerts(rule, &breaches, &finding);

        for Assigned { key, .. } in &assigned {
            let Some(tracked) = self.alerts.get_mut(key) else { continue };
            if tracked.alert.phase != Phase::Firing {
                tracked.alert.since = tracked.alert.since.min(since);
                tracked.seen_until = tracked.seen_until.min(finding.end);
                tracked.absent_since = None;
            }
            if finding.end - since >= rule.hold {
                tracked.late = Some(discovery);
            }
        }
        self.start_or_continue(rule, &assigned, &finding, now);
    }

    /// Makes the rule start again from the present, as after an edit. Late rows then keep none of its alerts open.
    pub(crate) fn forget_progress(&mut self) {
        self.examined = None;
        for tracked in self.alerts.values_mut() {
            tracked.late = None;
        }
    }

    /// Takes the breaches out of `finding`, gives them their alerts' labels, and drops those that missing data may explain.
    fn take_breaches_with_data(&mut self, rule: &Rule, finding: &mut Finding) -> BTreeMap<Labels, Described> {
        let mut breaches = rule.details.describe(take(&mut finding.evaluation.breaches), &mut self.notes);
        self.continue_shortened(&mut breaches);

        // PromQL repeats the last sample for minutes, which inside a hole must not count towards `for`.
        let can_fire = finding.withstands_gaps && !(finding.was_missed && rule.hold > 0);
        breaches.retain(|labels, _| can_fire || !finding.lacks_data(labels));
        breaches
    }

    /// Finds the alert for each breach and receiver, and adds those that are new as pending.
    fn assign_alerts<'b>(
        &mut self,
        rule: &Rule,
        breaches: &'b BTreeMap<Labels, Described>,
        finding: &Finding,
    ) -> Vec<Assigned<'b>> {
        let receivers = Vec::from_iter(self.route.receivers().cloned());
        let copies = breaches.iter().flat_map(|breach| receivers.iter().map(move |to| (breach, to.clone())));

        let mut assigned = Vec::new();
        for ((labels, described), receiver) in copies {
            let new = Tracked { receiver, ..Tracked::new(labels.clone(), &rule.title, &rule.severity, finding.end) };
            let Some(mut alert) = self.alert_for(new, rule, &finding.incidents) else { continue };

            // An existing entry may be the resolved alert of an earlier incident with the same labels, whose resolution
            // the receiver has not accepted yet. So its course is overwritten.
            let key = alert.key();
            let course = alert.course.take();
            self.alerts.entry(key.clone()).or_insert(alert).course = course;
            assigned.push(Assigned { key, labels, described });
        }
        assigned
    }

    /// Updates the alert of each breach, and lets it fire once the breach has lasted for the rule's `for`.
    fn start_or_continue(&mut self, rule: &Rule, assigned: &[Assigned<'_>], finding: &Finding, now: Micros) {
        let end = finding.end;
        let compared = rule.with_own_threshold().unwrap_or_else(|| rule.clone());
        let threshold = (compared.comparison != Comparison::Any).then(|| compared.condition());
        let time_in_question = rule.time_in_question(finding.measure, end);

        for Assigned { key, labels, described } in assigned {
            let Some(tracked) = self.alerts.get_mut(key).filter(|it| !it.is_newer_than(end, now)) else { continue };
            tracked.extend_to(end);
            tracked.is_stale &= tracked.alert.labels != **labels;

            let incident = named(&finding.incidents, labels);
            let mut annotations = described.annotations.clone();
            annotations.retain(|_, text| !text.is_empty());
            let summary = annotations.remove(SUMMARY);
            let summary = summary
                .unwrap_or_else(|| format!("{}: {}", rule.title, value_in_unit(rule, described.value, &self.unit)));
            tracked.alert.value = Some(described.value);
            tracked.alert.summary = incident.map_or(summary, Incident::text) + &finding.caveat(labels);
            tracked.is_of_silent_group = finding.silent.contains(*labels);
            tracked.context = Some(Context {
                description: annotations.remove(DESCRIPTION).unwrap_or_default(),
                threshold: threshold.clone(),
                unit: self.unit.clone(),
                range: time_in_question(tracked.alert.since),
                runbook: annotations.remove(RUNBOOK),
                annotations,
                exception: None,
                is_incident: incident.is_some(),
            });

            if tracked.is_due_to_fire(rule.hold, end) {
                tracked.found_late = Some(now);
                tracked.fired.get_or_insert(end);
                tracked.enter(Phase::Firing, now, &mut self.history);
            }
            tracked.found_late.take_if(|_| !finding.was_missed);
        }
    }

    /// Keeps the alerts that may stem from a sender whose data is missing, and pauses the `for` of the pending ones.
    fn keep_while_data_is_missing(&mut self, kept: &mut BTreeSet<String>, finding: &Finding) {
        for (key, tracked) in &mut self.alerts {
            let is_held = !is_of_failure(key, tracked) && finding.lacks_data(&tracked.alert.labels);
            let is_waiting = tracked.alert.phase == Phase::Pending && finding.end > tracked.seen_until;
            if is_held && kept.insert(key.clone()) && is_waiting {
                tracked.absent_since.get_or_insert(finding.end);
            }
        }
    }

    /// Keeps the alerts that [outlast](Tracked::outlasts) the finding.
    fn keep_outlasting(&self, kept: &mut BTreeSet<String>, finding: &Finding, now: Micros) {
        for (key, tracked) in &self.alerts {
            if !is_of_failure(key, tracked) && tracked.outlasts(finding.certainty, finding.end, now) {
                kept.insert(key.clone());
            }
        }
    }

    /// Keeps an alert firing, by adding its key to `kept`, until its breach has been over for `length`. As in
    /// Prometheus, that time counts from the first evaluation without the breach.
    fn keep_firing(&mut self, kept: &mut BTreeSet<String>, length: Micros, end: Micros) {
        for (key, tracked) in &mut self.alerts {
            let would_resolve = tracked.alert.phase == Phase::Firing && !kept.contains(key);
            if would_resolve && !is_of_failure(key, tracked) && end - *tracked.absent_since.get_or_insert(end) < length
            {
                kept.insert(key.clone());
            }
        }
    }

    /// Shortens a breach's labels if an open alert has them in the short form, as earlier releases stored them. The
    /// breach would otherwise not match that alert, which would be sent as resolved while the breach lasts.
    fn continue_shortened(&self, breaches: &mut BTreeMap<Labels, Described>) {
        let open = self.alerts.values().filter(|tracked| tracked.alert.phase != Phase::Resolved);
        let open = BTreeSet::from_iter(open.map(|tracked| &tracked.alert.labels));
        for labels in Vec::from_iter(breaches.keys().filter(|labels| !open.contains(labels)).cloned()) {
            let short: Labels =
                labels.iter().map(|(name, value)| (name.clone(), shortened(value).to_owned())).collect();
            if open.contains(&short)
                && !breaches.contains_key(&short)
                && let Some(breach) = breaches.remove(&labels)
            {
                breaches.insert(short, breach);
            }
        }
    }
}

/// Returns true for the alert which says that the rule itself cannot be evaluated.
pub(super) fn is_of_failure(key: &str, tracked: &Tracked) -> bool {
    key.starts_with(BROKEN) && tracked.alert.value.is_none()
}

impl Tracked {
    /// Notes that the breach lasted until `end`. As in Prometheus, `for` goes on where it was, and does not count the
    /// time without data.
    fn extend_to(&mut self, end: Micros) {
        if self.absent_since.take().is_some() && self.alert.phase == Phase::Pending {
            self.alert.since += end - self.seen_until;
        }
        self.seen_until = end;
    }

    /// Returns true if a breach at `end` makes the alert fire. A resolved alert fires again at once: the receiver has
    /// not accepted the resolution yet, and may still see the alert as firing.
    fn is_due_to_fire(&self, hold: Micros, end: Micros) -> bool {
        match self.alert.phase {
            Phase::Pending => end - self.alert.since >= hold,
            Phase::Firing => false,
            Phase::Resolved => true,
        }
    }

    /// Returns true if the alert was seen in a later window than `end`. A time in the future is ignored, since it comes
    /// from a clock that has since been set back.
    fn is_newer_than(&self, end: Micros, now: Micros) -> bool {
        end < self.seen_until && self.seen_until <= now
    }

    /// Returns true if the alert stays open although the window that ends at `end` shows no breach.
    fn outlasts(&self, certainty: Certainty, end: Micros, now: Micros) -> bool {
        let is_untold = self.alert.told.is_none();
        let awaits_receiver = is_untold && self.found_late.is_some_and(|at| (0..LATE_ALERT_TIME).contains(&(now - at)));
        match certainty {
            _ if self.is_newer_than(end, now) => true,
            Certainty::Complete => awaits_receiver || self.late.is_some_and(|late| late.keeps_firing(now)),
            // Rows are missing, so a firing alert must stay. But a pending alert is dropped. Otherwise two short
            // breaches, with only partial results between them, would count as one long breach.
            Certainty::Breaches => self.alert.phase != Phase::Pending,
            Certainty::Nothing => true,
        }
    }

    /// Returns true if this server found the breach only in a past window, and the breach had ended by `resolved_at`,
    /// when another server resolved the same alert.
    pub(crate) fn is_old_news(&self, resolved_at: Micros) -> bool {
        let ended = self.late.map_or(self.seen_until, |late| late.earliest_end());
        self.found_late.is_some() && self.alert.told.is_none() && ended <= resolved_at
    }
}
