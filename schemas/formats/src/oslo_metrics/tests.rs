//! Tests of the oslo.metrics decoder: datagrams from OpenStack's own client, unusual labels, invalid datagrams, and
//! privacy rules. A series is written as `name;key=value`.
use super::*;

/// The datagrams, one on each line, that oslo.messaging 18.3.1 sends for a call, a cast, and a call that raises.
const REAL: &str = include_str!("../../../examples/oslo_metrics.real.pass.txt");

fn decoded(datagram: &str) -> Decoded {
    let mut scratch = crate::Scratch::default();
    let mut out = Decoded::default();
    scratch.begin();
    crate::decode(CODE, datagram.as_bytes(), Entry { index: 0, received_at: 0 }, &mut scratch, &mut out);
    out
}

/// The metric value of a datagram.
#[derive(Debug, PartialEq)]
struct Parsed {
    kind: MetricKind,
    series: String,
    value: f64,
}

/// Decodes a datagram into its value, or the reason for its refusal.
fn parse(datagram: &str) -> Result<Parsed, &'static str> {
    let mut out = decoded(datagram);
    match out.samples.pop() {
        Some(sample) => Ok(Parsed { kind: sample.kind, series: sample.name, value: sample.value }),
        None => {
            let (reason, _count) = out.counts.rejected[0];
            Err(reason)
        }
    }
}

/// A datagram for the metric `oslo_messaging.<name>`. `action` and `labels` are JSON.
fn metric(name: &str, action: &str, labels: &str) -> String {
    format!(r#"{{"module": "oslo_messaging", "name": "{name}", "action": {action}, "labels": {labels}}}"#)
}

#[test]
fn reads_the_datagrams_of_the_real_client() {
    let all: Vec<_> = REAL.lines().map(|line| parse(line).unwrap()).collect();
    let with_prefix = |prefix: &str| all.iter().filter(|parsed| parsed.series.starts_with(prefix)).collect::<Vec<_>>();
    let starts = with_prefix("oslo_messaging.rpc_client_invocation_start_total;");
    assert_eq!((starts.len(), starts[0].kind, starts[0].value), (3, MetricKind::Counter, 1.0));
    assert_eq!(
        starts[0].series,
        "oslo_messaging.rpc_client_invocation_start_total;\
         call_type=call;method=ping;process=nova-api;topic=t;version=1.0"
    );
    let timings = with_prefix("oslo_messaging.rpc_client_processing_seconds;");
    assert_eq!(timings.len(), 2);
    for timing in timings {
        assert!(timing.kind == MetricKind::Timer && (0.0..5.0).contains(&timing.value), "{timing:?}");
    }
    let exceptions = with_prefix("oslo_messaging.rpc_client_exception_total;");
    assert_eq!(exceptions.len(), 1);
    assert!(exceptions[0].series.contains(";exception=ValueError;"), "{exceptions:?}");
}

#[test]
fn labels_become_sanitised_tags_unless_null_or_blank() {
    let labels = r#"{"z":"a,b|c:d","a;=b":"x;y","timeout":60,"fanout":true,"none":null,"empty":" ","ü":"~é"}"#;
    let Parsed { kind, series, value } = parse(&metric("n x", r#"{"action":"inc","value":"2.5"}"#, labels)).unwrap();
    assert_eq!((kind, value), (MetricKind::Counter, 2.5));
    assert_eq!(series, "oslo_messaging.n_x;a__b=x_y;fanout=true;timeout=60;z=a,b|c:d;ü=_é");
    // The statsd parser, which reads the series next, must find all five tags.
    let (_, tags) = crate::statsd::canonical(series.as_bytes(), b"").unwrap();
    assert_eq!(tags.len(), 5, "{tags:?}");
}

#[test]
fn invalid_datagrams_are_refused_with_a_reason() {
    let inc = r#"{"action":"inc","value":null}"#;
    for (datagram, reason) in [
        (String::new(), "empty"),
        ("x".into(), "not_json"),
        (r#"{"module": "a""#.into(), "not_json"),
        ("[1]".into(), "oslo_bad_metric"),
        ("{}".into(), "oslo_bad_metric"),
        (metric("n", inc, "[]"), "oslo_bad_metric"),
        (metric("n", "1", "{}"), "oslo_bad_metric"),
        (metric("", inc, "{}"), "no_name"),
        (metric("é", inc, "{}"), "no_name"),
        (metric("n", r#"{"action":"dec","value":1}"#, "{}"), "oslo_bad_action"),
        (metric("n", r#"{"action":"observe","value":null}"#, "{}"), "bad_value"),
        (metric("n", r#"{"action":"observe","value":-0.1}"#, "{}"), "bad_value"),
        (metric("n", r#"{"action":"inc","value":"inf"}"#, "{}"), "bad_value"),
        (metric("n", r#"{"action":"inc","value":NaN}"#, "{}"), "not_json"),
        (metric("n", inc, r#"{"a":[1]}"#), "oslo_bad_label"),
        (metric("n", inc, &format!("{}1{}", r#"{"a":"#.repeat(5_000), "}".repeat(5_000))), "not_json"),
        (format!("{}{}", metric("n", inc, "{}"), metric("n", inc, "{}")), "not_json"),
    ] {
        assert_eq!(parse(&datagram).unwrap_err(), reason, "{datagram:.80}");
        let out = decoded(&datagram);
        assert_eq!((out.counts.received, out.counts.facts), (1, 0));
    }
}

/// Privacy rules that mask the tag `server`.
struct MaskServer;

impl Redactor for MaskServer {
    fn message(&self, _: &mut metlog_wire::Message) -> Result<(), &'static str> {
        Ok(())
    }
    fn tags(&self, _: crate::SeriesInfo<'_>, tags: &mut Vec<(String, String)>) {
        for (_, value) in tags.iter_mut().filter(|(key, _)| key == "server") {
            *value = "***".into();
        }
    }
}

#[test]
fn redaction_masks_a_label_and_changes_nothing_else() {
    let datagram = metric("n", r#"{"action":"observe","value":0.25}"#, r#"{"server":"host-7","topic":"a,b"}"#);
    let redacted = OsloMetrics::redact(datagram.as_bytes(), &MaskServer).datagram.unwrap();
    let redacted = String::from_utf8(redacted).unwrap();
    assert!(!redacted.contains("host-7"), "{redacted}");
    let series = "oslo_messaging.n;server=***;topic=a,b".to_owned();
    assert_eq!(parse(&redacted), Ok(Parsed { kind: MetricKind::Timer, series, value: 0.25 }));
}
