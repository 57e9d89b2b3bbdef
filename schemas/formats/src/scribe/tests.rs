//! Tests of Scribe's decoder. A log entry has a category and a message, and the category says what the message holds:
//! Milo spans, a Zipkin span in base64, or plain text.
//!
//! `counts.facts` is the number of accepted spans and messages.
use super::*;
use crate::thrift::write::{Writer, code};
use crate::{Decoded, Entry, Format};
use metlog_model::rows::MessageRows;
use metlog_model::span::read::Spans;
use metlog_model::span::{SpanRows, base64};
use proptest::prelude::*;

const AT: Entry = Entry { index: 0, received_at: 1_700_000_001_000_000 };

fn decode(entry: &[u8]) -> Decoded {
    let mut out = Decoded::default();
    crate::decode(CODE, entry, AT, &mut crate::Scratch::default(), &mut out);
    out
}

/// A datagram with one log entry.
fn entry(category: &[u8], message: &[u8]) -> Vec<u8> {
    entries([(category, message)].into_iter())
}

/// The field ids of Milo's span.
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

/// The field ids of Milo's event.
mod event_field {
    pub(super) const TIMESTAMP: i16 = 1;
    pub(super) const TYPE: i16 = 2;
    pub(super) const VALUE: i16 = 3;
}

/// The types of Milo's events.
const CLIENT_SEND: i32 = 1;
const CLIENT_RECV: i32 = 2;
const SERVER_SEND: i32 = 3;
const SERVER_RECV: i32 = 4;
const CUSTOM: i32 = 5;

/// The first bytes of a frame.
const MAGIC: &[u8] = &[0x8b, 0xad, 0xf0, 0x0d];

/// The span ids of the test trace: a root, and the two calls that it makes.
const ROOT_ID: i64 = 3;
const PING_ID: i64 = 7;
const TAKE_ID: i64 = 8;
const NO_PARENT: i64 = 0;

/// An event's type, its time in µs, and its text.
type Event<'a> = (i32, i64, &'a str);

