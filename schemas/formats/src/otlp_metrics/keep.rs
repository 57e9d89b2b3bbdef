//! Chooses the extra data that a point's row keeps, so that PromQL can return the sender's own numbers.
//!
//! A cumulative point reports a total, but its row stores the increase since the previous point. A reader restores the
//! total by adding increases to an earlier row's total, so only some rows need to store a total:
//!
//! ```text
//! sent total   increase   also stored
//! 10           10         restart: the increase is the total
//! 14           4          nothing: the total is 10 + 4
//! 15           1          total 15, if this is the first row of a new `TOTALS_PERIOD`
//! ```
//!
//! [`metlog_model::sent`] describes how the data is encoded.
use super::point::{Point, PointKind};
use metlog_model::sent::sketch::Bins;
use metlog_model::sent::{Buckets, Layout, Link, SCALE_MAX, Sent, TOTALS_PERIOD, numbers_text, rescaled};

const NANOS_PER_MICRO: u64 = 1_000;
const NANOS_PER_SECOND: f64 = 1e9;

/// Buffers that are reused for all points of a request.
#[derive(Debug, Default)]
pub(super) struct Keeper {
    bins: Bins,
    /// The last result of [`Keeper::numbers`] and its text, cached because a metric's points have the same bounds.
    numbers: Vec<f64>,
    text: String,
}

/// The extra data for a point whose numbers go into its row without conversion to an increase. `is_gauge_like` is
/// true if the point is a current value, like a gauge's.
pub(super) fn unconverted(point: &Point<'_>, is_gauge_like: bool, is_cumulative: bool) -> Sent {
    if !point.has_value {
        // The sender has marked the end of the series.
        Sent { link: Link::End, ..Sent::default() }
    } else if is_cumulative {
        // A cumulative point stays unconverted only if it has no total.
        Sent { link: Link::Missing, ..Sent::default() }
    } else if is_gauge_like && let Some(total) = point.not_finite {
        // The row's `value` omits NaN and the infinities, so the number is kept here.
        Sent { link: Link::Total, total, ..Sent::default() }
    } else {
        Sent::default()
    }
}

/// The start time of a cumulative point, in seconds since 1970 UTC.
pub(super) fn start_of(point: &Point<'_>) -> f64 {
    point.start as f64 / NANOS_PER_SECOND
}

/// True if a row that covers `since` to `time`, in ns, may omit its totals, because both times are in the same
/// [`TOTALS_PERIOD`] and a reader can compute the totals from earlier rows.
pub(super) fn may_omit_totals(since: u64, time: u64) -> bool {
    let [since, time] = [since, time].map(|nanos| (nanos / NANOS_PER_MICRO).cast_signed());
    since < time && since / TOTALS_PERIOD == time / TOTALS_PERIOD
}

/// The extra data for a row that stores the totals of its cumulative point. `scale` is the scale of the row's increase.
pub(super) fn totals(point: &Point<'_>, kind: PointKind, scale: i32) -> Sent {
    let total = if kind == PointKind::Sum { point.value.unwrap_or_default() } else { point.count as f64 };
    let total_buckets = downscaled(&point.buckets, point.scale, scale);
    Sent { link: Link::Total, total, total_sum: point.sum, total_buckets, ..Sent::default() }
}

/// Converts exponential buckets from the scale `from` to `to`, or to [`SCALE_MAX`] if that is lower. Buckets that are
/// already as coarse are unchanged.
fn downscaled(buckets: &Buckets, from: i32, to: i32) -> Buckets {
    let to = to.min(SCALE_MAX);
    if from <= to { buckets.clone() } else { rescaled(buckets, from, to).into_iter().collect() }
}

impl Keeper {
    /// The histogram buckets that a row must store beside its sketch. The result is empty if a reader can recover the
    /// same buckets from the sketch, which is true unless the buckets are narrower than the sketch's accuracy.
    pub(super) fn buckets(&mut self, point: &Point<'_>, kind: PointKind, sketch: Option<&[u8]>) -> Buckets {
        let layout = match kind {
            PointKind::Histogram => Layout::Bounds(&point.bounds),
            _ => Layout::Scale(point.scale.min(SCALE_MAX)),
        };
        // The buckets keep their scale, unless that exceeds `SCALE_MAX`.
        let buckets = downscaled(&point.buckets, point.scale, point.scale);
        let Some(sketch) = sketch else { return buckets };
        let is_readable = self.bins.read(sketch).is_some();
        if is_readable && layout.buckets_of(&self.bins) == buckets { Buckets::new() } else { buckets }
    }

