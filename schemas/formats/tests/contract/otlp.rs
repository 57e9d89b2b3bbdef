//! Tests the decoding of OTLP requests with traces, logs and metrics, in protobuf and in JSON. Valid data must be
//! stored faithfully, invalid data must be refused and counted, and privacy rules must reach every part of a request.
//!
//! `counts.facts` is the number of accepted items.
use crate::any_trace;

use any_trace::{flat, traces};
use arrow::array::RecordBatch;
use metlog_formats::otlp::proto::{put_bytes, put_message};
use metlog_formats::otlp::{self, Signal, json};
use metlog_formats::{AcceptAll, Decoded, Entry, Scratch};
use metlog_model::span::proto::{Resource, ResourceSpans, ScopeSpans, Span, TracesData};
use metlog_model::span::read::Spans;
use metlog_model::table::Table;
use proptest::prelude::*;
use prost::Message;

// OTLP's protobuf field numbers, for the requests that are built by hand.
const REQUEST_RESOURCES: u32 = 1;
const RESOURCE: u32 = 1;
const RESOURCE_SCOPES: u32 = 2;
const SCOPE_ITEMS: u32 = 2;

/// Runs all phases of decoding on a protobuf request, as the listener does.
pub(crate) fn decode(signal: Signal, request: &[u8]) -> Decoded {
    let mut scratch = Scratch::default();
    let mut out = Decoded::default();
    let entry = Entry { index: 0, received_at: 7 };
    scratch.begin();
    metlog_formats::enter(signal.code(), request, entry, &mut scratch, &mut AcceptAll, &mut out);
    metlog_formats::decode(signal.code(), request, entry, &mut scratch, &mut out);
    out.settle(&mut AcceptAll, entry);
    out
}

/// Takes the decoded rows of a table; `None` if there are none.
fn rows(out: &mut Decoded, table: Table) -> Option<RecordBatch> {
    out.rows.batches().unwrap()[table].take()
}

/// Converts the decoded rows of `spans` back to OTLP.
fn stored_traces(out: &mut Decoded) -> TracesData {
    let batch = rows(out, Table::Spans);
    batch.map_or_else(TracesData::default, |batch| metlog_model::span::otlp::traces(Spans::new(&batch).unwrap().iter()))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]
    /// Guarantees: OTLP in and OTLP out are equal, span for span, from protobuf and from JSON.
    #[test]
    fn spans_round_trip_from_protobuf_and_json(data in traces()) {
        let request = data.encode_to_vec();
        let spans = flat(&data).len() as u64;
        prop_assert_eq!(otlp::count(Signal::Traces, &request), Ok(spans));
        let mut out = decode(Signal::Traces, &request);
        prop_assert_eq!((out.counts.facts, &out.counts.rejected), (spans, &vec![]));
        prop_assert_eq!(flat(&stored_traces(&mut out)), flat(&data));
        let text = metlog_model::span::json::traces(&data).to_string();
        let rewritten = json::to_protobuf(Signal::Traces.request(), text.as_bytes()).unwrap();
        let mut out = decode(Signal::Traces, &rewritten);
        let from_json = metlog_model::span::json::traces(&stored_traces(&mut out)).to_string();
        let mut out = decode(Signal::Traces, &request);
        let from_protobuf = metlog_model::span::json::traces(&stored_traces(&mut out)).to_string();
        prop_assert_eq!(from_json, from_protobuf);
    }

    /// Guarantees: each item in a request is counted once, as accepted or refused, whatever is wrong with it.
    #[test]
    fn damage_is_counted_item_by_item(data in traces(), at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let mut request = data.encode_to_vec();
        if !request.is_empty() {
            let at = at.index(request.len());
            request[at] = byte;
        }
        for signal in [Signal::Traces, Signal::Logs] {
            let mut out = decode(signal, &request);
            let refused: u64 = out.counts.rejected.iter().map(|(_, count)| count).sum();
            prop_assert_eq!(out.counts.received, out.counts.facts + refused);
            if let Ok(count) = otlp::count(signal, &request) {
                prop_assert_eq!(out.counts.received, count);
            }
            let table = if signal == Signal::Traces { Table::Spans } else { Table::Messages };
            prop_assert_eq!(rows(&mut out, table).map_or(0, |batch| batch.num_rows()) as u64, out.counts.facts);
        }
    }

    #[test]
    fn arbitrary_bytes_cause_no_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        for signal in [Signal::Traces, Signal::Logs, Signal::Metrics] {
            let _ = otlp::count(signal, &bytes);
            let _ = json::to_protobuf(signal.request(), &bytes);
            decode(signal, &bytes);
            let _ = metlog_formats::describe(signal.code(), &bytes);
        }
    }
}

