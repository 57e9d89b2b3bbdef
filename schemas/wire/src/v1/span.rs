//! Decodes the span frames of a wire datagram, without allocating.
//!
//! A span is validated completely when it is read. Its attributes, events and links stay encoded, and iterators decode
//! them on demand, which then cannot fail.
//!
//! `Reader::text` returns bytes that follow a varint length, and `Reader::name` bytes that follow a one-byte length.
//! Neither checks for UTF-8. `unzigzag` turns a varint back into a signed number. `MESSAGE_ORIGIN` is the flag, shared
//! with messages, for a frame that has its own hostname and pid.
use super::reader::Reader;
use super::{Header, MESSAGE_ORIGIN, Refusal, unzigzag, utf8};
use crate::span::{SpanKind, Status, Value};

/// The frame flag that marks a span.
pub(super) const FRAME_SPAN: u8 = 0b0100_0000;
// A span's first byte also holds its kind, and a flag for each optional part that follows.
pub(super) const KIND_MASK: u8 = 0b0000_0111;
pub(super) const SPAN_SERVICE: u8 = 0b0000_1000;
pub(super) const SPAN_RESOURCE: u8 = 0b0010_0000;
const FLAGS_KNOWN: u8 = FRAME_SPAN | KIND_MASK | SPAN_SERVICE | MESSAGE_ORIGIN | SPAN_RESOURCE;
// The status byte holds the status, a flag for a sampling probability that follows, and reserved bits.
pub(super) const STATUS_MASK: u8 = 0b0000_0011;
pub(super) const STATUS_PROBABILITY: u8 = 0b0000_0100;
const STATUS_UNKNOWN: u8 = 0b1111_1000;

// The byte that precedes an attribute's value, and gives its type.
pub(super) const TEXT: u8 = 0;
pub(super) const INT: u8 = 1;
pub(super) const DOUBLE: u8 = 2;
pub(super) const FALSE: u8 = 3;
pub(super) const TRUE: u8 = 4;
pub(super) const BYTES: u8 = 5;
pub(super) const NESTED: u8 = 6;

/// A span borrowed from a datagram.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SpanView<'a> {
    /// The trace id; all zeros means missing.
    pub trace_id: [u8; 16],
    /// The span id; all zeros means missing.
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
    /// The span's own service, or else the header's logger.
    pub service: &'a str,
    /// The span's own hostname, or else the header's.
    pub hostname: &'a str,
    /// The span's own pid, or else the header's.
    pub pid: i64,
    /// Attributes of the span's resource, such as `service.version`.
    pub resource: Attributes<'a>,
    /// The span's attributes.
    pub attributes: Attributes<'a>,
    /// What happened during the span.
    pub events: Events<'a>,
    /// Other spans that this span is related to.
    pub links: Links<'a>,
    /// The number of attributes that the sender left out.
    pub dropped_attributes: u32,
    /// The number of events that the sender left out.
    pub dropped_events: u32,
    /// The number of links that the sender left out.
    pub dropped_links: u32,
}

/// Attributes that were checked when the span was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Attributes<'a> {
    rest: &'a [u8],
}

impl<'a> Iterator for Attributes<'a> {
    type Item = (&'a str, Value<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        next_item(&mut self.rest, read_attribute)
    }
}

/// Something that happened during a span.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct EventView<'a> {
    /// The event's time, ns since 1970 UTC.
    pub unix_nanos: i64,
    /// The event's name.
    pub name: &'a str,
    /// The event's attributes.
    pub attributes: Attributes<'a>,
    /// The number of attributes that the sender left out.
    pub dropped_attributes: u32,
}

/// Events that were checked when the span was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Events<'a> {
    /// The span's start, to which the events' times are relative.
    start: i64,
    rest: &'a [u8],
}

impl<'a> Iterator for Events<'a> {
    type Item = EventView<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        next_item(&mut self.rest, |reader| read_event(reader, self.start))
    }
}

/// Another span that a span is related to.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LinkView<'a> {
    /// The linked span's trace id.
    pub trace_id: [u8; 16],
    /// The linked span's id.
    pub span_id: [u8; 8],
    /// The linked span's W3C `tracestate`.
    pub trace_state: &'a str,
    /// The linked span's W3C trace flags.
    pub flags: u32,
    /// Attributes of the link.
    pub attributes: Attributes<'a>,
    /// The number of attributes that the sender left out.
    pub dropped_attributes: u32,
}

/// Links that were checked when the span was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Links<'a> {
    rest: &'a [u8],
}

impl<'a> Iterator for Links<'a> {
    type Item = LinkView<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        next_item(&mut self.rest, read_link)
    }
}

/// The result of reading one attribute, event or link. The outer error stops all reading, because the item's end is
/// unknown. The inner error means that the item is complete but has invalid UTF-8. That error is reported only after
/// the whole span has been read, so that a truncated span is always refused as truncated.
type Parsed<T> = Result<Result<T, Refusal>, Refusal>;