    /// The numbers that all points of a series share, as text for the series' `Description`: a histogram's bounds, an
    /// exponential histogram's scale, or a summary's ranks.
    pub(super) fn numbers(&mut self, point: &Point<'_>, kind: PointKind) -> &str {
        let scale = [f64::from(point.scale.min(SCALE_MAX))];
        let numbers: &[f64] = match kind {
            PointKind::Histogram if point.has_buckets || !point.has_value => &point.bounds,
            PointKind::Exponential => &scale,
            PointKind::Summary => &point.ranks,
            _ => &[],
        };
        if self.numbers != numbers {
            numbers.clone_into(&mut self.numbers);
            self.text = numbers_text(numbers);
        }
        &self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::sent::TimerTypes;
    use sketches_ddsketch::{Config, DDSketch};

    #[test]
    fn only_buckets_that_the_sketch_blurs_are_kept_beside_it() {
        let kept = |kind, point: Point<'_>| Keeper::default().buckets(&point, kind, point.sketch(kind).as_deref());
        let buckets = || vec![((false, 0), 3), ((false, 1), 90), ((false, 2), 1), ((false, 3), 6)];
        let explicit = |bounds: [f64; 3]| Point { bounds: bounds.into(), buckets: buckets(), ..Point::default() };
        assert_eq!(kept(PointKind::Histogram, explicit([0.0, 5.0, 10.0])), []);
        assert_eq!(kept(PointKind::Histogram, Point { min: Some(5.0), ..explicit([5.0, 7.0, 10.0]) }), []);
        assert_eq!(kept(PointKind::Histogram, explicit([100.0, 100.1, 100.2])), buckets());
        let exponential = |scale| Point { scale, zeros: 2, buckets: buckets(), ..Point::default() };
        assert_eq!(kept(PointKind::Exponential, exponential(4)), []);
        assert_eq!(kept(PointKind::Exponential, exponential(9)), [((false, 0), 93), ((false, 1), 7)]);
    }

    #[test]
    fn bins_and_types_are_read_from_a_sketch_of_the_library() {
        let mut sketch = DDSketch::new(Config::defaults());
        let mut read = Bins::default();
        let counts = [(-3e6, 1), (-2.5, 700), (0.0, 300), (1e-4, 129), (250.0, 2_000), (9e11, 1)];
        counts.into_iter().for_each(|(value, count)| sketch.add_with_count(value, count));
        let plain = sketch.to_java_bytes();
        let bytes = TimerTypes::DISTRIBUTION.mark(&plain);
        assert_eq!([TimerTypes::of(&plain), TimerTypes::of(&bytes)], [TimerTypes::UNKNOWN, TimerTypes::DISTRIBUTION]);
        assert_eq!(DDSketch::from_java_bytes(&bytes).unwrap().to_java_bytes(), plain);
        read.read(&bytes).unwrap();
        assert_eq!(read.bins.len(), counts.len());
        for ((value, count), (expected, expected_count)) in read.bins.iter().zip(counts) {
            assert!((value - expected).abs() <= 0.0101 * expected.abs() && *count == expected_count as f64, "{read:?}");
        }
        for rank in [0.01, 0.3, 0.35, 0.5, 0.99] {
            assert_eq!(Some(read.quantile(rank)), sketch.quantile(rank).unwrap());
        }
        assert_eq!(read.quantile(0.9999), read.bins[5].0, "the rank is rounded up");
        assert_eq!(read.read(&bytes[..bytes.len() - 1]), None);
        sketch = DDSketch::new(Config::defaults());
        sketch.add_with_count(7.0, (1 << 53) - 3);
        read.read(&sketch.to_java_bytes()).unwrap();
        assert_eq!(read.bins, [(7.0, ((1_u64 << 53) - 3) as f64)]);
    }
}
