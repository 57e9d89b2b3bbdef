//! HTTP intake: validated item by item, acknowledged once on disk, and present exactly once after a kill.
use super::damage::answered_over_kills;
use super::*;
use metlog_listener::privacy::{Action, Rule, Target};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;

fn with_http(data: &Path) -> Config {
    Config { http: vec!["127.0.0.1:0".parse().unwrap()], ..config(data) }
}

fn post(to: &str, body: &str) -> (u16, String, Value) {
    request(to, "/api/messages", "", body.as_bytes())
}

/// Sends a whole body before reading, as most clients do; returns the response's status, headers and JSON.
fn request(to: &str, target: &str, headers: &str, body: &[u8]) -> (u16, String, Value) {
    let mut stream = TcpStream::connect(to).unwrap();
    let length = body.len();
    let head =
        format!("POST {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{headers}Content-Length: {length}\r\n\r\n");
    stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, head.to_lowercase(), serde_json::from_str(body).unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread")]
async fn items_are_judged_one_by_one() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(with_http(&data), &store);
    let to = address(&listener, "http");
    let all = json!({"accepted": 1, "rejected": 0, "errors": []});
    for n in 0..2 {
        let (status, _, answer) = post(&to, &super::json(n));
        assert_eq!((status, &answer), (200, &all));
    }
    let (status, _, answer) = post(&to, r#"[{"type":"a","payload":"x"}, {"no":"type"}, 7, {"type":"b"}]"#);
    let errors = json!([{"index": 1, "reason": "json_no_type"}, {"index": 2, "reason": "not_metlog"}]);
    assert_eq!((status, answer), (200, json!({"accepted": 2, "rejected": 2, "errors": errors})));
    let (status, _, answer) = post(&to, "{\"type\":\"l1\"}\n{\"type\":\"l2\"}\n{broken\n");
    assert_eq!((status, &answer["accepted"], &answer["rejected"]), (200, &json!(2), &json!(1)));
    for (body, expected) in [("", 400), ("[1", 400), ("text", 400), (r#"{"no":"type"}"#, 400)] {
        assert_eq!(post(&to, body).0, expected, "{body}");
    }
    let (status, _, _) = post(&to, &format!("[{}]", " ".repeat(20 << 20)));
    assert_eq!(status, 413);
    let ledger = listener.ledger();
    assert!(ledger.is_balanced(), "{ledger:?}");
    assert_eq!((ledger.received, ledger.rejected), (2 + 4 + 3 + 1, 4));
    assert_eq!(stop(&listener).await, 0);
    assert_eq!(store.payloads().len(), 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_has_no_room_is_refused_and_not_counted() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    store.down.store(true, Ordering::Relaxed);
    let mut small = with_http(&data);
    small.journal.budget_bytes = 260_000;
    let listener = start(small, &store);
    let (status, head, _) = post(&address(&listener, "http"), &json(1));
    assert_eq!(status, 503, "{head}");
    assert!(head.contains("retry-after: "), "{head}");
    assert_eq!(listener.ledger().received, 0);
    store.down.store(false, Ordering::Relaxed);
    stop(&listener).await;
}

/// Many concurrent requests, interrupted by a kill: everything acknowledged is stored once.
#[tokio::test(flavor = "multi_thread")]
async fn what_was_answered_is_there_once() {
    let store = Store::default();
    let send = |to: &str, round: usize, sender: usize| {
        let ids = (0..25).map(|n| format!("r{round}s{sender}n{n}"));
        ids.filter(|id| post(to, &format!(r#"{{"type":"t","payload":"{id}"}}"#)).0 == 200).collect()
    };
    let acknowledged = answered_over_kills(&store, with_http, "http", 4, 4, send).await;
    assert_eq!(acknowledged.len(), 400);
    assert_eq!(store.payloads(), acknowledged);
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_a_body_of_20_mib_and_a_long_message_in_every_compression() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let listener = start(with_http(&folder.path().join("data")), &store);
    let line = |bytes: usize| format!("{{\"type\":\"t\",\"payload\":\"{}\"}}\n", "x".repeat(bytes - 26));
    let body = [line(4 << 20), line(8 << 10).repeat(2_048)].concat().into_bytes();
    assert_eq!(body.len(), 20 << 20);
    let zstd = zstd::encode_all(&body[..], 1).unwrap();
    for (encoding, body) in [("gzip", super::otlp::gzip(&body)), ("zstd", zstd), ("identity", body)] {
        let header = format!("Content-Encoding: {encoding}\r\n");
        let (status, _, response) = request(&address(&listener, "http"), "/api/messages", &header, &body);
        assert_eq!((status, &response["accepted"]), (200, &json!(2_049)), "{encoding}: {response}");
    }
    assert_eq!(stop(&listener).await, 0);
    let lengths: Vec<usize> = store.payloads().iter().map(|payload| payload.len() + 26).collect();
    assert_eq!(lengths, [vec![8 << 10; 3 * 2_048], vec![4 << 20; 3]].concat());
}

#[tokio::test(flavor = "multi_thread")]
async fn early_responses_reach_a_client_that_is_still_sending() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let listener = start(with_http(&folder.path().join("data")), &store);
    let to = address(&listener, "http");
    let body = vec![b' '; 40 << 20];
    for (target, header, expected) in
        [("/api/messages", "", 413), ("/api/messages", "Content-Encoding: br\r\n", 415), ("/other", "", 404)]
    {
        let (status, _, response) = request(&to, target, header, &body);
        assert_eq!(status, expected);
        assert!(response["error"]["message"].is_string(), "{response}");
    }
    // Without a length, the limit is found while reading. A client that waits for permission need send nothing.
    let chunked = [&b"Transfer-Encoding: chunked\r\n\r\n2800000\r\n"[..], &body, b"\r\n0\r\n\r\n"].concat();
    for rest in [&chunked[..], b"Expect: 100-continue\r\nContent-Length: 30000000\r\n\r\n"] {
        let mut stream = TcpStream::connect(&to).unwrap();
        stream.write_all(&[b"POST /api/messages HTTP/1.1\r\nHost: x\r\n", rest].concat()).unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 413");
    }
    assert_eq!(listener.ledger().received, 0);
    stop(&listener).await;
}

/// Privacy rules reject items before the journal, and the decoder after it.
#[tokio::test(flavor = "multi_thread")]
async fn reports_the_index_of_every_rejected_item() {
    let drop_secrets =
        Rule { r#type: Some("secret".into()), logger: None, target: Target::Message, action: Action::Drop };
    for privacy in [vec![], vec![drop_secrets]] {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::default();
        let kinds = [
            (r#"{"type":"secret"}"#, (!privacy.is_empty()).then_some("privacy")),
            (r#"{"type":"t"}"#, None),
            ("{}", Some("json_no_type")),
            (r#"{"type":"counter","payload":"1","fields":{"name":"n"}}"#, None),
            (r#"{"type":"counter","payload":"1"}"#, Some("json_no_name")),
        ];
        let listener = start(Config { privacy, ..with_http(&folder.path().join("data")) }, &store);
        let items = kinds.repeat(20);
        let body: Vec<&str> = items.iter().map(|(item, _)| *item).collect();
        let error =
            |(index, (_, reason)): (usize, &(&str, Option<&str>))| Some(json!({"index": index, "reason": (*reason)?}));
        let errors: Vec<Value> = items.iter().enumerate().filter_map(error).collect();
        let accepted = items.len() - errors.len();
        let rejected = errors.len();
        let (_, _, response) = post(&address(&listener, "http"), &body.join("\n"));
        assert_eq!(response, json!({"accepted": accepted, "rejected": rejected, "errors": errors}));
        assert_eq!(stop(&listener).await, 0);
        assert_eq!((listener.ledger().stored, listener.ledger().rejected), (accepted as u64, rejected as u64));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn format_reads_what_log_shippers_send() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let listener = start(with_http(&folder.path().join("data")), &store);
    let to = address(&listener, "http");
    let fluent_bit = r#"{"date":1700000000.5,"log":"text"}"#;
    let vector = r#"{"host":"web","message":"text","source_type":"file","timestamp":"2023-11-14T22:13:20.5Z"}"#;
    let bodies = [
        ("json", format!("[{fluent_bit},{vector}]")),
        ("auto", format!("\u{feff}[\n{fluent_bit},\n{}\n]", vector.replace(',', ",\n"))),
        ("json", format!("{fluent_bit}{vector}")),
        ("auto", format!("{fluent_bit}\r\n{vector}\r\n")),
        ("logfmt&time_zone=+01:00", "time=2023-11-14T23:13:20.5 level=info msg=text\n".repeat(2)),
    ];
    for (format, body) in &bodies {
        let (status, _, response) =
            request(&to, &format!("/api/messages?logger=app&format={format}"), "", body.as_bytes());
        assert_eq!((status, &response["accepted"]), (200, &json!(2)), "{body}");
    }
    for (format, header, body, expected, cause) in [
        ("xml", "", b"a".to_vec(), 400, "logfmt"),
        ("auto", "", super::otlp::gzip(b"a"), 400, "Content-Encoding"),
        ("auto", "Content-Type: application/msgpack\r\n", b"a".to_vec(), 415, "MessagePack"),
        (&format!("lines&type={}", "t".repeat(30_000)), "", b"a\n".repeat(1 << 20), 413, "smaller batches"),
    ] {
        let (status, _, response) = request(&to, &format!("/api/messages?format={format}"), header, &body);
        assert!(status == expected && response.to_string().contains(cause), "{status} {response}");
    }
    assert_eq!(stop(&listener).await, 0);
    let rows = store.messages().iter().flat_map(super::privacy::objects).collect::<Vec<_>>();
    let columns: Vec<Value> = rows.iter().map(|row| json!([row["timestamp"], row["logger"], row["payload"]])).collect();
    assert_eq!(columns, vec![json!(["2023-11-14T22:13:20.500Z", "app", "text"]); 2 * bodies.len()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn format_keeps_repeated_keys_and_warns_of_what_it_cannot_read() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let listener = start(with_http(&folder.path().join("data")), &store);
    let to = address(&listener, "http");
    let send = |body: &str| request(&to, "/api/messages?format=logfmt", "", body.as_bytes()).2;
    assert_eq!(send("msg=twice tag=a tag=b"), json!({"accepted": 1, "rejected": 0, "errors": []}));
    let warnings =
        ["1 line has an invalid time: the current time was used", "1 line is longer than 2 MiB: the rest was not sent"];
    let response = send(&format!("time=noon msg=late\nmsg={}\n", "x".repeat(3 << 20)));
    assert_eq!(response, json!({"accepted": 2, "rejected": 0, "errors": [], "warnings": warnings}));
    let undated = listener.files().undated.remove(0);
    assert_eq!((undated.source.as_str(), undated.lines), ("/api/messages from 127.0.0.1", 3));
    assert_eq!(stop(&listener).await, 0);
    let rows = store.messages().iter().flat_map(super::privacy::objects).collect::<Vec<_>>();
    let twice = rows.iter().find(|row| row["payload"] == "twice").unwrap();
    assert_eq!(twice["fields"], json!({"tag": "a", "tag#2": "b"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn format_counts_statistics_and_names_what_a_rule_drops() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let rule = Rule { r#type: None, logger: Some("noise".into()), target: Target::Message, action: Action::Drop };
    let listener = start(Config { privacy: vec![rule], ..with_http(&folder.path().join("data")) }, &store);
    let send = |body: &str| request(&address(&listener, "http"), "/api/messages?format=json", "", body.as_bytes());
    let noise = r#"{"msg":"dropped","logger":"noise"}"#;
    let counter = r#"{"type":"counter","logger":"shop","payload":"2","fields":{"name":"hits"}}"#;
    let (status, _, response) = send(&[r#"{"msg":"kept"}"#, counter, noise].join("\n"));
    let errors = json!([{"index": 2, "reason": "privacy"}]);
    assert_eq!((status, response), (200, json!({"accepted": 2, "rejected": 1, "errors": errors})));
    assert_eq!((send(noise).0, send("").0), (400, 200));
    assert_eq!(stop(&listener).await, 0);
    assert_eq!((store.payloads(), store.count_of("shop.hits")), (vec!["kept".to_owned()], 2.0));
    assert_eq!((listener.ledger().received, listener.ledger().rejected), (4, 2));
}
