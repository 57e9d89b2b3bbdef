//! Tests that a flipped bit gives either the correct rows or an error that names the object, and that no cache returns
//! damaged or erased rows.
use super::fake_store::{Behavior, FakeStore};
use super::merged::{compact, keys, store_segment, warehouse};
use super::rollups::{Matching, rows};
use super::store_outage::lenient;
use super::*;
use crate::scan::store::cache::ObjectCache;
use crate::trace::tests::{rows::batch, span};
use crate::trace::{Span, TraceId};
use crate::{Condition, ErrorKind};
use bytes::Bytes;
use metlog_compactor::{Compactor, Settings};
use metlog_runtime::budget::Budget;
use metlog_store::LISTING_REUSE_TIME;
use metlog_store::checksum::{Integrity, check_parquet, without_checksums};
use object_store::local::LocalFileSystem;
use parquet::file::metadata::ParquetMetaDataReader;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

async fn get(store: &dyn ObjectStore, key: &str) -> Bytes {
    store.get(&key.into()).await.unwrap().bytes().await.unwrap()
}

async fn put_bytes(store: &dyn ObjectStore, key: &str, bytes: &[u8]) {
    store.put(&key.into(), bytes.to_vec().into()).await.unwrap();
}

fn flipped(object: &[u8], at: usize) -> Vec<u8> {
    let mut object = object.to_vec();
    object[at] ^= 1 << (at % 8);
    object
}

async fn first_with_rows(store: &FakeStore, directory: &str) -> (String, Bytes) {
    for key in keys(store, directory).await {
        let object = get(&*store.inner, &key).await;
        if ParquetMetaDataReader::new().parse_and_finish(&object).unwrap().file_metadata().num_rows() > 0 {
            return (key, object);
        }
    }
    panic!("{directory} has no rows");
}

/// What must happen to a query that reads a damaged object.
#[derive(Clone, Copy, PartialEq)]
enum ExpectedOutcome {
    NamesIt,
    ReadsOthers,
}

/// Flips a bit in the first object with rows below `directory`, and checks the outcome of `sql`. The bit is in turn in
/// a page header, in pages, in the table of checksums, in that table's mark, in the footer, and in the footer's length.
async fn damage(store: &Arc<FakeStore>, directory: &str, sql: &str, outcome: ExpectedOutcome) {
    let engine = || store.engine(Config::default(), None);
    let (key, intact) = first_with_rows(store, directory).await;
    assert_eq!(check_parquet(&intact), Ok(Integrity::Verified), "{key}");
    store.reading_of.lock().insert(key.clone(), Behavior::Slow);
    let started = tokio::time::Instant::now();
    let expected = rows(&engine(), sql).await;
    assert!(started.elapsed() >= Behavior::DELAY, "{sql} does not read {key}");
    store.reading_of.lock().clear();
    assert!(expected.as_ref().is_ok_and(|rows| !rows.is_empty()), "{sql}: {expected:?}");
    let size = intact.len();
    let footer = size - 8 - u32::from_le_bytes(intact[size - 8..size - 4].try_into().unwrap()) as usize;
    for at in [5, footer / 3, footer - 30, footer - 3, (footer + size) / 2, size - 8] {
        put_bytes(&*store.inner, &key, &flipped(&intact, at)).await;
        let found = rows(&engine(), sql).await;
        if outcome == ExpectedOutcome::ReadsOthers {
            assert_eq!(found, expected, "byte {at} of {key}");
            continue;
        }
        let error = found.expect_err(&key);
        assert!(error.kind == ErrorKind::Storage && error.message.contains(&format!("{key} is damaged")), "{error}");
    }
    let (_, partial) = lenient(&engine(), sql).await.unwrap();
    assert_eq!(
        partial.map(|reason| reason.contains(&key)),
        (outcome == ExpectedOutcome::NamesIt).then_some(true),
        "{key}"
    );
    put_bytes(&*store.inner, &key, &intact).await;
}

