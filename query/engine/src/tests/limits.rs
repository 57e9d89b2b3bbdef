//! Tests a query's limits on rows, memory, time, depth and concurrency.
use super::*;
use crate::{ErrorKind, SQL_BYTES_MAX};
use serde_json::json;
use std::collections::HashSet;
use std::time::Duration;

async fn outcome(config: Config, sql: &str) -> Result<Value, Error> {
    ask(&engine_with(config, &Arc::new(InMemory::new()), None), sql).await
}

fn kind(outcome: Result<Value, Error>) -> Option<ErrorKind> {
    outcome.err().map(|error| error.kind)
}

#[tokio::test]
async fn an_answer_has_at_most_so_many_rows() {
    let config = || Config { rows_max: 100, ..Config::default() };
    assert_eq!(outcome(config(), "select * from range(100)").await.unwrap().as_array().map(Vec::len), Some(100));
    let error = outcome(config(), "select * from range(101)").await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Limit);
    assert!(error.message.contains("100 rows") && error.message.contains("LIMIT"), "{error}");
    check(outcome(config(), "select count(*) as n from range(1000000)").await, json!([{"n": 1_000_000}]));
}

#[tokio::test]
async fn groups_sorts_and_the_answer_itself_have_bounded_memory() {
    for sql in [
        "select value % 9999991, count(*) from range(10000000) group by 1 limit 1",
        "select value from range(10000000) order by value desc limit 900000",
        "select * from range(900000)",
        "select a.value from range(1000000) a join range(1000000) b on a.value = b.value limit 1",
        "select max(s) from (select sum(value) over () s, max(value) over () t from range(10000000))",
    ] {
        let config = Config { memory_bytes: 1 << 20, ..Config::default() };
        let error = outcome(config, sql).await.expect_err(sql);
        assert_eq!(error.kind, ErrorKind::Limit, "{sql}: {error:?}");
    }
}

#[tokio::test]
async fn no_function_makes_much_out_of_little() {
    let x = "x".repeat(1_000);
    let longer = ["s"; 10].join(" || ");
    let grown = |n: usize| {
        (0..n).fold("select 'xxxxxxxxxxxxxxxx' as s".to_owned(), |sql, _| format!("select {longer} as s from ({sql})"))
    };
    for sql in [
        format!("select length(replace(replace(replace('{x}','x','{x}'),'x','{x}'),'x','{x}'))"),
        format!("select length(replace(concat('{x}', cast(value as varchar)), 'x', '{x}')) from range(10000)"),
        format!("select length(regexp_replace(regexp_replace('{x}', 'x', '{x}', 'g'), 'x', '{x}{x}', 'g'))"),
        "select length(concat(s, s, s, s)) from (select concat(s, s, s, s, s, s, s, s, s, s) s from (select concat(s, s, s, s, s, s, s, s, s, s) s from (select replace('xxxxxxxxxx', 'x', 'yyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyy') || cast(value as varchar) s from range(10000))))".to_owned(),
        format!("select length(s) from ({})", grown(8)),
        "select repeat('x', 1000000000)".to_owned(),
        "select lpad('x', 1000000000)".to_owned(),
        "select length(rpad('x', 1000000 + value, 'y')) from range(10000)".to_owned(),
    ] {
        let outcome = outcome(Config::default(), &sql).await;
        let said = format!("{:?}", outcome.as_ref().err());
        assert_eq!(kind(outcome), Some(ErrorKind::Limit), "{said}: {}", &sql[..sql.len().min(100)]);
    }
    check(
        outcome(Config::default(), "select replace('a.b', '.', '-') || upper('c') || null as n").await,
        json!([{"n": null}]),
    );
    let sql = "select replace('a.b', '.', '-') || upper('c') as n, concat('a', 1) as c";
    check(outcome(Config::default(), sql).await, json!([{"n": "a-bC", "c": "a1"}]));
}

