//! The bins of a stored DDSketch, which its library does not show.
//!
//! The encoding is that of sketches-java: blocks that each start with a flag. Only those that metlog writes are read.
use metlog_engine::{Error, ErrorKind};

const COUNT: u8 = 0xa0;
const SUM: u8 = 0x84;
const MIN: u8 = 0x88;
const MAX: u8 = 0x8c;
const MAPPING: u8 = 0x02;
const ZEROS: u8 = 0x04;
const POSITIVE: u8 = 0x05;
const NEGATIVE: u8 = 0x07;
/// The ninth byte of a number has eight bits; those before have seven.
const NUMBER_BYTES_MAX: u32 = 9;

/// Replaces `bins` with the value and count of each bin, ascending. A value is within 1 % of those that it stands for.
///
/// # Errors
/// If the bytes are not such a sketch.
pub(super) fn read(sketch: &[u8], bins: &mut Vec<(f64, f64)>) -> Result<(), Error> {
    bins.clear();
    let read = Reader(sketch).blocks(bins);
    bins.sort_by(|a, b| a.0.total_cmp(&b.0));
    read.ok_or_else(|| Error::new(ErrorKind::Storage, "a timer's sketch cannot be read"))
}

/// The value at a rank from 0 to 1, as `sketch_quantile` chooses it; NaN without bins.
pub(super) fn quantile(bins: &[(f64, f64)], rank: f64) -> f64 {
    let mut before = (rank * (bins.iter().map(|(_, count)| count).sum::<f64>() - 1.0)).floor();
    let holds_rank = |(_, count): &&(f64, f64)| {
        before -= count;
        before < 0.0
    };
    bins.iter().find(holds_rank).map_or(f64::NAN, |(value, _)| *value)
}

struct Reader<'s>(&'s [u8]);

impl Reader<'_> {
    fn blocks(&mut self, bins: &mut Vec<(f64, f64)>) -> Option<()> {
        let mut gamma = None;
        let mut min = f64::NEG_INFINITY;
        let mut max = f64::INFINITY;
        while let Some(flag) = self.byte() {
            match flag {
                COUNT => _ = self.count()?,
                SUM => _ = self.double()?,
                MIN => min = self.double()?,
                MAX => max = self.double()?,
                MAPPING => (gamma, _) = (Some(self.double()?), self.double()?),
                ZEROS => bins.push((0.0, self.count()?)),
                POSITIVE | NEGATIVE => {
                    let gamma = gamma?;
                    let sign = if flag == POSITIVE { 1.0 } else { -1.0 };
                    let mut index = 0.0_f64;
                    let logarithm = f64::ln(gamma);
                    let middle = sign * 2.0 * gamma / (1.0 + gamma);
                    for _ in 0..self.unsigned()? {
                        let step = self.unsigned()?;
                        index += ((step >> 1).cast_signed() ^ -(step & 1).cast_signed()) as f64;
                        // The extremes are exact, which puts a constant timer into the right bucket.
                        bins.push((((index * logarithm).exp() * middle).max(min).min(max), self.count()?));
                    }
                }
                _ => return None,
            }
        }
        Some(())
    }

    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    fn double(&mut self) -> Option<f64> {
        Some(f64::from_le_bytes(self.0.split_off(..8)?.try_into().ok()?))
    }

    /// Visits the groups of bits in a number of variable length, each with its place.
    fn groups(&mut self, mut visit: impl FnMut(u32, u64)) -> Option<()> {
        for place in 0..NUMBER_BYTES_MAX {
            let byte = self.byte()?;
            let is_last = place + 1 == NUMBER_BYTES_MAX;
            visit(place, u64::from(if is_last { byte } else { byte & 0x7f }));
            if byte < 0x80 {
                break;
            }
        }
        Some(())
    }

    fn unsigned(&mut self) -> Option<u64> {
        let mut number = 0;
        self.groups(|place, bits| number |= bits << (7 * place)).map(|()| number)
    }

    /// A double plus 1, less the bits of 1, rotated and with its highest bits first, so that small integers are short.
    fn count(&mut self) -> Option<f64> {
        let mut rotated = 0_u64;
        self.groups(|place, bits| rotated |= bits << if place + 1 == NUMBER_BYTES_MAX { 0 } else { 57 - 7 * place })?;
        Some(f64::from_bits(rotated.rotate_right(6).wrapping_add(1.0_f64.to_bits())) - 1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sketches_ddsketch::{Config, DDSketch};

    #[test]
    fn bins_give_the_counts_and_quantiles_of_the_library() {
        let mut sketch = DDSketch::new(Config::defaults());
        let mut bins = Vec::new();
        let counts = [(-3e6, 1), (-2.5, 700), (0.0, 300), (1e-4, 129), (250.0, 2_000), (9e11, 1)];
        counts.into_iter().for_each(|(value, count)| sketch.add_with_count(value, count));
        let bytes = sketch.to_java_bytes();
        read(&bytes, &mut bins).unwrap();
        assert_eq!(bins.len(), counts.len());
        for ((value, count), (expected, expected_count)) in bins.iter().zip(counts) {
            assert!((value - expected).abs() <= 0.0101 * expected.abs() && *count == expected_count as f64, "{bins:?}");
        }
        for rank in [0.01, 0.3, 0.35, 0.5, 0.99] {
            assert_eq!(Some(quantile(&bins, rank)), sketch.quantile(rank).unwrap());
        }
        assert!(read(&bytes[..bytes.len() - 1], &mut bins).is_err());
        sketch = DDSketch::new(Config::defaults());
        sketch.add_with_count(7.0, (1 << 53) - 3);
        read(&sketch.to_java_bytes(), &mut bins).unwrap();
        assert_eq!(bins, [(7.0, ((1_u64 << 53) - 3) as f64)]);
    }
}
