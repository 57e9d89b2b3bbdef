//! Tests the behaviour of functions that cannot be compared with graphite-web: limits, and inputs that make
//! graphite-web fail.
use super::super::functions;
use super::vectors::{fixture, vectors};
use super::*;
use serde_json::json;

/// The time at which the series in `vectors.json` start.
const HOUR: i64 = 1_772_600_400;

/// Renders a target over `seconds` from [`HOUR`]. In the target, `@` is short for `stats.gauges.`.
async fn render(fixture: &Fixture, target: &str, seconds: i64) -> Result<Value, String> {
    let target = target.replace('@', "stats.gauges.");
    let from = HOUR.to_string();
    let until = (HOUR + seconds).to_string();
    fixture.render(&[("target", &target), ("from", &from), ("until", &until), ("format", "json")], HOUR + 1_800).await
}

fn values(series: &Value) -> Vec<Option<f64>> {
    series["datapoints"].as_array().unwrap().iter().map(|point| point[0].as_f64()).collect()
}

#[test]
fn compares_every_function_with_graphite_web() {
    let vectors = vectors();
    let compared = vectors["renders"].as_array().unwrap().iter().filter(|each| each["result"][0].is_object());
    let targets: Vec<&str> = compared.map(|each| each["parameters"][0][1].as_str().unwrap()).collect();
    let called: Vec<&str> = targets.iter().flat_map(|target| target.split_inclusive(['(', ',', '|'])).collect();
    let is_missing = |name: &&str| !called.contains(&format!("{name}(").as_str());
    let missing: Vec<&str> = functions::all().map(|spec| spec.name).filter(is_missing).collect();
    // graphite-web lacks `max` and `min`. The results of the others are random or depend on messages.
    assert_eq!(missing, ["max", "min", "randomWalkFunction", "randomWalk", "events"]);
}

#[tokio::test]
async fn rejects_calls_that_would_exhaust_time_or_memory() {
    let fixture = fixture(&vectors());
    let huge = i64::MAX;
    let day = 86_400;
    let lines = format!("verticalLine('{HOUR}'),").repeat(600);
    let applied = format!("applyByNode(@web.a.cpu,4,'%{}')", "|absolute()".repeat(60));
    for (target, seconds, why) in [
        (format!("@web.a.cpu{}", "|absolute()".repeat(5_000)), 60, "nested more than 64 deep"),
        (format!("@web.a.cpu{}", r"|aliasSub('.','\0\0\0')".repeat(40)), 60, "a name grows by more than"),
        (format!("applyByNode(@web.a.cpu,3,'{}')", "%".repeat(9_000)), 60, "expands to more than"),
        (format!("{}{}", applied, "|absolute()".repeat(60)), 60, "nested more than 64 deep"),
        (format!("timeStack(@web.a.cpu,'1s',-{huge},{huge})"), 60, "more than 64 shifts"),
        (format!("timeStack(@web.a.cpu,'1y',{},{huge})", huge - 1), 60, "longer than a century"),
        ("timeStack(timeStack(time('t'),'1s',0,60),'1s',0,60)".into(), 60, "more than 64 calls"),
        ("holtWintersForecast(@web.a.cpu,'20y')".into(), 60, "from zero to a year"),
        (format!("exponentialMovingAverage(@web.a.cpu,{})", i64::MIN), 60, "too long"),
        ("movingMedian(time('t',1),'1d')".into(), day, "too long for this many points"),
        (format!("reduce(time('t',1),'sum',0{})", ",'t'".repeat(60)), 2 * day, "points in a group"),
        ("time('t',0)".into(), 60, "the step must be from 1"),
        ("sin('s',1,1)".into(), 100 * day, "more than 8000000 points"),
        ("events('*')".into(), 100 * day, "at most 50 tags and 31 days"),
        (format!("sumSeries({lines}time('t',1))"), day, "points at once"),
        (format!("legendValue(@web.a.cpu{})", ",'sum'".repeat(100)), 60, "more than 16 values"),
        ("aliasQuery(@web.a.cpu,'x','y','%999999999d')".into(), 60, "one placeholder"),
    ] {
        let error = render(&fixture, &target, seconds).await.unwrap_err();
        assert!(error.contains(why), "{why}: {error}");
    }
}

#[tokio::test]
async fn survives_extreme_arguments_in_every_position() {
    let fixture = fixture(&vectors());
    let context = RenderRequest::read(&Parameters::from_pairs(&[("format", "json"), ("from", "-2min")]), HOUR + 120)
        .unwrap()
        .context;
    let scanner = fixture.scanner();
    let evaluator = Evaluator::new(&fixture, &scanner, &fixture.names, fixture.lives, Vec::new());
    let series = evaluator.targets(&context, &["stats.gauges.web.[ab].*".to_owned()]).await.unwrap();
    use functions::Value::{Float, Integer, Series, Text};
    let mut candidates = vec![Series(series), Series(Vec::new()), Float(f64::INFINITY), Float(f64::NAN), Float(-1e300)];
    candidates.extend([0, 2, -1, i64::MAX, i64::MIN].map(Integer));
    candidates.extend(["", "sum", "-1min", "4000000000y", "é%"].map(|text| Text(text.to_owned())));
    for spec in functions::all() {
        let mut lists = vec![Vec::new()];
        let mut calls = 0;
        for _ in 0..spec.params.len().min(4) {
            let longer =
                lists.iter().flat_map(|list| candidates.iter().map(|next| [list.clone(), vec![next.clone()]].concat()));
            let is_viable = |list: &Vec<_>| {
                spec.bind(list.clone(), Vec::new()).err().is_none_or(|why| why.to_string().ends_with("is required"))
            };
            lists = longer.filter(is_viable).collect();
            for mut args in lists.iter().filter_map(|list| spec.bind(list.clone(), Vec::new()).ok()) {
                calls += 1;
                if spec.reads.is_some_and(|reads| reads(&context, &args).is_err()) {
                    continue;
                }
                match spec.again.map(|again| again(&context, &args)) {
                    Some(Err(_)) => continue,
                    Some(Ok(_)) => args.again = Some(args.seen(0).to_vec()),
                    None => (),
                }
                let points: usize =
                    spec.call(&context, &mut args).iter().flatten().map(|series| series.timed().len()).sum();
                assert!(points <= 1_000, "{spec:?} returned {points} points");
            }
        }
        assert!(calls > 0, "{spec:?} accepts none of the arguments");
    }
}

