//! Property tests of wire v1: any message, heartbeat or span is decoded as it was encoded, and a corrupted datagram
//! never makes the decoder panic.
#![allow(clippy::unwrap_used)]
use metlog_wire::limits::{DATAGRAM_BYTES_MAX, NAME_BYTES_MAX};
use metlog_wire::message::ENV_VERSION_WIRE;
use metlog_wire::span::{SpanKind, Status, Value};
use metlog_wire::v1::{
    Datagram, Draft, Drops, Encoded, Encoder, Frame, HEARTBEAT_SENDER, Header, Heartbeat, Refusal, Report, SigningKey,
    SpanDraft,
};
use metlog_wire::{Message, Severity};
use proptest::prelude::*;

/// A hostname, logger, type or key ID, cut to the length that the format allows.
fn name() -> impl Strategy<Value = String> {
    "\\PC{0,60}".prop_map(|name| metlog_wire::short::truncated(&name, NAME_BYTES_MAX).to_owned())
}

prop_compose! {
    fn message()(
        timestamp in any::<i64>(),
        names in (name(), name(), name(), prop_oneof![Just(ENV_VERSION_WIRE.to_owned()), name()]),
        severity in 0..8u8,
        pid in any::<i64>(),
        tokens in prop::collection::vec("\\PC{0,20}", 0..5),
        payload in prop_oneof![any::<String>(), "\\PC{200,400}"],
        fields in prop::collection::vec(("\\PC{0,10}", any::<String>()), 0..5),
    ) -> Message {
        let (r#type, logger, hostname, env_version) = names;
        let severity = Severity::new(severity).unwrap();
        Message { timestamp, r#type, logger, severity, hostname, pid, tokens, payload, fields, env_version }
    }
}

/// A sending process: the values of its datagrams' header, and its settings.
#[derive(Debug, Clone)]
struct Sender {
    id: u64,
    pid: u32,
    hostname: String,
    logger: String,
    key: Option<SigningKey>,
    /// The largest datagram, in bytes.
    capacity: usize,
    opened_at: i64,
}

impl Sender {
    fn encoder(&self) -> Encoder {
        Encoder::new(self.capacity, self.id, self.pid, &self.hostname, &self.logger, self.key.clone())
    }
}

prop_compose! {
    fn sender()(
        (id, pid) in any::<(u64, u32)>(),
        (hostname, logger) in (name(), name()),
        key in prop::option::of((name(), prop::collection::vec(any::<u8>(), 0..100))),
        capacity in 256..DATAGRAM_BYTES_MAX,
        // The difference from any timestamp must fit in an i64; real clocks are not further off.
        opened_at in 0..4_000_000_000_000_000i64,
    ) -> Sender {
        let key = key.map(|(id, secret)| SigningKey { id, secret });
        Sender { id, pid, hostname, logger, key, capacity, opened_at }
    }
}

/// Adds a message, and returns whether the message fit. Like the client, omits values that are already in the header.
fn push(encoder: &mut Encoder, sender: &Sender, message: &Message) -> bool {
    let own_origin = message.hostname != sender.hostname || message.pid != i64::from(sender.pid);
    let draft = Draft {
        timestamp: message.timestamp,
        severity: message.severity,
        r#type: &message.r#type,
        logger: (message.logger != sender.logger).then_some(&*message.logger),
        origin: own_origin.then_some((&*message.hostname, message.pid)),
        env_version: (message.env_version != ENV_VERSION_WIRE).then_some(&*message.env_version),
        payload: &message.payload,
    };
    let fields = message.fields.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    encoder.push(sender.opened_at, &draft, message.tokens.iter().map(String::as_str), fields).is_ok()
}

/// Overwrites one byte for each change, which is a position and the new byte.
fn corrupt(bytes: &mut [u8], changes: &[(prop::sample::Index, u8)]) {
    for (position, byte) in changes {
        let at = position.index(bytes.len());
        bytes[at] = *byte;
    }
}

proptest! {
    /// Guarantees: the header, the signature and every message that fit are decoded as they were encoded.
    #[test]
    fn what_is_written_is_read(
        sender in sender(),
        mut messages in prop::collection::vec(message(), 0..8),
        (sequence, dropped) in any::<(u64, u64)>(),
    ) {
        // A frame stores the difference from `opened_at`, which must fit an `i64`.
        for message in &mut messages {
            message.timestamp = message.timestamp.clamp(i64::MIN / 2, i64::MAX / 2);
        }
        let mut encoder = sender.encoder();
        // Keep only the messages that fit into the datagram.
        messages.retain(|message| push(&mut encoder, &sender, message));
        let bytes = encoder.finish(sequence, dropped).to_vec();
        if !messages.is_empty() {
            prop_assert!(bytes.len() <= sender.capacity);
        }
        let datagram = Datagram::decode(&bytes).unwrap();
        let header = datagram.header;
        prop_assert_eq!((header.sender, header.pid), (sender.id, sender.pid));
        prop_assert_eq!((header.sequence, header.dropped), (sequence, dropped));
        prop_assert_eq!((header.hostname, header.logger), (sender.hostname.as_str(), sender.logger.as_str()));
        prop_assert_eq!(header.key_id, sender.key.as_ref().map(|key| key.id.as_str()));
        prop_assert_eq!(datagram.heartbeat, None);
        if let Some(key) = &sender.key {
            prop_assert_eq!(datagram.verify(&key.secret), Ok(()));
        }
        let found: Vec<Message> = datagram.messages().map(|message| message.unwrap().to_message()).collect();
        prop_assert_eq!(found, messages);
        encoder.clear();
        prop_assert!(Datagram::decode(encoder.finish(0, 0)).unwrap().messages().next().is_none());
    }

    /// Guarantees: a heartbeat agrees with its sender's other datagrams, and leaves the one in progress untouched.
    #[test]
    fn a_heartbeat_is_read_as_it_was_written(
        sender in sender(),
        message in message(),
        (next, dropped) in any::<(u64, u64)>(),
    ) {
        let mut encoder = sender.encoder();
        let _ = push(&mut encoder, &sender, &message);
        let ordinary_sequence = 3;
        let ordinary_dropped = 4;
        let before = encoder.finish(ordinary_sequence, ordinary_dropped).to_vec();
        let bytes = encoder.heartbeat(sender.opened_at, next, dropped);
        let datagram = Datagram::decode(&bytes).unwrap();
        prop_assert_eq!(datagram.heartbeat, Some(Heartbeat { sender: sender.id, next, dropped }));
        let header = Header {
            sender: HEARTBEAT_SENDER,
            sequence: 0,
            opened_at: sender.opened_at,
            dropped: 0,
            ..Datagram::decode(&before).unwrap().header
        };
        prop_assert_eq!(datagram.header, header);
        prop_assert!(datagram.messages().next().is_none());
        if let Some(key) = &sender.key {
            prop_assert_eq!(datagram.verify(&key.secret), Ok(()));
        }
        let report = Report { first_sent_at: sender.opened_at, drops: Drops { invalid: dropped, ..Drops::default() } };
        let with_report = encoder.report(sender.opened_at, next, report);
        let reported = Datagram::decode(&with_report).unwrap();
        prop_assert_eq!((datagram.report, reported.report), (None, Some(report)));
        prop_assert_eq!((reported.header, reported.heartbeat), (header, datagram.heartbeat));
        prop_assert_eq!(encoder.finish(ordinary_sequence, ordinary_dropped), before);
    }

    #[test]
    fn a_corrupted_datagram_causes_no_panic(
        sender in sender(),
        message in message(),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..6),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut encoder = sender.encoder();
        // Add the message three times, or as often as it fits.
        while encoder.messages() < 3 && push(&mut encoder, &sender, &message) {}
        let mut bytes = encoder.finish(1, 2).to_vec();
        corrupt(&mut bytes, &changes);
        // Truncate about half of the datagrams.
        bytes.truncate(cut.index(bytes.len() * 2).min(bytes.len()));
        if let Ok(datagram) = Datagram::decode(&bytes) {
            let _ = datagram.verify(b"key");
            for message in datagram.messages().flatten() {
                let _ = message.to_message();
            }
        }
    }
}

/// An attribute's value that owns its contents.
#[derive(Debug, Clone, PartialEq)]
enum OwnedValue {
    Str(String),
    Int(i64),
    Double(f64),
    Bool(bool),
    Bytes(Vec<u8>),
    Nested(Vec<u8>),
}

impl OwnedValue {
    fn value(&self) -> Value<'_> {
        match self {
            OwnedValue::Str(text) => Value::Str(text),
            OwnedValue::Int(number) => Value::Int(*number),
            OwnedValue::Double(number) => Value::Double(*number),
            OwnedValue::Bool(value) => Value::Bool(*value),
            OwnedValue::Bytes(bytes) => Value::Bytes(bytes),
            OwnedValue::Nested(bytes) => Value::Nested(bytes),
        }
    }
}

