//! Tests how stored rows become points, which must match what carbon was sent, and how the index of names is loaded.
use super::*;
use futures::StreamExt;
use metlog_compactor::{Compactor, Mode};
use metlog_model::omitted_tags::OmittedTags;
use metlog_model::window::{Percentile, Timer};
use metlog_sink::parquet::Parquet;
use metlog_sink::{Batch, Sink};
use metlog_store::Store;
use object_store::ObjectStoreExt;

/// 2026-03-04T05:00:00Z.
const HOUR: i64 = 1_772_600_400;

fn counter(count: f64) -> MetricData {
    MetricData::Counter { count }
}

fn timer(samples: u64, sum: f64, sum_squares: f64) -> MetricData {
    let mean = sum / samples as f64;
    let part = Percentile { percent: 90.0, count: samples, mean, bound: sum, sum, sum_squares };
    MetricData::Timer(Some(Box::new(Timer {
        count: samples as f64 * 10.0,
        samples,
        sum,
        sum_squares,
        lower: 1.0,
        upper: sum,
        mean,
        median: mean,
        std: (sum_squares / samples as f64 - mean * mean).sqrt(),
        percentiles: vec![part],
        sketch: vec![1],
    })))
}

async fn values(fixture: &Fixture, target: &str, from: i64, until: i64) -> Value {
    let from = from.to_string();
    let until = until.to_string();
    let parameters = [("target", target), ("from", &from), ("until", &until), ("now", &until), ("format", "json")];
    let found = fixture.render(&parameters, 0).await.unwrap();
    let points = found[0]["datapoints"].as_array().unwrap_or_else(|| panic!("{target}: nothing"));
    points.iter().map(|point| point[0].clone()).collect()
}

fn numbers(values: &[Option<f64>]) -> Value {
    values.iter().map(|value| value.map_or(Value::Null, Value::from)).collect()
}

/// An idle series has the zeros or last values that carbon was sent, until `idle_after` has passed. Points before the
/// first value, and after that time, are null.
#[tokio::test]
async fn idle_series_have_what_carbon_was_told() {
    let windows = [
        window(
            HOUR + 20,
            "h",
            vec![metric("c", &[], counter(30.0)), metric("g", &[], MetricData::Gauge { value: 7.0 })],
        ),
        window(HOUR + 30, "h", vec![metric("t", &[], timer(2, 4.0, 10.0))]),
        window(HOUR + 60, "h", vec![metric("c", &[], counter(50.0))]),
    ];
    let fixture = Fixture::new(&windows, Naming::default(), 30);
    let some = Some;
    for (target, from, expected) in [
        (
            "stats.counters.c.count",
            0,
            [None, some(30.0), some(0.0), some(0.0), None, some(50.0), some(0.0), some(0.0), None],
        ),
        (
            "stats.counters.c.rate",
            0,
            [None, some(3.0), some(0.0), some(0.0), None, some(5.0), some(0.0), some(0.0), None],
        ),
        ("stats.gauges.g", 0, [None, some(7.0), some(7.0), some(7.0), None, None, None, None, None]),
        ("stats.timers.t.count", 0, [None, None, some(20.0), some(0.0), some(0.0), None, None, None, None]),
        ("stats.timers.t.mean", 0, [None, None, some(2.0), None, None, None, None, None, None]),
    ] {
        let found = values(&fixture, target, HOUR + from, HOUR + 90).await;
        assert_eq!(found, numbers(&expected), "{target}");
    }
    // The gauge is repeated even though the last value predates the requested range.
    assert_eq!(values(&fixture, "stats.gauges.g", HOUR + 20, HOUR + 40).await, numbers(&[some(7.0), some(7.0)]));
    // The future has no points.
    let asked = [
        ("target", "stats.counters.c.count"),
        ("from", "1772600460"),
        ("until", "1772600500"),
        ("format", "json"),
        ("now", "1772600470"),
    ];
    let found = fixture.render(&asked, 0).await.unwrap();
    assert_eq!(found[0]["datapoints"], serde_json::json!([[0.0, HOUR + 70]]));
}

