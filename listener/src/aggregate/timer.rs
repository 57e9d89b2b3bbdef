//! All samples of one statsd timer in one window, and their exact statistics.
//!
//! Samples are kept as sorted *runs*, each a value with its count: 7, 3, 7, 7 becomes `[(3, 1), (7, 3)]`. Memory
//! therefore depends on the number of distinct values, and not on the number of samples. Sums are taken over the sorted
//! values, so they do not depend on the order of arrival.
//!
//! A sample's *weight* is the number of events that it stands for: 1 / rate. A timer stores one *usual* weight, and
//! lists only the samples with another weight as *exceptions*.
//!
//! If all samples have one weight, the statistics are those of Etsy's statsd, where rates change only `count`.
//! Otherwise they weigh each sample. Sums keep the scale of the samples as received, so `sum / samples` is always the mean.
mod weighed;
mod weights;

pub(crate) use weights::Weights;

use metlog_formats::Revision;
use metlog_model::sent::TimerTypes;
use metlog_model::window::Timer;
use serde::{Deserialize, Serialize};
use sketches_ddsketch::{Config, DDSketch};
use weighed::{Sums, Weighed};

/// The memory of one run.
const RUN_BYTES: usize = size_of::<(f64, u64)>();
/// Samples are sorted into the runs once this many are pending, or as many as there are runs, whichever is more.
const PENDING_MAX: usize = 1_024;

/// Samples of one timer.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Samples {
    /// The samples that have not been sorted into `runs` yet.
    pending: Vec<f64>,
    /// Each distinct value with its number of samples, ascending.
    runs: Box<[(f64, u64)]>,
    /// The estimated number of events: the sum of 1 / rate over all samples.
    scaled: f64,
    /// The statsd types, such as `ms` and `h`, with which the samples were sent.
    #[serde(skip)]
    pub(super) types: TimerTypes,
    /// `None` if every sample weighs 1. Like `types`, the weights have their own section in a state file.
    #[serde(skip)]
    pub(super) weights: Option<Box<Weights>>,
}

impl Samples {
    /// Adds one sample taken at `rate`. Returns the growth in bytes.
    #[inline(always)]
    pub(super) fn add(&mut self, value: f64, rate: f64) -> usize {
        let mut added_bytes = 0;
        // The usual case, a timer that is not sampled, needs no weights.
        if rate == 1.0 && self.weights.is_none() {
            self.scaled += 1.0;
        } else {
            added_bytes = self.weigh(value, 1.0 / rate);
        }
        let old_capacity = self.pending.capacity();
        self.pending.push(value);
        added_bytes += (self.pending.capacity() - old_capacity) * size_of::<f64>();
        if self.pending.len() < PENDING_MAX.max(self.runs.len()) {
            return added_bytes;
        }
        let old_runs = self.runs.len();
        self.sort_pending();
        added_bytes + (self.runs.len() - old_runs) * RUN_BYTES
    }

    /// Records the weight of a sample that is about to be added. Returns the growth in bytes.
    #[inline(never)]
    fn weigh(&mut self, value: f64, weight: f64) -> usize {
        self.scaled += weight;
        let is_first = self.pending.is_empty() && self.runs.is_empty();
        // Earlier samples without recorded weights each weigh 1.
        let usual = if is_first { weight } else { 1.0 };
        let weights = self.weights.get_or_insert_with(|| Box::new(Weights::new(usual)));
        if weight == weights.usual() { 0 } else { weights.add_exception(value, weight) }
    }

    /// Gives every sample the mean weight, if the samples come from a saved state that has only their total weight.
    pub(super) fn assume_equal_weights(&mut self) {
        let samples = self.count() as f64;
        if self.weights.is_none() && self.scaled != samples {
            self.weights = Some(Box::new(Weights::new(self.scaled / samples)));
        }
    }

    /// The number of values that are in memory.
    pub(super) fn kept(&self) -> usize {
        self.pending.len() + self.runs.len()
    }

    /// The number of samples as received.
    fn count(&self) -> u64 {
        self.pending.len() as u64 + self.runs.iter().map(|(_, count)| count).sum::<u64>()
    }