#[tokio::test]
async fn segments_in_the_journal_may_be_larger_than_the_memory_of_the_query() {
    let hot = FakeHot::new(0, Vec::new());
    let segment = FakeCold::from_tables(&[(Table::Messages, messages(HOUR, &vec!["x"; 10_000]))]);
    hot.cold.lock().extend(vec![segment; 3]);
    let config = Config { memory_bytes: 1 << 16, ..Config::default() };
    let engine = engine_with(config, &Arc::new(InMemory::new()), Some(hot));
    let sql = "select (select count(*) from messages) as n, (select sum(pid) from messages) as pids";
    check(ask(&engine, sql).await, json!([{"n": 30_000, "pids": 210_000}]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_ends_when_its_time_is_up() {
    let config = || Config { time_max: Duration::from_millis(100), ..Config::default() };
    for sql in [
        "select count(*) from range(10000000) a, range(10000000) b where a.value * b.value = 7",
        "select sum(a.value * b.value) from range(10000000) a cross join range(10000000) b",
        "with recursive r as (select 1 as n union all select n + 1 from r) select count(*) from r",
    ] {
        assert_eq!(kind(outcome(config(), sql).await), Some(ErrorKind::Timeout), "{sql}");
    }
}

/// Scenario: queries are nested in many different ways, from harmless depths up to the maximum query length. Chains of
/// calls have a separate test.
/// Guarantees: each query gives a result or an error, and never crashes.
#[test]
fn depth_is_bounded() {
    let chain = |unit: &str, n: usize| vec![unit; n].join(" ");
    let count = |unit: fn(usize) -> String, n: usize| (0..n).map(unit).collect::<String>();
    // Planning takes more than linear time, so once a form has been planned, skip that form at smaller depths.
    let mut planned = HashSet::new();
    for n in [10_000, 3_000, 400, 190, 130, 90, 60, 40, 10] {
        let forms = [
            format!("select {}1{}", "(".repeat(n), ")".repeat(n)),
            format!("select {}1{}", "abs(".repeat(n), ")".repeat(n)),
            format!("select {} 1", chain("-", n)),
            format!("select 1{}", "::int".repeat(n)),
            format!("select count(*) from messages where {} true", chain("pid = 1 or", n)),
            format!("select case {} end", chain("when true then 1", n)),
            format!("select 1 {}", chain("union all select 1", n)),
            format!("select 1 {}", chain("union select 1", n)),
            format!("with m as (select 1) select 1 from messages {}", count(|n| format!(", m m{n}"), n)),
            format!(
                "select 1 from messages {}",
                count(|n| format!(" join messages m{n} on m{n}.pid = messages.pid"), n)
            ),
            format!("{} select 1 {}", "select * from (".repeat(n), ")".repeat(n)),
            format!(
                "with a0 as (select 1){} select * from a{n}",
                count(|n| format!(", a{} as (select * from a{n})", n + 1), n)
            ),
            format!(
                "with a0 as (select 1){} select 1 from a{n}",
                count(|n| format!(", a{} as (select 1 from a{n}, a{n} x)", n + 1), n)
            ),
        ];
        for (form, sql) in forms.into_iter().enumerate() {
            if planned.contains(&form) {
                continue;
            }
            let start: String = sql.chars().take(60).collect();
            let is_too_long = sql.len() > SQL_BYTES_MAX;
            let config = Config { time_max: Duration::from_secs(1), ..Config::default() };
            let failure = kind(on_a_workers_stack(async move { outcome(config, &sql).await }));
            assert!(!is_too_long || failure == Some(ErrorKind::Limit), "{n}: {start}");
            if matches!(failure, None | Some(ErrorKind::Timeout)) {
                planned.insert(form);
            }
        }
    }
}

/// DataFusion takes cubic time to plan a chain of calls, but needs only a linear amount of stack. To stay fast, the
/// test checks that a quarter of the shortest refused chain fits in a quarter of the stack.
#[test]
fn chains_of_calls_are_bounded() {
    const REFUSED: usize = 200;
    for (first, link) in [("pid", " + 1"), ("(tokens)", "[1:2]"), ("payload", " || payload")] {
        let failure = |links: usize| {
            let sql = format!("select {first}{} from messages", link.repeat(links));
            let config = Config { time_max: HANG_TIMEOUT, ..Config::default() };
            kind(on_a_stack_of(STACK_BYTES / 4, async move { outcome(config, &sql).await }))
        };
        for links in [10_000, 3_000, REFUSED] {
            assert_eq!(failure(links), Some(ErrorKind::Limit), "{links} times {link}");
        }
        assert_eq!(failure(REFUSED / 4), None, "{link}");
    }
}

#[tokio::test]
async fn what_with_names_counts_wherever_it_is_named() {
    let doubled = (0..30).map(|n| format!(", a{} as (select 1 as x from a{n} union all select 1 from A{n})", n + 1));
    let sql = format!("with a0 as (select 1 as x){} select count(*) from a30", doubled.collect::<String>());
    assert_eq!(kind(outcome(Config::default(), &sql).await), Some(ErrorKind::Limit));
    let chain = (0..30).map(|n| format!(", a{} as (select x + 1 as x from a{n})", n + 1));
    let sql = format!("with a0 as (select 1 as x){} select x from a30", chain.collect::<String>());
    check(outcome(Config::default(), &sql).await, json!([{"x": 31}]));
}

#[tokio::test]
async fn long_lists_are_not_deep() {
    let list = (0..5_000).map(|n| n.to_string()).collect::<Vec<_>>().join(", ");
    let sql = format!("select count(*) as n from range(10000) where value in ({list})");
    check(outcome(Config::default(), &sql).await, json!([{"n": 5_000}]));
}

/// The listener's rows travel to a worker in slices of limited size. If a slice were measured by the whole underlying
/// batch, rows would travel one at a time.
#[test]
fn a_slice_of_lists_and_maps_is_measured_by_its_own_rows() {
    let [all, few] = [1_000, 10].map(|rows| messages(HOUR, &vec!["payload"; rows]));
    assert_eq!(crate::output::batch_bytes(&all.slice(500, 10)), crate::output::batch_bytes(&few));
}
