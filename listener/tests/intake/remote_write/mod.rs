//! Remote write: its statuses and headers, the ledger, the limit on series, privacy rules, and kills.
mod cache;

use super::damage::killed;
use super::otlp::post;
use super::privacy::{files_below, objects};
use super::*;
use metlog_formats::otlp::proto::{put_bytes, put_fixed64, put_number};
use metlog_listener::config::Options;
use metlog_listener::privacy::{Action, Rule, Target};
use serde_json::{Value, json};

const FIRST: &str = "Content-Type: application/x-protobuf\r\nContent-Encoding: snappy";
const SECOND: &str =
    "Content-Type: application/x-protobuf;proto=io.prometheus.write.v2.Request\r\nContent-Encoding: snappy";

fn field(number: u32, bytes: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    put_bytes(number, bytes, &mut field);
    field
}

fn sample(&(time, value): &(u64, f64)) -> Vec<u8> {
    let mut sample = Vec::new();
    put_fixed64(1, value.to_bits(), &mut sample);
    put_number(2, time, &mut sample);
    field(2, &sample)
}

/// A request of 1.0 with one series.
pub fn series(labels: &[(&str, &str)], samples: &[(u64, f64)]) -> Vec<u8> {
    let label =
        |(name, value): &(&str, &str)| field(1, &[field(1, name.as_bytes()), field(2, value.as_bytes())].concat());
    field(1, &labels.iter().flat_map(label).chain(samples.iter().flat_map(sample)).collect::<Vec<_>>())
}

/// A request of 2.0 with a sample of the gauge `up`, and these other fields in its series.
fn second(time: u64, rest: &[u8]) -> Vec<u8> {
    let symbols = ["", "__name__", "up", "Is it?"].map(|symbol| field(4, symbol.as_bytes())).concat();
    let series = [field(1, &[1, 2]), sample(&(time, 1.0)), field(5, &[8, 2, 24, 3]), rest.to_vec()];
    [symbols, field(5, &series.concat())].concat()
}

fn with_http(data: &Path) -> Config {
    Config { http: vec!["127.0.0.1:0".parse().unwrap()], ..config(data) }
}

/// Returns the status, the number of samples written, and the body.
fn write(listener: &Listener, headers: &str, request: &[u8]) -> (u16, u64, String) {
    let body = snap::raw::Encoder::new().compress_vec(request).unwrap();
    let (status, head, body) = post(&address(listener, "http"), "/api/v1/write", headers, &body);
    assert!(head.contains("histograms-written: 0") && head.contains("exemplars-written: 0"), "{head}");
    let written = head.lines().find_map(|line| line.strip_prefix("x-prometheus-remote-write-samples-written: "));
    (status, written.unwrap().parse().unwrap(), String::from_utf8(body).unwrap())
}

fn rows(store: &Store, table: Table) -> Vec<Value> {
    store.rows(table).iter().flat_map(objects).collect()
}

