//! Tests that a `WITH` step has the same rows wherever a query uses the step.
use super::*;
use crate::plan::statistics::scanned;
use serde_json::json;

const OBJECTS: u64 = 12;

/// Returns an engine with one object per hour. All 600 payloads differ, but a sort by any other column has ties.
async fn tied() -> Engine {
    let store = Arc::new(InMemory::new());
    for nth in 0..OBJECTS {
        let hour = Hour(HOUR.0 + nth as i64);
        let payloads: Vec<String> = (0..50).map(|row| format!("u{nth}-{row}")).collect();
        let rows = messages(hour, &Vec::from_iter(payloads.iter().map(String::as_str)));
        put(&*store, &key(Table::Messages, hour, "b", nth), &rows).await;
    }
    engine_with(Config { cache_bytes: 0, ..Config::default() }, &store, None)
}

/// Returns a query's result, and how many objects the query's plan reads.
async fn with_objects(engine: &Engine, sql: &str) -> (Value, u64) {
    let objects = scanned(&engine.query(sql).await.unwrap().plan()).objects;
    (ask(engine, sql).await.unwrap(), objects)
}

#[test]
fn a_step_that_could_vary_is_computed_once() {
    on_a_workers_stack(async {
        let engine = tied().await;
        for (step, rows) in [
            ("select payload as k, count(*) as n from messages group by 1 order by n desc limit 20", 20),
            ("select payload as k from messages offset 500", 100),
            ("select payload || row_number() over (order by pid) as k from messages", 600),
            ("select payload || random() as k from messages", 600),
            ("select distinct on (hour) payload as k from messages", 12),
            ("select any_value(payload) as k from messages group by timestamp::time - hour * interval '1 hour'", 50),
        ] {
            let sql = format!("with s as ({step}) select count(*) as n from s a join s b using (k)");
            assert_eq!(with_objects(&engine, &sql).await, (json!([{"n": rows}]), OBJECTS), "{step}");
        }
    });
}

#[test]
fn every_kind_of_use_reads_the_same_rows() {
    on_a_workers_stack(async {
        let engine = engine(&Arc::default(), None);
        for (rest, rows) in [
            ("select count(*) as n from s where r in (select r from s)", 100),
            ("select count(*) as n from s where r not in (select r from s)", 0),
            ("select count(*) as n from s where r = (select max(r) from s)", 1),
            ("select count(*) as n from s a where exists (select 1 from s b where b.r = a.r and b.id = a.id)", 100),
            ("select count(*) as n from (select r from s union select r from s)", 100),
            ("select count(*) as n from (select * from s except select * from s)", 0),
            ("select count(*) as n from s a join s b using (r) where a.id < 10 and b.id >= 5", 5),
            ("select count(*) as n from s a, s b", 10_000),
            ("select count(*) as n from s a join s b using (r) where false", 0),
            (", t as (select r from s limit 9) select count(*) as n from t a join t b using (r) join s using (r)", 9),
            (", t (x) as (select r from s) select count(*) as n from t a join t b using (x)", 100),
            (
                ", c (i, r) as (select 1, 0.0 union all select i + 1, s.r from c, s where i < 5 and id = 0) \
                 select count(distinct r) as n from c",
                2,
            ),
        ] {
            let sql = format!("with recursive s as (select value as id, random() as r from range(100)) {rest}");
            assert_eq!(ask(&engine, &sql).await, Ok(json!([{"n": rows}])), "{rest}");
        }
    });
}

#[test]
fn a_cast_in_a_shared_step_fails_only_for_the_rows_of_its_use() {
    on_a_workers_stack(async {
        let engine = engine(&Arc::default(), Some(FakeHot::new(0, vec![messages(HOUR, &["5", "none", "7"])])));
        let sql = "with s as (select payload, payload::int as n, row_number() over (order by pid) as i from messages) \
                   select (select sum(n) from s where payload <> 'none') as total, (select max(i) from s) as last";
        check(ask(&engine, sql).await, json!([{"total": 12, "last": 3}]));
    });
}

