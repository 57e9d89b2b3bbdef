//! Tests that queries see each row once, and make few requests, while a real compactor merges and replaces objects.
use super::fake_store::{Behavior, FakeStore};
use super::store_outage::lenient;
use super::*;
use crate::trace::tests::{rows::batch, span};
use crate::trace::{Span, TraceId};
use futures::TryStreamExt;
use metlog_compactor::{Compactor, Mode, Settings};
use metlog_model::time::{HOUR as HOUR_MICROS, SECOND};
use metlog_model::window::{Metric, MetricData};
use metlog_sink::parquet::{Config as SinkConfig, Parquet};
use metlog_sink::{Batch, Sink};
use metlog_store::Store;
use serde_json::json;
use std::time::Duration;

const COUNT: &str = "select count(payload) as n from messages";

pub(super) fn warehouse(store: &FakeStore) -> Store {
    Store { objects: store.inner.clone(), prefix: Path::default(), folder: None, address: None }
}

/// Stores the rows of a segment, as a listener does. This includes the trace index, the summaries of traces, and the
/// markers that announce late objects.
pub(super) async fn store_segment(store: &FakeStore, listener: &str, segment: u64, tables: Vec<(Table, RecordBatch)>) {
    let mut rows = TableMap::default();
    tables.into_iter().for_each(|(table, batch)| rows[table] = vec![batch]);
    let batch = Batch { listener: listener.into(), segment, rows, windows: Vec::new() };
    Parquet::new(SinkConfig::default(), warehouse(store)).write(&batch).await.unwrap();
}

async fn store_message(store: &FakeStore, listener: &str, segment: u64, hour: Hour) {
    let rows = messages(hour, &[&format!("{listener}{segment}")]);
    store_segment(store, listener, segment, vec![(Table::Messages, rows)]).await;
}

/// Runs a pass of the compactor, with the clock set `days` days ahead.
pub(super) async fn compact(store: &FakeStore, days: i64, replace_after: Option<Duration>) {
    let now = move || chrono::Utc::now().timestamp_micros().max(Hour(HOUR.0 + 100).start()) + days * 24 * HOUR_MICROS;
    let mut compactor =
        Compactor::new(warehouse(store), Settings { replace_after, ..Settings::default() }).with_clock(now);
    let report = compactor.run(Mode::Complete).await.unwrap();
    assert!(report.errors.is_empty(), "{report:?}");
}

pub(super) async fn keys(store: &FakeStore, directory: &str) -> Vec<String> {
    store.inner.list(Some(&directory.into())).map_ok(|meta| meta.location.to_string()).try_collect().await.unwrap()
}

/// Returns a store with two segments from each listener in each of ten hours.
async fn filled(listeners: u64) -> Arc<FakeStore> {
    let store = FakeStore::new(Arc::default());
    for (listener, segment) in (0..listeners).flat_map(|listener| (0..20).map(move |segment| (listener, segment))) {
        let hour = Hour(HOUR.0 - 9 + segment as i64 / 2);
        put(&*store.inner, &key(Table::Messages, hour, &format!("h{listener}"), segment), &messages(hour, &["x"]))
            .await;
    }
    store
}

