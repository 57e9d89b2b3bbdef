//! Reads and writes journal records.
//!
//! A segment file begins with a magic string and, since version 2, a *salt* of 8 random bytes. Records follow:
//!
//! ```text
//! offset  0   magic         u32
//!         4   length        u32   of the payload
//!         8   crc32c        u32   of the length, and of everything from offset 12 on
//!        12   code          u8    the kind of record
//!        13   flags         u8
//!        14   input         u16   which input the record came from
//!        16   received_at   i64   in µs since 1970 UTC
//!        24   payload
//! ```
//!
//! All numbers are little-endian. In a record of datagrams, the payload is a sequence of `length u32`, each followed by
//! that many bytes.
//!
//! The record magic and checksum seed derive from the file's salt, which no sender knows, so bytes inside a datagram
//! are never mistaken for a record, even if the enclosing record is torn.

use crate::retries::Digest;
use metlog_formats::{metlog_json, streams};
use std::ops::Range;

/// The codes for the kinds of record. Records of datagrams may also have the code of their format.
pub mod code {
    /// Version 0.1: all state; the first record of a segment.
    pub(crate) const CHECKPOINT: u8 = 1;
    /// Version 0.1: counts of what was refused before it could be journaled.
    pub(crate) const TALLY: u8 = 4;
    /// How the segment is read, and counts of everything before it; the first record of a segment.
    pub const BEGIN: u8 = 5;
    /// Counts of what was refused before it could be journaled, or the digest of a request that rules have changed.
    pub const COUNTS: u8 = 6;
    /// The start of a statsd window, with the window's end and serial number.
    pub const WINDOW: u8 = 7;
    /// Datagrams made from log files, which have no sender. The first datagram holds no message, but the positions, if
    /// any, up to which the logs were read for this record.
    pub(crate) const FILES: u8 = 8;
    /// Datagrams made from logs, after a first one with the read positions. Streams may hold values that lines share.
    /// For a shipper's request, digests follow the positions in that first datagram.
    pub(crate) const LOGS: u8 = 9;
    /// Wraps a record of datagrams whose rows all get the same constant fields. The first datagram holds the code of
    /// the wrapped record and the fields.
    pub(crate) const CONSTANTS: u8 = 10;
}

/// First bytes of a version 0.1 segment file, which has no salt.
const FILE_MAGIC_V1: [u8; 8] = *b"METLOGJ1";
/// First bytes of every new segment file: the format and its version. The salt follows.
const FILE_MAGIC_V2: [u8; 8] = *b"METLOGJ2";
/// The size of the magic string and the salt.
const SALTED_HEAD_BYTES: usize = 16;
/// Starts every record in a version 0.1 file.
const RECORD_MAGIC_V1: [u8; 4] = [0xF5, b'R', b'E', b'C'];
/// Bytes before the payload.
pub(crate) const HEADER_BYTES: usize = 24;
/// Where the header has its magic number, the payload's length, the checksum, and the time of receipt.
const MAGIC: Range<usize> = 0..4;
const LENGTH: Range<usize> = 4..8;
const CHECKSUM: Range<usize> = 8..12;
const RECEIVED_AT: Range<usize> = 16..24;
/// The offset of the record's code.
const CODE_AT: usize = 12;
/// The offset from which the checksum covers the rest of the record.
const CHECKED_FROM: usize = 12;
/// The offset of the flags byte. Versions that do not know the flags ignore the byte.
const FLAGS_AT: usize = 13;
/// The offset of the input number, which identifies the input that the record came from, or is 0 if unknown.
const INPUT_AT: usize = 14;
/// The flag for a request with unique content. An identical later request is a retry, and is not stored again.
const UNIQUE: u8 = 1;
/// The flag for a record whose replay has ended the process. Only `metlog recover` and queries decode it again.
const FATAL: u8 = 2;
/// The flag for a unique record whose first datagram ends with the digest of its request.
const HAS_DIGEST: u8 = 4;
/// Maximum buffer capacity kept between records.
const KEPT_BYTES_MAX: usize = 4 << 20;
/// Largest plausible payload: far more than one append writes.
const PAYLOAD_BYTES_MAX: usize = 1 << 30;

