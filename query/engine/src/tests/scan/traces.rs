//! Tests that a trace is found by id alone through the trace index, with few requests, even while index objects are
//! merged and deleted.
//!
//! Each entry of the index names a trace, an hour, and the segment that the spans came from. The compactor merges the
//! listeners' index objects into shards, each for some of the trace ids.
use super::fake_store::FakeStore;
use super::merged::{compact, keys, store_segment};
use super::*;
use crate::trace::{SpanScan, SpanSource};
use metlog_catalog::catalog::Shard;
use metlog_model::span::{self, SpanRows};
use metlog_model::trace_index::{self, IndexPath};
use serde_json::json;

const TRACE: [u8; 16] = [7; 16];
/// The folders that a lookup lists. The first two say what the index must cover.
const LISTED_BY_A_LOOKUP: [&str; 3] = ["_owners/.stored", "catalog/spans", "trace_index"];

/// Returns one span for each of `traces`.
fn spans(hour: Hour, traces: &[[u8; 16]]) -> RecordBatch {
    let mut rows = SpanRows::default();
    rows.resource("otlp").attribute("service.name", span::Value::Str("shop"));
    for trace in traces {
        let mut row = rows.begin();
        row.trace_id(*trace).span_id([2; 8]).name("GET /").start(hour.start().unsigned_abs() * 1_000).duration(7);
        row.commit(hour.start()).unwrap();
    }
    rows.finish().unwrap()
}