/// A frame for the call `Echo.ping`.
fn ping_frame(events: &[Event<'_>]) -> Vec<u8> {
    frame("Echo.ping", PING_ID, ROOT_ID, events)
}

/// A frame with a span of trace -5 between the hosts `c1` and `s1`, which has one annotation and one counter.
fn frame(name: &str, id: i64, parent_id: i64, events: &[Event<'_>]) -> Vec<u8> {
    let mut span = Writer::default();
    span.field(code::I64, span_field::TRACE_ID).i64(-5);
    span.field(code::BYTES, span_field::NAME).string(name.as_bytes());
    span.field(code::I64, span_field::ID).i64(id);
    span.field(code::I64, span_field::PARENT_ID).i64(parent_id);
    span.field(code::BYTES, span_field::CLIENT_HOST).string(b"c1");
    span.field(code::BYTES, span_field::SERVER_HOST).string(b"s1");
    span.field(code::LIST, span_field::EVENTS).list(code::STRUCT, events.len());
    for &(event_type, micros, text) in events {
        span.field(code::I64, event_field::TIMESTAMP).i64(micros);
        span.field(code::I32, event_field::TYPE).i32(event_type);
        span.field(code::BYTES, event_field::VALUE).string(text.as_bytes()).stop();
    }
    span.field(code::MAP, span_field::ANNOTATIONS).map(code::BYTES, code::BYTES, 1).string(b"user").string(b"u7");
    span.field(code::MAP, span_field::COUNTERS).map(code::BYTES, code::I64, 1).string(b"rows").i64(42).stop();
    let length = (span.bytes.len() as u32).to_be_bytes();
    [MAGIC, &length[..], &span.bytes[..]].concat()
}

#[test]
fn each_side_of_a_milo_call_becomes_a_row() {
    // The client's events are swapped, as in Milo's Python client.
    let client = ping_frame(&[(CLIENT_RECV, 1_000, ""), (CUSTOM, 1_500, "cache miss"), (CLIENT_SEND, 2_000, "")]);
    let server = ping_frame(&[(SERVER_RECV, 1_200, "ping"), (SERVER_SEND, 1_700, "")]);
    let message = [client, server].concat();
    let entry = entry(milo::CATEGORY, &message);
    assert_eq!(Scribe::count(&entry), 2);
    let mut out = decode(&entry);
    assert_eq!((out.counts.facts, &out.counts.rejected), (2, &vec![]));
    let spans = Spans::new(&out.rows.of::<SpanRows>().finish().unwrap()).unwrap();
    let rows: Vec<_> = spans
        .iter()
        .map(|span| {
            let host = span.resource_attributes().text("host.name");
            (span.kind().word(), span.start_unix_nanos(), span.duration_nanos(), host)
        })
        .collect();
    assert_eq!(
        rows,
        [("client", 1_000_000, Some(1_000_000), Some("c1")), ("server", 1_200_000, Some(500_000), Some("s1"))]
    );
    for span in spans.iter() {
        assert_eq!((span.trace_id(), span.span_id()), ("0000000000000000fffffffffffffffb", "0000000000000007"));
        assert_eq!((span.parent_span_id(), span.service(), span.name()), ("0000000000000003", "Echo", "Echo.ping"));
        let attributes: Vec<_> = span.attributes().map(|attribute| (attribute.key, attribute.text)).collect();
        assert_eq!(attributes, [("user", "u7"), ("rows", "42")]);
        assert_eq!((span.source(), span.extra("milo.client_host")), ("milo", Some("c1")));
    }
    let events: Vec<_> = spans.get(0).events().map(|event| event.name).collect();
    assert_eq!(events, ["CLIENT_RECV", "cache miss", "CLIENT_SEND"]);
    assert_eq!(spans.get(1).events().next().unwrap().attributes.text("value"), Some("ping"));
}

/// A root has no events. The servers' clocks are far ahead here, and must not affect any span with a client side.
#[test]
fn a_root_takes_its_times_from_the_client_sides_of_its_calls() {
    let root = frame("Checkout", ROOT_ID, NO_PARENT, &[]);
    let client_side = ping_frame(&[(CLIENT_SEND, 1_000, ""), (CLIENT_RECV, 2_000, "")]);
    let server_side = ping_frame(&[(SERVER_RECV, 80_000, ""), (SERVER_SEND, 80_500, "")]);
    let both_sides = frame(
        "Stock.take",
        TAKE_ID,
        ROOT_ID,
        &[(CLIENT_SEND, 3_000, ""), (SERVER_RECV, 90_000, ""), (SERVER_SEND, 90_500, ""), (CLIENT_RECV, 4_000, "")],
    );
    let message = [root, client_side, server_side, both_sides].concat();
    let mut out = decode(&entry(milo::CATEGORY, &message));
    let spans = Spans::new(&out.rows.of::<SpanRows>().finish().unwrap()).unwrap();
    let times = |span: metlog_model::span::read::Span<'_>| (span.start_unix_nanos(), span.end_unix_nanos());
    assert_eq!((spans.get(0).service(), times(spans.get(0))), ("Checkout", (1_000_000, 4_000_000)));
    assert_eq!(times(spans.get(3)), (3_000_000, 4_000_000), "a span with both sides uses the client's clock");
}

#[test]
fn a_bad_frame_is_refused_and_the_other_frames_are_kept() {
    let good = ping_frame(&[(CLIENT_SEND, 1, "")]);
    for (message, facts, rejected) in [
        ([&good[..], b"junk"].concat(), 1, vec![("milo_bad_frame", 1)]),
        (good[..good.len() - 1].to_vec(), 0, vec![("milo_bad_frame", 1)]),
        (Vec::new(), 0, vec![("empty", 1)]),
        // A length far beyond the message.
        (b"\x8b\xad\xf0\x0d\xff\xff\xff\xffx".to_vec(), 0, vec![("milo_bad_frame", 1)]),
        // A complete frame whose span ends after one byte.
        ([&b"\x8b\xad\xf0\x0d\x00\x00\x00\x01\x0a"[..], &good].concat(), 1, vec![("thrift_truncated", 1)]),
    ] {
        let out = decode(&entry(milo::CATEGORY, &message));
        assert_eq!((out.counts.facts, out.counts.rejected), (facts, rejected), "{message:?}");
    }
}

#[test]
fn the_zipkin_category_gives_spans_and_other_categories_give_messages() {
    // The field ids of Zipkin's span.
    const TRACE_ID: i16 = 1;
    const ID: i16 = 4;
    const TIMESTAMP: i16 = 10;
    let mut span = Writer::default();
    span.field(code::I64, TRACE_ID).i64(1).field(code::I64, ID).i64(2).field(code::I64, TIMESTAMP).i64(5).stop();
    let mut out = decode(&entry(b"zipkin", format!("{}\n", base64(&span.bytes)).as_bytes()));
    assert_eq!((out.counts.facts, out.rows.of::<SpanRows>().len()), (1, 1));
    assert_eq!(decode(&entry(b"zipkin", b"!")).counts.rejected, [("scribe_not_base64", 1)]);
    let mut out = decode(&entry(b"web.access", b"GET /\n"));
    let rows = out.rows.of::<MessageRows>();
    assert_eq!(rows.len(), 1);
    let text = format!("{:?}", rows.finish().unwrap());
    // The quote after `GET /` shows that the newline was removed.
    assert!(text.contains("web.access") && text.contains("GET /\"") && text.contains("scribe"), "{text}");
}

proptest! {
    /// Arbitrary bytes, as a datagram or as a message with spans, and a frame with one changed byte.
    #[test]
    fn arbitrary_and_damaged_input_is_counted_without_a_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..120),
        position in 0usize..1_000,
        new_byte in any::<u8>(),
    ) {
        let mut damaged = ping_frame(&[(CLIENT_SEND, 1, "x")]);
        let index = position % damaged.len();
        damaged[index] = new_byte;
        let datagrams =
            [bytes.clone(), entry(milo::CATEGORY, &bytes), entry(milo::CATEGORY, &damaged), entry(b"zipkin", &bytes)];
        for datagram in datagrams {
            let mut out = decode(&datagram);
            let rejected: u64 = out.counts.rejected.iter().map(|(_, count)| count).sum();
            prop_assert_eq!(out.counts.received, out.counts.facts + rejected);
            prop_assert!(out.rows.of::<SpanRows>().finish().is_ok());
            let _ = (Scribe::count(&datagram), Scribe::describe(&datagram));
        }
    }
}
