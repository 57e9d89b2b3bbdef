//! Tests that every route counts every kind of refused request once, and that only final refusals are in the ledger.
use super::compression::{EXPORT_TRACES, grpc_at};
use super::otlp::{JSON, post, spans};
use super::*;
use metlog_formats::otlp::{Signal, json::to_protobuf};
use metlog_listener::LoggerPattern;
use metlog_listener::config::Serve;
use metlog_runtime::budget::Budget;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

const PROTOBUF: &str = "Content-Type: application/x-protobuf";
const THRIFT: &str = "Content-Type: application/x-thrift";
const POST_SPANS: &str = "/jaeger.api_v2.CollectorService/PostSpans";
/// More than a listener with the lowest `limits.memory` can hold, but within the fixed limit of a request.
const OVER_BUDGET_BYTES: usize = 7 << 20;

/// An address's key, a path, a content type, and the reasons for a request that is too long and for an unreadable one.
const ROUTES: [(&str, &str, &str, &str, &str); 11] = [
    ("otlp_http", "/v1/traces", PROTOBUF, "otlp_too_long", "otlp_unreadable"),
    ("otlp_http", "/v1/logs", JSON, "otlp_too_long", "otlp_unreadable"),
    ("otlp_grpc", "/v1/metrics", PROTOBUF, "otlp_too_long", "otlp_unreadable"),
    ("zipkin", "/api/v2/spans", JSON, "request_too_long", "zipkin_unreadable"),
    ("jaeger_http", "/api/traces", THRIFT, "request_too_long", "jaeger_unreadable"),
    ("http", "/api/v1/write", PROTOBUF, "remote_write_too_long", "remote_write_unreadable"),
    ("http", "/loki/api/v1/push", JSON, "request_too_long", "loki_unreadable"),
    ("http", "/elasticsearch/_bulk", JSON, "request_too_long", "bulk_unreadable"),
    ("http", "/api/messages", JSON, "request_too_long", "request_unreadable"),
    ("http", "/api/messages?format=json", JSON, "request_too_long", "request_unreadable"),
    ("http", "/submit/shop", JSON, "request_too_long", "request_unreadable"),
];
/// The same for gRPC, without a content type.
const CALLS: [(&str, &str, &str, &str); 3] = [
    ("otlp_grpc", EXPORT_TRACES, "otlp_too_long", "otlp_unreadable"),
    ("otlp_http", EXPORT_TRACES, "otlp_too_long", "otlp_unreadable"),
    ("jaeger_grpc", POST_SPANS, "request_too_long", "jaeger_unreadable"),
];

/// A listener with all servers and the lowest `limits.memory`, and the refusals that it must have counted.
struct Refusing {
    listener: Listener,
    expected: BTreeMap<String, u64>,
    _folder: tempfile::TempDir,
}

impl Refusing {
    fn new() -> Refusing {
        let folder = tempfile::tempdir().unwrap();
        let any_port = || vec!["127.0.0.1:0".parse().unwrap()];
        let keys = ["otlp_http", "otlp_grpc", "zipkin", "jaeger_http", "jaeger_grpc", "scribe"];
        let servers = keys.map(|key| Serve { key, addresses: any_port(), is_default: false }).into();
        let budget = Budget::new(64 << 20);
        let mut config = Config { servers, http: any_port(), budget, ..config(&folder.path().join("data")) };
        config.submit.loggers = vec![LoggerPattern::parse("*").unwrap()];
        Refusing { listener: start(config, &Store::default()), expected: BTreeMap::new(), _folder: folder }
    }

    fn address(&self, key: &str) -> String {
        address(&self.listener, key)
    }

    /// Asserts that one more request has been refused, for this reason.
    #[track_caller]
    fn assert_one_more(&mut self, reason: &str) {
        *self.expected.entry(reason.to_owned()).or_default() += 1;
        let metrics = self.listener.metrics_text();
        let lines = metrics.lines().filter_map(|line| line.strip_prefix("metlog_requests_refused_total{reason=\""));
        let counted = lines.map(|line| line.split_once("\"} ").unwrap());
        let counted = counted.map(|(reason, count)| (reason.to_owned(), count.parse::<u64>().unwrap()));
        assert_eq!(BTreeMap::from_iter(counted), self.expected);
    }

    /// Stops the listener, and asserts that its ledger has exactly the refusals.
    async fn assert_all_in_ledger(self) {
        stop(&self.listener).await;
        let ledger = self.listener.ledger();
        assert_eq!(ledger.received, self.expected.values().sum::<u64>());
        assert_eq!(BTreeMap::from_iter(ledger.rejected_by_reason), self.expected);
    }
}

/// Sends these bytes and no more, and returns all that the listener replies.
fn send_and_close(to: &str, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(to).unwrap();
    stream.write_all(bytes).unwrap();
    // The listener may have closed the connection already.
    let _ = stream.shutdown(Shutdown::Write);
    let mut reply = Vec::new();
    let _ = stream.read_to_end(&mut reply);
    reply
}

