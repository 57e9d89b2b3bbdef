//! Tests that `/render` rejects invalid, excessive and partial requests, and escapes series names in the output.
use super::*;
use metlog_model::time::Hour;
use object_store::ObjectStoreExt;

const HOSTILE: &str = "alias(constantLine(1),'<script>alert(1)</script>\u{202e}=cmd')";

async fn asked(parameters: &[(&str, &str)]) -> Result<Value, String> {
    Fixture::new(&[], Naming::default(), 0).render(parameters, 1_772_600_400).await
}

/// This is the request that Grafana's "Save & test" button sends.
#[tokio::test]
async fn a_constant_line_is_drawn_without_data() {
    let parameters = [
        ("target", "constantLine(100)"),
        ("from", "1772600100"),
        ("until", "1772600400"),
        ("format", "json"),
        ("maxDataPoints", "100"),
    ];
    let found = asked(&parameters).await.unwrap();
    assert_eq!(found[0]["target"], "100.0");
    assert_eq!(
        found[0]["datapoints"],
        serde_json::json!([[100.0, 1772600100], [100.0, 1772600250], [100.0, 1772600400]])
    );
}

#[tokio::test]
async fn mistakes_are_named() {
    for (parameters, why) in [
        (&[("target", "noSuch(a.b)"), ("format", "json")][..], "unknown function `noSuch`; available: absolute, "),
        (&[("target", "scale(noSuch(a.b),2)"), ("format", "json")], "unknown function `noSuch`"),
        (&[("target", "scale(a.b"), ("format", "json")], "target `scale(a.b`: expected `)` at character 10"),
        (&[("target", "scale(a.b)"), ("format", "json")], "scale: `factor` is required"),
        (&[("target", "a.b"), ("format", "png")], "format `png` is not supported: use json, csv or raw"),
        (&[("target", "a.b")], "format `png` is not supported"),
        (
            &[("target", "a.b"), ("format", "json"), ("from", "-5m")],
            "from: `-5m` is not a valid time: invalid unit `m`",
        ),
        (&[("target", "a.b"), ("format", "json"), ("from", "now")], "Invalid empty time range"),
        (&[("target", "aliasSub(a.b,'(?=x)','')"), ("format", "json")], "aliasSub: invalid regular expression"),
        (
            &[("target", "{a,b}{a,b}{a,b}{a,b}{a,b}{a,b}{a,b}{a,b}{a,b}{a,b}{a,b}"), ("format", "json")],
            "the braces expand to more than",
        ),
        (
            &[("target", "seriesByTag('env!=a')"), ("format", "json")],
            "seriesByTag: at least one tag expression must require a non-empty value",
        ),
    ] {
        let found = asked(parameters).await.unwrap_err();
        assert!(found.starts_with(why), "{found}");
    }
}

#[tokio::test]
async fn names_stay_text() {
    let mut parameters = vec![("target", HOSTILE), ("from", "1772600100"), ("until", "1772600400"), ("format", "json")];
    let found = asked(&parameters).await.unwrap();
    assert_eq!(found[0]["target"], "<script>alert(1)</script>\u{202e}=cmd");
    parameters[0].1 = "alias(constantLine(1),'=cmd(\"x\")')";
    parameters[3].1 = "csv";
    let request = RenderRequest::read(&Parameters::from_pairs(&parameters), 1_772_600_400).unwrap();
    let fixture = Fixture::new(&[], Naming::default(), 0);
    let scanner = fixture.scanner();
    let evaluator = Evaluator::new(&fixture, &scanner, &fixture.names, fixture.lives, Vec::new());
    let series = evaluator.targets(&request.context, request.targets()).await.unwrap();
    let text = request.write(series);
    assert_eq!(request.media_type(), "text/csv; charset=utf-8");
    assert!(text.starts_with("\"'=cmd(\"\"x\"\")\",2026-03-04 04:55:00,1.0\r\n"), "{text}");
}

/// Nested time shifts multiply the number of fetches, and a huge window fetches a huge range. Both must be refused.
#[tokio::test]
async fn what_is_asked_for_again_is_bounded() {
    let mut target = "constantLine(1)".to_owned();
    for _ in 0..10 {
        target = format!("timeShift({target},'1d')");
    }
    let parameters = |target: &str| -> Vec<(String, String)> {
        [("target", target), ("format", "json"), ("from", "-1h")].map(|(k, v)| (k.to_owned(), v.to_owned())).to_vec()
    };
    let all = parameters(&target);
    let all: Vec<(&str, &str)> = all.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
    let why = asked(&all).await.unwrap_err();
    assert!(why.contains("need data from other time ranges"), "{why}");
    let long = parameters("movingAverage(constantLine(1),'20y')");
    let long: Vec<(&str, &str)> = long.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
    assert!(asked(&long).await.unwrap_err().contains("longer than a year"));
}

#[tokio::test]
async fn rejects_partial_reads_and_does_not_cache_them() {
    const NOW: i64 = 1_772_600_400;
    // The data is old enough for the names to stay cached for hours.
    let at = NOW - 3 * 86_400;
    let windows = [window(at, "h", vec![metric("depth", &[], MetricData::Gauge { value: 4.0 })])];
    let fixture = Fixture::new(&windows, Naming::default(), 0);
    let from = (at - 10).to_string();
    let until = at.to_string();
    let request = [("target", "stats.gauges.depth"), ("from", &from), ("until", &until), ("format", "json")];
    fixture.is_store_down.store(true, Ordering::Relaxed);
    assert_eq!(fixture.render(&request, NOW).await, Err("the store is down".to_owned()));
    fixture.is_store_down.store(false, Ordering::Relaxed);
    assert_eq!(fixture.render(&request, NOW).await.unwrap()[0]["datapoints"], serde_json::json!([[4.0, at]]));

    // The names are cached now, and reading the points fails.
    let store = InMemory::new();
    let hour = Hour::of(at * 1_000_000);
    let key = format!("metrics/dt={}/hour={:02}/b-000000000001.parquet", hour.date(), hour.of_day());
    store.put(&key.into(), vec![0_u8; 100].into()).await.unwrap();
    let engine = Engine::new(Config::default(), Arc::new(store), Path::default(), None).unwrap();
    let error = Fixture { engine, ..fixture }.render(&request, NOW).await.unwrap_err();
    assert!(error.contains("b-000000000001.parquet"), "{error}");
}
