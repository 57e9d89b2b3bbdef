//! Encodes spans for a wire datagram. Attributes, events and links are encoded as they are added, into an `Encoded`.
//! When the span ends, a `SpanDraft` assembles those bytes into the span's frame.
//!
//! `span` decodes the frame, and defines its flags and the bytes (`TEXT`, `INT`, …) that give an attribute's type.
//! Signed numbers are zigzag-encoded.
use super::span::{
    BYTES, DOUBLE, FALSE, FRAME_SPAN, INT, NESTED, SPAN_RESOURCE, SPAN_SERVICE, STATUS_PROBABILITY, TEXT, TRUE,
};
use super::{MESSAGE_ORIGIN, encoder::Room, zigzag};
use crate::span::{SpanKind, Status, Value};
use crate::varint;

/// A list of already encoded attributes, events or links. The list does not record its items' kind, so use a separate
/// list for each kind.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Encoded {
    bytes: Vec<u8>,
    count: u32,
}

impl Encoded {
    /// The number of items.
    pub fn len(&self) -> u32 {
        self.count
    }

    /// True if there are no items.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The encoded size of all items, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Removes all items, keeping the buffer.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.count = 0;
    }

    /// Adds an attribute.
    pub fn attribute(&mut self, key: &str, value: Value<'_>) {
        put_attribute(&mut self.bytes, key, value);
        self.count += 1;
    }

    /// Adds an event at an offset (ns) from the span's start.
    pub fn event<'t>(
        &mut self,
        after_nanos: i64,
        name: &str,
        attributes: impl ExactSizeIterator<Item = (&'t str, Value<'t>)>,
    ) {
        varint::put(zigzag(after_nanos), &mut self.bytes);
        put_bytes(&mut self.bytes, name.as_bytes());
        self.finish_item(attributes);
    }

    /// Adds a link.
    pub fn link<'t>(
        &mut self,
        trace_id: [u8; 16],
        span_id: [u8; 8],
        trace_state: &str,
        flags: u32,
        attributes: impl ExactSizeIterator<Item = (&'t str, Value<'t>)>,
    ) {
        self.bytes.extend_from_slice(&trace_id);
        self.bytes.extend_from_slice(&span_id);
        put_bytes(&mut self.bytes, trace_state.as_bytes());
        varint::put(flags.into(), &mut self.bytes);
        self.finish_item(attributes);
    }

    /// Finishes an event or link: writes its attributes, and then 0 as its count of dropped attributes.
    fn finish_item<'t>(&mut self, attributes: impl ExactSizeIterator<Item = (&'t str, Value<'t>)>) {
        varint::put(attributes.len() as u64, &mut self.bytes);
        for (key, value) in attributes {
            put_attribute(&mut self.bytes, key, value);
        }
        varint::put(0, &mut self.bytes);
        self.count += 1;
    }

    /// Sets the count of dropped attributes of the event or link that was just added, by replacing its trailing 0.
    pub fn dropped_attributes(&mut self, count: u32) {
        if count > 0 && self.bytes.last() == Some(&0) {
            self.bytes.pop();
            varint::put(count.into(), &mut self.bytes);
        }
    }
}

fn put_bytes(bytes: &mut Vec<u8>, text: &[u8]) {
    varint::put(text.len() as u64, bytes);
    bytes.extend_from_slice(text);
}

