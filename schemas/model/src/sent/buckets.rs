//! Stores the buckets of an OTLP histogram in a row of `metrics`, which has no column for buckets.
//!
//! Usually the buckets need no storage, because they can be recovered from the row's sketch (`Layout::buckets_of`).
//! Buckets that are narrower than the sketch's accuracy are packed into doubles instead, because the values of the map
//! `percentiles` are doubles. The counts are written as varints, with a *jump* wherever indexes are skipped:
//!
//! ```text
//! buckets   index 1: 300, index 2: 1
//! varints   0 (a jump follows), 2 (by +1, zigzag-encoded), 300, 1
//! double    the bytes 00 02 ac 02 01, two bytes of padding, and HIGH_BYTE
//! ```
//!
//! An exponential histogram's *scale* sets the width of its buckets: each step up halves the width on a logarithmic
//! axis.
use super::sketch::Bins;
use crate::wire::varint;
use std::collections::BTreeMap;

/// Bucket counts, keyed by sign (true for negative) and index; sorted, with no zero counts. If the counts add up to
/// less than the point's count, the difference is the zero bucket of an exponential histogram.
pub type Buckets = Vec<((bool, i32), u64)>;

/// The finest scale that is kept, as in Prometheus: buckets are then 0.3 % wide.
pub const SCALE_MAX: i32 = 8;

/// How many bytes of data each double carries. The eighth byte is always [`HIGH_BYTE`], which makes the double a normal
/// number, never NaN, infinite or subnormal.
const BYTES_PER_DOUBLE: usize = 7;
const HIGH_BYTE: u8 = 0x40;
/// Marks a gap in the indexes: the next varint is the distance to the next bucket. The marker cannot be mistaken for a
/// count, because no count is 0.
const JUMP: u64 = 0;

/// The range of values that each bucket index stands for.
#[derive(Debug, Clone, Copy)]
pub enum Layout<'a> {
    /// Explicit bounds: bucket `i` holds the values above `bounds[i - 1]`, up to and including `bounds[i]`.
    Bounds(&'a [f64]),
    /// Exponential buckets at this scale: bucket `i` holds the magnitudes above `base^i`, up to and including
    /// `base^(i + 1)`, where `base` is `2^(2^-scale)`.
    Scale(i32),
}

impl Layout<'_> {
    /// Sorts a sketch's bins into the buckets of this layout. For a sketch that was built from such buckets, the result
    /// is the original buckets, unless they are narrower than the sketch's accuracy.
    pub fn buckets_of(self, sketch: &Bins) -> Buckets {
        let mut buckets = Buckets::with_capacity(sketch.bins.len());
        for (at, (value, count)) in sketch.bins.iter().enumerate() {
            // The first and last bin often lie at a bucket's bound, where a bin's 1 % error could select the wrong
            // bucket. The sketch knows its exact minimum and maximum, so those are used instead.
            let value = match at {
                0 => sketch.min,
                _ if at + 1 == sketch.bins.len() => sketch.max,
                _ => *value,
            };
            let key = match self {
                Layout::Bounds(bounds) => (false, bounds.partition_point(|bound| *bound < value) as i32),
                Layout::Scale(_) if value == 0.0 => continue,
                Layout::Scale(scale) => {
                    // The index is the logarithm of the magnitude to the scale's base, rounded up, minus 1.
                    (value < 0.0, ((value.abs().log2() * f64::from(scale).exp2()).ceil() - 1.0) as i32)
                }
            };
            match buckets.last_mut() {
                Some((last_key, sum)) if *last_key == key => *sum = sum.saturating_add(*count as u64),
                _ => buckets.push((key, *count as u64)),
            }
        }
        buckets.sort_unstable();
        buckets
    }
}

/// Converts exponential buckets from the scale `from` to the coarser or equal scale `to`. Each step down in scale
/// merges pairs of neighbouring buckets.
pub fn rescaled(buckets: &Buckets, from: i32, to: i32) -> BTreeMap<(bool, i32), u64> {
    let shift = (i64::from(from) - i64::from(to)).clamp(0, 31);
    let mut merged = BTreeMap::new();
    for ((is_negative, index), count) in buckets {
        *merged.entry((*is_negative, index >> shift)).or_default() += count;
    }
    merged
}

/// Maps a bucket's sign and index to one number, in the buckets' sort order. Positive buckets keep their index, and
/// negative buckets are shifted by 2^32.
fn position((is_negative, index): (bool, i32)) -> i64 {
    (i64::from(is_negative) << 32) + i64::from(index)
}

/// Encodes buckets as varints, and stores seven of the resulting bytes in each double.
pub(super) fn pack(buckets: &Buckets) -> Vec<f64> {
    let mut bytes = Vec::new();
    let mut put = |number: u64| varint::put(number, &mut bytes);
    // The position that the next bucket has unless a jump precedes it.
    let mut next = 0;
    for (key, count) in buckets {
        let distance = position(*key) - next;
        if distance != 0 {
            put(JUMP);
            // The distance may be negative, so it is zigzag-encoded.
            put(((distance << 1) ^ (distance >> 63)).cast_unsigned());
        }
        put(*count);
        next += distance + 1;
    }
    bytes.chunks(BYTES_PER_DOUBLE).map(double_from_bytes).collect()
}

/// Stores up to [`BYTES_PER_DOUBLE`] bytes in a double, padded with zeros.
fn double_from_bytes(bytes: &[u8]) -> f64 {
    let mut double = [0, 0, 0, 0, 0, 0, 0, HIGH_BYTE];
    double[..bytes.len()].copy_from_slice(bytes);
    f64::from_le_bytes(double)
}

/// Decodes the output of `pack`. The zeros that pad the last double are read as jumps by 0, which change nothing.
pub(super) fn unpack(doubles: &[f64]) -> Buckets {
    let bytes: Vec<u8> =
        doubles.iter().flat_map(|double| double.to_le_bytes().into_iter().take(BYTES_PER_DOUBLE)).collect();
    let mut rest = bytes.as_slice();
    let mut take = || varint::take(&mut rest);
    let mut buckets = Buckets::new();
    let mut next = 0_i64;
    while let Some(count) = take() {
        if count == JUMP {
            let distance = take().unwrap_or_default();
            // This undoes the zigzag encoding, which maps 0, -1, 1, -2 to 0, 1, 2, 3.
            next = next.wrapping_add((distance >> 1).cast_signed() ^ -(distance & 1).cast_signed());
        } else {
            // This is the inverse of `position`.
            buckets.push(((next > i64::from(i32::MAX), next as i32), count));
            next = next.wrapping_add(1);
        }
    }
    buckets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_buckets_come_back() {
        let keys = [i32::MIN, -3, -1, 0, 1, 2, 200, i32::MAX];
        let keys = [false, true].into_iter().flat_map(|sign| keys.map(|index| (sign, index)));
        let all: Buckets = keys.zip([1, 127, 128, 1 << 53, u64::MAX].into_iter().cycle()).collect();
        for first in 0..all.len() {
            for end in first..=all.len() {
                let buckets = all[first..end].to_vec();
                let packed = pack(&buckets);
                assert!(packed.iter().all(|double| double.is_normal()));
                assert_eq!(unpack(&packed), buckets);
            }
        }
    }
}
