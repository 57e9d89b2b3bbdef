//! A datagram or a journal segment, described as JSON for an operator.
use crate::journal::begin::Begin;
use crate::journal::record::{Framing, Opened, Read, Record, code, read};
use crate::journal::v01;
use crate::ledger::Totals;
use crate::positions::Positions;
use serde_json::{Value, json};
use std::io;

/// Describes each record of a journal segment, or each message of a datagram, as one JSON value.
///
/// # Errors
/// If the bytes are neither a segment nor a datagram of a known format.
pub fn decode(bytes: &[u8], emit: &mut dyn FnMut(Value)) -> io::Result<()> {
    match Framing::of(bytes) {
        Some((framing, start)) => segment(framing, bytes, start, emit),
        None => {
            let described = metlog_formats::describe_any(bytes).map_err(|reason| {
                let problem = "neither a journal segment nor a datagram of a known format";
                io::Error::new(io::ErrorKind::InvalidData, format!("{problem}: {reason}"))
            })?;
            for message in described {
                emit(message);
            }
        }
    }
    Ok(())
}

/// Describes each record and each damaged range of a segment, from the offset `at` on.
fn segment(framing: Framing, bytes: &[u8], mut at: usize, emit: &mut dyn FnMut(Value)) {
    while let Some(found) = read(framing, &bytes[at..]) {
        let describe_damage = |kind: &str, region: &[u8]| {
            let text = String::from_utf8_lossy(region);
            json!({"at": at, "kind": kind, "bytes": region.len(), "text": text})
        };
        let length = match found {
            Read::Record(record, length) => {
                emit(describe(at, &record));
                length
            }
            Read::Corrupt(region) => {
                emit(describe_damage("corrupt", region));
                region.len()
            }
            Read::Torn(length) => {
                emit(describe_damage("torn", &bytes[at..]));
                length
            }
        };
        at += length;
    }
}

/// Describes the record at the offset `at`, with any constant fields and read positions in logs.
fn describe(at: usize, record: &Record<'_>) -> Value {
    let Opened { constants, positions, input } = record.open();
    let mut value = describe_input(at, &input);
    if let Some(positions) = positions {
        value["kind"] = json!("files");
        value["positions"] = json!(Positions::decode(positions));
    }
    if !constants.is_empty() {
        value["constants"] = Value::from_iter(constants);
    }
    value
}

/// Describes a record from which the constant fields and read positions have been removed.
fn describe_input(at: usize, record: &Record<'_>) -> Value {
    let Record { code, received_at, payload } = *record;
    let describe_as =
        |kind: &str, key: &str, value: Value| json!({"at": at, "kind": kind, "received_at": received_at, key: value});
    match code {
        code::CHECKPOINT => {
            let totals = v01::checkpoint(payload).map(|(begin, _)| begin.totals);
            describe_as("checkpoint", "totals", json!(totals))
        }
        code::BEGIN => describe_as("begin", "begin", json!(Begin::decode(payload))),
        code::TALLY => describe_counts(at, received_at, v01::tally(payload)),
        code::COUNTS => describe_counts(at, received_at, serde_json::from_slice(payload).ok()),
        code::WINDOW => describe_as("window", "end", json!(payload.first_chunk().map(|end| i64::from_le_bytes(*end)))),
        code => match metlog_formats::name(code) {
            Some(name) => {
                let datagrams = record.datagrams().map(|datagram| describe_datagram(code, datagram));
                describe_as(name, "datagrams", datagrams.collect())
            }
            None => {
                json!({"at": at, "kind": "unknown", "code": code, "received_at": received_at, "bytes": payload.len()})
            }
        },
    }
}

fn describe_counts(at: usize, received_at: i64, totals: Option<Totals>) -> Value {
    json!({"at": at, "kind": "tally", "received_at": received_at, "datagrams": [], "totals": totals})
}

fn describe_datagram(code: u8, bytes: &[u8]) -> Value {
    match metlog_formats::describe(code, bytes) {
        Ok(messages) => messages.into(),
        Err(reason) => json!({"refused": reason, "bytes": String::from_utf8_lossy(bytes)}),
    }
}

#[cfg(test)]
mod tests;
