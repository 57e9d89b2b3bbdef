//! Tests that valid input in every format of the *registry* (`metlog_formats::all`) reaches the store, and how OTLP's
//! metric points and timestamped statsd values become rows.
//!
//! A balanced ledger is not enough here, because the ledger also balances if valid data is set aside.
use super::privacy::objects;
use super::*;
use metlog_formats::otlp::{Signal, json as otlp_json};
use metlog_formats::thrift::write::{Writer, call, code};
use metlog_formats::{Redactor, scribe, zipkin};
use metlog_listener::Unavailable;
use metlog_model::wire::Message;
use serde_json::{Value, json};

/// The base of all times: 2023-11-14T22:13:20Z, in ns.
const START: u64 = 1_700_000_000_000_000_000;

/// Privacy rules that change nothing.
struct NoRules;

impl Redactor for NoRules {
    fn message(&self, _: &mut Message) -> Result<(), &'static str> {
        Ok(())
    }
    fn tags(&self, _: metlog_formats::SeriesInfo<'_>, _: &mut Vec<(String, String)>) {}
}

/// Converts an OTLP request from JSON to protobuf.
fn otlp(signal: Signal, request: &Value) -> Vec<u8> {
    otlp_json::to_protobuf(signal.request(), request.to_string().as_bytes()).unwrap()
}

/// An OTLP request with one point of the cumulative metric `m`. `kind` is the metric's type, such as `sum`. The point's
/// `start` and `time` are in seconds after `START`.
fn metric(scope: &Value, kind: &str, (start, time): (u64, u64), mut point: Value) -> Vec<u8> {
    point["startTimeUnixNano"] = (START + start * 1_000_000_000).into();
    point["timeUnixNano"] = (START + time * 1_000_000_000).into();
    let metric = json!({"name": "m", kind: {"aggregationTemporality": 2, "isMonotonic": true, "dataPoints": [point]}});
    otlp(Signal::Metrics, &json!({"resourceMetrics": [{"scopeMetrics": [{"scope": scope, "metrics": [metric]}]}]}))
}

/// Journals one datagram or request; returns how many of its messages were accepted.
async fn submit(listener: &Listener, code: u8, bytes: Vec<u8>) -> u64 {
    let submit = listener.submit();
    let room = submit.begin(bytes.len()).unwrap();
    submit.submit_whole(code, None, room, move |_| Ok::<_, Unavailable>(bytes)).await.unwrap().accepted
}

/// A Thrift call with a Jaeger batch of one span. The numbers of the fields are those of Jaeger's IDL.
fn jaeger_batch() -> Vec<u8> {
    let mut writer = Writer::default();
    let sequence = 0;
    let is_strict = true;
    writer.call(b"emitBatch", call::ONE_WAY, sequence, is_strict);
    // The batch begins with its process, which has the service's name.
    writer.field(code::STRUCT, 1).field(code::STRUCT, 1).field(code::BYTES, 1).string(b"shop").stop();
    // The list of spans.
    writer.field(code::LIST, 2).list(code::STRUCT, 1);
    // The trace id, the span id and the start time.
    for (field, value) in [(1, 7), (3, 8), (8, START / 1_000)] {
        writer.field(code::I64, field).i64(value.cast_signed());
    }
    // End the span, the batch and the call's arguments.
    writer.stop().stop().stop();
    writer.bytes
}

/// A datagram of the format `streams`, with one message whose field `pod` is in its stream.
fn message_with_stream() -> Vec<u8> {
    let encoder = Encoder::new(1_024, 0, 0, "h", "l", None);
    let mut writer = metlog_formats::streams::Writer::new(encoder);
    let stream = writer.stream([("pod", "p")].into_iter());
    let draft = Draft { timestamp: (START / 1_000).cast_signed(), ..Default::default() };
    writer.push(&draft, std::iter::empty(), std::iter::empty(), stream).unwrap();
    writer.finish().unwrap()
}