#[tokio::test]
async fn results_do_not_change_while_objects_are_merged_and_replaced() {
    let store = FakeStore::new(Arc::default());
    for (listener, segment) in ["b", "c"].into_iter().flat_map(|listener| (0..16).map(move |n| (listener, n))) {
        let hour = Hour(HOUR.0 + segment as i64 / 2);
        let id = segment * 2 + u64::from(listener == "b") + 1;
        let start = hour.start().unsigned_abs() * 1_000;
        let spans = batch(&[Span { trace_id: TraceId(u128::from(id % 3) + 1), ..span(id, 0, start, start + 1) }]);
        let rows = messages(hour, &[&format!("{listener}{segment:02}")]);
        store_segment(&store, listener, segment, vec![(Table::Messages, rows), (Table::Spans, spans)]).await;
    }
    let expected = [
        ("select count(payload) as n, count(distinct payload) as d from messages".into(), json!([{"n": 33, "d": 33}])),
        (format!("{COUNT} where timestamp >= '2026-03-04T11:00:00Z'"), json!([{"n": 8}])),
        ("select payload from messages order by timestamp desc, payload limit 1".into(), json!([{"payload": "b14"}])),
        (format!("select count(*) as n from spans where trace_id = '{}'", TraceId(1)), json!([{"n": 10}])),
        ("select sum(spans) as n from trace_summaries".into(), json!([{"n": 32}])),
    ];
    let hot = FakeHot::new(1, vec![messages(HOUR, &["hot"])]);
    // This engine keeps its cached listings, footers and aggregates from stage to stage.
    let lasting = store.engine(Config::default(), Some(hot.clone()));
    let replace = Some(Duration::from_secs(3_600));
    for stage in [None, Some((0, None)), Some((8, replace)), Some((9, replace)), Some((10, replace))] {
        if let Some((days, replace_after)) = stage {
            compact(&store, days, replace_after).await;
        }
        for engine in [&lasting, &store.engine(Config::default(), Some(hot.clone()))] {
            for (sql, rows) in &expected {
                assert_eq!(ask(engine, sql).await.as_ref(), Ok(rows), "{sql} after {stage:?}");
            }
        }
    }
    assert_eq!((keys(&store, "messages").await.len(), keys(&store, "spans").await.len()), (8, 8));
}

#[tokio::test]
async fn requests_for_merged_hours_do_not_grow_with_the_originals() {
    let mut requests = Vec::new();
    for listeners in [1, 10] {
        let store = filled(listeners).await;
        compact(&store, 0, None).await;
        check(ask(&store.engine(Config::default(), None), COUNT).await, json!([{"n": 20 * listeners}]));
        let (mut listed, reads) = store.requests();
        listed.sort();
        assert!(
            !listed.iter().any(|name| name.starts_with("messages/dt=2026") && name.contains("hour=")),
            "{listed:?}"
        );
        // The reads are two manifests, four hours of one day, and one daily object for the other six hours.
        assert_eq!(reads, 7);
        requests.push(listed);
    }
    assert_eq!(requests[0], requests[1]);
}

#[tokio::test]
async fn requests_for_a_fixed_range_do_not_grow_with_the_days_before_it() {
    let mut requests = Vec::new();
    for days in [2, 20] {
        let store = filled(1).await;
        for (day, segment) in (2..=days).flat_map(|day| [(day, 1), (day, 2)]) {
            store_message(&store, &format!("old{day}"), segment, Hour(HOUR.0 - 24 * day)).await;
        }
        compact(&store, 0, None).await;
        let counts = [
            (format!("{COUNT} where timestamp >= '2026-03-03T06:00:00Z'"), json!([{"n": 20}])),
            ("select payload from messages order by timestamp desc limit 1".into(), json!([{"payload": "x"}])),
        ];
        for (sql, expected) in counts {
            check(ask(&store.engine(Config::default(), None), &sql).await, expected);
        }
        let (listed, reads) = store.requests();
        requests.push((listed.len(), reads));
    }
    assert_eq!(requests[0], requests[1]);
}

#[tokio::test]
async fn rejects_a_query_whose_objects_exceed_its_memory_until_they_are_merged() {
    let store = filled(10).await;
    let engine = store.engine(Config { memory_bytes: 64 << 10, ..Config::default() }, None);
    for error in [ask(&engine, COUNT).await.unwrap_err(), lenient(&engine, COUNT).await.unwrap_err()] {
        assert_eq!(error.kind, crate::ErrorKind::Limit);
        assert!(error.message.contains("more than 128 unmerged objects: run `metlog compact`"), "{error}");
    }
    compact(&store, 0, None).await;
    check(ask(&engine, COUNT).await, json!([{"n": 200}]));
}

