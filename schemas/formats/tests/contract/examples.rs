//! Checks the decoders against the files in `schemas/examples`. Clients in other languages read the same files.
//!
//! A file's name says what is expected:
//!
//! - `<format>.<case>.pass.<ext>` must decode to the contents of the `.json` file next to it. For Metlog JSON, whose
//!   input already ends in `.json`, the expected contents are in `.message.json`.
//! - `<format>.<reason>[-<detail>].fail.<ext>` must be refused for that reason: every line, the whole datagram, or
//!   every message in the datagram.
//!
//! In the expected JSON of statsd, a gauge with a signed value has the key `delta`. If the gauge's line has sections
//! that only DogStatsD knows, the key `dogstatsd` is added; by default, such a value sets the gauge.
use metlog_formats::metlog_json::{Decoder, objects};
use metlog_formats::statsd::{self, Annotation, Lines, MetricKind, Reason, Sample, Value};
use metlog_formats::wire::{describe_ping, describe_probe, describe_span};
use metlog_formats::{Decoded, Entry, Scratch, oslo_metrics};
use metlog_model::rows::{MessageRows, Row};
use metlog_model::wire::v1::{Datagram, Frame, Refusal};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::path::PathBuf;

fn folder() -> PathBuf {
    PathBuf::from("../examples")
}

