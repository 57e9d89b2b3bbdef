//! The [`Format`] implementation for Metlog JSON, which has one or more objects per datagram.
use super::{Decoder, is_json, objects, redact, statistic};
use crate::cost::{ATTRIBUTE_BYTES, MESSAGE_BYTES, Scale, count_bytes};
use crate::{Decoded, Entry, Format, OwnedSample, Redacted, Redactor, describe};
use metlog_model::rows::{MessageRows, Row, Text};
use metlog_wire::v1::SigningKey;
use serde_json::Value;

/// The format of Metlog JSON messages.
#[derive(Debug)]
pub(crate) struct MetlogJson;

/// The decoder, whose buffers are reused across messages.
#[derive(Debug, Default)]
pub struct Scratch {
    decoder: Decoder,
}

impl crate::FormatScratch for Scratch {}

/// The journal record code. The wire format has the same code, because the two formats share their sockets.
pub(crate) const CODE: u8 = 2;

impl Format for MetlogJson {
    const NAME: &'static str = "metlog_json";
    const CODE: u8 = CODE;
    const CODE_NAME: &'static str = "metlog";

    fn recognises(datagram: &[u8]) -> bool {
        is_json(datagram)
    }

    fn count(datagram: &[u8]) -> u64 {
        objects(datagram).count().max(1) as u64
    }

    fn weigh(datagram: &[u8], scale: &mut Scale<'_>) {
        if scale.is_exact {
            return weigh_exactly(datagram, scale);
        }
        // Nearly every field and token follows a comma, and every further message a line break.
        let separators = count_bytes(datagram, |byte| byte == b',' || byte == b'\n');
        scale.add_item(MESSAGE_BYTES + datagram.len() + separators * ATTRIBUTE_BYTES, 0);
        // A nested field repeats the keys above it, and a counter or timer becomes a sample with three texts.
        scale.doubt += (separators + 1) * (super::PATH_BYTES_MAX + MESSAGE_BYTES + scale.constant_bytes());
    }

    /// Always fails, because Metlog JSON cannot carry a signature.
    fn verify(_: &[u8], _: &[SigningKey]) -> Result<(), &'static str> {
        Err("unsigned")
    }

    fn redact(datagram: &[u8], rules: &dyn Redactor) -> Redacted {
        redact::redact(datagram, rules)
    }

    fn decode(datagram: &[u8], entry: Entry, scratch: &mut crate::Scratch, out: &mut Decoded) {
        scratch.metlog_json.decoder.revision = scratch.revision;
        for object in objects(datagram) {
            let row = match scratch.metlog_json.decoder.decode(object, out.rows.of::<MessageRows>()) {
                Ok(row) => row,
                Err(refusal) => {
                    out.reject(entry, refusal.reason(), 1, object);
                    continue;
                }
            };
            match statistic(&row) {
                None => {
                    row.commit(entry.received_at);
                    out.counts.fact();
                }
                Some(Err(refusal)) => out.reject(entry, refusal.reason(), 1, object),
                Some(Ok(found)) => {
                    let super::Statistic { kind, name, value, rate } = found;
                    let tags = tags(&row, &scratch.options.json_tags);
                    out.samples.push(OwnedSample { kind, name, tags, value, rate });
                }
            }
        }
    }

    fn describe(datagram: &[u8]) -> Result<Vec<Value>, String> {
        let mut decoder = Decoder::default();
        let mut rows = MessageRows::default();
        let mut values = Vec::new();
        for object in objects(datagram) {
            values.push(match decoder.decode(object, &mut rows) {
                Ok(row) => describe::message(&row.to_message(0), row.timestamp),
                Err(refusal) => describe::refused(refusal.reason(), object),
            });
        }
        Ok(values)
    }
}

/// Weighs the messages of a datagram by decoding one at a time, because flattening decides the size of their fields.
fn weigh_exactly(datagram: &[u8], scale: &mut Scale<'_>) {
    let mut rows = std::mem::take(&mut scale.rows);
    let mut decoder = Decoder { revision: scale.revision, ..Decoder::default() };
    for object in objects(datagram) {
        // No row is committed, so the builder holds only this message.
        let mut bytes = object.len();
        let mut fields = 0;
        if let Ok(row) = decoder.decode(object, &mut rows) {
            fields = row.field_count();
            // A row that has a constant's key gets its own copy of the other constants.
            if scale.constants.iter().any(|(key, _)| row.field_value(key).is_some()) {
                scale.cost.own += scale.constant_bytes();
            }
            bytes = bytes.max(row.field_bytes() + row.get(Text::Payload).len());
        }
        scale.add_item(MESSAGE_BYTES + bytes + fields * ATTRIBUTE_BYTES, fields);
    }
    scale.rows = rows;
}

/// The tags of a counter or timer message, in statsd's syntax `key:value,key:value`. `keys` names the
/// fields that become tags.
pub(crate) fn tags(row: &Row<'_>, keys: &[String]) -> String {
    let mut tags = String::new();
    for key in keys {
        let value = match row.field_value(key) {
            None if key == "hostname" => row.get(Text::Hostname),
            value => value.unwrap_or_default(),
        };
        if value.is_empty() {
            continue;
        }
        if !tags.is_empty() {
            tags.push(',');
        }
        // In statsd's syntax, these characters would end the tag.
        let clean = |text: &str| text.replace([',', '|', '\n'], "_");
        tags.push_str(&clean(key));
        tags.push(':');
        tags.push_str(&clean(value));
    }
    tags
}
