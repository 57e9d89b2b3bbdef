//! Tests that daily objects give the same results as the hourly objects that they duplicate, with fewer requests.
use super::fake_store::{Behavior, FakeStore};
use super::merged::{compact, keys, store_segment};
use super::rollups::{rows, window};
use super::store_outage::lenient;
use super::*;
use crate::Permissions;
use crate::trace::tests::{rows::batch, span};
use crate::trace::{Span, TraceId};
use metlog_model::time::SECOND;
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::json;

/// 2026-03-04T00:00:00Z.
const MIDNIGHT: Hour = Hour(HOUR.0 - 5);

/// Returns a store with two segments of `tables` in each of the first seven hours of `days` days. The last day is the
/// day of [`HOUR`].
pub(super) async fn filled(days: i64, tables: &[Table]) -> Arc<FakeStore> {
    let store = FakeStore::new(Arc::default());
    let mut random = StdRng::seed_from_u64(1);
    let hours = (1 - days..=0).flat_map(|day| (0..7).map(move |hour| Hour(MIDNIGHT.0 + 24 * day + hour)));
    for (segment, hour) in (0..).zip(hours.flat_map(|hour| [hour, hour])) {
        let start = hour.start().unsigned_abs() * 1_000 + segment;
        let host = ["b", "c"][segment as usize % 2];
        let windows: Vec<_> = (0..6).map(|nth| window(hour.start() + nth * 10 * SECOND, host, &mut random)).collect();
        let span = Span { trace_id: TraceId(u128::from(segment / 3) + 1), ..span(segment + 1, 0, start, start + 9) };
        let mut rows = vec![
            (Table::Messages, messages(hour, &["x", &format!("id-{segment:04}-0123456789abcdef")])),
            (Table::Metrics, metrics_rows(&windows).unwrap()),
            (Table::Spans, batch(&[span])),
        ];
        rows.retain(|(table, _)| tables.contains(table));
        store_segment(&store, "b", segment, rows).await;
    }
    store
}

pub(super) async fn daily_keys(store: &FakeStore) -> Vec<String> {
    keys(store, "merged").await.into_iter().filter(|key| key.contains(".daily-")).collect()
}

const QUERIES: [&str; 14] = [
    "select * from messages where ?",
    "select count(*) from messages where ?",
    "select dt, count(distinct fields['headers.path']) from messages where ? group by 1",
    "select dt, hour, count(*) from messages where ? group by 1, 2",
    "select payload from messages where ? and payload like '%id-0017-0123456789abcdef%'",
    "select count(*) from (select payload from messages where ? limit 1000)",
    "select timestamp, payload from messages where ? order by timestamp desc, payload limit 30",
    "select dt, sketch_quantile(sketch_merge(sketch), 0.99) from metrics where ? and name = 'cart.time' group by 1",
    "select hour, name, sum(count), count(*) from metrics where ? group by 1, 2",
    "select date_bin(interval '2 minutes', timestamp), avg(value) from metrics where ? group by 1",
    "select name, max(median) from metrics where ? group by 1",
    "select distinct date_trunc('hour', timestamp), name, hostname from metric_series where ?",
    "select trace_id, count(*) from spans where ? group by 1",
    "select trace_id, sum(spans), min(start_unix_nanos) from trace_summaries where ? group by 1",
];

const TIMES: [&str; 5] = [
    "true",
    "timestamp >= '2026-03-03T02:00:00Z' and timestamp < '2026-03-04T04:00:00Z'",
    "timestamp > '2026-03-03T01:00:00.5Z' and timestamp <= '2026-03-04T05:00:00Z'",
    "hour != 3",
    "dt = '2026-03-03' and hour in (0, 1, 4, 5, 6)",
];

