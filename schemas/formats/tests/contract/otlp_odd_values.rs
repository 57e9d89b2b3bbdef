//! Tests unusual and invalid values in the JSON requests of OTLP and Zipkin. An unusual value, such as half a surrogate
//! pair or an integer beyond 64 bits, must be kept. An invalid value must reject only the items that it belongs to, and
//! the rejected items must be counted.

use metlog_formats::otlp::{Signal, json};
use metlog_formats::{AcceptAll, Decoded, Entry, Redactor, Scratch, zipkin};
use metlog_model::wire::Message;

const SIGNALS: [Signal; 3] = [Signal::Traces, Signal::Logs, Signal::Metrics];

/// Privacy rules that change nothing.
pub(crate) struct Permissive;

impl Redactor for Permissive {
    fn message(&self, _: &mut Message) -> Result<(), &'static str> {
        Ok(())
    }
    fn tags(&self, _: metlog_formats::SeriesInfo<'_>, _: &mut Vec<(String, String)>) {}
}

/// The numbers of a request's accepted and rejected items.
#[derive(Debug, PartialEq)]
struct Outcome {
    accepted: u64,
    rejected: u64,
}

/// Decodes a request in the format that has this journal record code.
fn decode(code: u8, request: &[u8]) -> Outcome {
    let mut scratch = Scratch::default();
    let mut out = Decoded::default();
    let entry = Entry { index: 0, received_at: 7 };
    metlog_formats::enter(code, request, entry, &mut scratch, &mut AcceptAll, &mut out);
    metlog_formats::decode(code, request, entry, &mut scratch, &mut out);
    assert_eq!(out.rows.len() as u64, out.counts.facts);
    Outcome { accepted: out.counts.facts, rejected: out.counts.received - out.counts.facts }
}

/// Decodes a request. For OTLP, also checks that the outcome is the same if privacy rules are applied first.
fn outcome(code: u8, request: &[u8]) -> Outcome {
    let without_rules = decode(code, request);
    if code != zipkin::CODE {
        let redacted = metlog_formats::redact(code, request, &Permissive);
        let mut with_rules = decode(code, &redacted.datagram.unwrap());
        let rejected_by_redaction: u64 = redacted.rejected.iter().map(|(_, count)| count).sum();
        with_rules.rejected += rejected_by_redaction;
        assert_eq!(with_rules, without_rules, "privacy rules changed the outcome");
    }
    without_rules
}

