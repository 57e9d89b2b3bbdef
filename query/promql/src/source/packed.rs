//! Compresses the samples of one series while a scan gathers them, typically to about a quarter of their size.
//!
//! A sample is encoded relative to the previous one. An unchanged value at a steady interval takes only two bytes:
//!
//! | bytes | content |
//! |---|---|
//! | 1 | the length of the time part |
//! | 1 | the number of zero bytes dropped from the low end of the value part, and the value part's length |
//! | 0 to 8 | the time part: the change in the interval between samples, zigzag encoded |
//! | 0 to 8 | the value part: the value's bits XOR the previous value's, without zero bytes at either end |
use crate::storage::is_stale;

/// Compressed samples, in the order in which they were pushed.
#[derive(Debug, Default)]
pub(super) struct Packed {
    bytes: Vec<u8>,
    last: Last,
}

/// The previous sample, relative to which the next one is encoded.
#[derive(Debug, Default, Clone, Copy)]
struct Last {
    time: i64,
    interval: i64,
    bits: u64,
}

/// The largest encoded sample: two bytes of lengths, and two full numbers.
const SAMPLE_BYTES_MAX: usize = 2 + 2 * size_of::<u64>();

impl Packed {
    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    #[inline]
    pub(super) fn push(&mut self, time: i64, value: f64) {
        let next = Last { time, interval: time - self.last.time, bits: value.to_bits() };
        let change = next.interval - self.last.interval;
        // Zigzag encoding maps 0, -1, 1, -2 to 0, 1, 2, 3, so that a small change of either sign takes few bytes.
        let change = ((change << 1) ^ (change >> 63)).cast_unsigned();
        let flipped = next.bits ^ self.last.bits;
        let zeros = flipped.trailing_zeros() / 8 % 8;
        let flipped = flipped >> (8 * zeros);
        let [of_change, of_value] = [change, flipped].map(|number| 8 - number.leading_zeros() as usize / 8);
        // Copy a fixed size and then truncate, which is several times faster than copying a variable size.
        let mut sample = [0; SAMPLE_BYTES_MAX];
        sample[0] = of_change as u8;
        sample[1] = (zeros as u8) << 4 | of_value as u8;
        sample[2..10].copy_from_slice(&change.to_le_bytes());
        sample[2 + of_change..10 + of_change].copy_from_slice(&flipped.to_le_bytes());
        let end = self.bytes.len() + 2 + of_change + of_value;
        self.bytes.extend_from_slice(&sample);
        self.bytes.truncate(end);
        self.last = next;
    }

    /// Replaces the contents of `times` and `values` with the samples, sorted by time and without duplicates.
    pub(super) fn unpack(self, times: &mut Vec<i64>, values: &mut Vec<f64>) {
        times.clear();
        values.clear();
        self.append_to(times, values);
        put_in_order(times, values);
    }

    /// Appends the samples to `times` and `values`, in the order in which they were pushed.
    pub(super) fn append_to(mut self, times: &mut Vec<i64>, values: &mut Vec<f64>) {
        let end = self.bytes.len();
        let mut at = 0;
        let mut last = Last::default();
        // Pad the end, so that every number can be read as eight bytes and then masked to its length.
        self.bytes.extend_from_slice(&[0; size_of::<u64>()]);
        let number = |at: usize, length: usize| {
            let bytes = self.bytes[at..].first_chunk().copied().unwrap_or_default();
            u64::from_le_bytes(bytes) & ((1_u128 << (8 * length)) - 1) as u64
        };
        while at < end {
            let of_change = usize::from(self.bytes[at]);
            let lengths = usize::from(self.bytes[at + 1]);
            let change = number(at + 2, of_change);
            last.interval += (change >> 1).cast_signed() ^ -(change & 1).cast_signed();
            last.time += last.interval;
            last.bits ^= number(at + 2 + of_change, lengths & 15) << (8 * (lengths >> 4));
            at += 2 + of_change + (lengths & 15);
            times.push(last.time);
            values.push(f64::from_bits(last.bits));
        }
    }
}

/// Sorts samples by time, and keeps one sample per time. The greatest value wins, and any value wins over a staleness
/// marker. The result therefore does not depend on the order in which the samples were read.
pub(super) fn put_in_order(times: &mut Vec<i64>, values: &mut Vec<f64>) {
    let Some(descent) = times.windows(2).position(|pair| pair[0] >= pair[1]) else { return };
    // Often a later object was merely read before an earlier one.
    if times[times.len() - 1] < times[0] && times[descent + 1..].is_sorted_by(|a, b| a < b) {
        times.rotate_left(descent + 1);
        values.rotate_left(descent + 1);
        return;
    }

    let mut samples: Vec<(i64, f64)> = times.drain(..).zip(values.drain(..)).collect();
    // The stable sort is fast here, because each stored file contributes a run that is already sorted.
    samples.sort_by_key(|(time, _)| *time);
    samples.dedup_by(|(time, value), (kept_time, kept)| {
        if time == kept_time && !is_stale(*value) && (is_stale(*kept) || value.total_cmp(kept).is_gt()) {
            *kept = *value;
        }
        time == kept_time
    });
    (*times, *values) = samples.into_iter().unzip();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::STALE;

    fn unpacked(samples: &[(i64, f64)]) -> Vec<(i64, u64)> {
        let mut packed = Packed::default();
        let mut times = vec![1];
        let mut values = vec![1.0];
        samples.iter().for_each(|(time, value)| packed.push(*time, *value));
        packed.unpack(&mut times, &mut values);
        times.into_iter().zip(values.into_iter().map(f64::to_bits)).collect()
    }

    #[test]
    fn every_bit_comes_back_in_the_order_of_time() {
        let values = [0.0, -0.0, 1.0, 1.0, 0.1, f64::MAX, f64::from_bits(1), f64::NAN, STALE, f64::NEG_INFINITY, 256.0];
        let times = [0, 15_000, 30_000, 45_001, 253_402_300_799_999, 1, 1 << 32, 2, 3, 60_000, 70_000];
        let samples: Vec<_> = times.into_iter().zip(values).collect();
        let mut expected: Vec<_> = samples.iter().map(|(time, value)| (*time, value.to_bits())).collect();
        expected.sort_unstable();
        assert_eq!(unpacked(&samples), expected);
    }

    #[test]
    fn repeats_give_one_sample_whatever_their_order() {
        let mut samples = [(1, 5.0), (1, STALE), (1, 7.0), (2, STALE), (2, STALE), (1, 7.0)];
        for _ in 0..samples.len() {
            samples.rotate_left(1);
            assert_eq!(unpacked(&samples), [(1, 7.0_f64.to_bits()), (2, STALE.to_bits())]);
        }
    }
}
