//! The checksum of an Avro container file. The first metadata entry of the header holds the CRC32C of all later bytes.
use super::{Damage, Integrity};
use bytes::Bytes;

const MAGIC: &[u8; 4] = b"Obj\x01";
/// The bytes before the checksum's eight hexadecimal digits. Avro stores the header's map in blocks, and this block has
/// one entry. So the bytes encode the count 1, the key, and the value's length of 8.
const ENTRY: &[u8; 16] = b"\x02\x1ametlog.crc32c\x10";

fn entry(rest: &[u8]) -> Vec<u8> {
    [&ENTRY[..], format!("{:08x}", crc32c::crc32c(rest)).as_bytes()].concat()
}

/// Adds a checksum to a finished Avro file.
///
/// # Errors
/// If the file is not Avro.
pub fn add_to_avro(file: &[u8]) -> Result<Bytes, Damage> {
    let rest = file.strip_prefix(MAGIC).ok_or(Damage::NotAvro)?;
    Ok([&MAGIC[..], &entry(rest), rest].concat().into())
}

/// Checks a stored Avro file against its checksum.
///
/// # Errors
/// If the file does not match its checksum, or does not begin like Avro.
pub fn check_avro(file: &[u8]) -> Result<Integrity, Damage> {
    let header = file.strip_prefix(MAGIC).and_then(|header| header.split_at_checked(ENTRY.len() + 8));
    let (stored, rest) = header.ok_or(Damage::NotAvro)?;
    // If at most two bytes differ from `ENTRY`, the entry is there but damaged. Only a file that differs more counts as
    // having no checksum.
    if stored.iter().zip(ENTRY).filter(|(found, expected)| found != expected).count() > 2 {
        return Ok(Integrity::NoChecksum);
    }
    if stored == entry(rest) {
        Ok(Integrity::Verified)
    } else {
        Err(Damage::Mismatch { start: 0, end: file.len() as u64 })
    }
}
