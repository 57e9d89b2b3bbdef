//! Tests that the copies of an OTLP resource are part of a request's cost, and that nothing makes them without a limit.
use crate::otlp::decode;
use crate::otlp_odd_values::Permissive;
use metlog_formats::cost::{Terms, estimate};
use metlog_formats::otlp::{self, Signal, json};
use metlog_formats::otlp_logs;
use metlog_model::table::Table;
use serde_json::{Value, json};

const MEBIBYTE: usize = 1 << 20;
/// The size of a text that, with a key and the other parts of an item, stays just below a mebibyte.
const LARGE: usize = MEBIBYTE - 100;

fn attribute(key: &str, value_bytes: usize) -> Value {
    json!({"key": key, "value": {"stringValue": "x".repeat(value_bytes)}})
}

/// A scope with this number of small items.
fn scope(signal: Signal, items: usize) -> Value {
    if signal == Signal::Logs {
        json!({"logRecords": vec![json!({}); items]})
    } else {
        json!({"metrics": [{"name": "m", "gauge": {"dataPoints": vec![json!({"asInt": 1}); items]}}]})
    }
}

/// A request with one resource.
fn request(signal: Signal, attributes: &[Value], scopes: &[Value]) -> Vec<u8> {
    let (resources_key, scopes_key) =
        if signal == Signal::Logs { ("resourceLogs", "scopeLogs") } else { ("resourceMetrics", "scopeMetrics") };
    let request = json!({resources_key: [{"resource": {"attributes": attributes}, scopes_key: scopes}]});
    json::to_protobuf(signal.request(), request.to_string().as_bytes()).unwrap()
}

/// Checks a request of 70 items that each have [`LARGE`] bytes in common: every copy is charged, and all are kept.
#[track_caller]
fn assert_copies_are_charged(signal: Signal, request: &[u8], case: &str) {
    let cost = estimate(signal.code(), std::iter::once(request), &Terms::new(usize::MAX));
    assert_eq!((cost.items, (cost.repeated + cost.shared + MEBIBYTE / 2) / MEBIBYTE), (70, 70), "{case}");
    let out = decode(signal, request);
    assert_eq!((out.counts.facts, out.counts.rejected), (70, vec![]), "{case}");
}

#[test]
fn copies_of_a_resource_are_charged() {
    for signal in [Signal::Logs, Signal::Metrics] {
        for key in ["k", "service.name", "host.name"] {
            let request = request(signal, &[attribute(key, LARGE)], &[scope(signal, 70)]);
            assert_copies_are_charged(signal, &request, &format!("{signal:?} {key}"));
        }
    }
}

#[test]
fn copies_of_the_name_and_unit_of_a_metric_are_charged() {
    for member in ["name", "unit"] {
        let mut scope = scope(Signal::Metrics, 70);
        scope["metrics"][0][member] = "x".repeat(LARGE).into();
        assert_copies_are_charged(Signal::Metrics, &request(Signal::Metrics, &[], &[scope]), member);
    }
}

#[test]
fn a_large_resource_of_points_is_held_once_and_charged_for_at_least_its_memory() {
    let resource = Vec::from_iter((0..8).map(|key| attribute(&key.to_string(), 1_000)));
    // A point has those of the resource's keys that the bits of its number select.
    let point = |number: usize| {
        let keys = (0..8).filter(|bit| number >> bit & 1 == 1);
        json!({"asInt": 1, "attributes": Vec::from_iter(keys.map(|key| attribute(&key.to_string(), 1)))})
    };
    for kinds_of_points in [1, 4, 256] {
        let points = Vec::from_iter((0..1_024).map(|number| point(number % kinds_of_points)));
        let scope = json!({"metrics": [{"name": "m", "gauge": {"dataPoints": points}}]});
        let request = request(Signal::Metrics, &resource, &[scope]);
        let terms = Terms::new(usize::MAX);
        let charge = estimate(Signal::Metrics.code(), std::iter::once(&request[..]), &terms).bytes(&terms);
        let batches = decode(Signal::Metrics, &request).rows.compact_batches().unwrap();
        let held = batches[Table::Metrics].as_ref().unwrap().get_array_memory_size();
        assert!(held <= charge, "{kinds_of_points}: {held} bytes, and {charge} charged");
        assert_eq!(charge < 2 * MEBIBYTE, kinds_of_points < 256, "{kinds_of_points}: {charge} charged");
    }
}

#[test]
fn a_request_is_not_described_with_a_gigabyte_of_copies() {
    for signal in [Signal::Logs, Signal::Metrics] {
        let request = request(signal, &[attribute("k", LARGE)], &[scope(signal, 1_000)]);
        assert_eq!(
            metlog_formats::describe(signal.code(), &request),
            Err("its 1000 items would take 1000 MiB".to_owned())
        );
    }
}

/// A copy of the resource for each of the 250,000 scopes would amount to a terabyte, and the test would not end.
#[test]
fn a_resource_is_not_copied_for_its_scopes() {
    for signal in [Signal::Logs, Signal::Metrics] {
        let mut scopes = vec![json!({}); 250_000];
        scopes.push(scope(signal, 3));
        let request = request(signal, &[attribute("service.name", 4 * MEBIBYTE)], &scopes);
        let out = decode(signal, &request);
        assert_eq!((out.counts.received, out.counts.facts), (3, 3), "{signal:?}");
        let redacted = metlog_formats::redact(signal.code(), &request, &Permissive);
        assert_eq!(otlp::count(signal, &redacted.datagram.unwrap()), Ok(3), "{signal:?}");
        if signal == Signal::Logs {
            // The lines that a collector writes to a file are read in this way.
            let mut logger_bytes = Vec::new();
            otlp_logs::for_each_message(&request, |message| {
                logger_bytes.push(message.ok()?.0.logger.len());
                Some(())
            });
            assert_eq!(logger_bytes, [4 * MEBIBYTE; 3]);
        }
    }
}

/// Guarantees: once the privacy rules have seen 2 GiB of names, the remaining items are refused and counted.
#[test]
fn copies_of_a_service_name_for_privacy_rules_are_bounded() {
    // The rules see each record once, with the service's name and the type `log`.
    let name = attribute("service.name", MEBIBYTE - "log".len());
    let request = request(Signal::Logs, &[name], &[scope(Signal::Logs, 2_050)]);
    let redacted = metlog_formats::redact(Signal::Logs.code(), &request, &Permissive);
    assert_eq!(otlp::count(Signal::Logs, &redacted.datagram.unwrap()), Ok(2_048));
    assert_eq!(redacted.rejected, [("resource_too_large", 1); 2]);
}
