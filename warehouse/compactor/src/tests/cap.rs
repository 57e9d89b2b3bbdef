//! Tests of the size cap, and of a dry run's prediction of what the cap deletes.
use super::*;
use crate::{CapObstacle, CapOutcome, Retention};
use metlog_model::object_path::ObjectPath;
use metlog_model::time::HOUR;
use metlog_test_libraries::random_cases;
use proptest::prelude::*;
use rand::SeedableRng;
use rand::distr::{Alphanumeric, SampleString};
use rand::rngs::SmallRng;
use std::time::Duration;

/// The age of rows from a clock that is 400 days ahead, in hours.
const AHEAD: i64 = -400 * 24;

fn capped(bytes: u64) -> Settings {
    Settings { max_bytes: Some(bytes), ..Settings::default() }
}

impl Warehouse {
    /// Returns incompressible text that begins with `age`, by which a test can tell which rows have survived.
    fn noise(&self, age: i64, bytes: usize) -> String {
        let mut random = SmallRng::seed_from_u64(self.segment.get() ^ (age.unsigned_abs() << 16));
        format!("{age} {}", Alphanumeric.sample_string(&mut random, bytes))
    }

    /// Builds one row of about `bytes` bytes for each age in hours.
    fn rows(&self, table: Table, ages: impl IntoIterator<Item = i64>, bytes: usize) -> RecordBatch {
        let row = |age| match table {
            Table::Spans => {
                let trace = u128::from(self.segment.get()) << 64 | u128::from(age as u64) | 1 << 127;
                spans(self.hours_ago(age), &[(trace, &self.noise(age, bytes.min(200)))])
            }
            _ => messages(&[(self.hours_ago(age), "app", self.noise(age, bytes))]),
        };
        let rows: Vec<RecordBatch> = ages.into_iter().map(row).collect();
        concat_batches(&rows[0].schema(), &rows).unwrap()
    }

    async fn store_aged(&self, table: Table, ages: impl IntoIterator<Item = i64>, bytes: usize) {
        self.store_rows(table, self.rows(table, ages, bytes)).await;
    }

    /// Stores messages directly in the unknown partition. The sink would do that only for a segment that also has 64
    /// other hours.
    pub(super) async fn store_unpartitioned(&self, rows: &RecordBatch) {
        self.segment.set(self.segment.get() + 1);
        let listener = "import".to_owned();
        let segment = self.segment.get();
        let path = ObjectPath { table: Table::Messages, partition: Partition::Unknown, listener, segment };
        let mut writer = parquet::arrow::ArrowWriter::try_new(Vec::new(), rows.schema(), None).unwrap();
        writer.write(rows).unwrap();
        self.store.objects.put(&self.store.path(&path.key()), writer.into_inner().unwrap().into()).await.unwrap();
    }

    /// Returns the sorted ages of all stored messages and spans.
    async fn ages(&self) -> Vec<i64> {
        let texts = [self.glob("messages", "payload").await, self.glob("spans", "name").await].concat();
        let mut ages: Vec<i64> = texts.iter().map(|text| text.split_once(' ').unwrap().0.parse().unwrap()).collect();
        ages.sort_unstable();
        ages
    }

    /// Returns the bytes in the store, without the catalog, the history and the objects whose key contains one of
    /// `except`.
    pub(super) async fn bytes_except(&self, except: &[String]) -> u64 {
        let listed: Vec<_> = self.store.objects.list(None).try_collect().await.unwrap();
        let counts = |key: &str| {
            !key.contains("catalog/") && !key.contains("history/") && !except.iter().any(|part| key.contains(part))
        };
        listed.iter().filter(|meta| counts(meta.location.as_ref())).map(|meta| meta.size).sum()
    }

    async fn duplicate(&self) -> Warehouse {
        let duplicate = Warehouse { started: self.started, ..Warehouse::remote_by(self.clock) };
        for key in self.keys("").await {
            let bytes = self.store.objects.get(&self.store.path(&key)).await.unwrap().bytes().await.unwrap();
            duplicate.store.objects.put(&duplicate.store.path(&key), bytes.into()).await.unwrap();
        }
        duplicate
    }

