//! Tests the rules of metlog's SQL dialect, and the corrections for results that DataFusion gets wrong. The cases are
//! in `corrections.txt`, `hive.txt`, `meanings.txt` and `upstream.txt`.
use super::*;
use crate::Condition;
use datafusion::prelude::{SessionConfig, SessionContext};
use std::panic::AssertUnwindSafe;

/// The tables that the cases use, besides `messages`.
const TABLES: [&str; 9] = [
    "t (id, z) as (values (1, 10), (2, 20), (null, 30), (4, 40))",
    "u (id, z) as (values (1, 5), (null, 50))",
    "ages (d) as (select timestamp '2026-03-01' - t::timestamp from \
        (values ('2026-02-28 21:00:00'), ('2026-02-26'), ('2026-01-10'), (null)) v (t))",
    r"words (s) as (values ('ping'), ('shipping'), ('a\b'), (null))",
    r#"docs (d) as (values ('{"user": "ann", "n": {"a": 5}}'), ('{"user": "bo"}'), ('{}'))"#,
    "floats (k, x) as (values (1, 9.0), (1, 'nan'::double), (1, 2.0), (2, 5.0), (3, '-inf'::double))",
    "times (k, ms) as (values (1, '9'), (1, '10.50'), (2, '-1'), (2, '-2'), (3, null))",
    "took (k, ms) as (select k, coalesce(fields['none'], ms) from messages, \
        (values (1, '9'), (1, '10.50'), (2, '-1'), (2, '-2'), (3, null)) v (k, ms) where payload = 'a')",
    "tokyo (d) as (select date_trunc('day', timestamp at time zone 'Asia/Tokyo') from messages where payload = 'a')",
];

/// A line of a file: `[set …; ]query => [rows][ or ][error: part]`.
struct Case {
    line: String,
    /// Statements that prepare plain DataFusion.
    settings: Vec<String>,
    sql: String,
    rows: String,
    /// A part of the message with which the engine refuses the query.
    refusal: Option<String>,
}

impl Case {
    fn from_line(line: &str) -> Case {
        let (statements, outcome) = line.rsplit_once(" => ").unwrap();
        let mut settings: Vec<String> = statements.split("; ").map(str::to_owned).collect();
        let query = settings.pop().unwrap();
        let words: Vec<&str> = query.split(|letter: char| !letter.is_alphanumeric()).collect();
        let tables = TABLES.into_iter().filter(|table| words.contains(&table.split_once(' ').unwrap().0));
        let tables = Vec::from_iter(tables).join(", ");
        let mut outcomes = outcome.split("error: ");
        Case {
            line: line.to_owned(),
            settings,
            sql: if tables.is_empty() { query } else { format!("with {tables} {query}") },
            rows: outcomes.next().unwrap().trim_end_matches(" or ").to_owned(),
            refusal: outcomes.next().map(str::to_owned),
        }
    }
}

fn cases(file: &str) -> Vec<Case> {
    let text = std::fs::read_to_string(format!("src/tests/{file}")).unwrap();
    text.lines().filter(|line| !line.is_empty() && !line.starts_with("--")).map(Case::from_line).collect()
}

/// Returns a store with one object for each of the payloads `a`, `b` and `c`, an hour apart.
async fn stored_messages() -> Arc<InMemory> {
    let store = Arc::new(InMemory::new());
    for (hour, payload) in (HOUR.0..).map(Hour).zip(["a", "b", "c"]) {
        put(&*store, &key(Table::Messages, hour, "b", 1), &messages(hour, &[payload])).await;
    }
    store
}

fn with_hot_messages() -> Engine {
    engine(&Arc::default(), Some(FakeHot::new(0, vec![messages(HOUR, &["a", "b"])])))
}

/// Formats a result as the case files do, with `;` between rows and `,` between values.
fn shown(batches: Vec<RecordBatch>) -> String {
    let options = arrow::util::display::FormatOptions::new().with_null("null");
    let mut rows = Vec::new();
    for batch in batches {
        let columns =
            batch.columns().iter().map(|it| arrow::util::display::ArrayFormatter::try_new(it, &options).unwrap());
        let columns: Vec<_> = columns.collect();
        let row = |at| columns.iter().map(|column| column.value(at).to_string()).collect::<Vec<_>>().join(", ");
        rows.extend((0..batch.num_rows()).map(row));
    }
    if rows.is_empty() { "no rows".to_owned() } else { rows.join("; ") }
}

