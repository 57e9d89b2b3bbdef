//! Tests that searching hot rows in the listener gives the same results as SQL, and that only matches leave the
//! listener.
use super::{FakeCold, FakeHot, HOUR, ask, engine, with_tag};
use crate::HotRows;
use crate::peers::{Selection, Selector};
use crate::permissions::Permissions;
use crate::scan::hot::{Place, Request, keys};
use crate::scan::predicate::{self, Predicate};
use crate::tests::random_cases;
use crate::trace::tests::{rows::batch, span};
use crate::trace::{Attribute, Event, Span};
use crate::walk::Walk;
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::TimestampMicrosecondType;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::datasource::empty::EmptyTable;
use datafusion::logical_expr::LogicalPlan;
use datafusion::prelude::{SessionConfig, SessionContext};
use metlog_model::rows::{MessageRows, Text};
use metlog_model::span::{SpanRows, Value};
use metlog_model::streams::expand;
use metlog_model::table::{RowBuilder, Table, TableMap};
use metlog_model::wire::Severity;
use metlog_read::hot::pushdown::Pushdown;
use object_store::memory::InMemory;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;

const TEXTS: &[&str] = &[
    "",
    "a",
    "error",
    "Error",
    "an error\nhere",
    "err",
    "or",
    "ÉRROR é",
    "K",
    "\u{212a}",
    "50%",
    "a_b",
    "a\\b",
    "a.b",
];
const NUMBERS: &[&str] = &["0", "-0.0", "5", " 5 ", "+7", "5.5", "1e3", "NaN", "inf", "3000000000", "x", ""];
const PATTERNS: &[&str] = &[
    "%error%",
    "%rror",
    "err%",
    "%é%",
    "%k%",
    "_",
    "%",
    "%r_o%",
    "%error_here",
    "%or%e%",
    "50\\%",
    "a\\_b",
    "a\\\\b",
    "%ra%",
];
const KEYS: &[&str] = &["pod", "n", "exception.type", "none"];