/// Attributes, as keys and values.
type Pairs = Vec<(String, OwnedValue)>;

fn pairs() -> impl Strategy<Value = Pairs> {
    let bytes = || prop::collection::vec(any::<u8>(), 0..8);
    let value = prop_oneof![
        any::<String>().prop_map(OwnedValue::Str),
        any::<i64>().prop_map(OwnedValue::Int),
        (-1e300..1e300_f64).prop_map(OwnedValue::Double),
        any::<bool>().prop_map(OwnedValue::Bool),
        bytes().prop_map(OwnedValue::Bytes),
        bytes().prop_map(OwnedValue::Nested),
    ];
    prop::collection::vec(("\\PC{0,8}", value), 0..5)
}

fn borrowed(pairs: &Pairs) -> impl ExactSizeIterator<Item = (&str, Value<'_>)> {
    pairs.iter().map(|(key, value)| (key.as_str(), value.value()))
}

fn encoded(pairs: &Pairs) -> Encoded {
    let mut encoded = Encoded::default();
    for (key, value) in borrowed(pairs) {
        encoded.attribute(key, value);
    }
    encoded
}

/// An event: its time in ns after the span's start, its name, its attributes, and the number of dropped attributes.
type Event = (i32, String, Pairs, u32);
/// A link: its trace ID, span ID, trace state, flags and attributes.
type Link = ([u8; 16], [u8; 8], String, u32, Pairs);
/// A span's lists: the resource's attributes, if any, and the span's attributes, events and links.
type SpanLists = (Option<Pairs>, Pairs, Vec<Event>, Vec<Link>);

