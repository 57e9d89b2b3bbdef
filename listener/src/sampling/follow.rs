//! The background task that keeps the sampling strategies up to date with incoming root spans, and with edits to the
//! strategies file.
//!
//! The task works in *steps* of [`STEP_SECONDS`]. During a step, it counts *root spans*, which have no parent and so
//! stand for one trace each. At the end of the step, adaptive sampling adjusts each operation's probability to those
//! counts. The spans come from a [`Live`] subscription to the listener's new rows, which skips rows if the task falls
//! behind.
use super::adaptive::STEP_SECONDS;
use super::current::{Sampling, read};
use crate::live::{Live, LiveEvent};
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::Float64Type;
use metlog_model::table::Table;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};

/// Root span counts by service, operation and the sampling probability that the span reported, if any. The probability
/// is kept as bits, because an `f64` cannot be a key.
type Roots = HashMap<(String, String, Option<u64>), u64>;

impl Sampling {
    /// Counts incoming root spans and updates the strategies at each step, until the pipeline is gone.
    pub(crate) async fn follow(self: Arc<Self>, subscribe: impl FnOnce() -> Live) {
        let mut ticks = interval(Duration::from_secs_f64(STEP_SECONDS));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The first tick completes at once.
        ticks.tick().await;
        // Rows are broadcast only while there is a subscriber, so do not subscribe for fixed strategies.
        let mut live = self.adaptive.is_some().then(subscribe);
        let mut step = Step::default();
        loop {
            tokio::select! {
                event = next_event(&mut live) => match event {
                    Some(LiveEvent::Rows(rows)) if rows.table == Table::Spans => step.count(&rows.batch),
                    Some(LiveEvent::Rows(_)) => (),
                    Some(LiveEvent::Missed { rows, .. }) => step.missed += rows[Table::Spans],
                    None => return,
                },
                _ = ticks.tick() => {
                    let sampling = self.clone();
                    let step = std::mem::take(&mut step);
                    let _ = tokio::task::spawn_blocking(move || sampling.end_step(step)).await;
                }
            }
        }
    }

    /// Ends a step: adjusts and saves the probabilities, and reloads the strategies file.
    fn end_step(&self, step: Step) {
        self.adapt(step);
        self.reload_file();
    }

    /// Adjusts the probabilities to the step's root spans, and saves them. Does nothing unless sampling is adaptive.
    fn adapt(&self, step: Step) {
        let Some(adaptive) = &self.adaptive else { return };
        let mut adaptive = adaptive.lock();
        let scale = step.scale();
        for ((service, operation, probability), count) in step.roots {
            let count = (count as f64 * scale).round() as u64;
            adaptive.count(&service, &operation, count, probability.map(f64::from_bits));
        }
        adaptive.step();
        let saved = adaptive.save();
        drop(adaptive);
        let written = match saved {
            Ok(saved) => metlog_runtime::atomic_file::replace(&self.state_file, &saved),
            Err(error) => Err(error.into()),
        };
        if let Err(error) = written {
            tracing::warn!("{}: {error}: sampling probabilities cannot be saved", self.state_file.display());
        }
    }

    /// Reads the strategies file again, if there is one. An invalid file changes nothing.
    fn reload_file(&self) {
        let Some(file) = &self.config.strategies else { return };
        match read(file, self.config.probability) {
            Ok(strategies) => {
                let mut current = self.strategies.lock();
                if *current != strategies {
                    for warning in &strategies.warnings {
                        tracing::warn!("sampling.strategies: {warning}");
                    }
                    tracing::info!("sampling.strategies: reloaded");
                    *current = strategies;
                }
            }
            Err(error) => tracing::warn!("{error}: keeping the previous strategies"),
        }
    }
}

/// The next event of a subscription. Never completes if there is no subscription.
async fn next_event(live: &mut Option<Live>) -> Option<LiveEvent> {
    match live {
        Some(live) => live.next().await,
        None => std::future::pending().await,
    }
}

/// The spans that arrived during a step, and the number that the subscription missed.
#[derive(Debug, Default)]
struct Step {
    roots: Roots,
    /// All spans that were counted, whether roots or not.
    spans: u64,
    missed: u64,
}

impl Step {
    /// The factor that corrects the counts for missed spans, assuming that those have the same share of root spans.
    fn scale(&self) -> f64 {
        if self.spans == 0 { 1.0 } else { (self.spans + self.missed) as f64 / self.spans as f64 }
    }

