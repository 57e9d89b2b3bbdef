//! Converts Zipkin's v1 spans to v2. Source: openzipkin/zipkin, zipkin2.v1.V1SpanConverter.
//!
//! In v1, annotations with endpoints express what v2 has fields for. A v1 span may hold both sides of a call, and then
//! becomes two v2 spans with the same id:
//!
//! ```text
//! v1 annotations                             v2 spans
//! cs (client send) at 10, cr (recv) at 50    client, from 10 for 40
//! sr (server recv) at 20, ss (send) at 45    server, from 20 for 25, shared
//! ```
use super::span::{Endpoint, Span};
use crate::{Decoded, Entry};
use metlog_model::span::SpanKind;
use std::borrow::Cow;

/// A span as received.
#[derive(Debug, Default)]
pub(super) struct V1Span<'a> {
    pub trace_id: [u8; 16],
    pub id: [u8; 8],
    pub parent_id: [u8; 8],
    pub name: Cow<'a, str>,
    /// The start in µs since 1970 UTC; 0 if the sender gave none.
    pub timestamp: u64,
    /// The duration in µs; 0 if the sender gave none.
    pub duration: u64,
    pub debug: bool,
    pub annotations: Vec<Annotation<'a>>,
    pub binary_annotations: Vec<BinaryAnnotation<'a>>,
}

/// An event in a span: one of the codes in [`SIDES`], such as `cs`, or any other text.
#[derive(Debug)]
pub(super) struct Annotation<'a> {
    /// The event's time in µs since 1970 UTC.
    pub timestamp: u64,
    pub value: Cow<'a, str>,
    /// The endpoint that recorded the event.
    pub endpoint: Option<Endpoint<'a>>,
}

/// A binary annotation: a tag, or an address.
#[derive(Debug)]
pub(super) struct BinaryAnnotation<'a> {
    pub key: Cow<'a, str>,
    pub value: Cow<'a, str>,
    pub endpoint: Option<Endpoint<'a>>,
}

/// One *side* of a call or message, as a v1 span describes it.
struct Side {
    kind: SpanKind,
    /// The text of the annotation that marks the side's start.
    begin: &'static str,
    /// The text of the annotation that marks the side's end.
    end: &'static str,
    /// The key of the binary annotation that holds the remote address.
    address: &'static str,
}

/// The sides that v1 knows, with Zipkin's codes:
///
/// ```text
/// side       begin                end                 address
/// client     cs  client send      cr  client receive  sa  server address
/// server     sr  server receive   ss  server send     ca  client address
/// producer   ms  message send     ws  wire send       ma  message broker's address
/// consumer   wr  wire receive     mr  message receive ma
/// ```
const SIDES: [Side; 4] = [
    Side { kind: SpanKind::Client, begin: "cs", end: "cr", address: "sa" },
    Side { kind: SpanKind::Server, begin: "sr", end: "ss", address: "ca" },
    Side { kind: SpanKind::Producer, begin: "ms", end: "ws", address: "ma" },
    Side { kind: SpanKind::Consumer, begin: "wr", end: "mr", address: "ma" },
];

