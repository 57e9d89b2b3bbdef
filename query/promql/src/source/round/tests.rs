//! Compares the rules of a round with single queries. `tests/prometheus/test_rounds.py` covers stored rows.
use super::*;
use crate::request::{Evaluation, Request};
use crate::respond::respond;
use crate::source::tests::{Listener, engine, samples, window};
use crate::timing::Timing;
use arrow::array::RecordBatch;
use metlog_engine::{Config, Engine};
use metlog_model::table::metrics::{MetricRows, Row};
use metlog_model::table::{RowBuilder, Table};
use proptest::prelude::*;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// Shortly before the end of an hour, so that rounds cross into the next.
const FIRST_ROUND: i64 = 1_000 * HOUR_MILLISECONDS - 90_000;
const RULES: [&str; 6] = ["a", "sum_over_time(a[1h])", "b{job='x'}", "b{job='none'}", "none", "rate(c[10m]) > 0"];

struct Worker {
    runtime: tokio::runtime::Runtime,
    listener: Arc<Listener>,
    engine: Engine,
    shared: Arc<Mutex<Shared>>,
    replica_label: Option<String>,
}

impl Worker {
    fn new(config: Config) -> Worker {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let listener = Arc::<Listener>::default();
        let engine = runtime.block_on(async { engine(Arc::clone(&listener), config) });
        Worker { runtime, listener, engine, shared: Arc::default(), replica_label: None }
    }

    fn receive(&self, rows: &[(&str, &str, i64, Option<f64>)]) {
        self.listener.batches.lock()[Table::Samples].push(samples(rows));
    }

    /// Returns the rule's table, whose schema has the notes.
    fn evaluate(&self, expression: &str, time: i64, reader: &Permissions, round: Option<u64>) -> RecordBatch {
        let _entered = self.runtime.enter();
        let deadline = Instant::now() + Duration::from_secs(600);
        let mut source = Source::new(self.engine.clone(), reader.clone(), deadline);
        source.settings.replica_label.clone_from(&self.replica_label);
        source.now = time;
        let rule = round.map(|round| Rule { expression: expression.into(), round });
        let source = source.sharing(Arc::clone(&self.shared), rule);
        let timing = Timing::instant(time).unwrap();
        let rule = Evaluation { expression: expression.to_owned(), timing, lookback: None, limit: None };
        respond(&Request::Rule(rule), &source, self.engine.config(), deadline).unwrap()
    }

    /// Asserts that each rule has the result of a single query. Returns how many snapshots the round took.
    fn compare(&self, rules: &[&str], time: i64, reader: &Permissions) -> usize {
        let mut snapshots = 0;
        for rule in rules {
            let expected = self.evaluate(rule, time, reader, None);
            self.listener.snapshots.store(0, Ordering::Relaxed);
            assert_eq!(self.evaluate(rule, time, reader, Some(time as u64)), expected, "{rule} at {time}");
            snapshots += self.listener.snapshots.load(Ordering::Relaxed);
        }
        snapshots
    }

    /// Runs [`RULES`] in consecutive rounds, and returns the snapshots of the last.
    fn rounds(&self, minutes: std::ops::Range<i64>) -> usize {
        let mut snapshots = 0;
        for minute in minutes {
            snapshots = self.compare(&RULES, at(minute), &Permissions::everything());
        }
        snapshots
    }
}

fn at(minute: i64) -> i64 {
    FIRST_ROUND + minute * MINUTE_MILLISECONDS
}

fn with_samples(config: Config) -> Worker {
    let worker = Worker::new(config);
    worker.receive(&["a", "b", "c"].map(|name| (name, "x", at(0), Some(1.0))));
    worker
}

#[test]
fn a_round_reads_once_whatever_the_hour() {
    let worker = with_samples(Config::default());
    assert!(worker.rounds(0..1) > 2 * RULES.len());
    for minute in 1..4 {
        assert_eq!(worker.rounds(minute..minute + 1), 1);
    }
}