#[tokio::test(start_paused = true)] // so that only reading the object takes time
async fn a_flipped_bit_in_any_kind_of_object_changes_no_value() {
    const MESSAGES: &str = "select payload from messages where hour = 0";
    let store = super::daily::filled(1, &[Table::Messages, Table::Metrics]).await;
    let start = HOUR.start().unsigned_abs() * 1_000;
    let of_trace = |id: u64| Span { trace_id: TraceId(u128::from(id / 8)), ..span(id, 0, start, start + id) };
    let spans: Vec<Span> = (8..2_056).map(of_trace).collect();
    store_segment(&store, "c", 1, vec![(Table::Spans, batch(&spans))]).await;
    let trace = format!("select span_id from spans where trace_id = '{}'", TraceId(3));
    let summaries = "select count(*), sum(spans) from trace_summaries";
    damage(&store, "messages", MESSAGES, ExpectedOutcome::NamesIt).await;
    damage(&store, "spans", &trace, ExpectedOutcome::NamesIt).await;
    damage(&store, "trace_index", &trace, ExpectedOutcome::ReadsOthers).await;
    damage(&store, "trace_summaries", summaries, ExpectedOutcome::ReadsOthers).await;

    compact(&store, 0, None).await;
    for key in keys(&store, "merged").await.iter().filter(|key| !key.contains("_search/")) {
        assert_eq!(check_parquet(&get(&*store.inner, key).await), Ok(Integrity::Verified), "{key}");
    }
    damage(&store, "merged/messages", MESSAGES, ExpectedOutcome::NamesIt).await;
    for (directory, sql) in [
        ("merged/trace_summaries", summaries),
        ("merged/metric_hours", "select name, sum(count) from metrics where hour = 0 group by 1"),
        (
            "merged/metric_series",
            "select distinct name from metric_series \
             where timestamp >= '2026-03-04T00:00:00Z' and timestamp < '2026-03-04T01:00:00Z'",
        ),
    ] {
        damage(&store, directory, sql, ExpectedOutcome::ReadsOthers).await;
    }
    let daily = keys(&store, "merged/messages").await.into_iter().find(|key| key.contains(".daily-")).unwrap();
    let intact = get(&*store.inner, &daily).await;
    put_bytes(&*store.inner, &daily, &flipped(&intact, 5)).await;
    let count = "select count(distinct payload) as n from messages";
    check(ask(&store.engine(Config::default(), None), count).await, json!([{"n": 15}]));

    compact(&store, 8, Some(Duration::ZERO)).await;
    assert!(keys(&store, "messages").await[0].contains("metlog.merged"));
    damage(&store, "messages", MESSAGES, ExpectedOutcome::NamesIt).await;
}

const PAYLOADS: &str = "select count(payload) as n, max(length(payload)) as longest from messages";

/// Returns a store with one object that is too large to be fetched whole, and the object's key. The object consists
/// almost entirely of payloads.
async fn large() -> (Arc<FakeStore>, String) {
    let mut random = StdRng::seed_from_u64(1);
    let text = |_| String::from_iter((0..64).map(|_| format!("{:032x}", random.random::<u128>())));
    let mut builder = MessageRows::default();
    for payload in (0..1_500).map(text) {
        builder.push_message(&Message { timestamp: HOUR.start(), payload, ..Message::default() }, 0);
    }
    let store = FakeStore::new(Arc::default());
    store_segment(&store, "b", 1, vec![(Table::Messages, builder.finish().unwrap())]).await;
    let key = keys(&store, "messages").await.remove(0);
    assert!(get(&*store.inner, &key).await.len() > 1 << 20);
    (store, key)
}