#[test]
fn each_case_is_right_or_refused() {
    on_a_workers_stack(check_cases("corrections.txt", with_hot_messages()));
}

#[test]
fn idioms_of_hive_give_its_results() {
    on_a_workers_stack(check_cases("hive.txt", with_hot_messages()));
}

#[test]
fn a_likely_mistake_has_its_plain_meaning_or_is_refused() {
    on_a_workers_stack(check_cases("meanings.txt", with_hot_messages()));
}

#[test]
fn each_workaround_gives_the_right_result() {
    on_a_workers_stack(async { check_cases("upstream.txt", engine(&stored_messages().await, None)).await });
}

#[test]
fn each_workaround_is_still_needed() {
    let mended = on_a_workers_stack(async {
        let plain = SessionContext::new_with_config(SessionConfig::new().with_target_partitions(2));
        plain.register_object_store(&"memory://warehouse".parse().unwrap(), stored_messages().await);
        plain.register_parquet("messages", "memory://warehouse/messages/", Default::default()).await.unwrap();
        let mut mended = Vec::new();
        for case in cases("upstream.txt") {
            assert!(!case.rows.is_empty(), "the right rows are missing: {}", case.line);
            let session = SessionContext::new_with_state(plain.state());
            for setting in &case.settings {
                session.sql(setting).await.unwrap();
            }
            let rows = async { session.sql(&case.sql).await?.collect().await };
            let found = match AssertUnwindSafe(rows).catch_unwind().await {
                Ok(Err(error)) if error.to_string().to_lowercase().contains("overflow") => "an overflow".to_owned(),
                Ok(rows) => rows.map_or_else(|error| error.to_string(), shown),
                Err(_) => "a panic".to_owned(),
            };
            println!("{}\n    DataFusion gives {found}", case.line);
            mended.extend((found == case.rows).then_some(case.line));
        }
        mended
    });
    assert!(mended.is_empty(), "DataFusion now gets these right by itself:\n{}", mended.join("\n"));
}

async fn check_cases(file: &str, engine: Engine) {
    let mut wrong = Vec::new();
    for case in cases(file) {
        let found = async { engine.query(&case.sql).await?.collect().await }.await.map(shown);
        let is_right = match (&found, &case.refusal) {
            (Ok(found), None) => *found == case.rows,
            (Err(error), Some(part)) => error.kind == crate::ErrorKind::Sql && error.message.contains(part),
            _ => false,
        };
        wrong.extend((!is_right).then(|| format!("{}\n    found {found:?}", case.line)));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_condition_of_delete_has_the_same_corrections() {
    let rows = messages(HOUR, &["ping", "shipping order 7", r#"{"user": "ann"}"#, "login"]);
    for (condition, expected) in [
        ("payload similar to 'ping|pong'", vec![0]),
        ("payload not similar to '%(ping|user)%'", vec![3]),
        (r"payload rlike '\\d' and size(split(payload, ' ')) = 3", vec![1]),
        ("payload similar to tokens[1]", vec![3]),
        ("dt = '20260304' and severity <= 'debug' and tokens[array_length(tokens)] = 'ping'", vec![0]),
        ("if(hour(timestamp) = 5, lcase(payload), '') = 'login'", vec![3]),
        ("payload ->> 'user' = 'ann'", vec![2]),
        ("payload = 'ping' is distinct from true and payload = 'login'", vec![3]),
        ("try_cast(length(payload) * 10 as tinyint) > 45", vec![3]),
        ("payload = 'ping' and (timestamp + interval '3 days') - timestamp > interval '2 days'", vec![0]),
        ("length(payload) / 2 = 2.5 and substr(payload, -2) = 'in'", vec![3]),
        ("not (payload = any(array['ping', null]))", vec![]),
        ("not (fields['none'] in ('a', 'b') and fields['none'] in ('c', 'd'))", vec![]),
    ] {
        let matches = Condition::new(Table::Messages, condition).unwrap().evaluate(&rows).unwrap();
        let found: Vec<usize> = (0..matches.len()).filter(|at| matches.iter().nth(*at) == Some(Some(true))).collect();
        assert_eq!(found, expected, "{condition}");
    }
    let error = Condition::new(Table::Messages, "payload similar to '(a'").unwrap_err();
    assert_eq!(error.message, "'(a' is not a pattern for SIMILAR TO: a parenthesis is not closed");
}
