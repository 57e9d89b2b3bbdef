//! Tests the measures, bounds and notes in a result's schema, across different ways to write the same SQL.
use super::{Bound, Measure, notes};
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
        (by_logger("case when max(pid) > 5 then 1 else 0 end", ""), Bound::Lower),
        (by_logger("sum(count(*)) over ()", ""), Bound::Lower),
        (format!("with c as ({counts} union all {counts}) select max(n) from c"), Bound::Lower),
        ("select count(*) from messages where logger in (select service from spans)".to_owned(), Bound::Lower),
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
async fn text_order_of_a_field_is_noted() {
    for (sql, expected) in [
        ("select greatest(fields['bytes'], '0') from messages", &["fields['bytes']"][..]),
        (
            "select max(fields['bytes']), min(payload ->> 'ms') from messages",
            &["fields['bytes']", "json_get(payload, 'ms')"],
        ),
        ("select max(fields['bytes'])::int, min(type) from messages", &[]),
        ("select payload from messages order by pid, fields['a'] desc limit 3", &["fields['a']"]),
        ("select fields['a'] as a from messages order by a", &["fields['a']"]),
        ("select a from (select coalesce(fields ->> 'a', '0') as a from messages) order by a", &["fields['a']"]),
        ("select arg_max(fields['a'], fields['b']) from messages", &["fields['b']"]),
        ("select 1 from messages order by ifnull(fields['a'], 0)", &["fields['a']"]),
        ("select 1 from messages order by case when pid > 0 then fields['a'] else 0 end", &["fields['a']"]),
        ("select 1 from messages order by nvl2(fields['a'], fields['b'], 0)", &["fields['b']"]),
        ("select lag(fields['a']) over (order by pid) as a from messages order by a", &["fields['a']"]),
        ("select rank() over (order by attributes['it''s']) from spans", &["attributes['it''s']"]),
        ("select 1 from messages where fields['a'] > fields['b']", &["fields['a']", "fields['b']"]),
        ("select 1 from messages where fields['a'] between '1' and '20'", &["fields['a']"]),
        ("select 1 from messages a join messages b on a.fields['a'] < b.payload", &["fields['a']"]),
        ("select 1 from spans where exists (select 1 from messages where fields['a'] > '5')", &["fields['a']"]),
        ("select 1 from messages where fields['a'] > 5 and fields['b'] > '2026-03' and fields['c'] = '5'", &[]),
        ("select pid from messages group by 1 having max(fields['a']) > 5", &[]),
        ("select * from (select max(fields['a']) as top from messages) where top > 5", &["fields['a']"]),
        ("select max(fields['a']) as top from messages group by pid having top > 5 order by top", &["fields['a']"]),
        ("select 1 from messages order by payload ->> 'ms'", &["json_get(payload, 'ms')"]),
        ("select fields['a'], count(*) from messages group by 1 order by 1", &["fields['a']"]),
        ("select fields['a'], count(*) from messages group by 1 order by 2, 1", &[]),
        ("select max(try_cast(fields['a'] as double)), max(fields['a']::text) from messages", &[]),
        ("select fields['a'], max(payload) from messages group by 1 order by 2", &[]),
    ] {
        let schema = schema(sql).await;
        let noted: Vec<&str> = notes(&schema).map(|note| note.split_once(" is ordered as text").unwrap().0).collect();
        assert_eq!(noted, expected, "{sql}");
    }
}

#[tokio::test]
async fn what_makes_sense_only_in_hive_is_noted() {
    for (mistake, meant, advice) in [
        ("tokens[0]", "tokens[1]", "list[1]"),
        ("substr(payload, 0, 2)", "substr(payload, 0)", "n - 1"),
        ("substr(payload, -2)", "substr(payload, 2)", "right(text, n)"),
        ("json_get_str(payload, '$.a')", "json_get_str(payload, '$ref')", "get_json_object"),
        (r"regexp_extract(payload, '(\\d+)', 1)", r"regexp_extract(payload, 'C:\\data\d')", "no escapes"),
    ] {
        let noted = schema(&format!("select 1 from messages where {mistake} = 'a'")).await;
        assert!(notes(&noted).any(|note| note.contains(advice)), "{mistake}");
        assert_eq!(notes(&*schema(&format!("select {meant} from messages")).await).count(), 0, "{meant}");
    }
}

