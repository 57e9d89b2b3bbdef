//! Tests the trace index and the storing of spans.
//!
//! Each batch adds an index object at level 0, and `MERGED_AT_ONCE` objects of one level are merged into one object of
//! the next level. An index object is current unless a merged object covers it. Readers use only current objects.
use super::*;
use metlog_model::span::{SpanRows, Value};
use metlog_model::table::{RowBuilder, Table};
use metlog_model::trace_index::{self, IndexPath, MERGED_AT_ONCE};
use std::collections::BTreeSet;

/// A row of the index: a trace ID, and the segment and the hour of an object with spans of that trace.
type IndexEntry = (String, i64, i64);

/// The trace ID and the hour of each of a segment's four spans. One trace is in every segment and in both hours. The
/// other two traces are only in this segment.
fn traces_and_hours(segment: u64) -> [(u128, i64); 4] {
    let shared_trace = 7;
    let own_base = u128::from(segment) << 8;
    [(shared_trace, 0), (shared_trace, 1), (own_base + 1, 0), (own_base + 2, 1)]
}

/// A batch with the spans of [`traces_and_hours`].
pub(super) fn spans(segment: u64) -> Batch {
    let mut rows = SpanRows::default();
    rows.resource("otlp");
    for (nth, (trace, hour)) in traces_and_hours(segment).into_iter().enumerate() {
        let mut row = rows.begin();
        row.trace_id(u128::to_be_bytes(trace)).span_id((nth as u64 + 1).to_be_bytes()).name("n");
        // A span's start is in ns, and `HOUR` is in µs.
        row.start(u64::try_from(HOUR * hour * 1_000 + 5_000).unwrap()).duration(1);
        row.commit(1).unwrap();
    }
    let mut tables = TableMap::default();
    tables[Table::Spans] = vec![rows.finish().unwrap()];
    Batch { listener: "web_1".into(), segment, rows: tables, windows: Vec::new() }
}

/// The paths of the current index objects, and all their entries. Also checks each object's schema and sort order.
pub(super) async fn read_index(store: &InMemory) -> (Vec<IndexPath>, BTreeSet<IndexEntry>) {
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

/// The entries that the index should have once [`spans`] has been written for these segments.
pub(super) fn expected_entries(segments: std::ops::Range<u64>) -> BTreeSet<IndexEntry> {
    let mut entries = BTreeSet::new();
    for segment in segments {
        for (trace, hour) in traces_and_hours(segment) {
            entries.insert((format!("{trace:032x}"), segment.cast_signed(), hour));
        }
    }
    entries
}

/// Guarantees: after every batch the index maps each trace to all its objects, and has few objects however many batches
/// there are. Rewriting a batch changes nothing.
#[tokio::test]
async fn the_index_is_complete_and_small_after_every_batch() {
    let (objects, store) = in_memory("w");
    let mut sink = Parquet::new(Config::default(), store);
    // Enough segments for a merge into level 2.
    let segments = (MERGED_AT_ONCE * MERGED_AT_ONCE) as u64 + 5;
    for segment in 1..=segments {
        sink.write(&spans(segment)).await.unwrap();
        // Reading the index is slow, so check only three segments in fifty, and the last ones around the final merge.
        if segment % 50 < 3 || segment > segments - 7 {
            let (current, rows) = read_index(&objects).await;
            assert!(current.len() <= 2 * MERGED_AT_ONCE, "{segment}: {}", current.len());
            assert_eq!(rows, expected_entries(1..segment + 1), "{segment}");
        }
    }
    let (before, rows) = read_index(&objects).await;
    assert!(before.iter().any(|path| path.level == 2), "{before:?}");
    sink.write(&spans(segments)).await.unwrap();
    assert_eq!(read_index(&objects).await, (before, rows));
    // Every object that the index refers to exists.
    for (_, segment, hour) in expected_entries(1..segments + 1) {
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
async fn merge_inputs_that_a_killed_process_left_are_deleted() {
    let (objects, store) = in_memory("w");
    let mut sink = Parquet::new(Config::default(), store.clone());
    for segment in 1..MERGED_AT_ONCE as u64 {
        sink.write(&spans(segment)).await.unwrap();
    }
    let listed: Vec<_> = objects.list(Some(&Path::from("w/trace_index"))).try_collect().await.unwrap();
    // Save the index objects, let the next batch merge and delete them, and then put them back.
    let mut inputs = Vec::new();
    for meta in &listed {
        inputs.push((meta.location.clone(), objects.get(&meta.location).await.unwrap().bytes().await.unwrap()));
    }
    sink.write(&spans(MERGED_AT_ONCE as u64)).await.unwrap();
    for (location, bytes) in &inputs {
        objects.put(location, bytes.clone().into()).await.unwrap();
    }
    let (current, rows) = read_index(&objects).await;
    assert_eq!((current.len(), rows), (1, expected_entries(1..MERGED_AT_ONCE as u64 + 1)));
    let mut sink = Parquet::new(Config::default(), store);
    sink.write(&spans(MERGED_AT_ONCE as u64 + 1)).await.unwrap();
    let left: Vec<_> = objects.list(Some(&Path::from("w/trace_index"))).try_collect().await.unwrap();
    assert_eq!(left.len(), 2, "only the merged object and the object of the new batch remain");
}

/// Guarantees: a compact batch, which holds a resource's attributes once for all its spans, is stored with the same
/// keys and rows as the *expanded* batch, in which each span has its own copy.
#[tokio::test]
async fn compact_and_expanded_spans_are_stored_alike() {
    // The lists `[]` and `["a"]`, each as an `AnyValue`.
    const NESTED: [&[u8]; 2] = [b"\x2a\0", b"\x2a\x05\x0a\x03\x0a\x01a"];
    // 100 spans are too few for a search index and for trace summaries, and 5,000 are enough.
    for count in [100_u64, 5_000] {
        let mut rows = SpanRows::default();
        for nth in 0..count {
            let mut resource = rows.resource("otlp");
            // One resource in fifty has no attributes. The others repeat a few combinations.
            if nth % 50 > 0 {
                resource.attribute("service.name", Value::Str(["web", "db"][nth as usize / 7 % 2]));
                resource.attribute("process.pid", Value::Int(nth.cast_signed() % 3));
                for nested in &NESTED[..nth as usize / 11 % 3] {
                    resource.attribute("process.command_args", Value::Nested(nested));
                }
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
        let from_expanded = &stored[0];
        let from_compact = &stored[1];
        assert!(!from_expanded.is_empty() && from_expanded == from_compact);
    }
}
