//! Decodes the spans of Milo, a tracing framework whose tracers send spans to Scribe. A Scribe message holds a series
//! of *frames*, each with a magic number, a length and one Thrift span. Source: lenn0x/Milo-Tracing-Framework,
//! if/milo.thrift.
//!
//! The two sides of a call share a span id and report separately, which gives two rows, of the kinds `client` and
//! `server`. The rows are stored as they arrive, at any time and in any order, and are joined into one span when the
//! trace is read. Both rows are named after the called service.
//!
//! A root span has no events, so its times are taken from the calls that are logged in the same message.
//!
//! ```text
//! span              events                                 the row's start and end
//! root              none                                   10 to 40, from its call
//! call, by client   CLIENT_SEND at 10, CLIENT_RECV at 40   10 to 40
//! call, by server   SERVER_RECV at 15, SERVER_SEND at 35   15 to 35
//! ```
//!
//! `entry` holds the message's time of receipt. `out` collects the rows, and counts each span as accepted or refused.
use crate::cost::{SPAN_BYTES, Scale};
use crate::thrift::{Binary, FieldType, Protocol, Result, struct_list, text};
use crate::{Decoded, Entry};
use metlog_model::span::{SpanKind, SpanRow, SpanRows, Value};
use std::borrow::Cow;
use std::collections::HashMap;

/// The fields of a span.
mod span_field {
    pub(super) const TRACE_ID: i16 = 1;
    pub(super) const NAME: i16 = 2;
    pub(super) const ID: i16 = 3;
    pub(crate) const PARENT_ID: i16 = 4;
    pub(crate) const CLIENT_HOST: i16 = 5;
    pub(crate) const SERVER_HOST: i16 = 6;
    pub(crate) const EVENTS: i16 = 7;
    pub(crate) const ANNOTATIONS: i16 = 8;
    pub(super) const COUNTERS: i16 = 9;
}

/// The fields of an event.
mod event_field {
    pub(super) const TIMESTAMP: i16 = 1;
    pub(super) const TYPE: i16 = 2;
    pub(super) const VALUE: i16 = 3;
}

/// The Scribe category of Milo's log entries.
pub(crate) const CATEGORY: &[u8] = b"Milo-Trace";
/// The first bytes of a frame.
const MAGIC: [u8; 4] = [0x8b, 0xad, 0xf0, 0x0d];
/// The size of a frame's header: [`MAGIC`] and the span's length.
const HEAD_BYTES: usize = 8;
const NANOS_PER_MICRO: u64 = 1_000;

/// Splits a Scribe message into frames, each with its header. Trailing bytes that are not a frame are the last item.
pub fn frames(message: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = message;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let frame_bytes = span_of(rest).map_or(rest.len(), |span| HEAD_BYTES + span.len());
        let (frame, after) = rest.split_at(frame_bytes);
        rest = after;
        Some(frame)
    })
}

/// The encoded span in the frame at the start of the bytes; `None` if no complete frame is there.
fn span_of(frame: &[u8]) -> Option<&[u8]> {
    let rest = frame.strip_prefix(&MAGIC)?;
    let (length, rest) = rest.split_first_chunk::<4>()?;
    rest.get(..u32::from_be_bytes(*length) as usize)
}

/// Weighs a Scribe message, without its text.
pub(super) fn weigh(message: &[u8], scale: &mut Scale<'_>) {
    for frame in frames(message) {
        scale.add_resources(1);
        if scale.is_exact {
            scale.add_thrift_span(&mut Binary::new(span_of(frame).unwrap_or_default()));
        } else {
            scale.add_item(SPAN_BYTES, 0);
            scale.doubt_thrift(frame.len());
        }
    }
}

