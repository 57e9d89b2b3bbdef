//! One odd value in a JSON request costs at most the items that it belongs to, and those are counted.

use metlog_schemas::format::otlp::{Signal, json};
use metlog_schemas::format::{self, AcceptAll, Decoded, Entry, Redactor, Scratch, zipkin};
use metlog_schemas::wire::Message;

const SIGNALS: [Signal; 3] = [Signal::Traces, Signal::Logs, Signal::Metrics];

/// Privacy rules that change nothing.
struct Permissive;

impl Redactor for Permissive {
    fn message(&self, _: &mut Message) -> Result<(), &'static str> {
        Ok(())
    }
    fn tags(&self, _: &mut Vec<(String, String)>) {}
    fn covers_tag(&self, _: &str) -> bool {
        false
    }
}

/// How many items are accepted and how many rejected, which must not depend on whether there are privacy rules.
fn outcome(code: u8, request: &[u8]) -> (u64, u64) {
    let decode = |request: &[u8]| {
        let mut scratch = Scratch::default();
        let mut out = Decoded::default();
        let at = Entry { index: 0, received_at: 7 };
        format::enter(code, request, at, &mut scratch, &mut AcceptAll, &mut out);
        format::decode(code, request, at, &mut scratch, &mut out);
        assert_eq!(out.rows.len() as u64, out.counts.facts);
        (out.counts.facts, out.counts.received - out.counts.facts)
    };
    let plain = decode(request);
    if code != zipkin::CODE {
        let redacted = format::redact(code, request, &Permissive);
        let (accepted, rejected) = decode(&redacted.datagram.unwrap());
        let before: u64 = redacted.rejected.iter().map(|(_, count)| count).sum();
        assert_eq!((accepted, rejected + before), plain, "with privacy rules");
    }
    plain
}

fn item(more: &str) -> String {
    format!(r#"{{"traceId":"{}","spanId":"{}","timeUnixNano":"5000","asInt":1{more}}}"#, "1".repeat(32), "2".repeat(16))
}

fn attribute(value: &str) -> String {
    format!(r#""attributes":[{{"key":"k","value":{value}}}]"#)
}

/// A resource with one scope, whose items are a good one, `middle` and another good one.
fn resource(signal: Signal, of_resource: &str, of_scope: &str, middle: &str) -> String {
    let items = format!("[{0}, {middle} ,{0}]", item(""));
    let (scopes, items) = match signal {
        Signal::Traces => ("scopeSpans", format!(r#""spans":{items}"#)),
        Signal::Logs => ("scopeLogs", format!(r#""logRecords":{items}"#)),
        Signal::Metrics => ("scopeMetrics", format!(r#""metrics":[{{"name":"m","gauge":{{"dataPoints":{items}}}}}]"#)),
    };
    format!(r#"{{"resource":{{{of_resource}}},"{scopes}":[{{"scope":{{{of_scope}}},{items}}}]}}"#)
}

fn transcode(signal: Signal, resources: &[String]) -> Result<Vec<u8>, json::Invalid> {
    let request = format!(r#"{{"{}":[{}]}}"#, signal.request().fields[0].name, resources.join(","));
    json::to_protobuf(signal.request(), request.as_bytes())
}

#[test]
fn keeps_items_with_cut_characters_and_large_integers() {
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
            assert_eq!(outcome(signal.code(), &request), (3, 0), "{signal:?} {value}");
            let request = transcode(signal, &[resource(signal, "", "", &item(&format!(",{odd}")))]).unwrap();
            let described = serde_json::to_string(&format::describe(signal.code(), &request).unwrap()).unwrap();
            assert!(described.contains(stored), "{signal:?} {value}: {described}");
        }
    }
}

#[test]
fn rejects_only_the_items_that_an_invalid_value_belongs_to() {
    let deep = format!("{}{}", r#"{"arrayValue":{"values":["#.repeat(500), "]}}".repeat(500));
    for signal in SIGNALS {
        let run = |resources: &[String]| outcome(signal.code(), &transcode(signal, resources).unwrap());
        let good = resource(signal, "", "", &item(""));
        for value in [r#"{"intValue":"]\""}"#, r#"{"stringValue":7}"#, r#"{"bytesValue":{"0":1}}"#, "[1]", &deep] {
            let odd = attribute(value);
            assert_eq!(run(&[resource(signal, "", "", &item(&format!(",{odd}")))]), (2, 1), "{signal:?} {value}");
            assert_eq!(run(&[resource(signal, &odd, "", &item("")), good.clone()]), (3, 3), "{signal:?} {value}");
            assert_eq!(run(&[resource(signal, "", &odd, &item("")), good.clone()]), (3, 3), "{signal:?} {value}");
        }
        for middle in ["null", "7", "[]", &item(r#","flags":-1"#)] {
            assert_eq!(run(&[resource(signal, "", "", middle)]), (2, 1), "{signal:?} {middle}");
        }
    }
}

#[test]
fn counts_the_points_of_an_invalid_metric() {
    let points = format!(r#""dataPoints":[{0},{0}]"#, item(""));
    for (metric, rejected) in [
        (format!(r#"{{"name":7,"gauge":{{{points}}}}}"#), 2),
        (format!(r#"{{"name":"m","sum":{{"aggregationTemporality":1,"isMonotonic":"yes",{points}}}}}"#), 2),
        (r#"{"name":"m","gauge":{"dataPoints":7}}"#.to_owned(), 1),
    ] {
        let resource = format!(r#"{{"scopeMetrics":[{{"metrics":[{metric},{{"name":"n","gauge":{{{points}}}}}]}}]}}"#);
        let request = transcode(Signal::Metrics, &[resource]).unwrap();
        assert_eq!(outcome(Signal::Metrics.code(), &request), (2, rejected), "{metric}");
    }
}

#[test]
fn names_the_fault_if_the_text_is_not_json_or_no_item_is_valid() {
    let error = |resource: String| transcode(Signal::Traces, &[resource]).unwrap_err().0;
    assert!(error(resource(Signal::Traces, "", "", r#"{"name":}"#)).contains("at line 1 column"));
    let alone = error(r#"{"scopeSpans":[{"spans":[{"traceId":"xyz"}]}]}"#.to_owned());
    assert!(alone.starts_with("`traceId` must be hexadecimal digits at line 1"), "{alone}");
}

#[test]
fn zipkin_keeps_cut_characters_and_rejects_invalid_spans_alone() {
    let span = |more: &str| format!(r#"{{"traceId":"{0}","id":"{0}","timestamp":5000{more}}}"#, "1".repeat(16));
    let odd = [r#","tags":{"k":"great\ud83d"}"#, r#","tags":{"k":18446744073709551616}"#, r#","duration":1e30"#, ""];
    let list = format!("[{}]", odd.map(span).join(","));
    assert_eq!(zipkin::request::check_json(list.as_bytes()), Ok(()));
    assert_eq!(outcome(zipkin::CODE, list.as_bytes()), (3, 1));
    assert!(format::describe(zipkin::CODE, list.as_bytes()).unwrap()[0].to_string().contains("great\u{fffd}"));
}
