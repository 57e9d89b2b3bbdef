//! Arbitrary bytes as an OTLP request in protobuf or JSON: each item is counted once, as accepted or refused.
#![no_main]
use libfuzzer_sys::fuzz_target;
use metlog_formats::otlp::{self, Signal, json};
use metlog_formats::{AcceptAll, Decoded, Entry, Scratch};

/// Decodes a protobuf request, and checks that the counts add up and that each accepted item is a row.
fn check(signal: Signal, request: &[u8]) {
    let mut scratch = Scratch::default();
    let mut out = Decoded::default();
    let at = Entry { index: 0, received_at: 7 };
    scratch.begin();
    metlog_formats::enter(signal.code(), request, at, &mut scratch, &mut AcceptAll, &mut out);
    metlog_formats::decode(signal.code(), request, at, &mut scratch, &mut out);
    let refused: u64 = out.counts.rejected.iter().map(|(_, count)| count).sum();
    assert_eq!(out.counts.received, out.counts.facts + refused);
    if let Ok(count) = otlp::count(signal, request) {
        assert_eq!(out.counts.received, count);
    }
    assert_eq!(out.rows.len() as u64, out.counts.facts);
    out.rows.batches().expect("rows make batches");
    let _ = metlog_formats::describe(signal.code(), request);
}

fuzz_target!(|bytes: &[u8]| {
    // The first byte chooses the signal, and its top bit chooses JSON.
    let Some((first, request)) = bytes.split_first() else { return };
    let signal = [Signal::Traces, Signal::Logs, Signal::Metrics][usize::from(first % 3)];
    if first & 0x80 == 0 {
        return check(signal, request);
    }
    if let Ok(rewritten) = json::to_protobuf(signal.request(), request) {
        assert!(otlp::count(signal, &rewritten).is_ok());
        check(signal, &rewritten);
    }
});
