//! Tests the HTTP sink against a local server that behaves like Mozilla's Bagheera.
//!
//! The tests write `sample_batch`, whose six messages make two documents by default: first one with the two messages of
//! the logger `web`, and then one with the four messages that have no logger.
use super::post::retry_after;
use super::*;
use crate::Next;
use crate::conformance::{self, Place, sample_batch};
use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use flate2::read::GzDecoder;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Read;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tempfile::TempDir;

/// The payload of the first message of the logger `web`.
const WEB_PAYLOAD: &str = "payload \"0\"\n";
/// The payload of the last message that has no logger.
const NO_LOGGER_PAYLOAD: &str = "payload \"5\"\n";

/// Makes the server reject every document that has a message with `payload`.
struct Rejection {
    payload: &'static str,
    status: u16,
    /// The value of the response's `Retry-After` header.
    retry_after: &'static str,
}

impl Rejection {
    /// A rejection that asks for no delay.
    fn new(payload: &'static str, status: u16) -> Rejection {
        Rejection { payload, status, retry_after: "" }
    }
}

/// The server's contents and behaviour.
#[derive(Default)]
struct Receiver {
    /// The accepted documents, by logger and UUID. A retry overwrites its document.
    documents: Mutex<BTreeMap<(String, String), Vec<Value>>>,
    /// Each request's response status and message count.
    answered: Mutex<Vec<(u16, usize)>>,
    /// Documents with more messages get 413.
    messages_max: Option<usize>,
    /// The first rejection that matches a document decides the response.
    rejections: Mutex<Vec<Rejection>>,
    /// While this is true, every request but the first gets 503.
    failing: Mutex<bool>,
    /// Headers of the last request.
    headers: Mutex<HeaderMap>,
}

impl Receiver {
    /// Handles one document, and returns the response's status and `Retry-After` header.
    fn answer(&self, key: (String, String), headers: HeaderMap, body: &[u8]) -> (u16, String) {
        let mut json = String::new();
        if headers.get("content-encoding").is_some_and(|encoding| encoding == "gzip") {
            GzDecoder::new(body).read_to_string(&mut json).unwrap();
        } else {
            json = String::from_utf8(body.to_vec()).unwrap();
        }
        let messages: Vec<Value> = serde_json::from_str(&json).unwrap();
        *self.headers.lock() = headers;
        let mut answered = self.answered.lock();
        let (status, delay) = if *self.failing.lock() && !answered.is_empty() {
            (503, "")
        } else if self.messages_max.is_some_and(|max| messages.len() > max) {
            (413, "")
        } else {
            let rejections = self.rejections.lock();
            let has_payload = |payload: &str| messages.iter().any(|message| message["payload"] == payload);
            let found = rejections.iter().find(|rejection| has_payload(rejection.payload));
            found.map_or((201, ""), |rejection| (rejection.status, rejection.retry_after))
        };
        answered.push((status, messages.len()));
        if status == 201 {
            self.documents.lock().insert(key, messages);
        }
        (status, delay.to_owned())
    }
}

/// The handler of `POST /submit/{logger}/{uuid}`.
async fn submit(
    State(receiver): State<Arc<Receiver>>,
    Path(key): Path<(String, String)>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let (status, delay) = receiver.answer(key, headers, &body);
    let status = StatusCode::from_u16(status).unwrap();
    (status, [("retry-after", delay)], "said the server").into_response()
}

/// A running server, and a temporary folder for the documents that its sinks set aside.
struct Server {
    address: SocketAddr,
    receiver: Arc<Receiver>,
    folder: TempDir,
    server: tokio::task::JoinHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl Server {
    fn new(receiver: Receiver) -> Server {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let receiver = Arc::new(receiver);
        let routes = Router::new().route("/submit/{logger}/{uuid}", post(submit)).with_state(receiver.clone());
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        let server = tokio::spawn(async move { axum::serve(listener, routes).await.unwrap() });
        Server { address, receiver, folder: tempfile::tempdir().unwrap(), server }
    }

    /// The settings of a sink that posts to `address` one document at a time, so that requests have a fixed order.
    fn config(&self, address: SocketAddr) -> Config {
        let url = UrlTemplate::parse(&format!("http://{address}/submit/{{logger}}/{{uuid}}")).unwrap();
        Config { in_flight: 1, ..Config::new(url, self.folder.path().join("refused")) }
    }

    fn sink_with(&self, change: impl FnOnce(&mut Config)) -> Http {
        let mut config = self.config(self.address);
        change(&mut config);
        Http::new(config).unwrap()
    }

    /// The response status and the message count of each request since the last call.
    fn take_answered(&self) -> Vec<(u16, usize)> {
        std::mem::take(&mut *self.receiver.answered.lock())
    }

    fn stored_messages(&self) -> usize {
        self.receiver.documents.lock().values().map(Vec::len).sum()
    }

    /// The set-aside documents, each with its reason.
    fn set_aside(&self) -> Vec<(Vec<Value>, String)> {
        let Ok(entries) = std::fs::read_dir(self.folder.path().join("refused")) else { return Vec::new() };
        let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
        paths.sort();
        let read = |path: std::path::PathBuf| {
            let reason = std::fs::read_to_string(path.with_extension("reason.txt")).unwrap();
            (serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap(), reason)
        };
        paths.into_iter().map(read).collect()
    }
}

impl Place for Server {
    type Sink = Http;

