//! The [`Format`] implementation for Scribe, which dispatches on each entry's category.
//!
//! An *entry* is a category and a message, and a datagram is a Thrift list of entries:
//!
//! ```text
//! category     message                      result
//! Milo-Trace   frames of Milo spans         rows of `spans`
//! zipkin       one Zipkin span, in base64   a row of `spans`
//! any other    text                         a row of `messages`
//! ```
//!
//! The type `Entry`, in the argument `at`, is something else: the datagram's place in its journal record, and its time
//! of receipt. `out` collects the rows, and counts each message as accepted or refused.
use super::milo;
use crate::cost::{MESSAGE_BYTES, SPAN_BYTES, Scale};
use crate::thrift::write::{Writer, code};
use crate::thrift::{Binary, FieldType, Protocol, Result as ThriftResult, strict_struct_list};
use crate::{Decoded, Entry, Format, Redacted, Redactor, zipkin};
use metlog_model::rows::{MessageRows, Text};
use metlog_model::span::unbase64;
use serde_json::Value;

/// The fields of `LogEntry`.
mod entry_field {
    pub(crate) const CATEGORY: i16 = 1;
    pub(super) const MESSAGE: i16 = 2;
}

/// The format of Scribe's log entries.
#[derive(Debug)]
pub struct Scribe;

/// The format's journal record code.
pub const CODE: u8 = 42;

const CATEGORY_ZIPKIN: &[u8] = b"zipkin";

/// Encodes pairs of a category and a message for the journal, as a list in Thrift's binary protocol.
pub fn entries<'a>(entries: impl ExactSizeIterator<Item = (&'a [u8], &'a [u8])>) -> Vec<u8> {
    let mut writer = Writer::default();
    writer.list(code::STRUCT, entries.len());
    for (category, message) in entries {
        writer.field(code::BYTES, entry_field::CATEGORY).string(category);
        writer.field(code::BYTES, entry_field::MESSAGE).string(message).stop();
    }
    writer.bytes
}

/// Reads the category and the message of the next entry.
fn read<'a>(reader: &mut Binary<'a>) -> ThriftResult<(&'a [u8], &'a [u8])> {
    let mut category = &b""[..];
    let mut message = &b""[..];
    let mut last_field_id = 0;
    while let Some((id, kind)) = reader.field(&mut last_field_id)? {
        match (id, kind) {
            (entry_field::CATEGORY, FieldType::Bytes) => category = reader.bytes()?,
            (entry_field::MESSAGE, FieldType::Bytes) => message = reader.bytes()?,
            _ => reader.skip(kind)?,
        }
    }
    Ok((category, message))
}

/// The entries in a list, up to the first error.
fn each(list: &[u8]) -> impl Iterator<Item = ThriftResult<(&[u8], &[u8])>> {
    let mut reader = Binary::new(list);
    // A list with an invalid header yields that error as its only entry.
    let (mut remaining, mut error) = match strict_struct_list(&mut reader) {
        Ok(len) => (len, None),
        Err(error) => (1, Some(error)),
    };
    std::iter::from_fn(move || {
        if remaining == 0 {
            return None;
        }
        remaining -= 1;
        let entry = match error.take() {
            Some(error) => Err(error),
            None => read(&mut reader),
        };
        if entry.is_err() {
            remaining = 0;
        }
        Some(entry)
    })
}

/// True if every entry in the list is readable.
pub fn is_list(list: &[u8]) -> bool {
    each(list).all(|entry| entry.is_ok())
}

/// True if any entry in the list carries spans.
pub fn has_spans(list: &[u8]) -> bool {
    each(list).any(|entry| matches!(entry, Ok((milo::CATEGORY | CATEGORY_ZIPKIN, _))))
}

impl Format for Scribe {
    const NAME: &'static str = "scribe";
    const CODE: u8 = CODE;
    const IS_WHOLE: bool = true;

    /// Recognises a list of structs, or an empty list that names no element type.
    fn recognises(datagram: &[u8]) -> bool {
        matches!(datagram.first(), Some(&(0 | code::STRUCT)))
    }

    fn count(datagram: &[u8]) -> u64 {
        let counts = each(datagram).map(|entry| match entry {
            Ok((milo::CATEGORY, message)) => milo::frames(message).count().max(1) as u64,
            _ => 1,
        });
        counts.sum::<u64>().max(1)
    }

    fn weigh(datagram: &[u8], scale: &mut Scale<'_>) {
        scale.cost.own += datagram.len();
        for entry in each(datagram) {
            match entry {
                Ok((milo::CATEGORY, message)) => milo::weigh(message, scale),
                Ok((CATEGORY_ZIPKIN, message)) if !scale.is_exact => {
                    scale.add_item(SPAN_BYTES, 0);
                    scale.add_resources(1);
                    scale.doubt_thrift(message.len());
                }
                Ok((CATEGORY_ZIPKIN, message)) => {
                    scale.add_thrift_span(&mut Binary::new(&zipkin_span(message).unwrap_or_default()));
                    scale.add_resources(1);
                }
                _ => scale.add_item(MESSAGE_BYTES, 0),
            }
        }
    }

    fn redact(datagram: &[u8], rules: &dyn Redactor) -> Redacted {
        crate::spans::redact::<Scribe>(datagram, rules)
    }

    fn decode(datagram: &[u8], at: Entry, _: &mut crate::Scratch, out: &mut Decoded) {
        for entry in each(datagram) {
            match entry {
                Err(error) => out.reject(at, error.reason(), 1, datagram),
                Ok((milo::CATEGORY, message)) => milo::decode(message, at, out),
                Ok((CATEGORY_ZIPKIN, message)) => decode_zipkin(message, at, out),
                Ok((category, message)) => write_message(category, message, at, out),
            }
        }
    }

    fn describe(datagram: &[u8]) -> Result<Vec<Value>, String> {
        crate::spans::describe::<Scribe>(datagram)
    }
}

/// The span in an entry of the category `zipkin`; `None` if the message is not base64.
fn zipkin_span(message: &[u8]) -> Option<Vec<u8>> {
    std::str::from_utf8(message.trim_ascii()).ok().and_then(unbase64)
}

fn decode_zipkin(message: &[u8], at: Entry, out: &mut Decoded) {
    match zipkin_span(message) {
        Some(span) => zipkin::thrift::decode_one(Binary::new(&span), at, out),
        None => out.reject(at, "scribe_not_base64", 1, message),
    }
}

/// Appends an entry that is not a span as a message, without the trailing newline that log writers add.
fn write_message(category: &[u8], message: &[u8], at: Entry, out: &mut Decoded) {
    let text = String::from_utf8_lossy(message.strip_suffix(b"\n").unwrap_or(message));
    let mut row = out.rows.of::<MessageRows>().begin();
    row.text(Text::Type, "scribe");
    row.text(Text::Logger, &String::from_utf8_lossy(category));
    row.text(Text::Payload, &text);
    row.text(Text::EnvVersion, "scribe");
    row.commit(at.received_at);
    out.counts.fact();
}
