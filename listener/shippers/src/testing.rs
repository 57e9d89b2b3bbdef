//! Helpers for the tests of Loki's and Elasticsearch's protocols: running a decoder, and damaging its input.
use crate::{Batch, Error};
use metlog_formats::streams::Reader;
use metlog_model::wire::Message;
use metlog_model::wire::v1::{Datagram, Frame};
use proptest::prelude::*;
use proptest::sample::Index;

/// The time at which every request is received: 2025-03-04T05:06:07Z, in µs since 1970 UTC.
pub(crate) const NOW: i64 = 1_741_064_767_000_000;
/// The start of the year 10000, in µs since 1970 UTC. No message may be as late.
const YEAR_10000: i64 = 253_402_300_800_000_000;

/// The messages, rejections and response that a request produced.
#[derive(Debug, PartialEq)]
pub(crate) struct DecodedRequest<T> {
    pub messages: Vec<Message>,
    /// Each reason for a rejection, with the number of items that were rejected for that reason.
    pub rejected: Vec<(&'static str, u64)>,
    pub response: T,
}

/// Runs a decoder, and reads its datagrams as a listener would. Panics if a listener would reject any message.
pub(crate) fn decode<T>(read: impl FnOnce(&mut Batch<'_>) -> Result<T, Error>) -> Result<DecodedRequest<T>, Error> {
    let mut reserve = |_| true;
    let mut batch = Batch::new(NOW, &mut reserve);
    let response = read(&mut batch)?;
    let decoded = batch.finish();
    let mut messages = Vec::new();
    for datagram in &decoded.datagrams {
        let flat = Reader::new(datagram).ok().map(|reader| reader.flatten().unwrap());
        for frame in Datagram::decode(flat.as_ref().unwrap_or(datagram)).unwrap().frames() {
            let Ok(Frame::Message(message)) = frame else { panic!("a frame is no message") };
            assert!((0..YEAR_10000).contains(&message.timestamp));
            messages.push(message.to_message());
        }
    }
    let rejected = decoded.rejected.iter().map(|rejection| (rejection.reason, rejection.count)).collect();
    Ok(DecodedRequest { messages, rejected, response })
}

/// The key and value of each of a message's fields.
pub(crate) fn fields(message: &Message) -> Vec<(&str, &str)> {
    message.fields.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect()
}

/// The body after a few bytes were replaced, added or removed, or its end was cut off.
pub(crate) fn damaged(body: Vec<u8>) -> impl Strategy<Value = Vec<u8>> {
    let byte = prop_oneof![any::<u8>(), prop::sample::select(b"\"\\{}[],:=\n-9u\0\x7f\x80\xff".to_vec())];
    prop::collection::vec((any::<Index>(), byte, 0..10), 1..4).prop_map(move |edits| {
        let mut body = body.clone();
        for (at, byte, kind) in edits {
            let at = at.index(body.len() + 1);
            let end = (at + 1).min(body.len());
            // Of ten edits, one cuts the body off, two add a byte, two remove one and five replace one.
            match kind {
                0 => body.truncate(at),
                1..3 => body.insert(at, byte),
                3..5 => drop(body.drain(at..end)),
                _ => body[at..end].fill(byte),
            }
        }
        body
    })
}