/// How the records of one file are framed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Framing {
    magic: [u8; 4],
    /// The initial value of each checksum.
    seed: u32,
    /// The file's salt; `None` in a version 0.1 file.
    salt: Option<u64>,
}

impl Framing {
    /// The version 0.1 framing.
    pub(crate) const V1: Framing = Framing { magic: RECORD_MAGIC_V1, seed: 0, salt: None };

    /// The framing for a file with this salt, which must be random. Half is the magic, and half the seed.
    pub(crate) fn salted(salt: u64) -> Framing {
        let [a, b, c, d, e, f, g, h] = salt.to_le_bytes();
        Framing { magic: [a, b, c, d], seed: u32::from_le_bytes([e, f, g, h]), salt: Some(salt) }
    }

    /// Parses a file header. Returns the framing and the header's length, or `None` if the file is not a segment.
    pub fn of(file: &[u8]) -> Option<(Framing, usize)> {
        let (magic, rest) = file.split_first_chunk::<8>()?;
        match *magic {
            FILE_MAGIC_V1 => Some((Framing::V1, magic.len())),
            FILE_MAGIC_V2 => Some((Framing::salted(u64::from_le_bytes(*rest.first_chunk()?)), SALTED_HEAD_BYTES)),
            _ => None,
        }
    }

    /// The file header.
    pub fn head(&self) -> Vec<u8> {
        match self.salt {
            None => FILE_MAGIC_V1.to_vec(),
            Some(salt) => [FILE_MAGIC_V2, salt.to_le_bytes()].concat(),
        }
    }

    /// The file's salt; `None` in a version 0.1 file.
    pub(crate) fn salt(&self) -> Option<u64> {
        self.salt
    }

    /// True for a version 0.1 file.
    pub(crate) fn is_v1(&self) -> bool {
        self.salt.is_none()
    }

    /// True if these bytes, however few, could be the start of a record.
    pub fn begins(&self, bytes: &[u8]) -> bool {
        bytes.iter().zip(&self.magic).all(|(byte, magic)| byte == magic)
    }

    /// The first bytes of every record.
    pub(super) fn magic(&self) -> [u8; 4] {
        self.magic
    }

    /// Starts verifying the record at the start of `bytes`; `None` if the bytes do not begin with a valid header.
    pub(super) fn check(&self, bytes: &[u8]) -> Option<Check> {
        let header = bytes.first_chunk::<HEADER_BYTES>().filter(|header| header[MAGIC] == self.magic)?;
        let expected = u32::from_le_bytes(*header[CHECKSUM].first_chunk()?);
        Some(Check { record_bytes: length_of(header)?, expected, crc: self.crc(header) })
    }

    fn crc(&self, record: &[u8]) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c_append(self.seed, &record[LENGTH]), &record[CHECKED_FROM..])
    }
}

/// The running checksum of a record whose header has been read.
#[derive(Debug)]
pub(super) struct Check {
    /// The size that the header declares for the record, including the header.
    pub record_bytes: usize,
    expected: u32,
    crc: u32,
}

impl Check {
    /// Adds the next piece of the payload.
    pub(super) fn add(&mut self, piece: &[u8]) {
        self.crc = crc32c::crc32c_append(self.crc, piece);
    }

    /// True if the payload is complete and unchanged.
    pub(crate) fn is_intact(&self) -> bool {
        self.crc == self.expected
    }
}

/// A record in a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'a> {
    /// The kind of record: one of [`code`], or a format's code.
    pub code: u8,
    /// When the record was received, in µs since 1970 UTC.
    pub received_at: i64,
    /// The bytes after the header.
    pub payload: &'a [u8],
}