fn id(trace: [u8; 16]) -> String {
    trace.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the rows of an index object, given each entry's trace, segment and hour.
fn index(entries: &[([u8; 16], u64, Hour)]) -> RecordBatch {
    let mut entries: Vec<(String, i64, i64)> =
        entries.iter().map(|(trace, segment, hour)| (id(*trace), segment.cast_signed(), hour.0)).collect();
    entries.sort();
    let columns: Vec<ArrayRef> = vec![
        Arc::new(StringArray::from_iter_values(entries.iter().map(|(id, ..)| id))),
        Arc::new(Int64Array::from_iter_values(entries.iter().map(|(_, segment, _)| *segment))),
        Arc::new(Int64Array::from_iter_values(entries.iter().map(|(.., hour)| *hour))),
    ];
    RecordBatch::try_new(trace_index::schema().clone(), columns).unwrap()
}

fn index_key(level: u32, first: u64, last: u64) -> String {
    IndexPath { listener: "a".into(), level, first, last }.key()
}

fn other(n: u64) -> [u8; 16] {
    (u128::from(n) + 1_000).to_be_bytes()
}

/// Returns a warehouse with one object per hour. `TRACE` is in the first object, the last, and one in between.
async fn filled(segments: u64) -> Arc<InMemory> {
    let store = Arc::new(InMemory::new());
    let mut entries = Vec::new();
    for segment in 0..segments {
        let hour = Hour(HOUR.0 + segment as i64);
        let mut traces = vec![other(segment)];
        if [0, segments / 2, segments - 1].contains(&segment) {
            traces.push(TRACE);
        }
        put(&*store, &key(Table::Spans, hour, "a", segment), &spans(hour, &traces)).await;
        entries.extend(traces.iter().map(|trace| (*trace, segment, hour)));
    }
    // Use tiny pages and row groups, so that the entries of one trace span several of each.
    let small = WriterProperties::builder()
        .set_write_batch_size(2)
        .set_data_page_row_count_limit(2)
        .set_max_row_group_row_count(Some(31));
    put_as(&*store, &index_key(1, 0, segments - 1), &index(&entries), small.build()).await;
    store
}

fn query(of: &str) -> String {
    format!("select count(*) as n, count(distinct hour) as hours from spans where trace_id = '{of}'")
}

/// Guarantees: a trace whose spans arrived over several hours is complete. The lookup lists no table folders, and reads
/// only objects that contain the trace's spans.
#[tokio::test]
async fn a_trace_is_found_by_its_id_with_few_requests() {
    let store = FakeStore::new(filled(60).await);
    let engine = store.engine(Config::default(), None);
    store.requests();
    check(ask(&engine, &query(&id(TRACE))).await, json!([{"n": 3, "hours": 3}]));
    let (listed, reads) = store.requests();
    assert_eq!(listed, LISTED_BY_A_LOOKUP);
    assert!(reads <= 30, "{reads} reads");
    check(ask(&engine, &query(&id(other(7)))).await, json!([{"n": 1, "hours": 1}]));
    check(ask(&engine, &query(&id([9; 16]))).await, json!([{"n": 0, "hours": 0}]));
    let one = id(TRACE);
    let two = id(other(3));
    let several = format!("select count(*) as n from spans where trace_id in ('{one}', '{two}') and service = 'shop'");
    check(ask(&engine, &several).await, json!([{"n": 4}]));
    let either = format!("select count(*) as n from spans where trace_id = '{one}' or service = 'shop'");
    check(ask(&engine, &either).await, json!([{"n": 63}]));
}

/// Guarantees: rows that are not stored yet are found, even without an index; deleted objects cause no error.
#[tokio::test]
async fn a_trace_is_whole_whatever_is_stored_of_it() {
    let store = Arc::new(InMemory::new());
    put(&*store, &key(Table::Spans, HOUR, "a", 1), &spans(HOUR, &[TRACE])).await;
    let without = engine(&store, None);
    check(ask(&without, &query(&id(TRACE))).await, json!([{"n": 1, "hours": 1}]));
    put(&*store, &index_key(0, 1, 1), &index(&[(TRACE, 1, HOUR), (TRACE, 2, HOUR)])).await;
    let engine = engine(&store, Some(FakeHot::new(9, Vec::new())));
    check(ask(&engine, &query(&id(TRACE))).await, json!([{"n": 1, "hours": 1}]));
}

/// Scenario: index objects are merged and deleted between being listed and being read.
/// Guarantees: the trace is still found.
#[tokio::test]
async fn an_index_that_is_merged_meanwhile_is_read_again() {
    let store = filled(4).await;
    let entries = [(TRACE, 0, HOUR), (TRACE, 2, Hour(HOUR.0 + 2)), (TRACE, 3, Hour(HOUR.0 + 3))];
    let engine = engine(&store, Some(FakeHot::new(9, Vec::new())));
    check(ask(&engine, &query(&id(TRACE))).await, json!([{"n": 3, "hours": 3}]));
    // The listing stays cached, since the listener has stored no further segment.
    put(&*store, &index_key(2, 0, 3), &index(&entries)).await;
    store.delete(&Path::from(index_key(1, 0, 3))).await.unwrap();
    check(ask(&engine, &query(&id(TRACE))).await, json!([{"n": 3, "hours": 3}]));
}

#[tokio::test(start_paused = true)] // so that listings do not expire
async fn a_second_lookup_lists_nothing_until_another_segment_is_stored() {
    let store = FakeStore::new(filled(4).await);
    let hot = FakeHot::new(9, Vec::new());
    let engine = store.engine(Config::default(), Some(hot.clone()));
    for (first_segment, listed) in [(9, &LISTED_BY_A_LOOKUP[..]), (9, &[]), (10, &LISTED_BY_A_LOOKUP[..])] {
        *hot.first_segment.lock() = first_segment;
        check(ask(&engine, &query(&id(TRACE))).await, json!([{"n": 3, "hours": 3}]));
        assert_eq!(store.requests().0, listed);
    }
}

#[tokio::test]
async fn a_restricted_reader_uses_the_index_too() {
    let store = FakeStore::new(filled(9).await);
    let engine = store.engine(Config::default(), None);
    for (service, expected) in [("shop", 3), ("bank", 0)] {
        let permissions = crate::Permissions::reader("r", Some(vec![service.into()]));
        let conditions = vec![format!("trace_id = '{}'", id(TRACE))];
        let found = engine.scan(SpanScan { columns: None, conditions, limit: 100 }, permissions).await.unwrap();
        assert_eq!((found.rows(), store.requests().0), (expected, LISTED_BY_A_LOOKUP.map(str::to_owned).into()));
    }
}

/// Guarantees: only the rows of the trace leave the scan. Once a small index object has been read whole, looking up an
/// id that the object lacks reads nothing.
#[tokio::test]
async fn a_lookup_reads_only_what_has_the_trace() {
    let store = FakeStore::new(filled(3).await);
    let engine = store.engine(Config::default(), None);
    for _ in 0..2 {
        let rows = engine.query(&query(&id(TRACE))).await.unwrap();
        let plan = rows.plan();
        rows.collect().await.unwrap();
        assert_eq!(crate::plan::statistics::scanned(&plan).rows, 3);
    }
    store.requests();
    check(ask(&engine, &query(&id(other(9)))).await, json!([{"n": 0, "hours": 0}]));
    assert_eq!(store.requests().1, 0);
}

/// Guarantees: once a compactor has merged the index, a lookup costs the same for any number of listeners. The lookup
/// still finds spans that are stored later, and finds all spans even if the merged index object is lost.
#[tokio::test]
async fn a_fleet_has_one_index() {
    let store = FakeStore::new(Arc::default());
    for host in 0..40 {
        let rows = spans(HOUR, &[if host < 2 { TRACE } else { other(host) }]);
        store_segment(&store, &format!("h{host}"), 1, vec![(Table::Spans, rows)]).await;
    }
    compact(&store, 0, None).await;
    let merged = keys(&store, "trace_index").await;
    assert_eq!(merged.len(), 1);
    let earlier = Hour(HOUR.0 - 30);
    store_segment(&store, "h0", 2, vec![(Table::Spans, spans(earlier, &[TRACE]))]).await;
    // Damage the shards that cannot have the trace. Reading one would make the lookup search all spans.
    for shard in Shard::ROOT.children().unwrap().into_iter().filter(|shard| !shard.may_have(id(TRACE).as_bytes())) {
        let path = IndexPath { listener: shard.name(), level: 0, first: 1, last: 1 };
        store.inner.put(&Path::from(path.key()), "damaged".into()).await.unwrap();
    }
    let engine = store.engine(Config::default(), None);
    store.requests();
    check(ask(&engine, &query(&id(TRACE))).await, json!([{"n": 3, "hours": 2}]));
    let (listed, reads) = store.requests();
    assert!(listed.iter().all(|directory| LISTED_BY_A_LOOKUP.contains(&directory.as_str())), "{listed:?}");
    assert!(reads <= 15, "{reads} reads");

    store.inner.delete(&Path::from(merged[0].as_str())).await.unwrap();
    check(ask(&engine, &query(&id(TRACE))).await, json!([{"n": 3, "hours": 2}]));
}
