//! Tests that a small OTLP request cannot make a decoder, or the privacy rules, copy a large resource without a limit.
use crate::otlp::decode;
use crate::otlp_odd_values::Permissive;
use metlog_schemas::format::otlp::{self, Signal, json};
use metlog_schemas::format::{self, otlp_logs};
use serde_json::{Value, json};

const MEBIBYTE: usize = 1 << 20;

fn attribute(key: &str, value_bytes: usize) -> Value {
    json!({"key": key, "value": {"stringValue": "x".repeat(value_bytes)}})
}

/// A request with one resource, which has some empty scopes, and then a scope with so many small items.
fn request(signal: Signal, attributes: &[Value], empty_scopes: usize, items: usize) -> Vec<u8> {
    let (resources_key, scopes_key, last_scope) = if signal == Signal::Logs {
        ("resourceLogs", "scopeLogs", json!({"logRecords": vec![json!({}); items]}))
    } else {
        let gauge = json!({"dataPoints": vec![json!({"asInt": 1}); items]});
        ("resourceMetrics", "scopeMetrics", json!({"metrics": [{"name": "m", "gauge": gauge}]}))
    };
    let mut scopes = vec![json!({}); empty_scopes];
    scopes.push(last_scope);
    let request = json!({resources_key: [{"resource": {"attributes": attributes}, scopes_key: scopes}]});
    json::to_protobuf(signal.request(), request.to_string().as_bytes()).unwrap()
}

/// Guarantees: once the copies for items reach the limit of 64 MiB, the remaining items are refused and counted.
#[test]
fn copies_for_items_are_bounded() {
    for signal in [Signal::Logs, Signal::Metrics] {
        for key in ["k", "host.name"] {
            // With its key, the attribute is still no larger than a mebibyte.
            let out = decode(signal, &request(signal, &[attribute(key, MEBIBYTE - 100)], 0, 1_000));
            assert_eq!(out.counts.facts, 64, "{signal:?} {key}");
            assert_eq!(out.counts.rejected, [("resource_too_large", 936)], "{signal:?} {key}");
            assert!(out.rows.text_bytes() <= 65 * MEBIBYTE, "the rows hold {} bytes", out.rows.text_bytes());
        }
    }
}

/// A copy for each scope would amount to a terabyte here, and the test would not end.
#[test]
fn a_resource_is_not_copied_for_its_scopes() {
    for signal in [Signal::Logs, Signal::Metrics] {
        let request = request(signal, &[attribute("service.name", 4 * MEBIBYTE)], 250_000, 3);
        let out = decode(signal, &request);
        assert_eq!((out.counts.received, out.counts.facts), (3, 3), "{signal:?}");
        let redacted = format::redact(signal.code(), &request, &Permissive);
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
    let redacted = format::redact(Signal::Logs.code(), &request(Signal::Logs, &[name], 0, 2_050), &Permissive);
    assert_eq!(otlp::count(Signal::Logs, &redacted.datagram.unwrap()), Ok(2_048));
    assert_eq!(redacted.rejected, [("resource_too_large", 1); 2]);
}
