//! Reads a segment's records one at a time, so that memory depends on the largest record and not on the segment.
use super::record::{Framing, HEADER_BYTES, Record, fields};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::Path;

/// Bytes read at a time.
const CHUNK_BYTES: usize = 256 << 10;
/// The longest file header.
const FILE_HEAD_BYTES_MAX: usize = 16;

/// What a range of a segment holds.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Entry<'r> {
    /// An intact record, and its raw bytes.
    Record(Record<'r>, &'r [u8]),
    /// Invalid bytes, up to the next intact record.
    Corrupt,
    /// Invalid bytes with no intact record after them: a torn write.
    Torn,
}

/// Reads the entries of a segment in order. Bytes appended after the reader was opened are not read.
#[derive(Debug)]
pub(crate) struct Reader<R> {
    input: Input<R>,
    /// The magic number that starts each record of this file, and the seed of its checksums.
    framing: Framing,
    /// The offset of the next entry.
    at: u64,
}

impl Reader<File> {
    /// Opens a file; `None` if it is not a segment.
    pub(crate) fn open(path: &Path) -> io::Result<Option<Reader<File>>> {
        Reader::new(File::open(path)?)
    }
}

impl<R: Read + Seek> Reader<R> {
    /// Starts at the first record; `None` if the source is not a segment.
    pub(crate) fn new(mut source: R) -> io::Result<Option<Reader<R>>> {
        let len = source.seek(SeekFrom::End(0))?;
        let mut input = Input { source, len, buffer: Vec::new(), buffer_at: 0 };
        let head = Framing::of(input.get(0, FILE_HEAD_BYTES_MAX)?);
        Ok(head.map(|(framing, start)| Reader { input, framing, at: start as u64 }))
    }

    pub(crate) fn framing(&self) -> Framing {
        self.framing
    }

    /// The next entry and its byte range in the file; `None` at the end.
    pub(crate) fn next(&mut self) -> io::Result<Option<(Range<u64>, Entry<'_>)>> {
        let start = self.at;
        if start >= self.input.len {
            return Ok(None);
        }
        if let Some(length) = self.intact_at(start)? {
            self.at += length as u64;
            let bytes = self.input.get(start, length)?;
            let record = fields(bytes).ok_or(io::ErrorKind::UnexpectedEof)?;
            return Ok(Some((start..self.at, Entry::Record(record, bytes))));
        }
        let next = self.find_record(start + 1)?;
        self.at = next.unwrap_or(self.input.len);
        Ok(Some((start..self.at, if next.is_some() { Entry::Corrupt } else { Entry::Torn })))
    }

    /// Calls `consume` with successive chunks of a byte range of the file.
    pub(crate) fn read_range(
        &mut self,
        range: Range<u64>,
        mut consume: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut at = range.start;
        let end = range.end.min(self.input.len);
        while at < end {
            let piece = self.input.get(at, (end - at).min(CHUNK_BYTES as u64) as usize)?;
            at += piece.len() as u64;
            consume(piece)?;
        }
        Ok(())
    }

    /// The size of the record at this offset, if the record is intact. The checksum is computed in chunks, because a
    /// corrupt length could otherwise cause a huge allocation.
    fn intact_at(&mut self, at: u64) -> io::Result<Option<usize>> {
        let Some(mut check) = self.framing.check(self.input.get(at, HEADER_BYTES)?) else { return Ok(None) };
        let end = at + check.record_bytes as u64;
        if end > self.input.len {
            return Ok(None);
        }
        self.read_range(at + HEADER_BYTES as u64..end, |piece| {
            check.add(piece);
            Ok(())
        })?;
        Ok(check.is_intact().then_some(check.record_bytes))
    }

    /// The offset of the first intact record from `at` on.
    fn find_record(&mut self, mut at: u64) -> io::Result<Option<u64>> {
        let magic = self.framing.magic();
        loop {
            // Search half a chunk, so that a run of false matches does not reread the same bytes for each match.
            let piece = self.input.get(at, CHUNK_BYTES / 2)?;
            match memchr::memmem::find(piece, &magic) {
                Some(found) => {
                    at += found as u64;
                    if self.intact_at(at)?.is_some() {
                        return Ok(Some(at));
                    }
                    at += 1;
                }
                None if piece.len() < magic.len() => return Ok(None),
                // The magic number may straddle the end of this piece.
                None => at += (piece.len() - magic.len() + 1) as u64,
            }
        }
    }
}