/// Valid datagrams or requests in the format with this name.
fn examples(name: &str) -> Vec<Vec<u8>> {
    let zipkin = br#"[{"traceId":"0000000000000001","id":"0000000000000002","timestamp":1700000000000000}]"#;
    let span = json!({"traceId": "1".repeat(32), "spanId": "2".repeat(16), "startTimeUnixNano": START});
    let oslo = include_str!("../../../schemas/examples/oslo_metrics.real.pass.txt");
    match name {
        "wire" => vec![wire(1, 0, "p", None)],
        "metlog_json" => vec![json(1).into(), r#"{"type":"counter","payload":"1","fields":{"name":"n"}}"#.into()],
        "statsd" => ["c:1|c", "g:1|g", "t:1:2|ms", "s:a|s", "c:1|c|T1700000000", "_e{1,1}:a|b"].map(Vec::from).into(),
        "jaeger" => vec![jaeger_batch()],
        "zipkin" => vec![zipkin.into()],
        "scribe" => vec![scribe::entries([(&b"app"[..], &b"line"[..])].into_iter())],
        "spans" => {
            // Applying privacy rules converts Zipkin's spans to this format.
            let (_, converted) = metlog_formats::redact(zipkin::CODE, zipkin, &NoRules).moved.remove(0);
            vec![converted]
        }
        "otlp_traces" => vec![otlp(Signal::Traces, &json!({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]}))],
        "otlp_logs" => vec![otlp(Signal::Logs, &json!({"resourceLogs": [{"scopeLogs": [{"logRecords": [{}]}]}]}))],
        "otlp_metrics" => ["gauge", "sum", "histogram", "exponentialHistogram", "summary"]
            .map(|kind| metric(&Value::Null, kind, (0, 1), json!({"asInt": 1, "count": 1})))
            .into(),
        "oslo_metrics" => oslo.lines().map(Vec::from).collect(),
        "syslog" => {
            let mut datagram = Vec::new();
            metlog_formats::Arrival { time: now(), zone: "UTC", host: "h" }.write(b"<13>text", &mut datagram);
            vec![datagram]
        }
        "remote_write" => vec![super::remote_write::series(&[("__name__", "up")], &[(1, 1.0), (2, 0.0)])],
        "streams" => vec![message_with_stream()],
        "toy" => vec![b"a=1".into()],
        _ => panic!("the format `{name}` needs an example here"),
    }
}

