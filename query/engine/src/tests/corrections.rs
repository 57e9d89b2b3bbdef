//! The right results for what DataFusion gets wrong, or has been reported to. The cases are in text files.
use super::*;
use crate::Condition;
use datafusion::prelude::{SessionConfig, SessionContext};

/// The tables that the cases use.
const TABLES: &str = "with t (id, z) as (values (1, 10), (2, 20), (null, 30), (4, 40)), \
    u (id, z) as (values (1, 5), (null, 50)), \
    ages (d) as (select timestamp '2026-03-01' - t::timestamp from \
        (values ('2026-02-28 21:00:00'), ('2026-02-26'), ('2026-01-10'), (null)) v (t)), \
    words (s) as (values ('ping'), ('shipping'), ('a\\b'), (null)), \
    docs (d) as (values ('{\"user\": \"ann\", \"n\": {\"a\": 5}}'), ('{\"user\": \"bo\"}'), ('{}'))";

/// The queries of a file, each with what it must give.
fn cases(file: &str) -> Vec<(String, String)> {
    let text = std::fs::read_to_string(format!("{}/src/tests/{file}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with("--"));
    lines.map(|line| line.rsplit_once(" => ").unwrap()).map(|(sql, rows)| (sql.to_owned(), rows.to_owned())).collect()
}

/// Rows are separated by `;` and values by `,`.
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
    check_cases("corrections.txt");
}

#[test]
fn idioms_of_hive_give_its_results() {
    check_cases("hive.txt");
}

#[test]
fn each_workaround_gives_the_right_result() {
    check_cases("upstream.txt");
}

#[test]
fn each_workaround_is_still_needed() {
    let mended = on_a_workers_stack(async {
        let plain = SessionContext::new_with_config(SessionConfig::new().with_target_partitions(2));
        let mut mended = Vec::new();
        for (sql, expected) in cases("upstream.txt") {
            let found = async { plain.sql(&format!("{TABLES} {sql}")).await?.collect().await }.await;
            mended.extend(found.is_ok_and(|found| shown(found) == expected).then_some(sql));
        }
        mended
    });
    assert!(mended.is_empty(), "DataFusion now gets these right by itself: {mended:#?}");
}

fn check_cases(file: &'static str) {
    let wrong = on_a_workers_stack(async move {
        let engine = engine(&Arc::default(), Some(FakeHot::new(0, vec![messages(HOUR, &["a", "b"])])));
        let mut wrong = Vec::new();
        for (sql, expected) in cases(file) {
            let found = async { engine.query(&format!("{TABLES} {sql}")).await?.collect().await }.await.map(shown);
            let is_right = match (&found, expected.strip_prefix("error: ")) {
                (Ok(found), None) => *found == expected,
                (Err(error), Some(part)) => error.kind == crate::ErrorKind::Sql && error.message.contains(part),
                _ => false,
            };
            wrong.extend((!is_right).then(|| format!("{sql} => {expected}\n    found {found:?}")));
        }
        wrong
    });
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
        ("payload ->> 'user' = 'ann'", vec![2]),
        ("payload = 'ping' is distinct from true and payload = 'login'", vec![3]),
        ("try_cast(length(payload) * 10 as tinyint) > 45", vec![3]),
        ("payload = 'ping' and (timestamp + interval '3 days') - timestamp > interval '2 days'", vec![0]),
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
