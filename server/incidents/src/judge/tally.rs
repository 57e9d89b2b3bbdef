//! Counts samples and bad samples, and measures how surprising a count is. A *sample* is one stored request, call or
//! message, and [`Bad`] says what makes it bad.
//!
//! For example, if 0.1 % of the requests are expected to be bad:
//!
//! | bad samples | [`surprise`] | the chance of so many is at most |
//! |---|---|---|
//! | 1 of 200 | 0.8 | 1 in 2 |
//! | 3 of 200 | 5.3 | 1 in 200 |
//! | 10 of 200 | 29.6 | 1 in 10^12 |
use super::figures::{Figures, Micros, Minutes};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// A share of bad samples, or a duration, is unusual once it has grown by this factor. Ordinary changes of load move
/// both by less.
pub(super) const FACTOR: f64 = 2.0;
/// The fewest bad samples that count as a fault. Two may be just one client's request and its retry.
pub(crate) const BAD_MIN: f64 = 3.0;
/// The fewest samples from which to tell what is usual. Fewer have no 95th percentile, and give too uncertain a rate.
pub(super) const SAMPLES_MIN: f64 = 20.0;
/// The [`surprise`] from which two shares count as different. Chance reaches this value less than once in a thousand
/// times.
pub(super) const DIFFERS: f64 = 7.0;
/// A *clump* is a burst of bad requests that lasts at most a minute. It can cross the boundary between two minutes, so
/// it shows in at most this many tallies by minute.
pub(super) const CLUMP_MINUTES: usize = 2;
/// The most [`periods`] into which a few hours of history are cut. Callers use the median period to tell what is usual.
/// A fault of some minutes spoils only a few periods, and so hardly moves the median.
const PERIODS: usize = 12;

/// What makes a request bad.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Bad {
    Failed,
    /// The request took longer than this many milliseconds.
    SlowerThan(f64),
}

impl Bad {
    pub(crate) fn count(self, figures: &Figures) -> f64 {
        match self {
            Bad::Failed => figures.errors,
            Bad::SlowerThan(ms) => figures.slower_than(ms),
        }
    }
}

/// The samples of some minutes, and how many of them were bad.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Tally {
    /// The time of the first sample.
    pub(super) first: Micros,
    /// The time of the last sample.
    pub(super) last: Micros,
    pub(super) all: f64,
    pub(super) bad: f64,
    /// The total by which the slow samples exceeded their limits, in multiples of the limits. A sample of 300 ms with a
    /// limit of 100 ms adds 2.
    pub(super) excess: f64,
    /// The duration of the longest sample.
    pub(super) longest: Micros,
}

impl Tally {
    /// Tallies several operations, each with its own criterion.
    ///
    /// A service may store only some of its requests. The share of bad requests is then estimated for all requests, but
    /// the counts are scaled down to the stored samples, since only these are evidence. For example, 10 stored samples
    /// that stand for 100 requests count as 10.
    pub(super) fn new(operations: &[(&Figures, Bad)]) -> Tally {
        let mut weighted = Tally { first: Micros::MAX, last: Micros::MIN, ..Tally::default() };
        let mut samples = 0.0;
        let mut bad_samples = 0.0;
        for &(figures, criterion) in operations {
            weighted.first = weighted.first.min(figures.first);
            weighted.last = weighted.last.max(figures.last);
            weighted.all += figures.count;
            samples += figures.stored;
            let limit = if let Bad::SlowerThan(ms) = criterion { ms } else { f64::INFINITY };
            for bin in &figures.bins {
                weighted.longest = weighted.longest.max((bin.ms * 1e3) as Micros);
                if bin.ms > limit {
                    weighted.bad += bin.count;
                    weighted.excess += bin.count * (bin.ms / limit - 1.0);
                    bad_samples += bin.count * figures.stored / figures.count;
                }
            }
            if criterion == Bad::Failed {
                weighted.bad += figures.errors;
                bad_samples += figures.stored_errors;
            }
        }
        // A bad sample may stand for more requests than the others do, but must still count as at most one sample.
        let scale = if weighted.all > 0.0 { samples / weighted.all } else { 0.0 };
        let scale = if weighted.bad * scale > bad_samples { bad_samples / weighted.bad } else { scale };
        Tally { all: weighted.all * scale, bad: weighted.bad * scale, excess: weighted.excess * scale, ..weighted }
    }

    /// Adds two tallies. `later` must follow this tally in time.
    pub(super) fn and(self, later: Tally) -> Tally {
        Tally {
            first: self.first,
            last: later.last,
            all: self.all + later.all,
            bad: self.bad + later.bad,
            excess: self.excess + later.excess,
            longest: self.longest.max(later.longest),
        }
    }

    pub(super) fn sum(tallies: &[Tally]) -> Tally {
        tallies.iter().copied().reduce(Tally::and).unwrap_or_default()
    }

    pub(super) fn share(self) -> f64 {
        if self.all > 0.0 { self.bad / self.all } else { 0.0 }
    }

    /// Returns the share to expect of further requests. The result stays away from 0 and 1, which a few samples cannot
    /// prove: 0 bad samples of 9 give 5 %.
    pub(super) fn expected_share(self) -> f64 {
        (self.bad + 0.5) / (self.all + 1.0)
    }
}

