//! Tests OTLP over HTTP. A request is journaled as a whole or not at all, though single invalid spans in it are
//! rejected. An acknowledged request is stored exactly once, even after a kill.
use super::damage::{answered_over_kills, killed};
use super::*;
use flate2::Compression;
use flate2::write::GzEncoder;
use metlog_listener::config::Serve;
use metlog_sink::AnySink;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;

/// A configuration with the servers for OTLP and for the other tracing protocols, each on a free port.
pub(crate) fn with_otlp(data: &Path) -> Config {
    let serve = |key| Serve { key, addresses: vec!["127.0.0.1:0".parse().unwrap()], is_default: false };
    let keys = ["otlp_http", "otlp_grpc", "zipkin", "jaeger_http", "scribe"];
    Config { servers: keys.map(serve).into(), ..config(data) }
}

/// Posts a body; returns the response's status, lower-cased headers and body.
pub(crate) fn post(to: &str, path: &str, headers: &str, body: &[u8]) -> (u16, String, Vec<u8>) {
    let mut stream = TcpStream::connect(to).unwrap();
    let length = body.len();
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{headers}\r\nContent-Length: {length}\r\n\r\n"
    );
    // An oversized body is refused before it is fully read.
    let _ = stream.write_all(&[head.as_bytes(), body].concat());
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    let end = answer.windows(4).position(|window| window == b"\r\n\r\n").unwrap();
    let head = String::from_utf8(answer[..end].to_vec()).unwrap().to_lowercase();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, head, answer[end + 4..].to_vec())
}

pub(crate) const JSON: &str = "Content-Type: application/json; charset=utf-8";
const PROTOBUF: &str = "Content-Type: application/x-protobuf";
/// The gRPC status code in the body of a 503 response.
const UNAVAILABLE: i32 = 14;

/// A request in OTLP's JSON with `count` spans of this name, each in a trace of its own.
pub(crate) fn spans(count: u64, name: &str) -> Value {
    let span = |nth| {
        json!({"traceId": format!("{:032x}", nth + 1), "spanId": format!("{:016x}", nth + 1), "name": name,
            "startTimeUnixNano": "1544712660000000000", "endTimeUnixNano": "1544712661000000000"})
    };
    let spans: Vec<_> = (0..count).map(span).collect();
    json!({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]})
}

pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// The names of all stored spans, sorted.
pub(crate) fn names(store: &Store) -> Vec<String> {
    texts(&store.rows(Table::Spans), "name")
}