impl<'a> Record<'a> {
    /// The datagrams in a datagram payload.
    pub fn datagrams(&self) -> impl Iterator<Item = &'a [u8]> + Clone + use<'a> {
        let mut rest = self.payload;
        std::iter::from_fn(move || {
            let (length, after) = rest.split_first_chunk::<4>()?;
            let (datagram, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            rest = after;
            Some(datagram)
        })
    }

    /// Separates the received datagrams from the constant fields and read positions that the listener put before them.
    pub(crate) fn open(&self) -> Opened<'a> {
        let (constants, input) = self.open_constants();
        let opened = Opened { constants, positions: None, input };
        // A record from logs gets the code of the format that decodes its messages. Other records have no positions.
        let code = match opened.input.code {
            code::FILES => metlog_json::RECORD_CODE,
            code::LOGS => streams::CODE,
            _ => return opened,
        };
        let (positions, payload) = opened.input.split_first().unwrap_or_default();
        Opened { positions: Some(positions), input: Record { code, payload, ..*self }, ..opened }
    }

    /// Returns the record's constant fields, and the record without the fields.
    fn open_constants(&self) -> (Vec<(&'a str, &'a str)>, Record<'a>) {
        if self.code == code::CONSTANTS
            && let Some(([code, fields @ ..], payload)) = self.split_first()
            && let Ok(constants) = streams::read_fields(fields)
        {
            return (constants, Record { code: *code, payload, ..*self });
        }
        (Vec::new(), *self)
    }

    /// The first datagram, and the payload after it.
    fn split_first(&self) -> Option<(&'a [u8], &'a [u8])> {
        self.datagrams().next().map(|first| (first, &self.payload[size_of::<u32>() + first.len()..]))
    }
}

/// The parts of a record of datagrams.
#[derive(Debug)]
pub(crate) struct Opened<'a> {
    /// The fields that all rows of the record get.
    pub constants: Vec<(&'a str, &'a str)>,
    /// The encoded read positions, if the record was made from logs.
    pub positions: Option<&'a [u8]>,
    /// The datagrams, with the code of their format.
    pub input: Record<'a>,
}

/// Builds a record in a reusable buffer.
#[derive(Debug, Default)]
pub struct Builder {
    bytes: Vec<u8>,
    /// The size of the record's constant fields, which [`Builder::is_empty`] does not count as content.
    constants_bytes: usize,
}

impl Builder {
    /// Begins a record.
    pub fn begin(&mut self, code: u8) {
        self.bytes.clear();
        // Write a header that is zero except for the code. `finish` fills in the rest.
        self.bytes.extend_from_slice(&[0; CHECKED_FROM]);
        self.bytes.extend_from_slice(&[code, 0, 0, 0]);
        self.bytes.extend_from_slice(&[0; 8]);
        self.constants_bytes = 0;
    }

    /// Begins a record of datagrams whose rows all get these fields.
    pub(crate) fn begin_with(&mut self, code: u8, constants: &[(String, String)]) {
        if constants.is_empty() {
            return self.begin(code);
        }
        let mut first = vec![code];
        streams::put_fields(constants.iter().map(|(key, value)| (key.as_str(), value.as_str())), &mut first);
        self.begin(code::CONSTANTS);
        self.datagram(&first);
        self.constants_bytes = self.bytes.len() - HEADER_BYTES;
    }

    /// A complete record with a single payload.
    pub fn of(code: u8, payload: &[u8]) -> Builder {
        let mut builder = Builder::default();
        builder.begin(code);
        builder.raw(payload);
        builder
    }

    /// Marks the record as a request with unique content, so that an identical later request counts as a retry.
    pub(crate) fn mark_unique(&mut self) {
        self.bytes[FLAGS_AT] |= UNIQUE;
    }

    /// Marks the record as one whose first datagram ends with the digest of its request.
    pub(crate) fn mark_digest(&mut self) {
        self.bytes[FLAGS_AT] |= HAS_DIGEST;
    }

    /// Records which input the record came from. The input's number is a nonzero hash of its `key` in `[listener]`.
    pub(crate) fn set_input(&mut self, key: &str) {
        let number = (crc32c::crc32c(key.as_bytes()) as u16).max(1);
        self.bytes[INPUT_AT..INPUT_AT + 2].copy_from_slice(&number.to_le_bytes());
    }

    /// The number of the input that the record came from; 0 if unknown.
    pub(crate) fn input(&self) -> u16 {
        input(&self.bytes)
    }

    /// The hash by which a retry of the record's request is recognised; `None` unless the record is marked as unique.
    pub(crate) fn digest(&self) -> Option<Digest> {
        digest(&self.bytes)
    }

