//! Tests a listener whose memory budget is exhausted. A large request is refused and reported, but datagrams are still
//! accepted.
use super::*;
use metlog_runtime::budget::{Budget, Use};
use std::io::{Read, Write};
use std::net::TcpStream;

fn with_budget(data: &Path, budget: &Budget) -> Config {
    Config { http: vec!["127.0.0.1:0".parse().unwrap()], budget: budget.clone(), ..config(data) }
}

/// Posts one message that is padded with this many spaces. Returns the response in lower case.
fn post(to: &str, padding_bytes: usize) -> String {
    let body = format!(r#"{{"type":"t","payload":"p"{}}}"#, " ".repeat(padding_bytes));
    let length = body.len();
    let mut stream = TcpStream::connect(to).unwrap();
    let head =
        format!("POST /api/messages HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n");
    // The listener may refuse the request and close the connection before it has read the body.
    let _ = stream.write_all(&[head.as_bytes(), body.as_bytes()].concat());
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    String::from_utf8_lossy(&answer).to_lowercase()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_beyond_the_memory_budget_is_refused_and_reported() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let budget = Budget::new(1 << 20);
    let listener = start(with_budget(&data, &budget), &store);
    let to = address(&listener, "http");
    assert!(post(&to, 10).starts_with("http/1.1 200 "));
    let refused = post(&to, 400_000);
    assert!(refused.starts_with("http/1.1 429 ") && refused.contains("retry-after: "), "{refused}");
    assert_eq!(budget.refused(Use::Requests), 1);
    until("health reports the refusal", || listener.health().problems.iter().any(|problem| problem.contains("memory")))
        .await;
    assert!(listener.health().ok, "a refusal loses no message, so the listener stays healthy");
    let metrics = listener.metrics_text();
    for line in ["metlog_memory_budget_bytes 1048576", "metlog_memory_refused_total{use=\"requests\"} 1"] {
        assert!(metrics.contains(line), "{metrics}");
    }
    until("the requests' memory is released", || budget.used_by(Use::Requests) == 0).await;
    assert!(post(&to, 10).starts_with("http/1.1 200 "));
    assert_eq!(stop(&listener).await, 0);
    assert_eq!(store.payloads().len(), 2);
}

/// Scenario: queries use more than the whole budget, while the store is down and rows wait for the store.
/// Guarantees: the waiting rows leave memory but stay readable from the journal, and intake goes on without loss.
#[tokio::test(flavor = "multi_thread")]
async fn other_uses_of_memory_do_not_stop_intake() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let budget = Budget::new(64 << 20);
    store.down.store(true, Ordering::Relaxed);
    let listener = start(with_budget(&data, &budget), &store);
    let to = address(&listener, "metlog");
    send(&to, (0..20).map(json));
    until("the rows wait for the store", || budget.used_by(Use::Waiting) > 0).await;
    budget.measured(Use::Queries, 65 << 20);
    until("the waiting rows are evicted", || budget.used_by(Use::Waiting) == 0).await;
    assert!(!listener.hot().cold.is_empty());
    send(&to, (20..30).map(json));
    until("more messages are accepted", || listener.ledger().received == 30).await;
    until("the batch in the sink is counted", || budget.used_by(Use::Sinks) > 0).await;
    store.down.store(false, Ordering::Relaxed);
    assert_eq!(stop(&listener).await, 0);
    assert_eq!((store.payloads().len(), budget.used_by(Use::Sinks)), (30, 0));
}
