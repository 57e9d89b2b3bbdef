//! Applies privacy rules to wire datagrams. The redacted frames are encoded as a new datagram with the original sender
//! and sequence number, so that the listener's count of lost datagrams stays right.
use super::span::Rewritten;
use metlog_model::privacy::{Redacted, Redactor, may_change_message};
use metlog_model::span::redact::SpanRules;
use metlog_wire::Message;
use metlog_wire::v1::{Datagram, Draft, Encoder, Frame, Header, MessageView};

/// The most bytes by which redaction may enlarge a datagram. The result only goes to the journal, so it need not fit a
/// socket.
const GROWTH_BYTES_MAX: usize = 4 << 20;
/// The reason for refusing a frame that has outgrown that limit.
pub(crate) const TOO_LONG: &str = "too_long_after_privacy";
/// Few datagrams grow by more than this factor.
const USUAL_GROWTH_FACTOR: usize = 4;

/// Applies the rules, and encodes the result with the same sender and sequence number. The signature has already been
/// checked, and is left out. `bytes` is the datagram's size.
pub(super) fn redact(datagram: &Datagram<'_>, bytes: usize, rules: &dyn Redactor) -> Redacted {
    with_enough_capacity(bytes, |capacity| redact_within(datagram, capacity, rules))
}

/// Calls `redact` with the capacity for an encoder, for a datagram of `bytes`. An encoder clears its whole buffer, and
/// clearing the largest takes longer than redacting a usual datagram, so a small capacity is tried first.
pub(crate) fn with_enough_capacity(bytes: usize, redact: impl Fn(usize) -> Redacted) -> Redacted {
    let capacity_max = bytes + GROWTH_BYTES_MAX;
    let redacted = redact(capacity_max.min(USUAL_GROWTH_FACTOR * bytes));
    let is_too_small = redacted.rejected.iter().any(|(reason, _)| *reason == TOO_LONG);
    if is_too_small { redact(capacity_max) } else { redacted }
}

/// Redacts into at most `capacity` bytes.
fn redact_within(datagram: &Datagram<'_>, capacity: usize, rules: &dyn Redactor) -> Redacted {
    let Header { sender, sequence, opened_at, dropped, pid, hostname, logger, key_id: _ } = datagram.header;
    let mut redacted = Redacted::default();
    let mut encoder = Encoder::new(capacity, sender, pid, hostname, logger, None);
    let mut parts = Parts::default();
    for frame in datagram.frames() {
        let written = match frame {
            Ok(Frame::Message(view)) if !parts.read(&view).may_change(&view, rules) => {
                let draft = inheriting_draft(&view, &datagram.header);
                let pushed =
                    encoder.push(opened_at, &draft, parts.tokens.iter().copied(), parts.fields.iter().copied());
                pushed.map_err(|_| TOO_LONG)
            }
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

/// Reusable buffers for the tokens and fields of a message.
#[derive(Default)]
pub(crate) struct Parts<'a> {
    pub tokens: Vec<&'a str>,
    pub fields: Vec<(&'a str, &'a str)>,
}

impl<'a> Parts<'a> {
    /// Replaces the parts with those of this message.
    pub(crate) fn read(&mut self, view: &MessageView<'a>) -> &mut Parts<'a> {
        self.tokens.clear();
        self.tokens.extend(view.tokens);

        self.fields.clear();
        let mut texts = view.fields;
        while let (Some(key), Some(value)) = (texts.next(), texts.next()) {
            self.fields.push((key, value));
        }
        self
    }

    /// False if the rules leave the message that was read last as it is.
    pub(crate) fn may_change(&self, view: &MessageView<'_>, rules: &dyn Redactor) -> bool {
        let texts = [view.r#type, view.logger, view.payload];
        may_change_message(rules, texts, self.tokens.iter().copied(), self.fields.iter().copied())
    }
}

/// A draft for encoding a message again under this header. Values that equal the header's or the default are left out.
pub(crate) fn inheriting_draft<'a>(message: &MessageView<'a>, header: &Header<'a>) -> Draft<'a> {
    Draft {
        timestamp: message.timestamp,
        severity: message.severity,
        r#type: message.r#type,
        logger: unless_inherited(message.logger, header.logger),
        origin: unless_inherited((message.hostname, message.pid), (header.hostname, header.pid.into())),
        env_version: unless_inherited(message.env_version, metlog_wire::message::ENV_VERSION_WIRE),
        payload: message.payload,
    }
}

/// A value for a draft; `None` if the message would inherit the same value anyway.
fn unless_inherited<T: PartialEq>(value: T, inherited: T) -> Option<T> {
    if value == inherited { None } else { Some(value) }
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