/// A single scan for points yields every statistic that carbon gets for a timer.
#[tokio::test]
async fn a_timer_has_all_its_numbers() {
    let windows = [window(HOUR + 20, "h", vec![metric("t", &[("env", "x")], timer(4, 8.0, 30.0))])];
    let fixture = Fixture::new(&windows, Naming::default(), 0);
    let asked = [
        ("target", "seriesByTag('env=x')"),
        ("from", "1772600400"),
        ("until", "1772600430"),
        ("now", "1772600430"),
        ("format", "json"),
    ];
    let found = fixture.render(&asked, 0).await.unwrap();
    let found: Vec<(String, f64)> = found
        .as_array()
        .unwrap()
        .iter()
        .map(|series| {
            let name = series["target"].as_str().unwrap().strip_prefix("stats.timers.t.").unwrap();
            (name.strip_suffix(";env=x").unwrap().to_owned(), series["datapoints"][1][0].as_f64().unwrap())
        })
        .collect();
    let expected = [
        ("count", 40.0),
        ("count_90", 4.0),
        ("count_ps", 4.0),
        ("lower", 1.0),
        ("mean", 2.0),
        ("mean_90", 2.0),
        ("median", 2.0),
        ("std", 3.5_f64.sqrt()),
        ("sum", 8.0),
        ("sum_90", 8.0),
        ("sum_squares", 30.0),
        ("sum_squares_90", 30.0),
        ("upper", 8.0),
        ("upper_90", 8.0),
    ];
    assert_eq!(found.len(), expected.len());
    for ((name, value), (expected_name, expected)) in found.iter().zip(expected) {
        // The test's JSON parser is off in the last digit.
        assert!(
            name == expected_name && (value - expected).abs() < 1e-12,
            "{name}: {value}, {expected_name}: {expected}"
        );
    }
    assert_eq!(fixture.reads.load(Ordering::Relaxed), 2, "one for names, one for points");
}

/// Windows from several hosts with the same name form one series, unless the prefix contains `{hostname}`.
#[tokio::test]
async fn hosts_are_summed_unless_they_are_named() {
    let windows = [
        window(
            HOUR + 20,
            "b.x",
            vec![
                metric("c", &[], counter(3.0)),
                metric("g", &[], MetricData::Gauge { value: 2.0 }),
                metric("t", &[], timer(1, 1.0, 1.0)),
            ],
        ),
        window(
            HOUR + 20,
            "a.x",
            vec![
                metric("c", &[], counter(4.0)),
                metric("g", &[], MetricData::Gauge { value: 1.0 }),
                metric("t", &[], timer(3, 9.0, 27.0)),
            ],
        ),
    ];
    let fixture = Fixture::new(&windows, Naming::default(), 0);
    for (target, expected) in [
        ("stats.counters.c.count", 7.0),
        ("stats.counters.c.rate", 0.7),
        ("stats.gauges.g", 2.0),
        ("stats.timers.t.mean", 2.5),
        ("stats.timers.t.std", (28.0 / 4.0 - 6.25_f64).sqrt()),
        ("stats.timers.t.upper", 9.0),
        ("stats.timers.t.mean_90", 2.5),
        ("stats.timers.t.sum_90", 10.0),
        ("stats.timers.t.median", 2.5),
    ] {
        assert_eq!(values(&fixture, target, HOUR + 10, HOUR + 20).await, numbers(&[Some(expected)]), "{target}");
    }
    let naming = Naming { prefix: "{hostname}".into(), legacy_namespace: true };
    let fixture = Fixture::new(&windows, naming, 0);
    for (target, expected) in [
        ("a_x.stats_counts.c", 4.0),
        ("b_x.stats_counts.c", 3.0),
        ("b_x.stats.c", 0.3),
        ("sumSeries(*.stats_counts.c)", 7.0),
    ] {
        assert_eq!(values(&fixture, target, HOUR + 10, HOUR + 20).await, numbers(&[Some(expected)]), "{target}");
    }
}

/// Concurrent requests share one read of each hour, and only recent hours are read again soon.
#[tokio::test]
async fn names_are_read_once() {
    let fixture = Fixture::new(&[window(HOUR + 20, "h", vec![metric("c", &[], counter(1.0))])], Naming::default(), 0);
    let tree = |now: i64| fixture.names.tree(&fixture, HOUR - 50 * 3_600, HOUR + 60, now);
    let queries = || fixture.queries.load(Ordering::Relaxed);
    let (first, second) = futures::join!(tree(HOUR + 60), tree(HOUR + 60));
    assert_eq!((first.unwrap().series().count(), second.unwrap().series().count()), (1, 1));
    assert_eq!(queries(), 2, "the last day, then the rest, and once for both");
    tree(HOUR + 65).await.unwrap();
    assert_eq!(queries(), 2);
    tree(HOUR + 71).await.unwrap();
    assert_eq!(queries(), 3, "the last hours");
}