/// Decodes a Scribe message. Each frame becomes a row or is refused individually; invalid framing ends the message.
pub(super) fn decode(message: &[u8], entry: Entry, out: &mut Decoded) {
    if message.is_empty() {
        out.reject(entry, "empty", 1, message);
    }
    let calls = calls_by_parent(message);
    for frame in frames(message) {
        let Some(span) = span_of(frame) else {
            out.reject(entry, "milo_bad_frame", 1, frame);
            continue;
        };
        match read_span(Binary::new(span)) {
            Ok(span) => span.write(span.times(&calls), entry, out, frame),
            Err(error) => out.reject(entry, error.reason(), 1, frame),
        }
    }
}

/// A first and a last time, in µs since 1970.
#[derive(Clone, Copy)]
struct Bounds {
    first: u64,
    last: u64,
}

impl Bounds {
    /// The smallest bounds that cover both `self` and `other`.
    fn with(self, other: Bounds) -> Bounds {
        Bounds { first: self.first.min(other.first), last: self.last.max(other.last) }
    }
}

/// Identifies the child spans of one parent that were reported by one side: the client, or the server.
#[derive(PartialEq, Eq, Hash)]
struct Children {
    trace_id: i64,
    parent_id: i64,
    is_client_side: bool,
}

/// For each parent span, the earliest and latest time of its child calls in this message. These times stand in for the
/// times of a root span, which has no events.
fn calls_by_parent(message: &[u8]) -> HashMap<Children, Bounds> {
    let mut calls: HashMap<Children, Bounds> = HashMap::new();
    for encoded in frames(message).filter_map(span_of) {
        let Ok(span) = read_span(Binary::new(encoded)) else { continue };
        let Some(bounds) = span.call_bounds() else { continue };
        let is_client_side = span.bounds_of(&CLIENT_EVENTS).is_some();
        let children = Children { trace_id: span.trace_id, parent_id: span.parent_id, is_client_side };
        calls.entry(children).and_modify(|known| *known = known.with(bounds)).or_insert(bounds);
    }
    calls
}

/// The indexes in [`EVENTS`] of the events that a client records.
const CLIENT_EVENTS: [usize; 2] = [1, 2];
/// The indexes in [`EVENTS`] of the events that a server records.
const SERVER_EVENTS: [usize; 2] = [3, 4];
/// The indexes in [`EVENTS`] of the events that belong to neither side.
const OTHER_EVENTS: [usize; 2] = [0, CUSTOM_EVENT];
const CUSTOM_EVENT: usize = 5;

/// Event names, indexed by number.
const EVENTS: [&str; 6] = ["UNKNOWN", "CLIENT_SEND", "CLIENT_RECV", "SERVER_SEND", "SERVER_RECV", "CUSTOM"];

struct Event<'a> {
    /// µs since 1970 UTC.
    timestamp: u64,
    /// An index in [`EVENTS`].
    r#type: usize,
    value: Cow<'a, str>,
}

/// A decoded Milo span. A root has a `parent_id` of 0, or of its own `id`.
#[derive(Default)]
struct Span<'a> {
    trace_id: i64,
    name: Cow<'a, str>,
    id: i64,
    parent_id: i64,
    client_host: Cow<'a, str>,
    server_host: Cow<'a, str>,
    events: Vec<Event<'a>>,
    annotations: Vec<(Cow<'a, str>, Cow<'a, str>)>,
    counters: Vec<(Cow<'a, str>, i64)>,
}

