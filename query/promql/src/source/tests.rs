//! Tests selections from an engine whose listener holds the rows. `tests/prometheus` covers stored and merged rows.
use super::metrics::warnings::RUNNING_TOTALS;
use super::*;
use crate::eval::{LOOKBACK, Limits};
use crate::storage::is_stale;
use crate::timing::Timing;
use arrow::array::{ArrayRef, Float64Array, TimestampMicrosecondArray, UInt32Array};
use arrow::compute::take_record_batch;
use arrow::error::ArrowError;
use futures::future::BoxFuture;
use metlog_engine::{Config, Hot, HotRows};
use metlog_model::table::metrics::{MetricRows, Row};
use metlog_model::table::{RowBuilder, Table, TableMap};
use sketches_ddsketch::DDSketch;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

type Selected = BTreeMap<String, Vec<(i64, f64)>>;

/// Has rows, and counts the snapshots that queries take of them.
#[derive(Default)]
pub(super) struct Listener {
    pub(super) batches: Mutex<TableMap<Vec<RecordBatch>>>,
    pub(super) snapshots: AtomicUsize,
}

impl Hot for Listener {
    fn rows(&self) -> BoxFuture<'_, Result<HotRows, ArrowError>> {
        self.snapshots.fetch_add(1, Ordering::Relaxed);
        let batches = self.batches.lock().clone();
        Box::pin(async { Ok(HotRows { listener: "a".into(), first_segment: 1, batches, cold: Vec::new() }) })
    }

    fn senders(&self) -> Result<RecordBatch, ArrowError> {
        metlog_model::status::SenderRow::batch(&[])
    }
}

pub(super) fn engine(listener: Arc<Listener>, config: Config) -> Engine {
    let hot: (Arc<dyn Hot>, metlog_engine::Decoder) = (listener, Arc::new(|_, _| Ok(TableMap::default())));
    let store = Arc::new(object_store::memory::InMemory::new());
    Engine::new(config, store, Default::default(), Some(hot)).unwrap()
}

/// Runs a test with a source over these rows, on a thread that may block.
fn with_source(table: Table, rows: RecordBatch, config: Config, permissions: Permissions, test: impl FnOnce(&Source)) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let mut tables = TableMap::default();
    // Copy the rows into small batches, as a listener holds them.
    let batch = |first: usize| UInt32Array::from_iter_values(first as u32..rows.num_rows().min(first + 4_096) as u32);
    tables[table] =
        (0..rows.num_rows()).step_by(4_096).map(|first| take_record_batch(&rows, &batch(first)).unwrap()).collect();
    let engine = engine(Arc::new(Listener { batches: Mutex::new(tables), ..Listener::default() }), config);
    test(&Source::new(engine, permissions, Instant::now() + Duration::from_secs(600)));
}