fn rejected(listener: &Listener) -> Value {
    json!(listener.ledger().rejected_by_reason)
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_samples_are_stored_once_after_retries_and_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let copy = folder.path().join("copy");
    store.down.store(true, Ordering::Relaxed);
    let listener = start(with_http(&data), &store);
    let first = series(&[("__name__", "load"), ("instance", "a"), ("job", "node")], &[(2_000, 0.5), (1_000, 7.0)]);
    for _ in 0..2 {
        assert_eq!(write(&listener, FIRST, &first), (204, 2, String::new()));
        assert_eq!(write(&listener, SECOND, &second(3_000, b"")), (204, 1, String::new()));
        assert_eq!(write(&listener, FIRST, &field(3, &field(2, b"load"))), (204, 0, String::new()));
    }
    assert_eq!(rejected(&listener), json!({"duplicate": 3}));
    killed(&data, &copy);
    store.down.store(false, Ordering::Relaxed);
    let replayed = Store::default();
    for (listener, store) in [(listener, &store), (start(with_http(&copy), &replayed), &replayed)] {
        stop(&listener).await;
        let ledger = listener.ledger();
        assert_eq!((ledger.stored, ledger.received - ledger.rejected, ledger.is_balanced()), (3, 3, true));
        let load = json!({"timestamp": "1970-01-01T00:00:02Z", "name": "load", "job": "node", "instance": "a",
            "labels": r#"{"instance":"a","job":"node"}"#, "value": 0.5});
        assert!(rows(store, Table::Samples).contains(&load));
        assert_eq!(texts(&store.rows(Table::Samples), "name"), ["load", "load", "up"]);
        assert_eq!(texts(&store.rows(Table::SampleMetadata), "help"), ["", "Is it?"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn valid_samples_are_kept_and_the_response_names_the_rest() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let mut options = Options::default();
    options.remote_write_series_max = Some(2);
    let config = with_http(&folder.path().join("data"));
    let runtime = tokio::runtime::Handle::current();
    let listener = Listener::start_with(config, options, vec![Box::new(store.clone())], &runtime).unwrap();
    // Only recent samples count towards the limit.
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    let named = |name| series(&[("__name__", name)], &[(now, 1.0)]);
    let with_exemplar = field(1, &[&named("up")[2..], &field(3, b"")[..]].concat());
    for (headers, request, status, written, message) in [
        (SECOND, second(4, &field(3, b"")), 400, 1, "1 native_histogram, first in `up`"),
        (SECOND, second(2, &field(4, b"")), 400, 1, "1 exemplar"),
        (FIRST, with_exemplar, 204, 1, ""),
        (FIRST, [series(&[("job", "j")], &[(1, 1.0)]), named("a")].concat(), 400, 1, "1 no_metric_name"),
        (FIRST, [named("b"), named("a"), named("up")].concat(), 400, 2, "limit of 2 series"),
        (FIRST, second(3, b""), 400, 0, "content type"),
        (FIRST, b"\x0a\x7f".to_vec(), 400, 0, "protobuf"),
        (FIRST, vec![0; 21 << 20], 413, 0, "exceeds"),
        ("Content-Type: application/x-protobuf;proto=other", named("a"), 415, 0, "content type"),
        ("Content-Type: application/json", named("a"), 415, 0, "content type"),
        ("Content-Encoding: gzip", named("a"), 415, 0, "snappy"),
        ("User-Agent: none", Vec::new(), 204, 0, ""),
    ] {
        let found = write(&listener, headers, &request);
        assert!((found.0, found.1) == (status, written) && found.2.contains(message), "{message}: {found:?}");
    }
    stop(&listener).await;
    let expected = json!({"native_histogram": 1, "exemplar": 2, "no_metric_name": 1, "too_many_series": 1,
        "remote_write_unreadable": 2, "remote_write_too_long": 1});
    assert_eq!((rejected(&listener), listener.ledger().stored), (expected, 6));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_journal_asks_for_a_retry_and_counts_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let mut config = with_http(&folder.path().join("data"));
    config.journal.budget_bytes = 260_000;
    let listener = start(config, &store);
    let (status, written, _) = write(&listener, SECOND, &second(1, &field(3, b"")));
    assert_eq!((status, written, listener.ledger().received), (503, 0, 0));
    stop(&listener).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn privacy_rules_apply_to_labels_before_the_disk() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let rule = |pattern, action| Rule {
        r#type: None,
        logger: None,
        target: Target::Fields(regex::Regex::new(pattern).unwrap()),
        action,
    };
    let privacy = vec![rule("user", Action::Drop), rule("instance|__name__", Action::Mask("*".into()))];
    store.down.store(true, Ordering::Relaxed);
    let listener = start(Config { privacy, ..with_http(&data) }, &store);
    let labels = [("__name__", "logins"), ("instance", "hunter2"), ("job", "shop"), ("user", "hunter2")];
    assert_eq!(write(&listener, FIRST, &series(&labels, &[(1, 1.0)])), (204, 1, String::new()));
    let other = [labels[0], labels[1], labels[2], ("user", "hunter22")];
    let (status, written, said) = write(&listener, FIRST, &series(&other, &[(2, 900.0)]));
    assert!((status, written) == (400, 0) && said.contains("hash that label instead"), "{said}");
    assert_eq!(listener.ledger().rejected_by_reason.get("privacy_merges_series"), Some(&1));
    let holds = |text: &[u8]| files_below(&data).iter().any(|(_, bytes)| memchr::memmem::find(bytes, text).is_some());
    assert!(holds(b"logins") && !holds(b"hunter2"));
    store.down.store(false, Ordering::Relaxed);
    stop(&listener).await;
    let row = &rows(&store, Table::Samples)[0];
    assert_eq!([&row["name"], &row["instance"], &row["labels"]], ["logins", "*", r#"{"instance":"*","job":"shop"}"#]);
}