    /// Adds a datagram.
    pub fn datagram(&mut self, datagram: &[u8]) {
        self.bytes.extend_from_slice(&(datagram.len() as u32).to_le_bytes());
        self.bytes.extend_from_slice(datagram);
    }

    /// Adds raw bytes.
    pub fn raw(&mut self, payload: &[u8]) {
        self.bytes.extend_from_slice(payload);
    }

    /// Frees the memory of an unusually large record that is no longer needed.
    pub(crate) fn shrink(&mut self) {
        if self.bytes.capacity() > KEPT_BYTES_MAX {
            self.bytes = Vec::new();
        }
    }

    /// True if nothing was added.
    pub fn is_empty(&self) -> bool {
        self.bytes.len() <= HEADER_BYTES + self.constants_bytes
    }

    /// Size of the finished record in bytes.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Fills in the header, and returns the bytes of the complete record.
    pub fn finish(&mut self, framing: Framing, received_at: i64) -> &[u8] {
        let length = (self.bytes.len() - HEADER_BYTES) as u32;
        self.bytes[MAGIC].copy_from_slice(&framing.magic);
        self.bytes[LENGTH].copy_from_slice(&length.to_le_bytes());
        self.bytes[RECEIVED_AT].copy_from_slice(&received_at.to_le_bytes());
        let crc = framing.crc(&self.bytes);
        self.bytes[CHECKSUM].copy_from_slice(&crc.to_le_bytes());
        &self.bytes
    }

    /// The record that was built.
    pub fn record(&self) -> Option<Record<'_>> {
        fields(&self.bytes)
    }
}

/// What is found at an offset in a segment.
#[derive(Debug, PartialEq, Eq)]
pub enum Read<'a> {
    /// An intact record, and its size in bytes.
    Record(Record<'a>, usize),
    /// Invalid bytes, up to the next intact record.
    Corrupt(&'a [u8]),
    /// Invalid bytes with no intact record after them: a torn write.
    Torn(usize),
}

/// Reads whatever is at the start of `bytes`; `None` at the end.
pub fn read(framing: Framing, bytes: &[u8]) -> Option<Read<'_>> {
    if bytes.is_empty() {
        return None;
    }
    if let Some((record, length)) = intact_record(framing, bytes) {
        return Some(Read::Record(record, length));
    }
    let mut at = 1;
    while let Some(found) = memchr::memmem::find(&bytes[at..], &framing.magic) {
        at += found;
        if intact_record(framing, &bytes[at..]).is_some() {
            return Some(Read::Corrupt(&bytes[..at]));
        }
        at += 1;
    }
    Some(Read::Torn(bytes.len()))
}

/// The record size declared by the header at the start of the bytes; not validated.
pub(crate) fn length_of(header: &[u8]) -> Option<usize> {
    let length = u32::from_le_bytes(*header.get(LENGTH)?.first_chunk()?) as usize;
    (length <= PAYLOAD_BYTES_MAX).then_some(HEADER_BYTES + length)
}

/// The record at the start of `bytes`, and its size; `None` if it is incomplete or its checksum is wrong.
fn intact_record(framing: Framing, bytes: &[u8]) -> Option<(Record<'_>, usize)> {
    let mut check = framing.check(bytes)?;
    let record = bytes.get(..check.record_bytes)?;
    check.add(&record[HEADER_BYTES..]);
    check.is_intact().then_some((fields(record)?, record.len()))
}

/// The digest by which retries of a request are recognised; `None` unless the record has the flag `UNIQUE`. The bytes
/// must be a valid record. Constant fields are left out, since a reload may change them before the retry.
pub(super) fn digest(record: &[u8]) -> Option<Digest> {
    let parsed = fields(record)?;
    if record[FLAGS_AT] & UNIQUE == 0 {
        return None;
    }
    if record[FLAGS_AT] & HAS_DIGEST != 0 {
        return Digest::from_end_of(parsed.open().positions?);
    }
    let (_, Record { code, payload, .. }) = parsed.open_constants();
    Some(Digest::new(code, payload))
}

