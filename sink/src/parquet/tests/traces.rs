//! The trace index: complete from the first object, compact after many, and unchanged by retries.
use super::*;
use metlog_model::span::{SpanRows, Value};
use metlog_model::table::{RowBuilder, Table};
use metlog_model::trace_index::{self, IndexPath, MERGED_AT_ONCE};
use std::collections::BTreeSet;

/// A segment's spans: one trace shared by all segments, across two hours, and two of its own.
pub(super) fn spans(segment: u64) -> Batch {
    let mut rows = SpanRows::default();
    rows.resource("otlp");
    let own = u128::from(segment) << 8;
    for (nth, (trace, hour)) in [(7, 0), (7, 1), (own + 1, 0), (own + 2, 1)].into_iter().enumerate() {
        let mut row = rows.begin();
        row.trace_id(u128::to_be_bytes(trace)).span_id((nth as u64 + 1).to_be_bytes()).name("n");
        row.start(u64::try_from(HOUR * hour * 1_000 + 5_000).unwrap()).duration(1);
        row.commit(1).unwrap();
    }
    let mut tables = TableMap::default();
    tables[Table::Spans] = vec![rows.finish().unwrap()];
    Batch { listener: "web_1".into(), segment, rows: tables, windows: Vec::new() }
}

/// The current index objects and all their rows.
pub(super) async fn index_of(store: &InMemory) -> (Vec<IndexPath>, BTreeSet<(String, i64, i64)>) {
    let listed: Vec<_> = store.list(Some(&Path::from("w/trace_index"))).try_collect().await.unwrap();
    let parse = |location: &Path| IndexPath::parse(location.as_ref().strip_prefix("w/").unwrap()).unwrap();
    let (current, _) = trace_index::current(listed.iter().map(|meta| parse(&meta.location)).collect(), |path| path);
    let mut rows = BTreeSet::new();
    for path in &current {
        let bytes = store.get(&Path::from(format!("w/{}", path.key()))).await.unwrap().bytes().await.unwrap();
        let batch = read(bytes);
        assert_eq!(batch.schema().fields(), trace_index::schema().fields());
        let ids: Vec<_> = batch.column(0).as_string::<i32>().iter().flatten().collect();
        assert!(ids.is_sorted(), "{path:?}");
        let number = |column: usize| batch.column(column).as_primitive::<arrow::datatypes::Int64Type>().clone();
        let segments = number(1);
        let hours = number(2);
        rows.extend((0..ids.len()).map(|row| (ids[row].to_owned(), segments.value(row), hours.value(row))));
    }
    (current, rows)
}

pub(super) fn expected(segments: std::ops::Range<u64>) -> BTreeSet<(String, i64, i64)> {
    let of = |segment: u64| {
        let own = u128::from(segment) << 8;
        let rows = [(7, 0), (7, 1), (own + 1, 0), (own + 2, 1)];
        rows.map(|(trace, hour)| (format!("{trace:032x}"), segment.cast_signed(), hour))
    };
    segments.flat_map(of).collect()
}

/// Guarantees: after every batch the index maps each trace to all its objects, and has few objects however many batches
/// there are. Rewriting a batch changes nothing.
#[tokio::test]
async fn the_index_is_complete_and_small_after_every_batch() {
    let (objects, store) = in_memory("w");
    let mut sink = Parquet::new(Config::default(), store);
    let segments = (MERGED_AT_ONCE * MERGED_AT_ONCE) as u64 + 5;
    for segment in 1..=segments {
        sink.write(&spans(segment)).await.unwrap();
        if segment % 50 < 3 || segment > segments - 7 {
            let (current, rows) = index_of(&objects).await;
            assert!(current.len() <= 2 * MERGED_AT_ONCE, "{segment}: {}", current.len());
            assert_eq!(rows, expected(1..segment + 1), "{segment}");
        }
    }
    let (before, rows) = index_of(&objects).await;
    assert!(before.iter().any(|path| path.level == 2), "{before:?}");
    sink.write(&spans(segments)).await.unwrap();
    assert_eq!(index_of(&objects).await, (before, rows));
    // Every object that the index refers to exists.
    for (_, segment, hour) in expected(1..segments + 1) {
        let path = ObjectPath {
            table: Table::Spans,
            partition: Hour(hour).into(),
            listener: "web_1".to_owned(),
            segment: segment.cast_unsigned(),
        };
        assert!(objects.head(&Path::from(format!("w/{}", path.key()))).await.is_ok(), "{path:?}");
    }
}

/// Scenario: a process dies after writing a merged object but before deleting its inputs.
/// Guarantees: readers skip the inputs, and the next batch deletes them.
#[tokio::test]
async fn what_a_kill_leaves_behind_is_deleted() {
    let (objects, store) = in_memory("w");
    let mut sink = Parquet::new(Config::default(), store.clone());
    for segment in 1..MERGED_AT_ONCE as u64 {
        sink.write(&spans(segment)).await.unwrap();
    }
    let listed: Vec<_> = objects.list(Some(&Path::from("w/trace_index"))).try_collect().await.unwrap();
    let mut inputs = Vec::new();
    for meta in &listed {
        inputs.push((meta.location.clone(), objects.get(&meta.location).await.unwrap().bytes().await.unwrap()));
    }
    sink.write(&spans(MERGED_AT_ONCE as u64)).await.unwrap();
    for (location, bytes) in &inputs {
        objects.put(location, bytes.clone().into()).await.unwrap();
    }
    let (current, rows) = index_of(&objects).await;
    assert_eq!((current.len(), rows), (1, expected(1..MERGED_AT_ONCE as u64 + 1)));
    let mut sink = Parquet::new(Config::default(), store);
    sink.write(&spans(MERGED_AT_ONCE as u64 + 1)).await.unwrap();
    let left: Vec<_> = objects.list(Some(&Path::from("w/trace_index"))).try_collect().await.unwrap();
    assert_eq!(left.len(), 2);
}

#[tokio::test]
async fn spans_that_hold_their_resource_once_are_stored_like_any_others() {
    // Too few for an index and summaries, and enough.
    for count in [100_u64, 5_000] {
        let mut rows = SpanRows::default();
        for nth in 0..count {
            let mut resource = rows.resource("otlp");
            if nth % 50 > 0 {
                resource.attribute("service.name", Value::Str(["web", "db"][nth as usize / 7 % 2]));
                resource.attribute("process.pid", Value::Int(nth.cast_signed() % 3));
            }
            let mut row = rows.begin();
            row.trace_id(u128::from(1 + nth / 10).to_be_bytes()).span_id((nth + 1).to_be_bytes()).start(nth * 1_000);
            row.commit(1).unwrap();
        }
        let compact = rows.finish_compact().unwrap();
        assert_ne!(compact.schema(), Table::Spans.schema());
        let mut stored = Vec::new();
        for spans in [metlog_model::streams::expand(&compact).unwrap(), compact] {
            let mut rows = TableMap::default();
            rows[Table::Spans] = vec![spans];
            let (objects, store) = in_memory("w");
            let mut sink = Parquet::new(Config::default(), store);
            sink.write(&Batch { listener: "a".into(), segment: 1, rows, windows: Vec::new() }).await.unwrap();
            let tables = objects_in(objects.as_ref()).await.into_iter().filter(|(key, _)| key.ends_with(".parquet"));
            stored.push(Vec::from_iter(tables.map(|(key, bytes)| (key, read(bytes)))));
        }
        assert!(!stored[0].is_empty() && stored[0] == stored[1]);
    }
}
