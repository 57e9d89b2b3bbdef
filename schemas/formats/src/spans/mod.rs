//! The journal format for Jaeger, Zipkin and Milo spans after privacy rules have been applied.
//!
//! Redaction does not rewrite the original bytes. It decodes the spans, and writes them in this format: OTLP, plus
//! extras. One implementation can then redact all three formats, and data that no rule covers is unchanged.
//!
//! This module also describes datagrams of those formats, for an operator.
mod format;
mod redact;
#[cfg(test)]
mod tests;

pub use format::Spans;
pub(super) use redact::redact;

use super::cost::SPAN_BYTES;
use super::fate::{Fate, Judge};
use super::otlp::each;
use super::otlp::proto::{Malformed, put_bytes};
use super::otlp::slices::SLICE_BYTES;
use super::{Decoded, Entry, Format, Redacted};
use metlog_model::rows::MessageRows;
use metlog_model::span::SpanRows;
use metlog_model::span::proto::TracesData;
use prost::Message as _;
use serde_json::{Value, json};

/// The number of the only field of [`Item`].
const SPANS_FIELD: u32 = 1;

/// This format needs no state from one datagram to the next.
#[derive(Debug, Default)]
pub struct Scratch;

impl crate::FormatScratch for Scratch {}

/// A journaled datagram: a list of spans.
#[derive(Clone, PartialEq, prost::Message)]
struct Item {
    #[prost(message, repeated, tag = "1")]
    spans: Vec<Span>,
}

/// One span.
#[derive(Clone, PartialEq, prost::Message)]
struct Span {
    /// The span alone, with its resource and scope.
    #[prost(message, optional, tag = "1")]
    traces: Option<TracesData>,
    /// The format that the span arrived in.
    #[prost(string, tag = "2")]
    source: String,
    #[prost(message, repeated, tag = "3")]
    extras: Vec<Extra>,
    #[prost(double, optional, tag = "4")]
    sampling_probability: Option<f64>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Extra {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
}

/// Removes or replaces the spans of a datagram of this format, as `judge` decides.
pub(crate) fn edit(datagram: &[u8], judge: Judge<'_>) -> Redacted {
    fn only_span(data: &TracesData) -> Option<&metlog_model::span::proto::Span> {
        data.resource_spans.first()?.scope_spans.first()?.spans.first()
    }
    let mut apply_fate = |span: &mut Span| {
        let Some(original) = span.traces.as_ref().and_then(only_span) else { return true };
        let data = match judge(&original.span_id) {
            Fate::Keep => return true,
            Fate::Drop => return false,
            Fate::Replace(data) => data,
        };
        // The extra `zipkin.tags` says how many of the leading attributes are tags. The replacement may have different
        // attributes, so that count is removed.
        span.extras.retain(|extra| extra.key != "zipkin.tags");
        span.traces = Some(data);
        true
    };
    let mut kept = Vec::new();
    let read = each_span(datagram, |mut span| {
        if apply_fate(&mut span) {
            kept.append(&mut Item { spans: vec![span] }.encode_to_vec());
        }
    });
    match read {
        Ok(()) => Redacted { datagram: (!kept.is_empty()).then_some(kept), ..Redacted::default() },
        Err(Malformed) => Redacted::refused("spans_bad_protobuf"),
    }
}

/// Like OTLP's [`each_slice`](super::otlp::slices::each_slice), for a datagram of this format. Concatenated slices are
/// a datagram again.
///
/// # Errors
/// If the datagram is not a list, or `visit` fails.
pub fn each_slice(
    datagram: &[u8],
    constant_bytes: usize,
    mut visit: impl FnMut(&[u8]) -> Result<(), Malformed>,
) -> Result<(), Malformed> {
    let mut slice = Vec::new();
    let mut slice_bytes = 0;
    each(datagram, SPANS_FIELD, |span| {
        put_bytes(SPANS_FIELD, span, &mut slice);
        slice_bytes += span.len() + SPAN_BYTES + constant_bytes;
        if slice_bytes >= SLICE_BYTES {
            visit(&slice)?;
            slice.clear();
            slice_bytes = 0;
        }
        Ok(())
    })?;
    if slice.is_empty() { Ok(()) } else { visit(&slice) }
}

/// Decodes the spans of an [`Item`] one at a time, because a span takes several times its size as a value.
fn each_span(datagram: &[u8], mut visit: impl FnMut(Span)) -> Result<(), Malformed> {
    each(datagram, SPANS_FIELD, |span| Span::decode(span).map(&mut visit).map_err(|_| Malformed))
}

/// Decodes one datagram with fresh scratch space, without touching the listener's state.
fn decoded<F: Format>(datagram: &[u8], received_at: i64) -> Decoded {
    let mut scratch = super::Scratch::default();
    let mut out = Decoded::default();
    F::decode(datagram, Entry { index: 0, received_at }, &mut scratch, &mut out);
    out
}

/// Describes each row that a datagram yields, and anything refused.
///
/// # Errors
/// The reason, if no part of the datagram is readable.
pub(super) fn describe<F: Format>(datagram: &[u8]) -> Result<Vec<Value>, String> {
    let mut out = decoded::<F>(datagram, 0);
    let batches = [out.rows.of::<SpanRows>().finish(), out.rows.of::<MessageRows>().finish()];
    let mut values = Vec::new();
    for batch in batches {
        let mut writer = arrow::json::ArrayWriter::new(Vec::new());
        let batch = batch.map_err(|error| error.to_string())?;
        writer.write(&batch).and_then(|()| writer.finish()).map_err(|error| error.to_string())?;
        let rows: Option<Vec<Value>> = serde_json::from_slice(&writer.into_inner()).ok();
        values.extend(rows.unwrap_or_default());
    }
    if values.is_empty()
        && let Some((reason, _)) = out.counts.rejected.first()
    {
        return Err((*reason).to_owned());
    }
    values.extend(out.counts.rejected.iter().map(|(reason, count)| json!({"refused": reason, "count": count})));
    Ok(values)
}