#[tokio::test]
async fn sees_a_late_row_of_a_merged_hour_at_once() {
    let store = filled(1).await;
    compact(&store, 0, None).await;
    let engine = store.engine(Config::default(), None);
    check(ask(&engine, COUNT).await, json!([{"n": 20}]));
    store_message(&store, "late", 1, Hour(HOUR.0 - 4)).await;
    check(ask(&engine, COUNT).await, json!([{"n": 21}]));
    compact(&store, 0, None).await;
    check(ask(&engine, COUNT).await, json!([{"n": 21}]));
}

#[tokio::test]
async fn counts_a_merged_segment_once_while_it_is_still_hot() {
    let store = FakeStore::new(Arc::default());
    for segment in 1..=3 {
        store_message(&store, "a", segment, HOUR).await;
    }
    compact(&store, 0, None).await;
    assert_eq!(keys(&store, "merged/messages").await.len(), 1);
    let engine = store.engine(Config::default(), Some(FakeHot::new(3, vec![messages(HOUR, &["a3"])])));
    let all = json!([{"payload": "a1"}, {"payload": "a2"}, {"payload": "a3"}]);
    check(ask(&engine, "select payload from messages order by 1").await, all);
}

#[tokio::test]
async fn reads_the_originals_of_a_deleted_copy() {
    let store = filled(1).await;
    compact(&store, 0, None).await;
    store.inner.delete(&keys(&store, "merged/messages").await.remove(3).into()).await.unwrap();
    check(ask(&store.engine(Config::default(), None), COUNT).await, json!([{"n": 20}]));
}

#[tokio::test]
async fn an_unreadable_manifest_costs_only_its_day() {
    let store = filled(1).await;
    compact(&store, 0, None).await;
    let of_first_day = keys(&store, "catalog/messages").await.into_iter().filter(|key| key.contains("2026-03-03"));
    store.reading_of.lock().extend(of_first_day.map(|key| (key, Behavior::Archived)));
    let engine = store.engine(Config::default(), None);
    let (rows, partial) = lenient(&engine, COUNT).await.unwrap();
    assert_eq!((rows, partial.is_some()), (json!([{"n": 12}]), true));
    assert_eq!(ask(&engine, COUNT).await.unwrap_err().kind, crate::ErrorKind::Storage);
}

#[tokio::test]
async fn series_of_a_merged_hour_come_from_its_summary() {
    let store = FakeStore::new(Arc::default());
    for segment in 1..=30 {
        let metric = |name: &str, tag: u64| Metric {
            name: name.into(),
            tags: vec![("zone".into(), tag.to_string())].into(),
            fresh: true,
            data: MetricData::Gauge { value: 1.0 },
        };
        let rows = vec![metric("depth", segment % 2), metric(if segment == 17 { "rare" } else { "width" }, 0)];
        let end = HOUR.start() + segment as i64 * SECOND;
        let length = if segment > 25 { 2 * SECOND } else { SECOND };
        let window = Window { end, length, hostname: "h1".into(), values: 2, bad_lines: 0, packets: 1, lines: 2, rows };
        store_segment(&store, "b", segment, vec![(Table::Metrics, metrics_rows([&window]).unwrap())]).await;
    }
    compact(&store, 0, None).await;
    let engine = store.engine(Config::default(), None);
    let series = |table| {
        format!("select name, tags['zone'] as z, max(window_seconds) as s from {table} group by 1, 2 order by 1, 2")
    };
    let expected = ask(&engine, &series("metrics")).await.unwrap();
    assert_eq!(expected.as_array().unwrap().len(), 4);
    check(ask(&engine, &series("metric_series")).await, expected);
    let rows = "select count(*) as n from metric_series";
    check(ask(&engine, rows).await, json!([{"n": 4}]));
    // Three series later have longer windows.
    check(
        ask(&engine, "select count(window_seconds + 1) as n, max(window_seconds) as s from metric_series").await,
        json!([{"n": 7, "s": 2.0}]),
    );
    check(ask(&engine, "select count(value) as n from metric_series").await, json!([{"n": 60}]));
    // The summary does not say which series occur in a part of the hour, so this query reads the rows.
    check(ask(&engine, &format!("{rows} where timestamp > '2026-03-04T05:00:20Z'")).await, json!([{"n": 3}]));
}
