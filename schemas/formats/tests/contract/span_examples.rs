//! Checks that the wire v1 example files with spans are what the encoder writes. An encoder in any other language must
//! produce the same bytes. `schemas/wire.v1.md` gives the layout of a span's frame.
//!
//! `METLOG_WRITE_EXAMPLES=1 cargo test -p metlog-formats --test contract span_examples` writes the files.
use crate::wire_example::{self, edit_frame, offset_of};

use metlog_formats::wire::describe_span;
use metlog_model::span::{SpanKind, Status};
use metlog_model::wire::limits::DATAGRAM_BYTES_DEFAULT;
use metlog_model::wire::span::Value;
use metlog_model::wire::v1::{Datagram, Draft, Encoded, Encoder, Frame, Refusal, SpanDraft};
use serde_json::json;

// The values in the header of every example. The time is in µs since 1970.
const OPENED_AT: i64 = 1_700_000_000_000_000;
const SENDER: u64 = 0x0102_0304_0506_0708;
const PID: u32 = 4_242;
const SEQUENCE: u64 = 3;
const DROPPED: u64 = 0;

/// The start of every span, in ns since 1970.
const START: i64 = OPENED_AT * 1_000 - 1_234_567;

/// A span with no optional parts.
fn smallest() -> SpanDraft<'static> {
    SpanDraft {
        trace_id: [0x5b; 16],
        span_id: [0xee; 8],
        start_unix_nanos: START,
        name: "work",
        ..SpanDraft::default()
    }
}

fn datagram(push_frames: impl FnOnce(&mut Encoder)) -> Vec<u8> {
    let mut encoder = Encoder::new(DATAGRAM_BYTES_DEFAULT, SENDER, PID, "web1", "checkout", None);
    push_frames(&mut encoder);
    encoder.finish(SEQUENCE, DROPPED).to_vec()
}

