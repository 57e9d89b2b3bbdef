//! Tests Prometheus's remote write, versions 1.0 and 2.0: the responses, the ledger's counts, the limit on active
//! series, privacy rules, and replay after a kill.
//!
//! The requests are protobuf messages, built field by field. Concatenating two requests of version 1.0 gives one
//! request with the series of both. A sample is written here as `(milliseconds since 1970, value)`.
mod cache;

use super::damage::killed;
use super::otlp::post;
use super::privacy::{files_below, objects};
use super::*;
use metlog_formats::otlp::proto::{put_bytes, put_fixed64, put_number};
use metlog_listener::config::Options;
use metlog_rules::privacy::{Action, Rule, Target};
use metlog_sink::AnySink;
use serde_json::{Value, json};

/// The headers of a request of version 1.0.
const FIRST: &str = "Content-Type: application/x-protobuf\r\nContent-Encoding: snappy";
/// The headers of a request of version 2.0.
const SECOND: &str =
    "Content-Type: application/x-protobuf;proto=io.prometheus.write.v2.Request\r\nContent-Encoding: snappy";

// The field numbers of a request.
const V1_SERIES: u32 = 1;
const V1_METADATA: u32 = 3;
const V2_SYMBOLS: u32 = 4;
const V2_SERIES: u32 = 5;
// The field numbers of a series.
const LABELS: u32 = 1;
const SAMPLES: u32 = 2;
const V1_EXEMPLARS: u32 = 3;
const V2_HISTOGRAMS: u32 = 3;
const V2_EXEMPLARS: u32 = 4;
const V2_METADATA: u32 = 5;
// The field numbers of a label, of a sample, and of the metadata of version 1.0.
const LABEL_NAME: u32 = 1;
const LABEL_VALUE: u32 = 2;
const SAMPLE_VALUE: u32 = 1;
const SAMPLE_TIME: u32 = 2;
const METADATA_METRIC_NAME: u32 = 2;

/// Encodes a length-delimited protobuf field.
fn field(number: u32, bytes: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    put_bytes(number, bytes, &mut field);
    field
}

/// Encodes a sample as a field of a series.
fn sample(&(time, value): &(u64, f64)) -> Vec<u8> {
    let mut sample = Vec::new();
    put_fixed64(SAMPLE_VALUE, value.to_bits(), &mut sample);
    put_number(SAMPLE_TIME, time, &mut sample);
    field(SAMPLES, &sample)
}

/// A request of version 1.0 with one series.
pub(crate) fn series(labels: &[(&str, &str)], samples: &[(u64, f64)]) -> Vec<u8> {
    let mut fields: Vec<u8> = Vec::new();
    for (name, value) in labels {
        let label = [field(LABEL_NAME, name.as_bytes()), field(LABEL_VALUE, value.as_bytes())].concat();
        fields.extend(field(LABELS, &label));
    }
    fields.extend(samples.iter().flat_map(sample));
    field(V1_SERIES, &fields)
}

/// A request of version 2.0 with one sample of the gauge `up`. `extra_fields` are appended to the series.
fn request_v2(time: u64, extra_fields: &[u8]) -> Vec<u8> {
    // Version 2.0 refers to each string by its index among the symbols.
    let symbols = ["", "__name__", "up", "Is it?"].map(|symbol| field(V2_SYMBOLS, symbol.as_bytes())).concat();
    let labels = field(LABELS, &[1, 2]);
    // The type (tag 8) is 2, a gauge. The help text (tag 24) is symbol 3.
    let metadata = field(V2_METADATA, &[8, 2, 24, 3]);
    let series = [labels, sample(&(time, 1.0)), metadata, extra_fields.to_vec()];
    [symbols, field(V2_SERIES, &series.concat())].concat()
}

fn with_http(data: &Path) -> Config {
    Config { http: vec!["127.0.0.1:0".parse().unwrap()], ..config(data) }
}

/// Compresses and posts a request. Returns the response's status, its count of written samples, and its body.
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

