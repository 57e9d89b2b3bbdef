//! Tests that aggregates of `metrics` give the same results from rollups as from rows, and that queries which rollups
//! cannot answer read the rows.
use super::fake_store::{Behavior, FakeStore};
use super::merged::{compact, keys, store_segment, warehouse};
use super::store_outage::lenient;
use super::*;
use crate::{Condition, ErrorKind, Permissions};
use arrow::array::BooleanArray;
use metlog_compactor::{Compactor, RowFilter, Settings};
use metlog_model::time::SECOND;
use metlog_model::window::{Metric, MetricData, Percentile, Timer};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use sketches_ddsketch::DDSketch;
use std::time::Duration;

/// Returns a window of random metrics. The values are whole numbers, so that the order of additions does not matter.
pub(super) fn window(end: i64, hostname: &str, random: &mut StdRng) -> Window {
    let [a, b, c, d] = [(); 4].map(|()| f64::from(random.random_range(1..1_000)));
    let mut sketch = DDSketch::new(sketches_ddsketch::Config::defaults());
    [a, b].into_iter().for_each(|sample| sketch.add(sample));
    let sum = a + b;
    let sum_squares = a * a + b * b;
    let upper = a.max(b);
    let timer = Timer {
        // The sample rate changes within each minute.
        count: if end / SECOND % 60 < 30 { 20.0 } else { 2.0 },
        samples: 2,
        sum,
        sum_squares,
        lower: a.min(b),
        upper,
        mean: sum / 2.0,
        median: sum / 2.0,
        std: (a - b).abs() / 2.0,
        percentiles: vec![Percentile { percent: 90.0, count: 2, mean: sum / 2.0, bound: upper, sum, sum_squares }],
        sketch: sketch.to_java_bytes(),
    };
    let metric = |name: &str, zone: Option<&str>, data| {
        let tags = zone.into_iter().map(|zone| ("zone".to_owned(), zone.to_owned())).collect();
        Metric { name: name.into(), tags, fresh: true, data }
    };
    let rows = vec![
        metric("cart.time", None, MetricData::Timer(Some(Box::new(timer)))),
        metric("cart.hits", Some("east"), MetricData::Counter { count: c }),
        metric("cart.hits", Some(""), MetricData::Counter { count: d }),
        metric("cart.hits", Some("east"), MetricData::Gauge { value: a - b }),
        metric("disk", None, MetricData::Gauge { value: d }),
    ];
    Window { end, length: 10 * SECOND, hostname: hostname.into(), values: 5, bad_lines: 0, packets: 1, lines: 5, rows }
}

/// Returns a store with the first three minutes of two hours from two hosts, and a listener with one more window.
async fn filled() -> (Arc<FakeStore>, Arc<FakeHot>) {
    let store = FakeStore::new(Arc::default());
    let mut random = StdRng::seed_from_u64(1);
    for (segment, host) in [(0, "b"), (0, "c"), (1, "b"), (1, "c")] {
        let start = Hour(HOUR.0 + segment).start();
        let windows: Vec<Window> = (0..18).map(|nth| window(start + nth * 10 * SECOND, host, &mut random)).collect();
        store_segment(&store, host, segment as u64, vec![(Table::Metrics, metrics_rows(&windows).unwrap())]).await;
    }
    let hot = FakeHot::new(1, Vec::new());
    *hot.metrics.lock() = vec![metrics_rows([&window(HOUR.start() + SECOND, "a", &mut random)]).unwrap()];
    (store, hot)
}

/// Makes the merged objects unreadable, so that only rollups can answer a query.
async fn archive_rows(store: &FakeStore) {
    let copies = keys(store, "merged/metrics").await;
    store.reading_of.lock().extend(copies.into_iter().map(|key| (key, Behavior::Archived)));
}

const FROM_ROLLUPS: [&str; 13] = [
    "select date_trunc('minute', timestamp), sum(scaled(sum, count, samples)) / sum(count), \
     sum(scaled(percentiles['sum_90'], count, samples)) from metrics where kind = 'timer' group by 1",
    "select dt, hour, sketch_quantile(sketch_merge(sketch), 0.99) from metrics where name = 'cart.time' group by 1, 2",
    "select name, kind, hostname, tags['zone'], count(*), sum(count), sum(sum), sum(samples), sum(sum_squares), min(min), \
     max(max), max(timestamp), max(window_seconds) from metrics group by 1, 2, 3, 4",
    "select date_bin(interval '2 minutes', timestamp), avg(value), sum(value), min(value), max(value), count(value) \
     from metrics where timestamp >= '2026-03-04T05:00:00Z' and timestamp < '2026-03-04T07:00:00Z' group by 1",
    "select date_trunc('minute', timestamp), max(percentiles['upper_90']), sum(percentiles['sum_90']) from metrics group by 1",
    "select time_bucket(interval '1 hour', timestamp - interval '1 microsecond'), sum(count) from metrics group by 1",
    "select date_trunc('day', timestamp), sum(count) filter (where kind = 'counter'), avg(value) from metrics group by 1",
    "select count(*), count(value), avg(value), sum(count) from metrics where name = 'absent' or hostname = 'none'",
    "select distinct name, kind from metrics",
    "select name, count(distinct hostname), min(hostname) from metrics group by 1",
    "select upper(m.n), sum(m.c) from (select name as n, count as c from metrics) m where length(m.n) > 4 group by 1",
    "select max(n) from (select count(*) as n from metrics group by name union all select count(*) from metrics)",
    "select a.name, a.s / b.s from (select name, sum(count) s from metrics group by 1) a, (select sum(count) s from metrics) b",
];

