//! Tests that a retried request is acknowledged, counted as a duplicate and stored only once, even after a kill.
//!
//! The listener treats an identical request as a retry only if the request is *unique*: it has a span, or a log record
//! or data point with a time. Without an id or a time, a sender may well report the same thing twice.
use super::damage::killed;
use super::otlp::{JSON, gzip, names, post, spans, with_otlp};
use super::*;
use metlog_formats::scribe;
use metlog_formats::thrift::write::{Writer, code};
use metlog_rules::privacy::{Action, Rule, Target};
use serde_json::{Value, json};
use std::io::{Read, Write};

/// An arbitrary time, in nanoseconds since 1970.
const TIME_NANOS: &str = "1544712660000000000";

// The numbers of the Thrift field that holds a span's id.
const JAEGER_SPAN_ID_FIELD: i16 = 3;
const ZIPKIN_SPAN_ID_FIELD: i16 = 4;

/// An HTTP POST to one of the listener's servers.
struct Request {
    /// The server's key in the configuration.
    server: &'static str,
    path: &'static str,
    headers: &'static str,
    body: Vec<u8>,
}

fn otlp_request(path: &'static str, body: Value) -> Request {
    Request { server: "otlp_http", path, headers: JSON, body: body.to_string().into() }
}

fn zipkin_request(body: &str) -> Request {
    Request { server: "zipkin", path: "/api/v2/spans", headers: JSON, body: body.into() }
}