/// Reads a span frame. Bytes after the frame's last value are ignored, since a later version may add values there.
pub(super) fn read<'a>(body: &'a [u8], header: &Header<'a>) -> Result<SpanView<'a>, Refusal> {
    let reader = &mut Reader::new(body);
    let flags = reader.byte()?;
    // The flags are checked first, because an unknown flag may change the layout of everything after it.
    if flags & !FLAGS_KNOWN != 0 {
        return Err(Refusal::UnknownVersion);
    }
    let kind = SpanKind::of_number((flags & KIND_MASK).into()).ok_or(Refusal::UnknownVersion)?;
    let trace_id = reader.array()?;
    let span_id = reader.array()?;
    let parent_span_id = reader.array()?;
    // The start is sent in ns relative to `opened_at`, which is in µs.
    let start = header.opened_at.saturating_mul(1_000).saturating_add(unzigzag(reader.varint()?));
    let duration_nanos = unzigzag(reader.varint()?);
    let trace_flags = reader.varint_u32()?;
    let status = reader.byte()?;
    let status_message = reader.text()?;
    let name = reader.text()?;
    let trace_state = reader.text()?;
    let sampling_probability = if status & STATUS_PROBABILITY != 0 { Some(reader.f64()?) } else { None };
    let service = if flags & SPAN_SERVICE != 0 { Some(reader.name()?) } else { None };
    let origin = if flags & MESSAGE_ORIGIN != 0 { Some((reader.name()?, reader.varint()?)) } else { None };
    let resource = if flags & SPAN_RESOURCE != 0 { read_attributes(reader)? } else { Ok(Attributes::default()) };
    let attributes = read_attributes(reader)?;
    let events = read_list(reader, |reader| read_event(reader, start))?;
    let links = read_list(reader, read_link)?;
    let dropped_attributes = reader.varint_u32()?;
    let dropped_events = reader.varint_u32()?;
    let dropped_links = reader.varint_u32()?;
    if status & STATUS_UNKNOWN != 0 {
        return Err(Refusal::UnknownVersion);
    }
    // The whole frame has been read, so invalid UTF-8 may now be reported (see `Parsed`).
    Ok(SpanView {
        trace_id,
        span_id,
        parent_span_id,
        start_unix_nanos: start,
        duration_nanos,
        flags: trace_flags,
        kind,
        status: Status::of_number((status & STATUS_MASK).into()).ok_or(Refusal::UnknownVersion)?,
        status_message: utf8(status_message)?,
        name: utf8(name)?,
        trace_state: utf8(trace_state)?,
        sampling_probability,
        service: service.map_or(Ok(header.logger), utf8)?,
        hostname: origin.map_or(Ok(header.hostname), |(hostname, _)| utf8(hostname))?,
        pid: origin.map_or(i64::from(header.pid), |(_, pid)| unzigzag(pid)),
        resource: resource?,
        attributes: attributes?,
        events: Events { start, rest: events? },
        links: Links { rest: links? },
        dropped_attributes,
        dropped_events,
        dropped_links,
    })
}

/// Reads a count and that many items, and returns the items' bytes.
fn read_list<'a, T>(reader: &mut Reader<'a>, read_item: impl Fn(&mut Reader<'a>) -> Parsed<T>) -> Parsed<&'a [u8]> {
    let count = reader.varint()?;
    let start = reader.rest;
    let mut first_refusal = None;
    for _ in 0..count {
        let item = read_item(reader)?;
        if first_refusal.is_none() {
            first_refusal = item.err();
        }
    }
    match first_refusal {
        Some(refusal) => Ok(Err(refusal)),
        None => Ok(Ok(reader.taken_since(start))),
    }
}

/// Takes the next item off the bytes that [`read_list`] returned.
fn next_item<'a, T>(rest: &mut &'a [u8], read_item: impl Fn(&mut Reader<'a>) -> Parsed<T>) -> Option<T> {
    let mut reader = Reader::new(rest);
    let item = read_item(&mut reader).ok()?;
    *rest = reader.rest;
    item.ok()
}

fn read_attributes<'a>(reader: &mut Reader<'a>) -> Parsed<Attributes<'a>> {
    Ok(read_list(reader, read_attribute)?.map(|rest| Attributes { rest }))
}

fn read_attribute<'a>(reader: &mut Reader<'a>) -> Parsed<(&'a str, Value<'a>)> {
    let key = reader.text()?;
    let value = match reader.byte()? {
        TEXT => utf8(reader.text()?).map(Value::Str),
        INT => Ok(Value::Int(unzigzag(reader.varint()?))),
        DOUBLE => Ok(Value::Double(reader.f64()?)),
        FALSE => Ok(Value::Bool(false)),
        TRUE => Ok(Value::Bool(true)),
        BYTES => Ok(Value::Bytes(reader.text()?)),
        NESTED => Ok(Value::Nested(reader.text()?)),
        // A value of an unknown type has an unknown length, so nothing after the value can be read.
        _ => return Err(Refusal::UnknownVersion),
    };
    Ok(value.and_then(|value| Ok((utf8(key)?, value))))
}

fn read_event<'a>(reader: &mut Reader<'a>, span_start: i64) -> Parsed<EventView<'a>> {
    let unix_nanos = span_start.saturating_add(unzigzag(reader.varint()?));
    let name = reader.text()?;
    let attributes = read_attributes(reader)?;
    let dropped_attributes = reader.varint_u32()?;
    Ok(attributes
        .and_then(|attributes| Ok(EventView { unix_nanos, name: utf8(name)?, attributes, dropped_attributes })))
}

fn read_link<'a>(reader: &mut Reader<'a>) -> Parsed<LinkView<'a>> {
    let trace_id = reader.array()?;
    let span_id = reader.array()?;
    let trace_state = reader.text()?;
    let flags = reader.varint_u32()?;
    let attributes = read_attributes(reader)?;
    let dropped_attributes = reader.varint_u32()?;
    Ok(attributes.and_then(|attributes| {
        Ok(LinkView { trace_id, span_id, trace_state: utf8(trace_state)?, flags, attributes, dropped_attributes })
    }))
}
