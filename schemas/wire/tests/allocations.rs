//! Uses a counting allocator to check that the decoder never allocates.
#![allow(clippy::unwrap_used)]
mod allocator;

use allocator::counted;
use metlog_wire::limits::DATAGRAM_BYTES_JUMBO;
use metlog_wire::v1::{Datagram, Draft, Encoder};

const TOKENS: [&str; 3] = ["browserid", "login", "success"];
const FIELDS: [(&str, &str); 2] = [("headers.path", "/1.0/11224/apps/"), ("userid", "25")];
const PAYLOAD: &str = "logged in: Zoë";

/// A datagram with as many messages as fit, and the number of those messages. Every other message has its own logger,
/// origin and `env_version`.
fn full_datagram() -> (Vec<u8>, usize) {
    let sender = 1;
    let pid = 2;
    let mut encoder = Encoder::new(DATAGRAM_BYTES_JUMBO, sender, pid, "web-1", "shop", None);
    let now = 7;
    let plain = Draft { timestamp: now, r#type: "login", payload: PAYLOAD, ..Draft::default() };
    let overriding = Draft { logger: Some("auth"), origin: Some(("web-2", 3)), env_version: Some("0.8"), ..plain };
    for draft in [plain, overriding].into_iter().cycle() {
        if encoder.push(now, &draft, TOKENS.into_iter(), FIELDS.into_iter()).is_err() {
            break;
        }
    }
    let messages = encoder.messages() as usize;
    let sequence = 4;
    let dropped = 5;
    (encoder.finish(sequence, dropped).to_vec(), messages)
}

/// How much was read from a datagram.
#[derive(Debug, Default, PartialEq)]
struct Totals {
    messages: usize,
    /// The bytes of all tokens, payloads and fields.
    text_bytes: usize,
}

/// Reads every part of every valid message; `None` if the datagram is refused as a whole.
fn read_all(bytes: &[u8]) -> Option<Totals> {
    let datagram = Datagram::decode(bytes).ok()?;
    let mut totals = Totals::default();
    for message in datagram.messages().flatten() {
        let token_and_field_bytes: usize = message.tokens.chain(message.fields).map(str::len).sum();
        totals.messages += 1;
        totals.text_bytes += token_and_field_bytes + message.payload.len();
    }
    Some(totals)
}

/// The number of allocations that `run` makes.
fn allocations_in<T>(run: impl FnOnce() -> T) -> u64 {
    let (_, allocations) = counted(run);
    allocations
}

/// Guarantees: the allocator does notice allocations, so a count of 0 in the other tests is meaningful.
#[test]
fn the_count_counts() {
    assert_eq!(allocations_in(|| drop(std::hint::black_box(Box::new(7)))), 1);
    assert_eq!(allocations_in(|| drop(std::hint::black_box(vec![1; 9]))), 1);
}

/// Guarantees: a datagram is read to the last field of its last message without an allocation.
#[test]
fn a_valid_datagram_is_read_without_allocations() {
    let (bytes, messages) = full_datagram();
    assert!(messages > 50, "only {messages} messages fit");
    let field_bytes: usize = FIELDS.iter().map(|(key, value)| key.len() + value.len()).sum();
    let message_bytes = TOKENS.iter().map(|token| token.len()).sum::<usize>() + field_bytes + PAYLOAD.len();
    let (totals, allocations) = counted(|| read_all(&bytes));
    assert_eq!(totals, Some(Totals { messages, text_bytes: messages * message_bytes }));
    assert_eq!(allocations, 0);
}

/// Scenario: the datagram is truncated at each of its first 600 bytes, and then each of those bytes is inverted.
/// Guarantees: refusals do not allocate either, so bad senders cost no more than good ones.
#[test]
fn a_bad_datagram_is_refused_without_allocations() {
    let (mut bytes, _) = full_datagram();
    for end in 0..600 {
        assert_eq!(allocations_in(|| read_all(&bytes[..end])), 0, "cut at {end}");
    }
    for at in 0..600 {
        bytes[at] ^= 0xFF;
        assert_eq!(allocations_in(|| read_all(&bytes)), 0, "changed at {at}");
        bytes[at] ^= 0xFF;
    }
}
