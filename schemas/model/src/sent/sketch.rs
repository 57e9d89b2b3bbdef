//! Reads the bins of a stored DDSketch, and records in a sketch which statsd types a timer's values were sent as.
//!
//! A *sketch*, or DDSketch, summarises a timer's values by counting them in *bins*, whose bounds grow exponentially.
//! The library that builds metlog's sketches does not expose the bins, so this file parses the bytes. The encoding is
//! that of sketches-java: a series of blocks, each starting with a flag byte. Only the blocks that metlog writes are
//! read:
//!
//! ```text
//! COUNT, SUM, MIN, MAX   the exact statistics of all values
//! MAPPING                gamma, the ratio between the bounds of neighbouring bins, and an index offset
//! ZEROS                  the number of values that are 0
//! POSITIVE, NEGATIVE     the number of bins, then each bin's distance from the previous index, and its count
//! ```

// The flag bytes of the blocks that the table above describes.
const COUNT: u8 = 0xa0;
const SUM: u8 = 0x84;
const MIN: u8 = 0x88;
const MAX: u8 = 0x8c;
const MAPPING: u8 = 0x02;
const ZEROS: u8 = 0x04;
const POSITIVE: u8 = 0x05;
const NEGATIVE: u8 = 0x07;
/// The maximum length of a variable-length number. The ninth byte carries eight bits, and each earlier byte seven.
const NUMBER_BYTES_MAX: u32 = 9;

/// Keeps a whole rank from being rounded up to the next one: 0.07 times 100 is a little more than 7 as a double.
const RANK_TOLERANCE: f64 = 1e-14;

/// A block that adds 0 to the count, and so changes nothing for any decoder.
const NO_COUNT: [u8; 2] = [COUNT, 0];

/// A bit set of the statsd types (`ms`, `h`, `d`) that a timer's values were sent as; empty if the types are unknown.
///
/// A sketch has no field for this set. So the set's numeric value is stored as that many `NO_COUNT` blocks at the start
/// of the sketch, which other decoders ignore.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct TimerTypes(u8);

impl TimerTypes {
    /// The empty set: the types are unknown, or the metric is not a timer.
    pub const UNKNOWN: TimerTypes = TimerTypes(0);
    /// The type `ms`, for milliseconds.
    pub const MILLISECONDS: TimerTypes = TimerTypes(1);
    /// The type `h`, for a histogram, which has no unit.
    pub const HISTOGRAM: TimerTypes = TimerTypes(2);
    /// The type `d`, for a distribution, which has no unit.
    pub const DISTRIBUTION: TimerTypes = TimerTypes(4);

    /// Reads the types that `mark` recorded in a sketch.
    pub fn of(sketch: &[u8]) -> TimerTypes {
        TimerTypes(sketch.chunks(NO_COUNT.len()).take_while(|block| *block == NO_COUNT).count() as u8)
    }

    /// Returns a copy of the sketch in which these types are recorded.
    pub fn mark(self, sketch: &[u8]) -> Vec<u8> {
        [&NO_COUNT.repeat(usize::from(self.0)), sketch].concat()
    }

    /// Adds the types in `others` to this set.
    #[inline(always)]
    pub fn add(&mut self, others: TimerTypes) {
        self.0 |= others.0;
    }

    /// True if any value was sent as `ms`.
    pub fn has_milliseconds(self) -> bool {
        self.0 & TimerTypes::MILLISECONDS.0 != 0
    }

    /// True if some values were sent as `ms`, and others as `h` or `d`.
    pub fn is_mixed(self) -> bool {
        self.has_milliseconds() && self != TimerTypes::MILLISECONDS
    }
}

/// The content of a sketch.
#[derive(Debug, Default)]
pub struct Bins {
    /// The value and count of each bin, in ascending order. A bin's value is within 1 % of the values that the bin
    /// counts.
    pub bins: Vec<(f64, f64)>,
    /// The least value.
    pub min: f64,
    /// The greatest value.
    pub max: f64,
}

impl Bins {
    /// Parses a sketch into `self`, replacing the previous content; `None` if the bytes are not a valid sketch.
    pub fn read(&mut self, sketch: &[u8]) -> Option<()> {
        self.bins.clear();
        self.min = f64::NEG_INFINITY;
        self.max = f64::INFINITY;
        Reader(sketch).blocks(self)?;
        self.bins.sort_by(|(a, _), (b, _)| a.total_cmp(b));
        Some(())
    }

    /// The number of values.
    pub fn count(&self) -> f64 {
        self.bins.iter().map(|(_, count)| count).sum()
    }

    /// The quantile at the rank `share`, from 0 to 1: the smallest bin value that at least this share of all values do
    /// not exceed. NaN if there are no bins.
    pub fn quantile(&self, share: f64) -> f64 {
        let mut remaining = rank(share, self.count());
        for (value, count) in &self.bins {
            remaining -= count;
            if remaining <= 0.0 {
                return *value;
            }
        }
        f64::NAN
    }
}

/// Returns the rank of a quantile among `count` ascending values, counted from 1. `share` is from 0 to 1.
pub fn rank(share: f64, count: f64) -> f64 {
    (share * count * (1.0 - RANK_TOLERANCE)).ceil()
}

