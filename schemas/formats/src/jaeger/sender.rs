//! Reads what a Jaeger client reports about its own losses: batch sequence numbers, and counts of dropped spans. The
//! listener adds these to its ledger, the counts of what was received, stored and lost.
//!
//! Clients that number their batches have a `client-uuid` process tag. A batch with a repeated number affects the
//! counts but is not refused, because forked processes share the tag, and every process's spans must be stored.
use super::batch::each_tag;
use crate::thrift::write::{Writer, call, code};
use crate::thrift::{FieldType, Protocol, Result};
use crate::{Entry, InOrder};
use metlog_model::span::Value;
use metlog_wire::v1::Header;

/// The fields of a batch that describe its sender.
#[derive(Default)]
struct BatchFields<'a> {
    service: &'a str,
    uuid: &'a str,
    hostname: &'a str,
    number: Option<i64>,
    dropped: u64,
}

/// Reports a batch's sender and sequence number to `state`, if the batch has a number.
pub(super) fn note<'a, P: Protocol<'a>>(datagram: &'a [u8], entry: Entry, state: &mut impl InOrder) {
    let Ok(Some(fields)) = read_batch_fields(P::new(datagram)) else { return };
    // Jaeger numbers batches from 1, but the listener expects sequence numbers from 0.
    let Some(sequence) = fields.number.and_then(|number| u64::try_from(number).ok()?.checked_sub(1)) else { return };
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
    state.sender(&header, entry.received_at);
}

/// Writes a batch with the datagram's sender and sequence number, but no spans; `None` if the datagram has no number.
pub(super) fn stub<'a, P: Protocol<'a>>(datagram: &'a [u8]) -> Option<Vec<u8>> {
    let fields = read_batch_fields(P::new(datagram)).ok()??;
    let number = fields.number?;
    let tags = [("client-uuid", fields.uuid), ("hostname", fields.hostname)];
    let mut writer = Writer::default();
    writer.call(b"emitBatch", call::ONE_WAY, 0, true).field(code::STRUCT, 1).field(code::STRUCT, 1);
    writer.field(code::BYTES, 1).string(fields.service.as_bytes()).field(code::LIST, 2).list(code::STRUCT, tags.len());
    for (key, value) in tags {
        writer.field(code::BYTES, 1).string(key.as_bytes()).field(code::I32, 2).i32(0);
        writer.field(code::BYTES, 3).string(value.as_bytes()).stop();
    }
    writer.stop().field(code::LIST, 2).list(code::STRUCT, 0).field(code::I64, 3).i64(number);
    writer.field(code::STRUCT, 4).field(code::I64, 1).i64(fields.dropped.cast_signed()).stop().stop().stop();
    Some(writer.bytes)
}

/// Reads the sender's fields from an `emitBatch` call; `None` for another call, or a process without `client-uuid`.
fn read_batch_fields<'a, P: Protocol<'a>>(mut reader: P) -> Result<Option<BatchFields<'a>>> {
    let mut fields = BatchFields::default();
    if reader.call()?.name != b"emitBatch" || !matches!(reader.field(&mut 0)?, Some((1, FieldType::Struct))) {
        return Ok(None);
    }
    let mut last_field_id = 0;
    while let Some((id, kind)) = reader.field(&mut last_field_id)? {
        match (id, kind) {
            (1, FieldType::Struct) => {
                read_process_fields(&mut reader, &mut fields)?;
                // Skipping over the spans takes time, and a client without a UUID sends no sequence number after them.
                if fields.uuid.is_empty() {
                    return Ok(None);
                }
            }
            (3, FieldType::I64) => fields.number = Some(reader.i64()?),
            (4, FieldType::Struct) => {
                let mut last_field_id = 0;
                while let Some((_, kind)) = reader.field(&mut last_field_id)? {
                    match kind {
                        FieldType::I64 => {
                            fields.dropped = fields.dropped.saturating_add(u64::try_from(reader.i64()?).unwrap_or(0));
                        }
                        _ => reader.skip(kind)?,
                    }
                }
            }
            _ => reader.skip(kind)?,
        }
    }
    Ok(Some(fields))
}

fn read_process_fields<'a, P: Protocol<'a>>(reader: &mut P, fields: &mut BatchFields<'a>) -> Result<()> {
    let mut last_field_id = 0;
    while let Some((id, kind)) = reader.field(&mut last_field_id)? {
        match (id, kind) {
            (1, FieldType::Bytes) => fields.service = std::str::from_utf8(reader.bytes()?).unwrap_or_default(),
            (2, FieldType::List) => each_tag(reader, |key, value| match (key, value) {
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
    let bytes = ["jaeger", service, uuid].into_iter().flat_map(|text| text.bytes().chain([0]));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}