    /// Merges in later samples from the same window.
    pub(super) fn merge(&mut self, later: &Samples) {
        if self.weights.is_some() || later.weights.is_some() {
            self.merge_weights(later.clone());
        }
        self.scaled += later.scaled;
        self.types.add(later.types);
        self.pending.extend_from_slice(&later.pending);
        self.sort_pending();
        self.runs = merged(&self.runs, &later.runs);
    }

    /// Adds the weights of later samples. A side without recorded weights has samples that each weigh 1.
    fn merge_weights(&mut self, mut later: Samples) {
        later.sort_pending();
        let unsampled = || Box::new(Weights::new(1.0));
        let weights = self.weights.get_or_insert_with(unsampled);
        let later_weights = later.weights.unwrap_or_else(unsampled);
        weights.merge(&later_weights, &later.runs);
    }

    /// Sorts pending samples into the runs.
    #[inline(never)]
    fn sort_pending(&mut self) {
        if self.pending.iter().all(|value| value.is_sign_positive()) {
            // Positive floats sort like their bits, which take fewer instructions to compare.
            self.pending.sort_unstable_by_key(|value| value.to_bits());
        } else {
            self.pending.sort_unstable_by(f64::total_cmp);
        }
        let mut new: Vec<(f64, u64)> = Vec::new();
        for value in self.pending.drain(..) {
            match new.last_mut() {
                Some((last, count)) if *last == value => *count += 1,
                _ => new.push((value, 1)),
            }
        }
        self.runs = if self.runs.is_empty() { new.into() } else { merged(&self.runs, &new) };
    }

    /// The statistics, or `None` if there are no samples. `percents` are as configured; negative ones count from the
    /// top.
    pub(super) fn statistics(&mut self, percents: &[f64], revision: Revision) -> Option<Timer> {
        self.sort_pending();
        let &(lower, _) = self.runs.first()?;
        let &(upper, _) = self.runs.last()?;
        let samples = self.count();
        let weights = self.weights.as_deref().filter(|weights| weights.differ() && revision >= Revision::Sixth);
        let weighed = Weighed::new(&self.runs, weights);

        let Sums { mean, sum, sum_squares } = Sums::new(weighed.runs.iter().copied(), samples);
        let squared_deviations: f64 = weighed.runs.iter().map(|(value, weight)| (value - mean).powi(2) * weight).sum();
        Some(Timer {
            count: self.scaled,
            samples,
            sum,
            sum_squares,
            lower,
            upper,
            mean,
            median: weighed.median()?,
            std: (squared_deviations / weighed.total).sqrt(),
            percentiles: percents.iter().filter_map(|percent| weighed.percentile(*percent, samples)).collect(),
            sketch: self.sketch(),
        })
    }

    /// Encodes the samples as a sketch. A sketch counts in whole numbers, while the rate 0.4 gives a weight of 2.5.
    /// Each run's rounding error is carried to the next run, so the count below any value is off by at most a half.
    fn sketch(&self) -> Vec<u8> {
        let mut sketch = DDSketch::new(Config::defaults());
        let mut rounding_error = 0.0;
        for (value, samples) in &self.runs {
            let mut count = *samples;
            if let Some(weights) = &self.weights {
                let weight = weights.total(*value, *samples) + rounding_error;
                rounding_error = weight - weight.round();
                count = weight.round() as u64;
            }
            sketch.add_with_count(*value, count);
        }
        // The encoded sketch also records the statsd types with which the samples were sent.
        self.types.mark(&sketch.to_java_bytes())
    }
}

/// Merges two sorted lists of runs.
fn merged(a: &[(f64, u64)], b: &[(f64, u64)]) -> Box<[(f64, u64)]> {
    let mut runs = Vec::with_capacity(a.len().max(b.len()));
    let mut a = a.iter().copied().peekable();
    let mut b = b.iter().copied().peekable();
    loop {
        let next = match (a.peek(), b.peek()) {
            (Some(&(x, count_a)), Some(&(y, count_b))) if x == y => {
                a.next();
                b.next();
                Some((x, count_a + count_b))
            }
            (Some((x, _)), Some((y, _))) => {
                if x < y {
                    a.next()
                } else {
                    b.next()
                }
            }
            (Some(_), None) => a.next(),
            (None, _) => b.next(),
        };
        match next {
            Some(run) => runs.push(run),
            None => return runs.into(),
        }
    }
}

#[cfg(test)]
mod tests;