fn span_lists() -> impl Strategy<Value = SpanLists> {
    let events = prop::collection::vec((any::<i32>(), "\\PC{0,8}", pairs(), any::<u32>()), 0..4);
    let links = prop::collection::vec((any::<[u8; 16]>(), any::<[u8; 8]>(), "[a-z]{0,4}", any::<u32>(), pairs()), 0..4);
    (prop::option::of(pairs()), pairs(), events, links)
}

proptest! {
    /// Guarantees: a span round-trips, and no mutation of its bytes makes the reader panic.
    #[test]
    fn spans_are_read_as_they_were_written(
        sender in sender(),
        (trace_id, span_id, parent_span_id) in any::<([u8; 16], [u8; 8], [u8; 8])>(),
        (start, duration, flags) in (0..4_000_000_000_000_000_000_i64, any::<i64>(), any::<u32>()),
        (kind, status) in (0..6_i32, 0..3_i32),
        (name, message, trace_state) in ("\\PC{0,20}", "\\PC{0,8}", "[a-z=,]{0,8}"),
        (service, origin) in (prop::option::of(name()), prop::option::of((name(), any::<i64>()))),
        probability in prop::option::of(0.0..1.0_f64),
        (resource, attributes, events, links) in span_lists(),
        dropped in any::<[u32; 3]>(),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
    ) {
        let encoded_resource = resource.as_ref().map(encoded);
        let mut encoded_events = Encoded::default();
        let mut encoded_links = Encoded::default();
        for (after, name, pairs, dropped) in &events {
            encoded_events.event(i64::from(*after), name, borrowed(pairs));
            encoded_events.dropped_attributes(*dropped);
        }
        for (trace_id, span_id, state, flags, pairs) in &links {
            encoded_links.link(*trace_id, *span_id, state, *flags, borrowed(pairs));
        }
        let encoded_attributes = encoded(&attributes);
        let draft = SpanDraft {
            trace_id, span_id, parent_span_id, start_unix_nanos: start, duration_nanos: duration, flags,
            kind: SpanKind::of_number(kind).unwrap(), status: Status::of_number(status).unwrap(),
            status_message: &message, name: &name, trace_state: &trace_state, sampling_probability: probability,
            service: service.as_deref(), origin: origin.as_ref().map(|(hostname, pid)| (hostname.as_str(), *pid)),
            resource: encoded_resource.as_ref(), attributes: Some(&encoded_attributes), events: Some(&encoded_events),
            links: Some(&encoded_links), dropped,
        };
        let mut encoder =
            Encoder::new(DATAGRAM_BYTES_MAX, sender.id, sender.pid, &sender.hostname, &sender.logger, None);
        encoder.push_span(sender.opened_at, &draft).unwrap();
        let mut bytes = encoder.finish(1, 2).to_vec();
        let datagram = Datagram::decode(&bytes).unwrap();
        // `messages` refuses a span, as a reader without support for spans would. `frames` reads the span.
        prop_assert_eq!(datagram.messages().collect::<Vec<_>>(), [Err(Refusal::UnknownVersion)]);
        let Some(Ok(Frame::Span(view))) = datagram.frames().next() else { panic!("no span") };
        prop_assert_eq!((view.trace_id, view.span_id, view.parent_span_id), (trace_id, span_id, parent_span_id));
        prop_assert_eq!((view.start_unix_nanos, view.duration_nanos, view.flags), (start, duration, flags));
        prop_assert_eq!((view.kind.number(), view.status.number()), (kind, status));
        prop_assert_eq!((view.name, view.status_message, view.trace_state), (&*name, &*message, &*trace_state));
        prop_assert_eq!(view.sampling_probability, probability);
        // A span without its own service or origin takes them from the header.
        prop_assert_eq!(view.service, service.as_deref().unwrap_or(&sender.logger));
        let (hostname, pid) = origin.unwrap_or((sender.hostname, i64::from(sender.pid)));
        prop_assert_eq!((view.hostname, view.pid), (&*hostname, pid));
        prop_assert!(view.resource.eq(resource.iter().flat_map(borrowed)));
        prop_assert!(view.attributes.eq(borrowed(&attributes)));
        prop_assert_eq!(view.events.count(), events.len());
        for (found, (after, name, pairs, dropped)) in view.events.zip(&events) {
            prop_assert_eq!((found.unix_nanos - start, found.name), (i64::from(*after), name.as_str()));
            prop_assert_eq!(found.dropped_attributes, *dropped);
            prop_assert!(found.attributes.eq(borrowed(pairs)));
        }
        prop_assert_eq!(view.links.count(), links.len());
        for (found, (trace_id, span_id, state, flags, pairs)) in view.links.zip(&links) {
            prop_assert_eq!((found.trace_id, found.span_id, found.flags), (*trace_id, *span_id, *flags));
            prop_assert_eq!(found.trace_state, state.as_str());
            prop_assert!(found.attributes.eq(borrowed(pairs)));
        }
        prop_assert_eq!([view.dropped_attributes, view.dropped_events, view.dropped_links], dropped);

        // Corrupt the datagram, and read every attribute of any span that is still accepted.
        corrupt(&mut bytes, &changes);
        if let Ok(datagram) = Datagram::decode(&bytes) {
            for frame in datagram.frames().flatten() {
                if let Frame::Span(view) = frame {
                    let in_events = view.events.flat_map(|event| event.attributes);
                    let in_links = view.links.flat_map(|link| link.attributes);
                    let _ = view.attributes.chain(in_events.chain(in_links)).count();
                }
            }
        }
    }
}