    /// Runs a pass on a clock that stands still.
    async fn pass(&self, mode: Mode, settings: &Settings) -> (Report, CapOutcome) {
        let now = self.started;
        let mut compactor = self.compactor(settings).with_clock(move || now);
        // These tests are about rows that stay in the unknown partition, and a dry run does not foresee moves.
        compactor.begins_moves = false;
        let report = compactor.run(mode).await.unwrap();
        assert!(report.errors.is_empty(), "{report:?}");
        (report, compactor.cap_outcome().clone())
    }

    /// Runs a dry run and then a complete pass, and checks that the pass does exactly what the dry run announced.
    async fn announced_pass(&self, settings: &Settings) -> (Report, CapOutcome) {
        let keys = self.keys("").await;
        let (dry, announced) = self.pass(Mode::DryRun, settings).await;
        assert_eq!(self.keys("").await, keys);
        let (report, outcome) = self.pass(Mode::Complete, settings).await;
        let counts = |it: &Report| [it.merged, it.written, it.replaced, it.expired, it.erased_rows];
        assert_eq!((counts(&dry), &announced), (counts(&report), &outcome), "{settings:?}");
        (report, outcome)
    }

    /// Returns a duplicate of this warehouse in which retention has deleted all hours before `first`.
    async fn keeping_from(&self, first: Hour) -> Warehouse {
        let keep = Duration::from_micros((self.started - first.start()).unsigned_abs());
        let rule = |table: Table| (table.name().to_owned(), Retention { default: Some(keep), ..Retention::default() });
        let duplicate = self.duplicate().await;
        duplicate
            .pass(Mode::Complete, &Settings { retention: Table::ALL.map(rule).into(), ..Settings::default() })
            .await;
        duplicate
    }
}

#[derive(Debug, Clone)]
enum Segment {
    Hour(Table, i64),
    Unpartitioned(Vec<i64>),
}

fn segments() -> impl Strategy<Value = Vec<(Segment, usize)>> {
    let age = prop_oneof![6 => 1..6_i64, 2 => 20..30_i64, 1 => Just(0), 1 => Just(AHEAD)];
    let table = prop_oneof![Just(Table::Messages), Just(Table::Spans)];
    let segment = prop_oneof![
        3 => (table, age).prop_map(|(table, age)| Segment::Hour(table, age)),
        1 => prop::collection::vec(1..50_i64, 1..8).prop_map(Segment::Unpartitioned),
    ];
    prop::collection::vec((segment, prop_oneof![Just(10_usize), Just(3_000), Just(30_000)]), 1..10)
}

async fn check_cap(segments: Vec<(Segment, usize)>, percent: u64) {
    let warehouse = Warehouse::remote();
    let now = Hour::of(warehouse.started);
    let directory = |age: i64| Partition::Hour(Hour(now.0 - age)).folder();
    // Collect key fragments that identify the objects with future rows, and the objects with rows of the current hour.
    let mut future = vec![directory(AHEAD)];
    let mut current = vec![directory(0)];
    warehouse.store_aged(Table::Messages, [3], 10).await;
    for (segment, bytes) in segments {
        match segment {
            Segment::Hour(table, age) => {
                warehouse.store_aged(table, [age], bytes).await;
                let index = format!("trace_index/web-0-{:012}", warehouse.segment.get());
                future.extend((age == AHEAD).then(|| index.clone()));
                current.extend((age == 0).then_some(index));
            }
            Segment::Unpartitioned(ages) => {
                warehouse.store_unpartitioned(&warehouse.rows(Table::Messages, ages, bytes)).await;
            }
        }
    }
    let before = warehouse.duplicate().await;
    let ages = warehouse.ages().await;
    let cap = warehouse.bytes_except(&future).await * percent / 100;
    let (report, outcome) = warehouse.announced_pass(&capped(cap)).await;

    let floor = outcome.deleted_before.unwrap_or(Hour(0));
    assert!(floor <= now);
    assert_eq!(warehouse.ages().await, Vec::from_iter(ages.into_iter().filter(|age| now.0 - age >= floor.0)));
    let has_room = before.keeping_from(now).await.bytes_except(&future).await <= cap;
    let uncounted = if has_room { future } else { [future, current].concat() };
    assert!(warehouse.bytes_except(&uncounted).await <= cap, "too little was deleted");
    if let Some(floor) = outcome.deleted_before {
        let with_one_more_hour = before.keeping_from(Hour(floor.0 - 1)).await;
        assert!(with_one_more_hour.bytes_except(&uncounted).await > cap, "too much was deleted");
    }
    let is_met = warehouse.bytes_except(&[]).await <= cap;
    assert_eq!((outcome.obstacle.is_none(), report.status.error.is_none()), (is_met, is_met), "{outcome:?}");
    assert_eq!(warehouse.pass(Mode::Background, &capped(cap)).await.1.deleted_before, None);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: random_cases(4, 24), max_shrink_iters: 0, ..ProptestConfig::default() })]

    #[test]
    fn pass_deletes_a_minimal_oldest_part_of_random_segments(segments in segments(), percent in 20..140_u64) {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(check_cap(segments, percent));
    }
}