/// Over a long range, each point covers several windows. Counts are summed, bounds are the extremes, a mean covers all
/// samples, and a gauge is averaged.
#[tokio::test]
async fn a_long_time_has_coarser_points() {
    let row = |at: i64, count: f64| {
        let gauge = MetricData::Gauge { value: count };
        let samples = count as u64;
        let timer = timer(samples, count * count, count * count * count);
        window(HOUR + at, "h", vec![metric("c", &[], counter(count)), metric("g", &[], gauge), metric("t", &[], timer)])
    };
    // Two windows fall in the minute that begins at 60 s, and one in the next minute.
    let fixture = Fixture::new(&[row(60, 2.0), row(90, 4.0), row(120, 3.0)], Naming::default(), 30);
    for (target, expected) in [
        ("stats.counters.c.count", [6.0, 3.0]),
        ("stats.counters.c.rate", [0.1, 0.05]),
        ("stats.gauges.g", [3.0, 3.0]),
        ("stats.timers.t.mean", [20.0 / 6.0, 3.0]),
        ("stats.timers.t.upper", [16.0, 9.0]),
        ("stats.timers.t.median", [20.0 / 6.0, 3.0]),
        ("stats.timers.t.sum_90", [20.0, 9.0]),
        ("stats.timers.t.mean_90", [20.0 / 6.0, 3.0]),
        ("stats.timers.t.upper_90", [16.0, 9.0]),
    ] {
        let from = (HOUR - 3 * 86_400).to_string();
        let until = (HOUR + 120).to_string();
        let asked = [
            ("target", target),
            ("from", &from),
            ("until", &until),
            ("now", &until),
            ("format", "json"),
            ("noNullPoints", "1"),
        ];
        let found = fixture.render(&asked, 0).await.unwrap();
        let points = found[0]["datapoints"].as_array().unwrap();
        let times: Vec<i64> = points.iter().map(|point| point[1].as_i64().unwrap()).collect();
        assert_eq!(times, [HOUR + 60, HOUR + 120], "{target}");
        for (point, expected) in points.iter().zip(expected) {
            assert!((point[0].as_f64().unwrap() - expected).abs() < 1e-9, "{target}: {points:?}");
        }
    }
}

#[tokio::test]
async fn long_range_keeps_each_window_in_its_point_when_the_step_is_not_whole_minutes() {
    let row = |nth: i64| {
        let window = window(HOUR + 90 * nth, "h", vec![metric("c", &[], counter(nth as f64))]);
        Window { length: 90_000_000, ..window }
    };
    let fixture = Fixture::new(&[1, 2, 3, 4].map(row), Naming::default(), 0);
    let found = values(&fixture, "stats.counters.c.count", HOUR - 3 * 86_400, HOUR + 360).await;
    assert_eq!(found.as_array().unwrap().last_chunk(), Some(&[1.0, 2.0, 3.0, 4.0].map(Value::from)));
}

#[tokio::test]
async fn long_ranges_come_from_rollups_with_the_same_points() {
    let row = |nth: i64| {
        let number = (nth * 7 % 11) as f64;
        let samples = nth as u64 % 3 + 1;
        let MetricData::Timer(Some(timer)) = timer(samples, number * 6.0, 4_000.0) else { unreachable!() };
        let sketch = sketches_ddsketch::DDSketch::new(sketches_ddsketch::Config::defaults()).to_java_bytes();
        let timer = MetricData::Timer(Some(Box::new(Timer { sketch, ..*timer })));
        let gauge = MetricData::Gauge { value: number };
        let rows = vec![metric("c", &[], counter(number)), metric("g", &[], gauge), metric("t", &[], timer)];
        window(HOUR + nth / 2 * 10, ["a", "b"][nth as usize % 2], rows)
    };
    let windows: Vec<Window> = (0..36).map(row).collect();
    let store = Store { objects: Arc::new(InMemory::new()), prefix: Path::default(), folder: None, address: None };
    for (segment, windows) in (0..).zip(windows.chunks(18)) {
        let mut rows = TableMap::default();
        rows[Table::Metrics] = vec![metrics_rows(windows).unwrap()];
        let batch = Batch { listener: "a".into(), segment, rows, windows: Vec::new() };
        Parquet::new(Default::default(), store.clone()).write(&batch).await.unwrap();
    }
    Compactor::new(store.clone(), Default::default()).run(Mode::Complete).await.unwrap();
    let copy = store.objects.list(Some(&"merged/metrics".into())).next().await.unwrap().unwrap();
    store.objects.put(&copy.location, vec![0; copy.size as usize].into()).await.unwrap();
    let hot = Fixture::new(&windows, Naming::default(), 0);
    let engine = Engine::new(Config::default(), store.objects, Path::default(), None).unwrap();
    let merged = Fixture { engine, ..Fixture::new(&[], Naming::default(), 0) };
    let targets = ["stats.counters.c.rate", "stats.gauges.g", "stats.timers.t.{upper,std,mean_90,upper_90}"];
    for days in [3, 101] {
        let from = (HOUR - days * 86_400).to_string();
        let until = (HOUR + 3_600).to_string();
        let request = [("from", &*from), ("until", &until), ("format", "json"), ("noNullPoints", "1")];
        let request: Vec<_> = targets.iter().map(|it| ("target", *it)).chain(request).collect();
        let expected = hot.render(&request, HOUR + 3_600).await.unwrap();
        assert_eq!(expected.as_array().unwrap().len(), 6);
        assert_eq!(merged.render(&request, HOUR + 3_600).await, Ok(expected));
    }
}

