//! Tests the function that gives a trace's tree in SQL.
use super::*;
use rows::{ask, engine};
use serde_json::json;

#[tokio::test]
async fn the_tree_of_a_trace_is_there_in_sql() {
    let rows = engine(&[span(1, 0, 0, 100), span(2, 1, 10, 40), span(3, 1, 50, 90), span(4, 3, 60, 70)]).await;
    let sql = "select t['span_id'] as id, t['position'] as position, t['depth'] as depth, t['self_nanos'] as own, \
               t['critical_nanos'] as critical from \
               (select unnest(trace_tree(span_id, parent_span_id, start_unix_nanos, duration_nanos)) as t \
               from spans group by trace_id) order by position";
    let row = |id: u64, position: u64, depth: u64, own: u64, critical: u64| json!({"id": format!("{id:016x}"), "position": position, "depth": depth, "own": own, "critical": critical});
    let expected = json!([row(1, 0, 0, 30, 30), row(2, 1, 1, 30, 30), row(3, 2, 1, 30, 30), row(4, 3, 2, 10, 10)]);
    assert_eq!(ask(&rows, sql).await, expected);
}
