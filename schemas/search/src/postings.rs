//! The *postings* of the search index: which blocks of rows have which keys. Each pair of a key and a block takes about
//! two bytes.
//!
//! Keys are reduced to *fingerprints*, small numbers that keep the order of the keys. The range of fingerprints is cut
//! into buckets of a few KiB, so that a lookup reads a single bucket. A bucket stores gaps instead of absolute numbers,
//! as Rice codes, which are short for small numbers:
//!
//! ```text
//! postings   fingerprint 5 in blocks 0 and 3; fingerprint 9 in block 2
//! bucket     2           the number of fingerprints
//!            5 1 0 2     the fingerprints skipped, the number of blocks less one, the blocks skipped before each
//!            3 0 2       the same for fingerprint 9
//! ```
use crate::hybrid;
use std::num::NonZeroU64;

/// The range of fingerprints is this many times the number of stored keys. So about one in this many lookups of an
/// absent key finds a false match.
const FINGERPRINTS_PER_KEY: u64 = 32;
/// How many low bits the Rice code has for the number of fingerprints that are skipped. A Rice code stores the low bits
/// of a number as they are, and the rest in unary (see [`BitWriter`]).
const GAP_BITS: u32 = 4;
/// The size of the range of fingerprints that one bucket covers.
const BUCKET_FINGERPRINTS: u64 = 32 * 1_024;
/// The low bits of the Rice code for the number of fingerprints in a bucket.
const COUNT_BITS: u32 = 10;
/// A *posting* is a key and a block in one `u64`. These bits hold the block, and the others are the key's high bits.
const BLOCK_MASK: u64 = 0xffff;
/// The number of slots in [`Postings::recent`].
const RECENT_POSTINGS: usize = 16 * 1_024;
/// The bits that a pass of the radix sort takes.
const RADIX_BITS: u32 = 11;

/// Collects which blocks have which keys.
#[derive(Debug)]
pub struct Postings {
    all: Vec<u64>,
    /// Recent postings, each in the slot that its key selects. A posting that is already in its slot is not added
    /// again, which filters out most repetitions of a key within a block.
    recent: Vec<Option<NonZeroU64>>,
}

impl Default for Postings {
    fn default() -> Postings {
        Postings { all: Vec::new(), recent: vec![None; RECENT_POSTINGS] }
    }
}

impl Postings {
    /// Notes that a block has a key. `block` must be below 65,536.
    #[inline]
    pub fn add(&mut self, key: u64, block: usize) {
        let posting = posting(key, block);
        let last = std::mem::replace(&mut self.recent[key as usize % RECENT_POSTINGS], NonZeroU64::new(posting));
        // Push and then drop a duplicate, which is cheaper than an unpredictable branch.
        self.all.push(posting);
        self.all.truncate(self.all.len() - usize::from(last.is_some_and(|last| last.get() == posting)));
    }

    /// Encodes the postings of an index with this many blocks. Passes each bucket to `write`, and returns the size of
    /// the range of fingerprints.
    pub(super) fn encode(mut self, blocks: usize, write: impl FnMut(&[u8])) -> u64 {
        encode(&mut self.all, blocks, write)
    }
}

/// Sorts by the highest 22 bits with a radix sort, and then by comparison. Keys are uniformly distributed, so the
/// comparisons have little left to do.
fn sort(postings: &mut [u64]) {
    fn pass(from: &[u64], to: &mut [u64], shift: u32) {
        let digit = |posting: u64| (posting >> shift) as usize % (1 << RADIX_BITS);
        let mut places = [0_u32; 1 << RADIX_BITS];
        from.iter().for_each(|posting| places[digit(*posting)] += 1);
        places.iter_mut().fold(0, |start, place| start + std::mem::replace(place, start));
        for &posting in from {
            to[places[digit(posting)] as usize] = posting;
            places[digit(posting)] += 1;
        }
    }
    let low = u64::BITS - 2 * RADIX_BITS;
    let mut halfway = vec![0; postings.len()];
    pass(postings, &mut halfway, low);
    pass(&halfway, postings, low + RADIX_BITS);
    postings.chunk_by_mut(|a, b| a >> low == b >> low).for_each(<[u64]>::sort_unstable);
}

/// A key and a block as one number, which sorts by the key's fingerprint.
pub(super) fn posting(key: u64, block: usize) -> u64 {
    key & !BLOCK_MASK | block as u64
}

/// Scales a key down to a number below `fingerprints`, keeping the order of keys.
pub(super) fn fingerprint(key: u64, fingerprints: u64) -> u64 {
    ((u128::from(key & !BLOCK_MASK) * u128::from(fingerprints)) >> 64) as u64
}

pub(super) fn bucket(fingerprint: u64) -> usize {
    (fingerprint / BUCKET_FINGERPRINTS) as usize
}

/// How many low bits the Rice code has for the blocks that are skipped, if `count` of the `blocks` have a fingerprint.
/// The result is the logarithm of the average gap.
fn block_bits(blocks: usize, count: usize) -> u32 {
    (blocks / (count + 1)).max(1).ilog2()
}