fn span(trace_id: &[u8], span_id: &[u8], parent_span_id: &[u8]) -> Span {
    Span {
        trace_id: trace_id.to_vec(),
        span_id: span_id.to_vec(),
        parent_span_id: parent_span_id.to_vec(),
        start_time_unix_nano: 1_544_712_660_000_000_000,
        ..Span::default()
    }
}

/// A protobuf request with one resource and one scope.
fn request(spans: Vec<Span>) -> Vec<u8> {
    let scope_spans = vec![ScopeSpans { spans, ..ScopeSpans::default() }];
    let resource = Some(Resource::default());
    TracesData { resource_spans: vec![ResourceSpans { resource, scope_spans, ..ResourceSpans::default() }] }
        .encode_to_vec()
}

#[test]
fn a_bad_id_refuses_only_its_own_span() {
    let trace = [1u8; 16];
    let id = [2u8; 8];
    let in_year_2554 = Span { start_time_unix_nano: u64::MAX, ..span(&trace, &id, b"") };
    let out = decode(
        Signal::Traces,
        &request(vec![
            span(&trace, &id, b""),      // accepted
            span(&trace, &id, &[0; 8]),  // accepted
            span(b"", &id, b""),         // no_trace_id
            span(&[0; 16], &id, b""),    // no_trace_id
            span(&trace[..8], &id, b""), // bad_trace_id
            span(&trace, b"", b""),      // no_span_id
            span(&trace, &[0; 8], b""),  // no_span_id
            span(&trace, &trace, b""),   // bad_span_id
            span(&trace, &id, b"1"),     // bad_parent_span_id
            in_year_2554,                // accepted
        ]),
    );
    assert_eq!((out.counts.received, out.counts.facts), (10, 3), "{:?}", out.counts);
    let rejected =
        [("no_trace_id", 2), ("bad_trace_id", 1), ("no_span_id", 2), ("bad_span_id", 1), ("bad_parent_span_id", 1)];
    assert_eq!(out.counts.rejected, rejected);
}

/// Encodes a `ScopeSpans` from raw protobuf, which may be invalid: any other fields, and then the spans.
fn raw_scope(spans: &[&[u8]], other_fields: &[u8]) -> Vec<u8> {
    let mut bytes = other_fields.to_vec();
    for span in spans {
        put_bytes(SCOPE_ITEMS, span, &mut bytes);
    }
    bytes
}

/// Encodes a request with one resource from raw protobuf, which may be invalid.
fn raw_request(resource: &[u8], scopes: &[Vec<u8>]) -> Vec<u8> {
    let mut request = Vec::new();
    let _ = put_message(REQUEST_RESOURCES, &mut request, |group| {
        put_bytes(RESOURCE, resource, group);
        for scope in scopes {
            put_bytes(RESOURCE_SCOPES, scope, group);
        }
        Ok::<(), ()>(())
    });
    request
}

