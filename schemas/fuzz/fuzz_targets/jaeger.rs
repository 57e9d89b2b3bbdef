//! Arbitrary bytes as a Jaeger datagram (both Thrift protocols and protobuf): each span becomes a row or is counted.
#![no_main]
use libfuzzer_sys::fuzz_target;
use metlog_formats::{Decoded, Entry, Scratch, jaeger};
use metlog_model::rows::MessageRows;
use metlog_model::span::SpanRows;

fuzz_target!(|bytes: &[u8]| {
    let mut scratch = Scratch::default();
    let mut out = Decoded::default();
    let entry = Entry { index: 0, received_at: 1_700_000_000_000_000 };
    scratch.begin();
    metlog_formats::decode(jaeger::CODE, bytes, entry, &mut scratch, &mut out);
    // Everything received is either accepted (`facts`) or rejected.
    let rejected: u64 = out.counts.rejected.iter().map(|(_, count)| count).sum();
    assert_eq!(out.counts.received, out.counts.facts + rejected);
    // The counts stay in proportion to the input's size, whatever lengths the input claims.
    assert!(out.counts.received <= 2 * bytes.len() as u64 + 2);
    assert!(metlog_formats::count(jaeger::CODE, bytes) <= bytes.len() as u64 + 1);
    let spans = out.rows.of::<SpanRows>().finish().expect("rows make a batch").num_rows();
    let messages = out.rows.of::<MessageRows>().finish().expect("rows make a batch").num_rows();
    assert_eq!((spans + messages) as u64, out.counts.facts);
    // Describing may fail, but must not panic.
    let _ = metlog_formats::describe(jaeger::CODE, bytes);
});