fn rejected_by_reason(listener: &Listener) -> Value {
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
    let request_v1 = series(&[("__name__", "load"), ("instance", "a"), ("job", "node")], &[(2_000, 0.5), (1_000, 7.0)]);
    let only_metadata = field(V1_METADATA, &field(METADATA_METRIC_NAME, b"load"));
    // The second round is a retry. It gets the same responses, and its three samples count as duplicates.
    for _ in 0..2 {
        assert_eq!(write(&listener, FIRST, &request_v1), (204, 2, String::new()));
        assert_eq!(write(&listener, SECOND, &request_v2(3_000, b"")), (204, 1, String::new()));
        assert_eq!(write(&listener, FIRST, &only_metadata), (204, 0, String::new()));
    }
    assert_eq!(rejected_by_reason(&listener), json!({"duplicate": 3}));
    killed(&data, &copy);
    store.down.store(false, Ordering::Relaxed);
    // The listener that kept running, and one that replays the killed folder, must store the same rows.
    let replayed = Store::default();
    for (listener, store) in [(listener, &store), (start(with_http(&copy), &replayed), &replayed)] {
        stop(&listener).await;
        let ledger = listener.ledger();
        assert_eq!((ledger.stored, ledger.received - ledger.rejected), (3, 3));
        assert!(ledger.is_balanced(), "{ledger:?}");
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
    let options = Options { remote_write_series_max: Some(2), ..Options::default() };
    let config = with_http(&folder.path().join("data"));
    let runtime = tokio::runtime::Handle::current();
    let listener = Listener::start(config, options, vec![AnySink::other(store.clone())], &runtime).unwrap();
    // Only recent samples count towards the limit.
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    let named = |name| series(&[("__name__", name)], &[(now, 1.0)]);
    // `[2..]` skips the tag and the length of the series, so that a field can be appended.
    let with_exemplar = field(V1_SERIES, &[&named("up")[2..], &field(V1_EXEMPLARS, b"")[..]].concat());
    // Each case is a request, and the expected status, count of written samples, and part of the response's body.
    for (headers, request, status, written, message) in [
        (SECOND, request_v2(4, &field(V2_HISTOGRAMS, b"")), 400, 1, "1 native_histogram, first in `up`"),
        (SECOND, request_v2(2, &field(V2_EXEMPLARS, b"")), 400, 1, "1 exemplar"),
        // Version 1.0 also rejects an exemplar, but does not report that to the sender.
        (FIRST, with_exemplar, 204, 1, ""),
        (FIRST, [series(&[("job", "j")], &[(1, 1.0)]), named("a")].concat(), 400, 1, "1 no_metric_name"),
        // `up` and `a` are active by now, so `b` exceeds the limit.
        (FIRST, [named("b"), named("a"), named("up")].concat(), 400, 2, "limit of 2 series"),
        (FIRST, request_v2(3, b""), 400, 0, "content type"),
        // A series that announces 127 bytes and has none, and then a body above the limit of 20 MiB.
        (FIRST, b"\x0a\x7f".to_vec(), 400, 0, "protobuf"),
        (FIRST, vec![0; 21 << 20], 413, 0, "exceeds"),
        ("Content-Type: application/x-protobuf;proto=other", named("a"), 415, 0, "content type"),
        ("Content-Type: application/json", named("a"), 415, 0, "content type"),
        ("Content-Encoding: gzip", named("a"), 415, 0, "snappy"),
        // The content type and the encoding are optional.
        ("User-Agent: none", Vec::new(), 204, 0, ""),
    ] {
        let (found_status, found_written, body) = write(&listener, headers, &request);
        assert_eq!((found_status, found_written), (status, written), "{message}: {body}");
        assert!(body.contains(message), "{message}: {body}");
    }
    stop(&listener).await;
    let expected = json!({"native_histogram": 1, "exemplar": 2, "no_metric_name": 1, "too_many_series": 1,
        "remote_write_unreadable": 5, "remote_write_too_long": 1});
    assert_eq!((rejected_by_reason(&listener), listener.ledger().stored), (expected, 6));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_journal_asks_for_a_retry_and_counts_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let mut config = with_http(&folder.path().join("data"));
    // Requests are refused while less than 256 KiB of the budget is free, so this journal is full from the start.
    config.journal.budget_bytes = 260_000;
    let listener = start(config, &store);
    let (status, written, _) = write(&listener, SECOND, &request_v2(1, &field(V2_HISTOGRAMS, b"")));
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
        service: None,
        target: Target::Fields(regex::Regex::new(pattern).unwrap()),
        action,
    };
    let privacy = vec![rule("user", Action::Drop), rule("instance|__name__", Action::Mask("*".into()))];
    store.down.store(true, Ordering::Relaxed);
    let listener = start(Config { privacy, ..with_http(&data) }, &store);
    let labels = [("__name__", "logins"), ("instance", "hunter2"), ("job", "shop"), ("user", "hunter2")];
    assert_eq!(write(&listener, FIRST, &series(&labels, &[(1, 1.0)])), (204, 1, String::new()));
    // This series differs only in the dropped label, and must stay apart from the first.
    let other = [labels[0], labels[1], labels[2], ("user", "hunter22")];
    assert_eq!(write(&listener, FIRST, &series(&other, &[(2, 900.0)])), (204, 1, String::new()));
    let is_on_disk =
        |text: &[u8]| files_below(&data).iter().any(|(_, bytes)| memchr::memmem::find(bytes, text).is_some());
    assert!(is_on_disk(b"logins") && !is_on_disk(b"hunter2"));
    store.down.store(false, Ordering::Relaxed);
    stop(&listener).await;
    let rows = rows(&store, Table::Samples);
    for row in &rows {
        assert_eq!([&row["name"], &row["instance"]], ["logins", "*"]);
        assert!(row["labels"].as_str().unwrap().starts_with(r#"{"instance":"*","job":"shop","privacy_series":"#));
    }
    assert_ne!(rows[0]["labels"], rows[1]["labels"]);
}