const FROM_ROWS: [&str; 18] = [
    "select sum(count) from metrics where timestamp > '2026-03-04T05:00:00Z'",
    "select sum(count) from metrics where timestamp <= '2026-03-04T06:01:30Z'",
    "select sum(count) from metrics where timestamp != '2026-03-04T05:00:20Z'",
    "select sum(count) from metrics where count > 500",
    "select sum(count) filter (where count > 500) from metrics",
    "select sum(distinct count) from metrics",
    "select max(count), sum(count) from metrics",
    "select avg(count) from metrics",
    "select min(timestamp) from metrics where kind = 'timer' and hour = 6",
    "select sum(percentiles['upper_90']) from metrics",
    "select sum(percentiles['otlp.total']) from metrics",
    "select sum(length(name)) from metrics",
    "select date_bin(interval '90 seconds', timestamp), sum(count) from metrics group by 1",
    "select date_bin(interval '1 hour', timestamp, '2026-03-04T05:00:30Z'), sum(count) from metrics group by 1",
    "select date_trunc('minute', timestamp - interval '1 microsecond'), sum(count) from metrics group by 1",
    "select date_trunc('minute', timestamp), sketch_quantile(sketch_merge(sketch), 0.5) from metrics group by 1",
    "select date_trunc('hour', timestamp at time zone '+00:59'), sum(count) from metrics group by 1",
    "select name, kind, count(*) from metrics group by rollup (name, kind)",
];

/// Returns the rows of a result as sorted texts, so that results can be compared regardless of order.
pub(super) async fn rows(engine: &Engine, sql: &str) -> Result<Vec<String>, Error> {
    let mut rows: Vec<String> = ask(engine, sql).await?.as_array().unwrap().iter().map(Value::to_string).collect();
    rows.sort();
    Ok(rows)
}

#[tokio::test]
async fn results_from_rollups_equal_those_from_rows() {
    let (store, hot) = filled().await;
    let engine = || store.engine(Config::default(), Some(hot.clone()));
    let mut expected = Vec::new();
    for sql in FROM_ROLLUPS {
        // The added limit keeps the optimiser from substituting rollups.
        let plain = sql.replace("from metrics", "from (select * from metrics limit 10000) metrics");
        expected.push(rows(&engine(), &plain).await.unwrap());
    }
    compact(&store, 0, None).await;
    archive_rows(&store).await;
    for (sql, expected) in FROM_ROLLUPS.into_iter().zip(expected) {
        assert_eq!(rows(&engine(), sql).await, Ok(expected), "{sql}");
    }
}

#[tokio::test]
async fn queries_that_tell_combined_rows_apart_read_the_rows() {
    let (store, hot) = filled().await;
    compact(&store, 0, None).await;
    let engine = store.engine(Config::default(), Some(hot));
    // The range has windows 2 to 17 of the first hour, read from rows, and 0 to 17 of the second, read from a rollup.
    let cut = "select count(*) as n from metrics where name = 'disk' and timestamp > '2026-03-04T05:00:10Z'";
    check(ask(&engine, cut).await, json!([{"n": 2 * (16 + 18)}]));
    archive_rows(&store).await;
    for sql in FROM_ROWS {
        assert_eq!(rows(&engine, sql).await.map_err(|error| error.kind), Err(ErrorKind::Storage), "{sql}");
    }
}

#[tokio::test]
async fn restricted_reader_sees_only_the_rollups_of_its_series() {
    let (store, _) = filled().await;
    compact(&store, 0, None).await;
    let engine = store.engine(Config::default(), None);
    let reader = Permissions::reader("ann", Some(vec!["disk".into()]));
    let count = async |from: &str| {
        let sql = format!("select count(*) from metrics where timestamp >= '2026-03-04T{from}Z'");
        let result = engine.query_within(&sql, &reader, Duration::from_secs(60), true).await.unwrap();
        Int64Array::from(result.collect().await.unwrap()[0].column(0).to_data()).value(0)
    };
    assert_eq!(count("05:00:20").await, 2 * (16 + 18));
    archive_rows(&store).await;
    assert_eq!(count("06:00:00").await, 2 * 18);
}

