//! Lets the rules of a [`metlog_engine::Round`] share one read of their metrics, because most of a small read's cost is
//! fixed.
//!
//! A worker gets rules one at a time, so it predicts a round from the last. When a rule needs a metric that the round
//! has not read, the worker reads for all rules that last ran together with that one. A wrong prediction costs only
//! time: a selector that the shared read does not cover reads for itself. So does one for a metric of statsd or OTLP,
//! which each selector translates in its own way.
mod read;
#[cfg(test)]
mod tests;

use super::samples::only_name;
use super::{HOUR_MILLISECONDS, Source, floor_hour};
use crate::storage::Selection;
use crate::timing::Millis;
use hashbrown::HashMap;
use metlog_engine::Permissions;
use parking_lot::Mutex;
use read::Metric;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const MINUTE_MILLISECONDS: i64 = 60_000;
/// Only selectors that end this near to the present share. One with `offset 1d` would make the round read a day.
const NEAR_MILLISECONDS: i64 = 10 * MINUTE_MILLISECONDS;
/// Fewer needs than this are read singly, since a selector's own read can also skip series by their labels.
const NEEDS_MIN: usize = 4;
/// How long a shared read is kept. A round that takes longer reads again for its remaining rules.
const KEPT_TIME: Duration = Duration::from_secs(10);
/// A shared read takes at most the query's memory divided by this. Those of other rounds take as much again.
const MEMORY_FRACTION: usize = 8;

/// The rule that a query evaluates.
pub(crate) struct Rule {
    pub(crate) expression: Arc<str>,
    pub(crate) round: u64,
}

/// What a worker keeps between the queries of rules. Nothing is shared between different permissions.
#[derive(Default)]
pub(crate) struct Shared {
    predictions: HashMap<Need, Prediction>,
    /// By the reader, the round and the metric's name.
    kept: HashMap<(Permissions, u64, String), Arc<Metric>>,
}

/// What a selector of a rule needs in each round.
#[derive(PartialEq, Eq, Hash)]
struct Need {
    reader: Permissions,
    expression: Arc<str>,
    name: String,
    length_milliseconds: i64,
    /// Whether the selection is widened to whole hours.
    is_by_hours: bool,
}

/// When a [`Need`] last occurred.
#[derive(Default)]
struct Prediction {
    round: u64,
    time: Millis,
    /// How far before `time` the selector began.
    reach: Millis,
    /// The last round that tried a shared read for the need.
    tried: Option<u64>,
    paused_until: Millis,
}

impl Prediction {
    /// Returns where a read must begin, with some slack. Whole minutes let more metrics have the same start.
    fn start(&self, need: &Need, now: i64) -> i64 {
        let minutes = (self.reach + MINUTE_MILLISECONDS / 2).div_euclid(MINUTE_MILLISECONDS) + 1;
        let start = now - minutes * MINUTE_MILLISECONDS;
        if need.is_by_hours { floor_hour(start) } else { start }
    }
}

impl Shared {
    /// Frees the samples, for a query that needs the memory.
    pub(super) fn release(&mut self) {
        self.kept.clear();
    }

    /// Returns the metrics to read together with `first`, each with its start. A need is tried once in a round.
    fn plan(&mut self, first: &Need, round: u64, now: i64) -> Option<BTreeMap<String, i64>> {
        let is_open = |it: &Prediction| it.round != round && it.tried != Some(round) && it.paused_until <= now;
        let earlier = self.predictions.get(first).filter(|it| is_open(it))?.round;
        let mut starts = BTreeMap::new();
        let mut needs = 0;
        for (need, prediction) in &mut self.predictions {
            if prediction.round == earlier && need.reader == first.reader && is_open(prediction) {
                prediction.tried = Some(round);
                let start = starts.entry(need.name.clone()).or_insert(i64::MAX);
                *start = prediction.start(need, now).min(*start);
                needs += 1;
            }
        }
        (needs >= NEEDS_MIN).then_some(starts)
    }

    /// Leaves the longest needs for a metric to their own selectors for an hour, because it could not be shared.
    fn pause(&mut self, reader: &Permissions, name: &str, start: i64, now: i64) {
        for (need, prediction) in &mut self.predictions {
            if need.name == name && need.reader == *reader && prediction.start(need, now) == start {
                prediction.paused_until = now + HOUR_MILLISECONDS;
            }
        }
    }

    fn expire(&mut self, round: u64, now: i64) {
        self.kept.retain(|(_, other, _), _| *other != round);
        for prediction in self.predictions.values_mut().filter(|it| it.tried == Some(round)) {
            prediction.tried = None;
        }
        self.predictions.retain(|_, prediction| (now - prediction.time).abs() < 2 * HOUR_MILLISECONDS);
    }
}

impl Source {
    /// Gives the source the worker's shared reads, which it uses if it evaluates a `rule`.
    pub(crate) fn sharing(self, shared: Arc<Mutex<Shared>>, rule: Option<Rule>) -> Source {
        Source { shared, rule, ..self }
    }

    /// Returns what the round has read of a metric so far.
    pub(super) fn kept(&self, name: &str) -> Option<Arc<Metric>> {
        let round = self.rule.as_ref()?.round;
        self.shared.lock().kept.get(&(self.permissions.clone(), round, name.to_owned())).cloned()
    }

    /// Returns the shared read that has all rows of the selection's metric in `times`, an inclusive range of µs, if
    /// there is one or one can be made.
    pub(super) fn shared(
        &self,
        selection: &Selection<'_>,
        is_by_hours: bool,
        times: (i64, i64),
    ) -> Option<Arc<Metric>> {
        let rule = self.rule.as_ref().filter(|_| selection.end.abs_diff(self.now) <= NEAR_MILLISECONDS as u64)?;
        let need = Need {
            reader: self.permissions.clone(),
            expression: Arc::clone(&rule.expression),
            name: only_name(selection)?,
            length_milliseconds: selection.end - selection.start,
            is_by_hours,
        };
        let covering = || self.kept(&need.name).filter(|metric| metric.covers(times));
        let found = covering().or_else(|| {
            let starts = self.shared.lock().plan(&need, rule.round, self.now)?;
            self.read_for_round(&starts, rule.round);
            covering()
        });
        let mut shared = self.shared.lock();
        let prediction = shared.predictions.entry(need).or_default();
        let reach = self.now - selection.start;
        prediction.reach = if prediction.round == rule.round { prediction.reach.max(reach) } else { reach };
        prediction.round = rule.round;
        prediction.time = self.now;
        found
    }

    fn read_for_round(&self, starts: &BTreeMap<String, i64>, round: u64) {
        let now = self.now;
        let bytes_max = self.engine.config().memory_bytes / MEMORY_FRACTION;
        let kept_bytes: usize = self.shared.lock().kept.values().map(|metric| metric.bytes).sum();
        if kept_bytes > bytes_max {
            self.shared.lock().release();
        }
        let end = floor_hour(now + 2 * NEAR_MILLISECONDS) + HOUR_MILLISECONDS - 1;
        let leave_out = |name: &str| self.shared.lock().pause(&self.permissions, name, starts[name], now);
        // After a failure, or if rows are missing, each selector reads for itself, and reports only what concerns it.
        let Ok(metrics) = read::metrics(self, starts, end, bytes_max, &leave_out) else { return };
        for (name, metric) in metrics {
            self.shared.lock().kept.insert((self.permissions.clone(), round, name), Arc::new(metric));
        }
        let shared = Arc::clone(&self.shared);
        tokio::spawn(async move {
            tokio::time::sleep(KEPT_TIME).await;
            shared.lock().expire(round, now);
        });
    }
}