#[tokio::test]
async fn older_names_are_read_only_if_a_path_needs_them() {
    let row = |end, name| window(end, "h", vec![metric(name, &[], counter(1.0))]);
    let windows = [row(HOUR - 20 * 3_600, "old"), row(HOUR - 20 * 3_600, "new"), row(HOUR, "new")];
    for (name, series, queries) in [("new", 1, 2), ("old", 1, 2), ("*", 2, 1)] {
        let fixture = Fixture::new(&windows, Naming::default(), 0);
        let target = format!("stats.counters.{name}.count");
        let request = [("target", target.as_str()), ("format", "json"), ("noNullPoints", "1")];
        let found = fixture.render(&request, HOUR + 60).await.unwrap();
        assert_eq!(found[0]["datapoints"][0], serde_json::json!([1.0, HOUR - 20 * 3_600]), "{name}");
        assert_eq!((found.as_array().unwrap().len(), fixture.queries.load(Ordering::Relaxed)), (series, queries));
        fixture.render(&[("target", "stats.counters.*.count"), ("format", "json")], HOUR + 60).await.unwrap();
        let has_read_names = fixture.queries.load(Ordering::Relaxed) > queries;
        assert_eq!(has_read_names, name == "new", "only then were the older names still unread");
    }
}

#[tokio::test]
async fn a_cold_index_finds_an_older_series_of_the_same_path() {
    let then = HOUR - 20 * 3_600;
    let gauge = |name| metric(name, &[], MetricData::Gauge { value: 1.0 });
    for (old, new, legacy_namespace) in [
        (gauge("a..b"), gauge("a.b"), false),
        (gauge(".a.b"), gauge("a.b"), false),
        (gauge("a.b"), gauge("a.b."), false),
        (gauge("a.b"), metric("gauges.a.b", &[], counter(1.0)), true),
    ] {
        let windows = [window(then, "h", vec![old]), window(HOUR, "h", vec![new])];
        let fixture = Fixture::new(&windows, Naming { legacy_namespace, ..Naming::default() }, 0);
        let request = [("target", "stats.gauges.a.b"), ("format", "json"), ("noNullPoints", "1")];
        let found = fixture.render(&request, HOUR + 60).await.unwrap();
        assert_eq!(found[0]["datapoints"][0], serde_json::json!([1.0, then]));
    }
}

#[tokio::test]
async fn step_is_that_of_the_latest_hour_whatever_was_read_last() {
    let row = |end, length| Window { length, ..window(end, "h", vec![metric("c", &[], counter(1.0))]) };
    let windows = [row(HOUR - 40 * 3_600, 60_000_000), row(HOUR + 20, 10_000_000)];
    let fixture = Fixture::new(&windows, Naming::default(), 0);
    for from in [HOUR, HOUR - 50 * 3_600, HOUR] {
        let tree = fixture.names.tree(&fixture, from, HOUR + 60, HOUR + 60).await.unwrap();
        assert_eq!(tree.series().map(|series| series.step()).collect::<Vec<_>>(), [10]);
    }
}

/// Users who may see different rows must not see each other's series names.
#[tokio::test]
async fn names_of_readers_are_kept_apart() {
    let of = |name: &str| [window(HOUR + 20, "h", vec![metric(name, &[], counter(1.0))])];
    let fixtures = [("a", "secret"), ("b", "public")];
    let [a, b] = fixtures.map(|(reader, name)| Fixture { reader, ..Fixture::new(&of(name), Naming::default(), 0) });
    for (rows, seen) in [(&a, "secret"), (&b, "public"), (&a, "secret")] {
        // Both readers use the same `Names`.
        let tree = a.names.tree(rows, HOUR, HOUR + 60, HOUR + 60).await.unwrap();
        let names: Vec<&str> = tree.series().map(|series| series.name.as_str()).collect();
        assert_eq!(names, [seen]);
    }
}

