//! Tests the measures and bounds in a result's schema, across different ways to write the same SQL.
use super::{Bound, Measure, is_zero_if_absent};
use crate::{Config, Engine};
use arrow::datatypes::SchemaRef;
use object_store::memory::InMemory;
use object_store::path::Path;
use std::sync::Arc;

async fn schema(sql: &str) -> SchemaRef {
    let engine = Engine::new(Config::default(), Arc::new(InMemory::new()), Path::default(), None).unwrap();
    let result = engine.query(sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"));
    assert_eq!(result.partial(), None);
    result.schema()
}

#[tokio::test]
async fn the_last_column_is_measured_by_its_plan() {
    const OTHER: Measure = Measure { grows: false, adds_up: false, is_total: false };
    const OF_COUNTS: Measure = Measure { grows: true, ..OTHER };
    const COUNT: Measure = Measure { adds_up: true, ..OF_COUNTS };
    const TOTAL: Measure = Measure { is_total: true, ..COUNT };
    let by_minute =
        |value: &str| format!("select date_trunc('minute', timestamp) as t, {value} from messages group by 1");
    let counts = by_minute("count(*) as n");
    for (sql, expected) in [
        (by_minute("COUNT (*)"), COUNT),
        (by_minute("\"count\"/* why */(pid) n"), COUNT),
        (by_minute("approx_distinct(pid)"), COUNT),
        (by_minute("coalesce(sum (pid), 0)::int * 8 + count(*)"), COUNT),
        (by_minute("case when count(*) > 5 then count(*) else 0 end"), COUNT),
        (by_minute("count(*) / (5 * 60) + count(*) div 2"), COUNT),
        (by_minute("sum(pid) / count(*)"), OF_COUNTS),
        (by_minute("cardinality(array_agg(pid))"), OF_COUNTS),
        (by_minute("case when count(*) > 5 then 1 else 0 end"), OF_COUNTS),
        (by_minute("count(*), avg(pid) as \"sum(pid)\""), OTHER),
        (by_minute("max(pid) filter (where payload = 'count(')"), OTHER),
        (by_minute("sum(count(*)) over ()"), TOTAL),
        (by_minute("(sum(count(*)) over w)::int as n") + " window w as ()", TOTAL),
        (by_minute("sum(count(*)) over (partition by lower(max(logger)))"), TOTAL),
        (by_minute("(select count(*) from spans)"), TOTAL),
        (format!("select t, sum(n) over (order by t) from ({counts})"), COUNT),
        (format!("select t, sum(n) over (partition by t) from ({counts})"), COUNT),
        (format!("select t, n / sum(n) over () from ({counts})"), OF_COUNTS),
        (format!("with c (a, b) as ({counts}) select a, b from c where b > 0 order by 1 limit 9"), COUNT),
        (format!("select t, n from ({counts}) a join (select 1 as x) b on true"), COUNT),
        (format!("select t, total from ({counts}) a, (select count(*) as total from spans) b"), TOTAL),
        (format!("{counts} union all {counts}"), COUNT),
        (format!("{counts} union all {}", by_minute("max(pid)")), OF_COUNTS),
        ("select logger, count(*) from messages group by rollup (logger)".to_owned(), COUNT),
        ("select timestamp, count from metrics".to_owned(), OTHER),
    ] {
        assert_eq!(Measure::from_column(schema(&sql).await.fields().last().unwrap()), expected, "{sql}");
    }
}

#[tokio::test]
async fn the_last_column_says_what_missing_rows_could_do_to_it() {
    let by_logger = |value: &str, rest: &str| format!("select logger, {value} as n from messages group by 1 {rest}");
    let counts = by_logger("count(*)", "");
    let mut wrong = Vec::new();
    for (sql, expected) in [
        ("select pid from messages where severity < 3 limit 9".to_owned(), Bound::Exact),
        (by_logger("count(*) filter (where severity <= 3)", "having count(*) > 5"), Bound::Lower),
        (by_logger("count(*)", "having max(fields['ms']) > 5"), Bound::Lower),
        (by_logger("count(distinct pid)", "order by 2 desc limit 5"), Bound::Lower),
        (by_logger("round(coalesce(sum(pid), 0)::double * 8 / 60.0, 1)", ""), Bound::Lower),
        (by_logger("count(*) / 60 + sum(case when severity = 3 then 1 else 0 end)", ""), Bound::Lower),
        (by_logger("count(*) / (5 * 60) + count(*) div 2", ""), Bound::Lower),
        (by_logger("case when max(pid) > 5 then 1 else 0 end", ""), Bound::Lower),
        (by_logger("sum(count(*)) over ()", ""), Bound::Lower),
        (format!("with c as ({counts} union all {counts}) select max(n) from c"), Bound::Lower),
        ("select count(*) from messages where logger in (select service from spans)".to_owned(), Bound::Lower),
        (by_logger("count(*)", "having avg(pid) > 5 and count(*) != 0"), Bound::Lower),
        (by_logger("count(*)", "order by 2 limit 1"), Bound::Lower),
        (format!("select avg(n) from ({counts})"), Bound::Lower),
        (
            format!("select coalesce(n, 0) from (values ('a')) as e (name) left join ({counts}) on name = logger"),
            Bound::Lower,
        ),
        (by_logger("extract(epoch from now() - max(timestamp))", ""), Bound::Upper),
        (by_logger("avg(pid)", "having count(*) > 5 and avg(pid) < 5"), Bound::Unknown),
        ("select pid from messages where timestamp = (select max(timestamp) from messages)".to_owned(), Bound::Exact),
        (by_logger("1", "having count(*) filter (where severity = 6) = 0"), Bound::Doubtful),
        (by_logger("1", "having count(*) < 5 and max(pid) > 5"), Bound::Doubtful),
        (by_logger("min(pid)", ""), Bound::Upper),
        (by_logger("10 - count(*)", ""), Bound::Upper),
        (by_logger("now() - max(timestamp)", ""), Bound::Upper),
        (by_logger("avg(pid)", ""), Bound::Unknown),
        (by_logger("coalesce(max(pid), 999)", ""), Bound::Unknown),
        (by_logger("count(*) filter (where severity <= 3) / count(*)", ""), Bound::Unknown),
        (by_logger("sum(case when type = 'start' then 1 else -1 end)", ""), Bound::Unknown),
        ("select pid from messages order by timestamp desc limit 1".to_owned(), Bound::Unknown),
        (by_logger("1", "having count(*) < 5"), Bound::Doubtful),
        ("select 1 where not exists (select 1 from messages)".to_owned(), Bound::Doubtful),
        ("select logger from messages except select service from spans".to_owned(), Bound::Doubtful),
        (
            "select count(*) from messages left join spans on logger = service where name is null".to_owned(),
            Bound::Doubtful,
        ),
    ] {
        let found = Bound::from_column(schema(&sql).await.fields().last().unwrap());
        if found != expected {
            wrong.push((sql, found));
        }
    }
    assert_eq!(wrong, []);
}

#[tokio::test]
async fn an_absent_group_is_zero_only_if_the_result_has_all_counts() {
    for (value, rest, expected) in [
        ("count(*)", "order by 2", true),
        ("sum(pid) / 60", "having logger <> 'test'", true),
        ("avg(pid)", "", false),
        ("count(*)", "having count(*) < 10", false),
        ("count(*)", "order by 2 limit 5", false),
    ] {
        let sql = format!("select logger, {value} from messages where severity < 7 group by 1 {rest}");
        assert_eq!(is_zero_if_absent(schema(&sql).await.field(1)), expected, "{sql}");
    }
}
