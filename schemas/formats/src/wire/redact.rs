//! Applies privacy rules to wire datagrams. The redacted frames are encoded as a new datagram with the original sender
//! and sequence number, so that the listener's count of lost datagrams stays right.
use super::span::Rewritten;
use metlog_model::privacy::{Redacted, Redactor};
use metlog_model::span::redact::SpanRules;
use metlog_wire::Message;
use metlog_wire::v1::{Datagram, Draft, Encoder, Frame, Header};

/// The most bytes by which redaction may enlarge a datagram. The result only goes to the journal, so it need not fit a
/// socket.
const GROWTH_BYTES_MAX: usize = 4 << 20;
/// The reason for refusing a frame that has outgrown that room.
const TOO_LONG: &str = "too_long_after_privacy";
/// Few datagrams grow by more than this factor.
const USUAL_GROWTH_FACTOR: usize = 4;

/// Applies the rules, and encodes the result with the same sender and sequence number. The signature has already been
/// checked, and is left out. `bytes` is the datagram's size.
pub(super) fn redact(datagram: &Datagram<'_>, bytes: usize, rules: &dyn Redactor) -> Redacted {
    // An encoder clears its whole buffer, and clearing the largest takes longer than redacting a usual datagram.
    let capacity_max = bytes + GROWTH_BYTES_MAX;
    let redacted = redact_within(datagram, capacity_max.min(USUAL_GROWTH_FACTOR * bytes), rules);
    let needs_more_room = redacted.rejected.iter().any(|(reason, _)| *reason == TOO_LONG);
    if needs_more_room { redact_within(datagram, capacity_max, rules) } else { redacted }
}

/// Redacts into at most `capacity` bytes.
fn redact_within(datagram: &Datagram<'_>, capacity: usize, rules: &dyn Redactor) -> Redacted {
    let Header { sender, sequence, opened_at, dropped, pid, hostname, logger, key_id: _ } = datagram.header;
    let mut redacted = Redacted::default();
    let mut encoder = Encoder::new(capacity, sender, pid, hostname, logger, None);
    for frame in datagram.frames() {
        let written = match frame {
            Ok(frame) => redact_frame(frame, opened_at, rules, &mut encoder),
            Err(refusal) => Err(refusal.reason()),
        };
        if let Err(reason) = written {
            redacted.rejected.push((reason, 1));
        }
    }
    // Even an empty datagram is journaled, because its sequence number would otherwise count as lost.
    redacted.datagram = Some(encoder.finish(sequence, dropped).to_vec());
    redacted
}

/// Redacts one frame and adds it to `encoder`, or returns the reason for refusing the frame.
fn redact_frame(
    frame: Frame<'_>,
    opened_at: i64,
    rules: &dyn Redactor,
    encoder: &mut Encoder,
) -> Result<(), &'static str> {
    let pushed = match frame {
        Frame::Message(view) => {
            let mut message = view.to_message();
            rules.message(&mut message)?;
            let fields: Vec<_> = message.fields.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
            let tokens = message.tokens.iter().map(String::as_str);
            encoder.push(opened_at, &draft_of(&message), tokens, fields.into_iter())
        }
        Frame::Span(view) => {
            let rewritten = Rewritten::new(&view, &mut SpanRules::new(rules, view.service))?;
            encoder.push_span(opened_at, &rewritten.draft(&view))
        }
        // Pings and probes hold only node names and counts, which no rule covers.
        Frame::Ping(ping) => encoder.push_ping(opened_at, &ping),
        Frame::Probe(probe) => encoder.push_probe(opened_at, &probe),
    };
    pushed.map_err(|_| TOO_LONG)
}

/// A draft of a message, without its tokens and fields. The draft states every value, and inherits none from the
/// datagram's header.
pub(crate) fn draft_of(message: &Message) -> Draft<'_> {
    Draft {
        timestamp: message.timestamp,
        severity: message.severity,
        r#type: &message.r#type,
        logger: Some(&message.logger),
        origin: Some((&message.hostname, message.pid)),
        env_version: Some(&message.env_version),
        payload: &message.payload,
    }
}
