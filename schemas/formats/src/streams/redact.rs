//! Applies privacy rules to messages with streams. The result is the same as if each message had its own copy of the
//! stream's fields.
//!
//! A stream cannot always be redacted separately from its messages: a value that a rule masks in a shared label must
//! also be masked in the log line, and vice versa. So there are two paths:
//!
//! - If the rules change neither the stream nor the message, both are copied, and the stream is checked only once.
//! - Otherwise the message is redacted together with its stream's fields, and the result is split again.
use super::datagram::{Reader, Writer, own_fields};
use super::with_stream;
use crate::wire::draft_of;
use metlog_model::privacy::{Redacted, Redactor};
use metlog_wire::Message;
use metlog_wire::v1::MessageView;
use std::collections::HashMap;

/// The most bytes by which redaction may enlarge a datagram.
const GROWTH_BYTES_MAX: usize = 4 << 20;

/// A cache of which streams the rules leave unchanged. The key is a stream's index with a message type and a logger,
/// which select the rules.
type Untouched<'a> = HashMap<(usize, &'a str, &'a str), CheckedStream>;

struct CheckedStream {
    is_untouched: bool,
    /// The stream's index in the output. A stream is copied only for a message that keeps it, since the rules may
    /// mask its values in all other messages.
    copied_to: Option<usize>,
}

pub(super) fn redact(reader: &Reader<'_>, rules: &dyn Redactor) -> Redacted {
    let mut redacted = Redacted::default();
    let mut writer = Writer::new(reader.encoder(GROWTH_BYTES_MAX));
    let mut untouched = Untouched::new();
    for message in reader.messages() {
        let written = match message {
            Ok((view, stream)) => redact_message(reader, &view, stream, rules, &mut untouched, &mut writer),
            Err(refusal) => Err(refusal.reason()),
        };
        if let Err(reason) = written {
            redacted.rejected.push((reason, 1));
        }
    }
    redacted.datagram = writer.finish();
    redacted
}

/// Redacts one message and adds it to `writer`, or returns the reason for refusing the message.
fn redact_message<'a>(
    reader: &Reader<'_>,
    view: &MessageView<'a>,
    stream: usize,
    rules: &dyn Redactor,
    untouched: &mut Untouched<'a>,
    writer: &mut Writer,
) -> Result<(), &'static str> {
    let shared = &reader.streams[stream];
    let checked = untouched
        .entry((stream, view.r#type, view.logger))
        .or_insert_with(|| CheckedStream { is_untouched: is_untouched(view, shared, rules), copied_to: None });
    // The fast path: the rules change neither the stream nor the message's own parts.
    if checked.is_untouched {
        let mut own = view.to_message();
        if !rules.selects_by(&own.fields) && rules.message(&mut own).is_ok() && is_same(&own, view) {
            let stream = *checked.copied_to.get_or_insert_with(|| writer.stream(shared.iter().copied()));
            return push(writer, &own, own.fields.len(), stream);
        }
    }
    // The slow path: redact the message together with its stream's fields, and split those fields off again.
    let mut message = with_stream(view, shared);
    rules.message(&mut message)?;
    let own_count = message.fields.len() - still_shared(&message, shared);
    let stream = writer.stream(message.fields[own_count..].iter().map(|(key, value)| (&**key, &**value)));
    push(writer, &message, own_count, stream)
}

/// True if the rules leave the `shared` fields unchanged in a message with this type and logger.
fn is_untouched(view: &MessageView<'_>, shared: &[(&str, &str)], rules: &dyn Redactor) -> bool {
    let fields = Vec::from_iter(shared.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    let alone =
        Message { r#type: view.r#type.to_owned(), logger: view.logger.to_owned(), fields, ..Message::default() };
    let mut redacted = alone.clone();
    // The fields can be judged alone only if the rules treat each field separately, and no field selects a rule.
    let is_independent = rules.is_by_field() && !rules.selects_by(&alone.fields);
    is_independent && rules.message(&mut redacted).is_ok() && redacted == alone
}

/// True if redaction left the payload, tokens and fields of `view` unchanged in `message`.
fn is_same(message: &Message, view: &MessageView<'_>) -> bool {
    message.payload == view.payload
        && message.tokens.iter().map(String::as_str).eq(view.tokens)
        && message.fields.iter().map(|(key, value)| (&**key, &**value)).eq(own_fields(view))
}

/// Counts the fields at the end of a redacted message that came from the stream. The count may be less than the
/// stream's size, because the rules may have removed some of the stream's fields.
fn still_shared(message: &Message, shared: &[(&str, &str)]) -> usize {
    // Both lists are walked backwards. `any` consumes the stream's keys up to the match, and so skips removed fields.
    let mut keys = shared.iter().rev().map(|(key, _)| *key);
    message.fields.iter().rev().take_while(|(key, _)| keys.any(|shared| shared == key)).count()
}

/// Adds a message to `writer`, with only its first `own_count` fields. The other fields are in `stream`.
fn push(writer: &mut Writer, message: &Message, own_count: usize, stream: usize) -> Result<(), &'static str> {
    let fields = message.fields[..own_count].iter().map(|(key, value)| (&**key, &**value));
    let tokens = message.tokens.iter().map(String::as_str);
    writer.push(&draft_of(message), tokens, fields, stream).map_err(|_| "too_long_after_privacy")
}