fn with_usual_lives(windows: &[Window]) -> Fixture {
    Fixture { lives: Lives::new(30), ..Fixture::new(windows, Naming::default(), 0) }
}

#[tokio::test]
async fn a_set_has_its_largest_size_over_windows_and_hosts() {
    let row = |at: i64, host, count| window(HOUR + at, host, vec![metric("s", &[], MetricData::Set { count })]);
    let fixture = with_usual_lives(&[row(10, "a", 20), row(10, "b", 15), row(20, "a", 18)]);
    let fine = values(&fixture, "stats.sets.s.count", HOUR, HOUR + 30).await;
    assert_eq!(fine, numbers(&[Some(20.0), Some(18.0), Some(0.0)]));
    let coarse = values(&fixture, "stats.sets.s.count", HOUR - 20 * 86_400, HOUR + 30).await;
    assert_eq!(coarse.as_array().unwrap().last(), Some(&20.0.into()));
}

#[tokio::test]
async fn a_statsd_gauge_keeps_its_last_value_for_a_week() {
    let row = |at: i64, value| {
        let gauge = |name, tags| metric(name, tags, MetricData::Gauge { value });
        window(HOUR + at, "h", vec![gauge("g", &[]), gauge("sent", &[("otel.scope.name", "shop")])])
    };
    let fixture = with_usual_lives(&[row(10, 1.0), row(20, 5.0)]);
    let end = HOUR + 20 + 7 * 86_400;
    for target in ["stats.gauges.g", "stats.*.*", "sumSeries(seriesByTag('name=~stats'))"] {
        assert_eq!(values(&fixture, target, end - 20, end).await, numbers(&[Some(5.0), None]), "{target}");
    }
    // The first minute has the mean, but the later ones repeat the last report.
    let coarse = values(&fixture, "stats.gauges.g", HOUR - 3 * 86_400, HOUR + 120).await;
    assert_eq!(coarse.as_array().unwrap().last_chunk(), Some(&[3.0, 5.0, 5.0].map(Value::from)));
}

#[tokio::test]
async fn a_path_goes_back_to_a_rare_gauge_when_another_hosts_steady_one_ends() {
    let row = |at: i64, host, value| window(HOUR + at, host, vec![metric("g", &[], MetricData::Gauge { value })]);
    let mut rows = Vec::from_iter((1..=4).map(|nth| row(10 * nth, "steady", 1.0)));
    rows.push(row(-86_400, "nightly", 7.0));
    let fixture = with_usual_lives(&rows);

    let found = values(&fixture, "stats.gauges.g", HOUR + 60, HOUR + 80).await;
    assert_eq!(found, numbers(&[Some(1.0), Some(7.0)]));
}

#[tokio::test]
async fn gauges_that_have_ended_do_not_count_towards_the_limit_on_points() {
    let pods = Vec::from_iter((0..1_000).map(|nth| nth.to_string()));
    let row = |at: i64, pods: &[String]| {
        let gauges = pods.iter().map(|pod| metric("g", &[("pod", pod)], MetricData::Gauge { value: 10.0 }));
        window(HOUR + at, "h", gauges.collect())
    };
    let ended = (0..4).map(|nth| row(10 * nth - 3 * 86_400, &pods[2..]));
    let fixture = with_usual_lives(&Vec::from_iter(ended.chain([row(-2 * 86_400, &pods[..1]), row(0, &pods[1..2])])));

    let sums = values(&fixture, "sumSeries(seriesByTag('name=stats.gauges.g'))", HOUR - 86_400, HOUR).await;
    assert_eq!(sums.as_array().unwrap().last_chunk(), Some(&[10.0, 20.0].map(Value::from)));
}