#[test]
fn malformed_protobuf_refuses_only_the_spans_that_it_belongs_to() {
    let good = span(&[1; 16], &[2; 8], b"").encode_to_vec();
    let good_scope = || raw_scope(&[&good], b"");
    // This span and this scope have the name `\xff`, which is not UTF-8.
    let bad_name = [&good[..], b"\x2a\x01\xff"].concat();
    let scope_with_bad_name = raw_scope(&[&good, &good], b"\x0a\x03\x0a\x01\xff");
    // Each request, with the numbers of accepted and of refused spans.
    let cases = [
        // A span with a bad name and a span that is not protobuf are refused, but not their neighbour.
        (raw_request(b"", &[raw_scope(&[&good, &bad_name, b"\xff"], b"")]), 1, 2),
        // The spans of the bad scope are refused, but not the next scope's.
        (raw_request(b"", &[scope_with_bad_name, good_scope()]), 1, 2),
        // A resource with a truncated attribute: all its spans are refused.
        (raw_request(b"\x0a\x02\x0a\x09", &[good_scope(), good_scope()]), 0, 2),
        // A resource whose count of dropped attributes is a string instead of a number.
        (raw_request(b"\x12\x00", &[good_scope()]), 0, 1),
    ];
    for (bytes, accepted, refused) in cases {
        let out = decode(Signal::Traces, &bytes);
        let rejected = vec![("otlp_malformed", refused)];
        assert_eq!((out.counts.facts, out.counts.rejected), (accepted, rejected), "{bytes:x?}");
        assert_eq!(out.rows.len() as u64, accepted);
    }
}

/// Scenario: a record with every part, a record with a structured body, and an empty record. A message's severity is
/// syslog's number: 3 is error, 4 is warning, and 6 is informational.
#[test]
fn a_log_record_becomes_a_message() {
    let json = br#"{"resourceLogs":[{"resource":{"attributes":[
        {"key":"service.name","value":{"stringValue":"shop"}},{"key":"host.name","value":{"stringValue":"web-1"}},
        {"key":"process.pid","value":{"intValue":"17"}},{"key":"os","value":{"stringValue":"linux"}}]},
        "scopeLogs":[{"scope":{"name":"app.cart","version":"2","attributes":[{"key":"k","value":{"boolValue":true}}]},
        "logRecords":[
        {"timeUnixNano":"1544712660300000123","severityNumber":17,"severityText":"Error",
         "body":{"stringValue":"no stock"},"attributes":[{"key":"item","value":{"intValue":"7"}}],
         "traceId":"5b8efff798038103d269b633813fc60c","spanId":"eee19b7ec3c1b174",
         "flags":1,"eventName":"cart.failed"},
        {"observedTimeUnixNano":"1544712661000000000","severityText":"warn",
         "body":{"kvlistValue":{"values":[{"key":"a","value":
          {"arrayValue":{"values":[{"intValue":1},{"doubleValue":0.5}]}}}]}},
         "attributes":[{"key":"event.name","value":{"stringValue":"e"}}]},
        {}]}]}]}"#;
    let request = json::to_protobuf(Signal::Logs.request(), json).unwrap();
    assert_eq!(otlp::count(Signal::Logs, &request), Ok(3));
    let messages = metlog_formats::describe(Signal::Logs.code(), &request).unwrap();
    let expected = serde_json::json!({
        "timestamp": 1_544_712_660_300_000_i64, "type": "cart.failed", "logger": "shop", "severity": 3,
        "hostname": "web-1", "pid": 17, "tokens": [], "payload": "no stock", "env_version": "",
        "fields": {
            "item": "7", "trace_id": "5b8efff798038103d269b633813fc60c", "span_id": "eee19b7ec3c1b174",
            "trace_flags": "1", "severity_text": "Error", "resource.os": "linux",
            "scope.name": "app.cart", "scope.version": "2", "scope.k": "true"
        },
    });
    assert_eq!(messages[0], expected);
    assert_eq!(messages[1]["payload"], r#"{"a":[1,0.5]}"#);
    assert_eq!((&messages[1]["type"], &messages[1]["severity"]), (&"e".into(), &4.into()));
    assert_eq!(
        (&messages[2]["type"], &messages[2]["severity"], &messages[2]["timestamp"]),
        (&"log".into(), &6.into(), &serde_json::Value::Null)
    );
    let mut out = decode(Signal::Logs, &request);
    assert_eq!((out.counts.received, out.counts.facts), (3, 3));
    assert_eq!(rows(&mut out, Table::Messages).unwrap().num_rows(), 3);
}

