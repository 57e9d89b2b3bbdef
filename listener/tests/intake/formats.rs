//! Tests special cases of the datagram formats (statsd, JSON and oslo.metrics) in a complete listener: signed gauges,
//! tags, truncated datagrams, and input that privacy rules cannot read.
use super::privacy::{files_below, holds, objects};
use super::*;
use metlog_formats::statsd::GaugeDeltas;
use metlog_rules::privacy::{Action, Rule, Target};
use regex::Regex;
use serde_json::{Value, json};
use std::os::unix::net::UnixDatagram;

/// The `metrics` rows for a name, in window order.
fn metrics(store: &Store, name: &str) -> Vec<Value> {
    let segments = store.segments.lock();
    let windows = segments.values().flat_map(|batch| batch.windows.iter().map(|window| &**window));
    let mut rows = objects(&metrics_rows(windows).unwrap());
    rows.retain(|row| row["name"] == name);
    rows
}

fn last_value(store: &Store, name: &str) -> Option<f64> {
    metrics(store, name).last().and_then(|row| row["value"].as_f64())
}

/// Scenario: the gauge value -5 is sent three times, with DogStatsD sections (`tagged`) and without (`plain`).
/// Guarantees: the setting decides whether each value is added, which gives -15, or sets the gauge to -5. A replay of
/// the journal under another setting gives the same result.
#[tokio::test(flavor = "multi_thread")]
async fn gauges_with_a_sign_mean_what_is_configured() {
    for (gauge_deltas, plain, tagged) in
        [(GaugeDeltas::Auto, -15.0, -5.0), (GaugeDeltas::Etsy, -15.0, -15.0), (GaugeDeltas::Dogstatsd, -5.0, -5.0)]
    {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::default();
        let data = folder.path().join("data");
        store.down.store(true, Ordering::Relaxed);
        let mut configured = Config { gauge_deltas, ..config(&data) };
        // A gauge must not expire between two datagrams.
        configured.statsd_windows.idle_after = PATIENCE;
        let listener = start(configured.clone(), &store);
        let lines = ["plain:-5|g", "plain:-5|g\nplain:-5|g", "tagged:-5|g|#\ntagged:-5|g|c:x\ntagged:-5|g|T1656581400"];
        send(&address(&listener, "statsd"), lines);
        until("all input is received", || listener.ledger().received == 6).await;
        let copy = folder.path().join("copy");
        super::damage::killed(&data, &copy);
        store.down.store(false, Ordering::Relaxed);
        stop(&listener).await;
        assert_eq!((last_value(&store, "plain"), last_value(&store, "tagged")), (Some(plain), Some(tagged)));
        drop(listener);
        // Replay the copy, as after a kill, under a setting that would give another result.
        let other = match gauge_deltas {
            GaugeDeltas::Dogstatsd => GaugeDeltas::Etsy,
            GaugeDeltas::Etsy | GaugeDeltas::Auto => GaugeDeltas::Dogstatsd,
        };
        let replayed = Store::default();
        let sockets = sockets(&copy);
        let listener = start(Config { data: copy, sockets, gauge_deltas: other, ..configured }, &replayed);
        stop(&listener).await;
        assert_eq!((last_value(&replayed, "plain"), last_value(&replayed, "tagged")), (Some(plain), Some(tagged)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_tags_are_kept_in_metrics_and_messages() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(config(&data), &store);
    let lines = ["hits:1|c|#team:a,team:b,plain", "hits:1|c|#plain,team:b,team:a", "_e{1,1}:t|x|#team:a,team:b,plain"];
    send(&address(&listener, "statsd"), lines);
    until("all input is received", || listener.ledger().received == 3).await;
    stop(&listener).await;
    let rows = metrics(&store, "hits");
    assert!(rows.iter().all(|row| row["tags"] == json!({"plain": "true", "team": "a", "team#2": "b"})), "{rows:?}");
    assert_eq!(store.count_of("hits"), 2.0);
    let messages: Vec<Value> = store.messages().iter().flat_map(objects).collect();
    let expected = json!({"title": "t", "tag.team": "a", "tag.team#2": "b", "tag.plain": "true"});
    assert_eq!(messages[0]["fields"], expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn fields_and_host_of_json_statistics_become_tags() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let json_tags = vec!["page".to_owned(), "hostname".to_owned()];
    let listener = start(Config { json_tags, ..config(&data) }, &store);
    let statistic = |kind: &str, page: &str| {
        json!({
            "type": kind, "logger": "app", "payload": "4", "metlog_hostname": "web1",
            "fields": {"name": "n", "rate": 0.5, "page": page, "user": "not a tag"},
        })
        .to_string()
    };
    let sent = ["/a", "/a", "/b;,|x"].iter().flat_map(|page| [statistic("counter", page), statistic("timer", page)]);
    send(&address(&listener, "metlog"), sent);
    until("all input is received", || listener.ledger().received == 6).await;
    stop(&listener).await;
    let rows = metrics(&store, "app.n");
    let total = |kind: &str, page: &str| -> f64 {
        let tags = json!({"hostname": "web1", "page": page});
        let found = rows.iter().filter(|row| row["kind"] == kind && row["tags"] == tags);
        found.map(|row| row["count"].as_f64().unwrap()).sum()
    };
    // At a rate of 0.5, each counter message counts 8 and each timer message 2. Separators in a tag become `_`.
    assert_eq!((total("counter", "/a"), total("timer", "/a")), (16.0, 4.0), "{rows:?}");
    assert_eq!((total("counter", "/b___x"), total("timer", "/b___x")), (8.0, 2.0), "{rows:?}");
}

/// Scenario: a Unix socket carries datagrams that are longer than the listener's buffer, and so are truncated.
/// Guarantees: no part of such a datagram is stored, and each line that the listener sees of it counts as rejected.
#[tokio::test(flavor = "multi_thread")]
async fn unix_datagrams_that_are_too_long_are_counted() {
    const DATAGRAMS: u64 = 40;
    const BUFFER_BYTES: usize = 65_536;
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(config(&data), &store);
    let unix = socket2::Socket::from(UnixDatagram::unbound().unwrap());
    unix.set_send_buffer_size(4 << 20).unwrap();
    let send_to = |name: &str, bytes: &[u8]| {
        let to = socket2::SockAddr::unix(data.with_extension(name)).unwrap();
        assert_eq!(unix.send_to(bytes, &to).unwrap(), bytes.len());
    };
    // At its sample rate, each line counts 100.
    let line = "cut:10|c|@0.1|#env:prod\n";
    let fitting_lines = BUFFER_BYTES / line.len();
    // The first line grows with `n`, so that the buffer ends at a different point in a line each time.
    let first_line = |n: u64| format!("{}:1|c\n", "b".repeat(n as usize + 1));
    for n in 0..DATAGRAMS {
        send_to("statsd", format!("{}{}", first_line(n), line.repeat(fitting_lines + 200)).as_bytes());
        let payload = "x".repeat(BUFFER_BYTES + n as usize);
        send_to("metlog", format!(r#"{{"type":"t","payload":"{payload}"}}"#).as_bytes());
    }
    // Only this last datagram fits into the buffer.
    send_to("statsd", line.repeat(fitting_lines).as_bytes());
    let taken = fitting_lines as u64;
    let refused = || listener.ledger().rejected_by_reason.get("datagram_too_long").copied().unwrap_or_default();
    // The listener sees the first line, and every other line that begins within the buffer.
    let lines_seen = |n: u64| 1 + (BUFFER_BYTES - first_line(n).len()).div_ceil(line.len()) as u64;
    // Each JSON datagram counts as one message.
    let expected = DATAGRAMS + (0..DATAGRAMS).map(lines_seen).sum::<u64>();
    until("all lines are counted", || refused() >= expected && listener.ledger().received >= expected + taken).await;
    let ledger = listener.ledger();
    assert_eq!((refused(), ledger.received, ledger.rejected), (expected, expected + taken, expected), "{ledger:?}");
    stop(&listener).await;
    assert_eq!(store.count_of("cut"), taken as f64 * 100.0, "only the datagram that fits is stored");
    assert!(store.messages().is_empty() && listener.ledger().is_balanced());
}

/// Scenario: a secret arrives in JSON that is nested too deeply, in broken JSON, in a statsd line with malformed
/// tags, and in a repeated tag. The store is down, so the journal keeps its files.
/// Guarantees: the secret is neither on disk nor in the samples of rejected input.
#[tokio::test(flavor = "multi_thread")]
async fn input_that_privacy_rules_cannot_read_is_rejected_without_a_sample() {
    const SECRET: &str = "hunter2-4711";
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    store.down.store(true, Ordering::Relaxed);
    let target = Target::Fields(Regex::new("email").unwrap());
    let privacy = vec![Rule { r#type: None, logger: None, service: None, target, action: Action::Drop }];
    let listener = start(Config { privacy, ..config(&data) }, &store);
    let deep = format!("{}{{\"email\":\"{SECRET}\"}}{}", "[".repeat(300), "]".repeat(300));
    send(&address(&listener, "metlog"), [format!(r#"{{"type":"t","fields":{{"x":{deep}}}}}"#), format!("{{{SECRET}")]);
    let lines = [format!("hits,email={SECRET},flag:1|c"), format!("hits:1|c|#email:{SECRET}b,email:{SECRET},a:b")];
    send(&address(&listener, "statsd"), lines);
    until("all input is received", || listener.ledger().received == 4).await;
    let ledger = listener.ledger();
    assert_eq!(ledger.rejected_by_reason.get("privacy_unreadable"), Some(&1), "{ledger:?}");
    assert!(listener.rejected().iter().all(|reject| reject.text.is_empty()));
    until("a segment is sealed", || segments(&data).len() > 1).await;
    assert!(files_below(&data).iter().all(|(_, bytes)| !holds(bytes, SECRET)));
    store.down.store(false, Ordering::Relaxed);
    stop(&listener).await;
    assert_eq!(metrics(&store, "hits")[0]["tags"], json!({"a": "b"}));
}

/// Scenario: a real client's datagrams, an invalid one and an empty one are sent to the oslo.metrics socket.
/// Guarantees: each value is in its series, with its labels as tags, and each refusal is counted.
#[tokio::test(flavor = "multi_thread")]
async fn datagrams_of_oslo_metrics_are_metrics() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(config(&data), &store);
    let client = UnixDatagram::unbound().unwrap();
    let to = address(&listener, "oslo_metrics_unix").replace("unix:", "");
    // Eight datagrams about three calls. Two calls have a processing time, and the call to `boom` failed.
    let real = include_str!("../../../schemas/examples/oslo_metrics.real.pass.txt");
    for datagram in real.lines().chain(["{}", ""]) {
        client.send_to(datagram.as_bytes(), &to).unwrap();
    }
    until("all input is received", || listener.ledger().received == 10).await;
    let ledger = listener.ledger();
    assert!(ledger.is_balanced() && ledger.rejected == 2, "{ledger:?}");
    stop(&listener).await;
    let starts = metrics(&store, "oslo_messaging.rpc_client_invocation_start_total");
    assert_eq!(starts.iter().map(|row| row["count"].as_f64().unwrap()).sum::<f64>(), 3.0);
    assert!(starts.iter().any(|row| row["tags"].to_string().contains("boom")), "{starts:?}");
    let timers = metrics(&store, "oslo_messaging.rpc_client_processing_seconds");
    assert!(timers.iter().all(|row| row["kind"] == "timer" && row["max"].as_f64().unwrap() < 1.0), "{timers:?}");
    assert_eq!(timers.iter().map(|row| row["count"].as_f64().unwrap()).sum::<f64>(), 2.0);
}