fn log_request(record: Value) -> Request {
    otlp_request("/v1/logs", json!({"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]}))
}

/// An OTLP request with one data point of the counter `m`, whose temporality is delta.
fn delta_request(point: Value) -> Request {
    let metric = json!({"name": "m", "sum": {"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [point]}});
    otlp_request("/v1/metrics", json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]}))
}

/// Writes a Thrift span that has only the trace id 7, in field 1, and the span id 8, in `id_field`.
fn write_thrift_span(writer: &mut Writer, id_field: i16) {
    writer.field(code::I64, 1).i64(7).field(code::I64, id_field).i64(8).stop();
}

/// One item of each kind whose retries are recognised: three spans, two log records and a point.
fn unique_requests() -> Vec<Request> {
    // A Jaeger batch: field 1 is the process, with its service name, and field 2 is the list of spans.
    let mut jaeger = Writer::default();
    jaeger.field(code::STRUCT, 1).field(code::BYTES, 1).string(b"shop").stop();
    write_thrift_span(jaeger.field(code::LIST, 2).list(code::STRUCT, 1), JAEGER_SPAN_ID_FIELD);
    jaeger.stop();
    vec![
        otlp_request("/v1/traces", spans(1, "otlp")),
        zipkin_request(r#"[{"traceId":"1","id":"2","name":"zipkin"}]"#),
        Request {
            server: "jaeger_http",
            path: "/api/traces",
            headers: "Content-Type: application/x-thrift",
            body: jaeger.bytes,
        },
        log_request(json!({"timeUnixNano": TIME_NANOS})),
        log_request(json!({"observedTimeUnixNano": TIME_NANOS})),
        delta_request(json!({"timeUnixNano": TIME_NANOS, "asInt": "5"})),
    ]
}

/// Sends a request, and returns the response's status and body.
fn send_request(listener: &Listener, request: &Request) -> (u16, Vec<u8>) {
    let (status, _, body) = post(&address(listener, request.server), request.path, request.headers, &request.body);
    (status, body)
}

/// Sends a request, and returns the response's status.
fn status(listener: &Listener, request: &Request) -> u16 {
    let (status, _) = send_request(listener, request);
    status
}

/// Sends each of the [`unique_requests`], and returns the status and body of each response.
fn send_all(listener: &Listener) -> Vec<(u16, Vec<u8>)> {
    unique_requests().iter().map(|request| send_request(listener, request)).collect()
}

/// The ledger's count of received items, and of the duplicates among them. The counts survive a restart.
#[derive(Debug, PartialEq)]
struct Counts {
    received: u64,
    duplicates: u64,
}

/// Checks that the ledger balances, and returns its counts.
fn counts(listener: &Listener) -> Counts {
    let ledger = listener.ledger();
    assert!(ledger.is_balanced(), "{ledger:?}");
    let duplicates = ledger.rejected_by_reason.get("duplicate").copied().unwrap_or_default();
    Counts { received: ledger.received, duplicates }
}

/// Adds a privacy rule that masks `secret1` and `secret2` alike.
fn with_masking(data: &Path) -> Config {
    let target = Target::Payload(regex::Regex::new("secret.").unwrap());
    let rule = Rule { r#type: None, logger: None, service: None, target, action: Action::Mask("*".into()) };
    Config { privacy: vec![rule], ..with_otlp(data) }
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_are_acknowledged_and_stored_once_across_kills_and_stops() {
    for configured in [with_otlp, with_masking] {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::default();
        let [first, second] = ["first", "second"].map(|name| {
            let mut config = configured(&folder.path().join(name));
            // No segment is sealed, and so none is stored, until the listener stops.
            config.journal.roll_after = PATIENCE;
            config
        });
        let listener = start(first.clone(), &store);
        let responses = send_all(&listener);
        // A full success has an empty body, or `{}`.
        assert!(responses.iter().all(|(status, body)| *status < 300 && body.len() <= 2), "{responses:?}");
        killed(&first.data, &second.data);
        assert_eq!(send_all(&listener), responses);
        assert_eq!(counts(&listener), Counts { received: 12, duplicates: 6 });
        // The first listener counts as killed, so it must store nothing.
        store.down.store(true, Ordering::Relaxed);
        listener.stop(std::future::ready(())).await;
        store.down.store(false, Ordering::Relaxed);

        // After the kill, the listener learns of the earlier requests by replaying the journal.
        let listener = start(second.clone(), &store);
        assert_eq!(send_all(&listener), responses);
        assert_eq!(counts(&listener), Counts { received: 12, duplicates: 6 });
        stop(&listener).await;

        // The stop has deleted the segment with the requests, so only the state file remembers them.
        let third = configured(&folder.path().join("third"));
        killed(&second.data, &third.data);
        let listener = start(third, &store);
        assert_eq!(send_all(&listener), responses);
        assert_eq!(counts(&listener), Counts { received: 18, duplicates: 12 });
        assert_eq!(stop(&listener).await, 0);
        let total: f64 = store.rows(Table::Metrics).iter().map(|batch| count_of(batch, "m")).sum();
        assert_eq!(names(&store).len(), 3, "each span is stored once");
        assert_eq!(store.payloads().len(), 2, "each log record is stored once");
        assert_eq!(total, 5.0, "the data point is added once");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn simultaneous_identical_requests_are_stored_once_whatever_their_compression() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let listener = start(with_otlp(&folder.path().join("data")), &store);
    let plain = otlp_request("/v1/traces", spans(500, "s"));
    let headers = "Content-Type: application/json\r\nContent-Encoding: gzip";
    let zipped = Request { server: plain.server, path: plain.path, headers, body: gzip(&plain.body) };
    // Eight requests with the same 500 spans, so seven are retries.
    std::thread::scope(|scope| {
        for request in [&plain, &zipped].repeat(4) {
            scope.spawn(|| assert_eq!(send_request(&listener, request), (200, b"{}".to_vec())));
        }
    });
    assert_eq!(counts(&listener), Counts { received: 4_000, duplicates: 3_500 });
    stop(&listener).await;
    assert_eq!(names(&store).len(), 500);
}

/// Guarantees: none of these is a retry: a repeated log record or data point without a time; a log record that differs
/// from an earlier one only in its masked secret; a repeated request whose only span is rejected.
#[tokio::test(flavor = "multi_thread")]
async fn requests_without_times_or_accepted_items_or_with_other_secrets_are_not_retries() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    for (name, configured) in [("plain", with_otlp as fn(&Path) -> Config), ("masked", with_masking)] {
        let listener = start(configured(&folder.path().join(name)), &store);
        for text in ["secret1", "secret2"] {
            assert_eq!(status(&listener, &log_request(json!({"body": {"stringValue": "tick"}}))), 200);
            assert_eq!(
                status(&listener, &log_request(json!({"timeUnixNano": TIME_NANOS, "body": {"stringValue": text}}))),
                200
            );
            assert_eq!(status(&listener, &delta_request(json!({"asInt": "5"}))), 200);
            assert_eq!(status(&listener, &zipkin_request(r#"[{"id":"2"}]"#)), 400);
        }
        assert_eq!(counts(&listener), Counts { received: 8, duplicates: 0 }, "{name}");
        stop(&listener).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scribe_retries_are_recognised_only_with_spans() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let listener = start(with_otlp(&folder.path().join("data")), &store);
    let mut span = Writer::default();
    write_thrift_span(&mut span, ZIPKIN_SPAN_ID_FIELD);
    let span = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, span.bytes);
    let mut stream = std::net::TcpStream::connect(address(&listener, "scribe")).unwrap();
    // A span and a log line are each sent twice. Only the second span is a retry.
    for (category, message) in [("zipkin", span.as_str()), ("app", "tick")].repeat(2) {
        let mut call = Writer::default();
        let kind = 1; // a call that expects a reply
        let sequence = 0;
        let is_strict = true;
        call.call(b"Log", kind, sequence, is_strict).field(code::LIST, 1);
        call.bytes.extend(scribe::entries([(category.as_bytes(), message.as_bytes())].into_iter()));
        let call = &call.stop().bytes;
        stream.write_all(&[&(call.len() as u32).to_be_bytes()[..], call].concat()).unwrap();
        // The reply has 27 bytes, and ends with the result as an `i32` (0 is OK) and the stop byte, which is 0 too.
        let mut reply = [0xff; 27];
        stream.read_exact(&mut reply).unwrap();
        assert_eq!(reply[22..], [0; 5], "the result is OK");
    }
    assert_eq!(counts(&listener), Counts { received: 4, duplicates: 1 });
    stop(&listener).await;
    assert_eq!((names(&store).len(), store.payloads().len()), (1, 2));
}
