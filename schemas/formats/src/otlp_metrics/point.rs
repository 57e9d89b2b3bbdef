//! Parses and validates OTLP data points, and converts histograms to sketches.
//!
//! A gauge or a sum has *number points*, each with one value. The other kinds have a count and a sum of samples:
//!
//! - An *explicit histogram* lists its bucket bounds. The bounds 5 and 10 give three buckets: up to 5, up to 10, and
//!   above.
//! - An *exponential histogram* derives its bounds from a scale. At scale 0, bucket 3 spans 8 to 16. Negative values
//!   and zero have buckets of their own.
//! - A summary has quantiles instead of buckets. A quantile's rank is a fraction, such as 0.99.
//!
//! A *cumulative* point reports totals since its series started. The decoder calls `read` and `check`, exchanges a
//! cumulative point's `total` for the increase with `replace_total`, and then calls `sketch`.
use super::super::decoded::{Buckets, Total};
use super::super::otlp::fields::{
    buckets_field, exponential_field, histogram_field, number_field, point_field, quantile_field, summary_field,
};
use super::super::otlp::proto::{Cursor, Malformed, Value as Field, zigzag};
use sketches_ddsketch::{Config, DDSketch};

/// Maximum samples per histogram; a row cannot represent larger counts exactly.
const COUNT_MAX: u64 = 1 << 53;
/// Maximum buckets in one list. An exponential histogram has two lists: positive and negative.
const BUCKETS_MAX: usize = 16_384;
/// The bit in a point's `flags` which says that the series has no value at this time.
const NO_VALUE: u64 = 1;

/// The kind of metric that a point belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PointKind {
    Gauge,
    Sum,
    Histogram,
    Exponential,
    Summary,
}

/// A data point.
#[derive(Debug, Default)]
pub(super) struct Point<'a> {
    /// The start of the interval that the point covers, in ns since 1970 UTC; 0 if not given.
    pub start: u64,
    /// The end of the interval that the point covers, in ns since 1970 UTC; 0 if not given.
    pub time: u64,
    /// The value of a number point.
    pub value: Option<f64>,
    /// The number point's value, if [`Point::check`] removed it from `value` for being NaN or infinite.
    pub not_finite: Option<f64>,
    /// The number of samples in a histogram or summary. `sum`, `min` and `max` describe the same samples.
    pub count: u64,
    pub sum: Option<f64>,
    pub min: Option<f64>,
    pub max: Option<f64>,
    /// The scale of an exponential histogram: a bucket at one scale covers two at the next.
    pub scale: i32,
    /// The count of an exponential histogram's zero bucket.
    pub zeros: u64,
    /// Bucket counts, each as `((is_negative, index), count)`. `check` sorts the buckets and removes the empty ones.
    pub buckets: Buckets,
    /// True if the sender gave bucket counts, even if all are 0.
    pub has_buckets: bool,
    /// The upper bounds of an explicit histogram's buckets, except the last bucket's.
    pub bounds: Vec<f64>,
    /// The point's attributes, each an encoded `KeyValue`.
    pub attributes: Vec<&'a [u8]>,
    /// A summary's quantiles, from 0 to 1, with their values.
    pub quantiles: Vec<(f64, f64)>,
    /// The ranks of a summary's quantiles, including quantiles without a finite value.
    pub ranks: Vec<f64>,
    /// False if the point's flags say that the point has no value.
    pub has_value: bool,
}