/// Sorts and encodes postings. Passes each bucket to `write`, and returns the size of the range of fingerprints.
pub(super) fn encode(postings: &mut [u64], blocks: usize, mut write: impl FnMut(&[u8])) -> u64 {
    sort(postings);
    let keys = postings.chunk_by(|a, b| a & !BLOCK_MASK == b & !BLOCK_MASK).count() as u64;
    let fingerprints = keys.max(1) * FINGERPRINTS_PER_KEY;
    let of = |posting: &u64| fingerprint(*posting, fingerprints);
    let mut rest = &*postings;
    let mut found = Vec::new();
    let mut groups: Vec<&[u64]> = Vec::new();
    let only_block_bits = block_bits(blocks, 1);
    for first in (0..fingerprints).step_by(BUCKET_FINGERPRINTS as usize) {
        let own;
        (own, rest) = rest.split_at(rest.partition_point(|posting| of(posting) < first + BUCKET_FINGERPRINTS));
        groups.clear();
        groups.extend(own.chunk_by(|a, b| of(a) == of(b)));
        let mut bits = BitWriter { bytes: Vec::with_capacity(4 * own.len()), ..BitWriter::default() };
        let mut next = first;
        bits.write(groups.len() as u64, COUNT_BITS);
        for group in &groups {
            bits.write(of(&group[0]) - next, GAP_BITS);
            next = of(&group[0]) + 1;
            if let [only] = group {
                bits.write(0, 0);
                bits.write(only & BLOCK_MASK, only_block_bits);
                continue;
            }
            found.clear();
            found.extend(group.iter().map(|posting| posting & BLOCK_MASK));
            found.sort_unstable();
            found.dedup();
            bits.write(found.len() as u64 - 1, 0);
            let low_bits = block_bits(blocks, found.len());
            let mut next_block = 0;
            for block in &found {
                bits.write(block - next_block, low_bits);
                next_block = block + 1;
            }
        }
        write(&bits.finish());
    }
    fingerprints
}

/// Returns the blocks of a fingerprint, given the bytes of its bucket; `None` if the bucket is malformed.
pub(super) fn find(bucket: &[u8], fingerprint: u64, blocks: usize) -> Option<Vec<usize>> {
    let mut bits = BitReader { bytes: bucket, at: 0 };
    let mut next = 0;
    let mut found = Vec::new();
    let wanted = (fingerprint % BUCKET_FINGERPRINTS) as usize;
    for _ in 0..bits.read(COUNT_BITS)? {
        let current = next + bits.read(GAP_BITS)?;
        if current > wanted {
            break;
        }
        let count = bits.read(0)? + 1;
        let mut next_block = 0;
        let low_bits = block_bits(blocks, count);
        for _ in 0..count {
            next_block += bits.read(low_bits)? + 1;
            if current == wanted {
                found.push(next_block - 1);
            }
        }
        next = current + 1;
    }
    found.iter().all(|block| *block < blocks).then_some(found)
}

/// Writes Rice codes: a number's high part as that many zeros and a one, then its low bits.
///
/// With two low bits, 11 has the high part 2 and the low part 3, and is written as `0 0 1`, then `1 1`.
#[derive(Default)]
struct BitWriter {
    bytes: Vec<u8>,
    /// The bits that are not in `bytes` yet. `length` is their number, which is below 32.
    pending: u64,
    length: u64,
}

impl BitWriter {
    #[inline(always)]
    fn write(&mut self, value: u64, low_bits: u32) {
        self.advance(value >> low_bits);
        self.pending |= ((value & ((1 << low_bits) - 1)) << 1 | 1) << self.length;
        self.advance(1 + u64::from(low_bits));
    }

    #[inline(always)]
    fn advance(&mut self, bits: u64) {
        self.length += bits;
        while self.length >= 32 {
            self.bytes.extend_from_slice(&(self.pending as u32).to_le_bytes());
            self.pending >>= 32;
            self.length -= 32;
        }
    }

    fn finish(mut self) -> Vec<u8> {
        self.bytes.extend_from_slice(&self.pending.to_le_bytes()[..self.length.div_ceil(8) as usize]);
        self.bytes
    }
}

struct BitReader<'b> {
    bytes: &'b [u8],
    at: usize,
}

impl BitReader<'_> {
    /// Returns at least the next 57 bits, padded with zeros at the end of the input.
    fn peek(&self) -> Option<u64> {
        let rest = self.bytes.get(self.at / 8..)?;
        Some(hybrid::word(rest) >> (self.at % 8))
    }

    fn read(&mut self, low_bits: u32) -> Option<usize> {
        const STEP: usize = 32;
        let mut high = 0;
        loop {
            let word = self.peek()?;
            let zeros = (word.trailing_zeros() as usize).min(STEP);
            high += zeros;
            self.at += zeros;
            if zeros < STEP {
                self.at += 1 + low_bits as usize;
                return Some(high << low_bits | (word >> (zeros + 1)) as usize & ((1 << low_bits) - 1));
            }
        }
    }
}