#[tokio::test(flavor = "multi_thread")]
async fn json_and_protobuf_requests_are_answered_in_their_own_encoding() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(with_otlp(&data), &store);
    let to = address(&listener, "otlp_http");
    let good = spans(2, "json").to_string();
    let (status, head, body) = post(&to, "/v1/traces", JSON, good.as_bytes());
    assert_eq!((status, body.as_slice()), (200, &b"{}"[..]));
    assert!(head.contains("content-type: application/json"), "{head}");

    // A trace id of zeros is invalid, so one of these two spans is rejected.
    let mut bad = spans(2, "partial");
    bad["resourceSpans"][0]["scopeSpans"][0]["spans"][0]["traceId"] = "00".repeat(16).into();
    let (status, _, body) = post(&to, "/v1/traces", JSON, bad.to_string().as_bytes());
    let partial: Value = serde_json::from_slice(&body).unwrap();
    assert_eq!((status, &partial["partialSuccess"]["rejectedSpans"]), (200, &"1".into()), "{partial}");
    assert_eq!(partial["partialSuccess"]["errorMessage"], "permanently rejected: 1 no_trace_id");

    // In protobuf, each field here is a tag, a length and the content. This span has a trace id, a span id and a name.
    let span = [&b"\x0a\x10"[..], &[1; 16], b"\x12\x08", &[2; 8], b"\x2a\x05proto"].concat();
    let span_without_ids = b"\x2a\x00";
    let field = |tag: u8, content: &[u8]| [&[tag, content.len() as u8][..], content].concat();
    let scope_spans = [field(0x12, &span), field(0x12, span_without_ids)].concat();
    let resource_spans = field(0x12, &scope_spans);
    let request = field(0x0a, &resource_spans);
    let headers = format!("{PROTOBUF}\r\nContent-Encoding: gzip");
    let (status, head, body) = post(&to, "/v1/traces", &headers, &gzip(&request));
    // The response begins with `partial_success { rejected_spans: 1`.
    assert_eq!((status, &body[..4]), (200, &b"\x0a\x27\x08\x01"[..]), "{body:x?}");
    assert!(head.contains("content-type: application/x-protobuf"), "{head}");

    // An empty body is a valid protobuf request without spans.
    let (status, _, body) = post(&to, "/v1/traces", PROTOBUF, b"");
    assert_eq!((status, body.len()), (200, 0));
    let ledger = listener.ledger();
    assert_eq!((ledger.received, ledger.rejected_by_reason["no_trace_id"]), (6, 2));
    assert!(ledger.is_balanced(), "{ledger:?}");
    assert_eq!(stop(&listener).await, 0);
    assert_eq!(names(&store), ["json", "json", "partial", "proto"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_get_an_error_in_their_own_encoding_and_are_counted() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(with_otlp(&data), &store);
    let to = address(&listener, "otlp_http");
    let zipped = format!("{PROTOBUF}\r\nContent-Encoding: gzip");
    // A small body that would become 30 MiB, which is above the limit of 20 MiB.
    let bomb = gzip(&vec![0; 30 << 20]);
    let deep = format!("{}1{}", r#"{"resourceSpans":["#.repeat(10_000), "]}".repeat(10_000));
    for (path, headers, body, expected) in [
        ("/v1/traces", JSON, &b"{not json"[..], 400),
        ("/v1/traces", JSON, b"", 400),
        ("/v1/traces", JSON, deep.as_bytes(), 400),
        ("/v1/traces", PROTOBUF, b"\xff\xff\xff", 400),
        ("/v1/logs", PROTOBUF, b"\x0a\x7f", 400),
        ("/v1/traces", &zipped, b"no gzip", 400),
        ("/v1/traces", &zipped, &bomb, 413),
        ("/v1/traces", "Content-Type: text/plain", b"", 415),
        ("/v1/traces", "X: y", b"", 415),
        ("/v1/traces", "Content-Type: application/json\r\nContent-Encoding: br", b"", 415),
        ("/v1/nothing", JSON, b"{}", 404),
    ] {
        let (status, head, answer) = post(&to, path, headers, body);
        assert_eq!(status, expected, "{path} {headers} {head}");
        // The body is a `Status` with a code and a message. In protobuf, 8 is the tag of the code.
        if headers.contains("protobuf") {
            assert!(head.contains("application/x-protobuf") && answer[0] == 8, "{head} {answer:x?}");
        } else {
            let answer: Value = serde_json::from_slice(&answer).unwrap();
            assert!(answer["code"].is_number() && answer["message"].is_string(), "{answer}");
        }
    }
    let ledger = listener.ledger();
    let rejected: Vec<_> = ledger.rejected_by_reason.into_iter().collect();
    let expected = [("misdirected", 1), ("otlp_too_long", 1), ("otlp_unreadable", 8), ("wrong_content", 1)];
    assert_eq!(rejected, expected.map(|(reason, count)| (reason.to_owned(), count)));
    stop(&listener).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_journal_asks_the_client_to_retry() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    store.down.store(true, Ordering::Relaxed);
    let mut small = with_otlp(&data);
    // Requests are refused if the journal has less than 256 KiB of room, so this journal is full from the start.
    small.journal.budget_bytes = 260_000;
    let listener = start(small, &store);
    let (status, head, body) =
        post(&address(&listener, "otlp_http"), "/v1/traces", JSON, spans(1, "x").to_string().as_bytes());
    assert_eq!(status, 503, "{head}");
    assert!(head.contains("retry-after: 10"), "{head}");
    assert_eq!(serde_json::from_slice::<Value>(&body).unwrap()["code"], UNAVAILABLE);
    assert_eq!(listener.ledger().received, 0);
    store.down.store(false, Ordering::Relaxed);
    stop(&listener).await;
}

/// Posts one request of several megabytes and four small ones. Returns the name of every acknowledged span.
fn post_five_requests(to: &str, round: usize, sender: usize) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for (nth, count) in [20_000, 10, 10, 10, 10].into_iter().enumerate() {
        let name = format!("r{round}s{sender}n{nth}");
        let (status, _, _) = post(to, "/v1/traces", JSON, spans(count, &name).to_string().as_bytes());
        if status == 200 {
            acknowledged.extend(std::iter::repeat_n(name, count as usize));
        }
    }
    acknowledged
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_spans_are_stored_once_despite_kills() {
    let store = Store::default();
    let rounds = 3;
    let senders = 3;
    let acknowledged = answered_over_kills(&store, with_otlp, "otlp_http", rounds, senders, post_five_requests).await;
    assert_eq!(acknowledged.len(), rounds * senders * (20_000 + 4 * 10));
    assert!(names(&store) == acknowledged, "{} instead of {}", names(&store).len(), acknowledged.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_taken_port_is_a_warning_if_it_is_the_default_and_an_error_if_it_is_configured() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let other_program = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = other_program.local_addr().unwrap();
    let mut config = with_otlp(&folder.path().join("data"));
    // The first server is `otlp_http`.
    config.servers[0].addresses = vec![taken];
    config.servers[0].is_default = true;
    let listener = start(config.clone(), &store);
    let health = listener.health();
    assert!(health.ok && health.problems.is_empty(), "{health:?}");
    assert_eq!(health.warnings.len(), 1);
    assert!(health.warnings[0].contains(&format!("listener.otlp_http: not listening on {taken}")), "{health:?}");
    let bound: Vec<_> =
        listener.addresses().into_iter().map(|(key, _)| key).filter(|key| key.starts_with("otlp")).collect();
    assert_eq!(bound, ["otlp_grpc"]);
    stop(&listener).await;
    config.servers[0].is_default = false;
    config.data = folder.path().join("other");
    let refused =
        Listener::start(config, Default::default(), vec![AnySink::other(store)], &tokio::runtime::Handle::current())
            .unwrap_err();
    let why = std::error::Error::source(&refused).unwrap().to_string();
    assert!(why.starts_with(&format!("TCP {taken}: ")), "{why}");
}

/// A request with the `nth` point of the counter `requests`, which rises by 10 each second. The aggregation temporality
/// 2 means cumulative.
fn counter_request(nth: u64) -> String {
    let point = json!({"startTimeUnixNano": "1544712600000000000", "asInt": (nth * 10).to_string(),
        "timeUnixNano": (1_544_712_660_000_000_000 + nth * 1_000_000_000).to_string()});
    let sum = json!({"aggregationTemporality": 2, "isMonotonic": true, "dataPoints": [point]});
    json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [{"name": "requests", "sum": sum}]}]}]}).to_string()
}

