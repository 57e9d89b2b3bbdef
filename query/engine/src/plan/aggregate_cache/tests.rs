//! Tests the aggregate cache with sliding time ranges. Results must equal those of an engine without the cache, while
//! few rows are read.
use crate::plan::statistics::{Scanned, scanned};
use crate::scan::store::cache::ObjectCache;
use crate::{Config, Engine};
use arrow::array::{AsArray, RecordBatch};
use arrow::compute::concat_batches;
use arrow::datatypes::Int64Type;
use metlog_model::object_path::ObjectPath;
use metlog_model::rows::MessageRows;
use metlog_model::table::Table;
use metlog_model::time::{Hour, SECOND};
use metlog_model::wire::message::Message;
use metlog_runtime::budget::Budget;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutPayload};
use parquet::arrow::ArrowWriter;
use parquet::file::properties::WriterProperties;
use std::ops::Range;
use std::sync::Arc;

const HOUR: Hour = Hour(492_389);
const BY_LOGGER: &str = "select logger, count(*) as n from messages where RANGE group by 1 order by 1";
const FLAGGED: &str = "select is_in, count(*) as n from (select RANGE as is_in from messages) group by 1 order by 1";

struct Fixture {
    store: Arc<InMemory>,
    cached: Engine,
    /// Holds the same rows as `store` in as few objects as possible, since `plain` reads every object for each query.
    plain_store: Arc<InMemory>,
    plain: Engine,
}

impl Fixture {
    fn new() -> Fixture {
        let engine = |config, store: &Arc<InMemory>| Engine::new(config, store.clone(), Path::default(), None).unwrap();
        let store = Arc::new(InMemory::new());
        let plain_store = Arc::new(InMemory::new());
        let cached = engine(Config::default(), &store);
        let plain = engine(Config { cache_bytes: 0, ..Config::default() }, &plain_store);
        Fixture { store, cached, plain_store, plain }
    }

    /// Replaces the cached engine with a new one that uses the server's `cache`, as a new worker does.
    fn start_worker(&mut self, cache: &Arc<ObjectCache>) {
        let engine = Engine::new(Config::default(), self.store.clone(), Path::default(), None).unwrap();
        self.cached = engine.with_cache(Arc::clone(cache) as _);
    }

    async fn put(&self, seconds: Range<i64>, payload_bytes: usize) {
        Fixture::put_into(&[&self.store, &self.plain_store], seconds, payload_bytes).await;
    }

    /// Stores an object with a message for each of these seconds of the hour. Each message was received 100 s later.
    async fn put_into(stores: &[&InMemory], seconds: Range<i64>, payload_bytes: usize) {
        let mut rows = MessageRows::default();
        for second in seconds.clone() {
            let timestamp = HOUR.start() + second * SECOND;
            let message = Message {
                timestamp,
                logger: format!("l{}", second % 3),
                payload: format!("{second:0payload_bytes$}"),
                fields: vec![("status".into(), (second % 5).to_string())],
                ..Message::default()
            };
            rows.push_message(&message, timestamp + 100 * SECOND);
        }
        let batch = rows.finish().unwrap();
        let layout = WriterProperties::builder().set_max_row_group_row_count(Some(100)).build();
        let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), Some(layout)).unwrap();
        writer.write(&batch).unwrap();
        let segment = seconds.start.unsigned_abs();
        let path = ObjectPath { table: Table::Messages, partition: HOUR.into(), listener: "a".into(), segment };
        let bytes = PutPayload::from(writer.into_inner().unwrap());
        for store in stores {
            store.put(&Path::from(path.key()), bytes.clone()).await.unwrap();
        }
    }

    /// Runs a query over some seconds of the hour on both engines, and checks that the results are equal. Returns what
    /// the cached engine read.
    async fn ask(&self, sql: &str, seconds: Range<i64>) -> Scanned {
        let time = |second: i64| format!("to_timestamp_micros({})", HOUR.start() + second * SECOND);
        let range = format!("timestamp >= {} and timestamp < {}", time(seconds.start), time(seconds.end));
        let sql = sql.replace("RANGE", &range);
        let run = async |engine: &Engine| -> (RecordBatch, Scanned) {
            let rows = engine.query(&sql).await.unwrap();
            let plan = rows.plan();
            let schema = rows.schema();
            (concat_batches(&schema, &rows.collect().await.unwrap()).unwrap(), scanned(&plan))
        };
        let (rows, read) = run(&self.cached).await;
        assert_eq!(rows, run(&self.plain).await.0, "{sql}");
        read
    }
}

