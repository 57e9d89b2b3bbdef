//! Tests how objects are fetched: how many at a time, with how many requests, and what happens if an object is
//! unreadable.
use super::fake_store::{Behavior, FakeStore};
use super::store_outage::lenient;
use super::*;
use crate::scan::store::REQUESTS_MAX;
use crate::{ErrorKind, ObjectCache};
use metlog_runtime::budget::Budget;
use serde_json::json;

const COUNT: &str = "select count(payload) as n from messages";

fn without_aggregate_cache() -> Config {
    Config { cache_bytes: 0, ..Config::default() }
}

fn object(segment: u64) -> String {
    key(Table::Messages, HOUR, "b", segment)
}

/// Returns a store with `count` objects of one row each, all in one hour.
async fn small_objects(count: u64) -> Arc<FakeStore> {
    let store = FakeStore::new(Arc::default());
    for segment in 0..count {
        put(&*store.inner, &object(segment), &messages(HOUR, &["x"])).await;
    }
    store
}

/// Returns a store with one object of about 12 MiB, which has 30 row groups and 3,000 distinct payloads.
async fn large_object() -> Arc<FakeStore> {
    let payloads: Vec<String> = (0..3_000).map(|n| format!("{n:04}").repeat(350)).collect();
    let rows = messages(HOUR, &payloads.iter().map(String::as_str).collect::<Vec<_>>());
    let store = FakeStore::new(Arc::default());
    let layout = WriterProperties::builder().set_max_row_group_row_count(Some(100));
    put_as(&*store.inner, &object(1), &rows, layout.build()).await;
    store
}

#[tokio::test(start_paused = true)]
async fn fetches_many_small_objects_at_once_with_one_request_each() {
    let store = small_objects(300).await;
    *store.reading.lock() = Behavior::Slow;
    for (config, filter) in [(without_aggregate_cache(), "true"), (Config::default(), "payload = 'x' and pid = 7")] {
        let engine = store.engine(config, None);
        check(ask(&engine, &format!("{COUNT} where {filter}")).await, json!([{"n": 300}]));
        assert_eq!(store.requests().1, 300, "{filter}");
        let in_flight = store.most_in_flight();
        assert!((REQUESTS_MAX / 2..=REQUESTS_MAX).contains(&in_flight), "{filter}: {in_flight}");
    }
}

#[tokio::test(start_paused = true)]
async fn reads_ahead_only_as_far_as_memory_allows() {
    let store = small_objects(100).await;
    *store.reading.lock() = Behavior::Slow;
    let size = store.inner.head(&object(0).into()).await.unwrap().size as usize;
    // The read-ahead gets an eighth of the memory, which holds four objects. Each thread may open one more.
    let engine = store.engine(Config { memory_bytes: 32 * size, ..without_aggregate_cache() }, None);
    check(ask(&engine, COUNT).await, json!([{"n": 100}]));
    let threads = std::thread::available_parallelism().unwrap().get().max(2);
    assert!(store.most_in_flight() <= 4 + threads);
}

#[tokio::test(start_paused = true)]
async fn reads_pieces_of_a_large_object_at_once_and_each_row_once() {
    let store = large_object().await;
    *store.reading.lock() = Behavior::Slow;
    let engine = store.engine(without_aggregate_cache(), None);
    let sql = "select count(*) as n, count(distinct payload) as d, count(type) + count(logger) as c from messages";
    check(ask(&engine, sql).await, json!([{"n": 3_000, "d": 3_000, "c": 6_000}]));
    // One request for the footer, and one for all three columns of each row group.
    assert!(store.requests().1 <= 1 + 30);
    assert!(store.most_in_flight() >= 3);
    let one = format!("select count(*) as n from messages where fields['headers.path'] = '/{}'", "2999".repeat(350));
    check(ask(&engine, &one).await, json!([{"n": 1}]));
}

#[tokio::test]
async fn a_limit_opens_few_objects() {
    let store = small_objects(300).await;
    let engine = store.engine(Config::default(), None);
    check(ask(&engine, "select payload from messages limit 1").await, json!([{"payload": "x"}]));
    assert!(store.requests().1 <= 2 * std::thread::available_parallelism().unwrap().get().max(2));
}

#[tokio::test]
async fn a_scan_keeps_no_metrics_for_each_object() {
    let engine = small_objects(200).await.engine(without_aggregate_cache(), None);
    let rows = engine.query("select payload from messages").await.unwrap();
    let plan = rows.plan();
    rows.collect().await.unwrap();
    assert!(plan.metrics().unwrap().iter().count() < 100);
    let scanned = crate::plan::statistics::scanned(&plan);
    assert_eq!((scanned.objects, scanned.row_groups, scanned.rows), (200, 200, 200));
}

#[tokio::test]
async fn engines_share_fetched_bytes_until_an_object_changes() {
    let store = small_objects(5).await;
    let cache = Arc::new(ObjectCache::in_memory(1 << 20, Budget::default()));
    let engine = || store.engine(without_aggregate_cache(), None).with_cache(cache.clone());
    let sql = "select max(payload) as p, count(*) as n from messages";
    for reads in [5, 0] {
        check(ask(&engine(), sql).await, json!([{"p": "x", "n": 5}]));
        assert_eq!(store.requests().1, reads);
    }
    put(&*store.inner, &object(3), &messages(HOUR, &["y"])).await;
    check(ask(&engine(), sql).await, json!([{"p": "y", "n": 5}]));
    assert_eq!(store.requests().1, 1);
}

#[tokio::test(start_paused = true)]
async fn skips_only_the_object_that_cannot_be_read() {
    for behavior in [Behavior::Archived, Behavior::Failing, Behavior::Silent, Behavior::Fine] {
        for unreadable in [0, 5, 11] {
            let store = small_objects(12).await;
            store.reading_of.lock().insert(object(unreadable), behavior);
            if behavior == Behavior::Fine {
                store.inner.put(&object(unreadable).into(), "not parquet".into()).await.unwrap();
            }
            let engine = store.engine(Config::default(), None);
            // Run the query twice, to check that a cached aggregate does not hide the gap.
            for _ in 0..2 {
                let (rows, partial) = lenient(&engine, COUNT).await.unwrap();
                assert_eq!(rows, json!([{"n": 11}]), "{behavior:?} at {unreadable}");
                assert!(partial.unwrap().starts_with("some stored rows could not be read: "));
            }
            assert_eq!(ask(&engine, COUNT).await.unwrap_err().kind, ErrorKind::Storage);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn reads_on_after_any_number_of_archived_objects() {
    let store = small_objects(400).await;
    store.reading_of.lock().extend((0..390).map(|segment| (object(segment), Behavior::Archived)));
    let engine = store.engine(Config { store_wait: Behavior::DELAY * 2, ..Config::default() }, None);
    let (rows, partial) = lenient(&engine, COUNT).await.unwrap();
    assert_eq!(rows, json!([{"n": 10}]));
    assert!(partial.unwrap().contains("InvalidObjectState"));
}

#[tokio::test(start_paused = true)]
async fn stops_reading_from_a_store_that_is_down() {
    let store = small_objects(600).await;
    *store.reading.lock() = Behavior::Silent;
    let (rows, partial) = lenient(&store.engine(Config::default(), None), COUNT).await.unwrap();
    assert_eq!((rows, partial.is_some()), (json!([{"n": 0}]), true));
    assert!(store.requests().1 <= 2 * REQUESTS_MAX);
}
