//! Tests the statements from `metlog ddl --dialect datafusion` by running them in a stock DataFusion.
use super::*;
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::execution::SessionStateBuilder;
use datafusion::logical_expr::planner::TypePlanner;
use datafusion::prelude::SessionContext;
use datafusion::sql::sqlparser::ast::DataType as SqlType;
use metlog_model::ddl::Engine as OtherEngine;
use metlog_model::span::{SpanRows, Value};
use metlog_model::window::{Metric, MetricData};
use object_store::local::LocalFileSystem;

/// Returns the rows of `metrics` for a window with one counter.
fn counted(hour: Hour, count: f64) -> RecordBatch {
    let tags: Vec<(String, String)> = Vec::new();
    let data = MetricData::Counter { count };
    let row = Metric { name: "hits".into(), tags: tags.into(), fresh: true, data };
    let window = Window {
        end: hour.start(),
        length: 10_000_000,
        hostname: "h1".into(),
        values: 1,
        bad_lines: 0,
        packets: 1,
        lines: 1,
        rows: vec![row],
    };
    metrics_rows([&window]).unwrap()
}

/// Returns the row of a span with attributes, an event and a link.
fn span(hour: Hour) -> RecordBatch {
    let mut rows = SpanRows::default();
    rows.resource("otlp").attribute("service.name", Value::Str("shop"));
    let mut row = rows.begin();
    row.trace_id([1; 16]).span_id([2; 8]).name("GET /").start(hour.start().unsigned_abs() * 1_000).duration(7);
    row.attribute("http.route", Value::Str("/cart")).attribute("http.status", Value::Int(200));
    row.event(5, "retry", 0).event_attribute("n", Value::Int(1));
    row.link(&[3; 16], &[4; 8], "", 1, 0);
    row.commit(hour.start()).unwrap();
    rows.finish().unwrap()
}

/// Plans the type `MAP`, as DataFusion does from version 56 on.
#[derive(Debug)]
struct Maps;

impl TypePlanner for Maps {
    fn plan_type_field(&self, r#type: &SqlType) -> datafusion::error::Result<Option<FieldRef>> {
        let SqlType::Map(_, value) = r#type else { return Ok(None) };
        let value = if matches!(**value, SqlType::BigInt(_)) { DataType::Int64 } else { DataType::Utf8 };
        let key = Field::new("key", DataType::Utf8, false);
        Ok(Some(Field::new_map("", "entries", key, Field::new("value", value, true), false, true).into()))
    }
}

/// Runs a query that returns a single number.
async fn number(context: &SessionContext, sql: &str) -> i64 {
    let batches = context.sql(sql).await.unwrap().collect().await.unwrap();
    let column = batches[0].column(0);
    column.as_any().downcast_ref::<Int64Array>().unwrap_or_else(|| panic!("{sql}: {column:?}")).value(0)
}

/// Scenario: a folder holds two hours of messages, metrics and spans, and an empty object of each other table, and the
/// statements are run in order, as printed.
/// Guarantees: the statements succeed, and the resulting tables return every row, by event, partition, field and time.
#[tokio::test]
async fn datafusion_runs_the_statements_and_counts_the_rows() {
    let folder = tempfile::tempdir().unwrap();
    let store = LocalFileSystem::new_with_prefix(folder.path()).unwrap();
    let next = Hour(HOUR.0 + 1);
    put(&store, &key(Table::Messages, HOUR, "a", 1), &messages(HOUR, &["x", "y"])).await;
    put(&store, &key(Table::Messages, next, "a", 1), &messages(next, &["z"])).await;
    put(&store, &key(Table::Metrics, HOUR, "a", 1), &counted(HOUR, 3.0)).await;
    put(&store, &key(Table::Metrics, next, "a", 1), &counted(next, 4.0)).await;
    put(&store, &key(Table::Spans, HOUR, "a", 1), &span(HOUR)).await;
    put(&store, &key(Table::Spans, next, "a", 1), &span(next)).await;
    for table in Table::ALL.into_iter().filter(|it| ![Table::Messages, Table::Metrics, Table::Spans].contains(it)) {
        put(&store, &key(table, HOUR, "a", 1), &no_rows(table)).await;
    }
    let sql = OtherEngine::Datafusion.statements(&format!("file://{}", folder.path().display()), &[]).unwrap();
    let lines: Vec<&str> = sql.lines().filter(|line| !line.starts_with("--")).collect();
    let state = SessionStateBuilder::new().with_default_features().with_type_planner(std::sync::Arc::new(Maps));
    let context = SessionContext::new_with_state(state.build());
    for statement in lines.join("\n").split(';').map(str::trim).filter(|statement| !statement.is_empty()) {
        let made = context.sql(statement).await;
        made.unwrap_or_else(|error| panic!("{statement}: {error}")).collect().await.unwrap();
    }
    for (sql, expected) in [
        ("select count(*) from messages", 3),
        ("select count(*) from messages where dt = '2026-03-04' and hour = 5", 2),
        ("select count(*) from messages where hour > 5", 1),
        ("select count(*) from messages where fields['headers.path'] = '/y'", 1),
        ("select count(*) from messages where array_has(tokens, 'login')", 3),
        ("select count(*) from messages where timestamp >= '2026-03-04T05:00:01Z'", 2),
        ("select count(*) from metrics", 2),
        ("select cast(sum(count) as bigint) from metrics where name = 'hits'", 7),
        ("select cast(sum(duration_nanos) as bigint) from spans where attributes['http.route'] = '/cart'", 14),
        ("select count(*) from spans where hour > 5 and resource_attributes['service.name'] = service", 1),
        ("select count(*) from spans where events[1]['attributes']['n'] = '1' and events[1]['name'] = 'retry'", 2),
        ("select count(*) from spans where links[1]['span_id'] = '0404040404040404'", 2),
    ] {
        assert_eq!(number(&context, sql).await, expected, "{sql}");
    }
}
