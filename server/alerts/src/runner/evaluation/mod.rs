//! Reads the alert rules, evaluates the due ones concurrently, and records the results in the *state*, which holds each
//! rule's alerts and survives restarts.
//!
//! A rule comes from a file in the reports folder, or is a *saved rule*: a report with an `[alert]` that a user saved
//! in the warehouse. The rules that are due together form one [`metlog_engine::Round`].
pub(crate) mod arrival;
mod baselines;
pub(crate) mod counting;
mod examine;
mod late;
mod reach;
mod senders;
mod silent;

use crate::route::Route;
use crate::rule::template::Server;
use crate::rule::{Rule, RuleError};
use crate::rules::Rules;
use crate::runner::Alerts;
use crate::runner::schedule::Schedule;
use crate::state::{Finding, OUTAGE, PresentScope, RuleState, Scope, State};
use examine::{Examination, Memory, Occasion, Outcome};
use futures::future::join_all;
use metlog_engine::{Error, Permissions};
use metlog_model::time::{MINUTE, SECOND, rfc3339};
use metlog_reports::range::Micros;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::Instant;
use tracing::Instrument;

/// A rule whose last result lacked rows is evaluated at least this often, to notice when the rows are back.
const RETRY_INTERVAL: Micros = MINUTE;

/// A rule that is due, with everything needed to evaluate the rule and route its alerts.
pub(crate) struct Job {
    pub rule: Rule,
    user: Permissions,
    route: Route,
}

/// A guard that ends a rule's evaluation in the schedule, even if the evaluation panics or is cancelled.
struct Running<'r>(&'r Schedule, &'r str);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.end(self.1);
    }
}

impl Alerts {
    /// Reads the rules, evaluates the ones that are due, and writes the state file if the state changed.
    #[cfg(test)]
    pub(crate) async fn evaluate_due(&self, now: Micros) {
        let jobs = self.due_jobs(now).await;
        self.evaluate(jobs, now, None).await;
    }

    /// Returns metrics about how late each rule is, in Prometheus's text format.
    pub fn metrics_text(&self) -> String {
        self.schedule.metrics_text()
    }

    /// Reads the rules from files, the built-in rule for incidents, and the saved rules. `known` names the rules that
    /// have a state.
    async fn read_rules(&self, known: &[String]) -> Option<Rules> {
        let folder = self.config.rules.clone();
        let files = Arc::clone(&self.files);
        let read = tokio::task::spawn_blocking(move || files.read(&folder)).await.ok()?;
        let mut found = read.unwrap_or_else(|error| {
            let message = format!("{} cannot be listed: {error}", self.config.rules.display());
            let unreadable = |name: &String| RuleError { name: name.clone(), message: message.clone() };
            // Give each known rule from a file an error, so that its alerts do not resolve as if the rule were deleted.
            // Saved rules get no such error. Just after a restart the saved rules are not loaded yet, so they are also
            // recognised by `is_of_saved_rule` in their state.
            let was_saved = |name: &str| self.state.lock().rules.get(name).is_some_and(|it| it.is_of_saved_rule);
            let files = known.iter().filter(|name| !self.saved_rules.contains(name) && !was_saved(name));
            Rules { errors: files.map(unreadable).collect(), ..Rules::default() }
        });

        found.errors.extend(self.recording_errors());
        found.errors.extend(self.schedule_errors());
        self.saved_rules.add_incident_rule(&mut found);
        // A file or the built-in rule overrides a saved rule with the same name, and takes over that rule's state.
        for name in found.names() {
            if let Some(overridden) = self.state.lock().rules.get_mut(name).filter(|it| it.is_of_saved_rule) {
                overridden.is_of_saved_rule = false;
                overridden.scope = Some(Scope::default());
            }
        }

        self.saved_rules.add_to(&mut found, known).await;
        Some(found)
    }