/// Forty objects of ten seconds each.
async fn small_objects() -> Fixture {
    let fixture = Fixture::new();
    for start in (0..400).step_by(10) {
        Fixture::put_into(&[&fixture.store], start..start + 10, 1).await;
    }
    Fixture::put_into(&[&fixture.plain_store], 0..400, 1).await;
    fixture
}

#[tokio::test]
async fn a_sliding_range_reads_only_the_objects_at_its_ends() {
    let fixture = small_objects().await;
    assert_eq!(fixture.ask(BY_LOGGER, 21..500).await.objects_cached, 0);
    // The first query only learned where in its first chunk the range begins.
    fixture.ask(BY_LOGGER, 22..501).await;
    let read = fixture.ask(BY_LOGGER, 23..502).await;
    assert_eq!((read.objects - read.objects_cached, read.rows), (1, 7), "seconds 23 to 29");
    assert_eq!(fixture.ask(BY_LOGGER, 23..503).await.rows, 0, "the end cuts no object");
    let mut objects = 0;
    for start in (33..233).step_by(10) {
        let read = fixture.ask(BY_LOGGER, start..600).await;
        objects += read.objects - read.objects_cached;
    }
    assert!(objects <= 20 * 4, "20 steps read {objects} objects");
}

#[tokio::test]
async fn a_comparison_with_the_time_matters_only_to_the_objects_that_it_cuts() {
    let fixture = small_objects().await;
    assert_eq!(fixture.ask(FLAGGED, -9..500).await.objects_cached, 0);
    assert_eq!(fixture.ask(FLAGGED, -8..501).await.rows, 0, "true for all rows");
    let read = fixture.ask(FLAGGED, -7..395).await;
    assert!((1..40).contains(&read.objects_cached), "{read:?}");
    assert_eq!(fixture.ask(FLAGGED, 600..700).await.objects_cached, 0);
    assert_eq!(fixture.ask(FLAGGED, 601..701).await.rows, 0, "false for all rows");
}

#[tokio::test]
async fn a_new_worker_reads_only_what_no_other_has_read() {
    let mut fixture = small_objects().await;
    let cache = Arc::new(ObjectCache::in_memory(1 << 20, Budget::default()));
    let mut in_new_worker = async |sql: &str, seconds: Range<i64>| {
        fixture.start_worker(&cache);
        fixture.ask(sql, seconds).await
    };
    assert_eq!(in_new_worker(BY_LOGGER, -9..500).await.rows, 400);
    let read = in_new_worker(BY_LOGGER, -5..505).await;
    assert_eq!((read.rows, read.objects_cached), (0, 40));
    let read = in_new_worker(BY_LOGGER, 5..505).await;
    assert!((1..40).contains(&read.objects_cached), "the first chunk is read again: {read:?}");

    fixture.put(500..507, 1).await;
    fixture.start_worker(&cache);
    let read = fixture.ask(BY_LOGGER, 5..600).await;
    assert_eq!(read.rows, 7 + 10, "the new object, and the one with which it forms a block");
}

/// Each query runs in a new worker, so that all cached states are copies.
#[tokio::test]
async fn shared_states_serve_only_the_same_computation_and_times() {
    let mut fixture = small_objects().await;
    let cache = Arc::new(ObjectCache::in_memory(1 << 20, Budget::default()));
    for sql in [
        BY_LOGGER,
        FLAGGED,
        "select count(*) as n from messages where RANGE and fields['status'] = '1'",
        "select count(*) as n from messages where RANGE and fields['status'] in ('1', '2', '3', '4', '5')",
        "select count(*) as n from messages where RANGE and fields['status'] in ('1', '2', '3', '6', '5')",
        "select case logger when 'l0' then 0 when 'l1' then 1 when 'l3' then 3 when 'l4' then 4 else 2 end as place, \
         count(*) as n from messages where RANGE group by 1 order by 1",
        "select min(payload) as p from messages where RANGE and payload ~ '^2'",
        "select max(payload) as p from messages where RANGE and payload ~ '^2'",
        "select max(payload) as p from messages where RANGE and payload ~ '^1'",
    ] {
        for range in [9..391, 11..389, -9..500] {
            fixture.start_worker(&cache);
            fixture.ask(sql, range).await;
        }
        fixture.start_worker(&cache);
        assert_eq!(fixture.ask(sql, -2..402).await.rows, 0, "{sql}");
    }
}

