//! Tests Loki's push request in JSON and in protobuf: both encodings give the same messages, and invalid or damaged
//! input is refused or counted.
//!
//! An invalid entry is rejected alone, while an unreadable request is *refused* as a whole. The structs below are
//! Loki's protobuf messages, so that prost can serve as an independent encoder and decoder.
use super::*;
use crate::testing::{DecodedRequest, NOW, damaged, decode, fields};
use proptest::prelude::*;
use prost::Message;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Message)]
struct Request {
    #[prost(message, repeated, tag = "1")]
    streams: Vec<Stream>,
}

#[derive(Clone, PartialEq, Message)]
struct Stream {
    #[prost(string, tag = "1")]
    labels: String,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<Entry>,
    #[prost(uint64, tag = "3")]
    hash: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Entry {
    #[prost(message, optional, tag = "1")]
    time: Option<Timestamp>,
    #[prost(string, tag = "2")]
    line: String,
    /// A map has the encoding of a list of names and values.
    #[prost(btree_map = "string, string", tag = "3")]
    metadata: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Message)]
struct Timestamp {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int32, tag = "2")]
    nanos: i32,
}

/// An entry without metadata, whose time is in ns since 1970 UTC.
fn entry(nanoseconds: i64, line: &str) -> Entry {
    let time = Timestamp { seconds: nanoseconds / 1_000_000_000, nanos: (nanoseconds % 1_000_000_000) as i32 };
    Entry { time: Some(time), line: line.to_owned(), metadata: BTreeMap::new() }
}

/// Encodes a request with one stream. The stream's `hash` is a field that the decoder must skip.
fn protobuf_request(labels: &str, entries: Vec<Entry>) -> Vec<u8> {
    Request { streams: vec![Stream { labels: labels.to_owned(), entries, hash: 7 }] }.encode_to_vec()
}

fn decode_json(body: impl AsRef<[u8]>) -> Result<DecodedRequest<()>, Error> {
    decode(|batch| read_json(body.as_ref(), batch))
}

fn decode_protobuf(body: &[u8]) -> Result<DecodedRequest<()>, Error> {
    decode(|batch| read_protobuf(body, batch))
}

#[test]
fn reads_json_as_senders_write_it() {
    // The body has a byte order mark, values before their labels, a time that is a number, invalid UTF-8, half a
    // surrogate pair, metadata that is not text, labels without a value, a stream without entries, and an unknown key.
    let body = b"\xef\xbb\xbf{\"streams\": [{\"values\": \
        [[1741064767000005999, \"a\xff\\ud83d\", {\"n\": 1.50, \"o\": {}}]],\n        \
        \"stream\": {\"job\": \"cart\", \"gone\": null, \"empty\": \"\"}}, \
        {\"stream\": {}, \"values\": null}], \"x\": 1}";
    let [message] = &decode_json(body).unwrap().messages[..] else { panic!("expected exactly one message") };
    assert_eq!((message.timestamp, &*message.logger, &*message.payload), (NOW + 5, "cart", "a\u{fffd}\u{fffd}"));
    assert_eq!(fields(message), [("n", "1.50"), ("o", "{}")]);
}

