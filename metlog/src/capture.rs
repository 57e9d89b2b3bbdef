//! Decodes the datagrams that [`Destination::capture`](crate::Destination) collects for tests.
use crate::lock::lock;
use crate::text::hex;
use metlog_wire::Message;
use metlog_wire::span::{SpanKind, Status, Value};
use metlog_wire::v1::{Attributes, Datagram, Frame, SpanView};
use std::sync::{Arc, Mutex};

/// A captured span. Attribute values are formatted as strings.
#[derive(Debug, Clone, PartialEq)]
pub struct CapturedSpan {
    /// The trace's id, 32 hexadecimal digits.
    pub trace_id: String,
    /// The span's id, 16 hexadecimal digits.
    pub span_id: String,
    /// The parent's id, 16 digits; zeros for a root.
    pub parent_span_id: String,
    /// The operation's name.
    pub name: String,
    /// The span's own service, or else the client's logger.
    pub service: String,
    /// The span's role in a call.
    pub kind: SpanKind,
    /// How the span ended.
    pub status: Status,
    /// The status description.
    pub status_message: String,
    /// Start, ns since 1970 UTC.
    pub start_unix_nanos: i64,
    /// The span's duration, ns.
    pub duration_nanos: i64,
    /// W3C trace flags, plus OTLP's remote-parent bits.
    pub flags: u32,
    /// W3C `tracestate`.
    pub trace_state: String,
    /// The span's attributes, as keys and values.
    pub attributes: Vec<(String, String)>,
    /// The name and attributes of each event.
    pub events: Vec<(String, Vec<(String, String)>)>,
    /// The trace and span IDs of each link.
    pub links: Vec<(String, String)>,
    /// How many attributes, events and links were left out, in that order.
    pub dropped: [u32; 3],
}

impl CapturedSpan {
    fn from_view(view: &SpanView<'_>) -> CapturedSpan {
        CapturedSpan {
            trace_id: hex(&view.trace_id),
            span_id: hex(&view.span_id),
            parent_span_id: hex(&view.parent_span_id),
            name: view.name.to_owned(),
            service: view.service.to_owned(),
            kind: view.kind,
            status: view.status,
            status_message: view.status_message.to_owned(),
            start_unix_nanos: view.start_unix_nanos,
            duration_nanos: view.duration_nanos,
            flags: view.flags,
            trace_state: view.trace_state.to_owned(),
            attributes: texts(view.attributes),
            events: view.events.map(|event| (event.name.to_owned(), texts(event.attributes))).collect(),
            links: view.links.map(|link| (hex(&link.trace_id), hex(&link.span_id))).collect(),
            dropped: [view.dropped_attributes, view.dropped_events, view.dropped_links],
        }
    }
}

fn texts(attributes: Attributes<'_>) -> Vec<(String, String)> {
    let text = |value: Value<'_>| match value {
        Value::Str(text) => text.to_owned(),
        Value::Int(number) => number.to_string(),
        Value::Double(number) => number.to_string(),
        Value::Bool(value) => value.to_string(),
        Value::Bytes(bytes) | Value::Nested(bytes) => hex(bytes),
    };
    attributes.map(|(key, value)| (key.to_owned(), text(value))).collect()
}

/// Everything that was sent to a capturing destination, kept without bound until taken or cleared. Clones share the
/// data.
///
/// Call [`flush`](crate::flush) before reading, because the sender thread delivers asynchronously.
#[derive(Debug, Clone, Default)]
pub struct Captured {
    contents: Arc<Mutex<Contents>>,
}

#[derive(Debug, Default)]
struct Contents {
    datagrams: Vec<Vec<u8>>,
    lines: Vec<String>,
}

impl Captured {
    /// The messages, in the order in which they were sent.
    pub fn messages(&self) -> Vec<Message> {
        let contents = lock(&self.contents);
        let datagrams = contents.datagrams.iter().filter_map(|bytes| Datagram::decode(bytes).ok());
        datagrams.flat_map(|datagram| datagram.messages()).flatten().map(|message| message.to_message()).collect()
    }

    /// The spans, in the order in which they ended.
    pub fn spans(&self) -> Vec<CapturedSpan> {
        let contents = lock(&self.contents);
        let datagrams = contents.datagrams.iter().filter_map(|bytes| Datagram::decode(bytes).ok());
        let frames = datagrams.flat_map(|datagram| datagram.frames()).flatten();
        frames
            .filter_map(|frame| if let Frame::Span(view) = frame { Some(CapturedSpan::from_view(&view)) } else { None })
            .collect()
    }

    /// The datagrams of messages, as they would have gone over the network.
    pub fn datagrams(&self) -> Vec<Vec<u8>> {
        lock(&self.contents).datagrams.clone()
    }

    /// Removes and returns the datagrams in one step, so that a datagram that arrives meanwhile is not missed.
    pub fn take_datagrams(&self) -> Vec<Vec<u8>> {
        std::mem::take(&mut lock(&self.contents).datagrams)
    }

    /// The statsd lines, in the order in which they were sent.
    pub fn statsd_lines(&self) -> Vec<String> {
        lock(&self.contents).lines.clone()
    }

    /// Discards everything captured so far.
    pub fn clear(&self) {
        *lock(&self.contents) = Contents::default();
    }

    /// Holds up the sender thread while `work` runs.
    #[cfg(all(test, feature = "metrics"))]
    pub(crate) fn stall_during(&self, work: impl FnOnce()) {
        let _contents = lock(&self.contents);
        work();
    }

    pub(crate) fn keep_datagram(&self, bytes: &[u8]) {
        lock(&self.contents).datagrams.push(bytes.to_owned());
    }

    pub(crate) fn keep_lines(&self, bytes: &[u8]) {
        lock(&self.contents).lines.extend(String::from_utf8_lossy(bytes).lines().map(str::to_owned));
    }
}