#[tokio::test]
async fn a_lost_zone_or_fraction_and_a_misspelt_day_are_noted() {
    let in_tokyo = |time: &str| format!("select t at time zone 'Asia/Tokyo' from (select {time} as t from messages)");
    let without_zone = |time: &str| format!("select ({time})::timestamp from messages");
    let first_day = |day: &str| format!("select pid from messages group by 1 having min(dt) >= '{day}'");
    let largest = |text: &str| format!("select 1 from (select max({text}) as top from messages) where top > 5");
    let month = |day: &str| format!("select 1 from (select {day} as dt from messages) where dt > '202612'");
    let branch = |day: &str| format!("select case day when '{day}' then 1 end from (select dt as day from messages)");
    let beside = |first: &str| format!("select case {first} when 'b' then 1 when dt then 2 end from messages");
    let choice = |time: &str| format!("select coalesce({time}, now()) from messages");
    let growth = |first: &str| {
        format!("with recursive r (f) as (select {first} union select f * 1.05 from r where f < 110) select f from r")
    };
    let series = |condition: &str| {
        let step = format!("select 1 union all select n * 2 from r where {condition} order by n");
        format!("with recursive r (n) as ({step}) select n from r limit 3")
    };
    let beside_local = |day: &str| format!("values ({day} '2026-12-28'), (now() at time zone 'Asia/Tokyo')");
    let megabytes = |divisor: &str| format!("select sum(pid) / {divisor} from messages");
    for (mistake, meant, advice) in [
        (megabytes("1024^2"), megabytes("power(1024, 2)"), "write power(a, b)"),
        ("select 5242880 / 1024^2".to_owned(), "select 5242880 / 1024".to_owned(), "write power(a, b)"),
        (series("n > 0"), series("n < 9"), "ORDER BY is ignored"),
        (beside_local("date"), beside_local("timestamp"), "becomes a time in UTC"),
        (choice("timestamp at time zone 'Asia/Tokyo'"), choice("timestamp"), "only one zone"),
        (growth("100"), growth("100::double"), "drops the fractions"),
        (in_tokyo("date_trunc('hour', from_unixtime(pid))"), in_tokyo("max(from_unixtime(pid))"), "write to_timestamp"),
        (without_zone("timestamp at time zone 'Asia/Tokyo'"), without_zone("timestamp"), "to_local_time"),
        (first_day("2026-12-28 10:00"), first_day("20261228"), "dt is compared as text"),
        (branch("28.12.2026"), branch("20261228"), "dt is compared as text"),
        (beside("'a'"), beside("payload"), "dt is compared as text"),
        (largest("type::text"), largest("fields['ms']"), "cast it first"),
        (largest("'9'") + ".5", largest("type"), "cast it first"),
        (month("dt"), month("replace(dt, '-', '')"), "dt is compared as text"),
    ] {
        let noted = schema(&mistake).await;
        assert!(notes(&noted).any(|note| note.contains(advice)), "{mistake}");
        assert_eq!(notes(&*schema(&meant).await).count(), 0, "{meant}");
    }
}

#[tokio::test]
async fn relying_on_the_order_of_a_subquery_is_noted() {
    let sorted = "(select * from messages order by timestamp)";
    for (mistake, meant) in [
        ("collect_list(type)", "collect_list(type order by timestamp)"),
        ("string_agg(type, '>')", "max(type)"),
        ("last_value(type)", "any_value(type)"),
        ("row_number() over ()", "row_number() over (order by timestamp)"),
        ("lag(type) over (partition by pid)", "count(*) over (partition by pid)"),
        ("sum(pid) over (rows unbounded preceding)", "sum(pid) over ()"),
        ("distinct on (pid) type", "distinct type"),
    ] {
        let noted = schema(&format!("with s as {sorted} select {mistake} from s where pid > 0")).await;
        assert!(notes(&noted).any(|note| note.contains("ignores the ORDER BY")), "{mistake}");
        assert_eq!(notes(&*schema(&format!("select {meant} from {sorted}")).await).count(), 0, "{meant}");
        assert_eq!(notes(&*schema(&format!("select {mistake} from messages")).await).count(), 0, "{mistake}");
    }
}