    /// Reads the rules, and returns the ones that are due and not already being evaluated.
    pub(crate) async fn due_jobs(&self, now: Micros) -> Vec<Job> {
        let known: Vec<String> = self.state.lock().rules.keys().filter(|name| *name != OUTAGE).cloned().collect();
        let Some(found) = self.read_rules(&known).await else { return Vec::new() };

        // The rules of a file that has become invalid keep their alerts. They show the file's error, but only one alert
        // is raised about that error, under the file's name.
        let suspended = Vec::from_iter(known.iter().filter_map(|name| Some((name, found.error_of_file(name)?))));
        let names: Vec<&str> = found.names().chain(suspended.iter().map(|(name, _)| name.as_str())).collect();
        let before = std::mem::replace(&mut *self.rules.lock(), found.valid.clone());

        self.schedule.started.get_or_init(|| now);
        self.schedule.keep(&names);
        self.schedule.downtime.get_or_init(|| {
            let evaluated = self.state.lock().rules.values().filter_map(|it| it.evaluated).max();
            Some((evaluated.or_else(|| self.recorder.as_ref()?.last_step())?, now))
        });

        let mut state = self.state.lock();
        state.backlogs_since.get_or_insert(now);
        state.keep_rules(&names, now);
        for (name, own) in &mut state.rules {
            if self.saved_rules.scope(name).is_some_and(|present| own.follow(&present)) {
                self.schedule.request(name);
            }
        }

        for (name, file) in suspended {
            if let Some(own) = state.rules.get_mut(name) {
                own.error = Some(format!("{}: {}", file.name, file.message));
                own.gap = None;
            }
        }
        for RuleError { name, message } in &found.errors {
            let untitled = || RuleState { title: name.clone(), ..RuleState::default() };
            let own = state.rules.entry(name.clone()).or_insert_with(untitled);
            let has_new_receivers = own.route.follow(&self.receiver_names());
            if has_new_receivers || own.error.as_ref() != Some(message) {
                state.failed(name, None, message, now);
                self.claim(&mut state, name, !known.contains(name));
            }
        }

        let due_intervals = self.due_intervals(&found.valid, &state, now);
        let mut jobs = Vec::new();
        for rule in &found.valid {
            let Some(user) = self.saved_rules.permissions(&rule.name) else { continue };

            let previous = before.iter().find(|previous| previous.name == rule.name);
            // A rule normally also evaluates the time since its last evaluation. An edited rule forgets that time, so
            // that it is not applied to rows from before the edit.
            if let Some(own) =
                state.rules.get_mut(&rule.name).filter(|_| previous.is_some_and(|it| !it.is_same_check(rule)))
            {
                own.forget_progress();
                own.unit.clear();
            }
            // Evaluate a newly saved or edited rule at once, since the author expects to see the effect.
            if self.saved_rules.contains(&rule.name) && previous.is_none_or(|it| !it.is_same_check(rule)) {
                self.schedule.request(&rule.name);
            }

            let own = state.rules.get(&rule.name);
            let mut route = self.route(&rule.receivers);
            // A second receiver ends the first one's time as the default. It must not hear that its alerts are resolved.
            if let Some(own) = own.filter(|own| !own.alerts.is_empty())
                && !route.reaches_any(&self.receiver_names())
                && own.route.reaches_any(&self.receiver_names())
            {
                route = own.route.clone();
            }

            // Rules in one round share a single listing of the store. A rule therefore runs up to half an interval
            // early to join other rules with the same interval.
            let interval = if due_intervals.contains(&rule.every) { rule.every / 2 } else { rule.every };
            let is_due = own.is_none_or(|own| is_due(interval, own, now) || own.route != route);
            if self.schedule.begin(&rule.name, is_due) {
                let mut rule = rule.clone();
                rule.details.server = Server { labels: self.labels.lock().clone(), url: self.config.url.clone() };
                jobs.push(Job { rule, user, route });
            }
        }
        jobs
    }

