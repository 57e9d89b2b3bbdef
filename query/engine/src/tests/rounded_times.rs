//! Tests that a condition on a rounded time, or on `dt` as a date, reads only the objects that have matching rows.
use super::*;
use crate::plan::statistics::scanned;
use serde_json::json;

/// The hours of the objects, counted from [`HOUR`], a Wednesday in March. Some are in other months and years.
const HOURS: [i64; 10] = [-2_000, -78, -6, -5, 0, 18, 19, 115, 667, 8_000];

const ROUNDED: [&str; 11] = [
    "date_trunc('hour', timestamp)",
    "date_trunc('day', timestamp)",
    "date_trunc('WEEK', timestamp)",
    "date_trunc('month', dt::date)",
    "date_trunc('quarter', timestamp)",
    "date_trunc('year', timestamp)",
    "timestamp::date",
    "date(timestamp)",
    "dt::date",
    "dt::timestamp",
    "to_date(dt)",
];

const TESTS: [&str; 8] = [
    "= '2026-03-04'",
    ">= '2026-03-02'",
    "> date '2026-03-01'",
    "<= timestamp '2026-03-04 05:00:00.000000001'",
    "< date '2026-04-02' - 1",
    "<> '2026-01-01'",
    "between '2026-03-01' and '2026-03-04'",
    "in ('2026-01-01', '2026-03-02', '2026-03-05', '2026-04-01')",
];

const OTHER_CONDITIONS: [&str; 4] = [
    "(timestamp at time zone 'Europe/Berlin')::date = '2026-03-04'",
    "not (timestamp::date = '2026-03-04')",
    "timestamp::date not in ('2026-03-04', '2026-03-01', '2026-03-02', '2026-03-03')",
    "dt::date not between '2026-03-04' and '2026-03-05'",
];

#[test]
fn random_conditions_on_rounded_times_read_only_matching_objects() {
    let count: usize = random_cases(22, 88);
    on_a_workers_stack(async move {
        let store = Arc::new(InMemory::new());
        for hour in HOURS.map(|hours| Hour(HOUR.0 + hours)) {
            put(&*store, &key(Table::Messages, hour, "b", 1), &messages(hour, &["a"])).await;
        }
        let engine = engine_with(Config { cache_bytes: 0, ..Config::default() }, &store, None);
        // The lengths of the two lists have no common divisor, so a long enough run has every pair.
        let pairs = ROUNDED.iter().cycle().zip(TESTS.iter().cycle());
        let conditions = pairs.take(count).map(|(rounded, test)| format!("{rounded} {test}"));
        for condition in conditions.chain(OTHER_CONDITIONS.map(str::to_owned)).collect::<Vec<String>>() {
            // A condition in the select list is not rewritten, and so gives the expected count.
            let counted = format!("select sum(case when {condition} then 1 else 0 end) as n from messages");
            let expected = ask(&engine, &counted).await.unwrap()[0]["n"].as_u64().unwrap();
            let sql = format!("select count(payload) as n from messages where {condition}");
            check(ask(&engine, &sql).await, json!([{"n": expected}]));
            assert_eq!(scanned(&engine.query(&sql).await.unwrap().plan()).objects, expected, "{sql}");
        }
        for day in ["date_trunc('day', timestamp)", "timestamp::date", "dt::date"] {
            let groups = format!("(select {day} as day, max(payload) as last from messages group by 1)");
            let sql = format!("select last from {groups}, range(2) where day = '2026-03-04'");
            assert_eq!(scanned(&engine.query(&sql).await.unwrap().plan()).objects, 3, "{sql}");
        }
    });
}
