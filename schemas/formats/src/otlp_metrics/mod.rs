//! OTLP metric requests: each data point becomes its own row in `metrics`, with its own timestamp.
//!
//! | data point | `kind` | columns |
//! |---|---|---|
//! | gauge; non-monotonic cumulative sum | `gauge` | `value` |
//! | delta sum; monotonic cumulative sum, converted to its increase | `counter` | `count` and `sum` |
//! | histogram, exponential histogram | `timer` | `count`, `sum`, `min`, `max`, `samples`, and a sketch of the buckets |
//! | summary | `timer` | `count`, `sum`, `samples`, and its quantiles as `median` and `percentiles` |
//!
//! `timestamp` and `window_start` are the point's time and start time; the increase of a cumulative series starts at
//! the previous point's time. The previous total is journal-ordered state ([`InOrder::increase`]), so each increase is
//! counted once, even across restarts. Tags are the point and resource attributes, plus `unit` and `otel.scope.*`.
//! What PromQL needs beyond that is in `percentiles`: see [`metlog_model::sent`].
mod decode;
mod keep;
mod point;
mod series;

use super::otlp::{self, Signal, count};
use super::{Decoded, Entry, Format, InOrder, Redacted, Redactor, Socket};
use metlog_wire::v1::SigningKey;
use serde_json::Value;

/// The format of OTLP's metric requests, whose data points become rows of `metrics`.
#[derive(Debug)]
pub struct OtlpMetrics;

/// This format needs no state from one request to the next.
#[derive(Debug, Default)]
pub struct Scratch;

impl Scratch {
    pub(super) fn begin(&mut self) {}
}

impl Format for OtlpMetrics {
    const NAME: &'static str = "otlp_metrics";
    const CODE: u8 = Signal::Metrics.code();
    const CODE_NAME: &'static str = "otlp_metrics";
    const IS_WHOLE: bool = true;
    const SOCKETS: &'static [Socket] = &[];

    fn recognises(_: &[u8]) -> bool {
        true
    }

    fn count(request: &[u8]) -> u64 {
        count(Signal::Metrics, request).unwrap_or(1)
    }

    /// Requests arrive over unsigned connections; keys apply only to the Metlog addresses.
    fn verify(_: &[u8], _: &[SigningKey]) -> Result<(), &'static str> {
        Ok(())
    }

    fn redact(request: &[u8], rules: &dyn Redactor) -> Redacted {
        otlp::redact(Signal::Metrics, request, rules)
    }

    /// Does all the work, since the increase of a cumulative series depends on order.
    fn enter(request: &[u8], at: Entry, scratch: &mut super::Scratch, state: &mut impl InOrder, out: &mut Decoded) {
        decode::enter(request, at, scratch.revision, state, out);
    }

    fn decode(_: &[u8], _: Entry, _: &mut super::Scratch, _: &mut Decoded) {}

    fn describe(request: &[u8]) -> Result<Vec<Value>, String> {
        if count(Signal::Metrics, request) == Ok(0) {
            return Err("empty".to_owned());
        }
        decode::describe(request)
    }
}