    /// Returns the intervals of the rules whose regular evaluation is about to begin.
    fn due_intervals(&self, rules: &[Rule], state: &State, now: Micros) -> BTreeSet<Micros> {
        let begins = |rule: &&Rule| {
            let evaluated = state.rules.get(&rule.name).and_then(|own| own.evaluated);
            evaluated.is_some_and(|at| now - at >= rule.every)
                && !self.schedule.is_running(&rule.name)
                && self.saved_rules.permissions(&rule.name).is_some()
        };
        rules.iter().filter(begins).map(|rule| rule.every).collect()
    }

    /// Evaluates `jobs` as one round, updates the built-in alert that some rules cannot read all rows, and saves the
    /// state. Rows from after `stored_until` may still be on their way.
    pub(crate) async fn evaluate(&self, jobs: Vec<Job>, now: Micros, stored_until: Option<Micros>) {
        let began = Instant::now();
        let round = Arc::default();
        let watched = jobs.iter().flat_map(|job| late::watched_tables(&job.rule)).collect();
        let tallies = self.tallies(watched, now, &round).await;
        let reads_samples = jobs.iter().any(|job| job.rule.is_promql());
        let arrivals = self.arrivals(now, stored_until, reads_samples, &round).await;
        let occasion = Occasion { now, began, arrivals, tallies, round };
        // The schedule runs rules one after another, but starts the next one anyway if a rule takes too long. The first
        // rule lists the store for the whole round, so it is allowed more time. That time grows with `served`, the
        // number of rules that will use its listing.
        let served = std::iter::once(jobs.len()).chain(std::iter::repeat(1));
        let evaluations: Vec<_> =
            jobs.iter().zip(served).map(|(job, served)| self.evaluate_one(job, &occasion, served)).collect();
        join_all(evaluations).await;
        let default = Some(self.route(&[])).filter(|route| route.reaches_any(&self.receiver_names()));
        let names: Vec<String> = self.rules.lock().iter().map(|rule| rule.name.clone()).collect();
        self.state.lock().report_outage(&names, default.as_ref(), now);
        self.save();
    }

    async fn evaluate_one(&self, job: &Job, occasion: &Occasion, served: usize) {
        let now = occasion.now;
        let Job { rule, user, .. } = job;
        let _running = Running(&self.schedule, &rule.name);
        let memory = self.state.lock().rules.get(&rule.name).map(Memory::from_state).unwrap_or_default();
        let groups = memory.groups.clone();
        // PromQL's `rate(a[5m]) < 1` returns no healthy series, so only the query without it shows which are silent.
        let unfiltered = rule.with_own_threshold().filter(Rule::minds_silence);
        let examination = Examination::new(
            self,
            unfiltered.as_ref().unwrap_or(rule),
            user,
            occasion,
            now - rule.details.query_offset,
        );
        let read = async {
            let outcome = examination.run(memory).await;
            let Some(found) = outcome.as_ref().ok().and_then(|it| it.findings.last()) else { return (outcome, None) };
            let run = |query| examination.rows(query, Arc::default());
            let unit = rule.details.units.read(rule, &found.column, found.end, run).await;
            (outcome, unit)
        };
        let span = tracing::info_span!("rule", name = rule.name);
        let (outcome, unit) = self.schedule.in_turn(served, read).instrument(span.clone()).await;
        // A server that stops cancels its queries, which is no failure of the rule. This task then never resumes.
        if outcome.is_err() {
            tokio::task::yield_now().await;
        }
        span.in_scope(|| self.log_outcome(job, &outcome));
        // An erasure, or an alert from another server, has changed which groups the result must account for.
        if self.state.lock().rules.get(&rule.name).is_some_and(|own| own.groups != groups) {
            return self.schedule.request(&rule.name);
        }
        // Discard the result if, while the query ran, the rule was edited or its permissions changed. The permissions
        // decide who may see the rule's alerts, so the result could otherwise reach the wrong users.
        let has_same_access = self.saved_rules.permissions(&rule.name).is_some_and(|it| it.loggers() == user.loggers());
        if has_same_access && self.rules.lock().iter().any(|it| it.is_same_check(rule)) {
            self.record(job, outcome, unit, now);
        }
    }