#[tokio::test]
async fn objects_without_an_hour_are_measured_as_the_one_piece_that_their_rows_become() {
    let segments = [vec![3, 46, 28, 19], vec![17, 21, 24], vec![46, 5, 34, 24]];
    for percent in [99, 80] {
        check_cap(segments.clone().map(|ages| (Segment::Unpartitioned(ages), 3_000)).into(), percent).await;
    }
}

#[tokio::test]
async fn dry_run_foresees_future_rows_beside_spans_and_objects_without_an_hour() {
    let segments = vec![
        (Segment::Unpartitioned(vec![1, 30, 36, 46]), 10),
        (Segment::Unpartitioned(vec![4, 21, 40, 38]), 3_000),
        (Segment::Hour(Table::Spans, 3), 30_000),
        (Segment::Hour(Table::Messages, AHEAD), 3_000),
        (Segment::Hour(Table::Messages, 21), 30_000),
        (Segment::Hour(Table::Messages, 1), 3_000),
        (Segment::Hour(Table::Spans, 29), 10),
    ];
    check_cap(segments, 97).await;
}

#[tokio::test]
async fn old_import_loses_its_oldest_rows_and_their_index_entries() {
    for (warehouse, table) in Warehouse::both().into_iter().zip([Table::Messages, Table::Spans]) {
        warehouse.store_aged(table, 1..=3, 200).await;
        warehouse.store_aged(table, 100..400, 200).await;
        assert!(warehouse.keys(table.name()).await.iter().any(|key| key.contains("HIVE")));
        let before = warehouse.duplicate().await;
        let total = before.bytes_except(&[]).await;
        for cap in [total - 10_000, total / 2] {
            let floor = warehouse.announced_pass(&capped(cap)).await.1.deleted_before.unwrap();
            let oldest = Hour::of(warehouse.started).0 - floor.0;
            assert!(oldest >= 99, "recent rows were deleted");
            assert_eq!(warehouse.ages().await, Vec::from_iter((1..=3).chain(100..=oldest)));
            assert!(warehouse.bytes_except(&[]).await <= cap);
            assert!(before.keeping_from(Hour(floor.0 - 1)).await.bytes_except(&[]).await > cap);
            let indexed = warehouse.glob("trace_index", "trace_id").await;
            assert!(warehouse.glob("spans", "trace_id").await.iter().all(|trace| indexed.contains(trace)));
        }
        assert_eq!(warehouse.glob("trace_index", "trace_id").await, warehouse.glob("spans", "trace_id").await);
    }
}