fn read_span(mut reader: Binary<'_>) -> Result<Span<'_>> {
    let mut span = Span::default();
    let mut last_field_id = 0;
    while let Some((id, kind)) = reader.field(&mut last_field_id)? {
        match (id, kind) {
            (span_field::TRACE_ID, FieldType::I64) => span.trace_id = reader.i64()?,
            (span_field::NAME, FieldType::Bytes) => span.name = text(&mut reader)?,
            (span_field::ID, FieldType::I64) => span.id = reader.i64()?,
            (span_field::PARENT_ID, FieldType::I64) => span.parent_id = reader.i64()?,
            (span_field::CLIENT_HOST, FieldType::Bytes) => span.client_host = text(&mut reader)?,
            (span_field::SERVER_HOST, FieldType::Bytes) => span.server_host = text(&mut reader)?,
            (span_field::EVENTS, FieldType::List) => read_events(&mut reader, &mut span)?,
            (span_field::ANNOTATIONS, FieldType::Map) => read_annotations(&mut reader, &mut span)?,
            (span_field::COUNTERS, FieldType::Map) => read_counters(&mut reader, &mut span)?,
            _ => reader.skip(kind)?,
        }
    }
    Ok(span)
}

/// Reads a span's annotations, a map from text to text. A map of other types is skipped.
fn read_annotations<'a>(reader: &mut Binary<'a>, span: &mut Span<'a>) -> Result<()> {
    let (key_type, value_type, len) = reader.map()?;
    for _ in 0..len {
        if (key_type, value_type) == (FieldType::Bytes, FieldType::Bytes) {
            span.annotations.push((text(reader)?, text(reader)?));
        } else {
            reader.skip_element(key_type)?;
            reader.skip_element(value_type)?;
        }
    }
    Ok(())
}

/// Reads a span's counters, a map from text to numbers. A map of other types is skipped.
fn read_counters<'a>(reader: &mut Binary<'a>, span: &mut Span<'a>) -> Result<()> {
    let (key_type, value_type, len) = reader.map()?;
    for _ in 0..len {
        if (key_type, value_type) == (FieldType::Bytes, FieldType::I64) {
            span.counters.push((text(reader)?, reader.i64()?));
        } else {
            reader.skip_element(key_type)?;
            reader.skip_element(value_type)?;
        }
    }
    Ok(())
}

fn read_events<'a>(reader: &mut Binary<'a>, span: &mut Span<'a>) -> Result<()> {
    for _ in 0..struct_list(reader)? {
        let mut event = Event { timestamp: 0, r#type: 0, value: Cow::Borrowed("") };
        let mut last_field_id = 0;
        while let Some((id, kind)) = reader.field(&mut last_field_id)? {
            match (id, kind) {
                (event_field::TIMESTAMP, FieldType::I64) => event.timestamp = u64::try_from(reader.i64()?).unwrap_or(0),
                (event_field::TYPE, FieldType::I32) => {
                    // A number that is not in `EVENTS` becomes 0, `UNKNOWN`.
                    event.r#type =
                        usize::try_from(reader.i32()?).ok().filter(|index| *index < EVENTS.len()).unwrap_or(0);
                }
                (event_field::VALUE, FieldType::Bytes) => event.value = text(reader)?,
                _ => reader.skip(kind)?,
            }
        }
        span.events.push(event);
    }
    Ok(())
}

