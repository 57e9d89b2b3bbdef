//! The buckets of an OTLP histogram: how they are found in a sketch, and packed into doubles where they cannot be.
use super::sketch::Bins;
use crate::wire::varint;
use std::collections::BTreeMap;

/// Counts by sign (true for negative) and index; sorted, with no zero counts. What they lack of a point's count is in the
/// zero bucket of an exponential histogram.
pub type Buckets = Vec<((bool, i32), u64)>;

/// The finest scale that is kept, as in Prometheus: buckets are then 0.3 % wide.
pub const SCALE_MAX: i32 = 8;

/// A double carries this many bytes. The last is [`HIGH_BYTE`], which keeps it an ordinary number.
const BYTES_PER_DOUBLE: usize = 7;
const HIGH_BYTE: u8 = 0x40;
/// Before a bucket that is not next to the one before it, and its distance. No count is 0.
const JUMP: u64 = 0;

/// What the index of a bucket means.
#[derive(Debug, Clone, Copy)]
pub enum Layout<'a> {
    /// It holds the values above the bound before this index, and up to the one at it.
    Bounds(&'a [f64]),
    /// It holds the magnitudes above `base^index` and up to `base^(index + 1)`, where `base` is `2^(2^-scale)`.
    Scale(i32),
}

impl Layout<'_> {
    /// The buckets that a sketch's bins fall into. Those are the buckets that it was made from, unless they are narrow.
    pub fn buckets_of(self, sketch: &Bins) -> Buckets {
        let mut buckets = Buckets::with_capacity(sketch.bins.len());
        for (at, (value, count)) in sketch.bins.iter().enumerate() {
            // The extremes are often at a bound, but they are known exactly.
            let value = match at {
                0 => sketch.min,
                _ if at + 1 == sketch.bins.len() => sketch.max,
                _ => *value,
            };
            let key = match self {
                Layout::Bounds(bounds) => (false, bounds.partition_point(|bound| *bound < value) as i32),
                Layout::Scale(_) if value == 0.0 => continue,
                Layout::Scale(scale) => {
                    (value < 0.0, ((value.abs().log2() * f64::from(scale).exp2()).ceil() - 1.0) as i32)
                }
            };
            match buckets.last_mut().filter(|(last, _)| *last == key) {
                Some((_, sum)) => *sum = sum.saturating_add(*count as u64),
                None => buckets.push((key, *count as u64)),
            }
        }
        buckets.sort_unstable();
        buckets
    }
}

/// Buckets at a scale that is not finer than their own: each step merges pairs.
pub fn rescaled(buckets: &Buckets, from: i32, to: i32) -> BTreeMap<(bool, i32), u64> {
    let shift = (i64::from(from) - i64::from(to)).clamp(0, 31);
    let mut merged = BTreeMap::new();
    for ((is_negative, index), count) in buckets {
        *merged.entry((*is_negative, index >> shift)).or_default() += count;
    }
    merged
}

/// Signs and indexes on one line, the positive ones around 0.
fn place((is_negative, index): (bool, i32)) -> i64 {
    (i64::from(is_negative) << 32) + i64::from(index)
}

/// The counts as numbers of variable length, seven bytes to a double.
pub(super) fn pack(buckets: &Buckets) -> Vec<f64> {
    let mut bytes = Vec::new();
    let mut put = |number: u64| varint::put(number, &mut bytes);
    let mut next = 0;
    for (key, count) in buckets {
        let distance = place(*key) - next;
        if distance != 0 {
            put(JUMP);
            put(((distance << 1) ^ (distance >> 63)).cast_unsigned());
        }
        put(*count);
        next += distance + 1;
    }
    let double = |chunk: &[u8]| {
        let mut double = [0, 0, 0, 0, 0, 0, 0, HIGH_BYTE];
        double[..chunk.len()].copy_from_slice(chunk);
        f64::from_le_bytes(double)
    };
    bytes.chunks(BYTES_PER_DOUBLE).map(double).collect()
}

/// The zeros that fill the last double read as jumps over nothing.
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
            next = next.wrapping_add((distance >> 1).cast_signed() ^ -(distance & 1).cast_signed());
        } else {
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
