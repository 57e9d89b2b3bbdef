//! Tests `gauge_points` against a model that looks at each second, wherever the rows are and however they are sliced.
use super::fake_store::FakeStore;
use super::merged::{compact, store_segment};
use super::*;
use crate::ErrorKind;
use metlog_model::sent::idle::Rhythm;
use metlog_model::time::{SECOND, rfc3339};
use metlog_model::window::{Metric, MetricData};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;

/// The range of each chart, in seconds after the start of [`HOUR`].
const FROM: i64 = 2 * 3_600 + 100;
const TO: i64 = FROM + 3_000;
const BUCKET: i64 = 600;

/// The values of a gauge by the ends of their windows of ten seconds.
type Reports = Vec<(i64, f64)>;

fn time(seconds: i64) -> String {
    rfc3339(HOUR.start() + seconds * SECOND)
}

fn window(end: i64, rows: Vec<Metric>) -> Window {
    let end = HOUR.start() + end * SECOND;
    Window { end, length: 10 * SECOND, hostname: "h1".into(), values: 1, bad_lines: 0, packets: 1, lines: 1, rows }
}

fn gauge(tags: &[(&str, &str)], value: f64) -> Metric {
    let tags = tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    Metric { name: "pool".into(), tags, fresh: true, data: MetricData::Gauge { value } }
}

/// Stores every other window in the same object, because only an hour with several objects is merged.
async fn stored(windows: &[Window]) -> Arc<FakeStore> {
    let store = FakeStore::new(Arc::default());
    for half in 0..2 {
        let rows = metrics_rows(windows.iter().skip(half).step_by(2)).unwrap();
        store_segment(&store, "b", half as u64 + 1, vec![(Table::Metrics, rows)]).await;
    }
    store
}

fn chart(statistics: &str, condition: &str) -> String {
    let [from, to] = [FROM, TO].map(time);
    format!(
        "select line, unnest(points) as point from (select tags['group'] as line, \
           gauge_points('{from}', '{to}', interval '{BUCKET} seconds', 'UTC', {statistics}) as points from metrics \
           where timestamp > '{from}' and timestamp <= '{to}' and name = 'pool' and {condition} group by 1)"
    )
}

/// Returns the statistics of each point, by line and then by time.
async fn points(engine: &Engine, statistics: &str, condition: &str) -> Vec<Vec<Option<f64>>> {
    let sql = format!("select point from ({}) order by line, point['time']", chart(statistics, condition));
    let values = |row: &Value| {
        (1..=statistics.split(',').count()).map(|nth| row["point"][format!("value{nth}")].as_f64()).collect()
    };
    ask(engine, &sql).await.unwrap().as_array().unwrap().iter().map(values).collect()
}

#[track_caller]
fn assert_close(found: &[Vec<Option<f64>>], expected: &[Vec<Option<f64>>]) {
    let is_close = |(a, b): (&Option<f64>, &Option<f64>)| a.zip(*b).map_or(a == b, |(a, b)| (a - b).abs() < 1e-6);
    let are_close = found.iter().flatten().zip(expected.iter().flatten()).all(is_close);
    assert!(found.len() == expected.len() && are_close, "{found:?}\n{expected:?}");
}

fn random_reports(random: &mut StdRng) -> Reports {
    let mut reports = Reports::new();
    let mut time = random.random_range(0..TO / 10) * 10;
    for _ in 0..random.random_range(1..=3) {
        let interval = *[10, 60, 400].choose(random).unwrap();
        for _ in 0..*[1, 3, 4, 20].choose(random).unwrap() {
            time += interval;
            reports.push((time, f64::from(random.random_range(1..100))));
        }
        time += *[100, 1_000, 4_000].choose(random).unwrap();
    }
    reports
}

/// Returns a gauge's value during a second of the range. A value counts from the start of its window.
fn value_in(reports: &Reports, second: i64) -> Option<f64> {
    let begun = &reports[..reports.partition_point(|(end, _)| end - 10 <= second)];
    let mut rhythm = Rhythm::default();
    begun.iter().for_each(|(end, _)| rhythm.add(end * SECOND));
    let lasts = second * SECOND < rhythm.end(Config::default().idle_after)?;
    lasts.then_some(begun.last()?.1)
}

/// Returns the sum, last value, mean, minimum, maximum and deviation of one line in a bucket.
fn modelled(line: &[Reports], seconds: std::ops::Range<i64>) -> Option<Vec<Option<f64>>> {
    let courses = Vec::from_iter(line.iter().map(|it| Vec::from_iter(seconds.clone().map(|at| value_in(it, at)))));
    let mean = |values: &[f64]| values.iter().sum::<f64>() / values.len() as f64;
    let values = Vec::from_iter(courses.iter().flatten().flatten().copied());
    let first = courses.iter().filter_map(|course| course.iter().position(Option::is_some)).min()?;
    let last = courses.iter().filter_map(|course| course.iter().rposition(Option::is_some)).max()?;

    let has_ended = courses.iter().any(|course| course.windows(2).any(|pair| pair[0].is_some() && pair[1].is_none()));
    let each = courses.iter().map(|course| Vec::from_iter(course.iter().flatten().copied()));
    let sum = match has_ended {
        true => values.iter().sum::<f64>() / (last + 1 - first) as f64,
        false => each.filter(|values| !values.is_empty()).map(|values| mean(&values)).sum(),
    };
    let centre = mean(&values);
    Some(vec![
        Some(sum),
        courses.iter().filter_map(|course| *course.last()?).reduce(|a, b| a + b),
        Some(centre),
        values.iter().copied().reduce(f64::min),
        values.iter().copied().reduce(f64::max),
        Some(mean(&Vec::from_iter(values.iter().map(|value| (value - centre).powi(2)))).sqrt()),
    ])
}

