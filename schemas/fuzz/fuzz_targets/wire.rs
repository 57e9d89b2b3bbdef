//! Arbitrary bytes as a wire v1 datagram: parsed, validated, and pushed as message and span rows.
#![no_main]
use libfuzzer_sys::fuzz_target;
use metlog_formats::wire::{Wire, describe_span};
use metlog_formats::{Decoded, Entry, Format, Scratch, decode};
use metlog_model::rows::MessageRows;
use metlog_model::span::{SpanRows, otlp, read::Spans};
use metlog_model::wire::v1::{Datagram, Frame};

const RECEIVED_AT: i64 = 1;

fuzz_target!(|bytes: &[u8]| {
    let Ok(datagram) = Datagram::decode(bytes) else { return };
    // The signature may be wrong, but checking it must not panic.
    let _ = datagram.verify(b"key");
    if let Some(heartbeat) = datagram.heartbeat {
        assert!(datagram.messages().next().is_none(), "{heartbeat:?} holds messages");
    }

    // Each readable message becomes one row.
    let mut rows = MessageRows::default();
    let mut messages = 0;
    for message in datagram.messages().flatten() {
        assert_eq!(message.to_message().tokens.len(), message.tokens.count());
        rows.push_view(&message, RECEIVED_AT);
        messages += 1;
    }
    assert_eq!(rows.finish().expect("rows make a batch").num_rows(), messages);

    // Each readable span can be described without a panic.
    for frame in datagram.frames() {
        if let Ok(Frame::Span(view)) = frame {
            describe_span(&view);
        }
    }

    // The span rows convert to OTLP, which is empty only if there are no rows.
    let mut scratch = Scratch::default();
    let mut out = Decoded::default();
    scratch.begin();
    decode(Wire::CODE, bytes, Entry { index: 0, received_at: RECEIVED_AT }, &mut scratch, &mut out);
    let batch = out.rows.of::<SpanRows>().finish().expect("spans make a batch");
    assert_eq!(
        otlp::traces(Spans::new(&batch).expect("the batch has the schema of spans").iter()).resource_spans.is_empty(),
        batch.num_rows() == 0
    );
});