#[tokio::test]
async fn ranges_are_checked_in_a_store_and_in_a_directory() {
    let (store, key) = large().await;
    let intact = get(&*store.inner, &key).await;
    let directory = tempfile::tempdir().unwrap();
    let files: Arc<dyn ObjectStore> = Arc::new(LocalFileSystem::new_with_prefix(&directory).unwrap());
    for objects in [Arc::clone(&store.inner) as _, Arc::clone(&files)] {
        let engine = Engine::new(Config::default(), Arc::clone(&objects), Path::default(), None).unwrap();
        let engine =
            if Arc::ptr_eq(&objects, &files) { engine.with_directory(directory.path().into()) } else { engine };
        for at in (1..8).map(|eighth| eighth * intact.len() / 8) {
            put_bytes(&*objects, &key, &flipped(&intact, at)).await;
            let error = ask(&engine, PAYLOADS).await.unwrap_err();
            assert!(error.message.contains(&format!("{key} is damaged: bytes {}", at - at % 8_192)), "{error}");
        }
        put_bytes(&*objects, &key, &intact).await;
        check(ask(&engine, PAYLOADS).await, json!([{"n": 1_500, "longest": 2_048}]));
    }
}

#[tokio::test]
async fn damage_near_the_footer_costs_only_the_ranges_that_have_it() {
    let (store, key) = large().await;
    let intact = get(&*store.inner, &key).await;
    put_bytes(&*store.inner, &key, &flipped(&intact, intact.len() - (64 << 10))).await;
    let engine = store.engine(Config::default(), None);
    check(ask(&engine, "select count(*) as n from messages").await, json!([{"n": 1_500}]));
    assert!(ask(&engine, PAYLOADS).await.unwrap_err().message.contains("is damaged"));
}

#[tokio::test]
async fn checksums_cost_no_request_and_damage_enters_no_cache() {
    let (store, key) = large().await;
    let intact = get(&*store.inner, &key).await;
    let mut reads = Vec::new();
    for object in [&intact[..], &without_checksums(&intact)] {
        put_bytes(&*store.inner, &key, object).await;
        let engine = store.engine(Config { cache_bytes: 0, ..Config::default() }, None);
        for _ in 0..2 {
            check(ask(&engine, PAYLOADS).await, json!([{"n": 1_500, "longest": 2_048}]));
            reads.push(store.requests().1);
        }
    }
    assert_eq!(reads, [2, 1, 2, 1]);

    let cache = Arc::new(ObjectCache::in_memory(64 << 20, Budget::default()));
    put_bytes(&*store.inner, &key, &flipped(&intact, intact.len() / 2)).await;
    let engine = store.engine(Config::default(), None).with_cache(Arc::clone(&cache) as _);
    assert!(ask(&engine, PAYLOADS).await.is_err());
    assert!(cache.memory_bytes() < 200_000, "only the tail is intact");
}

/// Scenario: a server has cached daily objects, each of which duplicates a day's small objects, and rows are erased
/// from them. Then the server's listings expire, or listing fails.
/// Guarantees: the server returns none of the erased rows.
#[tokio::test(start_paused = true)]
async fn erased_rows_leave_every_cache() {
    const ERASED: &str = "select count(payload) as n from messages where payload like 'x%'";
    for listing in [Behavior::Fine, Behavior::Failing] {
        let store = super::daily::filled(2, &[Table::Messages]).await;
        compact(&store, 0, None).await;
        let cache = Arc::new(ObjectCache::in_memory(64 << 20, Budget::default()));
        let engine = store.engine(Config::default(), Some(FakeHot::new(1, Vec::new()))).with_cache(cache);
        check(ask(&engine, ERASED).await, json!([{"n": 28}]));
        let erased = Matching(Condition::new(Table::Messages, "payload = 'x'").unwrap());
        Compactor::new(warehouse(&store), Settings::default()).erase(Table::Messages, &erased).await.unwrap();
        tokio::time::sleep(LISTING_REUSE_TIME).await;
        *store.listing.lock() = listing;
        let (rows, partial) = lenient(&engine, ERASED).await.unwrap();
        assert_eq!((rows, partial.is_some()), (json!([{"n": 0}]), listing == Behavior::Failing));
    }
}
