//! Tests compressed requests with spans, over HTTP and gRPC. Every supported compression is accepted, and a request is
//! rejected if it is truncated, or too large after decompression.
use super::otlp::{gzip, names, post, spans, with_otlp};
use super::*;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use metlog_formats::otlp::{Signal, json::to_protobuf};
use std::io::Write;

type Compress = fn(&[u8]) -> Vec<u8>;

pub(crate) const EXPORT_TRACES: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

// Status codes of gRPC.
const GRPC_OK: &str = "0";
const GRPC_INVALID_ARGUMENT: &str = "3";
const GRPC_RESOURCE_EXHAUSTED: &str = "8";
const GRPC_UNIMPLEMENTED: &str = "12";

/// The name of an encoding in a request's header, and a function that compresses a body for that name. Names are not
/// case-sensitive, and `snappy` may mean the raw or the framed format.
const ENCODINGS: [(&str, Compress); 6] = [
    ("GZIP", gzip),
    ("zstd", |bytes| zstd::encode_all(bytes, 1).unwrap()),
    ("zstd", zstd_in_several_frames),
    ("snappy", |bytes| snap::raw::Encoder::new().compress_vec(bytes).unwrap()),
    ("snappy", snappy_framed),
    ("x-snappy-framed", snappy_framed),
];

fn zstd_in_several_frames(bytes: &[u8]) -> Vec<u8> {
    bytes.chunks(bytes.len() / 2).flat_map(|half| zstd::bulk::compress(half, 1).unwrap()).collect()
}

fn snappy_framed(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = snap::write::FrameEncoder::new(Vec::new());
    encoder.write_all(bytes).unwrap();
    encoder.into_inner().unwrap()
}

/// An OTLP request in protobuf, with two spans of this name.
fn traces(name: &str) -> Vec<u8> {
    to_protobuf(Signal::Traces.request(), spans(2, name).to_string().as_bytes()).unwrap()
}

/// Posts a compressed body to the server `zipkin` or `otlp_http`; returns the response's status.
fn http(listener: &Listener, server: &str, encoding: &str, body: &[u8]) -> u16 {
    let (path, kind) = if server == "zipkin" { ("/api/v2/spans", "json") } else { ("/v1/traces", "x-protobuf") };
    let headers = format!("Content-Type: application/{kind}\r\nContent-Encoding: {encoding}");
    let (status, _, _) = post(&address(listener, server), path, &headers, body);
    status
}

/// Sends a compressed OTLP request over gRPC; returns the call's status code.
async fn grpc(listener: &Listener, encoding: &str, message: &[u8]) -> String {
    grpc_at(&address(listener, "otlp_grpc"), EXPORT_TRACES, encoding, message).await
}

/// Calls the gRPC method at `path` with a compressed message; returns the call's status code.
pub(crate) async fn grpc_at(to: &str, path: &str, encoding: &str, message: &[u8]) -> String {
    let stream = TokioIo::new(tokio::net::TcpStream::connect(to).await.unwrap());
    let (mut client, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    // A gRPC message begins with a flag (1 for compressed) and its length.
    let body = [&[1][..], &(message.len() as u32).to_be_bytes(), message].concat();
    let request = hyper::Request::post(format!("http://localhost{path}"))
        .header("content-type", "application/grpc")
        .header("grpc-encoding", encoding)
        .body(Full::new(bytes::Bytes::from(body)));
    let (head, body) = client.send_request(request.unwrap()).await.unwrap().into_parts();
    assert_eq!(head.headers["grpc-accept-encoding"], "identity,gzip,zstd,snappy");
    let body = body.collect().await.unwrap();
    body.trailers().unwrap_or(&head.headers)["grpc-status"].to_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn accepts_every_compression_over_http_and_grpc() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let listener = start(with_otlp(&folder.path().join("data")), &store);
    let mut expected = Vec::new();
    for (nth, (encoding, compress)) in ENCODINGS.into_iter().enumerate() {
        // Each request's spans get a name of their own.
        let [over_http, over_grpc, zipkin] = ["http", "grpc", "zipkin"].map(|way| format!("{way}{nth}"));
        assert_eq!(http(&listener, "otlp_http", encoding, &compress(&traces(&over_http))), 200, "{nth}");
        assert_eq!(grpc(&listener, encoding, &compress(&traces(&over_grpc))).await, GRPC_OK, "{nth}");
        let list = format!(r#"[{{"traceId":"1","id":"2","name":"{zipkin}"}}]"#);
        assert_eq!(http(&listener, "zipkin", encoding, &compress(list.as_bytes())), 202, "{nth}");
        expected.extend([over_http.clone(), over_http, over_grpc.clone(), over_grpc, zipkin]);
    }
    assert_eq!(stop(&listener).await, 0);
    expected.sort();
    assert_eq!(names(&store), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_truncated_and_oversized_compressed_requests() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let listener = start(with_otlp(&folder.path().join("data")), &store);
    // The two kinds of `zstd` and the two kinds of `snappy`.
    for (encoding, compress) in &ENCODINGS[1..5] {
        let whole = compress(&traces("cut"));
        let truncated = &whole[..whole.len() - 1];
        // The limit is 20 MiB after decompression.
        let oversized = compress(&vec![0; 21 << 20]);
        for (body, status, code) in
            [(truncated, 400, GRPC_INVALID_ARGUMENT), (&oversized, 413, GRPC_RESOURCE_EXHAUSTED)]
        {
            assert_eq!(http(&listener, "otlp_http", encoding, body), status, "{encoding}");
            assert_eq!(grpc(&listener, encoding, body).await, code, "{encoding}");
        }
    }
    assert_eq!(grpc(&listener, "br", b"x").await, GRPC_UNIMPLEMENTED);
    let ledger = listener.ledger();
    // Four encodings, two bodies and two protocols, and the request with an unknown encoding.
    assert_eq!((ledger.received, ledger.rejected), (17, 17));
    stop(&listener).await;
}
