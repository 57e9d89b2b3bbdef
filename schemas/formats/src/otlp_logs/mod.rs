//! OTLP log requests: each record becomes a row in `messages`.
//!
//! | column | source in the log record |
//! |---|---|
//! | `timestamp` | `time_unix_nano`, or else `observed_time_unix_nano`, or else when it was received |
//! | `type` | `event_name`, or else the attribute `event.name`, or else `log` |
//! | `logger`, `hostname`, `pid` | the resource's `service.name`, `host.name`, `process.pid` |
//! | `severity` | `severity_number`, mapped to syslog as in OpenTelemetry's data model, or else `severity_text` |
//! | `payload` | the body: text as it is, anything else as JSON |
//! | `fields` | the attributes and their nested values; `trace_id`, `span_id`, `trace_flags`, `severity_text` |
//!
//! `fields` also has `scope.name`, and the other attributes of the resource and scope, with the prefix `resource.` or
//! `scope.`.
mod decode;
mod shared;

pub use decode::for_each_message;

use super::cost::Scale;
use super::otlp::{self, Signal, count};
use super::{Decoded, Entry, Format, Redacted, Redactor};
use serde_json::Value;

/// The format of OTLP's log requests, whose records become rows of `messages`.
#[derive(Debug)]
pub(crate) struct OtlpLogs;

/// This format needs no state from one request to the next.
#[derive(Debug, Default)]
pub struct Scratch;

impl crate::FormatScratch for Scratch {}

impl Format for OtlpLogs {
    const NAME: &'static str = "otlp_logs";
    const CODE: u8 = Signal::Logs.code();
    const IS_WHOLE: bool = true;

    fn count(request: &[u8]) -> u64 {
        count(Signal::Logs, request).unwrap_or(1)
    }

    fn weigh(request: &[u8], scale: &mut Scale<'_>) {
        otlp::cost::weigh(Signal::Logs, request, scale);
    }

    fn redact(request: &[u8], rules: &dyn Redactor) -> Redacted {
        otlp::redact(Signal::Logs, request, rules)
    }

    fn decode(request: &[u8], entry: Entry, scratch: &mut super::Scratch, out: &mut Decoded) {
        decode::decode(request, entry, scratch.revision, out);
    }

    fn describe(request: &[u8]) -> Result<Vec<Value>, String> {
        if count(Signal::Logs, request) == Ok(0) {
            return Err("empty".to_owned());
        }
        decode::describe(request)
    }
}
