//! Tests what SQL sees while messages arrive and the journal's segments (files) are closed and stored: every message
//! appears immediately and exactly once.
use crate::running::{Running, stdout_of, until};
use serde_json::json;
use std::net::UdpSocket;
use std::sync::atomic::{AtomicU64, Ordering};

/// How many times rows move to the store while queries run.
const ROUNDS: usize = 20;
const DATAGRAM_MESSAGES: u64 = 10;
/// The most datagrams that are sent before waiting for the server, so that no socket buffer overflows.
const IN_FLIGHT: u64 = 20;
const COUNTS: &str = "select count(*) as n, count(distinct payload) as d from messages";

/// Sends numbered messages until another segment is stored; `sent` is incremented before sending.
fn send_until_stored(metlog: &Running, sent: &AtomicU64) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.connect(metlog.address("metlog")).unwrap();
    let stored = || metlog.ledger()["stored"].as_u64().unwrap();
    let before = stored();
    until("another segment is stored", || {
        for _ in 0..IN_FLIGHT {
            let first = sent.fetch_add(DATAGRAM_MESSAGES, Ordering::SeqCst);
            let lines = (first..first + DATAGRAM_MESSAGES).map(|n| format!("{{\"type\":\"n\",\"payload\":\"{n}\"}}\n"));
            socket.send(lines.collect::<String>().as_bytes()).unwrap();
        }
        until("all that was sent is received", || metlog.ledger()["received"] == sent.load(Ordering::SeqCst));
        stored() > before
    });
}

/// Scenario: messages arrive continuously, and every 100 ms a segment is sealed, stored and forgotten.
/// Guarantees: at every moment SQL sees each message once, and never loses sight of one.
#[test]
fn every_message_is_seen_once_at_every_moment() {
    let mut metlog = Running::up("roll_after = \"100ms\"\n");
    let sent = AtomicU64::new(0);
    let mut seen = 0;
    // Work in rounds, so that the sender cannot outrun slow queries and make them slower still.
    for _ in 0..ROUNDS {
        std::thread::scope(|scope| {
            let sender = scope.spawn(|| send_until_stored(&metlog, &sent));
            loop {
                let counts = metlog.ask(COUNTS);
                let most = sent.load(Ordering::SeqCst);
                let [n, d] = ["n", "d"].map(|column| counts[0][column].as_u64().unwrap());
                assert_eq!(n, d, "{} messages are there twice", n - d);
                assert!((seen..=most).contains(&n), "{n} are seen, {seen} were before, {most} are sent");
                seen = n;
                if sender.is_finished() {
                    break;
                }
            }
        });
    }
    let all = sent.load(Ordering::SeqCst);
    until("all are seen", || metlog.ask(COUNTS) == json!([{"n": all, "d": all}]));
    metlog.signal("TERM");
    assert_eq!(metlog.wait().code(), Some(0), "{}", metlog.stderr());
    let url = format!("file://{}", metlog.warehouse().display());
    let counted = stdout_of(&["query", "--warehouse", &url, "--format", "csv", COUNTS]);
    assert_eq!(counted.trim(), format!("n,d\n{all},{all}"));
}

/// Guarantees: a received message is visible to the next query, without waiting for a flush or a seal.
/// `cargo xtask bench fresh` measures the delay.
#[test]
fn the_first_query_after_a_message_is_received_sees_it() {
    let metlog = Running::up("roll_after = \"1h\"\n");
    for n in 1..=20 {
        metlog.send("metlog", &format!("{{\"type\":\"fresh\",\"payload\":\"{n}\"}}"));
        until("it is received", || metlog.ledger()["received"] == n);
        assert_eq!(metlog.ask(COUNTS), json!([{"n": n, "d": n}]));
    }
    assert_eq!(metlog.ledger()["stored"], 0);
}
