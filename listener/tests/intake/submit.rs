//! Tests `POST /submit/{logger}` and `POST /submit/{logger}/{id}`: authorisation, responses, limits and retries.
//!
//! A document is a JSON message, an array of messages, or one message per line. The status 201 means that the document
//! is on disk. A document that is posted again with the same id is stored only once.
use super::damage::answered_over_kills;
use super::*;
use metlog_listener::{LoggerPattern, SubmitConfig, SubmitToken};
use std::io::{Read, Write};
use std::net::TcpStream;

/// The header of a request from the one web site that may post.
const ORIGIN: &str = "Origin: https://www.example.org";

/// Lets anyone post to the loggers `web_*`, and holders of the token `abc` to the logger `sync`.
fn with_submit(data: &Path) -> Config {
    let patterns = |texts: &[&str]| texts.iter().map(|text| LoggerPattern::parse(text).unwrap()).collect();
    let token = SubmitToken { sha256: SECRET_SHA256, expires: None, loggers: patterns(&["sync"]) };
    let submit = SubmitConfig {
        loggers: patterns(&["web_*"]),
        origins: vec!["https://www.example.org".into()],
        tokens: vec![token],
    };
    Config { http: vec!["127.0.0.1:0".parse().unwrap()], submit, ..config(data) }
}

/// The hash of the token `abc`; see FIPS 180-2.
const SECRET_SHA256: [u8; 32] = [
    0xba, 0x78, 0x16, 0xbf, 0x8f, 0x01, 0xcf, 0xea, 0x41, 0x41, 0x40, 0xde, 0x5d, 0xae, 0x22, 0x23, 0xb0, 0x03, 0x61,
    0xa3, 0x96, 0x17, 0x7a, 0x9c, 0xb4, 0x10, 0xff, 0x61, 0xf2, 0x00, 0x15, 0xad,
];

struct Response {
    /// 0 if no response arrived.
    status: u16,
    /// The status line and the headers, in lower case.
    head: String,
    body: String,
}

/// Sends one HTTP request on a new connection to the address `to`.
fn request(to: &str, method_and_path: &str, headers: &[&str], body: &[u8]) -> Response {
    let mut stream = TcpStream::connect(to).unwrap();
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    let length = body.len();
    let head = format!(
        "{method_and_path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n"
    );
    // An oversized body is refused before it is fully read.
    let _ = stream.write_all(&[head.as_bytes(), body].concat());
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    let answer = String::from_utf8_lossy(&answer).into_owned();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or_default();
    Response { status, head: head.to_lowercase(), body: body.to_owned() }
}

fn post(to: &str, path: &str, body: &str) -> Response {
    request(to, &format!("POST {path}"), &[], body.as_bytes())
}

