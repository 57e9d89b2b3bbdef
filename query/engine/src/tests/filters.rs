//! Tests that a filter selects the same rows when evaluated in memory as when translated to SQL.
use super::{FakeHot, ask, check, engine, messages};
use crate::filter::{DEPTH_MAX, Filter, Operator, TERMS_MAX, quoted, term};
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::Int64Type;
use metlog_model::rows::MessageRows;
use metlog_model::table::{Table, metrics_rows};
use metlog_model::window::{Metric, MetricData, Window};
use metlog_model::wire::{Message, Severity};
use object_store::memory::InMemory;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestCaseError, TestRunner};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

fn read(text: &str) -> Filter {
    Filter::parse(Table::Messages, text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn pids(filter: &Filter, rows: &RecordBatch) -> Vec<i64> {
    let found = filter.apply(rows).unwrap();
    found.column_by_name("pid").unwrap().as_primitive::<Int64Type>().values().to_vec()
}

fn letters() -> RecordBatch {
    messages(super::HOUR, &["x", "y", "z"])
}

#[tokio::test]
async fn pattern_term_selects_the_rows_of_one_group() {
    let rows = messages(super::HOUR, &["it's \"7\" late", "it's  \"12\" late", "it's on time"]);
    let all = pids(&read(""), &rows);
    let engine = engine(&Arc::new(InMemory::new()), Some(FakeHot::new(1, vec![rows.clone()])));
    let groups = "select log_pattern(payload) as p, count(*) as n from messages group by 1 order by 2";
    check(ask(&engine, groups).await, json!([{"p": "it's on time", "n": 1}, {"p": "it's \"<*>\" late", "n": 2}]));
    for (operator, expected) in [(Operator::Equal, &all[..2]), (Operator::NotEqual, &all[2..])] {
        let filter = read(&read(&term("pattern", operator, "it's \"<*>\" late")).to_string());
        assert_eq!(pids(&filter, &rows), expected);
        let found = ask(&engine, &format!("select pid from messages where {} order by pid", filter.to_sql())).await;
        check(found, expected.iter().map(|pid| json!({ "pid": pid })).collect());
    }
}

#[tokio::test]
async fn long_integers_are_compared_exactly() {
    let values =
        ["1700000000000000000", "1700000000000000001", "1700000000000000001.5", "1.7e18", "-5", "1e30", "x", ""];
    let mut builder = MessageRows::default();
    for (pid, value) in (0..).zip(values) {
        builder.push_message(&Message { pid, fields: vec![("n".into(), value.into())], ..Message::default() }, 0);
    }
    let rows = builder.finish().unwrap();
    let engine = engine(&Arc::new(InMemory::new()), Some(FakeHot::new(1, vec![rows.clone()])));
    for (text, expected) in [
        ("fields.n>1700000000000000000", &[1, 2, 5][..]),
        ("fields.n<=1700000000000000000", &[0, 3, 4]),
        ("not fields.n>1700000000000000000", &[0, 3, 4, 6, 7]),
        ("fields.n>1700000000000000001 fields.n<18446744073709551615", &[2]),
        ("fields.n>-1700000000000000001 fields.n<1.7e18", &[4]),
    ] {
        let filter = read(&read(text).to_string());
        assert_eq!(pids(&filter, &rows), expected, "{text}");
        let found = ask(&engine, &format!("select pid from messages where {} order by pid", filter.to_sql())).await;
        check(found, expected.iter().map(|pid| json!({ "pid": pid })).collect());
    }
}

/// The engine accepts even the largest filters.
#[tokio::test]
async fn the_largest_filters_run() {
    let engine = engine(&Arc::new(InMemory::new()), Some(FakeHot::new(1, vec![letters()])));
    let deep = "not (".repeat(DEPTH_MAX / 2) + "pid=1 or x" + &")".repeat(DEPTH_MAX / 2);
    for filter in [vec!["pid=1"; TERMS_MAX].join(" "), vec!["not fields.ms<1"; TERMS_MAX].join(" or "), deep] {
        let filter = read(&filter);
        let found = ask(&engine, &format!("select pid from messages where {}", filter.to_sql())).await;
        let expected: Vec<Value> = pids(&filter, &letters()).into_iter().map(|pid| json!({ "pid": pid })).collect();
        check(found, Value::from(expected));
    }
}

/// Every column that a filter can name exists in SQL.
#[tokio::test]
async fn every_column_of_every_table_can_be_compared() {
    let engine = engine(&Arc::new(InMemory::new()), None);
    for table in Table::ALL {
        // Combine the same comparison of all columns that accept it into one query.
        let mut conditions: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for name in crate::filter::names(table) {
            let name = name.replace("<key>", "it's");
            let value = ["x", "1", "2026-01-01", "true"].into_iter();
            let terms = value.flat_map(|value| {
                [Operator::Equal, Operator::NotEqual, Operator::Matches, Operator::AtMost]
                    .map(|operator| term(&name, operator, value))
            });
            let filters = terms.enumerate().filter_map(|(at, text)| Some((at, Filter::parse(table, &text).ok()?)));
            let filters: Vec<(usize, Filter)> = filters.collect();
            assert!(!filters.is_empty(), "{name}");
            for (comparison, filter) in filters {
                conditions.entry(comparison).or_default().push(format!("({})", filter.to_sql()));
            }
        }
        for any in conditions.values() {
            let sql = format!("select count(*) as n from {} where {}", table.name(), any.join(" or "));
            check(ask(&engine, &sql).await, json!([{"n": 0}]));
        }
    }
}

/// Generates texts that are dense with characters that could break quoting.
fn nasty() -> impl Strategy<Value = String> {
    let piece = prop::sample::select(vec![
        "a", "b", "1", "2.5", " ", "'", "\"", "\\", "%", "_", "(", ")", "é", "\n", "=", ".", ";--", "A", "É",
    ]);
    prop::collection::vec(piece, 0..4).prop_map(|pieces| pieces.concat())
}

fn pattern() -> impl Strategy<Value = String> {
    let known = [
        "", "a", "^a", "a$", "^$", "^a$", ".", ".*", "(?i)A", "a|b", "[^a]", "'", "\\(", "\\\\", "a.b", "%", "_",
        "^(a|1)$", "\\s", "é",
    ];
    prop_oneof![
        prop::sample::select(known.to_vec()).prop_map(str::to_owned),
        nasty().prop_map(|text| regex::escape(&text))
    ]
}

fn a_term() -> impl Strategy<Value = String> {
    let texts =
        prop::sample::select(vec!["type", "payload", "text", "text", "token", "fields.a", "fields.a b", "fields.'"]);
    let sign = |signs: &'static [&'static str]| {
        prop::sample::select(signs.to_vec()).prop_map(|sign| Operator::from_sign(sign).unwrap())
    };
    let order = sign(&["=", "!=", "<", "<=", ">", ">="]);
    prop_oneof![
        (texts.clone(), sign(&["=", "!="]), nasty()).prop_map(|(column, sign, value)| term(column, sign, &value)),
        (texts, sign(&["~", "!~"]), pattern()).prop_map(|(column, sign, value)| term(column, sign, &value)),
        (sign(&["=", "!="]), nasty()).prop_map(|(sign, value)| term("any_field", sign, &value)),
        (order.clone(), 0..8_u8).prop_map(|(sign, value)| term("severity", sign, &value.to_string())),
        (sign(&["<", "<=", ">", ">="]), prop::sample::select(vec!["1", "2.5", "-1"]))
            .prop_map(|(sign, value)| term("fields.a", sign, value)),
        (order, 0..4_u8).prop_map(|(sign, second)| term("timestamp", sign, &format!("2026-03-04T05:00:0{second}Z"))),
        nasty().prop_filter("some text", |text| !text.is_empty() && !text.contains('=')).prop_map(|text| quoted(&text)),
    ]
}

fn a_filter() -> impl Strategy<Value = String> {
    a_term().prop_recursive(4, 12, 3, |inner| {
        let many = prop::collection::vec(inner.clone(), 2..4);
        prop_oneof![
            many.clone().prop_map(|parts| format!("({})", parts.join(" and "))),
            many.clone().prop_map(|parts| format!("({})", parts.join(" or "))),
            many.prop_map(|parts| parts.join(" ")),
            inner.prop_map(|part| format!("not ({part})")),
        ]
    })
}

fn rows() -> impl Strategy<Value = RecordBatch> {
    let row = (
        nasty(),
        nasty(),
        prop::collection::vec(nasty(), 0..3),
        prop::option::of(nasty()),
        prop::option::of(nasty()),
        0..8_u8,
    );
    prop::collection::vec(row, 1..20).prop_map(|rows| {
        let mut builder = MessageRows::default();
        for (pid, (r#type, payload, tokens, a, ab, severity)) in rows.into_iter().enumerate() {
            let fields =
                [("a", a.clone()), ("err", ab.clone()), ("a b", ab.clone()), ("'", ab), ("stack", a)].into_iter();
            let message = Message {
                pid: pid as i64,
                severity: Severity::new(severity).unwrap(),
                fields: fields.filter_map(|(key, value)| Some((key.into(), value?))).collect(),
                tokens,
                r#type,
                payload,
                timestamp: 1_772_600_400_000_000 + pid as i64 * 500_000,
                ..Message::default()
            };
            builder.push_message(&message, 0);
        }
        builder.finish().unwrap()
    })
}

/// A filter matches the same rows in memory and in the engine, also after being printed and parsed again.
#[test]
fn memory_and_sql_agree_on_random_filters() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let cases = super::random_cases(2, 6);
    let mut runner = TestRunner::new(Config { cases, failure_persistence: None, ..Config::default() });
    let cases = (rows(), prop::collection::vec(a_filter(), 12));
    let outcome = runner.run(&cases, |(rows, filters)| {
        let engine = engine(&Arc::new(InMemory::new()), Some(FakeHot::new(1, vec![rows.clone()])));
        for text in filters {
            let filter = Filter::parse(Table::Messages, &text)
                .map_err(|error| TestCaseError::fail(format!("{text}: {error}")))?;
            let expected = pids(&filter, &rows);
            let sql = format!("select pid from messages where {} order by pid", filter.to_sql());
            let found = runtime.block_on(ask(&engine, &sql));
            let as_json: Vec<Value> = expected.iter().map(|pid| json!({ "pid": pid })).collect();
            prop_assert_eq!(found, Ok(Value::from(as_json)), "{}: {}", text, sql);
            let written = filter.to_string();
            let again = Filter::parse(Table::Messages, &written)
                .map_err(|error| TestCaseError::fail(format!("{written}: {error}")))?;
            prop_assert_eq!(pids(&again, &rows), expected, "{} is written as {}", text, written);
        }
        Ok(())
    });
    outcome.unwrap();
}

/// A missing value equals nothing, so every negated comparison matches a missing value.
#[tokio::test]
async fn memory_and_sql_agree_on_missing_values() {
    let metric = |name: &str, data| Metric { name: name.into(), data, fresh: true, tags: Arc::from(Vec::new()) };
    let rows = vec![
        metric("c", MetricData::Counter { count: 2.0 }),
        metric("g", MetricData::Gauge { value: 0.5 }),
        metric("s", MetricData::Set { count: 3 }),
    ];
    let window = Window {
        end: 1_772_600_410_000_000,
        length: 10_000_000,
        hostname: "h".into(),
        rows,
        values: 3,
        bad_lines: 0,
        packets: 1,
        lines: 3,
    };
    let batch = metrics_rows([&window]).unwrap();
    let hot = FakeHot::new(1, Vec::new());
    hot.metrics.lock().push(batch.clone());
    let engine = engine(&Arc::new(InMemory::new()), Some(hot));
    for (text, expected) in [
        ("count=2", "c"),
        ("count!=2", "gs"),
        ("not count>2", "cg"),
        ("value<1 or count>=3", "gs"),
        ("tags.x!=y and value>0.4", "g"),
        ("not (value<1 and count=1)", "cgs"),
    ] {
        let filter = Filter::parse(Table::Metrics, text).unwrap();
        let found = filter.apply(&batch).unwrap();
        let names: String = found.column_by_name("name").unwrap().as_string::<i32>().iter().flatten().collect();
        assert_eq!(names, expected, "{text}");
        let sql = format!("select name from metrics where {} order by name", filter.to_sql());
        let expected: Vec<Value> = expected.chars().map(|c| json!({"name": c.to_string()})).collect();
        check(ask(&engine, &sql).await, Value::from(expected));
    }
}