/// A frame with a call of Scribe's `Log`, which has these bytes as its arguments.
fn scribe_call(arguments: &[u8]) -> Vec<u8> {
    let call = [b"\x80\x01\0\x01\0\0\0\x03Log\0\0\0\x01", arguments].concat();
    [&(call.len() as u32).to_be_bytes(), call.as_slice()].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_http_route_counts_each_final_refusal_once() {
    let mut server = Refusing::new();
    for (key, path, content_type, too_long, unreadable) in ROUTES {
        let to = server.address(key);
        assert_eq!(post(&to, path, content_type, &vec![b' '; OVER_BUDGET_BYTES]).0, 413, "{path}");
        server.assert_one_more(too_long);
        assert_eq!(post(&to, path, &format!("{content_type}\r\nContent-Encoding: zstd"), b"no zstd").0, 400, "{path}");
        server.assert_one_more(unreadable);
        assert_eq!(post(&to, path, &format!("{content_type}\r\nContent-Encoding: br"), b"x").0, 415, "{path}");
        server.assert_one_more(unreadable);
        let half = format!("POST {path} HTTP/1.1\r\nHost: x\r\n{content_type}\r\nContent-Length: 9\r\n\r\nhalf");
        send_and_close(&to, half.as_bytes());
        server.assert_one_more("request_cut_off");
        assert_eq!(post(&to, &format!("/wrong{path}"), content_type, b"x").0, 404, "{path}");
        server.assert_one_more(if key == "http" && content_type == JSON { "wrong_path" } else { "misdirected" });
    }
    assert_eq!(post(&server.address("jaeger_http"), "/api/traces", JSON, b"{}").0, 400);
    server.assert_one_more("jaeger_unreadable");
    // A request that carries no data is no refusal, but a browser's preflight stands for one that does.
    send_and_close(&server.address("otlp_http"), b"GET /favicon.ico HTTP/1.1\r\nHost: x\r\n\r\n");
    let preflight = "OPTIONS /v1/logs HTTP/1.1\r\nHost: x\r\nConnection: close\r\nOrigin: https://shop.example\r\n\
        Access-Control-Request-Method: POST\r\n\r\n";
    let mut stream = TcpStream::connect(server.address("otlp_http")).unwrap();
    stream.write_all(preflight.as_bytes()).unwrap();
    stream.read_to_end(&mut Vec::new()).unwrap();
    server.assert_one_more("wrong_origin");
    server.assert_all_in_ledger().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_and_scribe_count_each_final_refusal_once() {
    let mut server = Refusing::new();
    for (key, path, too_long, unreadable) in CALLS {
        let to = server.address(key);
        assert_eq!(grpc_at(&to, path, "gzip", &vec![0; OVER_BUDGET_BYTES]).await, "8", "{key}");
        server.assert_one_more(too_long);
        assert_eq!(grpc_at(&to, path, "gzip", b"no gzip").await, "3", "{key}");
        server.assert_one_more(unreadable);
        assert_eq!(grpc_at(&to, path, "br", b"x").await, "12", "{key}");
        server.assert_one_more(unreadable);
        assert_eq!(grpc_at(&to, "/grpc.health.v1.Health/Check", "gzip", b"").await, "12", "{key}");
        assert_eq!(grpc_at(&to, "/other.Collector/Export", "gzip", b"").await, "12", "{key}");
        server.assert_one_more("misdirected");
    }
    for (bytes, reason) in [
        (b"GET / HTTP/1.0\r\n\r\n".to_vec(), "wrong_path"),
        ((100_u32 << 20).to_be_bytes().to_vec(), "request_too_long"),
        (scribe_call(&vec![0; OVER_BUDGET_BYTES]), "request_too_long"),
        (scribe_call(b"\0"), "scribe_unreadable"),
        (scribe_call(b"half of it")[..20].to_vec(), "request_cut_off"),
    ] {
        send_and_close(&server.address("scribe"), &bytes);
        server.assert_one_more(reason);
    }
    server.assert_all_in_ledger().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_listener_asks_for_a_retry_and_leaves_the_ledger_alone() {
    let mut server = Refusing::new();
    let all_memory = server.listener.submit().begin(usize::MAX).unwrap();
    for (key, path, content_type, ..) in ROUTES {
        let (status, head, _) = post(&server.address(key), path, content_type, b"x");
        let is_own_route = path.starts_with("/api/messages") || path.starts_with("/submit");
        assert_eq!(status, if is_own_route { 429 } else { 503 }, "{path}");
        assert!(head.contains("retry-after: 1"), "{head}");
        server.assert_one_more("busy");
    }
    for (key, path, ..) in CALLS {
        assert_eq!(grpc_at(&server.address(key), path, "gzip", b"x").await, "14", "{key}");
        server.assert_one_more("busy");
    }
    // The reply ends with the result 1, which is `TRY_LATER`, and the end of its fields.
    assert!(send_and_close(&server.address("scribe"), &scribe_call(b"\0")).ends_with(b"\0\0\0\x01\0"));
    server.assert_one_more("busy");
    drop(all_memory);
    stop(&server.listener).await;
    assert_eq!(server.listener.ledger().received, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn both_otlp_addresses_take_both_protocols() {
    let server = Refusing::new();
    for key in ["otlp_http", "otlp_grpc"] {
        let to = server.address(key);
        let request = |protocol: &str| spans(1, &format!("{protocol} at {key}")).to_string();
        assert_eq!(post(&to, "/v1/traces", JSON, request("HTTP").as_bytes()).0, 200);
        let message = to_protobuf(Signal::Traces.request(), request("gRPC").as_bytes()).unwrap();
        assert_eq!(grpc_at(&to, EXPORT_TRACES, "gzip", &otlp::gzip(&message)).await, "0");
    }
    stop(&server.listener).await;
    assert_eq!(server.listener.ledger().stored, 4);
}