fn read(name: &str) -> Vec<u8> {
    std::fs::read(folder().join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn read_json(name: &str) -> Json {
    serde_json::from_slice(&read(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// The files named `<prefix><case><suffix>`, as a map from the case to the file's name.
fn cases(prefix: &str, suffix: &str) -> BTreeMap<String, String> {
    let names = std::fs::read_dir(folder()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let case = |name: &str| Some(name.strip_prefix(prefix)?.strip_suffix(suffix)?.to_owned());
    let cases: BTreeMap<_, _> = names.filter_map(|name| Some((case(&name)?, name))).collect();
    assert!(cases.len() > 2, "{prefix}*{suffix}: only {}", cases.len());
    cases
}

/// The reason for refusal in a failing case, which is named `<reason>[-<detail>]`.
fn reason_of(case: &str) -> &str {
    case.split('-').next().unwrap()
}

fn unhex(text: &[u8]) -> Vec<u8> {
    let text = std::str::from_utf8(text).unwrap();
    text.split_whitespace().map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect()
}

/// A row in the examples' JSON form. The timestamp is null if the input had none.
fn describe_row(row: &Row<'_>) -> Json {
    let message = row.to_message(0);
    json!({
        "timestamp": row.timestamp, "type": message.r#type, "logger": message.logger,
        "severity": message.severity.number(), "hostname": message.hostname, "pid": message.pid,
        "tokens": message.tokens, "payload": message.payload, "fields": message.fields,
        "env_version": message.env_version,
    })
}

/// A frame of a wire datagram, or the frame's refusal, in the examples' JSON form.
fn describe_frame(frame: Result<Frame<'_>, Refusal>) -> Json {
    match frame {
        Ok(Frame::Message(view)) => {
            let message = view.to_message();
            json!({
                "timestamp": message.timestamp, "type": message.r#type, "logger": message.logger,
                "severity": message.severity.number(), "hostname": message.hostname, "pid": message.pid,
                "tokens": message.tokens, "payload": message.payload, "fields": message.fields,
                "env_version": message.env_version,
            })
        }
        Ok(Frame::Span(view)) => json!({"span": describe_span(&view)}),
        Ok(Frame::Ping(ping)) => json!({"ping": describe_ping(&ping)}),
        Ok(Frame::Probe(probe)) => json!({"probe": describe_probe(&probe)}),
        Err(refusal) => json!({"refused": refusal.reason()}),
    }
}

/// Guarantees: no example goes untested because of a mistake in its name.
#[test]
fn every_file_name_has_a_known_format_and_outcome() {
    for entry in std::fs::read_dir(folder()).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        // Client examples are read by the clients' tests.
        if name.starts_with("client.") || name.starts_with("propagation.") {
            continue;
        }
        let has_format =
            ["wire.v1.", "metlog_json.", "statsd.", "oslo_metrics."].iter().any(|format| name.starts_with(format));
        let has_outcome = [".pass.", ".fail.", ".message.json"].iter().any(|outcome| name.contains(outcome));
        assert!(has_format && has_outcome, "{name}");
    }
}

/// The passing cases are covered by the format's own tests.
#[test]
fn bad_oslo_metrics_examples_are_refused() {
    for (case, name) in cases("oslo_metrics.", ".fail.json") {
        let mut scratch = Scratch::default();
        let mut out = Decoded::default();
        metlog_formats::decode(
            oslo_metrics::CODE,
            &read(&name),
            Entry { index: 0, received_at: 0 },
            &mut scratch,
            &mut out,
        );
        assert!(out.samples.is_empty());
        assert_eq!(out.counts.rejected, [(reason_of(&case), 1)], "{name}");
    }
}

#[test]
fn good_wire_examples_are_decoded() {
    for (case, name) in cases("wire.v1.", ".pass.hex") {
        let expected = read_json(&format!("wire.v1.{case}.pass.json"));
        let bytes = unhex(&read(&name));
        let datagram = Datagram::decode(&bytes).unwrap_or_else(|refusal| panic!("{name}: {refusal:?}"));
        let header = datagram.header;
        let found_header = json!({
            "sender": header.sender, "sequence": header.sequence, "opened_at": header.opened_at,
            "dropped": header.dropped, "pid": header.pid, "hostname": header.hostname, "logger": header.logger,
            "key_id": header.key_id,
        });
        let found: Vec<Json> = datagram.frames().map(describe_frame).collect();
        let found_heartbeat = datagram
            .heartbeat
            .map(|heartbeat| json!({"sender": heartbeat.sender, "next": heartbeat.next, "dropped": heartbeat.dropped}));
        assert_eq!(found_header, expected["header"], "{name}");
        assert_eq!(found_heartbeat.unwrap_or_default(), expected["heartbeat"], "{name}");
        let report = datagram
            .report
            .map(|report| json!({"first_sent_at": report.first_sent_at, "drops": report.drops.counts()}));
        assert_eq!(report.unwrap_or_default(), expected["report"], "{name}");
        assert_eq!(Json::Array(found), expected["messages"], "{name}");
        if let Some(secret) = expected["secret"].as_str() {
            assert_eq!(datagram.verify(secret.as_bytes()), Ok(()), "{name}");
        }
    }
}

/// A signed example is verified with the key `secret`, and must fail that verification.
#[test]
fn bad_wire_examples_are_refused() {
    for (case, name) in cases("wire.v1.", ".fail.hex") {
        let bytes = unhex(&read(&name));
        let reasons: Vec<&str> = match Datagram::decode(&bytes) {
            Err(refusal) => vec![refusal.reason()],
            Ok(datagram) if datagram.header.key_id.is_some() => {
                datagram.verify(b"secret").err().map(|refusal| refusal.reason()).into_iter().collect()
            }
            Ok(datagram) => datagram.frames().map(|frame| frame.err().map_or("accepted", Refusal::reason)).collect(),
        };
        assert!(!reasons.is_empty(), "{name} was not refused");
        assert!(reasons.iter().all(|reason| *reason == reason_of(&case)), "{name}: {reasons:?}");
    }
}

#[test]
fn good_metlog_json_examples_are_decoded() {
    let mut decoder = Decoder::default();
    for (case, name) in cases("metlog_json.", ".pass.json") {
        let text = read(&name);
        let found: Vec<&[u8]> = objects(&text).collect();
        assert_eq!(found.len(), 1, "{name}");
        let mut rows = MessageRows::default();
        let row = decoder.decode(found[0], &mut rows).unwrap_or_else(|refusal| panic!("{name}: {refusal:?}"));
        assert_eq!(describe_row(&row), read_json(&format!("metlog_json.{case}.message.json")), "{name}");
    }
}

#[test]
fn bad_metlog_json_examples_are_refused() {
    let mut decoder = Decoder::default();
    for (case, name) in cases("metlog_json.", ".fail.json") {
        let mut rows = MessageRows::default();
        let refusal = decoder.decode(&read(&name), &mut rows).map(|_| ()).expect_err(&name);
        assert_eq!(refusal.reason(), reason_of(&case), "{name}");
    }
}

/// Collects the output of the statsd parser, in the examples' JSON form.
#[derive(Default)]
struct Parsed {
    samples: Vec<Json>,
    /// DogStatsD's events and service checks.
    messages: Vec<Json>,
    /// The reasons for which lines or samples were refused.
    reasons: Vec<&'static str>,
}

impl Lines for Parsed {
    fn sample(&mut self, sample: Sample<'_>) {
        let (name, tags) = match statsd::canonical(sample.name, sample.tags) {
            Ok(identity) => identity,
            Err(reason) => return self.reasons.push(reason.reason()),
        };
        let kind = match sample.kind {
            MetricKind::Counter => "counter",
            MetricKind::Gauge => "gauge",
            MetricKind::Timer => "timer",
            MetricKind::Set => "set",
        };
        let mut found = json!({"kind": kind, "name": name, "tags": tags, "rate": sample.rate});
        match sample.value {
            Value::Number(number) => found["number"] = json!(number),
            Value::Delta(number) | Value::Negative(number) => {
                found["delta"] = json!(number);
                if sample.is_dogstatsd {
                    found["dogstatsd"] = json!(true);
                }
            }
            Value::Member(member) => found["member"] = json!(std::str::from_utf8(member).unwrap()),
        }
        self.samples.push(found);
    }
    fn message(&mut self, annotation: &Annotation<'_>) {
        let mut rows = MessageRows::default();
        let mut row = rows.begin();
        annotation.write(&mut row);
        self.messages.push(describe_row(&row));
    }
    fn bad(&mut self, _: &[u8], reason: Reason) {
        self.reasons.push(reason.reason());
    }
}

/// All numbers as floating point, since 1 and 1.0 are the same sample.
fn with_floats(json: &Json) -> Json {
    match json {
        Json::Number(number) => json!(number.as_f64()),
        Json::Array(items) => items.iter().map(with_floats).collect(),
        Json::Object(members) => members.iter().map(|(key, value)| (key.clone(), with_floats(value))).collect(),
        other => other.clone(),
    }
}

#[test]
fn good_statsd_examples_are_decoded() {
    for (case, name) in cases("statsd.", ".pass.txt") {
        let expected = read_json(&format!("statsd.{case}.pass.json"));
        let mut parsed = Parsed::default();
        statsd::parse(&read(&name), &mut parsed);
        assert_eq!(parsed.reasons, [""; 0], "{name}");
        assert_eq!(with_floats(&Json::Array(parsed.samples)), with_floats(&expected["samples"]), "{name}");
        assert_eq!(Json::Array(parsed.messages), expected["messages"], "{name}");
    }
}

#[test]
fn bad_statsd_examples_are_refused() {
    for (case, name) in cases("statsd.", ".fail.txt") {
        let text = read(&name);
        let mut parsed = Parsed::default();
        statsd::parse(&text, &mut parsed);
        assert!(parsed.samples.is_empty() && parsed.messages.is_empty(), "{name}: {:?}", parsed.samples);
        assert!(parsed.reasons.len() >= text.split(|byte| *byte == b'\n').count(), "{name}: {:?}", parsed.reasons);
        assert!(parsed.reasons.iter().all(|reason| *reason == reason_of(&case)), "{name}: {:?}", parsed.reasons);
    }
}
