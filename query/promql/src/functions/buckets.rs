//! Estimates quantiles and fractions from a classic Prometheus histogram, which has one series for each bucket.
//! Observations are assumed to be spread evenly within each bucket.
//!
//! For example, with 10 observations up to `le="1"` and all 30 up to `le="2"`, the median is the 15th observation. That
//! is a quarter of the way through the second bucket, so the estimate is 1.25.
use super::statistics::invalid_quantile;

/// A relative difference between counts that is smaller than this is treated as a rounding error.
const NOISE: f64 = 1e-12;

/// The cumulative number of observations up to a bound. The functions here expect buckets sorted by bound.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bucket {
    pub(crate) bound: f64,
    pub(crate) count: f64,
}

/// Cumulative counts cannot fall, so this raises any count that is lower than the previous bucket's to that level.
/// Returns true if any correction was larger than a rounding error.
pub(crate) fn make_monotonic(buckets: &mut [Bucket]) -> bool {
    let mut was_wrong = false;
    for at in 1..buckets.len() {
        let before = buckets[at - 1].count;
        let count = buckets[at].count;
        let is_noise = (count - before).abs() < NOISE * (count.abs() + before.abs());
        if is_noise || count < before {
            buckets[at].count = before;
            was_wrong |= !is_noise;
        }
    }
    was_wrong
}

/// Returns the total number of observations, or `None` if that is zero or the `+Inf` bucket is missing.
fn total(buckets: &[Bucket]) -> Option<f64> {
    buckets.last().filter(|last| last.bound == f64::INFINITY && last.count != 0.0).map(|last| last.count)
}

/// Returns the lower bound of a bucket, with the count up to that bound. The first bucket begins at 0 if its upper
/// bound is positive, and otherwise at negative infinity.
fn floor(buckets: &[Bucket], at: usize) -> Bucket {
    let first = Bucket { bound: if buckets[0].bound > 0.0 { 0.0 } else { f64::NEG_INFINITY }, count: 0.0 };
    at.checked_sub(1).map_or(first, |before| buckets[before])
}

pub(crate) fn quantile(quantile: f64, buckets: &[Bucket]) -> f64 {
    if let Some(result) = invalid_quantile(quantile) {
        return result;
    }
    let Some(total) = total(buckets).filter(|_| buckets.len() > 1) else { return f64::NAN };
    let rank = quantile * total;
    let at = buckets.iter().position(|bucket| bucket.count >= rank).unwrap_or(buckets.len() - 1);
    let low = floor(buckets, at);
    let high = buckets[at];
    if high.bound == f64::INFINITY {
        low.bound
    } else if at == 0 && high.bound <= 0.0 {
        high.bound
    } else {
        low.bound + (high.bound - low.bound) * ((rank - low.count) / (high.count - low.count))
    }
}

pub(crate) fn fraction(lower: f64, upper: f64, buckets: &[Bucket]) -> f64 {
    let Some(total) = total(buckets).filter(|_| !lower.is_nan() && !upper.is_nan()) else { return f64::NAN };
    if lower >= upper {
        return 0.0;
    }
    let rank = |value: f64| {
        let Some(at) = buckets.iter().position(|bucket| bucket.bound > value) else { return total };
        let low = floor(buckets, at);
        let high = buckets[at];
        let rank = if value <= low.bound {
            low.count
        } else if low.bound == f64::NEG_INFINITY {
            high.count
        } else {
            low.count + (high.count - low.count) * (value - low.bound) / (high.bound - low.bound)
        };
        if rank > total { total } else { rank }
    };
    (rank(upper) - rank(lower)) / total
}
