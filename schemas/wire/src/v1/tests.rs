//! Tests the wire v1 encoder against the decoder: messages round-trip, and tampered or truncated input is refused.
use super::*;

const SENDER: u64 = 7;
const PID: u32 = 42;
/// The time at which [`push`] adds a message, in µs since 1970.
const NOW: i64 = 1_000_000;

fn draft<'a>() -> Draft<'a> {
    Draft { timestamp: 1_000_250, r#type: "login", payload: "hello, wörld", ..Draft::default() }
}

fn encoder(capacity: usize, key: Option<SigningKey>) -> Encoder {
    Encoder::new(capacity, SENDER, PID, "host-1", "browserid", key)
}

fn key() -> SigningKey {
    SigningKey { id: "k1".into(), secret: b"secret".to_vec() }
}

/// Adds a message with two tokens and one field.
fn push(encoder: &mut Encoder, draft: &Draft<'_>) -> Result<(), DoesNotFit> {
    encoder.push(NOW, draft, ["a", "b"].into_iter(), [("k", "v")].into_iter())
}

fn heartbeat(key: Option<SigningKey>) -> Vec<u8> {
    let now = 5;
    let next_sequence = 6;
    let dropped = 7;
    encoder(512, key).heartbeat(now, next_sequence, dropped)
}

#[test]
fn reads_what_was_written() {
    let mut encoder = encoder(512, None);
    push(&mut encoder, &draft()).unwrap();
    // The second message overrides the header's logger, hostname and pid.
    let overriding = Draft { logger: Some("other"), origin: Some(("h2", -5)), env_version: Some("0.8"), ..draft() };
    push(&mut encoder, &overriding).unwrap();
    let sequence = 3;
    let dropped = 9;
    let bytes = encoder.finish(sequence, dropped).to_vec();
    let datagram = Datagram::decode(&bytes).unwrap();
    let header = Header {
        sender: SENDER,
        sequence,
        opened_at: NOW,
        dropped,
        pid: PID,
        hostname: "host-1",
        logger: "browserid",
        key_id: None,
    };
    assert_eq!(datagram.header, header);
    let messages: Vec<Message> = datagram.messages().map(|message| message.unwrap().to_message()).collect();
    let first = Message {
        timestamp: 1_000_250,
        r#type: "login".into(),
        logger: "browserid".into(),
        severity: Severity::INFORMATIONAL,
        hostname: "host-1".into(),
        pid: 42,
        tokens: vec!["a".into(), "b".into()],
        payload: "hello, wörld".into(),
        fields: vec![("k".into(), "v".into())],
        env_version: ENV_VERSION_WIRE.into(),
    };
    let second =
        Message { logger: "other".into(), hostname: "h2".into(), pid: -5, env_version: "0.8".into(), ..first.clone() };
    assert_eq!(messages, [first, second]);
}

#[test]
fn a_signature_covers_every_byte() {
    let mut encoder = encoder(512, Some(key()));
    push(&mut encoder, &draft()).unwrap();
    let bytes = encoder.finish(0, 0).to_vec();
    assert_eq!(Datagram::decode(&bytes).unwrap().verify(b"secret"), Ok(()));
    assert_eq!(Datagram::decode(&bytes).unwrap().verify(b"wrong"), Err(Refusal::BadSignature));
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        let verified = Datagram::decode(&changed).and_then(|datagram| datagram.verify(b"secret"));
        assert!(verified.is_err(), "a change at byte {at} went unseen");
    }
}

#[test]
fn a_full_datagram_refuses_a_message_and_stays_readable() {
    let mut encoder = encoder(256, Some(key()));
    let mut held = 0;
    while push(&mut encoder, &draft()).is_ok() {
        held += 1;
    }
    assert!(held > 2);
    let bytes = encoder.finish(0, 0).to_vec();
    assert!(bytes.len() <= 256);
    assert_eq!(Datagram::decode(&bytes).unwrap().messages().filter(Result::is_ok).count(), held);
    encoder.clear();
    // A message that is larger than a whole datagram can never fit, and its refusal leaves the encoder usable.
    let long = "x".repeat(300);
    let refused = push(&mut encoder, &Draft { payload: &long, ..draft() });
    assert_eq!(refused, Err(DoesNotFit { never: true }));
    assert_eq!(push(&mut encoder, &draft()), Ok(()));
}