fn with_metrics(rows: &[Row<'_>], test: impl FnOnce(&Source)) {
    let mut builder = MetricRows::default();
    rows.iter().for_each(|row| builder.push_row(row));
    with_source(Table::Metrics, builder.finish().unwrap(), Config::default(), Permissions::everything(), test);
}

/// Builds rows of `samples`. Each has a name, a job that is also the instance, a time in ms and a value.
pub(super) fn samples(rows: &[(&str, &str, i64, Option<f64>)]) -> RecordBatch {
    let text = |of: fn(&str, &str) -> String| -> ArrayRef {
        Arc::new(StringArray::from_iter_values(rows.iter().map(|row| of(row.0, row.1))))
    };
    let times = TimestampMicrosecondArray::from_iter_values(rows.iter().map(|row| row.2 * 1_000)).with_timezone("UTC");
    let name = text(|name, _| name.into());
    let job = text(|_, job| job.into());
    let labels = text(|_, job| serde_json::json!({"instance": job, "job": job}).to_string());
    let values = Arc::new(Float64Array::from_iter(rows.iter().map(|row| row.3)));
    RecordBatch::try_new(Table::Samples.schema(), vec![Arc::new(times), name, job.clone(), job, labels, values])
        .unwrap()
}

/// Parses matchers written as `label=value` or `label~pattern`.
fn matchers(texts: &[&str]) -> Vec<Matcher> {
    let matcher = |text: &&str| {
        let (name, value) = text.split_once(['=', '~']).unwrap();
        Matcher::new(name, if text.contains('~') { Comparison::Matches } else { Comparison::Equal }, value).unwrap()
    };
    texts.iter().map(matcher).collect()
}

fn select(source: &Source, texts: &[&str], (start, end): (i64, i64), function: Option<&'static str>) -> Selected {
    let selection = Selection { matchers: &matchers(texts), start, end, function };
    let mut found = Selected::new();
    let mut visit = |labels: Labels, series: SeriesSamples<'_>| {
        let (times, values) = match series {
            SeriesSamples::Floats(times, values) => (times, values),
            SeriesSamples::Counter([track]) => (&track.times[..], &track.values[..]),
            _ => panic!("{labels}"),
        };
        assert!(times.is_sorted_by(|a, b| a < b), "{labels}");
        let samples =
            times.iter().copied().zip(values.iter().copied()).filter(|(time, _)| (start..=end).contains(time));
        assert!(found.insert(labels.to_string(), samples.collect()).is_none(), "{labels}");
        Ok(())
    };
    source.select(&selection, &mut visit).unwrap();
    found
}