#[test]
fn a_cast_in_a_shared_aggregate_fails_only_for_the_groups_of_its_use() {
    on_a_workers_stack(async {
        let engine = engine(&Arc::default(), Some(FakeHot::new(0, vec![messages(HOUR, &["5", "none"])])));
        for step in [
            "select payload, avg(payload::double) as mean from messages group by 1",
            "select payload, avg(payload::double) over (partition by payload) as mean from messages",
        ] {
            let of = |payload: &str| {
                format!(
                    "with s as ({step}) select mean, (select count(*) from s) as n from s where payload = '{payload}'"
                )
            };
            check(ask(&engine, &of("5")).await, json!([{"mean": 5.0, "n": 2}]));
            let error = ask(&engine, &of("none")).await.unwrap_err();
            assert!(error.message.contains("'none'"), "{error}");
        }
    });
}

#[test]
fn a_shared_step_reads_only_the_keys_that_its_uses_want() {
    on_a_workers_stack(async {
        let engine = tied().await;
        let means = "select dt, hour, avg(pid) as mean from messages group by 1, 2";
        for steps in [
            format!("s as ({means})"),
            format!("first as ({means}), s as materialized (select * from first union select * from first)"),
            "s as (select distinct dt, hour, avg(pid) over (partition by dt, hour) as mean from messages)".to_owned(),
        ] {
            let sql = format!(
                "with {steps} select count(*) as n from s a, s b where a.mean > 1 and b.mean < 9 \
                 and a.dt::date = '2026-03-04' and a.hour = 5 and b.hour = 7"
            );
            assert_eq!(with_objects(&engine, &sql).await, (json!([{"n": 1}]), 2), "{steps}");
        }
    });
}

#[tokio::test]
async fn batches_without_columns_count_as_memory() {
    let config = Config { memory_bytes: 1 << 20, time_max: HANG_TIMEOUT, ..Config::default() };
    let sql = "with s as (select random() from range(9000000000000)) \
               select count(*) from s union all select count(*) from s";
    let error = ask(&engine_with(config, &Arc::default(), None), sql).await.unwrap_err();
    assert!(error.message.contains("`query.memory`"), "{error}");
}

#[tokio::test]
async fn two_subqueries_with_one_text_are_no_step() {
    let twice = "select * from (select random() as r) s union select * from (select random() as r) s";
    check(
        ask(&engine(&Arc::default(), None), &format!("select count(*) as n from ({twice})")).await,
        json!([{"n": 2}]),
    );
}

#[tokio::test]
async fn a_shared_step_keeps_its_order_and_ends_with_its_readers() {
    let engine = engine(&Arc::default(), None);
    let top = "with s as (select value from range(30000) order by value desc limit 20000) \
               select value from s where value % 9000 = 0 and value > (select min(value) from s)";
    check(ask(&engine, top).await, json!([{"value": 27_000}, {"value": 18_000}]));
    let endless = "with s as (select random() as r from range(9000000000000)) \
                   select count(distinct r) as n from ((select r from s limit 3) union all (select r from s limit 3))";
    check(ask(&engine, endless).await, json!([{"n": 3}]));
}

#[test]
fn a_shared_step_reads_only_the_hours_that_its_uses_want() {
    on_a_workers_stack(async {
        let sql = "with s as (select *, row_number() over (partition by hour order by timestamp) as n from messages) \
                   select a.payload as a, b.payload as b from s a join s b using (n) \
                   where a.hour = 5 and b.hour = 7 and n = 2";
        assert_eq!(with_objects(&tied().await, sql).await, (json!([{"a": "u0-1", "b": "u2-1"}]), 2));
    });
}

#[test]
fn materialized_shares_a_step_that_cannot_vary() {
    on_a_workers_stack(async {
        let engine = tied().await;
        for (step, objects) in
            [("S (k) as materialized", OBJECTS), ("s (k) as", 2 * OBJECTS), ("s (k) AS NOT MATERIALIZED", 2 * OBJECTS)]
        {
            let sql =
                format!("with {step} (select payload from messages) select count(*) as n from s a join s b using (k)");
            assert_eq!(with_objects(&engine, &sql).await, (json!([{"n": 600}]), objects), "{step}");
        }
        check(ask(&engine, "select n from (select 1) as materialized (n)").await, json!([{"n": 1}]));
    });
}