    fn sink(&self) -> Http {
        self.sink_with(|_| ())
    }

    fn sink_to(&self, black_hole: SocketAddr) -> Http {
        Http::new(Config { timeout: Duration::from_millis(300), ..self.config(black_hole) }).unwrap()
    }

    async fn contents(&self) -> Vec<String> {
        let documents = self.receiver.documents.lock();
        documents.iter().map(|(key, messages)| format!("{key:?} {}", json!(messages))).collect()
    }

    fn fail_part_way(&self, failing: bool) {
        *self.receiver.failing.lock() = failing;
    }
}

/// Guarantees: the HTTP sink passes the checks that every sink must pass.
#[tokio::test]
async fn it_keeps_the_contract() {
    assert_eq!(conformance::check(|| Server::new(Receiver::default())).await, Ok(()));
}

#[tokio::test]
async fn messages_are_posted_as_metlog_json_grouped_by_logger() {
    let server = Server::new(Receiver::default());
    let mut sink = server.sink_with(|config| {
        config.bearer_token = Some("t0ken".into());
        config.headers = vec![("X-Team".into(), "ops".into())];
    });
    let receipt = sink.write(&sample_batch().unwrap()).await.unwrap();
    assert_eq!(receipt, Receipt { written: 6, set_aside: 0 });
    let documents = server.receiver.documents.lock();
    let loggers: Vec<_> = documents.iter().map(|((logger, _), messages)| (logger.as_str(), messages.len())).collect();
    assert_eq!(loggers, [("none", 4), ("web", 2)]);
    let web = documents.iter().find(|((logger, _), _)| logger == "web").map(|(_, messages)| messages).unwrap();
    let first = json!({
        "type": "login", "timestamp": "2026-01-02T03:00:05.000000Z", "logger": "web", "severity": 5,
        "payload": "payload \"0\"\n", "fields": {"headers.path": "/é"}, "env_version": "0.8", "metlog_pid": 7,
        "metlog_hostname": "host.example", "tokens": ["browserid", "token 0"],
    });
    assert_eq!(web[0], first);
    let headers = server.receiver.headers.lock();
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    assert_eq!(header("authorization"), Some("Bearer t0ken"));
    assert_eq!(header("x-team"), Some("ops"));
    assert_eq!(header("content-encoding"), Some("gzip"));
    assert_eq!(header("content-type"), Some("application/json"));
}

#[tokio::test]
async fn a_document_that_is_too_large_is_halved() {
    let server = Server::new(Receiver { messages_max: Some(1), ..Receiver::default() });
    let receipt = server.sink().write(&sample_batch().unwrap()).await.unwrap();
    assert_eq!(receipt, Receipt { written: 6, set_aside: 0 });
    let answered = server.take_answered();
    // The document of two messages is halved once. The document of four is halved, and then so are both of its halves.
    assert_eq!(answered.iter().filter(|(status, _)| *status == 413).count(), 1 + 3);
    assert_eq!(server.stored_messages(), 6);
}

#[tokio::test]
async fn documents_stay_within_the_configured_message_and_byte_limits() {
    let server = Server::new(Receiver::default());
    let mut sink = server.sink_with(|config| {
        config.batch_messages = 3;
        config.gzip = false;
    });
    sink.write(&sample_batch().unwrap()).await.unwrap();
    assert_eq!(server.take_answered(), [(201, 2), (201, 3), (201, 1)]);
    let mut sink = server.sink_with(|config| config.batch_bytes = 600);
    sink.write(&sample_batch().unwrap()).await.unwrap();
    assert!(server.take_answered().iter().all(|(status, messages)| *status == 201 && *messages <= 2));
}

#[tokio::test]
async fn a_single_message_that_is_too_large_is_set_aside() {
    let server = Server::new(Receiver { messages_max: Some(0), ..Receiver::default() });
    let receipt = server.sink().write(&sample_batch().unwrap()).await.unwrap();
    assert_eq!(receipt, Receipt { written: 0, set_aside: 6 });
    assert_eq!(server.set_aside().len(), 6);
    // A retry overwrites the set-aside files, and adds none.
    server.sink().write(&sample_batch().unwrap()).await.unwrap();
    let set_aside = server.set_aside();
    assert_eq!(set_aside.len(), 6);
    assert!(set_aside.iter().all(|(messages, reason)| messages.len() == 1 && reason.contains("413")));
}

/// Checks the result of a write when the server answers the document of the logger `web` with `status` and with the
/// header `Retry-After: <delay>`.
async fn check_status(status: u16, delay: &'static str, expected: Result<Receipt, Next>) {
    let rejections = Mutex::new(vec![Rejection { payload: WEB_PAYLOAD, status, retry_after: delay }]);
    let server = Server::new(Receiver { rejections, ..Receiver::default() });
    let written = server.sink().write(&sample_batch().unwrap()).await.map_err(|error| error.next);
    assert_eq!(written, expected, "{status}");
    let set_aside = server.set_aside();
    let expected_documents = if written.is_ok_and(|receipt| receipt.set_aside > 0) { 1 } else { 0 };
    assert_eq!(set_aside.len(), expected_documents, "{status}");
    assert!(set_aside.iter().all(|(_, reason)| reason.contains("said the server")));
}

#[tokio::test]
async fn the_status_decides_between_setting_aside_and_retrying() {
    let one_document_set_aside = Ok(Receipt { written: 4, set_aside: 2 });
    for status in [400, 409, 410, 414, 422, 451] {
        check_status(status, "", one_document_set_aside).await;
    }
    for status in [301, 307, 401, 403, 404, 405, 407, 408, 415, 421, 425, 499, 500, 502, 504] {
        check_status(status, "", Err(Next::Retry(None))).await;
    }
    let retry_in_seconds = |seconds| Err(Next::Retry(Some(Duration::from_secs(seconds))));
    check_status(429, "7", retry_in_seconds(7)).await;
    check_status(503, "120", retry_in_seconds(120)).await;
    check_status(503, "Wed, 21 Oct 2015 07:28:00 GMT", retry_in_seconds(0)).await;
    check_status(503, "soon", Err(Next::Retry(None))).await;
}

#[derive(Debug, PartialEq)]
struct RedeliveryCounts {
    documents_tried: usize,
    messages_delivered: u64,
    documents_left: usize,
}

/// Replaces the server's rejections, and sends the set-aside documents again.
async fn redeliver_with(server: &Server, listener: &str, rejections: Vec<Rejection>) -> RedeliveryCounts {
    *server.receiver.rejections.lock() = rejections;
    let outcomes = server.sink().redeliver(listener).await.unwrap();
    let messages_delivered = outcomes.iter().flat_map(|outcome| outcome.result.as_ref()).sum::<u64>();
    RedeliveryCounts { documents_tried: outcomes.len(), messages_delivered, documents_left: server.set_aside().len() }
}

/// Guarantees: after redelivery, the server has the same documents and UUIDs as `reference`, which rejected nothing.
#[tokio::test]
async fn set_aside_documents_are_redelivered_under_their_uuids() {
    let batch = sample_batch().unwrap();
    let reference = Server::new(Receiver::default());
    reference.sink().write(&batch).await.unwrap();
    let rejections = Mutex::new(vec![Rejection::new(WEB_PAYLOAD, 400), Rejection::new(NO_LOGGER_PAYLOAD, 422)]);
    let server = Server::new(Receiver { rejections, ..Receiver::default() });
    assert_eq!(server.sink().write(&batch).await.unwrap().set_aside, 6);

    let reject_both = vec![Rejection::new(WEB_PAYLOAD, 400), Rejection::new(NO_LOGGER_PAYLOAD, 503)];
    let counts = redeliver_with(&server, &batch.listener, reject_both).await;
    assert_eq!(counts, RedeliveryCounts { documents_tried: 2, messages_delivered: 0, documents_left: 2 });

    let counts = redeliver_with(&server, &batch.listener, vec![Rejection::new(NO_LOGGER_PAYLOAD, 404)]).await;
    assert_eq!(counts, RedeliveryCounts { documents_tried: 2, messages_delivered: 2, documents_left: 1 });

    let counts = redeliver_with(&server, &batch.listener, Vec::new()).await;
    assert_eq!(counts, RedeliveryCounts { documents_tried: 1, messages_delivered: 4, documents_left: 0 });

    assert_eq!(server.contents().await, reference.contents().await);
    assert_eq!(std::fs::read_dir(server.folder.path().join("refused")).unwrap().count(), 0);
}

#[test]
fn retry_after_is_seconds_or_a_date() {
    // Wed, 21 Oct 2015 07:27:30 GMT
    let now = UNIX_EPOCH + Duration::from_secs(1_445_412_450);
    let check = |text, now: SystemTime, seconds: Option<u64>| {
        assert_eq!(retry_after(text, now), seconds.map(Duration::from_secs), "{text}");
    };
    check("30", now, Some(30));
    check(" 0 ", now, Some(0));
    check("Wed, 21 Oct 2015 07:28:00 GMT", now, Some(30));
    check("Wed, 21 Oct 2015 07:27:00 GMT", now, Some(0));
    // The delay is limited to one hour.
    check("99999999999", now, Some(3_600));
    check("-5", now, None);
    check("later", now, None);
}

/// Guarantees: a retry resumes where the last attempt stopped, and a fresh sink sends the same documents.
#[tokio::test]
async fn a_retry_sends_only_the_undelivered_documents() {
    let batch = sample_batch().unwrap();
    let rejections = Mutex::new(vec![Rejection::new(NO_LOGGER_PAYLOAD, 503)]);
    let server = Server::new(Receiver { rejections, messages_max: Some(2), ..Receiver::default() });
    let mut sink = server.sink();
    assert!(sink.write(&batch).await.is_err());
    // The document of `web` is accepted. The other document is halved, and its second half fails.
    assert_eq!(server.take_answered(), [(201, 2), (413, 4), (201, 2), (503, 2)]);
    server.receiver.rejections.lock().clear();
    assert_eq!(sink.write(&batch).await.unwrap().written, 6);
    assert_eq!(server.take_answered(), [(201, 2)], "the retry sends only the half that failed");
    let contents = server.contents().await;
    server.sink().write(&batch).await.unwrap();
    assert_eq!(server.contents().await, contents);
    assert_eq!(server.take_answered().len(), 4);
}

/// Batches with identical content stay distinct, as do identical documents within a batch.
#[tokio::test]
async fn identical_messages_are_not_deduplicated() {
    let server = Server::new(Receiver::default());
    let mut batch = sample_batch().unwrap();
    // Repeat the first record batch, which has three of the six messages.
    let again = batch.rows[Table::Messages][0].clone();
    batch.rows[Table::Messages].push(again);
    let mut sink = server.sink_with(|config| config.batch_messages = 1);
    sink.write(&batch).await.unwrap();
    assert_eq!(server.stored_messages(), 9);
    batch.segment += 1;
    sink.write(&batch).await.unwrap();
    assert_eq!(server.stored_messages(), 18);
}

#[test]
fn an_invalid_header_or_token_is_refused_when_the_sink_is_created() {
    let config = || Config::new(UrlTemplate::parse("http://h/{uuid}").unwrap(), "x");
    for (name, value) in [("bad name", "v"), ("name", "line\nfeed")] {
        let config = Config { headers: vec![(name.into(), value.into())], ..config() };
        assert!(Http::new(config).unwrap_err().contains("cannot be sent"));
    }
    assert!(Http::new(Config { bearer_token: Some("a\nb".into()), ..config() }).is_err());
}

/// Guarantees: the start-up check (`probe`) delivers nothing. Any response counts as success, unless the status says
/// that the credentials are refused or that the server is down.
#[tokio::test]
async fn the_probe_checks_the_server_without_posting_a_document() {
    let server = Server::new(Receiver::default());
    // The server has no route for OPTIONS and answers 405, which still shows that the server is reachable.
    server.sink().probe().await.unwrap();
    assert!(server.take_answered().is_empty());
    let closed_port = SocketAddr::from(([127, 0, 0, 1], 1));
    assert!(Http::new(server.config(closed_port)).unwrap().probe().await.is_err());
    for (status, should_pass) in
        [(204, true), (403, true), (501, true), (401, false), (407, false), (502, false), (503, false)]
    {
        let status = StatusCode::from_u16(status).unwrap();
        // This server answers with `status` only if the probe has sent the token.
        let routes = Router::new().fallback(move |headers: HeaderMap| async move {
            if headers.contains_key("authorization") { status } else { StatusCode::IM_A_TEAPOT }
        });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(axum::serve(listener, routes).into_future());
        let config = Config { bearer_token: Some("t".into()), ..server.config(address) };
        let found = Http::new(config).unwrap().probe().await;
        assert_eq!(found.is_ok(), should_pass, "{status}: {found:?}");
        assert!(found.err().is_none_or(|error| error.message.contains(status.as_str())), "{status}");
    }
}