#[tokio::test]
async fn unreadable_rollup_or_summary_gives_way_to_the_rows() {
    for (directory, sql) in [
        ("merged/metric_hours", "select hour, count(*), sum(count) from metrics group by 1 order by 1"),
        (
            "merged/metric_minutes",
            "select date_trunc('minute', timestamp), count(*) from metrics group by 1 order by 1",
        ),
        ("merged/metric_series", "select distinct hour, name from metric_series order by 1, 2"),
    ] {
        for damage in ["deleted", "truncated", "overwritten", "archived"] {
            let (store, _) = filled().await;
            let engine = || store.engine(Config::default(), None);
            let expected = ask(&engine(), sql).await.unwrap();
            compact(&store, 0, None).await;
            let sides = keys(&store, directory).await;
            assert_eq!(sides.len(), 2);
            for key in sides {
                let path = Path::from(key.as_str());
                let size = store.inner.head(&path).await.unwrap().size as usize;
                match damage {
                    "deleted" => store.inner.delete(&path).await.unwrap(),
                    "truncated" => drop(store.inner.put(&path, vec![0_u8; size / 2].into()).await.unwrap()),
                    "overwritten" => drop(store.inner.put(&path, vec![0_u8; size].into()).await.unwrap()),
                    _ => store.reading_of.lock().extend([(key, Behavior::Archived)]),
                }
                assert_eq!(lenient(&engine(), sql).await, Ok((expected.clone(), None)), "{path} is {damage}");
                assert_eq!(ask(&engine(), sql).await.as_ref(), Ok(&expected), "{path} is {damage}");
            }
        }
    }
}

#[tokio::test]
async fn unreadable_rollup_costs_only_the_rows_of_its_own_hour() {
    const COUNT: &str = "select count(*) as n, count(value) as v from metrics";
    let (store, _) = filled().await;
    compact(&store, 0, None).await;
    let rollups = keys(&store, "merged/metric_hours").await;
    let copies = keys(&store, "merged/metrics").await;
    let archive = |key: &str| store.reading_of.lock().extend([(key.to_owned(), Behavior::Archived)]);
    archive(&rollups[0]);
    archive(&copies[1]);
    let (rows, partial) = lenient(&store.engine(Config::default(), None), COUNT).await.unwrap();
    assert_eq!((&rows[0]["n"], partial), (&json!(360), None));
    archive(&copies[0]);
    let (rows, partial) = lenient(&store.engine(Config::default(), None), COUNT).await.unwrap();
    assert_eq!((&rows[0]["n"], partial.is_some()), (&json!(180), true));
}

pub(super) struct Matching(pub(super) Condition);

impl RowFilter for Matching {
    fn matches(&self, rows: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        Ok(self.0.evaluate(rows).unwrap())
    }
}

#[tokio::test]
async fn rollups_are_erased_and_expire_with_their_rows() {
    const HOSTS: &str = "select hostname, count(*) as n from metrics group by 1 order by 1";
    for replace_after in [None, Some(Duration::from_secs(3_600))] {
        let (store, _) = filled().await;
        let rollups = async || [keys(&store, "merged/metric_minutes").await, keys(&store, "merged/metric_hours").await];
        let engine = store.engine(Config::default(), None);
        compact(&store, 8, replace_after).await;
        check(ask(&engine, HOSTS).await, json!([{"hostname": "b", "n": 180}, {"hostname": "c", "n": 180}]));
        let before = rollups().await;
        assert_eq!(before.each_ref().map(Vec::len), [2, 2]);

        let of_host = Matching(Condition::new(Table::Metrics, "hostname = 'b'").unwrap());
        Compactor::new(warehouse(&store), Settings::default()).erase(Table::Metrics, &of_host).await.unwrap();
        assert!(rollups().await.concat().iter().all(|key| !before.concat().contains(key)));
        check(ask(&engine, HOSTS).await, json!([{"hostname": "c", "n": 180}]));
        compact(&store, 8, replace_after).await;
        assert!(rollups().await.iter().all(|keys| keys.len() >= 2), "each hour has its rollups again");
        check(ask(&engine, HOSTS).await, json!([{"hostname": "c", "n": 180}]));

        let capped = Settings { max_bytes: Some(1), ..Settings::default() };
        let mut compactor = Compactor::new(warehouse(&store), capped).with_clock(|| Hour(HOUR.0 + 100).start());
        compactor.run(metlog_compactor::Mode::Complete).await.unwrap();
        assert_eq!(rollups().await.map(|keys| keys.len()), [0, 0]);
        check(ask(&engine, HOSTS).await, json!([]));
    }
}
