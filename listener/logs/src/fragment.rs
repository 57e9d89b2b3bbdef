//! Splits a datagram that is too long for a socket into fragments, and reassembles the fragments.
//!
//! The receiver treats the reassembled datagram like any other: it has one signature and one sequence number, and
//! privacy rules see all of it. `schemas/wire.v1.md` describes the format.
use crate::record::RECORD_BYTES_MAX;
use std::collections::{BTreeMap, VecDeque};

/// The first bytes of every fragment.
const MAGIC: [u8; 4] = [0xF5, b'M', b'F', 1];
/// The header holds the magic (4 bytes), the ID of the whole datagram (8), this fragment's index (2) and the number of
/// fragments (2). Numbers are little-endian.
const HEADER_BYTES: usize = 16;
/// The size of the content of every fragment but the last.
const CONTENT_BYTES: usize = 48 << 10;
/// Enough fragments for the longest record and a datagram's header.
const FRAGMENTS_MAX: usize = RECORD_BYTES_MAX / CONTENT_BYTES + 2;
/// Incomplete datagrams are evicted, oldest first, once they would take this many fragments in all: 32 MiB.
const HELD_FRAGMENTS_MAX: usize = (32 << 20) / CONTENT_BYTES;
/// An incomplete datagram is forgotten after this many µs.
const HELD_MICROSECONDS: i64 = 60_000_000;

/// Splits a datagram into fragments. The same bytes get the same ID, so that fragments from repeated attempts combine.
pub fn split(datagram: &[u8], sender: u64) -> Vec<Vec<u8>> {
    let id = sender ^ u64::from(crc32c::crc32c(datagram));
    let count = datagram.len().div_ceil(CONTENT_BYTES) as u16;
    let fragment = |(content, index): (&[u8], u16)| {
        [&MAGIC[..], &id.to_le_bytes(), &index.to_le_bytes(), &count.to_le_bytes(), content].concat()
    };
    datagram.chunks(CONTENT_BYTES).zip(0..).map(fragment).collect()
}

/// A part of a datagram.
#[derive(Debug, Clone, Copy)]
pub struct Fragment<'d> {
    id: u64,
    index: usize,
    count: usize,
    content: &'d [u8],
}

impl<'d> Fragment<'d> {
    /// Decodes a fragment. Returns `None` if the datagram is not a valid fragment.
    #[inline]
    pub fn decode(datagram: &'d [u8]) -> Option<Fragment<'d>> {
        let (header, content) = datagram.split_first_chunk::<HEADER_BYTES>()?;
        let (id, numbers) = header.strip_prefix(&MAGIC)?.split_first_chunk()?;
        let (index, count) = numbers.split_first_chunk()?;
        let index = usize::from(u16::from_le_bytes(*index));
        let count = usize::from(u16::from_le_bytes(*count.first_chunk()?));
        let is_valid = index < count && count <= FRAGMENTS_MAX && content.len() <= CONTENT_BYTES;
        is_valid.then_some(Fragment { id: u64::from_le_bytes(*id), index, count, content })
    }
}

/// The incomplete datagrams, oldest first. A datagram that is never completed shows up as a gap in its sender's
/// sequence numbers.
#[derive(Debug, Default)]
pub struct Reassembly(VecDeque<Incomplete>);

#[derive(Debug)]
struct Incomplete {
    id: u64,
    count: usize,
    started_at: i64,
    /// The fragments that have arrived, by index.
    contents: BTreeMap<usize, Vec<u8>>,
}

impl Reassembly {
    /// Returns the whole datagram if this fragment completes it. `now` is in µs, on any steady clock.
    pub fn add(&mut self, Fragment { id, index, count, content }: Fragment<'_>, now: i64) -> Option<Vec<u8>> {
        let known = self.0.iter().position(|datagram| (datagram.id, datagram.count) == (id, count));
        let at = match known {
            Some(at) => at,
            None => self.begin(id, count, now),
        };
        self.0[at].contents.insert(index, content.to_vec());
        if self.0[at].contents.len() != count {
            return None;
        }
        let whole = self.0.remove(at)?;
        Some(Vec::from_iter(whole.contents.into_values()).concat())
    }

    /// Makes room for a new datagram of `count` fragments, and returns its index.
    fn begin(&mut self, id: u64, count: usize, now: i64) -> usize {
        while self.reserved_fragments() + count > HELD_FRAGMENTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Incomplete { id, count, started_at: now, contents: BTreeMap::new() });
        self.0.len() - 1
    }

    /// How many fragments the incomplete datagrams will have when they are complete.
    fn reserved_fragments(&self) -> usize {
        self.0.iter().map(|datagram| datagram.count).sum()
    }

    /// Drops the incomplete datagrams that have waited too long.
    pub fn expire(&mut self, now: i64) {
        self.0.retain(|datagram| now - datagram.started_at < HELD_MICROSECONDS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(reassembly: &mut Reassembly, fragment: &[u8]) -> Option<Vec<u8>> {
        reassembly.add(Fragment::decode(fragment).unwrap(), 0)
    }

    #[test]
    fn reassembles_in_any_order_despite_duplicates_and_other_senders() {
        let whole: Vec<u8> = (0..100_000u32).map(|n| (n % 251) as u8).collect();
        let ours = split(&whole, 1);
        let theirs = split(&whole, 2);
        let mut reassembly = Reassembly::default();
        for fragment in [&ours[2], &theirs[1], &ours[0], &ours[2]] {
            assert_eq!(add(&mut reassembly, fragment), None);
        }
        assert!(add(&mut reassembly, &ours[1]) == Some(whole));
        reassembly.expire(HELD_MICROSECONDS);
        assert!(reassembly.0.is_empty());
    }

    #[test]
    fn bounds_what_is_held_and_rejects_invalid_headers() {
        let mut reassembly = Reassembly::default();
        let mut first = split(&vec![0; RECORD_BYTES_MAX], 0).remove(0);
        for id in 0..20 {
            first[4] = id;
            assert_eq!(add(&mut reassembly, &first), None);
        }
        assert_eq!(reassembly.0.len(), 4);
        for numbers in [[0, 0, 0, 0], [2, 0, 2, 0], [0, 0, 0, 1]] {
            first[12..16].copy_from_slice(&numbers);
            assert!(Fragment::decode(&first).is_none(), "{numbers:?}");
        }
    }
}