/// A JSON object that is valid as any kind of item. `more` is empty, or a comma followed by further members.
fn item(more: &str) -> String {
    format!(r#"{{"traceId":"{}","spanId":"{}","timeUnixNano":"5000","asInt":1{more}}}"#, "1".repeat(32), "2".repeat(16))
}

/// The JSON member `attributes`, with one attribute of this value.
fn attribute(value: &str) -> String {
    format!(r#""attributes":[{{"key":"k","value":{value}}}]"#)
}

/// A resource with one scope, whose items are a valid one, `middle` and another valid one.
fn resource_around(signal: Signal, middle: &str) -> String {
    resource(signal, "", "", middle)
}

/// Like [`resource_around`], with JSON members for the resource and for the scope.
fn resource(signal: Signal, resource_members: &str, scope_members: &str, middle: &str) -> String {
    let items = format!("[{0}, {middle} ,{0}]", item(""));
    let (scopes, items) = match signal {
        Signal::Traces => ("scopeSpans", format!(r#""spans":{items}"#)),
        Signal::Logs => ("scopeLogs", format!(r#""logRecords":{items}"#)),
        Signal::Metrics => ("scopeMetrics", format!(r#""metrics":[{{"name":"m","gauge":{{"dataPoints":{items}}}}}]"#)),
    };
    format!(r#"{{"resource":{{{resource_members}}},"{scopes}":[{{"scope":{{{scope_members}}},{items}}}]}}"#)
}

/// Converts a JSON request with these resources to protobuf.
fn transcode(signal: Signal, resources: &[String]) -> Result<Vec<u8>, json::Invalid> {
    // A request's only field is its list of resources, such as `resourceSpans`.
    let request = format!(r#"{{"{}":[{}]}}"#, signal.request().fields[0].name, resources.join(","));
    json::to_protobuf(signal.request(), request.as_bytes())
}

#[test]
fn keeps_items_with_cut_characters_and_large_integers() {
    // Each attribute value, with a text that the stored item must contain.
    for (value, stored) in [
        (r#"{"stringValue":"great\ud83d"}"#, "great\u{fffd}"),
        (r#"{"stringValue":"\udc00\ud83d\ude00"}"#, "\u{fffd}😀"),
        (r#"{"intValue":9223372036854776000}"#, "9223372036854776000"),
        (r#"{"intValue":"-340282366920938463463374607431768211457"}"#, "-340282366920938463463374607431768211457"),
        (r#"{"intValue":1.25e+21}"#, "1.25e"),
        (r#"{"doubleValue":NaN}"#, "NaN"),
    ] {
        for signal in SIGNALS {
            let odd = attribute(value);
            let request = transcode(signal, &[resource(signal, &odd, &odd, &item(&format!(",{odd}")))]).unwrap();
            assert_eq!(outcome(signal.code(), &request), Outcome { accepted: 3, rejected: 0 }, "{signal:?} {value}");
            let request = transcode(signal, &[resource_around(signal, &item(&format!(",{odd}")))]).unwrap();
            let described = serde_json::to_string(&metlog_formats::describe(signal.code(), &request).unwrap()).unwrap();
            assert!(described.contains(stored), "{signal:?} {value}: {described}");
        }
    }
}

#[test]
fn rejects_only_the_items_that_an_invalid_value_belongs_to() {
    let too_deep = format!("{}{}", r#"{"arrayValue":{"values":["#.repeat(500), "]}}".repeat(500));
    let one_item_rejected = Outcome { accepted: 2, rejected: 1 };
    let one_resource_rejected = Outcome { accepted: 3, rejected: 3 };
    for signal in SIGNALS {
        let run = |resources: &[String]| outcome(signal.code(), &transcode(signal, resources).unwrap());
        let good = resource_around(signal, &item(""));
        for value in [r#"{"intValue":"]\""}"#, r#"{"stringValue":7}"#, r#"{"bytesValue":{"0":1}}"#, "[1]", &too_deep] {
            let invalid = attribute(value);
            let in_item = resource_around(signal, &item(&format!(",{invalid}")));
            let in_resource = resource(signal, &invalid, "", &item(""));
            let in_scope = resource(signal, "", &invalid, &item(""));
            assert_eq!(run(&[in_item]), one_item_rejected, "{signal:?} {value}");
            assert_eq!(run(&[in_resource, good.clone()]), one_resource_rejected, "{signal:?} {value}");
            assert_eq!(run(&[in_scope, good.clone()]), one_resource_rejected, "{signal:?} {value}");
        }
        for middle in ["null", "7", "[]", &item(r#","flags":-1"#)] {
            assert_eq!(run(&[resource_around(signal, middle)]), one_item_rejected, "{signal:?} {middle}");
        }
    }
}

#[test]
fn counts_the_points_of_an_invalid_metric() {
    let points = format!(r#""dataPoints":[{0},{0}]"#, item(""));
    // Each invalid metric, with the number of rejected points. A valid metric with two points follows in each request.
    for (metric, rejected) in [
        (format!(r#"{{"name":7,"gauge":{{{points}}}}}"#), 2),
        (format!(r#"{{"name":"m","sum":{{"aggregationTemporality":1,"isMonotonic":"yes",{points}}}}}"#), 2),
        (r#"{"name":"m","gauge":{"dataPoints":7}}"#.to_owned(), 1),
    ] {
        let resource = format!(r#"{{"scopeMetrics":[{{"metrics":[{metric},{{"name":"n","gauge":{{{points}}}}}]}}]}}"#);
        let request = transcode(Signal::Metrics, &[resource]).unwrap();
        assert_eq!(outcome(Signal::Metrics.code(), &request), Outcome { accepted: 2, rejected }, "{metric}");
    }
}

#[test]
fn names_the_fault_if_the_text_is_not_json_or_no_item_is_valid() {
    let error_message = |resource: String| transcode(Signal::Traces, &[resource]).unwrap_err().0;
    let not_json = error_message(resource_around(Signal::Traces, r#"{"name":}"#));
    assert!(not_json.contains("at line 1 column"));
    let no_valid_item = error_message(r#"{"scopeSpans":[{"spans":[{"traceId":"xyz"}]}]}"#.to_owned());
    assert!(no_valid_item.starts_with("`traceId` must be hexadecimal digits at line 1"), "{no_valid_item}");
}

#[test]
fn zipkin_keeps_cut_characters_and_rejects_only_invalid_spans() {
    let span = |more: &str| format!(r#"{{"traceId":"{0}","id":"{0}","timestamp":5000{more}}}"#, "1".repeat(16));
    // Only the third span is invalid, because its duration is too large.
    let odd = [r#","tags":{"k":"great\ud83d"}"#, r#","tags":{"k":18446744073709551616}"#, r#","duration":1e30"#, ""];
    let list = format!("[{}]", odd.map(span).join(","));
    assert_eq!(zipkin::request::check_json(list.as_bytes()), Ok(()));
    assert_eq!(outcome(zipkin::CODE, list.as_bytes()), Outcome { accepted: 3, rejected: 1 });
    assert!(metlog_formats::describe(zipkin::CODE, list.as_bytes()).unwrap()[0].to_string().contains("great\u{fffd}"));
}