/// A document with one message.
fn document(payload: &str) -> String {
    format!(r#"{{"type":"t","payload":"{payload}"}}"#)
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_of_every_form_are_stored_under_the_logger_in_the_url() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(with_submit(&data), &store);
    let to = address(&listener, "http");
    // The URL's logger overrides the message's. Without an id in the URL, the response is a new UUID of 36 characters.
    let Response { status, head, body: id } =
        post(&to, "/submit/web_shop", r#"{"type":"t","logger":"sync","payload":"one"}"#);
    assert_eq!((status, id.len()), (201, 36), "{head}");
    assert!(head.contains("text/plain"), "{head}");
    let Response { status, body: id, .. } =
        post(&to, "/submit/web_shop/id-1", r#"[{"type":"t","payload":"two"},{"type":"t","payload":"three"}]"#);
    assert_eq!((status, id.as_str()), (201, "id-1"));
    // A browser's `sendBeacon` sends these headers. The third line has no type, and is rejected.
    let beacon = [ORIGIN, "Content-Type: text/plain;charset=UTF-8"];
    let lines = b"{\"type\":\"t\",\"payload\":\"four\"}\n{\"type\":\"t\",\"payload\":\"five\"}\n{\"no\":1}";
    let Response { status, head, .. } = request(&to, "POST /submit/web_shop", &beacon, lines);
    assert_eq!(status, 201, "{head}");
    for wanted in ["access-control-allow-origin: https://www.example.org", "metlog-rejected: 1", "json_no_type"] {
        assert!(head.contains(wanted), "{wanted}: {head}");
    }
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(br#"{"type":"t","payload":"six"}"#).unwrap();
    let encoded = ["Content-Encoding: gzip", "Authorization: Bearer abc"];
    assert_eq!(request(&to, "PUT /submit/sync", &encoded, &gzip.finish().unwrap()).status, 201);
    let ledger = listener.ledger();
    assert!(ledger.is_balanced(), "{ledger:?}");
    assert_eq!(stop(&listener).await, 0);
    assert_eq!(store.payloads(), ["five", "four", "one", "six", "three", "two"]);
    let mut loggers = texts(&store.messages(), "logger");
    loggers.dedup();
    assert_eq!(loggers, ["sync", "web_shop"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthorised_and_malformed_requests_are_refused_and_store_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(with_submit(&data), &store);
    let to = address(&listener, "http");
    let message = br#"{"type":"t"}"#;
    let wrong_token = "Authorization: Bearer abd";
    let sync_token = "Authorization: Bearer abc";
    // Each case is the method and path, the headers, the body, and the expected status.
    let cases: &[(&str, &[&str], &[u8], u16)] = &[
        ("POST /submit/sync", &[], message, 403),
        ("POST /submit/sync", &[wrong_token], message, 403),
        ("POST /submit/other", &[], message, 404),
        ("POST /submit/other", &[sync_token], message, 403),
        ("POST /submit/web_a", &["Origin: https://evil.example"], message, 403),
        ("POST /submit/web_a", &["Origin: null"], message, 403),
        ("POST /api/messages", &[], message, 403),
        ("POST /api/messages", &[sync_token], message, 403),
        ("GET /submit/web_a", &[], b"", 403),
        ("DELETE /submit/web_a/1", &[], b"", 403),
        ("OPTIONS /submit/web_a", &["Origin: https://evil.example"], b"", 403),
        ("OPTIONS /submit/web_a", &[], b"", 403),
        ("POST /submit", &[], message, 404),
        ("POST /submit/", &[], message, 404),
        ("POST /submit/web_a/1/2", &[], message, 404),
        ("POST /submit/web_%ff", &[], message, 404),
        ("POST /submit/web_a/a%20b", &[], message, 404),
        ("POST /submit/web_a", &[], b"", 400),
        ("POST /submit/web_a", &[], b"[]", 400),
        ("POST /submit/web_a", &[], b"payload=1", 400),
        ("POST /submit/web_a", &[], br#"[{"type":"t"}"#, 400),
        ("POST /submit/web_a", &[], br#"{"type":"t"}}"#, 400),
        ("POST /submit/web_a", &["Content-Encoding: gzip"], message, 400),
        ("POST /submit/web_a", &["Content-Encoding: br"], message, 415),
    ];
    for (line, headers, body, status) in cases {
        let Response { status: found, head, body } = request(&to, line, headers, body);
        assert_eq!(found, *status, "{line} {headers:?}: {head} {body}");
    }
    // The CORS preflight succeeds for the allowed origin.
    let Response { status, head, .. } = request(&to, "OPTIONS /submit/web_a", &[ORIGIN], b"");
    assert_eq!(status, 204, "{head}");
    for wanted in ["allow-origin: https://www.example.org", "allow-methods: post, put", "authorization", "vary: origin"]
    {
        assert!(head.contains(wanted), "{wanted}: {head}");
    }
    let ledger = listener.ledger();
    // Two of the bodies are empty, and three requests have methods that carry no data.
    let with_data = cases.len() as u64 - 5;
    assert_eq!((ledger.received, ledger.rejected), (with_data, with_data), "{ledger:?}");
    assert_eq!(stop(&listener).await, 0);
    assert!(store.payloads().is_empty());
}

/// Hostile documents: long, deep, numerous, compressed a thousandfold, truncated, or with invalid bytes.
#[tokio::test(flavor = "multi_thread")]
async fn hostile_documents_are_refused_and_counted() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(with_submit(&data), &store);
    let to = address(&listener, "http");
    let bomb = {
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
        gzip.write_all(&vec![b' '; 64 << 20]).unwrap();
        gzip.finish().unwrap()
    };
    // A body may have 1 MiB after decompression, and 20,000 messages.
    assert_eq!(request(&to, "POST /submit/web_a", &["Content-Encoding: gzip"], &bomb).status, 413);
    assert_eq!(post(&to, "/submit/web_a", &" ".repeat((1 << 20) + 1)).status, 413);
    assert_eq!(post(&to, "/submit/web_a", &format!("[{}0]", "0,".repeat(25_000))).status, 413);
    // A message of more than 64 KiB, deeply nested arrays and objects that are never closed, and invalid UTF-8.
    assert_eq!(post(&to, "/submit/web_a", &format!(r#"{{"type":"t","a":"{}"}}"#, "x".repeat(70_000))).status, 400);
    assert_eq!(post(&to, "/submit/web_a", &"[".repeat(500_000)).status, 400);
    assert_eq!(post(&to, "/submit/web_a", &format!(r#"{{"type":"t","a":{}1"#, r#"{"a":"#.repeat(9_000))).status, 400);
    assert_eq!(request(&to, "POST /submit/web_a", &[], b"{\"type\":\"\xff\xfe\"}").status, 400);
    // A request that declares more than it sends ends with its connection.
    let mut cut = TcpStream::connect(&to).unwrap();
    cut.write_all(b"POST /submit/web_a HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n{\"type\":\"t\"}")
        .unwrap();
    drop(cut);
    assert_eq!(post(&to, "/submit/web_a", r#"{"type":"t","payload":"good"}"#).status, 201);
    assert!(listener.ledger().is_balanced());
    assert_eq!(stop(&listener).await, 0);
    assert_eq!(store.payloads(), ["good"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_document_under_the_same_id_is_stored_once() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(with_submit(&data), &store);
    let to = address(&listener, "http");
    // Two of these posts are retries. A different document with the same id is new, and so is one for another logger.
    for payload in ["1", "1", "2", "1"] {
        assert_eq!(post(&to, "/submit/web_a/1", &document(payload)).status, 201);
    }
    assert_eq!(post(&to, "/submit/web_b/1", r#"{"type":"t","payload":"1"}"#).status, 201);
    let ledger = listener.ledger();
    assert_eq!((ledger.received, ledger.rejected), (5, 2), "{ledger:?}");
    assert_eq!(stop(&listener).await, 0);
    assert_eq!(store.payloads(), ["1", "1", "2"]);
}

/// Posts a document, disconnects after `delay` without reading the response, and then retries until it is accepted.
fn hang_up_and_retry(to: &str, id: &str, delay: Duration) {
    let body = document(id);
    let mut stream = TcpStream::connect(to).unwrap();
    let head = format!("POST /submit/web_a/{id} HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n", body.len());
    stream.write_all(&[head.as_bytes(), body.as_bytes()].concat()).unwrap();
    std::thread::sleep(delay);
    drop(stream);
    while post(to, &format!("/submit/web_a/{id}"), &body).status != 201 {
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Scenario: many senders disconnect before the response, and resend until they get one.
/// Guarantees: each document is stored once.
#[tokio::test(flavor = "multi_thread")]
async fn a_document_that_is_resent_after_a_disconnect_is_stored_once() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(with_submit(&data), &store);
    let to = address(&listener, "http");
    let ids: Vec<String> = (0..60).map(|n| format!("h{n:02}")).collect();
    let mut senders = Vec::new();
    for (index, id) in ids.iter().cloned().enumerate() {
        let to = to.clone();
        // The delays differ, so that some senders disconnect before journaling, and some during the sync.
        let delay = Duration::from_micros(index as u64 % 10 * 150);
        senders.push(std::thread::spawn(move || hang_up_and_retry(&to, &id, delay)));
    }
    for sender in senders {
        sender.join().unwrap();
    }
    assert_eq!(stop(&listener).await, 0);
    assert_eq!(store.payloads(), ids);
}

/// Scenario: datagrams must be signed. Clients authorised for `/submit` need no signature, and nobody else may post.
#[tokio::test(flavor = "multi_thread")]
async fn authorised_posts_need_no_signature() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let keys = vec![SigningKey { id: "k".into(), secret: b"secret".to_vec() }];
    let listener = start(Config { keys, ..with_submit(&data) }, &store);
    let to = address(&listener, "http");
    assert_eq!(post(&to, "/submit/web_a", &document("posted")).status, 201);
    assert_eq!(post(&to, "/submit/sync", &document("without a token")).status, 403);
    assert_eq!(stop(&listener).await, 0);
    assert_eq!(store.payloads(), ["posted"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_journal_responds_with_503_and_retry_after() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    store.down.store(true, Ordering::Relaxed);
    let mut small = with_submit(&data);
    // Requests are refused while less than 256 KiB of the budget is free, so this journal is full from the start.
    small.journal.budget_bytes = 260_000;
    let listener = start(small, &store);
    let Response { status, head, .. } = post(&address(&listener, "http"), "/submit/web_a/1", r#"{"type":"t"}"#);
    assert_eq!(status, 503, "{head}");
    assert!(head.contains("retry-after: "), "{head}");
    assert_eq!(listener.ledger().received, 0);
    store.down.store(false, Ordering::Relaxed);
    stop(&listener).await;
}

/// Posts each of one sender's 15 documents twice. Returns the ids of the documents that were acknowledged both times.
fn post_documents_twice(to: &str, round: usize, sender: usize) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for n in 0..15 {
        let id = format!("r{round}s{sender}n{n}");
        let path = format!("/submit/web_a/{id}");
        let body = document(&id);
        if post(to, &path, &body).status == 201 && post(to, &path, &body).status == 201 {
            acknowledged.push(id);
        }
    }
    acknowledged
}

/// Scenario: concurrent senders post every document twice, and the listener is killed after each round.
/// Guarantees: every acknowledged document is stored exactly once.
#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_documents_are_stored_once_across_kills() {
    let store = Store::default();
    let rounds = 3;
    let senders = 4;
    let acknowledged = answered_over_kills(&store, with_submit, "http", rounds, senders, post_documents_twice).await;
    assert_eq!(acknowledged.len(), rounds * senders * 15);
    assert_eq!(store.payloads(), acknowledged);
}