#[tokio::test]
async fn gauges_and_sets_that_differ_in_an_omitted_tag_add_up() {
    let row = |dc, value| {
        let tags = [("dc", dc)];
        let rows =
            vec![metric("g", &tags, MetricData::Gauge { value }), metric("s", &tags, MetricData::Set { count: 1 })];
        window(HOUR + 10, "h", rows)
    };
    let names = Names::new(Naming::default(), OmittedTags::new(&["dc".to_owned()]));
    let fixture = Fixture { names, ..with_usual_lives(&[row("a", 100.0), row("b", 50.0)]) };
    assert_eq!(values(&fixture, "stats.gauges.g", HOUR, HOUR + 20).await, numbers(&[Some(150.0), Some(150.0)]));
    assert_eq!(values(&fixture, "stats.sets.s.count", HOUR, HOUR + 20).await, numbers(&[Some(2.0), Some(0.0)]));
}

#[tokio::test]
async fn a_steady_gauge_needs_one_scan_for_its_points() {
    let row = |nth: i64| window(HOUR + 10 * nth, "h", vec![metric("g", &[], MetricData::Gauge { value: 1.0 })]);
    let fixture = with_usual_lives(&Vec::from_iter((0..9).map(row)));
    values(&fixture, "stats.gauges.g", HOUR + 20, HOUR + 80).await;
    let before = fixture.reads.load(Ordering::Relaxed);
    values(&fixture, "stats.gauges.g", HOUR + 20, HOUR + 80).await;
    assert_eq!(fixture.reads.load(Ordering::Relaxed), before + 1);
}

#[tokio::test]
async fn series_that_ended_long_ago_are_found() {
    let row = |days: i64, name| window(HOUR - days * 86_400, "h", vec![metric(name, &[], counter(1.0))]);
    let fixture = with_usual_lives(&[row(900, "oldest"), row(41, "old"), row(1, "new")]);
    for (target, days, total) in [("*", 90, 2.0), ("old", 90, 1.0), ("*", 1_000, 3.0), ("*", 40, 1.0)] {
        let target = format!("sumSeries(stats.counters.{target}.count)");
        let found = values(&fixture, &target, HOUR - days * 86_400, HOUR).await;
        assert_eq!(found.as_array().unwrap().iter().filter_map(Value::as_f64).sum::<f64>(), total, "{target}, {days}");
    }
}

/// Guarantees: a target that names its metric finds the same series without the index as a pattern does with it.
#[tokio::test]
async fn a_named_target_lists_its_series_without_the_index() {
    let gauge = |name, tags| metric(name, tags, MetricData::Gauge { value: 1.0 });
    let mut rows = vec![gauge("a.b", &[]), gauge("a..b", &[]), gauge(".a.b.", &[]), gauge("a.bc", &[("route", "/x")])];
    for tags in [&[("route", "/x")][..], &[("route", "/y"), ("the zone", "")], &[("route", "-x"), ("the zone", "1")]] {
        rows.extend([gauge("a.b", tags), metric("a.b", tags, counter(2.0)), metric("a", tags, timer(2, 4.0, 10.0))]);
    }
    let nightly = vec![gauge("a.b", &[("route", "/x"), ("job", "nightly")])];
    let windows = [window(HOUR - 86_400, "h", nightly), window(HOUR + 10, "h", rows)];
    let from = HOUR.to_string();

    for (prefix, name, conditions, count) in [
        ("", "stats.gauges.a.b", "", 5),
        ("", "stats.gauges.a.b", ", 'route=-x'", 3),
        ("", "stats.gauges.a.b", ", 'the_zone=true'", 1),
        ("", "stats.counters.a.b.rate", ", 'route=~.*x$', 'the_zone!=1'", 1),
        ("", "stats.timers.a.upper_90", ", 'route!='", 3),
        ("", "stats.sets.a.b.count", "", 0),
        ("stats.gauges.{hostname}", "stats.gauges.h.stats.gauges.a.b", ", 'job='", 4),
    ] {
        let naming = Naming { prefix: prefix.into(), legacy_namespace: false };
        let fixture = Fixture { lives: Lives::new(30), ..Fixture::new(&windows, naming, 0) };
        let render = async |target: String| {
            fixture.render(&[("target", &target), ("from", &from), ("format", "json")], HOUR + 30).await.unwrap()
        };

        let found = render(format!("seriesByTag('name={name}'{conditions})")).await;
        assert_eq!(found.as_array().unwrap().len(), count, "{name}{conditions}");
        let tagged = found.as_array().unwrap().iter().find(|it| it["target"].as_str().unwrap().contains(';'));
        if let Some(series) = tagged {
            assert_eq!(&render(series["target"].as_str().unwrap().to_owned()).await[0], series);
        }
        assert_eq!(fixture.queries.load(Ordering::Relaxed), 0);
        assert_eq!(render(format!("seriesByTag('name=~{name}$'{conditions})")).await, found);
    }
}
