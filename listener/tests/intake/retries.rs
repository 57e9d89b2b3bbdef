//! A request that is sent again is acknowledged, counted as a duplicate and stored once, also across a kill.
use super::damage::killed;
use super::otlp::{JSON, gzip, names, post, spans, with_otlp};
use super::*;
use metlog_formats::scribe;
use metlog_formats::thrift::write::{Writer, code};
use metlog_listener::privacy::{Action, Rule, Target};
use serde_json::{Value, json};
use std::io::{Read, Write};

const NANOS: &str = "1544712660000000000";

/// A request over HTTP: its server, path, headers and body.
type Request = (&'static str, &'static str, &'static str, Vec<u8>);

fn otlp(path: &'static str, body: Value) -> Request {
    ("otlp_http", path, JSON, body.to_string().into())
}

fn log(record: Value) -> Request {
    otlp("/v1/logs", json!({"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]}))
}

fn delta(point: Value) -> Request {
    let metric = json!({"name": "m", "sum": {"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [point]}});
    otlp("/v1/metrics", json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]}))
}

/// A Thrift span with only a trace id and a span id, which Jaeger and Zipkin put in different fields.
fn thrift_span(writer: &mut Writer, id_field: i16) {
    writer.field(code::I64, 1).i64(7).field(code::I64, id_field).i64(8).stop();
}

/// One item of each kind whose retries are recognised: three spans, two log records and a point.
fn unique_requests() -> Vec<Request> {
    let mut jaeger = Writer::default();
    jaeger.field(code::STRUCT, 1).field(code::BYTES, 1).string(b"shop").stop();
    thrift_span(jaeger.field(code::LIST, 2).list(code::STRUCT, 1), 3);
    jaeger.stop();
    vec![
        otlp("/v1/traces", spans(1, "otlp")),
        ("zipkin", "/api/v2/spans", JSON, br#"[{"traceId":"1","id":"2","name":"zipkin"}]"#.into()),
        ("jaeger_http", "/api/traces", "Content-Type: application/x-thrift", jaeger.bytes),
        log(json!({"timeUnixNano": NANOS})),
        log(json!({"observedTimeUnixNano": NANOS})),
        delta(json!({"timeUnixNano": NANOS, "asInt": "5"})),
    ]
}

/// The response's status and body.
fn request(listener: &Listener, (server, path, headers, body): &Request) -> (u16, Vec<u8>) {
    let (status, _, body) = post(&address(listener, server), path, headers, body);
    (status, body)
}

/// Messages received, and the duplicates among them.
fn counts(listener: &Listener) -> (u64, u64) {
    let ledger = listener.ledger();
    assert!(ledger.is_balanced(), "{ledger:?}");
    (ledger.received, ledger.rejected_by_reason.get("duplicate").copied().unwrap_or_default())
}

fn masking(data: &Path) -> Config {
    let target = Target::Payload(regex::Regex::new("secret.").unwrap());
    let rule = Rule { r#type: None, logger: None, target, action: Action::Mask("*".into()) };
    Config { privacy: vec![rule], ..with_otlp(data) }
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_are_acknowledged_and_stored_once_across_kills_and_stops() {
    for configured in [with_otlp, masking] {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::default();
        let [first, second] = ["first", "second"].map(|name| {
            let mut config = configured(&folder.path().join(name));
            config.journal.roll_after = PATIENCE;
            config
        });
        let send_all = |listener: &Listener| Vec::from_iter(unique_requests().iter().map(|one| request(listener, one)));
        let listener = start(first.clone(), &store);
        let responses = send_all(&listener);
        assert!(responses.iter().all(|(status, body)| *status < 300 && body.len() <= 2), "{responses:?}");
        killed(&first.data, &second.data);
        assert_eq!((send_all(&listener), counts(&listener)), (responses.clone(), (12, 6)));
        store.down.store(true, Ordering::Relaxed);
        listener.stop(std::future::ready(())).await;
        store.down.store(false, Ordering::Relaxed);
        // After the kill they are found by replay; after the stop, which deletes that segment, in the state file.
        let listener = start(second.clone(), &store);
        assert_eq!((send_all(&listener), counts(&listener)), (responses.clone(), (12, 6)));
        stop(&listener).await;
        let third = configured(&folder.path().join("third"));
        killed(&second.data, &third.data);
        let listener = start(third, &store);
        assert_eq!((send_all(&listener), counts(&listener)), (responses, (18, 12)));
        assert_eq!(stop(&listener).await, 0);
        let total: f64 = store.rows(Table::Metrics).iter().map(|batch| count_of(batch, "m")).sum();
        assert_eq!((names(&store).len(), store.payloads().len(), total), (3, 2, 5.0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn simultaneous_identical_requests_are_stored_once_whatever_their_compression() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let listener = start(with_otlp(&folder.path().join("data")), &store);
    let plain = otlp("/v1/traces", spans(500, "s"));
    let zipped = (plain.0, plain.1, "Content-Type: application/json\r\nContent-Encoding: gzip", gzip(&plain.3));
    std::thread::scope(|scope| {
        for one in [&plain, &zipped].repeat(4) {
            scope.spawn(|| assert_eq!(request(&listener, one), (200, b"{}".to_vec())));
        }
    });
    assert_eq!(counts(&listener), (4_000, 3_500));
    stop(&listener).await;
    assert_eq!(names(&store).len(), 500);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_without_times_or_accepted_items_or_with_other_secrets_are_not_retries() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    for (name, configured) in [("plain", with_otlp as fn(&Path) -> Config), ("masked", masking)] {
        let listener = start(configured(&folder.path().join(name)), &store);
        for text in ["secret1", "secret2"] {
            assert_eq!(request(&listener, &log(json!({"body": {"stringValue": "tick"}}))).0, 200);
            assert_eq!(request(&listener, &log(json!({"timeUnixNano": NANOS, "body": {"stringValue": text}}))).0, 200);
            assert_eq!(request(&listener, &delta(json!({"asInt": "5"}))).0, 200);
            assert_eq!(request(&listener, &("zipkin", "/api/v2/spans", JSON, br#"[{"id":"2"}]"#.into())).0, 400);
        }
        assert_eq!(counts(&listener), (8, 0), "{name}");
        stop(&listener).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scribe_retries_are_recognised_only_with_spans() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let listener = start(with_otlp(&folder.path().join("data")), &store);
    let mut span = Writer::default();
    thrift_span(&mut span, 4);
    let span = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, span.bytes);
    let mut stream = std::net::TcpStream::connect(address(&listener, "scribe")).unwrap();
    for (category, message) in [("zipkin", span.as_str()), ("app", "tick")].repeat(2) {
        let mut call = Writer::default();
        call.call(b"Log", 1, 0, true).field(code::LIST, 1);
        call.bytes.extend(scribe::entries([(category.as_bytes(), message.as_bytes())].into_iter()));
        let call = &call.stop().bytes;
        stream.write_all(&[&(call.len() as u32).to_be_bytes()[..], call].concat()).unwrap();
        let mut reply = [0xff; 27];
        stream.read_exact(&mut reply).unwrap();
        assert_eq!(reply[22..], [0; 5], "the result is OK");
    }
    assert_eq!(counts(&listener), (4, 1));
    stop(&listener).await;
    assert_eq!((names(&store).len(), store.payloads().len()), (1, 2));
}
