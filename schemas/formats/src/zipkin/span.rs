//! A Zipkin v2 span, and its conversion to a row of `spans`. All of Zipkin's encodings are decoded into this type.
//!
//! ```text
//! Zipkin                           row of spans
//! local endpoint                   the resource's service.name and host.ip
//! remote endpoint                  the attributes peer.service, net.peer.ip and net.peer.port
//! tags                             attributes; error and otel.status_* also set the status
//! annotations                      events
//! debug, shared, whole endpoints   extras
//! ```
//!
//! The column `extras` keeps what has no column of its own, so that the span can be returned as Zipkin sent it.
use crate::{Decoded, Entry};
use metlog_model::span::{Refusal, SpanKind, SpanRow, SpanRows, Status, Value};
use serde_json::json;
use std::borrow::Cow;

const NANOS_PER_MICRO: u64 = 1_000;

/// A span's local or remote endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Endpoint<'a> {
    pub service: Cow<'a, str>,
    pub ipv4: Cow<'a, str>,
    pub ipv6: Cow<'a, str>,
    pub port: u16,
}

impl Endpoint<'_> {
    /// True if no field is set.
    pub(super) fn is_empty(&self) -> bool {
        self.service.is_empty() && !self.has_address()
    }

    fn has_address(&self) -> bool {
        !self.ipv4.is_empty() || !self.ipv6.is_empty() || self.port != 0
    }

    /// The IPv4 address, or else the IPv6 address; empty if there is neither.
    fn ip(&self) -> &str {
        if self.ipv4.is_empty() { &self.ipv6 } else { &self.ipv4 }
    }

    /// Zipkin's JSON form, omitting empty fields.
    fn json(&self) -> String {
        let mut endpoint = serde_json::Map::new();
        for (key, text) in [("serviceName", &self.service), ("ipv4", &self.ipv4), ("ipv6", &self.ipv6)] {
            if !text.is_empty() {
                endpoint.insert(key.to_owned(), json!(text));
            }
        }
        if self.port != 0 {
            endpoint.insert("port".to_owned(), json!(self.port));
        }
        serde_json::Value::from(endpoint).to_string()
    }
}

/// A Zipkin v2 span, borrowed from the input.
#[derive(Debug, Clone, Default)]
pub(super) struct Span<'a> {
    pub trace_id: [u8; 16],
    pub id: [u8; 8],
    pub parent_id: [u8; 8],
    pub name: Cow<'a, str>,
    pub kind: SpanKind,
    /// The start in µs since 1970 UTC; 0 if the sender gave none.
    pub timestamp: u64,
    /// The duration in µs; 0 if the sender gave none.
    pub duration: u64,
    pub local: Endpoint<'a>,
    pub remote: Endpoint<'a>,
    /// Each annotation's time in µs since 1970 UTC, and its text.
    pub annotations: Vec<(u64, Cow<'a, str>)>,
    pub tags: Vec<(Cow<'a, str>, Cow<'a, str>)>,
    pub debug: bool,
    /// True for a server's span that has the same id as its client's span.
    pub shared: bool,
}