    fn record(
        &self,
        Job { rule, route, user }: &Job,
        outcome: Result<Outcome, Error>,
        unit: Option<String>,
        now: Micros,
    ) {
        let mut state = self.state.lock();
        let is_new = !state.rules.contains_key(&rule.name);
        let own = state.rules.entry(rule.name.clone()).or_default();
        own.route = route.clone();
        if let Some(unit) = unit {
            own.unit = unit;
        }
        // An owner's loggers can change at any moment, so the state must name those that this result was read with.
        if self.saved_rules.origin(&rule.name).is_some_and(|origin| origin.owner.is_some()) {
            own.follow(&PresentScope { scope: Scope { loggers: user.loggers().cloned() }, is_unowned: false });
        }

        let limit = rule.details.limit;
        let is_over_limit = |it: &Finding| limit > 0 && it.evaluation.breaches.len() > limit;
        match outcome {
            Ok(Outcome { findings, .. }) if findings.iter().filter(|it| !it.was_missed).any(is_over_limit) => {
                let why = format!("there are more alerts than the `limit` of {limit}");
                state.failed(&rule.name, Some(rule), &why, now);
            }
            Ok(Outcome { findings, late, late_rows, groups, gap, examined, skipped, exceptions }) => {
                own.gap = gap;
                own.examined = Some(examined);
                own.groups = groups;
                own.late_rows = late_rows;
                for breach in late {
                    own.record_late(rule, breach, now);
                }
                for finding in findings {
                    own.record(rule, finding, now);
                }
                own.describe_exceptions(&exceptions);
                if skipped > 0 {
                    tracing::warn!(
                        rule = rule.name,
                        seconds = skipped / SECOND,
                        "a rule could not catch up on all time"
                    );
                    self.schedule.skip(&rule.name, skipped);
                }
            }
            Err(error) => state.failed(&rule.name, Some(rule), &error.message, now),
        }
        self.claim(&mut state, &rule.name, is_new);
    }

    /// Logs numbers only: an alert's labels are users' data, and an error's message may quote a stored value.
    fn log_outcome(&self, Job { rule, route, .. }: &Job, outcome: &Result<Outcome, Error>) {
        match outcome {
            Ok(Outcome { findings, gap, examined, .. }) => {
                let present = findings.last().map(|finding| &finding.evaluation);
                tracing::info!(
                    up_to = rfc3339(examined.partly),
                    has_rows = present.is_some_and(|it| it.worst.is_some()),
                    breaches = present.map_or(0, |it| it.breaches.len()),
                    is_partial = gap.is_some(),
                    for_seconds = rule.hold / SECOND,
                    receivers = ?Vec::from_iter(route.names().filter(|name| self.receiver(name).is_some())),
                    "evaluated"
                );
            }
            Err(_) => tracing::info!("cannot be evaluated; the rule's page has the error"),
        }
    }

    /// If `rule` is a saved rule, [marks](RuleState::claim_for_saved_rule) the state under that name as the saved
    /// rule's. Users who may read only some loggers see a rule's state only if it has this mark.
    fn claim(&self, state: &mut State, rule: &str, is_new: bool) {
        if let Some(own) = state.rules.get_mut(rule).filter(|_| self.saved_rules.contains(rule)) {
            own.claim_for_saved_rule(is_new);
            if own.scope.is_none() && is_new {
                own.scope = self.saved_rules.scope(rule).map(|present| present.scope);
            }
        }
    }
}

fn is_due(interval: Micros, known: &RuleState, now: Micros) -> bool {
    let interval = if known.gap.is_some() { interval.min(RETRY_INTERVAL) } else { interval };
    // A last evaluation in the future means that the clock was set back, which must not stop the rule.
    known.evaluated.is_none_or(|at| !(0..interval).contains(&(now - at)))
}
