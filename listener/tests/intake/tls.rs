//! TLS on all the listener's TCP addresses: every protocol is served over it, and nothing is accepted without it.
use super::*;
use metlog_listener::SERVERS;
use metlog_listener::config::Serve;
use metlog_net::TlsConfig;
use metlog_sink::AnySink;
use rcgen::{CertifiedKey, KeyPair};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::LazyLock;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

type Client = StreamOwned<ClientConnection, TcpStream>;

/// A self-signed certificate for `localhost`, and its key.
static CERTIFIED: LazyLock<CertifiedKey<KeyPair>> =
    LazyLock::new(|| rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap());

fn with_tls(data: &Path, plain: &[&str]) -> Config {
    let certificate = data.with_extension("crt");
    let key = data.with_extension("key");
    std::fs::write(&certificate, CERTIFIED.cert.pem()).unwrap();
    std::fs::write(&key, CERTIFIED.signing_key.serialize_pem()).unwrap();
    let tls = TlsConfig { certificate, key, plain: plain.iter().map(|key| (*key).to_owned()).collect() };
    let any = || vec!["127.0.0.1:0".parse().unwrap()];
    let servers = SERVERS.iter().map(|server| Serve { key: server.key, addresses: any(), is_default: false }).collect();
    Config { http: any(), servers, tls: Some(tls), ..config(data) }
}

fn connect(to: &str, protocol: Option<&[u8]>) -> Client {
    let mut roots = RootCertStore::empty();
    roots.add(CERTIFIED.cert.der().clone()).unwrap();
    #[expect(deprecated, reason = "object_store brings ring, and one TLS stack is enough")]
    let mut config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = protocol.iter().map(|name| name.to_vec()).collect();
    let name = ServerName::try_from("localhost").unwrap();
    let stream = TcpStream::connect(to).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    StreamOwned::new(ClientConnection::new(Arc::new(config), name).unwrap(), stream)
}

/// The first bytes that come back.
fn asked(to: &str, protocol: Option<&[u8]>, request: &[u8]) -> Vec<u8> {
    let mut client = connect(to, protocol);
    client.write_all(request).unwrap();
    let mut first = vec![0; 256];
    let read = client.read(&mut first).unwrap();
    first.truncate(read);
    first
}

fn http(path: &str, content_type: &str, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Type: {content_type}\r\nContent-Length: {length}\r\n\r\n"
    );
    [head.as_bytes(), body].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_port_speaks_tls() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(with_tls(&data, &[]), &store);
    let at = |key: &str| address(&listener, key);
    let message = http("/api/messages", "application/json", br#"{"type":"t","payload":"tls"}"#);
    let trace = http("/v1/traces", "application/json", b"{}");
    let spans = http("/api/v2/spans", "application/json", b"[]");
    let batch = http("/api/traces", "application/x-thrift", &[0]);
    let strategy = b"GET /sampling?service=s HTTP/1.1\r\nHost: x\r\n\r\n";
    for (key, request, status) in [
        ("http", &message[..], "200"),
        ("otlp_http", &trace[..], "200"),
        ("zipkin", &spans[..], "202"),
        ("jaeger_http", &batch[..], "202"),
        ("sampling", &strategy[..], "200"),
    ] {
        let answer = String::from_utf8(asked(&at(key), None, request)).unwrap();
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{key}: {answer}");
    }
    // gRPC: the HTTP/2 client preface is answered with settings.
    let preface = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &[0, 0, 0, 4, 0, 0, 0, 0, 0]].concat();
    for key in ["otlp_grpc", "jaeger_grpc", "sampling", "http"] {
        assert_eq!(asked(&at(key), Some(b"h2"), &preface)[3], 4, "{key}");
    }
    // An unknown Thrift call gets a length-prefixed exception.
    let call = [&[0, 0, 0, 17, 0x80, 1, 0, 1, 0, 0, 0, 4][..], b"nope", &[0, 0, 0, 1, 0]].concat();
    for key in ["scribe", "milo"] {
        let answer = asked(&at(key), None, &call);
        assert_eq!(answer[4..8], [0x80, 1, 0, 3], "{key}: {answer:?}");
    }
    let mut lines = connect(&at("statsd_tcp"), None);
    lines.write_all(b"tls.lines:3|c\ntls.lines:4|c\ntls.lines:5|c").unwrap();
    lines.conn.send_close_notify();
    lines.flush().unwrap();
    drop(lines);
    until("all came", || {
        let ledger = listener.ledger();
        ledger.held + ledger.stored >= 4
    })
    .await;
    stop(&listener).await;
    assert_eq!((store.payloads(), store.count_of("tls.lines")), (vec!["tls".to_owned()], 12.0));
}

/// Scenario: plain text on TLS ports, connections that are cut off or silent, and one port left without TLS.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_taken_without_tls() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(with_tls(&data, &["otlp_http"]), &store);
    let plain = |key: &str, bytes: &[u8]| {
        let mut stream = TcpStream::connect(address(&listener, key)).unwrap();
        let _ = stream.write_all(bytes);
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer);
        String::from_utf8_lossy(&answer).into_owned()
    };
    let silent = TcpStream::connect(address(&listener, "statsd_tcp")).unwrap();
    plain("statsd_tcp", b"plain.lines:1|c\nplain.lines:1|c\n");
    plain("http", &http("/api/messages", "text/plain", br#"{"type":"t"}"#));
    plain("scribe", &[0, 0, 0, 1, 0]);
    assert!(plain("otlp_http", &http("/v1/traces", "application/json", b"{}")).starts_with("HTTP/1.1 200 "));
    // Without a clean TLS shutdown, the last line may be truncated.
    let mut cut = connect(&address(&listener, "statsd_tcp"), None);
    cut.write_all(b"cut.lines:1|c\ncut.lines:1").unwrap();
    cut.flush().unwrap();
    cut.sock.shutdown(std::net::Shutdown::Both).unwrap();
    until("the cut line is counted", || listener.ledger().rejected >= 1).await;
    let ledger = listener.ledger();
    assert_eq!((ledger.received, ledger.rejected_by_reason.get("line_cut_off")), (2, Some(&1)), "{ledger:?}");
    drop(silent);
    stop(&listener).await;
    assert_eq!((store.count_of("plain.lines"), store.count_of("cut.lines")), (0.0, 1.0));
    assert!(store.payloads().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_syslog_at_a_tls_port_is_counted() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::default();
    let listener = start(with_tls(&directory.path().join("data"), &[]), &store);
    TcpStream::connect(address(&listener, "syslog_tcp")).unwrap().write_all(b"<13>plain text\n").unwrap();
    until("it is counted", || listener.ledger().rejected_by_reason.get("tls_handshake_failed") == Some(&1)).await;
    assert!(listener.rejected()[0].source.is_some());
    stop(&listener).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_that_cannot_be_used_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let mut wrong = with_tls(&data, &[]);
    wrong.tls.as_mut().unwrap().key = folder.path().join("nothing.pem");
    let sinks: Vec<AnySink> = vec![AnySink::other(Store::default())];
    let error =
        Listener::start(wrong, Default::default(), sinks, &tokio::runtime::Handle::current()).unwrap_err().to_string();
    assert!(error.starts_with("listener.tls: ") && error.contains("nothing.pem"), "{error}");
}
