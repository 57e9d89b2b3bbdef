//! What the store needs to tell a segment from others with its number: those of a restored or cloned data directory.
use super::reader::Reader;
use super::replay::Sealed;
use metlog_sink::parquet::{Fingerprint, History, Origin};
use std::io::{self, Read, Seek};

/// The origin of the rows in a segment's file. `messages` is how many were read from it.
///
/// # Errors
/// If it cannot be read, or is not a segment.
pub fn of(segment: impl Read + Seek, sealed: Option<Sealed>, messages: u64, history: History) -> io::Result<Origin> {
    let mut reader = Reader::new(segment)?.ok_or(io::ErrorKind::InvalidData)?;
    // Any two files of version 0.1 may be copies of each other.
    let salt = reader.framing().salt().unwrap_or_default();
    // The same bytes give other rows if the last window closes in one copy, and goes on in the other's next segment.
    let mut fingerprint = Fingerprint { salt, bytes: 0, checksum: crc32c::crc32c(&messages.to_le_bytes()) };
    reader.read_range(0..u64::MAX, |piece| {
        fingerprint.bytes += piece.len() as u64;
        fingerprint.checksum = crc32c::crc32c_append(fingerprint.checksum, piece);
        Ok(())
    })?;
    Ok(with(fingerprint, sealed, history))
}

/// The origin of the rows in a segment whose fingerprint is known.
pub fn with(fingerprint: Fingerprint, sealed: Option<Sealed>, history: History) -> Origin {
    Origin { fingerprint, is_cut: sealed.is_some_and(|sealed| sealed.by_start), history, checkpoint: None }
}