/// The sketch, which approximates a histogram's quantiles, in a row of `metrics`.
fn sketch_at(batch: &RecordBatch, row: usize) -> sketches_ddsketch::DDSketch {
    let column = batch.column_by_name("sketch").unwrap();
    let bytes = arrow::array::AsArray::as_binary::<i32>(column.as_ref()).value(row).to_vec();
    sketches_ddsketch::DDSketch::from_java_bytes(&bytes).unwrap()
}

#[track_caller]
fn assert_within_2_percent(found: Option<f64>, expected: f64) {
    assert!((found.unwrap() / expected - 1.0).abs() < 0.02, "{found:?}");
}

/// Scenario: nine data points of every kind. Two are invalid: the sum without a temporality (1 is delta, and 2 is
/// cumulative), and the second point of `took`, whose count is not the sum of its buckets.
#[test]
fn data_points_become_rows_of_metrics() {
    let json = br#"{"resourceMetrics":[{"resource":{"attributes":[
        {"key":"service.name","value":{"stringValue":"shop"}},
        {"key":"host.name","value":{"stringValue":"web-1"}}]},"scopeMetrics":[{"scope":{"name":"lib"},"metrics":[
        {"name":"level","unit":"By","gauge":{"dataPoints":[{"timeUnixNano":"1544712660000000000","asInt":"7",
          "attributes":[{"key":"k","value":{"intValue":1}},{"key":"unit","value":{"stringValue":"own"}}]},
          {"timeUnixNano":"1544712660000000000","flags":1}]}},
        {"name":"grew","sum":{"aggregationTemporality":1,"isMonotonic":true,"dataPoints":[
          {"startTimeUnixNano":"1544712650000000000","timeUnixNano":"1544712660000000000","asDouble":2.5}]}},
        {"name":"up_down","sum":{"aggregationTemporality":2,"dataPoints":[
          {"timeUnixNano":"1544712660000000000","asInt":"-3"}]}},
        {"name":"no_temporality","sum":{"dataPoints":[{"timeUnixNano":"1544712660000000000","asInt":"1"}]}},
        {"name":"took","histogram":{"aggregationTemporality":"AGGREGATION_TEMPORALITY_DELTA","dataPoints":[
          {"startTimeUnixNano":"1544712650000000000","timeUnixNano":"1544712660000000000","count":"4",
           "sum":21,"min":1,"max":12,"bucketCounts":["1","2","1"],"explicitBounds":[2,10]},
          {"timeUnixNano":"1544712660000000000","count":"5","bucketCounts":["1","2","1"],"explicitBounds":[2,10]}]}},
        {"name":"spread","exponentialHistogram":{"aggregationTemporality":1,"dataPoints":[
          {"timeUnixNano":"1544712660000000000",
          "count":"6","sum":3,"scale":0,"zeroCount":"1","positive":{"offset":-1,"bucketCounts":["1","2"]},
          "negative":{"offset":3,"bucketCounts":["2"]}}]}},
        {"name":"quantiles","summary":{"dataPoints":[{"timeUnixNano":"1544712660000000000","count":"2","sum":3}]}},
        {"name":"nothing"}]}]}]}"#;
    let request = json::to_protobuf(Signal::Metrics.request(), json).unwrap();
    assert_eq!(otlp::count(Signal::Metrics, &request), Ok(9));
    let mut out = decode(Signal::Metrics, &request);
    assert_eq!((out.counts.received, out.counts.facts), (9, 7));
    assert_eq!(out.counts.rejected, [("otlp_no_temporality", 1), ("otlp_bad_histogram", 1)]);
    let batch = rows(&mut out, Table::Metrics).unwrap();
    let mut writer = arrow::json::ArrayWriter::new(Vec::new());
    writer.write(&batch).unwrap();
    writer.finish().unwrap();
    let found: Vec<serde_json::Value> = serde_json::from_slice(&writer.into_inner()).unwrap();
    let named = |name: &str| found.iter().find(|row| row["name"] == name).unwrap();
    let level = named("level");
    let tags =
        serde_json::json!({"k": "1", "unit": "own", "unit#2": "By", "service.name": "shop", "otel.scope.name": "lib"});
    assert_eq!((&level["kind"], &level["value"], &level["tags"]), (&"gauge".into(), &7.0.into(), &tags));
    assert_eq!((&level["hostname"], &level["timestamp"]), (&"web-1".into(), &"2018-12-13T14:51:00Z".into()));
    let grew = named("grew");
    assert_eq!((&grew["kind"], &grew["count"], &grew["sum"]), (&"counter".into(), &2.5.into(), &2.5.into()));
    assert_eq!((&grew["window_seconds"], &grew["window_start"]), (&10.0.into(), &"2018-12-13T14:50:50Z".into()));
    assert_eq!((&named("up_down")["kind"], &named("up_down")["value"]), (&"gauge".into(), &(-3.0).into()));
    let took = named("took");
    assert_eq!((&took["kind"], &took["count"], &took["samples"]), (&"timer".into(), &4.0.into(), &4.into()));
    assert_eq!((&took["sum"], &took["min"], &took["max"]), (&21.0.into(), &1.0.into(), &12.0.into()));
    assert_eq!(named("quantiles")["sum"], 3.0);
    let sketch = |name: &str| sketch_at(&batch, found.iter().position(|row| row["name"] == name).unwrap());
    let took = sketch("took");
    let spread = sketch("spread");
    assert_eq!((took.count(), spread.count()), (4, 6));
    // In a sketch, a bucket's values lie at the bucket's midpoint. The median of `took` is in the bucket from 2 to 10.
    assert_within_2_percent(took.quantile(0.5).unwrap(), 6.0);
    // At scale 0, the exponential bucket `i` has the midpoint 2^(i + 0.5). The outermost buckets of `spread` are the
    // negative bucket 3 and the positive bucket 0.
    assert_within_2_percent(spread.quantile(0.0).unwrap(), -(2_f64.powf(3.5)));
    assert_within_2_percent(spread.quantile(1.0).unwrap(), 2_f64.powf(0.5));
}