#[tokio::test]
async fn random_gauges_have_the_points_of_the_model() {
    let statistics = "'sum', 'last', 'mean', 'min', 'max', 'std'";
    for seed in 0..random_cases(2, 100) as u64 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut lines = [(); 6].map(|()| Vec::from_iter((0..4).map(|_| random_reports(&mut random))));
        lines.iter_mut().flatten().for_each(|reports| reports.retain(|(end, _)| *end <= TO));
        let mut windows = Vec::new();
        for (line, pod) in (0..6).flat_map(|line| (0..4).map(move |pod| (line, pod))) {
            let row = |value| vec![gauge(&[("group", &line.to_string()), ("pod", &pod.to_string())], value)];
            windows.extend(lines[line][pod].iter().map(|(end, value)| window(*end, row(*value))));
        }

        let expected = |lines: &[Vec<Reports>]| {
            let buckets = (FROM / BUCKET..=TO / BUCKET).map(|nth| FROM.max(nth * BUCKET)..TO.min((nth + 1) * BUCKET));
            Vec::from_iter(lines.iter().flat_map(|line| buckets.clone().filter_map(|seconds| modelled(line, seconds))))
        };
        let all = expected(&lines);
        lines.iter_mut().flatten().for_each(|reports| reports.retain(|(_, value)| *value > 30.0));
        let high = expected(&lines[1..3]);

        let store = stored(&windows).await;
        for _ in ["as written", "merged"] {
            let engine = store.engine(Config::default(), None);
            assert_close(&points(&engine, statistics, "true").await, &all);
            assert_close(&points(&engine, statistics, "value > 30 and tags['group'] in ('1', '2')").await, &high);
            compact(&store, 0, None).await;
        }
    }
}

#[tokio::test]
async fn more_reports_than_fit_in_memory_give_the_same_points() {
    let mut random = StdRng::seed_from_u64(1);
    let pods = Vec::from_iter((0..400).map(|pod| (pod.to_string(), random.random_range(FROM..TO))));
    let mut rows_at = |end: i64| {
        let alive = pods.iter().enumerate().filter(|(nth, (_, change))| nth % 4 != usize::from(end < *change));
        let row = |(nth, (pod, _)): (usize, &(String, i64))| {
            let scope = if nth % 3 == 0 { "shop" } else { "" };
            let tags = [("group", ["a", "b", "b"][nth % 3]), ("otel.scope.name", scope), ("pod", pod)];
            gauge(&tags, f64::from(random.random_range(1..100)))
        };
        alive.map(row).collect()
    };
    let store = stored(&Vec::from_iter((FROM - 100..=TO).step_by(10).map(|end| window(end, rows_at(end))))).await;

    let statistics = "'sum', 'last', 'mean', 'std', 0.9";
    let expected = points(&store.engine(Config::default(), None), statistics, "true").await;
    assert_eq!(expected.len(), 2 * 6);
    let small = store.engine(Config { memory_bytes: 2 << 20, ..Config::default() }, None);
    assert_close(&points(&small, statistics, "true").await, &expected);

    let tiny = store.engine(Config { memory_bytes: 32 << 10, ..Config::default() }, None);
    let error = ask(&tiny, &chart(statistics, "true")).await.unwrap_err();
    assert!(error.kind == ErrorKind::Limit && error.message.contains("memory"), "{error}");
}

#[tokio::test]
async fn a_wrong_call_is_refused_with_its_cause() {
    let engine = engine(&Arc::default(), None);
    let range = format!("'{}', '{}'", time(FROM), time(TO));
    let call = format!("gauge_points({range}, null, null, 'sum')");
    let of = |arguments: String| format!("select gauge_points({arguments}) from metrics group by name");
    for (sql, cause) in [
        (format!("select {call} from metrics"), "groups by"),
        (format!("select {call} from metrics group by value"), "groups by"),
        (format!("select {call}, count(*) from metrics group by name"), "only aggregate"),
        (format!("select {call} from (select * from metrics limit 5) group by name"), "`metrics` itself"),
        (of(range.clone()), "takes two times"),
        (of(format!("{range}, null, null, 'median'")), "a quantile from 0 to 1, not median"),
        (of(format!("{range}, null, null, value")), "must be constants"),
        (of("'soon', 'later', null, null".to_owned()), "must be times"),
        (of(format!("{range}, interval '1 millisecond', 'UTC'")), "at most 100000 buckets"),
    ] {
        let error = ask(&engine, &sql).await.unwrap_err();
        assert!(error.kind == ErrorKind::Sql && error.message.contains(cause), "{sql}: {error}");
    }
    check(ask(&engine, &chart("'sum'", "false")).await, json!([]));
}
