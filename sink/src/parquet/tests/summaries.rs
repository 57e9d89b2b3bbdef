//! Tests when the sink stores *trace summaries*, which save queries from aggregating the spans of each trace. An object
//! of spans gets summaries only if it has many spans, and its traces have several spans each.
use super::*;
use metlog_model::span::SpanRows;
use metlog_model::table::Table;

/// A batch with 2,000 spans in the first hour of 1970 and 100 in the second. `spans_per_trace` is also the batch's
/// segment number, so that an object's key shows which batch it came from.
fn batch_of_traces(spans_per_trace: u64) -> Batch {
    let mut rows = SpanRows::default();
    rows.resource("otlp");
    for nth in 0..2_100_u64 {
        let mut row = rows.begin();
        let trace = u128::from(1 + nth / spans_per_trace);
        row.trace_id(trace.to_be_bytes()).span_id((nth + 1).to_be_bytes()).name("n");
        let hour = nth / 2_000;
        let start_nanos = HOUR.unsigned_abs() * 1_000 * hour + 5_000;
        row.start(start_nanos).duration(1);
        row.commit(1).unwrap();
    }
    let mut tables = TableMap::default();
    tables[Table::Spans] = vec![rows.finish().unwrap()];
    Batch { listener: "a".into(), segment: spans_per_trace, rows: tables, windows: Vec::new() }
}

#[tokio::test]
async fn only_large_objects_of_longer_traces_get_summaries() {
    let (objects, store) = in_memory("w");
    let mut sink = Parquet::new(Config::default(), store);
    // Traces of one span get no summaries. The third write is a retry of the second, and must add no object.
    for spans_per_trace in [1, 10, 10] {
        sink.write(&batch_of_traces(spans_per_trace)).await.unwrap();
    }
    let listed: Vec<_> = objects.list(Some(&Path::from("w/trace_summaries"))).try_collect().await.unwrap();
    let [only] = &listed[..] else { panic!("{listed:?}") };
    assert_eq!(only.location.as_ref(), "w/trace_summaries/dt=1970-01-01/hour=00/a-000000000010.parquet");
    let rows = read(objects.get(&only.location).await.unwrap().bytes().await.unwrap());
    // The first hour has 200 traces of 10 spans each.
    assert_eq!(rows["spans"].as_primitive::<arrow::datatypes::Int64Type>().values()[..], [10; 200]);
}