/// Privacy rules that mask the key `secret`, remove the key `drop`, replace `hunter2` in free-form text, and refuse
/// every message whose logger or type is `gone`. For a span, the logger is the service and the type is the name.
struct Rules;

fn mask_secrets(pairs: &mut [(String, String)]) {
    for (key, value) in pairs {
        if key.as_str() == "secret" {
            *value = "***".into();
        }
    }
}

impl metlog_formats::Redactor for Rules {
    fn message(&self, message: &mut metlog_model::wire::Message) -> Result<(), &'static str> {
        if message.logger == "gone" || message.r#type == "gone" {
            return Err(metlog_formats::DROPPED);
        }
        message.payload = message.payload.replace("hunter2", "***");
        message.fields.iter_mut().for_each(|(_, value)| *value = value.replace("hunter2", "***"));
        message.fields.retain(|(key, _)| key != "drop");
        mask_secrets(&mut message.fields);
        Ok(())
    }
    fn tags(&self, _: metlog_formats::SeriesInfo<'_>, tags: &mut Vec<(String, String)>) {
        mask_secrets(tags);
    }
}

/// A JSON list of attributes that has the password `hunter2` under the key `secret`, inside a text, and inside a list.
const ATTRIBUTES: &str = r#"[
    {"key":"secret","value":{"stringValue":"hunter2"}},{"key":"drop","value":{"intValue":"7331"}},
    {"key":"kept","value":{"intValue":"5"}},{"key":"text","value":{"stringValue":"is hunter2"}},
    {"key":"list","value":{"arrayValue":{"values":[{"stringValue":"hunter2"}]}}}]"#;