#[tokio::test]
async fn treats_nulls_and_missing_series_as_gaps() {
    let fixture = fixture(&vectors());
    let found =
        render(&fixture, "reduceSeries(mapSeries(@web.[ab].*,3),'diffSeries',4,'cpu','disk')", 60).await.unwrap();
    assert_eq!(found[1]["target"], "stats.gauges.web.b.reduce.diffSeries");
    assert_eq!(values(&found[1]), values(&render(&fixture, "@web.b.cpu", 60).await.unwrap()[0]));
    let found = render(&fixture, "useSeriesAbove(@web.[ab].cpu,60,'web.b','db.b9')", 60).await.unwrap();
    assert_eq!((found.as_array().unwrap().len(), &found[0]["target"]), (1, &json!("stats.gauges.db.b9.cpu")));
    let found = render(&fixture, "exp(scale(@db.b10.cpu,1000))", 20).await.unwrap();
    assert_eq!(values(&found[0]), [None, None]);
    // The series starts after the requested range.
    let found = render(&fixture, "timeStack(@web.c.cpu,'+890s',0,2)", 10).await.unwrap();
    assert_eq!(found[0]["datapoints"], json!([[5.0, HOUR + 10]]));
    let found = render(&fixture, "timeShift(@web.c.cpu,'+890s')", 10).await.unwrap();
    assert_eq!(found[0]["datapoints"], json!([[5.0, HOUR + 10]]));
}

#[tokio::test]
async fn takes_a_number_as_an_alias() {
    let found = render(&fixture(&vectors()), "alias(@web.a.cpu,500)", 10).await.unwrap();
    assert_eq!(found[0]["target"], "500");
}

#[tokio::test]
async fn a_window_of_points_keeps_the_step_of_the_requested_range() {
    let fixture = fixture(&vectors());
    // Any longer range has a coarser step.
    let from = (HOUR + 600 - 2 * 86_400).to_string();
    let until = (HOUR + 600).to_string();
    let targets = [("target", "stats.gauges.web.a.cpu"), ("target", "movingAverage(stats.gauges.web.a.cpu,1)")];
    let parameters = [&targets[..], &[("from", &from), ("until", &until), ("format", "json")]].concat();
    let found = fixture.render(&parameters, HOUR + 1_800).await.unwrap();
    assert!(values(&found[0]).iter().any(Option::is_some));
    assert!(found[0]["datapoints"] == found[1]["datapoints"]);
}

#[tokio::test]
async fn walks_randomly_in_steps_of_at_most_a_half() {
    let found = render(&Fixture::new(&[], Naming::default(), 0), "randomWalk('w',1)", 200).await.unwrap();
    let walk: Vec<f64> = values(&found[0]).into_iter().flatten().collect();
    let steps: Vec<f64> = walk.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert_eq!((walk.len(), walk[0]), (200, 0.0));
    assert!(
        steps.iter().all(|step| step.abs() <= 0.5) && steps.iter().any(|s| *s < 0.0) && steps.iter().any(|s| *s > 0.0)
    );
}

#[tokio::test]
async fn keeps_the_position_of_a_series_without_values_in_the_range() {
    let gauges = |values: &[(&str, f64)]| {
        values.iter().map(|(name, value)| metric(name, &[], MetricData::Gauge { value: *value })).collect()
    };
    let windows = [
        window(HOUR - 2 * 86_400, "a", gauges(&[("used.x", 1.0), ("total.z", 1.0)])),
        window(HOUR + 10, "a", gauges(&[("used.y", 6.0), ("used.z", 8.0), ("total.x", 2.0), ("total.y", 3.0)])),
    ];
    let fixture = Fixture::new(&windows, Naming::default(), 0);
    for (target, expected) in [
        ("divideSeriesLists(@used.*,@total.*)", [None, Some(2.0), None]),
        ("divideSeriesLists(scale(@used.*,2),@total.*)", [None, Some(4.0), None]),
        ("sumSeriesLists(@used.*,@total.*)", [Some(2.0), Some(9.0), Some(8.0)]),
    ] {
        let found = render(&fixture, target, 10).await.unwrap();
        let found: Vec<_> = found.as_array().unwrap().iter().map(|series| values(series)[0]).collect();
        assert_eq!(found, expected, "{target}");
    }
    assert_eq!(render(&fixture, "@used.*", 10).await.unwrap().as_array().unwrap().len(), 2);
}
