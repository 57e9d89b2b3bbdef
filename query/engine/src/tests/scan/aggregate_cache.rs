//! Tests the cache of partial aggregates. Results must equal the results without the cache, and repeated queries must
//! read less.
use super::fake_store::{Behavior, FakeStore};
use super::store_outage::lenient;
use super::*;
use arrow::compute::concat_batches;
use serde_json::json;
use std::collections::BTreeMap;

const HOURS: i64 = 40;
const COUNT: &str = "select count(payload) as n from messages where payload <> 'none'";

/// Neighbouring queries differ in one detail, so that a cache key that misses the detail gives a wrong result.
const CACHEABLE: [&str; 14] = [
    COUNT,
    "select count(payload) as n from messages where payload <> 'p1'",
    "select count(distinct payload) as n, count(*) as m from messages",
    "select count(payload) as n, count(*) as m from messages",
    "select dt, count(*) filter (where payload = 'p1') as n from messages group by 1 order by 1",
    "select dt, count(*) filter (where payload = 'p2') as n from messages group by 1 order by 1",
    "select x, count(*) as n from (select fields['headers.path'] as x from messages) group by 1 order by 1",
    "select x, count(*) as n from (select fields['absent'] as x from messages) group by 1 order by 1",
    "select x, count(*) as n from (select unnest(tokens) as x from messages) group by 1 order by 1",
    "select time_bucket(interval '6 hours', timestamp) as t, max(payload) as p from messages group by 1 order by 1",
    "select time_bucket(interval '8 hours', timestamp) as t, max(payload) as p from messages group by 1 order by 1",
    "select type, payload, avg(hour) as h from messages where type = 'wsgi' group by 1, 2 order by 2",
    "select payload, count(*) as n from messages where timestamp >= '2026-03-04T07:00:01Z' group by 1 order by 1",
    "select payload, count(*) as n from messages where timestamp >= '2026-03-04T09:00:02Z' group by 1 order by 1",
];

/// Queries with a part that cannot be cached, because the part depends on more than the objects read, or runs more than
/// once.
const OTHERS: [&str; 7] = [
    "select count(*) as n from messages where payload < (select max(payload) from messages)",
    "select count(payload) as n from (select payload from messages limit 17)",
    "select min(timestamp) as first, max(timestamp) as last from messages",
    "select payload, max(timestamp) as t from messages group by 1 order by 2 desc limit 1",
    "select dt, payload, count(*) as n from messages group by rollup (dt, payload) order by 1, 2",
    "select x, count(*) as n from (select payload as x from messages union all select type from messages) group by 1 order by 1",
    "with recursive r(i) as (select 0 union all select i + n from r, (select count(payload) as n from messages) where i < 300) \
     select max(i) as i from r",
];

/// The rows of the stored objects, by object key.
type Objects = BTreeMap<String, RecordBatch>;

async fn store_hour(store: &FakeStore, objects: &mut Objects, nth: i64, segment: u64, payloads: &[&str]) {
    let hour = Hour(HOUR.0 + nth);
    let key = key(Table::Messages, hour, "b", segment);
    let rows = messages(hour, payloads);
    put(store, &key, &rows).await;
    objects.insert(key, rows);
}

async fn store_with_objects() -> (Arc<FakeStore>, Objects) {
    let store = FakeStore::new(Arc::default());
    let mut objects = Objects::new();
    for nth in 0..HOURS {
        store_hour(&store, &mut objects, nth, 1, &["p1", &format!("p{}", nth % 7), &format!("p{}", nth % 3)]).await;
    }
    (store, objects)
}

async fn store() -> Arc<FakeStore> {
    store_with_objects().await.0
}

async fn cached_objects(engine: &Engine, sql: &str, permissions: &crate::Permissions) -> u64 {
    let rows = engine.query_within(sql, permissions, engine.config().time_max, true).await.unwrap();
    let plan = rows.plan();
    rows.collect().await.unwrap();
    crate::plan::statistics::scanned(&plan).objects_cached
}

#[test]
fn results_stay_exact_while_objects_are_added_overwritten_and_deleted() {
    on_a_workers_stack(async {
        let (store, mut objects) = store_with_objects().await;
        let hot = FakeHot::new(1, vec![messages(HOUR, &["hot"])]);
        let cached = store.engine(Config::default(), Some(hot.clone()));
        let compare = async |objects: &Objects| {
            // Pretend that the listener has stored more rows, so that the store is listed again.
            *hot.first_segment.lock() += 1;
            // The reference engine gets all rows as one batch in the listener's memory, which is much faster to read
            // than all the objects.
            let unstored = hot.messages.lock().clone();
            let all = concat_batches(&Table::Messages.schema(), objects.values().chain(&unstored)).unwrap();
            let config = Config { cache_bytes: 0, ..Config::default() };
            let plain = engine_with(config, &Arc::default(), Some(FakeHot::new(0, vec![all])));
            for sql in CACHEABLE.iter().chain(&OTHERS) {
                assert_eq!(ask(&cached, sql).await.unwrap(), ask(&plain, sql).await.unwrap(), "{sql}");
            }
        };
        compare(&objects).await;
        for sql in CACHEABLE {
            assert!(cached_objects(&cached, sql, &crate::Permissions::everything()).await >= 35, "{sql}");
        }
        hot.messages.lock().push(messages(HOUR, &["z"]));
        store_hour(&store, &mut objects, 7, 1, &["p2", "p0", "p1"]).await;
        store_hour(&store, &mut objects, 39, 2, &["late"]).await;
        compare(&objects).await;
        let deleted = key(Table::Messages, Hour(HOUR.0 + 25), "b", 1);
        objects.remove(&deleted);
        store.delete(&deleted.into()).await.unwrap();
        compare(&objects).await;
    });
}

#[tokio::test]
async fn a_repeated_query_reads_nothing() {
    let store = store().await;
    let engine = store.engine(Config::default(), None);
    check(ask(&engine, COUNT).await, json!([{"n": 3 * HOURS}]));
    assert!(store.requests().1 >= HOURS as usize);
    check(ask(&engine, COUNT).await, json!([{"n": 3 * HOURS}]));
    assert_eq!(store.requests().1, 0);
}

#[tokio::test]
async fn a_partial_result_is_not_cached() {
    let store = store().await;
    let engine = store.engine(Config::default(), None);
    *store.reading.lock() = Behavior::Failing;
    assert!(lenient(&engine, COUNT).await.unwrap().1.is_some());
    *store.reading.lock() = Behavior::Fine;
    assert_eq!(lenient(&engine, COUNT).await.unwrap(), (json!([{"n": 3 * HOURS}]), None));
}

#[tokio::test]
async fn volatile_queries_bypass_the_cache() {
    let engine = store().await.engine(Config::default(), None);
    let random = "select count(payload) from messages where random() < 0.5";
    for _ in 0..2 {
        assert_eq!(cached_objects(&engine, random, &crate::Permissions::everything()).await, 0);
    }
}