fn put_attribute(bytes: &mut Vec<u8>, key: &str, value: Value<'_>) {
    put_bytes(bytes, key.as_bytes());
    match value {
        Value::Str(text) => {
            bytes.push(TEXT);
            put_bytes(bytes, text.as_bytes());
        }
        Value::Int(number) => {
            bytes.push(INT);
            varint::put(zigzag(number), bytes);
        }
        Value::Double(number) => {
            bytes.push(DOUBLE);
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        Value::Bool(value) => bytes.push(if value { TRUE } else { FALSE }),
        Value::Bytes(value) => {
            bytes.push(BYTES);
            put_bytes(bytes, value);
        }
        Value::Nested(value) => {
            bytes.push(NESTED);
            put_bytes(bytes, value);
        }
    }
}

/// A span to encode.
#[derive(Debug, Clone, Copy, Default)]
pub struct SpanDraft<'a> {
    /// The trace's id.
    pub trace_id: [u8; 16],
    /// The span's id.
    pub span_id: [u8; 8],
    /// The parent span's id; zeros for a root.
    pub parent_span_id: [u8; 8],
    /// Start, ns since 1970 UTC.
    pub start_unix_nanos: i64,
    /// The span's duration, ns.
    pub duration_nanos: i64,
    /// W3C trace flags.
    pub flags: u32,
    /// The span's role in a call.
    pub kind: SpanKind,
    /// How the span ended.
    pub status: Status,
    /// Why the operation failed; may be empty.
    pub status_message: &'a str,
    /// The operation's name.
    pub name: &'a str,
    /// W3C `tracestate`.
    pub trace_state: &'a str,
    /// The probability with which the span's trace was sampled, if known.
    pub sampling_probability: Option<f64>,
    /// The span's service, if not the header's logger; at most [`NAME_BYTES_MAX`](crate::limits::NAME_BYTES_MAX) bytes.
    pub service: Option<&'a str>,
    /// Hostname and pid, if they differ from the header's.
    pub origin: Option<(&'a str, i64)>,
    /// Attributes of the span's resource, such as `service.version`.
    pub resource: Option<&'a Encoded>,
    /// The span's attributes, if any.
    pub attributes: Option<&'a Encoded>,
    /// The span's events, if any.
    pub events: Option<&'a Encoded>,
    /// The span's links, if any.
    pub links: Option<&'a Encoded>,
    /// How many attributes, events and links were left out, in that order.
    pub dropped: [u32; 3],
}

impl SpanDraft<'_> {
    /// Writes the span's frame, without the length in front, into `room`, the datagram's free space. `opened_at` is the
    /// time in the datagram's header. Returns `None` if the frame does not fit.
    pub(super) fn put(&self, opened_at: i64, room: &mut Room<'_>) -> Option<()> {
        let flag = |present: bool, flag: u8| if present { flag } else { 0 };
        room.byte(
            FRAME_SPAN
                | self.kind.number() as u8
                | flag(self.service.is_some(), SPAN_SERVICE)
                | flag(self.origin.is_some(), MESSAGE_ORIGIN)
                | flag(self.resource.is_some(), SPAN_RESOURCE),
        )?;
        room.bytes(&self.trace_id)?;
        room.bytes(&self.span_id)?;
        room.bytes(&self.parent_span_id)?;
        // The start is sent in ns relative to `opened_at`, which is in µs.
        room.varint(zigzag(self.start_unix_nanos.saturating_sub(opened_at.saturating_mul(1_000))))?;
        room.varint(zigzag(self.duration_nanos))?;
        room.varint(self.flags.into())?;
        room.byte(self.status.number() as u8 | flag(self.sampling_probability.is_some(), STATUS_PROBABILITY))?;
        room.text(self.status_message)?;
        room.text(self.name)?;
        room.text(self.trace_state)?;
        if let Some(probability) = self.sampling_probability {
            room.bytes(&probability.to_le_bytes())?;
        }
        if let Some(service) = self.service {
            room.name(service)?;
        }
        if let Some((hostname, pid)) = self.origin {
            room.name(hostname)?;
            room.varint(zigzag(pid))?;
        }
        if let Some(resource) = self.resource {
            put_items(Some(resource), room)?;
        }
        put_items(self.attributes, room)?;
        put_items(self.events, room)?;
        put_items(self.links, room)?;
        room.varints(&self.dropped.map(u64::from))
    }
}

/// Writes a count and that many encoded items. `None` is written as no items.
fn put_items(encoded: Option<&Encoded>, room: &mut Room<'_>) -> Option<()> {
    let Some(encoded) = encoded else { return room.varint(0) };
    room.varint(encoded.count.into())?;
    room.bytes(&encoded.bytes)
}
