//! Every compression, over HTTP and gRPC: accepted, bounded, and rejected if corrupt.
use super::otlp::{gzip, names, post, spans, with_otlp};
use super::*;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use metlog_formats::otlp::{Signal, json::to_protobuf};
use std::io::Write;

type Compress = fn(&[u8]) -> Vec<u8>;

const ENCODINGS: [(&str, Compress); 6] = [
    ("GZIP", gzip),
    ("zstd", |bytes| zstd::encode_all(bytes, 1).unwrap()),
    ("zstd", |bytes| bytes.chunks(bytes.len() / 2).flat_map(|half| zstd::bulk::compress(half, 1).unwrap()).collect()),
    ("snappy", |bytes| snap::raw::Encoder::new().compress_vec(bytes).unwrap()),
    ("snappy", snappy_framed),
    ("x-snappy-framed", snappy_framed),
];

fn snappy_framed(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = snap::write::FrameEncoder::new(Vec::new());
    encoder.write_all(bytes).unwrap();
    encoder.into_inner().unwrap()
}

fn traces(name: &str) -> Vec<u8> {
    to_protobuf(Signal::Traces.request(), spans(2, name).to_string().as_bytes()).unwrap()
}

fn http(listener: &Listener, server: &str, encoding: &str, body: &[u8]) -> u16 {
    let (path, kind) = if server == "zipkin" { ("/api/v2/spans", "json") } else { ("/v1/traces", "x-protobuf") };
    let headers = format!("Content-Type: application/{kind}\r\nContent-Encoding: {encoding}");
    post(&address(listener, server), path, &headers, body).0
}

/// Exports a compressed message; returns the call's status.
async fn grpc(listener: &Listener, encoding: &str, message: &[u8]) -> String {
    let stream = TokioIo::new(tokio::net::TcpStream::connect(address(listener, "otlp_grpc")).await.unwrap());
    let (mut client, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let body = [&[1][..], &(message.len() as u32).to_be_bytes(), message].concat();
    let request = hyper::Request::post("http://localhost/opentelemetry.proto.collector.trace.v1.TraceService/Export")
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
        let [over_http, over_grpc, zipkin] = ["http", "grpc", "zipkin"].map(|way| format!("{way}{nth}"));
        assert_eq!(http(&listener, "otlp_http", encoding, &compress(&traces(&over_http))), 200, "{nth}");
        assert_eq!(grpc(&listener, encoding, &compress(&traces(&over_grpc))).await, "0", "{nth}");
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
    for (encoding, compress) in &ENCODINGS[1..5] {
        let whole = compress(&traces("cut"));
        let bomb = compress(&vec![0; 21 << 20]);
        for (body, status, code) in [(&whole[..whole.len() - 1], 400, "3"), (&bomb, 413, "8")] {
            assert_eq!(http(&listener, "otlp_http", encoding, body), status, "{encoding}");
            assert_eq!(grpc(&listener, encoding, body).await, code, "{encoding}");
        }
    }
    assert_eq!(grpc(&listener, "br", b"x").await, "12");
    let ledger = listener.ledger();
    assert_eq!((ledger.received, ledger.rejected), (16, 16));
    stop(&listener).await;
}
