//! v1 spans, in which annotations with endpoints (`cs`, `sr` and so on) express what v2 has fields for. A v1 span may
//! hold both sides of a call, and then becomes two v2 spans: the client's and the server's, which is `shared`. Source:
//! openzipkin/zipkin, zipkin2.v1.V1SpanConverter.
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
    /// µs since 1970 UTC; 0 if there is none.
    pub timestamp: u64,
    /// µs; 0 if there is none.
    pub duration: u64,
    pub debug: bool,
    /// µs since 1970 UTC, what happened, and where.
    pub annotations: Vec<(u64, Cow<'a, str>, Option<Endpoint<'a>>)>,
    pub binary: Vec<Binary<'a>>,
}

/// A binary annotation: a tag, or an address.
#[derive(Debug)]
pub(super) struct Binary<'a> {
    pub key: Cow<'a, str>,
    pub value: Cow<'a, str>,
    pub endpoint: Option<Endpoint<'a>>,
}

/// Each span kind's start, end and remote address annotations.
const SIDES: [(SpanKind, &str, &str, &str); 4] = [
    (SpanKind::Client, "cs", "cr", "sa"),
    (SpanKind::Server, "sr", "ss", "ca"),
    (SpanKind::Producer, "ms", "ws", "ma"),
    (SpanKind::Consumer, "mr", "wr", "ma"),
];

impl<'a> V1Span<'a> {
    fn first(&self, value: &str) -> Option<&(u64, Cow<'a, str>, Option<Endpoint<'a>>)> {
        self.annotations.iter().find(|(_, of, _)| of == value)
    }

    fn address(&self, key: &str) -> Option<&Endpoint<'a>> {
        self.binary.iter().find(|of| of.key == key && is_address(of)).and_then(|of| of.endpoint.as_ref())
    }

    /// The span for one side; uses annotation times if the span has none of its own.
    fn side(&self, (kind, begin, end, address): (SpanKind, &str, &str, &str), is_only: bool) -> Option<Span<'a>> {
        let begins = self.first(begin);
        let ends = self.first(end);
        let endpoint = begins.or(ends)?.2.clone().unwrap_or_default();
        let mut span = self.bare(kind, endpoint);
        if let Some((at, ..)) = begins {
            span.timestamp = *at;
            if let Some((end, ..)) = ends {
                span.duration = end.saturating_sub(*at).max(1);
            }
        }
        if is_only || kind != SpanKind::Server {
            span.timestamp = if self.timestamp != 0 { self.timestamp } else { span.timestamp };
            span.duration = if self.duration != 0 { self.duration } else { span.duration };
        }
        // A server without its own start time continues a span that its client started.
        span.shared = kind == SpanKind::Server && (!is_only || self.timestamp == 0);
        span.remote = self.address(address).cloned().unwrap_or_default();
        Some(span)
    }

    fn bare(&self, kind: SpanKind, local: Endpoint<'a>) -> Span<'a> {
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

    /// A span with none of the known annotations: takes whatever endpoint it has, and infers its kind from an address.
    fn only(&self) -> Span<'a> {
        let tagged = self.binary.iter().filter(|of| !is_address(of)).find_map(|of| of.endpoint.clone());
        let local = self.annotations.iter().find_map(|(.., endpoint)| endpoint.clone()).or(tagged);
        let (kind, remote) = match (self.address("sa"), self.address("ca")) {
            (Some(server), None) => (SpanKind::Client, server.clone()),
            (None, Some(client)) => (SpanKind::Server, client.clone()),
            (Some(server), Some(_)) => (SpanKind::Unspecified, server.clone()),
            (None, None) => (SpanKind::Unspecified, Endpoint::default()),
        };
        let mut span = self.bare(kind, local.unwrap_or_default());
        span.timestamp = self.timestamp;
        span.duration = self.duration;
        span.remote = remote;
        span
    }
}

/// `sa`, `ca` and `ma` are addresses if their value is `true`, however it is encoded.
fn is_address(of: &Binary<'_>) -> bool {
    matches!(&*of.key, "sa" | "ca" | "ma") && of.endpoint.is_some() && of.value == "true"
}

/// Writes the v2 equivalent of a v1 span.
pub(super) fn write(old: &V1Span<'_>, at: Entry, out: &mut Decoded, bytes: &[u8]) {
    let there = SIDES.iter().filter(|(_, begin, end, _)| old.first(begin).or(old.first(end)).is_some()).count();
    let mut spans: Vec<Span<'_>> = SIDES.iter().filter_map(|side| old.side(*side, there == 1)).collect();
    if spans.is_empty() {
        spans.push(old.only());
    }
    let is_known = |value: &str| SIDES.iter().any(|(_, begin, end, _)| value == *begin || value == *end);
    for (timestamp, value, endpoint) in old.annotations.iter().filter(|(_, value, _)| !is_known(value)) {
        let side = side_of(&mut spans, endpoint.as_ref());
        side.annotations.push((*timestamp, value.clone()));
    }
    for Binary { key, value, endpoint } in old.binary.iter().filter(|of| !is_address(of)) {
        // `lc` names a local component; without a value it only supplies the endpoint.
        if key == "lc" && value.is_empty() {
            continue;
        }
        let side = side_of(&mut spans, endpoint.as_ref());
        side.tags.push((key.clone(), value.clone()));
    }
    // Both sides count: one span on the wire becomes two rows.
    spans.iter().for_each(|span| span.write(at, out, bytes));
}

/// The span that is at an endpoint, or else the first.
fn side_of<'s, 'a>(spans: &'s mut [Span<'a>], endpoint: Option<&Endpoint<'a>>) -> &'s mut Span<'a> {
    let at = spans.iter().position(|span| endpoint.is_some_and(|endpoint| span.local == *endpoint)).unwrap_or(0);
    &mut spans[at]
}