/// True if a valid record has the flag `FATAL`.
pub(super) fn is_fatal(record: &[u8]) -> bool {
    record[FLAGS_AT] & FATAL != 0
}

/// The header that gives a valid record the flag `FATAL`.
pub(crate) fn fatal_header(framing: Framing, record: &[u8]) -> Vec<u8> {
    let (header, payload) = record.split_at(HEADER_BYTES);
    let mut header = header.to_vec();
    header[FLAGS_AT] |= FATAL;
    let crc = crc32c::crc32c_append(framing.crc(&header), payload);
    header[CHECKSUM].copy_from_slice(&crc.to_le_bytes());
    header
}

/// The number of a valid record's input.
pub(super) fn input(record: &[u8]) -> u16 {
    u16::from_le_bytes([record[INPUT_AT], record[INPUT_AT + 1]])
}

/// A record's fields; assumes that the bytes are a valid record.
pub(super) fn fields(record: &[u8]) -> Option<Record<'_>> {
    let (header, payload) = record.split_first_chunk::<HEADER_BYTES>()?;
    Some(Record {
        code: header[CODE_AT],
        received_at: i64::from_le_bytes(*header[RECEIVED_AT].first_chunk()?),
        payload,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAMING: Framing = Framing { magic: [9, 8, 7, 6], seed: 5, salt: Some(0x0000_0005_0607_0809) };

    fn segment() -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut builder = Builder::default();
        for n in 0..3u8 {
            builder.begin(2);
            builder.datagram(&[n; 10]);
            builder.datagram(b"");
            bytes.extend_from_slice(builder.finish(FRAMING, i64::from(n)));
        }
        bytes
    }

    fn read_all(mut bytes: &[u8]) -> (Vec<i64>, usize, usize) {
        let mut intact = Vec::new();
        let mut corrupt = 0;
        let mut torn = 0;
        while let Some(read) = read(FRAMING, bytes) {
            let length = match read {
                Read::Record(record, length) => {
                    assert_eq!(record.datagrams().count(), 2);
                    intact.push(record.received_at);
                    length
                }
                Read::Corrupt(region) => {
                    corrupt += 1;
                    region.len()
                }
                Read::Torn(length) => {
                    torn += 1;
                    length
                }
            };
            bytes = &bytes[length..];
        }
        (intact, corrupt, torn)
    }

    #[test]
    fn a_change_anywhere_costs_one_record() {
        let bytes = segment();
        assert_eq!(read_all(&bytes), (vec![0, 1, 2], 0, 0));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 0x10;
            let (intact, corrupt, torn) = read_all(&changed);
            assert_eq!((intact.len(), corrupt + torn), (2, 1), "a change at {at}");
        }
    }

    #[test]
    fn a_cut_anywhere_costs_the_rest() {
        let bytes = segment();
        let record = bytes.len() / 3;
        for end in 0..bytes.len() {
            let (intact, corrupt, torn) = read_all(&bytes[..end]);
            assert_eq!((intact.len(), corrupt, torn), (end / record, 0, usize::from(end % record != 0)));
        }
    }

    #[test]
    fn a_file_says_how_it_is_framed() {
        for framing in [Framing::V1, FRAMING] {
            let head = framing.head();
            assert_eq!(Framing::of(&[&head[..], b"rest"].concat()), Some((framing, head.len())));
        }
        assert_eq!(Framing::salted(0x0000_0005_0607_0809), FRAMING);
        assert_eq!(Framing::of(b"METLOGJ2123"), None);
    }

    /// A sender embeds complete records in its datagrams, using the framing that anyone can read in this file.
    #[test]
    fn a_record_inside_of_a_torn_one_is_none() {
        let forged = Builder::of(2, b"\x01\0\0\0x").finish(Framing::V1, 1).to_vec();
        let mut outer = Builder::default();
        outer.begin(2);
        (0..100).for_each(|_| outer.datagram(&forged));
        let record = outer.finish(FRAMING, 1);
        for cut in [1, record.len() / 2, record.len() - 1] {
            assert_eq!(read(FRAMING, &record[..cut]), Some(Read::Torn(cut)));
        }
    }
}