#[tokio::test]
async fn results_from_daily_objects_equal_those_from_originals() {
    let store = filled(2, &[Table::Messages, Table::Metrics, Table::Spans]).await;
    let queries = QUERIES.iter().flat_map(|sql| TIMES.map(|times| sql.replace('?', times)));
    let queries = queries.filter(|sql| !(sql.contains("trace_summaries") && sql.contains("hour")));
    let engine = store.engine(Config::default(), None);
    let mut expected = Vec::new();
    for sql in queries {
        expected.push((rows(&engine, &sql).await.unwrap(), sql));
    }
    for replace_after in [None, Some(Duration::ZERO)] {
        compact(&store, 8, replace_after).await;
        // Each of the two days has seven daily objects: three tables, two summaries and two rollups.
        assert_eq!(daily_keys(&store).await.len(), 2 * 7);
        for (expected, sql) in &expected {
            assert_eq!(rows(&engine, sql).await.as_ref(), Ok(expected), "{sql}");
        }
    }
    // Queries over whole days need only the daily objects, so make all other objects unreadable.
    let others = [keys(&store, "merged").await, keys(&store, "messages").await, keys(&store, "metrics").await];
    let others = others.concat().into_iter().chain(keys(&store, "spans").await).filter(|key| !key.contains(".daily-"));
    store.reading_of.lock().extend(others.map(|key| (key, Behavior::Archived)));
    let engine = store.engine(Config::default(), None);
    for (expected, sql) in expected.iter().filter(|(_, sql)| sql.contains("true") && !sql.contains("desc")) {
        assert_eq!(rows(&engine, sql).await.as_ref(), Ok(expected), "{sql}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_range_takes_two_reads_a_day_side_by_side_and_lists_no_day() {
    for replace_after in [None, Some(Duration::ZERO)] {
        let store = filled(12, &[Table::Messages]).await;
        compact(&store, 8, replace_after).await;
        let engine = store.engine(Config::default(), None);
        *store.reading.lock() = Behavior::Slow;
        let search = "select count(*) as n from messages where payload like '%id-0017-0123456789abcdef%'";
        check(ask(&engine, search).await, json!([{"n": 1}]));
        let (listed, reads) = store.requests();
        assert!(reads == 2 * 12 && !listed.iter().any(|name| name.contains("dt=2026")), "{reads}, {listed:?}");
        store.most_in_flight();
        check(ask(&engine, "select count(distinct payload) as n from messages").await, json!([{"n": 12 * 14 + 1}]));
        assert_eq!((store.requests().1, store.most_in_flight()), (12, 12));
    }
}

#[tokio::test]
async fn late_and_hot_rows_of_a_daily_object_count_once() {
    let store = filled(1, &[Table::Messages]).await;
    for segment in 1..=2 {
        store_segment(&store, "a", segment, vec![(Table::Messages, messages(Hour(MIDNIGHT.0 + 3), &["a"]))]).await;
    }
    compact(&store, 0, None).await;
    store_segment(&store, "c", 1, vec![(Table::Messages, messages(HOUR, &["late"]))]).await;
    let hot = FakeHot::new(2, vec![messages(Hour(MIDNIGHT.0 + 3), &["a"])]);
    let sql = "select count(*) as n, count(*) filter (where payload = 'a') as a from messages";
    assert_eq!(daily_keys(&store).await.len(), 1);
    check(ask(&store.engine(Config::default(), Some(hot)), sql).await, json!([{"n": 31, "a": 2}]));
}

#[tokio::test]
async fn restricted_reader_sees_only_their_rows_of_a_daily_object() {
    let store = filled(1, &[Table::Metrics]).await;
    compact(&store, 0, None).await;
    let engine = store.engine(Config::default(), None);
    let reader = Permissions::reader("ann", Some(vec!["disk".into()]));
    for sql in ["select count(*) from metrics", "select count(window_start) from metrics"] {
        let result = engine.query_within(sql, &reader, HANG_TIMEOUT, true).await.unwrap();
        assert_eq!(Int64Array::from(result.collect().await.unwrap()[0].column(0).to_data()).value(0), 14 * 6);
    }
}

#[tokio::test]
async fn unreadable_daily_object_gives_way_to_its_parts() {
    for damage in ["deleted", "overwritten", "archived"] {
        let store = filled(3, &[Table::Messages]).await;
        compact(&store, 0, None).await;
        for key in daily_keys(&store).await {
            let path = Path::from(key.as_str());
            let size = store.inner.head(&path).await.unwrap().size as usize;
            match damage {
                "deleted" => store.inner.delete(&path).await.unwrap(),
                "overwritten" => drop(store.inner.put(&path, vec![0_u8; size].into()).await.unwrap()),
                _ => store.reading_of.lock().extend([(key, Behavior::Archived)]),
            }
        }
        let found = lenient(&store.engine(Config::default(), None), "select count(payload) as n from messages").await;
        assert_eq!(found, Ok((json!([{"n": 3 * 28}]), None)), "{damage}");
    }
}
