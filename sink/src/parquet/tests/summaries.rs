//! Trace summaries are stored where they pay, beside their spans, once.
use super::*;
use metlog_model::span::SpanRows;
use metlog_model::table::Table;

/// 2,000 spans in the first hour and 100 in the second.
fn traces_of(spans: u64) -> Batch {
    let mut rows = SpanRows::default();
    rows.resource("otlp");
    for nth in 0..2_100_u64 {
        let mut row = rows.begin();
        row.trace_id(u128::from(1 + nth / spans).to_be_bytes()).span_id((nth + 1).to_be_bytes()).name("n");
        row.start(HOUR.unsigned_abs() * 1_000 * (nth / 2_000) + 5_000).duration(1);
        row.commit(1).unwrap();
    }
    let mut tables = TableMap::default();
    tables[Table::Spans] = vec![rows.finish().unwrap()];
    Batch { listener: "a".into(), segment: spans, rows: tables, windows: Vec::new() }
}

#[tokio::test]
async fn only_large_objects_of_longer_traces_get_summaries() {
    let (objects, store) = in_memory("w");
    let mut sink = Parquet::new(Config::default(), store);
    for spans in [1, 10, 10] {
        sink.write(&traces_of(spans)).await.unwrap();
    }
    let listed: Vec<_> = objects.list(Some(&Path::from("w/trace_summaries"))).try_collect().await.unwrap();
    let [only] = &listed[..] else { panic!("{listed:?}") };
    assert_eq!(only.location.as_ref(), "w/trace_summaries/dt=1970-01-01/hour=00/a-000000000010.parquet");
    let rows = read(objects.get(&only.location).await.unwrap().bytes().await.unwrap());
    assert_eq!(rows["spans"].as_primitive::<arrow::datatypes::Int64Type>().values()[..], [10; 200]);
}