#[test]
fn refuses_json_of_another_shape() {
    for (body, cause) in [
        ("", "EOF"),
        ("{}", "no `streams`"),
        (r#"{"streams": [{"labels": "{}", "entries": []}]}"#, "no `values`"),
        (r#"{"streams": [{"values": [["1"]]}]}"#, "an entry must be"),
        (r#"{"streams": [{"values": [["1", "a", {}, 1]]}]}"#, "an entry must be"),
        (r#"{"streams": []} {"streams": []}"#, "trailing characters"),
    ] {
        let error = decode_json(body).unwrap_err().to_string();
        assert!(error.contains(cause), "{body}: {error}");
    }
}

#[test]
fn invalid_entries_are_rejected_and_the_others_accepted() {
    let many: BTreeMap<_, _> = (0..=LABELS_MAX).map(|n| (n.to_string(), "v")).collect();
    let values =
        json!([["1741064767000000000", "good"], ["-1", "a"], ["soon", "b"], ["1741064767000000000", "c", many]]);
    let outcome = decode_json(json!({"streams": [{"stream": {}, "values": values}]}).to_string()).unwrap();
    assert_eq!((outcome.messages.len(), outcome.rejected), (1, vec![(BAD_TIMESTAMP, 2), (BAD_LABELS, 1)]));

    let too_many = format!("{{{}}}", "a=\"b\",".repeat(LABELS_MAX + 1));
    let streams = [
        protobuf_request("{job=cart}", vec![entry(NOW * 1_000, "a")]),
        protobuf_request(&too_many, vec![entry(NOW * 1_000, "b")]),
        protobuf_request("", vec![entry(-1, "c"), Entry { time: None, ..entry(0, "good") }]),
    ];
    // Concatenated protobuf requests are one request with all their streams.
    let outcome = decode_protobuf(&streams.concat()).unwrap();
    assert_eq!(outcome.rejected, [(BAD_LABELS, 2), (BAD_TIMESTAMP, 1)]);
    // An entry without a time gets `NOW`, plus 1 µs per earlier entry.
    assert_eq!((outcome.messages[0].timestamp, &*outcome.messages[0].payload), (NOW + 3, "good"));
}

/// The timestamp that a request's only entry was given, or `None` if the entry was rejected for its time.
fn accepted_time(outcome: Result<DecodedRequest<()>, Error>) -> Option<i64> {
    let DecodedRequest { messages, rejected, .. } = outcome.unwrap();
    assert_eq!(rejected == [(BAD_TIMESTAMP, 1)], messages.is_empty());
    messages.first().map(|message| message.timestamp)
}

#[test]
fn time_in_another_unit_is_converted_or_rejected() {
    let in_json = |time: Value| accepted_time(decode_json(json!({"streams": [{"values": [[time, "a"]]}]}).to_string()));
    let in_protobuf = |entry: Entry| accepted_time(decode_protobuf(&protobuf_request("", vec![entry])));
    for (number, expected) in [
        // Seconds, milliseconds, microseconds and nanoseconds.
        (1_741_064_767, Some(NOW)),
        (1_741_064_767_123, Some(NOW + 123_000)),
        (1_741_064_767_123_456, Some(NOW + 123_456)),
        (1_741_064_767_123_456_789, Some(NOW + 123_456)),
        // Numbers that are not a plausible time in any unit.
        (0, None),
        (86_400, None),
        (17_410_647_671, None),
        (17_410_647_671_234_567, None),
        (-1_741_064_767, None),
    ] {
        let as_seconds = Entry { time: Some(Timestamp { seconds: number, nanos: 0 }), ..entry(0, "a") };
        let found = [in_json(json!(number)), in_json(json!(number.to_string())), in_protobuf(entry(number, "a"))];
        assert_eq!(found, [expected; 3], "{number}");
        assert_eq!(in_protobuf(as_seconds), expected, "{number}");
    }
    assert_eq!(in_json(json!("1741064767.25")), Some(NOW + 250_000));
}

#[test]
fn reads_the_escapes_of_labels() {
    let labels = r#" { a = "\"b\", c=\\d\n", "e.f"="\xc3\xa9\u00e9\U0001F600\101", g="C:\logs "x" y", } "#;
    let outcome = decode_protobuf(&protobuf_request(labels, vec![entry(NOW * 1_000, "a")])).unwrap();
    assert_eq!(fields(&outcome.messages[0]), [("a", "\"b\", c=\\d\n"), ("e.f", "éé😀A"), ("g", r#"C:\logs "x" y"#)]);
}

/// A stream's labels count once for each entry, so 65 entries with a label of 1 MiB exceed the limit of 64 MiB.
#[test]
fn labels_count_towards_the_size_limit_for_each_entry() {
    let body = protobuf_request(&format!("{{path=\"{}\"}}", "x".repeat(1 << 20)), vec![entry(NOW * 1_000, ""); 65]);
    assert_eq!(decode_protobuf(&body), Err(Error::TooLarge));
    // In memory, the entries share one copy of the label.
    let read_within = |bytes_max: usize| read_protobuf(&body, &mut Batch::new(NOW, &mut |bytes| bytes < bytes_max));
    assert_eq!(read_within(1 << 20), Err(Error::Busy));
    assert_eq!(read_within(2 << 20), Err(Error::TooLarge));
}

/// Up to three labels. The names and values include some that have a special meaning, such as `level` and `warn`.
fn labels() -> impl Strategy<Value = BTreeMap<String, String>> {
    prop::collection::btree_map("job|level|host|pid|[a-c]", "warn|7|(?s:.{0,6})", 0..4)
}

fn sample_json() -> Vec<u8> {
    let line = r#"{"level":"error","time":"2025-03-04 07:06:07","log":"é"}"#;
    let values = json!([["1741064767000000000", line, {"user": "u1"}], ["1741064767000000001", "WARN: a"]]);
    json!({"streams": [{"stream": {"job": "cart"}, "values": values}]}).to_string().into_bytes()
}

fn sample_protobuf() -> Vec<u8> {
    let metadata = [("user".to_owned(), "u1".to_owned())].into();
    let entries = vec![Entry { metadata, ..entry(NOW * 1_000, r#"{"log":"é"}"#) }, entry(NOW * 1_000 + 5, "WARN: a")];
    protobuf_request(r#"{job="cart", "é"="\"\xc3\u00e9\101"}"#, entries)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn both_encodings_give_the_same_messages(
        labels in labels(),
        entries in prop::collection::vec((10_i64.pow(17)..i64::MAX, "(?s:.{0,20})", labels()), 0..4),
    ) {
        let values = entries.iter().map(|(time, line, metadata)| json!([time.to_string(), line, metadata]));
        let values = Vec::from_iter(values);
        let json = decode_json(json!({"streams": [{"stream": labels, "values": values}]}).to_string()).unwrap();
        let times = Vec::from_iter(json.messages.iter().map(|message| message.timestamp));
        prop_assert_eq!(times, Vec::from_iter(entries.iter().map(|(time, ..)| time / 1_000)));

        // In protobuf, a label's value is a string in Go's syntax, which has every escape that `json!` writes.
        let selector = Vec::from_iter(labels.iter().map(|(name, value)| format!("{name}={}", json!(value)))).join(", ");
        let entries = entries.into_iter().map(|(time, line, metadata)| Entry { metadata, ..entry(time, &line) });
        let request = protobuf_request(&format!("{{{selector}}}"), entries.collect());
        prop_assert_eq!(decode_protobuf(&request).unwrap(), json);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn damaged_json_is_refused_or_all_its_entries_are_counted(body in damaged(sample_json())) {
        let reference = serde_json::from_str::<Value>(&String::from_utf8_lossy(&body));
        if let (Ok(outcome), Ok(reference)) = (decode_json(&body), reference) {
            let streams = reference["streams"].as_array().into_iter().flatten();
            let entries: usize = streams.map(|stream| stream["values"].as_array().map_or(0, Vec::len)).sum();
            let rejected: u64 = outcome.rejected.iter().map(|(_, count)| count).sum();
            prop_assert_eq!(outcome.messages.len() + rejected as usize, entries);
        }
    }

    #[test]
    fn damaged_protobuf_is_refused_or_all_its_entries_are_counted(body in damaged(sample_protobuf())) {
        if let (Ok(outcome), Ok(reference)) = (decode_protobuf(&body), Request::decode(&body[..])) {
            let entries: usize = reference.streams.iter().map(|stream| stream.entries.len()).sum();
            let rejected: u64 = outcome.rejected.iter().map(|(_, count)| count).sum();
            prop_assert_eq!(outcome.messages.len() + rejected as usize, entries);
        }
    }
}