impl<'a> Point<'a> {
    /// Parses a data point.
    ///
    /// # Errors
    /// If the bytes are not a valid point of this kind.
    pub(super) fn read(kind: PointKind, bytes: &'a [u8]) -> Result<Point<'a>, Malformed> {
        let mut point = Point { has_value: true, ..Point::default() };
        let mut cursor = Cursor::new(bytes);
        while let Some((number, field)) = cursor.next()? {
            match (kind, number) {
                (_, point_field::START) => point.start = field.fixed64()?,
                (_, point_field::TIME) => point.time = field.fixed64()?,
                (PointKind::Gauge | PointKind::Sum, number) => point.read_number_field(number, field)?,
                (PointKind::Histogram, number) => point.read_histogram_field(number, field)?,
                (PointKind::Exponential, number) => point.read_exponential_field(number, field)?,
                (PointKind::Summary, number) => point.read_summary_field(number, field)?,
            }
        }
        Ok(point)
    }

    fn read_flags(&mut self, field: Field<'_>) -> Result<(), Malformed> {
        self.has_value = (field.varint()? & NO_VALUE) == 0;
        Ok(())
    }

    fn read_number_field(&mut self, number: u32, field: Field<'a>) -> Result<(), Malformed> {
        match number {
            number_field::AS_DOUBLE => self.value = Some(field.double()?),
            number_field::AS_INT => self.value = Some(field.fixed64()?.cast_signed() as f64),
            number_field::ATTRIBUTES => self.attributes.push(field.bytes()?),
            number_field::FLAGS => self.read_flags(field)?,
            _ => (),
        }
        Ok(())
    }

    fn read_histogram_field(&mut self, number: u32, field: Field<'a>) -> Result<(), Malformed> {
        match number {
            histogram_field::COUNT => self.count = field.fixed64()?,
            histogram_field::SUM => self.sum = Some(field.double()?),
            histogram_field::BUCKET_COUNTS => {
                let mut counts = Vec::new();
                field.fixed64s(&mut counts)?;
                // The counts may be split over several fields, each of which continues the previous one.
                let first_index = self.buckets.last().map_or(0, |((_, index), _)| index + 1);
                let is_negative = false;
                self.add_buckets(is_negative, first_index, &counts)?;
            }
            histogram_field::BOUNDS => {
                let mut bounds = Vec::new();
                field.fixed64s(&mut bounds)?;
                self.bounds.extend(bounds.into_iter().map(f64::from_bits));
            }
            histogram_field::ATTRIBUTES => self.attributes.push(field.bytes()?),
            histogram_field::FLAGS => self.read_flags(field)?,
            histogram_field::MIN => self.min = Some(field.double()?),
            histogram_field::MAX => self.max = Some(field.double()?),
            _ => (),
        }
        Ok(())
    }

    fn read_exponential_field(&mut self, number: u32, field: Field<'a>) -> Result<(), Malformed> {
        match number {
            exponential_field::ATTRIBUTES => self.attributes.push(field.bytes()?),
            exponential_field::COUNT => self.count = field.fixed64()?,
            exponential_field::SUM => self.sum = Some(field.double()?),
            exponential_field::SCALE => self.scale = zigzag(field.varint()?),
            exponential_field::ZERO_COUNT => self.zeros = field.fixed64()?,
            exponential_field::POSITIVE | exponential_field::NEGATIVE => {
                let is_negative = number == exponential_field::NEGATIVE;
                self.read_buckets(is_negative, field.bytes()?)?;
            }
            exponential_field::FLAGS => self.read_flags(field)?,
            exponential_field::MIN => self.min = Some(field.double()?),
            exponential_field::MAX => self.max = Some(field.double()?),
            _ => (),
        }
        Ok(())
    }

    fn read_summary_field(&mut self, number: u32, field: Field<'a>) -> Result<(), Malformed> {
        match number {
            summary_field::COUNT => self.count = field.fixed64()?,
            summary_field::SUM => self.sum = Some(field.double()?),
            summary_field::QUANTILES => self.read_quantile(field.bytes()?)?,
            summary_field::ATTRIBUTES => self.attributes.push(field.bytes()?),
            summary_field::FLAGS => self.read_flags(field)?,
            _ => (),
        }
        Ok(())
    }

    /// Reads the positive or the negative buckets of an exponential histogram.
    fn read_buckets(&mut self, is_negative: bool, message: &[u8]) -> Result<(), Malformed> {
        let mut offset = 0;
        let mut counts = Vec::new();
        let mut cursor = Cursor::new(message);
        while let Some((number, field)) = cursor.next()? {
            match number {
                buckets_field::OFFSET => offset = zigzag(field.varint()?),
                buckets_field::COUNTS => field.varints(&mut counts)?,
                _ => (),
            }
        }
        self.add_buckets(is_negative, offset, &counts)
    }

    /// Reads one quantile of a summary. A quantile whose rank is not between 0 and 1 is ignored.
    fn read_quantile(&mut self, message: &[u8]) -> Result<(), Malformed> {
        let mut rank = 0.0;
        let mut value = 0.0;
        let mut cursor = Cursor::new(message);
        while let Some((number, field)) = cursor.next()? {
            match number {
                quantile_field::RANK => rank = field.double()?,
                quantile_field::VALUE => value = field.double()?,
                _ => (),
            }
        }
        if (0.0..=1.0).contains(&rank) {
            self.ranks.push(rank);
            // Prometheus' clients report NaN while they have no recent sample.
            if value.is_finite() {
                self.quantiles.push((rank, value));
            }
        }
        Ok(())
    }

    /// Adds the counts of consecutive buckets.
    fn add_buckets(&mut self, is_negative: bool, first_index: i32, counts: &[u64]) -> Result<(), Malformed> {
        if counts.len() > BUCKETS_MAX || self.buckets.len() + counts.len() > 2 * BUCKETS_MAX {
            return Err(Malformed);
        }
        for (at, count) in counts.iter().enumerate() {
            let index = i32::try_from(at).ok().and_then(|at| first_index.checked_add(at)).ok_or(Malformed)?;
            self.buckets.push(((is_negative, index), *count));
        }
        Ok(())
    }

    /// Validates and normalises the parsed fields. A number that is not finite counts as missing.
    ///
    /// # Errors
    /// If the bounds are not sorted, the buckets do not match the bounds or the count, or the count is too large.
    pub(super) fn check(&mut self, kind: PointKind) -> Result<(), Malformed> {
        let total = self.buckets.iter().try_fold(self.zeros, |sum, (_, count)| sum.checked_add(*count));
        let is_sorted = self.bounds.is_sorted_by(|a, b| a < b) && self.bounds.iter().all(|bound| !bound.is_nan());
        let matches_bounds =
            kind != PointKind::Histogram || self.buckets.is_empty() || self.buckets.len() == self.bounds.len() + 1;
        let matches_count = (self.buckets.is_empty() && self.zeros == 0) || total == Some(self.count);
        if !is_sorted || !matches_bounds || !matches_count || self.count > COUNT_MAX {
            return Err(Malformed);
        }
        let finite = |number: Option<f64>| number.filter(|number| number.is_finite());
        self.not_finite = self.value.filter(|value| !value.is_finite());
        self.value = finite(self.value);
        self.sum = finite(self.sum);
        self.min = finite(self.min);
        self.max = finite(self.max);
        if let (Some(min), Some(max)) = (self.min, self.max)
            && min > max
        {
            self.min = None;
            self.max = None;
        }
        self.has_buckets = !self.buckets.is_empty();
        self.buckets.retain(|(_, count)| *count > 0);
        self.buckets.sort_unstable_by_key(|(key, _)| *key);
        Ok(())
    }

    /// True if a cumulative point carries no total, and so must not be compared with the series' previous total.
    ///
    /// In protobuf, a missing count cannot be distinguished from a count of 0. A point with a count of 0 and no sum is
    /// therefore taken to have no total, with two exceptions: the point has no start time, or its start time is not
    /// before its own time, which marks the start of a series. No reset is missed that way, because a series that
    /// resets also gets a new start time.
    pub(crate) fn lacks_total(&self, kind: PointKind) -> bool {
        match kind {
            PointKind::Gauge | PointKind::Sum => self.value.is_none(),
            _ => self.count == 0 && self.sum.is_none() && self.start != 0 && self.start < self.time,
        }
    }

    /// The point as a cumulative total since its start. The total's `numbers` are `[value]` for a number point, and
    /// `[count, zeros, sum]` for any other.
    pub(super) fn total(&self, kind: PointKind) -> Total {
        let numbers = match kind {
            PointKind::Gauge | PointKind::Sum => vec![self.value.unwrap_or(f64::NAN)],
            _ => vec![self.count as f64, self.zeros as f64, self.sum.unwrap_or(f64::NAN)],
        };
        // `growing` is how many of the first `numbers` never decrease, unless the series is reset: a sum's value, or a
        // histogram's `count` and `zeros`. A histogram's sum can decrease if the histogram records negative values.
        let growing = if kind == PointKind::Sum { 1 } else { 2 };
        Total { start: self.start, time: self.time, growing, numbers, scale: self.scale, buckets: self.buckets.clone() }
    }

    /// Replaces the total with its increase. `min` and `max` stay, as bounds for the sketch and the extremes.
    pub(crate) fn replace_total(&mut self, kind: PointKind, increase: Total) {
        // The indexes follow the order of the numbers in `Point::total`.
        let number = |at: usize| increase.numbers.get(at).copied().filter(|number| number.is_finite());
        match kind {
            PointKind::Gauge | PointKind::Sum => self.value = number(0),
            _ => {
                self.count = number(0).unwrap_or_default() as u64;
                self.zeros = number(1).unwrap_or_default() as u64;
                self.sum = number(2);
                self.scale = increase.scale;
                self.buckets = increase.buckets;
            }
        }
    }

    /// Builds a sketch from the histogram's buckets, with each value clamped to `min` and `max`. Returns `None` if
    /// there are no buckets, or if a bucket has no finite value to represent it.
    pub(super) fn sketch(&self, kind: PointKind) -> Option<Vec<u8>> {
        let mut sketch = DDSketch::new(Config::defaults());
        if self.zeros > 0 {
            sketch.add_with_count(self.within_range(0.0), self.zeros);
        }
        for ((is_negative, index), count) in &self.buckets {
            let value = if kind == PointKind::Histogram {
                self.explicit_bucket_value(*index)?
            } else {
                // The geometric midpoint.
                self.power(f64::from(*index) + 0.5)
            };
            let value = self.within_range(if *is_negative { -value } else { value });
            if !value.is_finite() {
                return None;
            }
            sketch.add_with_count(value, *count);
        }
        (self.zeros > 0 || !self.buckets.is_empty()).then(|| sketch.to_java_bytes())
    }

    /// The least and the greatest value that a histogram's samples can have: the outer edges of the buckets that have a
    /// count, clamped to `min` and `max`. Returns `None` if there are no samples, or nothing is known of their values.
    pub(super) fn extremes(&self, kind: PointKind) -> Option<(f64, f64)> {
        if self.count == 0 || kind == PointKind::Summary {
            return None;
        }
        let zeros = (self.zeros > 0).then_some((0.0, 0.0));
        let all_edges = self.buckets.iter().map(|(key, _)| self.edges(kind, *key)).chain(zeros);
        let widest = all_edges.reduce(|(low, high), (lower, upper)| (low.min(lower), high.max(upper)));
        let (low, high) = widest.unwrap_or((f64::NEG_INFINITY, f64::INFINITY));
        // If neither a bound nor the sender limits a side, use what its bucket has in the sketch, or the mean if that
        // lies further out.
        let mean = self.sum.map(|sum| self.within_range(sum / self.count as f64));
        let outermost = |edge: f64, bucket: Option<&((bool, i32), u64)>, outer: fn(f64, f64) -> f64| {
            let edge = self.within_range(edge);
            if edge.is_finite() {
                return Some(edge);
            }
            let explicit = bucket.filter(|_| kind == PointKind::Histogram);
            let value = explicit.and_then(|((_, index), _)| self.explicit_bucket_value(*index));
            value.into_iter().chain(mean).reduce(outer).filter(|value| value.is_finite())
        };
        Some((outermost(low, self.buckets.first(), f64::min)?, outermost(high, self.buckets.last(), f64::max)?))
    }

    /// The lower and the upper edge of a bucket. The first and the last explicit bucket are open-ended.
    fn edges(&self, kind: PointKind, (is_negative, index): (bool, i32)) -> (f64, f64) {
        if kind == PointKind::Histogram {
            let bound = |at: i32| self.bounds.get(usize::try_from(at).ok()?).copied();
            return (bound(index - 1).unwrap_or(f64::NEG_INFINITY), bound(index).unwrap_or(f64::INFINITY));
        }
        let [near, far] = [0.0, 1.0].map(|offset| self.power(f64::from(index) + offset));
        if is_negative { (-far, -near) } else { (near, far) }
    }

    /// Clamps a value to the point's `min` and `max`.
    fn within_range(&self, value: f64) -> f64 {
        value.max(self.min.unwrap_or(f64::NEG_INFINITY)).min(self.max.unwrap_or(f64::INFINITY))
    }

    /// The value that represents an explicit bucket in the sketch: the midpoint of the part of the bucket within `min`
    /// and `max`. For an open-ended bucket, the value is next to the only bound, but far enough away that the sketch
    /// keeps the value on the correct side.
    fn explicit_bucket_value(&self, index: i32) -> Option<f64> {
        // A sketch is accurate to 1 %, and treats values below 1e-9 as 0.
        const MARGIN: f64 = 0.011;
        const NOT_ZERO: f64 = 2e-9;
        let (lower, upper) = self.edges(PointKind::Histogram, (false, index));
        let [lower, upper] = [lower, upper].map(|edge| self.within_range(edge));
        match (lower.is_finite(), upper.is_finite()) {
            (true, true) => Some(f64::midpoint(lower, upper)),
            (true, false) => Some(lower + (lower.abs() * MARGIN).max(NOT_ZERO)),
            (false, true) => Some(upper - upper.abs() * MARGIN),
            // A single bucket without bounds is represented by the mean.
            (false, false) => self.sum.map(|sum| sum / self.count.max(1) as f64),
        }
    }

    /// Raises an exponential histogram's base, `2^(2^-scale)`, to a power. A bucket spans `base^index` to
    /// `base^(index + 1)`.
    fn power(&self, exponent: f64) -> f64 {
        (exponent * (-f64::from(self.scale)).exp2()).exp2()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extremes_without_a_reported_range_come_from_buckets_and_the_mean() {
        let point = |indexes: &[i32], sum| {
            let buckets = indexes.iter().map(|index| ((false, *index), 1)).collect();
            Point { count: 2, sum, bounds: vec![10.0, 100.0, 1_000.0], buckets, ..Point::default() }
        };
        let extremes = |point: Point<'_>| point.extremes(PointKind::Histogram);
        assert_eq!(extremes(point(&[1, 2], None)), Some((10.0, 1_000.0)));
        assert_eq!(extremes(point(&[0, 3], None)), Some((9.89, 1_011.0)));
        assert_eq!(extremes(point(&[1, 3], Some(9_000.0))), Some((10.0, 4_500.0)));
        assert_eq!(extremes(point(&[0, 1], Some(12.0))), Some((6.0, 100.0)));
        assert_eq!(extremes(point(&[], Some(12.0))), Some((6.0, 6.0)));
        assert_eq!(extremes(point(&[], None)), None);
        assert_eq!(extremes(Point { count: 0, min: Some(1.0), max: Some(2.0), ..point(&[], None) }), None);
        assert_eq!(point(&[], Some(12.0)).extremes(PointKind::Summary), None);
    }

    #[test]
    fn open_ended_buckets_stay_on_their_side_of_the_bound() {
        for bound in [-7.0, 0.0, 0.25, 1.0, 10.0, 2_500.0] {
            let buckets = [((false, 0), 5), ((false, 1), 5)].into_iter().collect();
            let point = Point { count: 10, bounds: vec![bound], buckets, ..Point::default() };
            let sketch = DDSketch::from_java_bytes(&point.sketch(PointKind::Histogram).unwrap()).unwrap();
            let [low, high] = [0.25, 0.75].map(|rank| sketch.quantile(rank).unwrap().unwrap());
            assert!(low <= bound && bound < high && high - low <= 0.045 * bound.abs() + 1e-8, "{low} {bound} {high}");
        }
    }
}