fn pick(random: &mut StdRng, from: &[&'static str]) -> &'static str {
    from.choose(random).unwrap()
}

fn fields(random: &mut StdRng) -> Vec<(&'static str, &'static str)> {
    let keys = Vec::from_iter(KEYS[..3].iter().filter(|_| random.random_bool(0.4)));
    keys.into_iter().map(|key| (*key, pick(random, if *key == "n" { NUMBERS } else { TEXTS }))).collect()
}

/// Returns random messages, numbered in `pid`. Any field may be stored in the row itself or in the row's stream.
fn random_rows(random: &mut StdRng, numbers: std::ops::Range<i64>, has_streams: bool) -> RecordBatch {
    let mut rows = MessageRows::default();
    let streams = [(); 5].map(|()| rows.stream(fields(random).into_iter().filter(|_| has_streams)));
    for number in numbers {
        let mut row = rows.begin();
        row.pid = number;
        row.timestamp = Some(HOUR.start() + number);
        row.severity = Severity::new(random.random_range(0..8)).unwrap();
        row.text(Text::Payload, pick(random, TEXTS));
        row.text(Text::Logger, pick(random, TEXTS));
        (0..random.random_range(0..3)).for_each(|_| row.token(pick(random, TEXTS)));
        fields(random).into_iter().for_each(|(key, value)| row.field(key, value));
        row.share(*streams.choose(random).unwrap());
        row.commit(0);
    }
    rows.finish_compact().unwrap()
}

fn condition(random: &mut StdRng, depth: usize) -> String {
    let field = format!("fields['{}']", pick(random, KEYS));
    let value = *["payload", "logger", &field, &field, "exception_text(fields)"].choose(random).unwrap();
    let text = pick(random, TEXTS);
    let order = pick(random, &["=", "!=", "<", "<=", ">", ">="]);
    let not = pick(random, &["", "", "not "]);
    match random.random_range(if depth == 0 { 3 } else { 0 }..15) {
        0 | 1 => format!("({} and {})", condition(random, depth - 1), condition(random, depth - 1)),
        2 => format!("{not}({} or {})", condition(random, depth - 1), condition(random, depth - 1)),
        3 => format!("{value} {order} '{text}'"),
        4 => format!("{value} {not}in ('{text}', 'a', 'b', 'or')"),
        5..=7 => format!("{value} {not}{} '{}'", pick(random, &["like", "ilike"]), pick(random, PATTERNS)),
        8 => format!("{not}{}({value}, '{text}')", pick(random, &["contains", "starts_with", "ends_with"])),
        9 => {
            let pattern = pick(random, &["rror", "(?i)k", "^e.+r$", "\\bor", "r$|^a"]);
            format!("{value} {} '{pattern}'", pick(random, &["~", "!~", "~*", "!~*"]))
        }
        10 => format!("{value} is {not}null"),
        11 => format!("{not}array_has({}, '{text}')", pick(random, &["tokens", "map_values(fields)"])),
        12 => format!("{} {order} {}", pick(random, &["severity", "pid"]), random.random_range(0..9)),
        _ => {
            let cast = pick(random, &["cast", "try_cast", "try_cast"]);
            let kind = pick(random, &["double", "int", "bigint"]);
            format!("{cast}(fields['n'] as {kind}) {order} {}", pick(random, &["0", "5", "5.5", "-0.0"]))
        }
    }
}

#[tokio::test]
async fn random_conditions_find_in_memory_what_sql_finds_in_all_rows() {
    let mut random = StdRng::seed_from_u64(1);
    let batches = vec![
        random_rows(&mut random, 0..150, true).slice(3, 140),
        random_rows(&mut random, 150..220, false),
        random_rows(&mut random, 220..300, true),
    ];
    let all = Vec::from_iter(batches.iter().map(|batch| expand(batch).unwrap()));
    let all = arrow::compute::concat_batches(&Table::Messages.schema(), &all).unwrap();
    // A cold segment is filtered early only if it is compact. This one is not, so SQL alone filters the rows.
    let cold = FakeHot::new(0, Vec::new());
    cold.cold.lock().push(FakeCold::from_tables(&[(Table::Messages, all)]));
    let store = Arc::new(InMemory::new());
    let compact = FakeHot::new(0, Vec::new());
    compact.cold.lock().extend(batches.iter().map(|rows| FakeCold::from_tables(&[(Table::Messages, rows.clone())])));
    let compact = engine(&store, Some(compact));
    let searched = engine(&store, Some(FakeHot::new(0, batches)));
    let whole = engine(&store, Some(cold));
    for _ in 0..random_cases(10, 40) {
        let columns = pick(&mut random, &["pid", "pid, fields", "pid, fields['pod'] as pod, payload"]);
        let sql = format!("select {columns} from messages where {} order by pid", condition(&mut random, 2));
        let found = ask(&searched, &sql).await.map_err(|error| error.kind);
        assert_eq!(found, ask(&whole, &sql).await.map_err(|error| error.kind), "{sql}");
        assert_eq!(found, ask(&compact, &sql).await.map_err(|error| error.kind), "{sql}");
    }
}

#[tokio::test]
async fn spans_that_hold_their_resource_once_are_found_by_it() {
    let mut rows = SpanRows::default();
    for nth in 0..30_u64 {
        rows.resource("otlp").attribute("pod", Value::Str(["a", "b", "c"][nth as usize % 3]));
        let mut row = rows.begin();
        row.trace_id([1; 16]).span_id([1; 8]).start(HOUR.start().unsigned_abs() * 1_000).duration(nth);
        row.commit(1).unwrap();
    }
    let compact = rows.finish_compact().unwrap();
    let store = Arc::new(InMemory::new());
    let [plain, compact] = [expand(&compact).unwrap(), compact].map(|rows| {
        let hot = FakeHot::new(0, Vec::new());
        hot.cold.lock().push(FakeCold::from_tables(&[(Table::Spans, rows)]));
        engine(&store, Some(hot))
    });
    for condition in ["true", "resource_attributes['pod'] = 'b'", "array_has(map_values(resource_attributes), 'c')"] {
        for (columns, order) in [("count(*)", ""), ("duration_nanos, resource_attributes", "order by 1")] {
            let sql = format!("select {columns} from spans where {condition} {order}");
            assert_eq!(ask(&compact, &sql).await.unwrap(), ask(&plain, &sql).await.unwrap(), "{sql}");
        }
    }
}

/// Returns the pushdown that listeners would get for a query.
async fn pushdown_of(sql: &str) -> Pushdown {
    // A real table receives the filters before this optimiser rule moves map entries out of them, so disable the rule.
    let config = SessionConfig::new().set_bool("datafusion.optimizer.enable_leaf_expression_pushdown", false);
    let context = SessionContext::new_with_config(config);
    context.register_udf(crate::functions::attributes::values());
    for table in [Table::Messages, Table::Spans] {
        context.register_table(table.name(), Arc::new(EmptyTable::new(table.schema()))).unwrap();
    }
    let plan = context.sql(sql).await.unwrap().into_optimized_plan().unwrap();
    let mut filters = Vec::new();
    let collect = |node: &LogicalPlan| {
        filters.extend(if let LogicalPlan::Filter(filter) = node { Some(filter.predicate.clone()) } else { None });
        Ok(TreeNodeRecursion::Continue)
    };
    plan.walk(collect).unwrap();
    predicate::hot::pushdown(&Predicate::of_filters(&filters), keys::of_plan(&plan).as_ref())
}

#[tokio::test]
async fn only_the_keys_that_a_query_names_are_wanted() {
    for (sql, expected) in [
        ("select fields['a'], count(*) from messages where fields['b'] = 'x' group by 1", Some(&["a", "b"][..])),
        ("select payload from (select * from messages) m order by fields['a'] limit 1", Some(&["a"])),
        ("select * from messages where fields['a'] = 'x'", None),
        ("select f['a'], map_keys(f) from (select fields as f from messages)", None),
        ("select fields[logger] from messages", None),
        ("select fields['a'], (select max(cardinality(fields)) from messages) from messages", None),
    ] {
        let expected = expected.map(|keys| keys.iter().map(|key| (*key).to_owned()).collect());
        assert_eq!(pushdown_of(sql).await.keys, expected, "{sql}");
    }
}

/// Returns 20,000 rows from ten pods, whose streams have a label of 1,000 bytes.
fn pods() -> RecordBatch {
    let mut rows = MessageRows::default();
    let label = "x".repeat(1_000);
    for number in 0..20_000 {
        let stream = rows.stream([("pod", &*format!("p{}", number % 10)), ("label", &label)].into_iter());
        let mut row = rows.begin();
        row.pid = number;
        row.text(Text::Payload, &format!("request={number};"));
        row.field("ms", &(number % 100).to_string());
        row.share(stream);
        row.commit(0);
    }
    rows.finish_compact().unwrap()
}

/// Returns all of a listener's replies to a request for the columns `pid` and `fields`.
fn replies(batch: &RecordBatch, pushdown: Pushdown) -> Vec<RecordBatch> {
    let mut batches = TableMap::default();
    batches[Table::Messages] = vec![batch.clone()];
    let hot = HotRows { listener: "a".into(), first_segment: 0, batches, cold: Vec::new() };
    let from = Place { batch: 0, row: 0 };
    let request = Request { table: "messages".into(), columns: vec![6, 9], pushdown, from, end: 1, rows_max: 5_000 };
    let mut next = Some(from);
    let reply = || {
        let found = Request { from: next?, ..request.clone() }.answer(&hot).unwrap();
        next = found.next;
        Some(found.rows)
    };
    std::iter::from_fn(reply).collect()
}

#[tokio::test]
async fn only_matches_leave_a_listener_or_a_peer() {
    let batch = pods();
    for (condition, rows) in [
        ("payload like '%request=77;%'", 1),
        ("payload ~ '=1\\d;'", 10),
        ("pid >= 19990", 10),
        ("array_has(map_values(fields), 'p3')", 2_000),
    ] {
        let pushdown = pushdown_of(&format!("select * from messages where {condition}")).await;
        let selection = Selection { table: "messages".into(), columns: vec!["fields".into()], ..Selection::default() };
        let of_peer =
            Selector::new(selection.with_pushdown(&pushdown), Permissions::everything()).apply(&batch).unwrap();
        assert_eq!(
            (of_peer.num_rows(), of_peer.schema()),
            (rows, Table::Messages.schema().project(&[9]).unwrap().into())
        );
        assert_eq!(replies(&batch, pushdown).iter().map(RecordBatch::num_rows).sum::<usize>(), rows, "{condition}");
    }
    let sql = "select * from messages where fields['pod'] = 'p3' and cast(fields['ms'] as double) > 90";
    let pushdown = Pushdown { keys: Some(["pod".to_owned()].into()), ..pushdown_of(sql).await };
    let found = replies(&batch, pushdown);
    assert_eq!(found.iter().map(RecordBatch::num_rows).sum::<usize>(), 200);
    assert_eq!(found.iter().map(|rows| rows["fields"].as_map().keys().len()).sum::<usize>(), 200);
}

#[tokio::test]
async fn rows_are_sorted_by_a_field_that_a_condition_makes_constant() {
    let engine = engine(&Arc::new(InMemory::new()), Some(FakeHot::new(0, vec![pods()])));
    let with = |times: &str| {
        let condition = format!("{times} and fields['pod'] = 'p1'");
        format!(
            "select fields['pod'], fields['ms'], count(*) from messages where {condition} group by 1, 2 order by 1, 2"
        )
    };
    let expected = ask(&engine, &with("true")).await.unwrap();
    assert_eq!(expected.as_array().unwrap().len(), 10);
    for times in ["timestamp != '2020-01-01'", "(timestamp < '2020-01-01' or timestamp > '2021-01-01')"] {
        assert_eq!(ask(&engine, &with(times)).await.unwrap(), expected, "{times}");
    }
}

#[test]
fn all_rows_come_once_in_replies_of_bounded_size() {
    let batch = pods();
    let found = replies(&batch, Pushdown::default());
    assert!(found.iter().all(|rows| crate::output::batch_bytes(rows) < 3 << 20));
    let expected = expand(&batch.project(&[6, 9]).unwrap()).unwrap();
    assert_eq!(arrow::compute::concat_batches(&expected.schema(), &found).unwrap(), expected);
}

#[tokio::test]
async fn only_the_spans_with_a_tag_are_selected() {
    let user = |id: u64, every| {
        Vec::from_iter(id.is_multiple_of(every).then(|| Attribute::text("user", format!("user-{id}"))))
    };
    let of = |id: u64| Span {
        attributes: user(id, 2),
        events: vec![Event { attributes: user(id, 3), ..Event::default() }; id as usize % 4],
        ..span(id, 0, id * 1_000, id * 1_000 + 1)
    };
    // Span n starts at n µs, so the times identify the spans.
    let spans = batch(&Vec::from_iter((1..=40).map(of))).slice(1, 38);
    let times = spans["timestamp"].as_primitive::<TimestampMicrosecondType>();
    for (id, expected) in [(2, &[2][..]), (3, &[3]), (5, &[]), (39, &[39]), (40, &[])] {
        let condition = with_tag("user", &format!("user-{id}"), 1 << 40);
        let pushdown = pushdown_of(&format!("select * from spans where {condition}")).await;
        let selected = metlog_read::hot::CompiledPushdown::new(&pushdown).select(&spans);
        assert_eq!(Vec::from_iter(selected.set_indices().map(|row| times.value(row))), expected);
    }
}
