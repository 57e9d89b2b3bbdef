//! The right results for what DataFusion gets wrong, or has been reported to. The cases are in `corrections.txt`.
use super::*;
use crate::Condition;

/// The tables that the cases use.
const TABLES: &str = "with t (id, z) as (values (1, 10), (2, 20), (null, 30), (4, 40)), \
    u (id, z) as (values (1, 5), (null, 50)), \
    ages (d) as (select timestamp '2026-03-01' - t::timestamp from \
        (values ('2026-02-28 21:00:00'), ('2026-02-26'), ('2026-01-10'), (null)) v (t)), \
    words (s) as (values ('ping'), ('shipping'), ('a\\b'), (null)), \
    docs (d) as (values ('{\"user\": \"ann\", \"n\": {\"a\": 5}}'), ('{\"user\": \"bo\"}'), ('{}'))";

/// Rows are separated by `;` and values by `,`.
async fn rows(engine: &Engine, sql: &str) -> Result<String, Error> {
    let options = arrow::util::display::FormatOptions::new().with_null("null");
    let mut rows = Vec::new();
    for batch in engine.query(sql).await?.collect().await? {
        let columns =
            batch.columns().iter().map(|it| arrow::util::display::ArrayFormatter::try_new(it, &options).unwrap());
        let columns: Vec<_> = columns.collect();
        let row = |at| columns.iter().map(|column| column.value(at).to_string()).collect::<Vec<_>>().join(", ");
        rows.extend((0..batch.num_rows()).map(row));
    }
    Ok(rows.join("; "))
}

#[test]
fn each_case_is_right_or_refused() {
    let cases = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/corrections.txt")).unwrap();
    let wrong = on_a_workers_stack(async move {
        let engine = engine(&Arc::default(), Some(FakeHot::new(0, vec![messages(HOUR, &["a", "b"])])));
        let mut wrong = Vec::new();
        for case in cases.lines().filter(|line| !line.is_empty() && !line.starts_with("--")) {
            let (sql, expected) = case.rsplit_once(" => ").unwrap();
            let found = rows(&engine, &format!("{TABLES} {sql}")).await;
            let is_right = match (&found, expected.strip_prefix("error: ")) {
                (Ok(found), None) => found == expected || (found.is_empty() && expected == "no rows"),
                (Err(error), Some(part)) => error.kind == crate::ErrorKind::Sql && error.message.contains(part),
                _ => false,
            };
            wrong.extend((!is_right).then(|| format!("{case}\n    found {found:?}")));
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