#[tokio::test]
async fn a_single_large_object_is_read_once() {
    let fixture = Fixture::new();
    fixture.put(1_000..2_000, 400).await;
    assert_eq!(fixture.ask(BY_LOGGER, 5..3_000).await.rows, 1_000);
    assert_eq!(fixture.ask(BY_LOGGER, 10..3_005).await.rows, 0);
    assert!(fixture.ask(BY_LOGGER, 1_001..3_010).await.rows >= 999);
}

/// The object has six pieces of 4 MiB, with six or seven row groups of 100 rows each.
#[tokio::test]
async fn a_range_that_begins_within_a_large_object_reads_only_that_piece_again() {
    let fixture = Fixture::new();
    fixture.put(0..3_500, 6_400).await;
    let first = fixture.ask(BY_LOGGER, 850..3_590).await;
    assert!(first.objects == 1 && first.rows >= 2_650, "{first:?}");
    fixture.ask(BY_LOGGER, 851..3_591).await;
    for start in [852, 1_500, 2_750] {
        let read = fixture.ask(BY_LOGGER, start..3_595).await;
        assert!(read.objects == 1 && (1..=700).contains(&read.rows), "from {start}: {read:?}");
    }
    fixture.ask(BY_LOGGER, 10..1_999).await;
}

#[tokio::test]
async fn results_are_exact_wherever_the_range_cuts() {
    let fixture = small_objects().await;
    let ranges = [1..500, 9..391, 10..390, 11..389, 1..399, 1..400, 95..96, 450..500, 9..391, 1..500];
    for sql in [
        BY_LOGGER,
        "select count(*) as n, sum(length(payload)) as size from messages where RANGE and logger = 'l1'",
        "select fields['status'] as s, max(payload) as p from messages where RANGE and severity < 7 \
         group by 1 order by 1",
        "select count(*) as n from (select received_at as timestamp, logger from messages) \
         where RANGE and logger != 'l1'",
        "select count(*) filter (where RANGE) as n from messages",
        "select count(*) as n from messages where (RANGE) or logger = 'l1'",
        "select count(*) as n from messages where not (RANGE) and logger != 'l1'",
        FLAGGED,
        "select sum(n) as n from (select case when RANGE then 1 else 1000 end as n from messages)",
        "select sum(n) as n from (select case when RANGE then 1 else 1000 end as n \
         from (select received_at as timestamp from messages))",
    ] {
        for range in ranges.clone() {
            fixture.ask(sql, range).await;
        }
    }
}

#[tokio::test]
async fn a_plan_is_optimised_once_for_all_ranges_and_sees_new_objects() {
    let fixture = small_objects().await;
    let time = |second: i64| chrono::DateTime::from_timestamp_micros(HOUR.start() + second * SECOND).unwrap();
    let count = async |sql: &str, seconds: Range<i64>| {
        let [start, end] = [seconds.start, seconds.end].map(|second| time(second).format("%FT%TZ"));
        let sql = sql.replace("RANGE", &format!("timestamp >= '{start}' and timestamp < timestamp '{end}'"));
        let rows = fixture.cached.query(&sql).await.unwrap().collect().await.unwrap();
        rows[0].column(0).as_primitive::<Int64Type>().value(0)
    };
    let plain = "select count(*) from messages where RANGE";
    let nested = "select count(*) from messages where logger in (select logger from messages where RANGE)";
    assert_eq!([count(plain, 5..25).await, count(plain, 390..999).await, count(plain, 9..9).await], [20, 10, 0]);
    assert_eq!([count(nested, 0..1).await, count(nested, 1..3).await], [134, 266]);
    fixture.put(500..507, 1).await;
    assert_eq!(count(plain, 390..999).await, 17);
    assert_eq!(fixture.cached.plans.misses(), 2);
    assert_eq!(count("select count(*) from messages where RANGE and now() > timestamp '2001-01-01'", 0..4).await, 4);
    assert_eq!(fixture.cached.plans.misses(), 2, "the time of a query is not kept");
    let either = "select count(*) from messages where (RANGE) or payload = '500'";
    let flagged = "select count(*) filter (where is_in) from (select RANGE as is_in from messages)";
    let longer = "select count(*) from messages where RANGE + interval '3 seconds'";
    for (sql, expected) in [(either, [21, 5]), (flagged, [20, 4]), (longer, [23, 7])] {
        assert_eq!([count(sql, 5..25).await, count(sql, 8..12).await], expected, "{sql}");
    }
    assert_eq!(fixture.cached.plans.misses(), 4, "the longer range has the plan of the plain one");
}