/// A datagram in which a span with every part lies between two messages.
fn full() -> Vec<u8> {
    let mut resource = Encoded::default();
    resource.attribute("service.version", Value::Str("1.2"));
    let mut attributes = Encoded::default();
    attributes.attribute("http.route", Value::Str("/cart/ü"));
    attributes.attribute("http.status", Value::Int(-500));
    attributes.attribute("ratio", Value::Double(0.5));
    attributes.attribute("cached", Value::Bool(false));
    attributes.attribute("retried", Value::Bool(true));
    attributes.attribute("digest", Value::Bytes(&[0, 255]));
    // An `AnyValue` with the list [1].
    attributes.attribute("list", Value::Nested(&[0x2a, 4, 0x0a, 2, 0x18, 1]));
    attributes.attribute("http.route", Value::Str("again"));
    // An event's time is in ns after the span's start.
    let mut events = Encoded::default();
    events.event(1_000, "retry", [("n", Value::Int(1))].into_iter());
    events.dropped_attributes(300);
    events.event(-5, "", std::iter::empty());
    let mut links = Encoded::default();
    let link_flags = 1;
    links.link([0xab; 16], [0xcd; 8], "v=1", link_flags, [("follows", Value::Bool(true))].into_iter());
    let span = SpanDraft {
        parent_span_id: [0xc3; 8],
        duration_nanos: 2_000_000_001,
        // The span is sampled, and its parent is known to be remote.
        flags: 0x301,
        kind: SpanKind::Server,
        status: Status::Error,
        status_message: "out of stock",
        trace_state: "ot=th:8,vendor=x",
        sampling_probability: Some(0.5),
        service: Some("cart"),
        origin: Some(("web2", 7)),
        resource: Some(&resource),
        attributes: Some(&attributes),
        events: Some(&events),
        links: Some(&links),
        // The numbers of dropped attributes, events and links.
        dropped: [1, 200, 3],
        ..smallest()
    };
    let message = Draft { timestamp: OPENED_AT, r#type: "login", payload: "p", ..Draft::default() };
    datagram(|encoder| {
        encoder.push(OPENED_AT, &message, std::iter::empty(), std::iter::empty()).unwrap();
        encoder.push_span(OPENED_AT, &span).unwrap();
        encoder.push(OPENED_AT, &message, std::iter::empty(), std::iter::empty()).unwrap();
    })
}

fn one_span() -> Vec<u8> {
    datagram(|encoder| encoder.push_span(OPENED_AT, &smallest()).unwrap())
}

/// The datagram of [`one_span`], with `edit` applied to the span's frame.
fn edited(edit: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    edit_frame(&one_span(), edit)
}

/// The frame of [`smallest`] ends in six counts of one byte, all zero: the attributes, events and links, and then the
/// dropped attributes, events and links.
const COUNTS_BYTES: usize = 6;

/// The name and bytes of each example that must be accepted.
fn passing() -> Vec<(&'static str, Vec<u8>)> {
    vec![
        ("span", one_span()),
        ("span_with_everything", full()),
        // A reader skips any values that a later version appends.
        ("span_later_values", edited(|frame| frame.extend_from_slice(b"later"))),
    ]
}

/// The name and bytes of each example that must be refused. The name begins with the reason.
fn failing() -> Vec<(&'static str, Vec<u8>)> {
    let too_many_events = edited(|frame| {
        let event_count_at = frame.len() - COUNTS_BYTES + 1;
        frame[event_count_at] = 0x7f;
    });
    let name_not_utf8 = edited(|frame| {
        let name_at = offset_of("work", frame);
        frame[name_at] = 0xff;
    });
    let unknown_status = edited(|frame| {
        // The name's text follows the status, the length of the empty status message, and the name's length.
        let status_at = offset_of("work", frame) - 3;
        frame[status_at] = 3;
    });
    let unknown_value_type = edited(|frame| {
        let attribute_count_at = frame.len() - COUNTS_BYTES;
        let unknown_type = 7;
        // One attribute, whose key has the length 1 and the text `k`, followed by a type and a value.
        frame.splice(attribute_count_at..=attribute_count_at, [1, 1, b'k', unknown_type, 0]);
    });
    vec![
        // Thirty bytes end inside the parent's ID.
        ("truncated-span_ids", edited(|frame| frame.truncate(30))),
        ("truncated-span_counts", edited(|frame| frame.truncate(frame.len() - 1))),
        ("truncated-span_count_of_events", too_many_events),
        ("not_utf8-span_name", name_not_utf8),
        // In a span's first byte, bit 7 must be 0, and bits 0 to 2 hold a kind of at most 5.
        ("unknown_version-span_flag", edited(|frame| frame[0] |= 0x80)),
        ("unknown_version-span_kind", edited(|frame| frame[0] |= 7)),
        ("unknown_version-span_status", unknown_status),
        ("unknown_version-span_value", unknown_value_type),
    ]
}

/// The text of an example's `.json` file.
fn described(bytes: &[u8]) -> String {
    wire_example::described(bytes, |frame| match frame {
        Frame::Span(view) => json!({"span": describe_span(&view)}),
        _ => json!(null),
    })
}

#[test]
fn example_files_match_the_encoder() {
    let mut files = Vec::new();
    for (case, bytes) in passing() {
        files.push((format!("wire.v1.{case}.pass.hex"), wire_example::hex(&bytes)));
        files.push((format!("wire.v1.{case}.pass.json"), described(&bytes)));
    }
    for (case, bytes) in failing() {
        files.push((format!("wire.v1.{case}.fail.hex"), wire_example::hex(&bytes)));
    }
    for (name, content) in files {
        wire_example::is_written(&name, &content);
    }
}

/// Guarantees: a listener without span support counts each span as a message of an unknown version, and still reads the
/// other messages.
#[test]
fn a_reader_of_messages_refuses_only_the_spans() {
    let bytes = full();
    let found: Vec<_> =
        Datagram::decode(&bytes).unwrap().messages().map(|message| message.map(|view| view.payload)).collect();
    assert_eq!(found, [Ok("p"), Err(Refusal::UnknownVersion), Ok("p")]);
}
