//! Reads what a Jaeger client reports about its own losses: batch sequence numbers, and counts of dropped spans. The
//! listener adds these to its ledger.
//!
//! Clients that number their batches have a `client-uuid` process tag. A batch with a repeated number affects the
//! counts but is not refused, because forked processes share the tag, and every process's spans must be stored.
//!
//! `P` is a reader of one of Thrift's two encodings. Its `field` returns the next field's id and type, or `None` at the
//! end of a struct, and keeps the previous id in `last_field_id` for the compact encoding.
use super::batch::each_tag;
use super::fields::{batch_field, call_field, process_field, stats_field, tag_field, tag_type};
use super::format::{Method, read_call};
use crate::thrift::write::{Writer, call, code};
use crate::thrift::{FieldType, Protocol, Result};
use crate::{Entry, InOrder};
use fnv::FnvHasher;
use metlog_model::span::Value;
use metlog_wire::v1::Header;
use std::hash::Hasher;

/// The fields of a batch that describe its sender.
#[derive(Default)]
struct BatchFields<'a> {
    service: &'a str,
    uuid: &'a str,
    hostname: &'a str,
    /// The batch's sequence number, from 1.
    number: Option<i64>,
    /// The number of spans that the client has dropped.
    dropped: u64,
}

/// Reports a batch's sender and sequence number to `state`, if the batch has a number.
pub(super) fn report_sequence<'a, P: Protocol<'a>>(datagram: &'a [u8], entry: Entry, state: &mut impl InOrder) {
    let Ok(Some(fields)) = read_batch_fields(P::new(datagram)) else { return };
    // Jaeger numbers batches from 1, but the listener expects sequence numbers from 0.
    let Some(number @ 1..) = fields.number else { return };
    let sequence = number.cast_unsigned() - 1;
    // The listener tracks senders by the headers of metlog's own datagrams, so describe the batch as such a header. The
    // verdict is ignored, because no batch is refused for its number.
    let header = Header {
        sender: identity(fields.service, fields.uuid),
        sequence,
        opened_at: entry.received_at,
        dropped: fields.dropped,
        pid: 0,
        hostname: fields.hostname,
        logger: fields.service,
        key_id: None,
    };
    state.sender_without_heartbeats(&header, entry.received_at);
}

/// Writes a batch with the datagram's sender and sequence number, but no spans; `None` if the datagram has no number.
/// Redaction journals this stub in place of the original batch, so that the sequence has no gap.
pub(super) fn stub<'a, P: Protocol<'a>>(datagram: &'a [u8]) -> Option<Vec<u8>> {
    let Ok(Some(fields)) = read_batch_fields(P::new(datagram)) else { return None };
    let number = fields.number?;
    let tags = [("client-uuid", fields.uuid), ("hostname", fields.hostname)];
    let mut writer = Writer::default();
    // The call's id is unrelated to the batch's sequence number. A strict header begins with Thrift's version.
    let call_id = 0;
    let is_strict = true;
    writer.call(b"emitBatch", call::ONE_WAY, call_id, is_strict);
    writer.field(code::STRUCT, call_field::ARGUMENT);
    writer.field(code::STRUCT, batch_field::PROCESS);
    writer.field(code::BYTES, process_field::SERVICE_NAME).string(fields.service.as_bytes());
    writer.field(code::LIST, process_field::TAGS).list(code::STRUCT, tags.len());
    for (key, value) in tags {
        writer.field(code::BYTES, tag_field::KEY).string(key.as_bytes());
        writer.field(code::I32, tag_field::TYPE).i32(tag_type::STRING);
        writer.field(code::BYTES, tag_field::STRING).string(value.as_bytes()).stop();
    }
    // End the process.
    writer.stop();
    writer.field(code::LIST, batch_field::SPANS).list(code::STRUCT, 0);
    writer.field(code::I64, batch_field::SEQUENCE_NUMBER).i64(number);
    writer.field(code::STRUCT, batch_field::CLIENT_STATS);
    // The reader adds up all reasons for drops, so one field can carry the total.
    writer.field(code::I64, stats_field::FULL_QUEUE_DROPPED_SPANS).i64(fields.dropped.cast_signed());
    // End the statistics, the batch and the call's arguments.
    writer.stop().stop().stop();
    Some(writer.bytes)
}

/// Reads the sender's fields from an `emitBatch` call; `None` for another call, or a process without `client-uuid`.
fn read_batch_fields<'a, P: Protocol<'a>>(mut reader: P) -> Result<Option<BatchFields<'a>>> {
    let mut fields = BatchFields::default();
    let Method::Batch = read_call(&mut reader)? else { return Ok(None) };
    let mut last_field_id = 0;
    while let Some((id, kind)) = reader.field(&mut last_field_id)? {
        match (id, kind) {
            (batch_field::PROCESS, FieldType::Struct) => {
                read_process_fields(&mut reader, &mut fields)?;
                // Skipping over the spans takes time, and a client without a UUID sends no sequence number after them.
                if fields.uuid.is_empty() {
                    return Ok(None);
                }
            }
            (batch_field::SEQUENCE_NUMBER, FieldType::I64) => fields.number = Some(reader.i64()?),
            (batch_field::CLIENT_STATS, FieldType::Struct) => read_client_stats(&mut reader, &mut fields)?,
            _ => reader.skip(kind)?,
        }
    }
    Ok(Some(fields))
}

/// Adds up the fields of a `ClientStats`, each of which counts the spans that were dropped for one reason.
fn read_client_stats<'a, P: Protocol<'a>>(reader: &mut P, fields: &mut BatchFields<'a>) -> Result<()> {
    let mut last_field_id = 0;
    while let Some((_, kind)) = reader.field(&mut last_field_id)? {
        if kind == FieldType::I64 {
            let dropped = u64::try_from(reader.i64()?).unwrap_or(0);
            fields.dropped = fields.dropped.saturating_add(dropped);
        } else {
            reader.skip(kind)?;
        }
    }
    Ok(())
}

fn read_process_fields<'a, P: Protocol<'a>>(reader: &mut P, fields: &mut BatchFields<'a>) -> Result<()> {
    let mut last_field_id = 0;
    while let Some((id, kind)) = reader.field(&mut last_field_id)? {
        match (id, kind) {
            (process_field::SERVICE_NAME, FieldType::Bytes) => {
                fields.service = std::str::from_utf8(reader.bytes()?).unwrap_or_default()
            }
            (process_field::TAGS, FieldType::List) => each_tag(reader, |key, value| match (key, value) {
                ("client-uuid", Value::Str(uuid)) => fields.uuid = uuid,
                ("hostname" | "host.name", Value::Str(name)) => fields.hostname = name,
                _ => (),
            })?,
            _ => reader.skip(kind)?,
        }
    }
    Ok(())
}

/// A sender's identity: the 64-bit FNV-1a hash of its service name and client UUID.
fn identity(service: &str, uuid: &str) -> u64 {
    let mut hasher = FnvHasher::default();
    for text in ["jaeger", service, uuid] {
        hasher.write(text.as_bytes());
        // A zero byte follows each text, so that the boundaries between the texts affect the hash.
        hasher.write(&[0]);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identities_equal_the_stored_ones() {
        assert_eq!(identity("shop", "7f3a"), 3_642_618_752_291_590_562);
    }
}