#[tokio::test]
async fn history_stays_if_deleting_it_cannot_meet_the_cap() {
    let future = CapObstacle::FutureRows(vec![Table::Messages]);
    let cases = [(AHEAD, false, future.clone()), (AHEAD, true, future), (0, false, CapObstacle::CurrentHour)];
    for (age, is_unpartitioned, obstacle) in cases {
        let warehouse = Warehouse::remote();
        warehouse.store_aged(Table::Messages, [1, 2, 50], 10).await;
        if is_unpartitioned {
            let rows = [warehouse.rows(Table::Messages, [60], 10), warehouse.rows(Table::Messages, [age], 400_000)];
            warehouse.store_unpartitioned(&concat_batches(&rows[0].schema(), &rows).unwrap()).await;
        } else {
            warehouse.store_aged(Table::Messages, [age], 400_000).await;
        }
        let ages = warehouse.ages().await;
        let (report, outcome) = warehouse.announced_pass(&capped(200_000)).await;
        assert_eq!((outcome.deleted_before, outcome.obstacle), (None, Some(obstacle)));
        assert!(report.status.error.unwrap().contains("`warehouse.max_bytes` cannot be met"));
        assert_eq!(warehouse.ages().await, ages);
    }
}

#[tokio::test]
async fn unreadable_object_without_an_hour_costs_no_history() {
    let warehouse = Warehouse::remote();
    warehouse.store_aged(Table::Messages, [1, 2], 10).await;
    let key = format!("messages/{}/bad-000000000001.parquet", Partition::Unknown.folder());
    warehouse.store.objects.put(&warehouse.store.path(&key), vec![7; 400_000].into()).await.unwrap();
    let outcome = warehouse.announced_pass(&capped(200_000)).await.1;
    assert_eq!((outcome.deleted_before, outcome.obstacle), (None, Some(CapObstacle::Unreadable(key))));
}

#[tokio::test]
async fn data_that_is_already_leaving_goes_before_any_other() {
    let warehouse = Warehouse::remote();
    let keep = Retention { default: Some(Duration::from_secs(50 * 3_600)), ..Retention::default() };
    let retention = [("messages".to_owned(), keep)].into();
    let settings = Settings { replace_after: Some(Duration::from_secs(3_600)), retention, ..capped(260_000) };
    warehouse.store_aged(Table::Spans, [200], 10).await;
    // This first pass sweeps, so the next regular sweep is 12 hours away.
    warehouse.pass(Mode::Background, &settings).await;
    warehouse.store_unpartitioned(&warehouse.rows(Table::Messages, [100], 400_000)).await;
    for (age, bytes) in [(5, 100_000), (5, 100_000), (1, 10)] {
        warehouse.store_aged(Table::Messages, [age], bytes).await;
    }
    let (report, outcome) = warehouse.pass(Mode::Background, &settings).await;
    assert!(report.status.tables["messages"].bytes > 260_000, "the originals wait for their replacement");
    assert_eq!((outcome, warehouse.ages().await), (CapOutcome::default(), vec![1, 5, 5, 200]));
}

#[tokio::test]
async fn dry_run_announces_retention_replacing_and_the_cap_together() {
    let filled = Warehouse::remote();
    for age in [60, 60, 30, 30, 9, 9, 4, 4, 2, 2] {
        let rows = ["app", "debug"].map(|logger| (filled.hours_ago(age), logger, filled.noise(age, 20_000)));
        filled.store_rows(Table::Messages, messages(&rows)).await;
        filled.store_aged(Table::Spans, [age], 100).await;
    }
    filled.store_unpartitioned(&filled.rows(Table::Messages, [3, 20, 70], 10_000)).await;
    let hours = |count: i64| Duration::from_micros((count * HOUR).unsigned_abs());
    let keep = Retention { default: Some(hours(50)), rules: vec![crate::RetentionRule::of_logger("debug", hours(6))] };
    let mut floors = std::collections::BTreeSet::new();
    for replace_after in [None, Some(hours(1))] {
        for cap in [None, Some(550_000), Some(450_000), Some(350_000), Some(250_000)] {
            let retention = [("messages".to_owned(), keep.clone())].into();
            let settings = Settings { replace_after, retention, max_bytes: cap, ..Settings::default() };
            let (report, outcome) = filled.duplicate().await.announced_pass(&settings).await;
            // Retention alone deletes one hour, four rows of `debug`, and one of the unknown partition.
            assert!(report.expired >= 2 && report.erased_rows >= 5, "{report:?}");
            floors.insert(outcome.deleted_before);
        }
    }
    assert!(floors.len() >= 4, "{floors:?}");
}
