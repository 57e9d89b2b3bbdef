//! Runs the recording rules of one group for one time, and stores their results with staleness markers.
use super::{Recorder, RecordingState, Sample, result};
use crate::rule::instances::Labels;
use crate::runner::schedule::Schedule;
use metlog_engine::{ErrorKind, Permissions, Query, Round};
use metlog_model::time::MINUTE;
use metlog_promql::Timing;
use metlog_reports::range::Micros;
use metlog_reports::report::{Recording, RuleGroup, promql_words};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::Instant;

/// A rule that cannot read stored rows for this long fails, so that one damaged object does not hold up all rules.
const STORE_WAIT_MAX: Micros = 5 * MINUTE;
const OTHER_VALUE: &str = "an earlier rule of the group has another value for the same series, and that one is kept";

/// The series of each rule's last result, and the time of the rule's next step.
#[derive(Default)]
pub(super) struct LastResults(BTreeMap<String, (BTreeSet<Labels>, Micros)>);

impl LastResults {
    /// Forgets the other rules, and returns staleness markers for their series. A renamed rule has a sample at the time
    /// of such a marker, which then does not count.
    pub(super) fn end_all_but(&mut self, rules: &BTreeSet<&String>) -> Vec<Sample> {
        let mut markers = Vec::new();
        for (_, (series, next)) in self.0.extract_if(.., |name, _| !rules.contains(name)) {
            markers.extend(series.into_iter().map(|labels| (labels, next / 1_000, None)));
        }
        markers
    }
}

/// Why a rule has no result.
enum Failure {
    /// The rule fails, and the group goes on.
    OfRule(String),
    /// Some rows cannot be read at present, so the whole step is taken again.
    Obstacle(String),
}

/// What the steps of one pass share.
pub(super) struct Pass<'p> {
    recorder: &'p Recorder,
    schedule: &'p Schedule,
    last_results: &'p mut LastResults,
    /// Replaced only when a rule reads a newer result, since each round lists the warehouse.
    round: Arc<Round>,
    /// The metrics that have been recorded since `round` began.
    newer: BTreeSet<&'p str>,
}

impl<'p> Pass<'p> {
    pub(super) fn new(
        recorder: &'p Recorder,
        schedule: &'p Schedule,
        last_results: &'p mut LastResults,
        round: Arc<Round>,
    ) -> Pass<'p> {
        Pass { recorder, schedule, last_results, round, newer: BTreeSet::new() }
    }

    /// Returns the new state of each rule, by its name.
    ///
    /// # Errors
    /// Why the step must be taken again.
    pub(super) async fn step(
        &mut self,
        group: &'p RuleGroup,
        time: Micros,
    ) -> Result<Vec<(String, RecordingState)>, String> {
        let mut unstored = Vec::new();
        let mut states = Vec::new();
        let mut stored = BTreeMap::new();
        let mut results = LastResults::default();

        for rule in &group.recordings {
            if promql_words(&rule.expression).any(|word| self.newer.contains(word) || word == "__name__") {
                (self.recorder.store)(std::mem::take(&mut unstored)).await?;
                self.round = Arc::default();
                self.newer.clear();
            }

            let began = Instant::now();
            let found = self.evaluate(rule, group.limit, time).await;
            let mut state = RecordingState { evaluated: time, seconds: began.elapsed().as_secs_f64(), error: None };
            match found {
                Ok(found) => {
                    let last = self.last_results.0.get(&rule.name).into_iter().flat_map(|(series, _)| series);
                    let ended = last.filter(|labels| !found.contains_key(labels));
                    unstored.extend(ended.map(|labels| (labels.clone(), time / 1_000, None)));
                    for (labels, value) in &found {
                        match stored.get(labels) {
                            None => {
                                stored.insert(labels.clone(), value.to_bits());
                                unstored.push((labels.clone(), time / 1_000, Some(*value)));
                            }
                            Some(first) if *first == value.to_bits() => (),
                            Some(_) => state.error = Some(OTHER_VALUE.to_owned()),
                        }
                    }
                    results.0.insert(rule.name.clone(), (found.into_keys().collect(), time + group.interval));
                    self.newer.insert(&rule.metric);
                }
                // As in Prometheus, the series of a rule that fails do not end.
                Err(Failure::OfRule(why)) => state.error = Some(why),
                Err(Failure::Obstacle(why)) => return Err(why),
            }
            states.push((rule.name.clone(), state));
        }

        (self.recorder.store)(unstored).await?;
        self.last_results.0.extend(results.0);
        Ok(states)
    }

    async fn evaluate(&self, rule: &Recording, limit: usize, time: Micros) -> Result<BTreeMap<Labels, f64>, Failure> {
        let timing = Timing::instant(time / 1_000).map_err(|error| Failure::OfRule(error.message))?;
        let request = metlog_promql::json_request(&rule.expression, timing);
        let query = Query::batches(request, &Permissions::everything()).for_evaluator();
        let found = self.schedule.out_of_turn(self.round.query(&self.recorder.pool, query)).await;
        let why = match found.map(|found| found.report(|_| ())) {
            Ok(found) => match found.partial {
                Some(why) => why,
                None => return result::samples(&found.batches, rule, limit).map_err(Failure::OfRule),
            },
            Err(error) if matches!(error.kind, ErrorKind::Storage | ErrorKind::Internal) => error.to_string(),
            Err(error) => return Err(Failure::OfRule(error.to_string())),
        };
        let progress = self.recorder.progress.lock();
        let now = chrono::Utc::now().timestamp_micros();
        let has_waited = progress.obstacle.as_ref().is_some_and(|(since, _)| now - since >= STORE_WAIT_MAX);
        let has_failed = progress.rules.get(&rule.name).is_some_and(|state| state.error.is_some());
        // A listener's unstored rows are lacking for all rules alike.
        let gives_up = (has_waited || has_failed) && !why.starts_with("unstored rows");
        Err(if gives_up { Failure::OfRule(why) } else { Failure::Obstacle(why) })
    }
}
