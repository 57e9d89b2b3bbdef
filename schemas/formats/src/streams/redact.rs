//! Applies privacy rules to messages with streams. The result is the same as if each message had its own copy of the
//! stream's fields.
//!
//! A stream cannot always be redacted separately from its messages: a value that a rule masks in a shared label must
//! also be masked in the log line, and vice versa. So there are two paths:
//!
//! - If the rules can change neither the stream nor the message, both are copied, and the stream is checked only once.
//! - Otherwise the message is redacted together with its stream's fields, and the result is split again.
use super::datagram::{Reader, Writer};
use super::with_stream;
use crate::wire::{Parts, TOO_LONG, draft_of, inheriting_draft, with_enough_capacity};
use metlog_model::privacy::{Redacted, Redactor};
use metlog_wire::Message;
use metlog_wire::v1::MessageView;

struct CheckedStream {
    may_change: bool,
    /// The stream's index in the output. A stream is copied only for a message that keeps it, since the rules may
    /// mask its values in all other messages.
    copied_to: Option<usize>,
}

pub(super) fn redact(reader: &Reader<'_>, rules: &dyn Redactor) -> Redacted {
    with_enough_capacity(reader.flat_bytes(), |capacity| redact_within(reader, capacity, rules))
}

/// Redacts into at most `capacity` bytes of messages.
fn redact_within(reader: &Reader<'_>, capacity: usize, rules: &dyn Redactor) -> Redacted {
    let mut streams = Vec::from_iter(reader.streams.iter().map(|fields| CheckedStream {
        may_change: fields.iter().any(|(key, value)| rules.may_change_field(key, value)),
        copied_to: None,
    }));

    let mut redacted = Redacted::default();
    let mut writer = Writer::new(reader.encoder(capacity));
    let mut parts = Parts::default();
    for message in reader.messages() {
        let written = message.map_err(|refusal| refusal.reason()).and_then(|(view, stream)| {
            let shared = &reader.streams[stream];
            let checked = &mut streams[stream];
            if checked.may_change || parts.read(&view).may_change(&view, rules) {
                return redact_message(&view, shared, rules, &mut writer);
            }

            let stream = *checked.copied_to.get_or_insert_with(|| writer.stream(shared.iter().copied()));
            let draft = inheriting_draft(&view, &reader.wire.header);
            let pushed = writer.push(&draft, parts.tokens.iter().copied(), parts.fields.iter().copied(), stream);
            pushed.map_err(|_| TOO_LONG)
        });
        if let Err(reason) = written {
            redacted.rejected.push((reason, 1));
        }
    }
    redacted.datagram = writer.finish();
    redacted
}

/// Redacts one message together with its stream's fields, splits those fields off again, and adds both to `writer`. An
/// error is the reason for refusing the message.
fn redact_message(
    view: &MessageView<'_>,
    shared: &[(&str, &str)],
    rules: &dyn Redactor,
    writer: &mut Writer,
) -> Result<(), &'static str> {
    let mut message = with_stream(view, shared);
    rules.message(&mut message)?;

    let (own, shared) = message.fields.split_at(message.fields.len() - still_shared(&message, shared));
    let stream = writer.stream(shared.iter().map(|(key, value)| (&**key, &**value)));
    let fields = own.iter().map(|(key, value)| (&**key, &**value));
    let tokens = message.tokens.iter().map(String::as_str);
    writer.push(&draft_of(&message), tokens, fields, stream).map_err(|_| TOO_LONG)
}

/// Counts the fields at the end of a redacted message that came from the stream. The count may be less than the
/// stream's size, because the rules may have removed some of the stream's fields.
fn still_shared(message: &Message, shared: &[(&str, &str)]) -> usize {
    // Both lists are walked backwards. `any` consumes the stream's keys up to the match, and so skips removed fields.
    let mut keys = shared.iter().rev().map(|(key, _)| *key);
    message.fields.iter().rev().take_while(|(key, _)| keys.any(|shared| shared == key)).count()
}
