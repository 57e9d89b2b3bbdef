//! Tests `POST /api/messages`. Each message of a request is accepted or rejected by itself, and an acknowledged message
//! is stored exactly once, even after a kill. With the parameter `format`, the body holds log lines instead of metlog's
//! own JSON.
use super::damage::answered_over_kills;
use super::*;
use metlog_rules::privacy::{Action, Rule, Target};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;

fn with_http(data: &Path) -> Config {
    Config { http: vec!["127.0.0.1:0".parse().unwrap()], ..config(data) }
}

/// Posts a body to `/api/messages`; returns the response's status, lower-cased headers and JSON.
fn post(to: &str, body: &str) -> (u16, String, Value) {
    request(to, "/api/messages", "", body.as_bytes())
}

/// Posts a body to `/api/messages`; returns only the response's status.
fn post_status(to: &str, body: &str) -> u16 {
    let (status, _, _) = post(to, body);
    status
}

/// Sends a whole body before reading, as most clients do; returns the response's status, lower-cased headers and JSON.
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
async fn each_item_of_a_request_is_accepted_or_rejected_by_itself() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(with_http(&data), &store);
    let to = address(&listener, "http");
    let one_accepted = json!({"accepted": 1, "rejected": 0, "errors": []});
    for n in 0..2 {
        let (status, _, answer) = post(&to, &super::json(n));
        assert_eq!((status, &answer), (200, &one_accepted));
    }
    let (status, _, answer) = post(&to, r#"[{"type":"a","payload":"x"}, {"no":"type"}, 7, {"type":"b"}]"#);
    let errors = json!([{"index": 1, "reason": "json_no_type"}, {"index": 2, "reason": "not_metlog"}]);
    assert_eq!((status, answer), (200, json!({"accepted": 2, "rejected": 2, "errors": errors})));
    let (status, _, answer) = post(&to, "{\"type\":\"l1\"}\n{\"type\":\"l2\"}\n{broken\n");
    assert_eq!((status, &answer["accepted"], &answer["rejected"]), (200, &json!(2), &json!(1)));
    for body in ["", "[1", "text", r#"{"no":"type"}"#] {
        assert_eq!(post_status(&to, body), 400, "{body}");
    }
    // A body may have at most 20 MiB.
    assert_eq!(post_status(&to, &format!("[{}]", " ".repeat(20 << 20))), 413);
    let ledger = listener.ledger();
    assert!(ledger.is_balanced(), "{ledger:?}");
    // Two single messages, an array of four, three lines, and the message without a type. Each of the three
    // bodies that cannot be read counts as one message.
    assert_eq!((ledger.received, ledger.rejected), (2 + 4 + 3 + 1 + 3, 4 + 3));
    assert_eq!(stop(&listener).await, 0);
    assert_eq!(store.payloads().len(), 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_journal_refuses_a_request_and_does_not_count_it() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    store.down.store(true, Ordering::Relaxed);
    let mut small = with_http(&data);
    // Requests are refused if the journal has less than 256 KiB of room, so this journal is full from the start.
    small.journal.budget_bytes = 260_000;
    let listener = start(small, &store);
    let (status, head, _) = post(&address(&listener, "http"), &json(1));
    assert_eq!(status, 503, "{head}");
    assert!(head.contains("retry-after: "), "{head}");
    assert_eq!(listener.ledger().received, 0);
    store.down.store(false, Ordering::Relaxed);
    stop(&listener).await;
}

/// Concurrent senders post 25 messages each, and every round of them ends with a kill.
#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_messages_are_stored_once_despite_kills() {
    let store = Store::default();
    let send = |to: &str, round: usize, sender: usize| {
        let ids = (0..25).map(|n| format!("r{round}s{sender}n{n}"));
        ids.filter(|id| post_status(to, &format!(r#"{{"type":"t","payload":"{id}"}}"#)) == 200).collect()
    };
    let rounds = 4;
    let senders = 4;
    let acknowledged = answered_over_kills(&store, with_http, "http", rounds, senders, send).await;
    assert_eq!(acknowledged.len(), rounds * senders * 25);
    assert_eq!(store.payloads(), acknowledged);
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_a_body_of_20_mib_and_a_long_message_in_every_compression() {
    // The bytes of a line besides its payload.
    const OVERHEAD_BYTES: usize = 26;
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let listener = start(with_http(&folder.path().join("data")), &store);
    let line = |bytes: usize| format!("{{\"type\":\"t\",\"payload\":\"{}\"}}\n", "x".repeat(bytes - OVERHEAD_BYTES));
    let body = [line(4 << 20), line(8 << 10).repeat(2_048)].concat().into_bytes();
    assert_eq!(body.len(), 20 << 20);
    let zstd = zstd::encode_all(&body[..], 1).unwrap();
    for (encoding, body) in [("gzip", super::otlp::gzip(&body)), ("zstd", zstd), ("identity", body)] {
        let header = format!("Content-Encoding: {encoding}\r\n");
        let (status, _, response) = request(&address(&listener, "http"), "/api/messages", &header, &body);
        assert_eq!((status, &response["accepted"]), (200, &json!(2_049)), "{encoding}: {response}");
    }
    assert_eq!(stop(&listener).await, 0);
    let lengths: Vec<usize> = store.payloads().iter().map(|payload| payload.len() + OVERHEAD_BYTES).collect();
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
    // A chunked body has no length, so the listener reaches the limit while reading. The one chunk has 0x2800000 bytes.
    let chunked = [&b"Transfer-Encoding: chunked\r\n\r\n2800000\r\n"[..], &body, b"\r\n0\r\n\r\n"].concat();
    // A client that waits for `100 Continue` is refused before it sends any body.
    for rest in [&chunked[..], b"Expect: 100-continue\r\nContent-Length: 30000000\r\n\r\n"] {
        let mut stream = TcpStream::connect(&to).unwrap();
        stream.write_all(&[b"POST /api/messages HTTP/1.1\r\nHost: x\r\n", rest].concat()).unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 413");
    }
    assert_eq!((listener.ledger().received, listener.ledger().rejected), (5, 5));
    stop(&listener).await;
}

/// Privacy rules reject items before the journal, and the decoder rejects items after the journal. Either way, an
/// error's index is the item's position in the request.
#[tokio::test(flavor = "multi_thread")]
async fn reports_the_index_of_every_rejected_item() {
    let drop_secrets = Rule {
        r#type: Some("secret".into()),
        logger: None,
        service: None,
        target: Target::Message,
        action: Action::Drop,
    };
    for privacy in [vec![], vec![drop_secrets]] {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::default();
        // Each kind of item, and the reason why it is rejected, if it is.
        let kinds = [
            (r#"{"type":"secret"}"#, if privacy.is_empty() { None } else { Some("privacy") }),
            (r#"{"type":"t"}"#, None),
            ("{}", Some("json_no_type")),
            (r#"{"type":"counter","payload":"1","fields":{"name":"n"}}"#, None),
            (r#"{"type":"counter","payload":"1"}"#, Some("json_no_name")),
        ];
        let listener = start(Config { privacy, ..with_http(&folder.path().join("data")) }, &store);
        let items = kinds.repeat(20);
        let body: Vec<&str> = items.iter().map(|(item, _)| *item).collect();
        let mut errors = Vec::new();
        for (index, (_, reason)) in items.iter().enumerate() {
            if let Some(reason) = reason {
                errors.push(json!({"index": index, "reason": reason}));
            }
        }
        let accepted = items.len() - errors.len();
        let rejected = errors.len();
        let (_, _, response) = post(&address(&listener, "http"), &body.join("\n"));
        assert_eq!(response, json!({"accepted": accepted, "rejected": rejected, "errors": errors}));
        assert_eq!(stop(&listener).await, 0);
        assert_eq!((listener.ledger().stored, listener.ledger().rejected), (accepted as u64, rejected as u64));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_format_parameter_reads_the_bodies_of_log_shippers() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let listener = start(with_http(&folder.path().join("data")), &store);
    let to = address(&listener, "http");
    let fluent_bit = r#"{"date":1700000000.5,"log":"text"}"#;
    let vector = r#"{"host":"web","message":"text","source_type":"file","timestamp":"2023-11-14T22:13:20.5Z"}"#;
    // The value of `format`, and a body with two lines. All lines have the same time and text.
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
    // Refused requests, each with its status and with words that the error must contain.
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
async fn logfmt_keeps_repeated_keys_and_warns_of_invalid_times_and_long_lines() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let listener = start(with_http(&folder.path().join("data")), &store);
    let to = address(&listener, "http");
    let send = |body: &str| {
        let (_, _, response) = request(&to, "/api/messages?format=logfmt", "", body.as_bytes());
        response
    };
    assert_eq!(send("msg=twice tag=a tag=b"), json!({"accepted": 1, "rejected": 0, "errors": []}));
    let warnings =
        ["1 line has an invalid time: the current time was used", "1 line is longer than 2 MiB: the rest was not sent"];
    let response = send(&format!("time=noon msg=late\nmsg={}\n", "x".repeat(3 << 20)));
    assert_eq!(response, json!({"accepted": 2, "rejected": 0, "errors": [], "warnings": warnings}));
    // None of the three lines had a readable time, which the status reports for their sender.
    let undated = listener.files().undated.remove(0);
    assert_eq!((undated.source.as_str(), undated.lines), ("/api/messages from 127.0.0.1", 3));
    assert_eq!(stop(&listener).await, 0);
    let rows = store.messages().iter().flat_map(super::privacy::objects).collect::<Vec<_>>();
    let twice = rows.iter().find(|row| row["payload"] == "twice").unwrap();
    assert_eq!(twice["fields"], json!({"tag": "a", "tag#2": "b"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn json_log_lines_may_hold_counters_and_lines_that_a_privacy_rule_drops_are_reported() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let rule = Rule {
        r#type: None,
        logger: Some("noise".into()),
        service: None,
        target: Target::Message,
        action: Action::Drop,
    };
    let listener = start(Config { privacy: vec![rule], ..with_http(&folder.path().join("data")) }, &store);
    let send = |body: &str| request(&address(&listener, "http"), "/api/messages?format=json", "", body.as_bytes());
    let noise = r#"{"msg":"dropped","logger":"noise"}"#;
    let counter = r#"{"type":"counter","logger":"shop","payload":"2","fields":{"name":"hits"}}"#;
    let (status, _, response) = send(&[r#"{"msg":"kept"}"#, counter, noise].join("\n"));
    let errors = json!([{"index": 2, "reason": "privacy"}]);
    assert_eq!((status, response), (200, json!({"accepted": 2, "rejected": 1, "errors": errors})));
    // A request fails if all its lines are rejected, but not if it has no lines.
    for (body, expected) in [(noise, 400), ("", 200)] {
        let (status, _, _) = send(body);
        assert_eq!(status, expected, "{body}");
    }
    assert_eq!(stop(&listener).await, 0);
    assert_eq!((store.payloads(), store.count_of("shop.hits")), (vec!["kept".to_owned()], 2.0));
    assert_eq!((listener.ledger().received, listener.ledger().rejected), (4, 2));
}
