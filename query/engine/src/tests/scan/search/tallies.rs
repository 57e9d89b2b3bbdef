//! Tests that aggregates over tallied rows give the same results as a plain scan, and read little. Rows are *tallied*
//! when the scan replaces those that a query cannot tell apart by one row with a count.
use super::skipping::{counter, scan};
use super::streams::{cluster, store_of, time_of};
use super::*;

const KEYS: [&str; 12] = [
    "logger",
    "severity <= 3",
    "service_of(logger, fields['service.name'])",
    "coalesce(fields['absent'], fields['namespace'], '')",
    "fields['status']",
    "try_cast(fields['ms'] as double) > 200",
    "fields['trace'] is null",
    "time_bucket(interval '1 second', timestamp)",
    "time_bucket(interval '700 milliseconds', timestamp)",
    "date_trunc('second', timestamp)",
    "timestamp < TIME",
    "log_pattern(payload)",
];

/// The aggregates to compare. The values are whole numbers, so the sums do not depend on the order of additions.
const FUNCTIONS: [&str; 11] = [
    "count(*)",
    "count(fields['status'])",
    "count(*) filter (where severity <= 3)",
    "count(*) filter (where logger = 'nobody')",
    "min(timestamp)",
    "max(timestamp)",
    "max(timestamp) filter (where fields['status'] = '500')",
    "min(fields['node'])",
    "sum(2.0) filter (where fields['pod'] = 'pod-1')",
    "avg(try_cast(fields['status'] as double))",
    "max(received_at)",
];

const CONDITIONS: [&str; 7] = [
    "true",
    "timestamp >= TIME",
    "timestamp between TIME and TIME",
    "timestamp > TIME and logger != 'db'",
    "fields['namespace'] = 'namespace-1' or severity = 3",
    "payload like '%bucket%' and timestamp <= TIME",
    "pid % 2 = 0",
];

fn aggregates(seed: u8, count: usize) -> Vec<String> {
    let mut random = Queries(TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]));
    let aggregate = |_| {
        let keys = Vec::from_iter((0..random.below(4)).map(|at| format!("{} as k{at}, ", random.pick(&KEYS))));
        let functions = Vec::from_iter((0..3).map(|at| format!("{} as f{at}", random.pick(&FUNCTIONS))));
        let mut sql = format!(
            "select {}{} from messages where {} group by all order by {}f0",
            keys.concat(),
            functions.join(", "),
            random.pick(&CONDITIONS),
            String::from_iter((0..keys.len()).map(|at| format!("k{at}, ")))
        );
        while sql.contains("TIME") {
            sql = sql.replacen("TIME", &time_of(random.below(4_000) * 3), 1);
        }
        sql
    };
    (0..count).map(aggregate).collect()
}

#[tokio::test]
async fn tallies_give_the_results_of_a_plain_scan() {
    let messages = cluster(4);
    let store = store_of(&messages).await;
    let rows = batch_of(messages.into_iter());
    compare(&store, rows.clone(), &aggregates(5, 2 * random_count()), "originals").await;
    compact(&store, 0, None).await;
    compare(&store, rows, &aggregates(6, 2 * random_count()), "merged").await;
}

#[tokio::test]
async fn rows_that_are_alike_leave_the_scan_as_one() {
    let store = FakeStore::new(Arc::default());
    store_segment(&store, "b", 0, vec![(Table::Messages, batch_of(cluster(1).into_iter()))]).await;
    let sql = "select logger, fields['absent'] as a, count(*) as n, max(timestamp) as t from messages group by 1, 2";
    assert_eq!(counter(&store.engine(Config::default(), None), sql, "tallied_groups").await, 3);
    assert_eq!(scan(&store.engine(Config::default(), None), sql).await.1.rows, 12_000);
}

#[tokio::test]
async fn a_field_that_no_row_has_is_known_without_reading_the_maps() {
    let store = FakeStore::new(Arc::default());
    store_segment(&store, "b", 0, vec![(Table::Messages, batch_of(cluster(1).into_iter()))]).await;
    let engine = store.engine(Config::default(), None);
    let of_present = scan(&engine, "select fields['rare'] from messages").await.1.bytes;
    let (rows, of_absent) = scan(&engine, "select fields['absent'], fields['unknown'] from messages").await;
    assert!(rows == 12_000 && of_absent.bytes * 10 < of_present, "{of_absent:?} against {of_present}");
}