/// Estimates a timer's sum over all events, including those that the client's sampling left out. The arguments are the
/// columns of the timer's row: `sum` and `samples` cover the received samples, and `count` is scaled by their rates.
///
/// If all samples had the same rate, the answer is exactly `sum * count / samples`. If the rates differed, only the
/// sketch has each sample's weight, but those weights are rounded. The sketch's mean is therefore used only if the two
/// estimates differ by more than that rounding can explain.
pub fn weighted_sum(sum: f64, count: f64, samples: f64, sketch: Option<&[u8]>) -> f64 {
    let scaled = sum * (count / samples);
    if count == samples {
        return scaled;
    }
    let Some(totals) = sketch.and_then(|sketch| Reader(sketch).totals()) else { return scaled };
    let from_sketch = totals.sum / totals.count * count;
    // The tolerance allows for the rounded weights, in proportion to the range of values, and for floating-point error.
    let rounding = 1.5 * (totals.max - totals.min) + 1e-9 * scaled.abs();
    if (from_sketch - scaled).abs() > rounding { from_sketch } else { scaled }
}

/// The exact statistics that precede a sketch's bins.
#[derive(Default)]
struct Totals {
    count: f64,
    sum: f64,
    min: f64,
    max: f64,
}

/// The unread bytes of a sketch.
struct Reader<'s>(&'s [u8]);

impl Reader<'_> {
    /// Reads the statistics at the start of a sketch; `None` if the sketch is empty or damaged.
    fn totals(&mut self) -> Option<Totals> {
        let mut totals = Totals::default();
        loop {
            match self.byte()? {
                COUNT => totals.count += self.count()?,
                SUM => totals.sum = self.double()?,
                MIN => totals.min = self.double()?,
                MAX => totals.max = self.double()?,
                _ => return (totals.count > 0.0).then_some(totals),
            }
        }
    }

    /// Reads all blocks of a sketch; `None` if the sketch is damaged or has an unknown block.
    fn blocks(&mut self, sketch: &mut Bins) -> Option<()> {
        let mut gamma = None;
        while let Some(flag) = self.byte() {
            match flag {
                // `Bins` keeps neither the total count nor the sum, so these two blocks are skipped.
                COUNT => _ = self.count()?,
                SUM => _ = self.double()?,
                MIN => sketch.min = self.double()?,
                MAX => sketch.max = self.double()?,
                MAPPING => {
                    gamma = Some(self.double()?);
                    let _index_offset = self.double()?;
                }
                ZEROS => sketch.bins.push((0.0, self.count()?)),
                POSITIVE | NEGATIVE => {
                    let sign = if flag == POSITIVE { 1.0 } else { -1.0 };
                    self.bins(gamma?, sign, sketch)?;
                }
                _ => return None,
            }
        }
        Some(())
    }

    /// Reads a block of bins into `sketch`. `sign` is 1 for the bins of positive values, and -1 for negative ones.
    fn bins(&mut self, gamma: f64, sign: f64, sketch: &mut Bins) -> Option<()> {
        let mut bin_index = 0.0_f64;
        let logarithm = f64::ln(gamma);
        // This factor turns a bin's bound, gamma^index, into the value with the least relative error.
        let middle = sign * 2.0 * gamma / (1.0 + gamma);
        for _ in 0..self.unsigned()? {
            let step = self.unsigned()?;
            // The step is zigzag-encoded: 0, 1, 2, 3 stand for 0, -1, 1, -2.
            bin_index += ((step >> 1).cast_signed() ^ -(step & 1).cast_signed()) as f64;
            // Clamp the bin's value to the exact minimum and maximum. A timer whose values are all equal then gets
            // exactly that value, and falls into the right histogram bucket.
            let value = ((bin_index * logarithm).exp() * middle).max(sketch.min).min(sketch.max);
            sketch.bins.push((value, self.count()?));
        }
        Some(())
    }

    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    fn double(&mut self) -> Option<f64> {
        Some(f64::from_le_bytes(self.0.split_off(..8)?.try_into().ok()?))
    }

    /// Reads a variable-length number, and calls `visit` with each byte's index and data bits.
    fn visit_number_bytes(&mut self, mut visit: impl FnMut(u32, u64)) -> Option<()> {
        for index in 0..NUMBER_BYTES_MAX {
            let byte = self.byte()?;
            let is_last = index + 1 == NUMBER_BYTES_MAX;
            visit(index, u64::from(if is_last { byte } else { byte & 0x7f }));
            if byte < 0x80 {
                break;
            }
        }
        Some(())
    }

    /// Reads a variable-length integer, whose lowest bits come first.
    fn unsigned(&mut self) -> Option<u64> {
        let mut number = 0;
        self.visit_number_bytes(|index, bits| number |= bits << (7 * index))?;
        Some(number)
    }

    /// Reads a count in sketches-java's variable-length encoding of doubles, which is short for small integers. The
    /// encoder adds 1.0, subtracts the bit pattern of 1.0, rotates left by 6 bits, and writes the highest bits first.
    fn count(&mut self) -> Option<f64> {
        let mut rotated = 0_u64;
        self.visit_number_bytes(|index, bits| {
            let is_last = index + 1 == NUMBER_BYTES_MAX;
            let shift = if is_last { 0 } else { u64::BITS - 7 * (index + 1) };
            rotated |= bits << shift;
        })?;
        Some(f64::from_bits(rotated.rotate_right(6).wrapping_add(1.0_f64.to_bits())) - 1.0)
    }
}
