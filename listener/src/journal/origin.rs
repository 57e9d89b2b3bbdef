//! Builds a segment's [`Origin`]: a fingerprint of the segment's file, by which the store tells apart segments that
//! have the same number. Numbers repeat when a data directory is restored or cloned.
use super::reader::Reader;
use super::replay::Sealed;
use metlog_sink::parquet::{Fingerprint, History, Origin};
use std::io::{self, Read, Seek};

/// Computes the origin of a segment from its file. `messages` is the number of messages decoded from the file.
///
/// # Errors
/// If the file cannot be read, or is not a segment.
pub(crate) fn from_file(
    segment: impl Read + Seek,
    sealed: Option<Sealed>,
    messages: u64,
    history: History,
) -> io::Result<Origin> {
    let mut reader = Reader::new(segment)?.ok_or(io::ErrorKind::InvalidData)?;
    // Files of version 0.1 have no salt, so any two of them may be copies of each other.
    let salt = reader.framing().salt().unwrap_or_default();
    // The checksum includes the message count, because the same bytes can give different rows: the last statsd window
    // may close in one copy of the directory, and continue into the next segment in the other copy.
    let mut fingerprint = Fingerprint { salt, bytes: 0, checksum: crc32c::crc32c(&messages.to_le_bytes()) };
    reader.read_range(0..u64::MAX, |piece| {
        fingerprint.bytes += piece.len() as u64;
        fingerprint.checksum = crc32c::crc32c_append(fingerprint.checksum, piece);
        Ok(())
    })?;

    // A segment is *cut* if it was sealed at start-up, and not by the process that wrote it.
    let is_cut = sealed.is_some_and(|sealed| sealed.by_start);
    Ok(Origin { fingerprint, is_cut, history, checkpoint: None })
}