/// A counter's increase is counted once across kills and restarts, and a duplicate point is refused.
#[tokio::test(flavor = "multi_thread")]
async fn cumulative_counters_are_counted_once() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let mut data = folder.path().join("data0");
    let total = || store.rows(Table::Metrics).iter().map(|batch| count_of(batch, "requests")).sum::<f64>();
    let mut sent = 0;
    for round in 0..3 {
        let listener = start(with_otlp(&data), &store);
        let to = address(&listener, "otlp_http");
        for nth in 0..4 {
            sent += 1;
            let (status, _, body) = post(&to, "/v1/metrics", JSON, counter_request(sent).as_bytes());
            assert_eq!((status, body.as_slice()), (200, &b"{}"[..]));
            // Wait halfway, so that the kill finds some of the round's points stored, and others only in the journal.
            if nth == 1 {
                until("the first points are stored", || total() >= sent as f64 * 10.0).await;
            }
        }
        // The same point in a different request: an identical one would be acknowledged as a retry.
        let repeated = counter_request(sent).replace(r#""name":"#, r#""description":"again","name":"#);
        let (_, _, body) = post(&to, "/v1/metrics", JSON, repeated.as_bytes());
        let partial: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(partial["partialSuccess"]["rejectedDataPoints"], "1", "{partial}");
        let next = folder.path().join(format!("data{}", round + 1));
        // A killed listener delivers nothing more.
        store.down.store(true, Ordering::Relaxed);
        killed(&data, &next);
        stop_at_once(&listener).await;
        store.down.store(false, Ordering::Relaxed);
        data = next;
    }
    let listener = start(with_otlp(&data), &store);
    assert_eq!(stop(&listener).await, 0);
    assert_eq!(total(), sent as f64 * 10.0);
}