/// Returns a tally for each minute that has requests, starting at `from`.
pub(super) fn by_minute(operations: &[(&Minutes, Bad)], from: Micros) -> Vec<Tally> {
    if let [(minutes, bad)] = operations {
        return minutes.range(from..).map(|(_, figures)| Tally::new(&[(figures, *bad)])).collect();
    }
    let mut minutes: BTreeMap<Micros, Vec<(&Figures, Bad)>> = BTreeMap::new();
    for (own, bad) in operations {
        for (at, figures) in own.range(from..) {
            minutes.entry(*at).or_default().push((figures, *bad));
        }
    }
    minutes.values().map(|operations| Tally::new(operations)).collect()
}

/// Measures how unlikely a tally is if each sample is independently bad with the probability `expected`. By the
/// Chernoff bound, the chance of a share so far from `expected` is at most `exp(-surprise)`.
pub(super) fn surprise(tally: Tally, expected: f64) -> f64 {
    let term = |share: f64, expected: f64| if share > 0.0 { share * (share / expected).ln() } else { 0.0 };
    tally.all * (term(tally.share(), expected) + term(1.0 - tally.share(), 1.0 - expected))
}

/// Returns how many bad samples usually come together, or 1 if they come one by one. Callers divide a [`surprise`] by
/// this size, since the samples of a clump are not independent.
///
/// The size is that of the median clump. The variance between minutes could measure clumping too, but one brief outage
/// would inflate it for hours.
pub(super) fn clump_size(minutes: &[Tally], usual: f64) -> f64 {
    let mut clumps = Vec::new();
    for around in minutes.windows(2 * CLUMP_MINUTES + 1) {
        let middle = around[CLUMP_MINUTES];
        let is_alone = || FACTOR * (around[0].bad + around[2 * CLUMP_MINUTES].bad) < middle.bad;
        let is_peak = || around[CLUMP_MINUTES - 1].bad < middle.bad && around[CLUMP_MINUTES + 1].bad <= middle.bad;
        if middle.bad >= BAD_MIN && middle.share() > usual && is_alone() && is_peak() {
            clumps.extend((surprise(middle, usual) >= DIFFERS).then_some(middle.bad));
        }
    }
    clumps.sort_by(f64::total_cmp);
    if clumps.len() as f64 >= BAD_MIN { clumps[clumps.len() / 2] } else { 1.0 }
}

/// Returns the usual size of a clump, capped at the largest clump that `minutes` can contain. Without the cap, a few
/// brief outages would make the usual clump very large. Dividing the surprise by that size would then hide a milder but
/// lasting fault.
pub(super) fn clump_size_in(minutes: &[Tally], usual_size: f64) -> f64 {
    let worst = minutes.iter().map(|minute| minute.bad).fold(1.0, f64::max);
    usual_size.min(CLUMP_MINUTES as f64 * worst)
}

/// Returns the median by `key`. With an even number of values, returns the lower of the two in the middle.
pub(super) fn median<T: Copy>(mut values: Vec<T>, key: impl Fn(&T) -> f64) -> Option<T> {
    values.sort_by(|one, two| key(one).total_cmp(&key(two)));
    values.get(values.len().checked_sub(1)? / 2).copied()
}

/// Groups consecutive minutes into periods that have enough samples. `counts` has the number of samples in each minute.
/// The last minutes are left out if they do not fill a period.
pub(super) fn periods(counts: impl ExactSizeIterator<Item = f64>) -> Vec<Range<usize>> {
    let length = counts.len().div_ceil(PERIODS);
    let mut periods = Vec::new();
    let mut start = 0;
    let mut samples = 0.0;
    for (at, count) in counts.enumerate() {
        samples += count;
        if at + 1 - start >= length && samples >= SAMPLES_MIN {
            periods.push(start..at + 1);
            start = at + 1;
            samples = 0.0;
        }
    }
    periods
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_counts_once_whatever_it_weighs() {
        let sampled = Figures { count: 4_000.0, errors: 100.0, stored: 40.0, stored_errors: 1.0, ..Figures::default() };
        let tally = Tally::new(&[(&sampled, Bad::Failed)]);
        assert_eq!([tally.all, tally.bad], [40.0, 1.0]);

        let among_unsampled = Figures { count: 200.0, stored: 101.0, ..sampled };
        let tally = Tally::new(&[(&among_unsampled, Bad::Failed)]);
        assert_eq!([tally.share(), tally.bad], [0.5, 1.0]);
    }

    #[test]
    fn only_repeated_brief_bursts_are_clumps() {
        let size = |bad: fn(usize) -> bool| {
            let minute = |at| Tally { all: 600.0, bad: if bad(at) { 12.0 } else { 0.0 }, ..Tally::default() };
            clump_size(&Vec::from_iter((0..60).map(minute)), 0.001)
        };
        assert_eq!(size(|at| at % 15 == 7), 12.0);
        assert_eq!(size(|at| at == 7), 1.0);
        assert_eq!(size(|at| at % 15 > 7), 1.0);
    }
}