impl Span<'_> {
    /// The side of the call that reported the span.
    fn kind(&self) -> SpanKind {
        match (self.bounds_of(&CLIENT_EVENTS), self.bounds_of(&SERVER_EVENTS)) {
            (Some(_), None) => SpanKind::Client,
            (None, Some(_)) => SpanKind::Server,
            _ => SpanKind::Unspecified,
        }
    }

    /// The times of the earliest and the latest event of these types. The order of a send and a receive is not relied
    /// on, because one of Milo's own clients swaps the two.
    fn bounds_of(&self, types: &[usize]) -> Option<Bounds> {
        let events = self.events.iter().filter(|event| types.contains(&event.r#type));
        events.map(|event| Bounds { first: event.timestamp, last: event.timestamp }).reduce(Bounds::with)
    }

    /// A call's start and end by a single clock: the client's if the span has client events, or else the server's.
    fn call_bounds(&self) -> Option<Bounds> {
        self.bounds_of(&CLIENT_EVENTS).or_else(|| self.bounds_of(&SERVER_EVENTS))
    }

    /// The span's start and end. A span without client or server events, such as a root, covers its own events and its
    /// child calls. The client sides of those calls are preferred, because their times come from the same host's clock.
    fn times(&self, calls: &HashMap<Children, Bounds>) -> Option<Bounds> {
        if let Some(bounds) = self.call_bounds() {
            return Some(bounds);
        }
        let children = |is_client_side| Children { trace_id: self.trace_id, parent_id: self.id, is_client_side };
        // `children(true)` are the calls as their clients reported them, and `children(false)` as their servers did.
        match (calls.get(&children(true)).copied(), self.bounds_of(&OTHER_EVENTS)) {
            (Some(client_sides), Some(own_events)) => Some(client_sides.with(own_events)),
            (Some(bounds), None) | (None, Some(bounds)) => Some(bounds),
            (None, None) => calls.get(&children(false)).copied(),
        }
    }

    /// The span's service. A call is named `Service.method`, after the called service. A root's name may be just the
    /// name of its program.
    fn service(&self) -> &str {
        let is_root = self.parent_id == 0 || self.parent_id == self.id;
        let fallback = if is_root { &*self.name } else { "" };
        self.name.split_once('.').map_or(fallback, |(service, _)| service)
    }

    /// Writes the span as a row, or counts its refusal. `bytes` is the span's frame.
    fn write(&self, times: Option<Bounds>, entry: Entry, out: &mut Decoded, bytes: &[u8]) {
        let rows = out.rows.of::<SpanRows>();
        let kind = self.kind();
        let host = if kind == SpanKind::Client { &self.client_host } else { &self.server_host };
        let mut resource = rows.resource("milo");
        resource.attribute("service.name", Value::Str(self.service()));
        if !host.is_empty() {
            resource.attribute("host.name", Value::Str(host));
        }
        let mut row = rows.begin();
        // Milo's trace ids have 64 bits, and are padded with leading zeros to 128.
        row.trace_id(u128::from(self.trace_id.cast_unsigned()).to_be_bytes());
        row.span_id(self.id.to_be_bytes()).name(&self.name).kind(kind);
        if self.parent_id != self.id {
            row.parent_span_id(self.parent_id.to_be_bytes());
        }
        self.write_times(&mut row, times, entry);
        for (key, value) in &self.annotations {
            row.attribute(key, Value::Str(value));
        }
        for (key, count) in &self.counters {
            row.attribute(key, Value::Int(*count));
        }
        for (key, host) in [("milo.client_host", &self.client_host), ("milo.server_host", &self.server_host)] {
            if !host.is_empty() {
                row.extra(key, host);
            }
        }
        match row.commit(entry.received_at) {
            Ok(()) => out.counts.fact(),
            Err(refusal) => out.reject(entry, refusal.reason(), 1, bytes),
        }
    }

    /// Writes the span's start, end and events. A span without times starts when it was received.
    fn write_times(&self, row: &mut SpanRow<'_>, times: Option<Bounds>, entry: Entry) {
        let nanos = |micros: u64| micros.checked_mul(NANOS_PER_MICRO).unwrap_or(0);
        match times {
            Some(Bounds { first, last }) => {
                row.start(nanos(first));
                if last > first {
                    row.end(nanos(last));
                }
            }
            None => {
                row.start(nanos(entry.received_at.cast_unsigned())).extra("milo.timestamp", "absent");
            }
        }
        for event in &self.events {
            // Custom events are named by their text, all others by their type.
            let is_custom = event.r#type == CUSTOM_EVENT && !event.value.is_empty();
            let name = if is_custom { &*event.value } else { EVENTS[event.r#type] };
            // The 0 is the number of dropped attributes, which Milo does not have.
            row.event(nanos(event.timestamp), name, 0);
            if is_custom {
                row.event_attribute("milo.event", Value::Str(EVENTS[event.r#type]));
            } else if !event.value.is_empty() {
                row.event_attribute("value", Value::Str(&event.value));
            }
        }
    }
}