/// Buffered random access to a file.
#[derive(Debug)]
struct Input<R> {
    source: R,
    len: u64,
    buffer: Vec<u8>,
    /// The offset in the file at which `buffer` begins.
    buffer_at: u64,
}

impl<R: Read + Seek> Input<R> {
    /// Returns `bytes` bytes from offset `at`, or fewer at the end of the file.
    fn get(&mut self, at: u64, bytes: usize) -> io::Result<&[u8]> {
        let remaining = usize::try_from(self.len.saturating_sub(at)).unwrap_or(usize::MAX);
        let bytes = bytes.min(remaining);
        if at < self.buffer_at || at + bytes as u64 > self.buffer_at + self.buffer.len() as u64 {
            self.buffer.resize(bytes.max(CHUNK_BYTES).min(remaining), 0);
            self.buffer_at = at;
            self.source.seek(SeekFrom::Start(at))?;
            self.source.read_exact(&mut self.buffer)?;
        }
        Ok(&self.buffer[(at - self.buffer_at) as usize..][..bytes])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::record::{self, Builder};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    const SALT: u64 = 0x0102_0304_0506_0708;

    fn segment(payloads: impl IntoIterator<Item = usize>) -> Vec<u8> {
        let framing = Framing::salted(SALT);
        let mut bytes = framing.head();
        for (nth, length) in payloads.into_iter().enumerate() {
            bytes.extend_from_slice(Builder::of(2, &vec![nth as u8; length]).finish(framing, nth as i64));
        }
        bytes
    }

    /// Checks that [`Reader`] finds the same entries as [`record::read`]. Returns the capacity of the reader's buffer.
    fn assert_same_entries(bytes: &[u8]) -> usize {
        let mut reader = Reader::new(io::Cursor::new(bytes)).unwrap().unwrap();
        let mut at = FILE_HEAD_BYTES_MAX;
        while let Some(expected) = record::read(reader.framing(), &bytes[at..]) {
            let (length, expected) = match expected {
                record::Read::Record(record, length) => (length, Entry::Record(record, &bytes[at..at + length])),
                record::Read::Corrupt(region) => (region.len(), Entry::Corrupt),
                record::Read::Torn(length) => (length, Entry::Torn),
            };
            assert!(reader.next().unwrap() == Some((at as u64..(at + length) as u64, expected)), "at {at}");
            at += length;
        }
        assert!(reader.next().unwrap().is_none());
        reader.input.buffer.capacity()
    }

    #[test]
    fn finds_the_same_entries_as_the_slice_parser_in_damaged_segments() {
        for seed in 0..40 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut bytes = segment((0..8).map(|nth| random.random_range(0..[40, 2 * CHUNK_BYTES][nth % 2])));
            for _ in 0..seed % 4 {
                let at = random.random_range(FILE_HEAD_BYTES_MAX..bytes.len());
                bytes[at] ^= 0x10;
            }
            bytes.truncate(bytes.len() - random.random_range(0..2) * random.random_range(0..HEADER_BYTES));
            assert_same_entries(&bytes);
        }
    }

    #[test]
    fn finds_a_record_that_starts_across_two_pieces() {
        for shift in 0..8 {
            let mut bytes = segment([CHUNK_BYTES / 2 - HEADER_BYTES - 4 + shift, 10]);
            bytes[FILE_HEAD_BYTES_MAX] ^= 1;
            assert_same_entries(&bytes);
        }
    }

    #[test]
    fn buffers_one_chunk_even_if_a_corrupt_length_claims_more() {
        let mut bytes = segment([10_000; 400]);
        bytes[FILE_HEAD_BYTES_MAX + 4..][..4].copy_from_slice(&3_000_000_u32.to_le_bytes());
        assert_eq!(assert_same_entries(&bytes), CHUNK_BYTES);
    }
}
