//! Arbitrary bytes as a syslog datagram and as a stream. Each message that is not empty must become one row, and the
//! framer must always advance and hold back no more than one message.
#![no_main]
use libfuzzer_sys::fuzz_target;
use metlog_formats::syslog::{self, Flow, Frame, Framer, MESSAGE_BYTES_MAX};
use metlog_formats::{Arrival, Decoded, Entry, Scratch};

/// Room for a length prefix or a terminator, which the framer may hold back together with a message.
const FRAMING_BYTES_MAX: usize = 16;

/// Decodes a message, and checks that it adds one row, or none if it has nothing but line endings.
fn check(message: &[u8], out: &mut Decoded) {
    let mut datagram = Vec::new();
    Arrival { time: 1_761_440_400_000_000, zone: "Europe/Berlin", host: "peer" }.write(message, &mut datagram);
    let at = Entry { index: 0, received_at: 7 };
    let rows_before = out.rows.len();
    metlog_formats::decode(syslog::CODE, &datagram, at, &mut Scratch::default(), out);
    let is_empty = message.iter().all(|byte| b"\r\n\0".contains(byte));
    assert_eq!(out.rows.len() - rows_before, if is_empty { 0 } else { 1 });
}

fuzz_target!(|bytes: &[u8]| {
    let mut out = Decoded::default();
    check(bytes, &mut out);
    let mut framer = Framer::default();
    let mut rest = bytes;
    let mut unread_before = rest.len();
    while let Some(frame) = framer.take(&mut rest, Flow::Running) {
        assert!(rest.len() < unread_before, "the framer must advance");
        unread_before = rest.len();
        if let Frame::Message(message) = frame {
            check(message, &mut out);
        }
    }
    assert!(rest.len() < MESSAGE_BYTES_MAX + FRAMING_BYTES_MAX);
    out.rows.batches().expect("rows make batches");
    let _ = metlog_formats::describe(syslog::CODE, bytes);
});
