//! OTLP trace requests: decodes protobuf straight into rows of `spans`.
//!
//! A span that is malformed or lacks ids is refused individually; the rest of the request is accepted.
mod decode;

use super::cost::Scale;
use super::otlp::{self, Signal, count};
use super::{Decoded, Entry, Format, Redacted, Redactor};
use serde_json::Value;

/// The format of OTLP's trace requests, whose spans become rows of `spans`.
#[derive(Debug)]
pub(crate) struct OtlpTraces;

/// This format needs no state from one request to the next.
#[derive(Debug, Default)]
pub struct Scratch;

impl crate::FormatScratch for Scratch {}

impl Format for OtlpTraces {
    const NAME: &'static str = "otlp_traces";
    const CODE: u8 = Signal::Traces.code();
    const IS_WHOLE: bool = true;

    fn count(request: &[u8]) -> u64 {
        count(Signal::Traces, request).unwrap_or(1)
    }

    fn weigh(request: &[u8], scale: &mut Scale<'_>) {
        otlp::cost::weigh(Signal::Traces, request, scale);
    }

    fn redact(request: &[u8], rules: &dyn Redactor) -> Redacted {
        otlp::redact(Signal::Traces, request, rules)
    }

    fn decode(request: &[u8], entry: Entry, _: &mut super::Scratch, out: &mut Decoded) {
        decode::decode(request, entry, out);
    }

    fn describe(request: &[u8]) -> Result<Vec<Value>, String> {
        if count(Signal::Traces, request) == Ok(0) {
            return Err("empty".to_owned());
        }
        decode::describe(request)
    }
}