#[test]
fn a_truncated_datagram_is_refused_or_has_fewer_messages() {
    let mut encoder = encoder(512, None);
    push(&mut encoder, &draft()).unwrap();
    push(&mut encoder, &draft()).unwrap();
    let bytes = encoder.finish(0, 0).to_vec();
    for end in 0..bytes.len() {
        if let Ok(datagram) = Datagram::decode(&bytes[..end]) {
            assert!(datagram.messages().filter(Result::is_ok).count() < 2);
        }
    }
}

#[test]
fn a_field_count_beyond_the_frame_is_refused() {
    let mut encoder = encoder(512, None);
    encoder.push(0, &draft(), [].into_iter(), [].into_iter()).unwrap();
    let mut bytes = encoder.finish(0, 0).to_vec();
    // A message without fields ends in its count of fields. Claim that 127 fields follow.
    let field_count_at = bytes.len() - 1;
    bytes[field_count_at] = 0x7F;
    let messages: Vec<_> = Datagram::decode(&bytes).unwrap().messages().collect();
    assert_eq!(messages, [Err(Refusal::Truncated)]);
}

#[test]
fn a_signature_covers_every_byte_of_a_heartbeat() {
    let bytes = heartbeat(Some(key()));
    assert_eq!(Datagram::decode(&bytes).unwrap().verify(b"secret"), Ok(()));
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        let verified = Datagram::decode(&changed).and_then(|datagram| datagram.verify(b"secret"));
        assert!(verified.is_err(), "a change at byte {at} went unseen");
    }
}

/// Scenario: a heartbeat has the placeholder sender, the sequence number 0, three further values in its header, and no
/// frames. Each datagram here lacks one of these marks.
/// Guarantees: each is read as an ordinary datagram.
#[test]
fn a_datagram_that_only_resembles_a_heartbeat_is_ordinary() {
    let heartbeat = heartbeat(None);
    // A frame of 7 bytes: severity 6, time 0, the type `t`, and no tokens, payload or fields.
    let with_frame = [&heartbeat[..], &[7, 0, 6, 0, 1, b't', 0, 0, 0]].concat();
    // The header begins with the sender and the sequence number, of 8 bytes each.
    let mut with_sender = heartbeat.clone();
    with_sender[PREAMBLE_BYTES] = 1;
    let mut with_sequence = heartbeat.clone();
    with_sequence[PREAMBLE_BYTES + 8] = 1;
    // The preamble ends in the header's length, a `u16`.
    let mut short_header = heartbeat[..heartbeat.len() - 1].to_vec();
    short_header[PREAMBLE_BYTES - 2] -= 1;
    // An ordinary sender whose ID happens to be the placeholder.
    let mut unlucky = Encoder::new(512, HEARTBEAT_SENDER, PID, "host-1", "browserid", None);
    let unlucky = unlucky.finish(0, 0).to_vec();
    for (bytes, messages) in [(with_frame, 1), (with_sender, 0), (with_sequence, 0), (short_header, 0), (unlucky, 0)] {
        let datagram = Datagram::decode(&bytes).unwrap();
        assert_eq!((datagram.heartbeat, datagram.messages().filter(Result::is_ok).count()), (None, messages));
    }
}

/// Scenario: frames around 65,535 bytes, beyond which the length no longer fits a `u16`, and a frame of 1 MiB.
#[test]
fn long_frames_round_trip_between_short_ones() {
    for length in (65_500..65_540).chain([1 << 20]) {
        let mut encoder = encoder(length + 512, None);
        let long = "x".repeat(length);
        let payloads = ["before", &long, "after"];
        for payload in payloads {
            push(&mut encoder, &Draft { payload, ..draft() }).unwrap();
        }
        let datagram = Datagram::decode(encoder.finish(0, 0)).unwrap();
        assert!(datagram.messages().map(|message| message.unwrap().payload).eq(payloads), "{length}");
    }
}