#[test]
fn a_small_round_does_not_read_for_a_large_one() {
    let worker = with_samples(Config::default());
    worker.rounds(0..1);
    for second in [15_000, 30_000] {
        worker.compare(&["b + 1"], at(0) + second, &Permissions::everything());
    }
    assert!(worker.shared.lock().kept.is_empty());
    assert_eq!(worker.rounds(1..2), 1);
}

/// A recording rule that reads an earlier one's result runs in a new round, with the same time.
#[test]
fn a_new_round_sees_what_has_been_recorded_since_the_last() {
    let worker = with_samples(Config::default());
    worker.rounds(0..2);
    worker.receive(&[("none", "x", at(1), Some(3.0))]);
    let rows = |round| worker.evaluate("none", at(1), &Permissions::everything(), Some(round)).num_rows();
    assert_eq!([at(1) as u64, 1].map(rows), [0, 1]);
}

#[test]
fn a_metric_beyond_the_memory_is_read_alone_and_the_others_still_share() {
    let config = Config { memory_bytes: 8 << 20, ..Config::default() };
    let worker = with_samples(config);
    worker.receive(&Vec::from_iter((0..20_000).map(|nth| ("a", "x", at(-50) + nth, Some(1.0)))));
    worker.rounds(0..2);
    assert!(worker.shared.lock().kept.keys().all(|(.., name)| name != "a"));
    assert_eq!(worker.rounds(2..3), 1 + 2, "only the hour of `a` is read alone");
}

#[test]
fn statsd_metrics_are_found_as_soon_as_they_arrive() {
    let worker = with_samples(Config::default());
    let rules = [&RULES[..], &["old_pool", "shop_pool", "shop_other"]].concat();
    let compare = |minute| worker.compare(&rules, at(minute), &Permissions::everything());
    compare(0);
    compare(1);
    let mut rows = MetricRows::default();
    for (name, minute) in [("old.pool", -6 * 24 * 60), ("shop.pool", 1), ("b", 1)] {
        rows.push_row(&Row { value: Some(4.0), ..window(name, "gauge", "h", at(minute) / 1_000) });
    }
    worker.listener.batches.lock()[Table::Metrics].push(rows.finish().unwrap());
    compare(2);
    assert_eq!(worker.evaluate("old_pool", at(2), &Permissions::everything(), None).num_rows(), 1);
    assert!(worker.shared.lock().kept.keys().any(|(_, round, name)| *round == at(2) as u64 && name == "shop_other"));
}

/// A sample at any time of the last hours, but mostly near the rounds, and often exactly at the edge of a range.
fn sample() -> impl Strategy<Value = (&'static str, &'static str, i64, Option<f64>)> {
    let name = prop::sample::select(&["a", "a", "a", "b", "c", "c"][..]);
    let job = prop::sample::select(&["x", "y"][..]);
    let time = (prop_oneof![4 => -12_i64..8, 1 => -130_i64..70], -1_i64..2).prop_map(|(minute, ms)| at(minute) + ms);
    (name, job, time, prop::option::weighted(0.9, (0..9).prop_map(f64::from)))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(6))]

    /// Most samples arrive after rounds have read their time, and some repeat a time with another value.
    #[test]
    fn rounds_equal_single_queries_with_late_samples_and_for_each_reader(
        arrivals in prop::collection::vec(prop::collection::vec(sample(), 1..40), 4),
        has_replicas: bool,
    ) {
        let replica_label = has_replicas.then(|| "instance".to_owned());
        let worker = Worker { replica_label, ..Worker::new(Config::default()) };
        let further = [
            "timestamp(a offset 2m) + count_over_time(a[3m] offset -1m)",
            "a offset 1h or b{instance=~'x|z'}",
            "max_over_time(sum(c)[20m:1m])",
            "{__name__=~'b|c', job!='x'}",
            "absent(b{job='y'})",
        ];
        let readers = [Permissions::everything(), Permissions::reader("r", Some(vec!["y".into()]))];
        for (minute, rows) in (0..).zip(&arrivals) {
            worker.receive(rows);
            for reader in &readers {
                worker.compare(&[&RULES[..], &further].concat(), at(minute), reader);
            }
        }
    }
}
