//! The journal format for messages that a listener parses from logs. Fields that the messages share, such as the labels
//! of a pod, are stored once per datagram, as a stream.
//!
//! Only the listener writes these datagrams. Records with this code may also hold plain wire datagrams, when no message
//! shares a field, and Metlog JSON, for counters and timers.
//!
//! A method that reads a datagram finds its `Kind`, and leaves the other two kinds to their own formats. `out` collects
//! the rows, and counts each message as accepted or refused.
mod datagram;
mod redact;
#[cfg(test)]
mod tests;

pub(crate) use datagram::MAGIC;
pub use datagram::{Pairs, Reader, Writer, put_fields, read_fields};

use super::cost::{ATTRIBUTE_BYTES, Scale};
use super::metlog_json::MetlogJson;
use super::wire::{self, Wire};
use super::{Decoded, Entry, Format, Redacted, Redactor, decoded, describe};
use metlog_model::rows::MessageRows;
use metlog_wire::Message;
use metlog_wire::v1::{MessageView, SigningKey};
use serde_json::{Value, json};

/// The format's journal record code.
pub const CODE: u8 = 30;

/// The format of the messages that a listener parses from logs, with shared fields stored only once.
#[derive(Debug)]
pub struct Streams;

/// This format needs no state from one datagram to the next.
#[derive(Debug, Default)]
pub struct Scratch;

impl crate::FormatScratch for Scratch {}

/// The encodings that a datagram with this format's code may have.
enum Kind {
    Streams,
    Wire,
    Json,
}

fn kind(datagram: &[u8]) -> Kind {
    if datagram.starts_with(&datagram::MAGIC) {
        Kind::Streams
    } else if Wire::recognises(datagram) {
        Kind::Wire
    } else {
        Kind::Json
    }
}

/// An owned message with both its own fields and its stream's.
fn with_stream(view: &MessageView<'_>, stream: &[(&str, &str)]) -> Message {
    let mut message = view.to_message();
    message.fields.extend(stream.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    message
}

/// Weighs a datagram with streams. A row shares its stream, unless a key would then occur twice in the row.
fn weigh_streams(datagram: &[u8], scale: &mut Scale<'_>) {
    let Ok(mut reader) = Reader::new(datagram) else { return };
    let size = |fields: &Pairs<'_>| fields.iter().map(|(key, value)| key.len() + value.len() + ATTRIBUTE_BYTES).sum();
    let sizes: Vec<usize> = reader.streams.iter().map(size).collect();
    if !scale.is_exact {
        let copies = reader.flat_bytes().saturating_sub(datagram.len());
        scale.cost.shared += copies;
        scale.doubt += copies;
        return wire::weigh_roughly(datagram.len(), scale);
    }
    // A stream is held twice: in its column, and in the index that finds it again.
    scale.cost.own += datagram.len() + sizes.iter().sum::<usize>() + sizes.len() * scale.constant_bytes();
    reader.streams.iter_mut().for_each(|fields| fields.sort_unstable());
    let has_repeats = |fields: &Pairs<'_>| fields.windows(2).any(|pair| pair[0].0 == pair[1].0);
    let have_repeats: Vec<bool> = reader.streams.iter().map(has_repeats).collect();
    for (message, stream) in reader.messages().flatten() {
        wire::weigh_message(&message, scale);
        let is_taken = |(key, _): (&str, &str)| {
            reader.streams[stream].binary_search_by_key(&key, |(key, _)| key).is_ok()
                || scale.constants.iter().any(|(constant, _)| *constant == key)
        };
        let is_copied = have_repeats[stream] || datagram::own_fields(&message).any(is_taken);
        let copies = if is_copied { &mut scale.cost.repeated } else { &mut scale.cost.shared };
        *copies += sizes[stream];
    }
}

/// Has no ordered phase, because these datagrams have no sender or sequence number.
impl Format for Streams {
    const NAME: &'static str = "streams";
    const CODE: u8 = CODE;

    fn recognises(datagram: &[u8]) -> bool {
        Wire::recognises(datagram) || MetlogJson::recognises(datagram)
    }

    fn count(datagram: &[u8]) -> u64 {
        match kind(datagram) {
            Kind::Streams => Reader::new(datagram).map_or(1, |reader| reader.messages().count().max(1) as u64),
            Kind::Wire => Wire::count(datagram),
            Kind::Json => MetlogJson::count(datagram),
        }
    }

    fn weigh(datagram: &[u8], scale: &mut Scale<'_>) {
        match kind(datagram) {
            Kind::Streams => weigh_streams(datagram, scale),
            Kind::Wire => Wire::weigh(datagram, scale),
            Kind::Json => MetlogJson::weigh(datagram, scale),
        }
    }

    /// Refuses every datagram, because the listener writes these datagrams without a signature.
    fn verify(_: &[u8], _: &[SigningKey]) -> Result<(), &'static str> {
        Err("unsigned")
    }

    fn redact(datagram: &[u8], rules: &dyn Redactor) -> Redacted {
        match kind(datagram) {
            Kind::Streams => match Reader::new(datagram) {
                Ok(reader) => redact::redact(&reader, rules),
                Err(refusal) => Redacted::refused(refusal.reason()),
            },
            Kind::Wire => Wire::redact(datagram, rules),
            Kind::Json => MetlogJson::redact(datagram, rules),
        }
    }

    fn decode(datagram: &[u8], entry: Entry, scratch: &mut super::Scratch, out: &mut Decoded) {
        let reader = match kind(datagram) {
            Kind::Streams => match Reader::new(datagram) {
                Ok(reader) => reader,
                Err(refusal) => return out.reject(entry, refusal.reason(), 1, datagram),
            },
            Kind::Wire => return Wire::decode(datagram, entry, scratch, out),
            Kind::Json => return MetlogJson::decode(datagram, entry, scratch, out),
        };
        let rows = out.rows.of::<MessageRows>();
        // Each stream is stored once in the row builder. `streams` maps the datagram's stream indexes to the builder's
        // ids.
        let streams = Vec::from_iter(reader.streams.iter().map(|fields| rows.stream(fields.iter().copied())));
        for message in reader.messages() {
            match message {
                Ok((message, stream)) if decoded::in_range(message.timestamp) => {
                    let mut row = out.rows.of::<MessageRows>().begin_view(&message);
                    row.share(streams[stream]);
                    row.commit(entry.received_at);
                    out.counts.fact();
                }
                Ok(_) => out.reject(entry, "timestamp_out_of_range", 1, datagram),
                Err(refusal) => out.reject(entry, refusal.reason(), 1, datagram),
            }
        }
    }

    fn describe(datagram: &[u8]) -> Result<Vec<Value>, String> {
        let reader = match kind(datagram) {
            Kind::Streams => Reader::new(datagram).map_err(|refusal| refusal.reason().to_owned())?,
            Kind::Wire => return Wire::describe(datagram),
            Kind::Json => return MetlogJson::describe(datagram),
        };
        let described = reader.messages().map(|message| match message {
            Ok((view, stream)) => describe::message(&with_stream(&view, &reader.streams[stream]), Some(view.timestamp)),
            Err(refusal) => json!({"refused": refusal.reason()}),
        });
        Ok(described.collect())
    }
}