impl Span<'_> {
    /// Writes the span as a row of `out` and counts it as accepted, or counts its refusal. `entry` holds the time of
    /// receipt, and `bytes` is the original input, which is reported with a refusal.
    pub(super) fn write(&self, entry: Entry, out: &mut Decoded, bytes: &[u8]) {
        let rows = out.rows.of::<SpanRows>();
        // Nanosecond timestamps overflow in 2554.
        let Some(start) = self.timestamp.checked_mul(NANOS_PER_MICRO) else {
            return out.reject(entry, Refusal::Timestamp.reason(), 1, bytes);
        };
        self.write_resource(rows);
        let mut row = rows.begin();
        row.start(start);
        self.write_row(&mut row, entry);
        match row.commit(entry.received_at) {
            Ok(()) => out.counts.fact(),
            Err(refusal) => out.reject(entry, refusal.reason(), 1, bytes),
        }
    }

    fn write_resource(&self, rows: &mut SpanRows) {
        let mut resource = rows.resource("zipkin");
        resource.attribute("service.name", Value::Str(&self.local.service));
        if !self.local.ip().is_empty() {
            resource.attribute("host.ip", Value::Str(self.local.ip()));
        }
    }

    /// Fills a row whose start is already set to the span's timestamp.
    fn write_row(&self, row: &mut SpanRow<'_>, entry: Entry) {
        row.trace_id(self.trace_id).span_id(self.id).name(&self.name).kind(self.kind);
        // As in Zipkin, a span that is its own parent is a root.
        if self.parent_id != self.id {
            row.parent_span_id(self.parent_id);
        }
        // Every row needs a time, so a span without one starts at its time of receipt, and an extra records that.
        if self.timestamp == 0 {
            row.start(entry.received_at.cast_unsigned().saturating_mul(NANOS_PER_MICRO));
            row.extra("zipkin.timestamp", "absent");
        }
        if self.duration != 0 {
            row.duration(self.duration.wrapping_mul(NANOS_PER_MICRO));
        }
        self.write_tags(row);
        self.write_remote(row);
        // An event's last argument is its number of dropped attributes, which Zipkin does not have.
        for (timestamp, value) in &self.annotations {
            row.event(timestamp.checked_mul(NANOS_PER_MICRO).unwrap_or(0), value, 0);
        }
        for (key, is_set) in [("zipkin.debug", self.debug), ("zipkin.shared", self.shared)] {
            if is_set {
                row.extra(key, "true");
            }
        }
        if self.local.has_address() {
            row.extra("zipkin.local", &self.local.json());
        }
    }

    /// Writes the tags as attributes, and the status that follows from them.
    fn write_tags(&self, row: &mut SpanRow<'_>) {
        let mut status = Status::Unset;
        let mut message = "";
        for (key, value) in &self.tags {
            row.attribute(key, Value::Str(value));
            match (&**key, &**value) {
                // In Zipkin, any value of `error` marks an error, and may be the error's message. metlog makes an
                // exception for `false`.
                ("error", "false") => (),
                ("error", text) => {
                    status = Status::Error;
                    if !matches!(text, "true" | "") {
                        message = text;
                    }
                }
                ("otel.status_code", word) if status == Status::Unset => {
                    status = Status::of_word(&word.to_ascii_lowercase()).unwrap_or_default();
                }
                ("otel.status_description", text) => message = text,
                _ => (),
            }
        }
        if status != Status::Unset {
            row.status(status, message);
        }
    }

    /// Writes the remote endpoint as an extra, and as attributes under the keys that other tracers use, unless a tag
    /// has such a key. The extra `zipkin.tags` tells a reader how many of the attributes were tags.
    fn write_remote(&self, row: &mut SpanRow<'_>) {
        if self.remote.is_empty() {
            return;
        }
        row.extra("zipkin.remote", &self.remote.json());
        row.extra("zipkin.tags", &self.tags.len().to_string());
        for (key, text) in [("peer.service", &*self.remote.service), ("net.peer.ip", self.remote.ip())] {
            if !text.is_empty() && self.tags.iter().all(|(tag, _)| tag != key) {
                row.attribute(key, Value::Str(text));
            }
        }
        if self.remote.port != 0 && self.tags.iter().all(|(tag, _)| tag != "net.peer.port") {
            row.attribute("net.peer.port", Value::Int(i64::from(self.remote.port)));
        }
    }
}

/// Parses a hexadecimal id of up to `N` bytes. A shorter id is padded with leading zeros, and a longer one is invalid.
pub(super) fn id<const N: usize>(digits: &str) -> Option<[u8; N]> {
    if digits.is_empty() || digits.len() > 2 * N {
        return None;
    }
    let mut id = [0; N];
    // The digits are read from the right, and fill the bytes from the last one: low half first, then high half.
    for (at, digit) in digits.bytes().rev().enumerate() {
        let value = char::from(digit).to_digit(16)? as u8;
        id[N - 1 - at / 2] |= value << (4 * (at % 2));
    }
    Some(id)
}