/// Asserts that every accepted message is stored, and that nothing is set aside.
fn assert_all_stored(listener: &Listener, data: &Path) {
    let ledger = listener.ledger();
    assert_eq!((ledger.stored, ledger.set_aside), (ledger.received - ledger.rejected, 0), "{ledger:?}");
    assert_eq!(std::fs::read_dir(data.join("set_aside")).map_or(0, Iterator::count), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_everything_received_in_every_format() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let copy = folder.path().join("copy");
    store.down.store(true, Ordering::Relaxed);
    let listener = start(config(&data), &store);
    let mut sent = 0;
    for (name, code) in metlog_formats::all() {
        for example in examples(name) {
            let count = metlog_formats::count(code, &example);
            assert_eq!(submit(&listener, code, example).await, count, "{name}: {:?}", listener.ledger());
            sent += count;
        }
    }
    super::damage::killed(&data, &copy);
    store.down.store(false, Ordering::Relaxed);
    // The first listener stores its rows from memory. The second replays the journal, as after a kill.
    for (listener, data) in [(listener, &data), (start(config(&copy), &Store::default()), &copy)] {
        stop(&listener).await;
        assert_eq!((listener.ledger().received, listener.ledger().stored), (sent, sent));
        assert_all_stored(&listener, data);
    }
}

fn metric_rows(store: &Store, name: &str) -> Vec<Value> {
    store.rows(Table::Metrics).iter().flat_map(objects).filter(|row| row["name"] == name).collect()
}

/// The sum of a column.
fn total(rows: &[Value], column: &str) -> f64 {
    rows.iter().filter_map(|row| row[column].as_f64()).sum()
}

/// Submits requests made by `metric`, all of which must be accepted. Returns the stored rows, sorted by time.
async fn stored_points(requests: impl IntoIterator<Item = Vec<u8>>) -> Vec<Value> {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(config(&data), &store);
    for request in requests {
        assert_eq!(submit(&listener, Signal::Metrics.code(), request).await, 1, "{:?}", listener.ledger());
    }
    stop(&listener).await;
    let mut rows = metric_rows(&store, "m");
    rows.sort_by_key(|row| row["timestamp"].to_string());
    rows
}

#[tokio::test(flavor = "multi_thread")]
async fn summaries_are_stored_as_increases_and_keep_their_quantiles() {
    // The first entry is the quantile 0: the minimum.
    let quantiles = json!([{"value": 1}, {"quantile": 0.5, "value": 2}, {"quantile": 0.999, "value": 8},
        {"quantile": 0.75, "value": "NaN"}, {"quantile": 1, "value": 9}]);
    let point = |nth: u64| json!({"count": 100 * nth, "sum": 50 * nth, "quantileValues": quantiles});
    let rows = stored_points([1, 2, 3].map(|nth| metric(&Value::Null, "summary", (0, nth), point(nth)))).await;
    assert_eq!([total(&rows, "count"), total(&rows, "samples"), total(&rows, "sum")], [300.0, 300.0, 150.0]);
    assert_eq!([&rows[2]["min"], &rows[2]["median"], &rows[2]["max"]], [1.0, 2.0, 9.0]);
    // The last key describes the series, and its value is the series' start in seconds (see `metlog_model::sent`).
    let expected = json!({"upper_50": 2.0, "upper_99_9": 8.0, "upper_100": 9.0,
        "otlp.summary.cumulative..0.0,0.5,0.999,0.75,1.0": 1.7e9});
    assert_eq!(rows[2]["percentiles"], expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_without_a_number_does_not_reset_a_counter() {
    let points = [
        json!({"asInt": 100}),
        json!({"asDouble": "NaN"}),
        json!({}),
        json!({"asDouble": "Infinity"}),
        // The flag 1 means "no recorded value".
        json!({"asInt": 0, "flags": 1}),
        json!({"asInt": 110}),
    ];
    let rows = stored_points((1..).zip(points).map(|(nth, point)| metric(&Value::Null, "sum", (0, nth), point))).await;
    let counts: Vec<_> = rows.iter().map(|row| row["count"].as_f64()).collect();
    // Each row has the increase since the last valid point.
    assert_eq!(counts, [Some(100.0), None, None, None, None, Some(10.0)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_without_a_count_does_not_reset_a_summary_or_histogram() {
    for kind in ["summary", "histogram", "exponentialHistogram"] {
        let points = [json!({"count": 10, "sum": 5}), json!({}), json!({"count": 30, "sum": 15})];
        let requests = (1..).zip(points).map(|(nth, point)| metric(&Value::Null, kind, (0, nth), point));
        let rows = stored_points(requests).await;
        assert_eq!([total(&rows, "count"), total(&rows, "sum")], [30.0, 15.0], "{kind}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scopes_and_attribute_types_tell_series_apart() {
    let attribute = |value: Value| json!([{"key": "k", "value": value}]);
    // The scope and the point's attributes of five different series.
    let series = [
        (json!({"name": "lib"}), Value::Null),
        (json!({"name": "lib", "version": "2"}), Value::Null),
        (json!({"name": "lib", "attributes": attribute(json!({"intValue": 1}))}), Value::Null),
        (json!({"name": "lib"}), attribute(json!({"intValue": 1}))),
        (json!({"name": "lib"}), attribute(json!({"stringValue": "1"}))),
    ];
    let report = |nth: u64| {
        let point = move |attributes| json!({"asInt": 10 * nth, "attributes": attributes});
        series.iter().map(move |(scope, attributes)| metric(scope, "sum", (0, nth), point(attributes)))
    };
    let rows = stored_points(report(1).chain(report(2))).await;
    // Each of the five series has risen to 20.
    assert_eq!(total(&rows, "count"), 100.0);
    for (key, value) in [("otel.scope.version", "2"), ("otel.scope.k", "1")] {
        assert_eq!(rows.iter().filter(|row| row["tags"][key] == value).count(), 2, "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn statsd_values_with_a_timestamp_are_stored_at_that_time() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(config(&data), &store);
    // Of the four lines, the third has its time in ms instead of seconds, and the fourth has one tag too many.
    let many_tags: String = (0..11).map(|nth| format!("t{nth},")).collect();
    let lines = format!(
        "c:2|c|@0.5|#a:b|T1700000000\ng:-5|g|T1700000060\nc:1|c|T1700000000000\nc:1|c|T1700000000|#{many_tags}"
    );
    send(&address(&listener, "statsd"), [lines]);
    until("all lines are received", || listener.ledger().received == 4).await;
    stop(&listener).await;
    let rejected: Vec<_> = listener.ledger().rejected_by_reason.into_keys().collect();
    assert_eq!(rejected, ["timestamp_out_of_range", "too_many_tags"]);
    let fields = |name: &str, column: &str| -> Vec<Value> {
        let rows = metric_rows(&store, name);
        rows.iter().map(|row| json!([row["timestamp"], row["hostname"], row["tags"], row[column]])).collect()
    };
    assert_eq!(fields("c", "count"), [json!(["2023-11-14T22:13:20Z", "host", {"a": "b"}, 4.0])]);
    assert_eq!(fields("g", "value"), [json!(["2023-11-14T22:14:20Z", "host", {}, -5.0])]);
    assert_all_stored(&listener, &data);
}

/// The fixture's README lists what it holds.
#[tokio::test(flavor = "multi_thread")]
async fn replays_a_journal_of_the_first_revision_and_continues_its_totals() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    super::damage::killed(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/revision-1"), &data);
    let listener = start(config(&data), &store);
    assert_eq!((listener.ledger().received, listener.ledger().rejected), (12, 3));
    // The counter `m` has reached 120 in the fixture, so this point adds only 10.
    let next = metric(&json!({"name": "lib", "version": "1"}), "sum", (5, 40), json!({"asInt": 130}));
    assert_eq!(submit(&listener, Signal::Metrics.code(), next).await, 1);
    stop(&listener).await;
    assert_eq!(listener.ledger().stored, 10);
    assert_all_stored(&listener, &data);
    assert_eq!(total(&metric_rows(&store, "m"), "count"), 130.0);
    assert_eq!(total(&metric_rows(&store, "calls"), "count"), 81.0, "a replay reads statsd as the first revision did");
}