impl<'a> V1Span<'a> {
    /// The first annotation with this text.
    fn find_annotation(&self, value: &str) -> Option<&Annotation<'a>> {
        self.annotations.iter().find(|annotation| annotation.value == value)
    }

    /// True if the span has an annotation for the start or the end of this side.
    fn has_side(&self, side: &Side) -> bool {
        self.find_annotation(side.begin).is_some() || self.find_annotation(side.end).is_some()
    }

    /// The endpoint of the address annotation with this key.
    fn address(&self, key: &str) -> Option<&Endpoint<'a>> {
        let address = self.binary_annotations.iter().find(|binary| binary.key == key && is_address(binary))?;
        address.endpoint.as_ref()
    }

    /// The endpoint of the first annotation that has one, or else of the first tag that has one.
    fn first_endpoint(&self) -> Option<&Endpoint<'a>> {
        if let Some(endpoint) = self.annotations.iter().find_map(|annotation| annotation.endpoint.as_ref()) {
            return Some(endpoint);
        }
        let mut tags = self.binary_annotations.iter().filter(|binary| !is_address(binary));
        tags.find_map(|tag| tag.endpoint.as_ref())
    }

    /// The v2 span for one side of a call; `None` if that side has no annotations. `is_only_side` is true if no other
    /// side has any.
    ///
    /// The v1 span's own timestamp and duration take precedence over the annotations' times, except for the server of a
    /// span with several sides.
    fn side(&self, side: &Side, is_only_side: bool) -> Option<Span<'a>> {
        let kind = side.kind;
        let begin = self.find_annotation(side.begin);
        let end = self.find_annotation(side.end);
        let first = begin.or(end)?;
        let mut span = self.base_span(kind, first.endpoint.clone().unwrap_or_default());
        if let Some(begin) = begin {
            span.timestamp = begin.timestamp;
            if let Some(end) = end {
                // A duration of 0 would mean "not given", so the minimum is 1 µs.
                span.duration = end.timestamp.saturating_sub(begin.timestamp).max(1);
            }
        } else if kind == SpanKind::Consumer {
            // Most consumers record only `mr`, and are then an instant at that time.
            span.timestamp = first.timestamp;
        }
        if is_only_side || kind != SpanKind::Server {
            if self.timestamp != 0 {
                span.timestamp = self.timestamp;
            }
            if self.duration != 0 {
                span.duration = self.duration;
            }
        }
        // In Zipkin, a *shared* span is a server span that continues a span that its client started. That is the case
        // if the v1 span also has another side, or has no start time of its own.
        span.shared = kind == SpanKind::Server && (!is_only_side || self.timestamp == 0);
        span.remote = self.address(side.address).cloned().unwrap_or_default();
        Some(span)
    }

    /// A v2 span with this span's ids, name and debug flag, but no times.
    fn base_span(&self, kind: SpanKind, local: Endpoint<'a>) -> Span<'a> {
        Span {
            trace_id: self.trace_id,
            id: self.id,
            parent_id: self.parent_id,
            name: self.name.clone(),
            kind,
            local,
            debug: self.debug,
            ..Span::default()
        }
    }

    /// The v2 span for a v1 span that has none of the annotations in [`SIDES`]. The local endpoint is the first one
    /// found, and the kind is inferred from the addresses.
    fn without_sides(&self) -> Span<'a> {
        let (kind, remote) = match (self.address("sa"), self.address("ca")) {
            (Some(server), None) => (SpanKind::Client, server.clone()),
            (None, Some(client)) => (SpanKind::Server, client.clone()),
            (Some(server), Some(_)) => (SpanKind::Unspecified, server.clone()),
            (None, None) => (SpanKind::Unspecified, Endpoint::default()),
        };
        let mut span = self.base_span(kind, self.first_endpoint().cloned().unwrap_or_default());
        span.timestamp = self.timestamp;
        span.duration = self.duration;
        span.remote = remote;
        span
    }
}

/// True if a binary annotation is an address: the key is `sa`, `ca` or `ma`, an endpoint is given, and the value is
/// `true`, as a bool or a string.
fn is_address(binary: &BinaryAnnotation<'_>) -> bool {
    matches!(&*binary.key, "sa" | "ca" | "ma") && binary.endpoint.is_some() && binary.value == "true"
}

/// True if an annotation with this text marks the start or the end of a side, and so does not become an event.
fn marks_a_side(value: &str) -> bool {
    SIDES.iter().any(|side| value == side.begin || value == side.end)
}

/// Converts a v1 span to one v2 span for each of its sides, and writes those spans as rows of `out`. Each event and tag
/// goes to the side whose endpoint recorded it. `entry` holds the time of receipt, and `bytes` is the original input,
/// which is reported with a refusal.
pub(super) fn write(v1_span: &V1Span<'_>, entry: Entry, out: &mut Decoded, bytes: &[u8]) {
    let has_one_side = SIDES.iter().filter(|side| v1_span.has_side(side)).count() == 1;
    let mut spans: Vec<Span<'_>> = SIDES.iter().filter_map(|side| v1_span.side(side, has_one_side)).collect();
    if spans.is_empty() {
        spans.push(v1_span.without_sides());
    }
    for Annotation { timestamp, value, endpoint } in &v1_span.annotations {
        if marks_a_side(value) {
            continue;
        }
        let side = side_of(&mut spans, endpoint.as_ref());
        side.annotations.push((*timestamp, value.clone()));
    }
    let tags = v1_span.binary_annotations.iter().filter(|binary| !is_address(binary));
    for BinaryAnnotation { key, value, endpoint } in tags {
        // `lc` names a local component; without a value it only supplies the endpoint.
        if key == "lc" && value.is_empty() {
            continue;
        }
        let side = side_of(&mut spans, endpoint.as_ref());
        side.tags.push((key.clone(), value.clone()));
    }
    // Each side counts as a span of its own, so one v1 span may be counted as two rows.
    for span in &spans {
        span.write(entry, out, bytes);
    }
}

/// The span whose local endpoint is `endpoint`, or else the first span.
fn side_of<'s, 'a>(spans: &'s mut [Span<'a>], endpoint: Option<&Endpoint<'a>>) -> &'s mut Span<'a> {
    let at = spans.iter().position(|span| Some(&span.local) == endpoint).unwrap_or(0);
    &mut spans[at]
}
