//! Arithmetic and estimates for native histograms, which is how PromQL presents OTLP's exponential histograms.
//!
//! Estimates assume that observations are spread evenly on a logarithmic scale within each bucket. For example, the
//! median of a single bucket from 2 to 4 is 2.83.
use super::statistics::invalid_quantile;
use metlog_model::sent::{Buckets, SCALE_MAX};

/// A native histogram: either one sample, or the result of arithmetic on several.
#[derive(Debug, Clone)]
pub(crate) struct Native {
    pub(crate) count: f64,
    pub(crate) sum: f64,
    /// The resolution: each power of two is divided into `2^scale` buckets.
    scale: i32,
    /// The number of observations in the zero bucket, which are all taken to be 0.
    zeros: f64,
    /// The count of each bucket, keyed by sign (true for negative) and index. Sorted by key, as in [`Buckets`].
    buckets: Vec<((bool, i32), f64)>,
}

impl Default for Native {
    fn default() -> Native {
        Native { count: 0.0, sum: 0.0, scale: SCALE_MAX, zeros: 0.0, buckets: Vec::new() }
    }
}

/// A bucket with explicit bounds. For the zero bucket, both bounds are 0.
#[derive(Clone, Copy)]
struct Span {
    lower: f64,
    upper: f64,
    count: f64,
}

impl Span {
    /// Returns the value below which this share of the bucket's observations lie.
    fn at(self, share: f64) -> f64 {
        if self.lower == self.upper { self.lower } else { self.lower * (self.upper / self.lower).powf(share) }
    }

    fn count_below(self, value: f64) -> f64 {
        match value {
            _ if value <= self.lower => 0.0,
            _ if value >= self.upper => self.count,
            _ => self.count * (value / self.lower).ln() / (self.upper / self.lower).ln(),
        }
    }
}

impl Native {
    /// Creates a histogram. The part of `count` that is not in any bucket goes into the zero bucket.
    pub(crate) fn new(count: f64, sum: f64, scale: i32, buckets: &Buckets) -> Native {
        let buckets: Vec<_> = buckets.iter().map(|(key, count)| (*key, *count as f64)).collect();
        let zeros = count - buckets.iter().map(|(_, count)| count).sum::<f64>();
        Native { count, sum, scale, zeros, buckets }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        size_of_val(self.buckets.as_slice())
    }

    /// Adds `other` multiplied by `factor`. The result has the coarser of the two scales, which means the wider
    /// buckets.
    pub(crate) fn add(&mut self, other: &Native, factor: f64) {
        let scale = self.scale.min(other.scale);
        let mut buckets = Vec::with_capacity(self.buckets.len() + other.buckets.len());
        for (histogram, factor) in [(&*self, 1.0), (other, factor)] {
            let shift = histogram.scale.abs_diff(scale).min(31);
            let own = histogram.buckets.iter();
            buckets.extend(own.map(|((is_negative, index), count)| ((*is_negative, index >> shift), count * factor)));
        }
        buckets.sort_by_key(|(key, _)| *key);
        buckets.dedup_by(|(key, count), (kept_key, kept)| {
            *kept += if key == kept_key { *count } else { 0.0 };
            key == kept_key
        });
        buckets.retain(|(_, count)| *count != 0.0);
        buckets.shrink_to_fit();
        self.count += other.count * factor;
        self.sum += other.sum * factor;
        self.zeros += other.zeros * factor;
        self.scale = scale;
        self.buckets = buckets;
    }

    pub(crate) fn times(mut self, factor: f64) -> Native {
        let counts = self.buckets.iter_mut().map(|(_, count)| count);
        counts.chain([&mut self.count, &mut self.sum, &mut self.zeros]).for_each(|number| *number *= factor);
        self
    }

    /// Returns the non-empty buckets in ascending order of value.
    fn spans(&self) -> Vec<Span> {
        let bound = |index: f64| (index * (-f64::from(self.scale)).exp2()).exp2().clamp(f64::MIN_POSITIVE, f64::MAX);
        let span = |((is_negative, index), count): &((bool, i32), f64)| {
            let near = bound(f64::from(*index));
            let far = bound(f64::from(*index) + 1.0);
            match is_negative {
                true => Span { lower: -far, upper: -near, count: *count },
                false => Span { lower: near, upper: far, count: *count },
            }
        };
        let (positive, negative) = self.buckets.split_at(self.buckets.partition_point(|((sign, _), _)| !sign));
        let zeros = Span { lower: 0.0, upper: 0.0, count: self.zeros };
        let all = negative.iter().rev().map(span).chain([zeros]).chain(positive.iter().map(span));
        all.filter(|span| span.count != 0.0).collect()
    }

    pub(crate) fn quantile(&self, quantile: f64) -> f64 {
        if let Some(result) = invalid_quantile(quantile) {
            return result;
        }
        // As in Prometheus, search from the nearer end. The direction matters if the rank falls exactly between two
        // buckets with empty ones in between: the result is the edge of the bucket that the search meets first.
        let is_from_top = quantile >= 0.5;
        let mut spans = self.spans();
        if is_from_top {
            spans.reverse();
        }
        let mut rank = self.count * if is_from_top { 1.0 - quantile } else { quantile };
        for (at, span) in spans.iter().enumerate() {
            if rank <= span.count || at + 1 == spans.len() {
                let share = (rank / span.count).min(1.0);
                return span.at(if is_from_top { 1.0 - share } else { share });
            }
            rank -= span.count;
        }
        f64::NAN
    }

    pub(crate) fn fraction(&self, lower: f64, upper: f64) -> f64 {
        if self.count == 0.0 || lower.is_nan() || upper.is_nan() {
            return f64::NAN;
        }
        if lower >= upper {
            return 0.0;
        }
        let spans = self.spans();
        let has_sign = |is_wanted: fn(f64) -> bool| spans.iter().any(|span| is_wanted(span.lower));
        // If a bound is exactly 0, some of the zeros may count as below it. As in Prometheus, the zeros lie just above
        // 0 if all other buckets are positive, just below if all are negative, and otherwise half on each side.
        let zeros_below_zero = match (has_sign(|bound| bound < 0.0), has_sign(|bound| bound > 0.0)) {
            (false, true) => 0.0,
            (true, false) => self.zeros,
            _ => self.zeros / 2.0,
        };
        let rank = |value: f64| {
            let others: f64 = spans.iter().map(|span| span.count_below(value)).sum();
            if value == 0.0 { others + zeros_below_zero } else { others }
        };
        (rank(upper) - rank(lower)) / self.count
    }

    pub(crate) fn variance(&self) -> f64 {
        let mean = self.sum / self.count;
        self.spans().iter().map(|span| span.count * (span.at(0.5) - mean).powi(2)).sum::<f64>() / self.count
    }
}

/// Computes one number from a histogram, such as the count for `histogram_count`.
pub(crate) type Statistic = fn(&Native) -> f64;

pub(crate) fn find(name: &str) -> Option<Statistic> {
    let statistic: Statistic = match name {
        "histogram_count" => |histogram| histogram.count,
        "histogram_sum" => |histogram| histogram.sum,
        "histogram_avg" => |histogram| histogram.sum / histogram.count,
        "histogram_stdvar" => Native::variance,
        "histogram_stddev" => |histogram| histogram.variance().sqrt(),
        _ => return None,
    };
    Some(statistic)
}
