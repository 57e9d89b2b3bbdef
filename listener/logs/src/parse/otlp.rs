//! Reads a line written by the OpenTelemetry Collector's file exporter. Each line is a whole OTLP request in JSON, and
//! is decoded by the same code that a listener uses.
use super::short;
use super::time::storable;
use crate::record::{RECORD_BYTES_MAX, Record, SOURCE_FIELDS_BYTES};
use metlog_formats::otlp::{Signal, json};
use metlog_formats::otlp_logs;
use metlog_model::wire::limits::NAME_BYTES_MAX;

/// Decodes the records of a request. A record without a time gets `now`. Returns `None` unless every record is valid,
/// and all of them together, each with a copy of its resource, are within the limit of `for_each_message`.
pub(super) fn records(text: &str, now: i64) -> Option<Vec<Record>> {
    let request = json::to_protobuf(Signal::Logs.request(), text.as_bytes()).ok()?;
    let mut records = Vec::new();
    otlp_logs::for_each_message(&request, |message| {
        let (message, time) = message.ok()?;
        let record = Record {
            timestamp: storable(time.unwrap_or(now))?,
            r#type: short(&message.r#type).to_owned(),
            logger: short(&message.logger).to_owned(),
            severity: message.severity.number(),
            hostname: Some(short(&message.hostname).to_owned()).filter(|name| !name.is_empty()),
            pid: Some(message.pid).filter(|pid| *pid != 0),
            payload: message.payload,
            fields: message.fields.into(),
            ..Record::default()
        };
        if record.bytes(NAME_BYTES_MAX) >= RECORD_BYTES_MAX - SOURCE_FIELDS_BYTES {
            return None;
        }
        records.push(record);
        Some(())
    })?;
    Some(records)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_long_service_name_counts_towards_the_limit_although_it_is_cut() {
        let resource = json!({"attributes": [{"key": "service.name", "value": {"stringValue": "x".repeat(1 << 20)}}]});
        let decoded = |count: usize| {
            let scope = json!({"logRecords": vec![json!({}); count]});
            let line = json!({"resourceLogs": [{"resource": resource, "scopeLogs": [scope]}]});
            records(&line.to_string(), 0).map(|records| records.len())
        };
        assert_eq!(decoded(63), Some(63));
        assert_eq!(decoded(64), None);
    }

    #[test]
    fn empty_records_count_towards_the_limit() {
        let decoded = |count: usize| {
            let line =
                format!(r#"{{"resourceLogs":[{{"scopeLogs":[{{"logRecords":[{}{{}}]}}]}}]}}"#, "{},".repeat(count - 1));
            records(&line, 0).map(|records| records.len())
        };
        assert_eq!(decoded(8_192), Some(8_192));
        assert_eq!(decoded(100_000), None);
    }
}
