//! OTLP metric requests: each data point becomes its own row in `metrics`, with its own timestamp.
//!
//! | data point | `kind` | columns |
//! |---|---|---|
//! | gauge; non-monotonic cumulative sum | `gauge` | `value` |
//! | delta sum; monotonic cumulative sum, converted to its increase | `counter` | `count` and `sum` |
//! | histogram, exponential histogram | `timer` | `count`, `sum`, `min`, `max`, `samples`, and a sketch of the buckets |
//! | summary | `timer` | `count`, `sum`, `samples`, and its quantiles as `median` and `percentiles` |
//!
//! `timestamp` and `window_start` are the point's time and start time. For a cumulative series, the row holds the
//! increase since the previous point, and starts at that point's time. The listener updates the previous total in
//! journal order ([`InOrder::increase`]), so each increase is counted once, even across restarts. The tags are the
//! attributes of the point and of the resource, plus `unit` and `otel.scope.*`. The column `percentiles` also holds
//! what PromQL needs to restore the sender's own numbers; see [`metlog_model::sent`].
mod decode;
mod edit;
mod keep;
mod point;
mod series;

pub(crate) use edit::edit_series;

use super::cost::Scale;
use super::otlp::{self, Signal, count};
use super::{Decoded, Entry, Format, InOrder, Redacted, Redactor};
use serde_json::Value;

/// The format of OTLP's metric requests, whose data points become rows of `metrics`.
#[derive(Debug)]
pub(crate) struct OtlpMetrics;

/// This format needs no state from one request to the next.
#[derive(Debug, Default)]
pub struct Scratch;

impl crate::FormatScratch for Scratch {}

impl Format for OtlpMetrics {
    const NAME: &'static str = "otlp_metrics";
    const CODE: u8 = Signal::Metrics.code();
    const IS_WHOLE: bool = true;

    fn count(request: &[u8]) -> u64 {
        count(Signal::Metrics, request).unwrap_or(1)
    }

    fn weigh(request: &[u8], scale: &mut Scale<'_>) {
        otlp::cost::weigh(Signal::Metrics, request, scale);
    }

    fn redact(request: &[u8], rules: &dyn Redactor) -> Redacted {
        otlp::redact(Signal::Metrics, request, rules)
    }

    /// Does all of the decoding in the ordered phase, because a cumulative point's increase depends on the previous
    /// point.
    fn enter(request: &[u8], entry: Entry, scratch: &mut super::Scratch, state: &mut impl InOrder, out: &mut Decoded) {
        decode::enter(request, entry, scratch.revision, state, out);
    }

    fn decode(_: &[u8], _: Entry, _: &mut super::Scratch, _: &mut Decoded) {}

    fn describe(request: &[u8]) -> Result<Vec<Value>, String> {
        if count(Signal::Metrics, request) == Ok(0) {
            return Err("empty".to_owned());
        }
        decode::describe(request)
    }
}