/// A span in JSON, with the password in its attributes, status, event and link.
fn span_with_password(name: &str) -> String {
    let ids = r#""traceId":"5b8efff798038103d269b633813fc60c","spanId":"eee19b7ec3c1b174""#;
    format!(
        r#"{{{ids},"name":"{name}","startTimeUnixNano":"5000","attributes":{ATTRIBUTES},
        "status":{{"message":"hunter2","code":2}},"events":[{{"name":"hunter2","attributes":{ATTRIBUTES}}}],
        "links":[{{{ids},"attributes":{ATTRIBUTES}}}]}}"#
    )
}

/// A `ResourceSpans` in JSON, with the password in the attributes of the resource and of its scope.
fn resource_with_password(service: &str, spans: &str) -> String {
    // The service's name comes first in the resource's list, and `ATTRIBUTES` continues and closes the list.
    let rest_of_list = ATTRIBUTES.strip_prefix('[').unwrap();
    format!(
        r#"{{"resource":{{"attributes":[{{"key":"service.name","value":{{"stringValue":"{service}"}}}},{rest_of_list}}},
        "scopeSpans":[{{"scope":{{"attributes":{ATTRIBUTES}}},"spans":[{spans}]}}]}}"#
    )
}

fn contains_password(bytes: &[u8]) -> bool {
    bytes.windows(b"hunter2".len()).any(|window| window == b"hunter2")
}

#[test]
fn privacy_rules_apply_to_every_attribute_and_name() {
    let spans = ["see hunter2", "gone", "again"].map(span_with_password).join(",");
    let resources = [resource_with_password("shop", &spans), resource_with_password("gone", &spans)].join(",");
    let json = format!(r#"{{"resourceSpans":[{resources}]}}"#);
    let request = json::to_protobuf(Signal::Traces.request(), json.as_bytes()).unwrap();
    assert!(contains_password(&request));
    let redacted = metlog_formats::redact(Signal::Traces.code(), &request, &Rules);
    // The rules refuse the span named `gone`, and all three spans of the service `gone`.
    assert_eq!(redacted.rejected, [("privacy", 1), ("privacy", 3)]);
    let datagram = redacted.datagram.unwrap();
    assert!(!contains_password(&datagram));
    let mut out = decode(Signal::Traces, &datagram);
    assert_eq!((out.counts.facts, &out.counts.rejected), (2, &vec![]));
    let stored = stored_traces(&mut out);
    let first = &stored.resource_spans[0].scope_spans[0].spans[0];
    assert_eq!(first.name, "see ***");
    let keys: Vec<_> = first.attributes.iter().map(|pair| pair.key.as_str()).collect();
    assert_eq!(keys, ["secret", "kept", "text", "list"]);
    // Values that no rule covers keep their type.
    let kept = first.attributes[1].value.clone().unwrap().value;
    assert_eq!(kept, Some(metlog_model::span::proto::any_value::Value::IntValue(5)));

    // The rules apply to log records too.
    let record = format!(r#"{{"timeUnixNano":"5000","body":{{"stringValue":"hunter2!"}},"attributes":{ATTRIBUTES}}}"#);
    let logs = format!(r#"{{"resourceLogs":[{{"scopeLogs":[{{"logRecords":[{record}]}}]}}]}}"#);
    let request = json::to_protobuf(Signal::Logs.request(), logs.as_bytes()).unwrap();
    let datagram = metlog_formats::redact(Signal::Logs.code(), &request, &Rules).datagram.unwrap();
    let messages = metlog_formats::describe(Signal::Logs.code(), &datagram).unwrap();
    assert_eq!((&messages[0]["payload"], &messages[0]["fields"]["secret"]), (&"***!".into(), &"***".into()));
    assert!(!contains_password(&datagram));

    // An unreadable request might hold a secret, and so is refused: one is not protobuf, and one has a truncated span.
    for unreadable in [&b"\xff"[..], b"\x0a\x04\x12\x02\x12\x09"] {
        let redacted = metlog_formats::redact(Signal::Traces.code(), unreadable, &Rules);
        assert!(redacted.datagram.is_none() && redacted.rejected.len() == 1, "{redacted:?}");
    }
}