#[test]
fn samples_come_by_series_in_order_and_once() {
    let rows =
        [("up", "a", 3, None), ("up", "it's", 2, Some(5.0)), ("up", "a", 1, Some(1.0)), ("load", "a", 2, Some(7.0))];
    with_source(Table::Samples, samples(&rows.repeat(2)), Config::default(), Permissions::everything(), |source| {
        let up = select(source, &["__name__=up", "job=a"], (1, 3), None).into_values().next().unwrap();
        assert!(up.len() == 2 && up[0] == (1, 1.0) && up[1].0 == 3 && is_stale(up[1].1));
        let names = |texts: &[&str]| select(source, texts, (2, 2), None).into_keys().collect::<Vec<_>>();
        assert_eq!(names(&["instance~it's|b"]), [r#"up{instance="it's", job="it's"}"#]);
        assert_eq!(names(&["__name__~l.*", "absent="]), [r#"load{instance="a", job="a"}"#]);
        assert_eq!(select(source, &["job~.+"], (i64::MIN, -1), None), Selected::new());
        let all = Selection { matchers: &[], start: i64::MIN, end: i64::MAX, function: None };
        let sorted = |texts: Result<Vec<String>, Error>| texts.unwrap().into_iter().collect::<BTreeSet<_>>();
        assert_eq!(Vec::from_iter(sorted(source.label_values(NAME, &all))), ["load", "up"]);
        assert_eq!(Vec::from_iter(sorted(source.label_values("job", &all))), ["a", "it's"]);
        assert_eq!(Vec::from_iter(sorted(source.label_names(&all))), [NAME, "instance", "job"]);
        assert_eq!(source.series(&Selection { start: 3, ..all }).unwrap().len(), 1);
    });
}

#[test]
fn a_restricted_reader_sees_the_samples_of_its_jobs() {
    let rows =
        samples(&[("up", "own", 1, Some(1.0)), ("up", "other", 1, Some(2.0)), ("secret", "other", 1, Some(3.0))]);
    with_source(
        Table::Samples,
        rows,
        Config::default(),
        Permissions::reader("r", Some(vec!["own".into()])),
        |source| {
            assert_eq!(
                Vec::from_iter(select(source, &["__name__~up|secret"], (0, 9), None).into_values()),
                [[(1, 1.0)]]
            );
            let all = Selection { matchers: &[], start: 0, end: 9, function: None };
            assert_eq!(source.label_values(NAME, &all).unwrap(), ["up"]);
            assert_eq!(source.metadata(None).unwrap(), []);
        },
    );
}

#[test]
fn samples_beyond_the_memory_are_an_error() {
    let rows: Vec<_> = (0..1_000_000).map(|nth| ("up", "a", nth, Some((nth as f64).sqrt()))).collect();
    let config = Config { memory_bytes: 6 << 20, ..Config::default() };
    with_source(Table::Samples, samples(&rows), config, Permissions::everything(), |source| {
        let all = Selection { matchers: &[], start: 0, end: i64::MAX, function: None };
        let error = source.select(&all, &mut |_, _| Ok(())).unwrap_err();
        assert!(error.kind == ErrorKind::Limit && error.message.contains("6 MiB"), "{error}");
    });
}

/// Builds the row of a ten-second statsd window that ends at `end`, in seconds.
pub(super) fn window<'a>(name: &'a str, kind: &'static str, hostname: &'a str, end: i64) -> Row<'a> {
    Row { time: end * 1_000_000, start: (end - 10) * 1_000_000, name, kind, hostname, ..Row::default() }
}

#[test]
fn counters_are_increments_for_increase_and_otherwise_totals_with_a_warning() {
    let counter = |end, count| Row { count: Some(count), ..window("shop.orders", "counter", "h", end) };
    let others = [Row { value: Some(4.0), ..window("shop.orders.open", "gauge", "h", 1_010) }];
    let rows = [&[counter(1_040, 5.0), counter(1_010, 2.0), counter(1_040, 1.0)], &others[..]].concat();
    with_metrics(&rows, |source| {
        let values = |range, function| -> Vec<(i64, f64)> {
            let found = select(source, &["__name__=shop_orders"], range, function);
            found.into_values().flatten().map(|(time, value)| (time / 1_000, value)).collect()
        };
        let increments = [(1_000, 0.0), (1_010, 2.0), (1_020, 0.0), (1_030, 0.0), (1_040, 6.0), (1_050, 0.0)];
        assert_eq!(values((0, 1_050_000), Some("increase")), increments);
        assert_eq!(values((1_335_000, 9_000_000), Some("increase")), [(1_340, 0.0)], "idle, then gone");
        assert_eq!(values((1_030_000, 1_050_000), Some("delta")), [(1_030, 2.0), (1_040, 8.0), (1_050, 8.0)]);
        assert!(source.warnings().is_empty());
        values((0, 1_050_000), None);
        assert_eq!(source.warnings(), [RUNNING_TOTALS]);
        let gauge = select(source, &["__name__=shop_orders_open"], (0, 2 * WEEK_MILLISECONDS), None);
        let (end, held) = gauge[r#"shop_orders_open{instance="h"}"#].split_last().unwrap();
        assert!(held.iter().copied().eq((0..=60_480).map(|window| (1_010_000 + 10_000 * window, 4.0))));
        assert!(end.0 == 1_010_001 + WEEK_MILLISECONDS && is_stale(end.1));
    });
}

const WEEK_MILLISECONDS: i64 = 7 * 86_400_000;

#[test]
fn a_silent_gauge_is_kept_beside_another_senders_series_of_its_name() {
    let gauge = |host, end| Row { value: Some(100.0), ..window("pool", "gauge", host, end) };
    // A row without a host name is OpenTelemetry's.
    with_metrics(&[gauge("a", 1_010), gauge("", 90_000)], |source| {
        let found = select(source, &["__name__=pool"], (89_990_000, 90_000_000), None);
        assert_eq!(Vec::from_iter(found.keys()), ["pool", r#"pool{instance="a"}"#]);
    });
}

#[test]
fn a_statsd_gauge_keeps_its_last_value_for_a_week() {
    let gauge = |host, end, value| Row { value: Some(value), ..window("pool", "gauge", host, end) };
    let rows = [gauge("a", 1_010, 4.0), gauge("a", 1_020, 5.0), gauge("b", 9_000, 1.0), gauge("b", 90_000, 2.0)];
    with_metrics(&rows, |source| {
        let values_at = |time: i64| -> Vec<f64> {
            let found = select(source, &["__name__=pool"], (time - 10_000, time), None);
            let latest = found.into_values().filter_map(|samples| samples.into_iter().rfind(|(at, _)| *at <= time));
            latest.map(|(_, value)| value).filter(|value| !is_stale(*value)).collect()
        };
        assert_eq!(values_at(80_000_000), [5.0, 1.0]);
        assert_eq!(values_at(90_000_000), [5.0, 2.0]);
        assert_eq!(values_at(1_020_000 + WEEK_MILLISECONDS), [5.0, 2.0]);
        assert_eq!(values_at(1_030_000 + WEEK_MILLISECONDS), [2.0]);
    });
}

#[test]
fn timers_of_all_hosts_share_their_bounds() {
    // Each value was sampled at a rate of one half, and so counts twice.
    let timer = |hostname, values: &[f64]| {
        let mut sketch = DDSketch::new(sketches_ddsketch::Config::defaults());
        values.iter().for_each(|value| sketch.add_with_count(*value, 2));
        let count = Some(2.0 * values.len() as f64);
        let sum = Some(values.iter().sum());
        let samples = Some(values.len() as i64);
        let sketch = Some(sketch.to_java_bytes());
        Row { count, sum, samples, sketch, ..window("wait", "timer", hostname, 1_010) }
    };
    with_metrics(&[timer("a", &[250.0]), timer("b", &[42.0, 42.0, 3_100.0])], |source| {
        let at_end = |texts: &[&str]| -> Vec<(String, f64)> {
            let found = select(source, texts, (1_010_000, 1_010_000), None);
            found.into_iter().map(|(labels, samples)| (labels.replace('"', ""), samples[0].1)).collect()
        };
        let expected = |name: &str, series: &[(&str, f64)]| -> Vec<(String, f64)> {
            series.iter().map(|(labels, value)| (format!("{name}{{instance={labels}}}"), *value)).collect()
        };
        let buckets = at_end(&["__name__=wait_bucket"]);
        let bounds = ["+Inf", "0.044", "0.04", "0.24", "0.25", "3", "3.3"];
        for (host, counts) in [("a", [2, 0, 0, 0, 2, 2, 2]), ("b", [6, 4, 0, 4, 4, 4, 6])] {
            for (bound, count) in bounds.into_iter().zip(counts) {
                let bucket = (format!("wait_bucket{{instance={host}, le={bound}}}"), f64::from(count));
                assert!(buckets.contains(&bucket), "{bucket:?} in {buckets:?}");
            }
        }
        assert_eq!(buckets.len(), 2 * bounds.len());
        let named = [("a, le=0.123", 0.0), ("b, le=0.123", 4.0)];
        assert_eq!(at_end(&["__name__=wait_bucket", "le=0.123"]), expected("wait_bucket", &named));
        assert_eq!(at_end(&["__name__=wait_count"]), expected("wait_count", &[("a", 2.0), ("b", 6.0)]));
        assert_eq!(at_end(&["__name__=wait_sum"]), expected("wait_sum", &[("a", 0.5), ("b", 6.368)]));
        assert_eq!(
            at_end(&["__name__=wait", "quantile=0.5", "instance=a"]),
            expected("wait", &[("a, quantile=0.5", 0.25)])
        );
        let all = Selection { matchers: &[], start: 0, end: i64::MAX, function: None };
        let names: BTreeSet<_> = source.label_values(NAME, &all).unwrap().into_iter().collect();
        assert_eq!(Vec::from_iter(names), ["wait", "wait_bucket", "wait_count", "wait_sum"]);
    });
}

/// Evaluates an expression as a worker does, and returns the values of the only series in the result.
fn values(source: &Source, expression: &str, timing: Timing) -> Result<Vec<f64>, Error> {
    let parsed = crate::syntax::parse(expression, timing)?;
    let limits = Limits::new(source.deadline, 64 << 20);
    let evaluate = || crate::eval::evaluate(&parsed, timing, LOOKBACK, source, &limits);
    let first = evaluate();
    let mut series = if source.needs_another_evaluation() { evaluate() } else { first }?.series;
    assert_eq!(series.len(), 1, "{expression}");
    Ok(series.remove(0).values)
}

fn timer<'a>(name: &'a str, values: &[(f64, u64)]) -> Row<'a> {
    let mut sketch = DDSketch::new(sketches_ddsketch::Config::defaults());
    values.iter().for_each(|(value, count)| sketch.add_with_count(*value, *count));
    Row {
        count: Some(sketch.count() as f64),
        sketch: Some(sketch.to_java_bytes()),
        ..window(name, "timer", "h", 1_010)
    }
}

#[test]
fn buckets_of_different_selectors_can_be_added() {
    with_metrics(&[timer("a", &[(10.0, 50)]), timer("b", &[(10.0, 10), (1_000.0, 40)])], |source| {
        let expression = "histogram_quantile(0.9, increase(a_bucket[1m]) + increase(b_bucket[1m]))";
        let quantile = values(source, expression, Timing::instant(1_010_000).unwrap()).unwrap()[0];
        assert!((0.9..=1.0).contains(&quantile), "{quantile}");
    });
}

#[test]
fn patterns_name_bounds_as_well() {
    with_metrics(&[timer("a", &[(10.0, 50), (700.0, 5)])], |source| {
        for (pattern, expected) in [("0.5", 50.0), ("0.123|none", 50.0), (r"1(\.0)?", 55.0), (r"1\.0", 55.0)] {
            let expression = format!("increase(a_bucket{{le=~`{pattern}`}}[1m])");
            assert_eq!(values(source, &expression, Timing::instant(1_010_000).unwrap()).unwrap(), [expected]);
        }
    });
}

#[test]
fn steady_counter_has_a_steady_rate_whatever_its_windows() {
    let point = |start: i64, end: i64| Row {
        start: start * 1_000_000,
        count: Some((end - start) as f64),
        ..window("sent", "counter", "h", end)
    };
    // The first point of a counter that has been running for a hundred days, and then one every minute.
    let first = 8_640_000;
    let minutes = (0..10).map(|minute| 8_640_000 + 60 * minute);
    let rows: Vec<_> = [point(0, first)].into_iter().chain(minutes.map(|start| point(start, start + 60))).collect();
    with_metrics(&rows, |source| {
        let timing = Timing::range(first * 1_000, (first + 600) * 1_000, 15_000).unwrap();
        for range in ["1m", "75s", "5m"] {
            assert_eq!(values(source, &format!("rate(sent[{range}])"), timing).unwrap(), [1.0; 41], "{range}");
        }
    });
    with_metrics(&[Row { count: Some(6.0), ..window("rare", "counter", "h", 1_000) }], |source| {
        let timing = Timing::range(1_000_000, 1_500_000, 500_000).unwrap();
        assert_eq!(values(source, "rate(rare[10m])", timing).unwrap(), [0.01; 2]);
    });
}

#[test]
fn a_name_shows_one_kind_of_statsd_metric_and_a_matcher_chooses_another() {
    let gauge = Row { value: Some(9.0), ..window("same", "gauge", "h", 1_010) };
    let counter = Row { count: Some(1.0), ..window("same", "counter", "h", 1_010) };
    with_metrics(&[counter, gauge, timer("same", &[(2_000.0, 1)])], |source| {
        for (expression, expected) in [
            ("sum(increase(same[1m]))", 1.0),
            ("sum(same{__type__='gauge'})", 9.0),
            ("sum(same{__type__='timer'})", 6.0),
            ("same{quantile='0.5'}", 2.0),
        ] {
            assert_eq!(values(source, expression, Timing::instant(1_010_000).unwrap()).unwrap(), [expected]);
        }
        assert!(source.warnings().iter().any(|warning| warning.contains("different kinds have the name same")));
    });
}

#[test]
fn otlp_series_are_found_under_their_translated_names() {
    let tags = [("service.name", "cart"), ("unit", "By")].map(|(key, value)| (key.to_owned(), value.to_owned()));
    with_metrics(&[Row { count: Some(9.0), tags: &tags, ..window("net.io.total", "counter", "", 1_010) }], |source| {
        for matcher in ["__name__=net_io_bytes_total", "__name__~net_io_b.*", "__name__~.*_total", "job=cart"] {
            let found = select(source, &[matcher], (1_010_000, 1_010_000), Some("increase"));
            assert_eq!(found[r#"net_io_bytes_total{job="cart"}"#], [(1_010_000, 9.0)], "{matcher}");
        }
    });
}

#[test]
fn random_matchers_select_the_same_with_and_without_conditions_on_tags() {
    use crate::labels::Comparison::{Equal, Matches, NotEqual};
    use metlog_model::sent::{MetricType, Origin, Sent, SentPoint, TagSource};
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    const KEYS: &str = "2.b _c a-b a.b a.b#2 host.name instance job service.instance.id service.name service.name#2 \
                        service.namespace unit é";
    const LABELS: &str = "_ _2_b _c a_b a_b_2 exported_host_name exported_instance exported_job host_name instance job \
                          key_2_b key_c service_name service_name_2 unit";
    let origins = [Origin::Point, Origin::Resource, Origin::Scope];
    let random = &mut rand::rngs::StdRng::seed_from_u64(1);
    let mut rows = MetricRows::default();
    for _ in 0..150 {
        let mut value = || (*["x", "y", "", "", "", "", "", ""].choose(random).unwrap()).to_owned();
        let tags = Vec::from_iter(KEYS.split(' ').map(|key| (key.to_owned(), value())).filter(|it| !it.1.is_empty()));
        let source = |(key, _): &(String, _)| TagSource {
            origin: *origins.choose(random).unwrap(),
            is_numbered: key.contains('#'),
        };
        let sources = Vec::from_iter(tags.iter().map(source));
        let sent = &Sent::default();
        let point =
            SentPoint { metric_type: MetricType::Gauge, is_cumulative: false, tags: &sources, numbers: "", sent };
        let hostname = ["", "x", "y"].choose(random).unwrap();
        let row = Row { name: "m", kind: "gauge", hostname, tags: &tags, value: Some(1.0), ..Row::default() };
        rows.push_point(&row, &[], random.random_bool(0.5).then_some(point));
    }

    with_source(Table::Metrics, rows.finish().unwrap(), Config::default(), Permissions::everything(), |source| {
        for label in LABELS.split(' ') {
            let mut count = 0;
            for (comparison, value) in [(Equal, "x"), (Matches, "y|.*[;/]x"), (NotEqual, ""), (NotEqual, "x")] {
                let matchers =
                    &[Matcher::new(NAME, Equal, "m").unwrap(), Matcher::new(label, comparison, value).unwrap()];
                let reading = source.reading(&Selection { matchers, start: 0, end: 0, function: None }, false);
                let found = |scan| Vec::from_iter(source.gather_metrics(reading, scan).unwrap().into_series());
                let expected = found(SeriesScan { tags: Vec::new(), ..reading.scan() });
                assert_eq!(found(reading.scan()), expected, "{label} {comparison:?} {value}");
                count += usize::from(!expected.is_empty());
            }
            assert!(count > 1, "no series has the label {label}");
        }
    });
}