    /// Counts a batch of rows of the table `spans`.
    fn count(&mut self, batch: &RecordBatch) {
        self.spans += batch.num_rows() as u64;
        let text = |name: &str| batch.column_by_name(name).and_then(|column| column.as_string_opt::<i32>());
        let (Some(parent), Some(service), Some(name), Some(probability)) = (
            text("parent_span_id"),
            text("service"),
            text("name"),
            batch.column_by_name("sampling_probability").and_then(|column| column.as_primitive_opt::<Float64Type>()),
        ) else {
            return;
        };
        for row in (0..batch.num_rows()).filter(|row| parent.value(*row).is_empty()) {
            let reported_probability = probability.is_valid(row).then(|| probability.value(row).to_bits());
            let key = (service.value(row).to_owned(), name.value(row).to_owned(), reported_probability);
            *self.roots.entry(key).or_default() += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sampling::SamplingConfig;
    use crate::sampling::adaptive::Goal;
    use crate::sampling::strategy::Pick;
    use metlog_model::span::{SpanRows, Value};

    fn spans(roots: usize, probability: Option<f64>) -> RecordBatch {
        let mut rows = SpanRows::default();
        rows.resource("otlp").attribute("service.name", Value::Str("shop"));
        for nth in 0..roots {
            let mut row = rows.begin();
            row.trace_id([1; 16]).span_id([nth as u8 + 1; 8]).name("GET /");
            if let Some(probability) = probability {
                row.sampling_probability(probability);
            }
            row.commit(0).unwrap();
            let mut child = rows.begin();
            child.trace_id([1; 16]).span_id([200; 8]).parent_span_id([7; 8]).name("child");
            child.commit(0).unwrap();
        }
        rows.finish().unwrap()
    }

    #[test]
    fn root_spans_move_a_probability_and_a_restart_keeps_it() {
        let folder = tempfile::tempdir().unwrap();
        let goal = Goal { target_per_second: 1.0, initial_probability: 0.5, ..Goal::default() };
        let config = SamplingConfig { adaptive: Some(goal), ..SamplingConfig::default() };
        let sampling = Sampling::open(&config, folder.path()).unwrap();
        let probability = |sampling: &Sampling| sampling.strategy("shop").operations.unwrap().listed;
        assert_eq!(probability(&sampling), []);
        for _ in 0..20 {
            let mut step = Step::default();
            step.count(&spans(10, Some(0.1)));
            // As many spans were missed as were counted.
            step.missed = 20;
            sampling.end_step(step);
        }
        // 20 roots at 0.1 in 10 s are 20 traces per second.
        let (name, adapted) = probability(&sampling)[0].clone();
        assert_eq!((name.as_str(), (adapted * 1_000.0).round()), ("GET /", 50.0));
        let again = Sampling::open(&config, folder.path()).unwrap();
        assert_eq!(probability(&again), [(name, adapted)]);
        std::fs::write(folder.path().join(crate::sampling::current::STATE_FILE), "{").unwrap();
        assert_eq!(probability(&Sampling::open(&config, folder.path()).unwrap()), []);
    }

    #[test]
    fn a_file_is_read_again_and_a_bad_one_changes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("strategies.json");
        let strategies = |probability: &str| {
            format!(r#"{{"service_strategies":[{{"service":"a","type":"probabilistic","param":{probability}}}]}}"#)
        };
        std::fs::write(&file, strategies("0.5")).unwrap();
        let config = SamplingConfig { strategies: Some(file.clone()), ..SamplingConfig::default() };
        let sampling = Sampling::open(&config, folder.path()).unwrap();
        assert_eq!(sampling.strategy("a").pick, Pick::Probability(0.5));
        assert_eq!(sampling.strategy("b").pick, Pick::Probability(1.0));
        for (text, expected) in
            [(strategies("0.25"), 0.25), (strategies("7"), 0.25), ("{".into(), 0.25), (strategies("0"), 0.0)]
        {
            std::fs::write(&file, &text).unwrap();
            sampling.end_step(Step::default());
            assert_eq!(sampling.strategy("a").pick, Pick::Probability(expected), "{text}");
        }
        std::fs::remove_file(&file).unwrap();
        assert!(Sampling::open(&config, folder.path()).unwrap_err().contains("strategies.json"));
    }
}
