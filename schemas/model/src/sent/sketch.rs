//! The bins of a stored DDSketch, which its library does not show, and the types that a statsd timer came as.
//!
//! The encoding is that of sketches-java: blocks that each start with a flag. Only those that metlog writes are read.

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

/// A block that adds 0 to the count, and so changes nothing for any decoder.
const NO_COUNT: [u8; 2] = [COUNT, 0];

/// The types that a statsd timer's values came as; none if that is unknown. A sketch starts with as many empty blocks as
/// this number says.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct TimerTypes(u8);

impl TimerTypes {
    /// None, as for other kinds of metrics.
    pub const UNKNOWN: TimerTypes = TimerTypes(0);
    /// `ms`
    pub const MILLISECONDS: TimerTypes = TimerTypes(1);
    /// `h`, which has no unit.
    pub const HISTOGRAM: TimerTypes = TimerTypes(2);
    /// `d`, which has no unit.
    pub const DISTRIBUTION: TimerTypes = TimerTypes(4);

    /// Those of a sketch.
    pub fn of(sketch: &[u8]) -> TimerTypes {
        TimerTypes(sketch.chunks(NO_COUNT.len()).take_while(|block| *block == NO_COUNT).count() as u8)
    }

    /// A sketch that has these.
    pub fn mark(self, sketch: &[u8]) -> Vec<u8> {
        [&NO_COUNT.repeat(usize::from(self.0)), sketch].concat()
    }

    /// Adds others.
    #[inline(always)]
    pub fn add(&mut self, others: TimerTypes) {
        self.0 |= others.0;
    }

    /// True if any value came as `ms`.
    pub fn has_milliseconds(self) -> bool {
        self.0 & TimerTypes::MILLISECONDS.0 != 0
    }

    /// True if only some did.
    pub fn is_mixed(self) -> bool {
        self.has_milliseconds() && self != TimerTypes::MILLISECONDS
    }
}

/// The content of a sketch.
#[derive(Debug, Default)]
pub struct Bins {
    /// The value and count of each bin, ascending. A value is within 1 % of those that it stands for.
    pub bins: Vec<(f64, f64)>,
    /// The least value.
    pub min: f64,
    /// The greatest value.
    pub max: f64,
}

impl Bins {
    /// Replaces its content with that of a sketch; `None` if the bytes are not one.
    pub fn read(&mut self, sketch: &[u8]) -> Option<()> {
        self.bins.clear();
        self.min = f64::NEG_INFINITY;
        self.max = f64::INFINITY;
        Reader(sketch).blocks(self)?;
        self.bins.sort_by(|a, b| a.0.total_cmp(&b.0));
        Some(())
    }

    /// The number of values.
    pub fn count(&self) -> f64 {
        self.bins.iter().map(|(_, count)| count).sum()
    }

    /// The least value that a share from 0 to 1 of all values do not exceed; NaN without bins.
    pub fn quantile(&self, share: f64) -> f64 {
        let mut missing = (share * self.count()).ceil();
        let reaches_rank = |(_, count): &&(f64, f64)| {
            missing -= count;
            missing <= 0.0
        };
        self.bins.iter().find(reaches_rank).map_or(f64::NAN, |(value, _)| *value)
    }
}

/// A timer's sum as if no sample had been left out, from the columns `sum`, `count`, `samples` and `sketch` of its row.
///
/// If all samples had the same rate, that is exactly `sum * count / samples`. Only the sketch knows of different rates,
/// but it rounds the weights. Its mean is therefore used only if rounding cannot explain the difference.
pub fn weighted_sum(sum: f64, count: f64, samples: f64, sketch: Option<&[u8]>) -> f64 {
    let scaled = sum * (count / samples);
    if count == samples {
        return scaled;
    }
    let Some(totals) = sketch.and_then(|sketch| Reader(sketch).totals()) else { return scaled };
    let from_sketch = totals.sum / totals.count * count;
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

struct Reader<'s>(&'s [u8]);

impl Reader<'_> {
    /// `None` if the sketch is empty or damaged.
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

    fn blocks(&mut self, Bins { bins, min, max }: &mut Bins) -> Option<()> {
        let mut gamma = None;
        while let Some(flag) = self.byte() {
            match flag {
                COUNT => _ = self.count()?,
                SUM => _ = self.double()?,
                MIN => *min = self.double()?,
                MAX => *max = self.double()?,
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
                        bins.push((((index * logarithm).exp() * middle).max(*min).min(*max), self.count()?));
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
