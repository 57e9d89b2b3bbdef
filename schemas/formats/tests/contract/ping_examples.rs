//! Checks that the wire v1 example files with mesh results are what the encoder writes. An encoder in any other
//! language must produce the same bytes.
//!
//! A result is either a `Ping`, which sums up the probes between two nodes in one interval, or a single `Probe`.
//! `schemas/wire.v1.md` gives the layout of their frames.
//!
//! `METLOG_WRITE_EXAMPLES=1 cargo test -p metlog-formats --test contract ping_examples` writes the files.
use crate::wire_example::{self, edit_frame, offset_of};

use metlog_formats::wire::{describe_ping, describe_probe};
use metlog_model::wire::limits::DATAGRAM_BYTES_DEFAULT;
use metlog_model::wire::v1::{Datagram, Draft, Encoder, Frame, Pair, Ping, Probe, Refusal};
use serde_json::json;

// The values in the header of every example. The time is in µs since 1970.
const OPENED_AT: i64 = 1_700_000_000_000_000;
const SENDER: u64 = 0x0102_0304_0506_0708;
const PID: u32 = 4_242;
const SEQUENCE: u64 = 3;
const DROPPED: u64 = 0;

fn pair(kind: &str) -> Pair<'_> {
    Pair {
        source: "web1",
        source_zone: "a",
        source_rack: "a1",
        target: "wéb2",
        target_zone: "b",
        target_rack: "",
        kind,
    }
}

/// The result of ten probes, including one loss of each kind.
fn ping() -> Ping<'static> {
    Ping {
        timestamp: OPENED_AT - 12_000_000,
        interval: 10_000_000,
        pair: pair("udp"),
        payload_bytes: 64,
        source_port: 50_123,
        sequence: 300,
        sent: 10,
        received: 7,
        lost_forward: 1,
        lost_reverse: 1,
        lost_unknown: 1,
        timeouts: 3,
        refused: 0,
        syn_retransmits: 0,
        host_late: 1,
        rtt_count: 6,
        rtt_min: 48,
        rtt_max: 300,
        rtt_sum: 700,
        sketch: &[1, 2, 255],
    }
}

fn probe() -> Probe<'static> {
    Probe {
        timestamp: OPENED_AT - 11_000_001,
        pair: pair("tcp"),
        payload_bytes: 0,
        source_port: 40_001,
        sequence: 300,
        number: 2,
        outcome: "received",
        rtt: Some(1_024_000),
        syn_retransmits: 2,
        host_late: true,
        source_late: 20_000,
        target_late: 7,
    }
}

fn datagram(push_frames: impl FnOnce(&mut Encoder)) -> Vec<u8> {
    let mut encoder = Encoder::new(DATAGRAM_BYTES_DEFAULT, SENDER, PID, "web1", "mesh", None);
    push_frames(&mut encoder);
    encoder.finish(SEQUENCE, DROPPED).to_vec()
}

/// A datagram with a message, a ping, an answered probe, a lost probe, and another message.
fn mixed_datagram() -> Vec<u8> {
    let lost_probe = Probe { rtt: None, outcome: "lost_forward", host_late: false, ..probe() };
    let message = Draft { timestamp: OPENED_AT, r#type: "login", payload: "p", ..Draft::default() };
    datagram(|encoder| {
        encoder.push(OPENED_AT, &message, std::iter::empty(), std::iter::empty()).unwrap();
        encoder.push_ping(OPENED_AT, &ping()).unwrap();
        encoder.push_probe(OPENED_AT, &probe()).unwrap();
        encoder.push_probe(OPENED_AT, &lost_probe).unwrap();
        encoder.push(OPENED_AT, &message, std::iter::empty(), std::iter::empty()).unwrap();
    })
}

/// Each example's name and bytes. The name of a failing example begins with the reason for its refusal.
fn examples() -> Vec<(&'static str, Vec<u8>)> {
    let one_ping = datagram(|encoder| encoder.push_ping(OPENED_AT, &ping()).unwrap());
    let one_probe = datagram(|encoder| encoder.push_probe(OPENED_AT, &probe()).unwrap());
    let unknown_probe_flag = edit_frame(&one_probe, |frame| {
        // A probe's own flags follow its outcome. Only bits 0 and 1 are defined.
        let flags_at = offset_of("received", frame) + "received".len();
        frame[flags_at] |= 4;
    });
    let source_not_utf8 = edit_frame(&one_ping, |frame| {
        let source_at = offset_of("web1", frame);
        frame[source_at] = 0xff;
    });
    vec![
        ("pings.pass", mixed_datagram()),
        // A reader skips any values that a later version appends.
        ("ping_later_values.pass", edit_frame(&one_ping, |frame| frame.extend_from_slice(b"later"))),
        // A frame's first byte holds flags. Bit 1 is undefined, and bit 6 would mark a span.
        ("unknown_version-ping_flag.fail", edit_frame(&one_ping, |frame| frame[0] |= 2)),
        ("unknown_version-ping_and_span.fail", edit_frame(&one_ping, |frame| frame[0] |= 0x40)),
        ("unknown_version-probe_flag.fail", unknown_probe_flag),
        ("truncated-ping_sketch.fail", edit_frame(&one_ping, |frame| frame.truncate(frame.len() - 1))),
        // Twelve bytes end after the second of the seven names.
        ("truncated-ping_names.fail", edit_frame(&one_ping, |frame| frame.truncate(12))),
        ("truncated-probe.fail", edit_frame(&one_probe, |frame| frame.truncate(frame.len() - 1))),
        ("not_utf8-ping_source.fail", source_not_utf8),
    ]
}

/// The text of an example's `.json` file.
fn described(bytes: &[u8]) -> String {
    wire_example::described(bytes, |frame| match frame {
        Frame::Ping(ping) => json!({"ping": describe_ping(&ping)}),
        Frame::Probe(probe) => json!({"probe": describe_probe(&probe)}),
        _ => panic!("these examples have no spans"),
    })
}

#[test]
fn example_files_match_the_encoder() {
    let mut texts = Vec::new();
    for (case, bytes) in examples() {
        texts.push((format!("wire.v1.{case}.hex"), wire_example::hex(&bytes)));
        if case.ends_with(".pass") {
            texts.push((format!("wire.v1.{case}.json"), described(&bytes)));
        }
    }
    for (name, content) in texts {
        wire_example::is_written(&name, &content);
    }
}

#[test]
fn pings_and_probes_round_trip() {
    let bytes = mixed_datagram();
    let frames: Vec<_> = Datagram::decode(&bytes).unwrap().frames().map(Result::unwrap).collect();
    assert_eq!(frames[1], Frame::Ping(ping()));
    assert_eq!(frames[2], Frame::Probe(probe()));
}

/// Guarantees: a listener without mesh support counts each result as a message of an unknown version, and still reads
/// the other messages.
#[test]
fn a_reader_of_messages_refuses_only_the_mesh_results() {
    let bytes = mixed_datagram();
    let found: Vec<_> =
        Datagram::decode(&bytes).unwrap().messages().map(|message| message.map(|view| view.payload)).collect();
    let unknown = Err(Refusal::UnknownVersion);
    assert_eq!(found, [Ok("p"), unknown, unknown, unknown, Ok("p")]);
}
