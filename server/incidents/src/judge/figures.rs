//! Counts and durations by minute, in a form that can be added up over any minutes.
use metlog_model::sent::sketch;
use metlog_model::time::minute_of;
use std::collections::BTreeMap;

/// A time in µs since 1970 UTC, or a length of time.
pub type Micros = i64;

/// Returns `part` as a percentage of `count`, or `None` if nothing was counted.
pub fn percent_of(part: f64, count: f64) -> Option<f64> {
    (count > 0.0).then(|| 100.0 * part / count)
}

/// Requests or calls that took about equally long.
#[derive(Debug, Clone, Copy)]
pub struct Bin {
    /// The mean duration, in milliseconds.
    pub ms: f64,
    /// The number of requests or calls in the bin.
    pub count: f64,
    /// How many of `count` failed.
    pub failed: f64,
}

/// The counts, times and durations of a set of requests, calls or messages.
#[derive(Debug, Clone, Default)]
pub struct Figures {
    /// The estimated total. Like `errors` and the bins, this makes up for sampling: a row that was sampled with a
    /// probability of 0.1 counts as 10.
    pub count: f64,
    /// The estimated number of failures.
    pub errors: f64,
    /// The number of stored rows from which `count` was estimated.
    pub stored: f64,
    /// The number of stored rows from which `errors` was estimated.
    pub stored_errors: f64,
    /// The time of the first row.
    pub first: Micros,
    /// The time of the last row.
    pub last: Micros,
    /// The distribution of the durations, in no particular order. Rows without a duration are in no bin.
    pub bins: Vec<Bin>,
}

/// Figures by the start of their minute. Minutes without rows are left out.
pub type Minutes = BTreeMap<Micros, Figures>;

impl Figures {
    /// Returns the figures of a single row.
    pub(crate) fn from_row(at: Micros, ms: f64, has_failed: bool) -> Figures {
        let errors = f64::from(u8::from(has_failed));
        let bins = vec![Bin { ms, count: 1.0, failed: errors }];
        Figures { count: 1.0, errors, stored: 1.0, stored_errors: errors, first: at, last: at, bins }
    }

    /// Adds up several sets of figures.
    pub fn sum<'f>(all: impl IntoIterator<Item = &'f Figures>) -> Figures {
        let mut sum = Figures::default();
        all.into_iter().for_each(|figures| sum.add(figures));
        sum
    }

    /// Adds the figures of further rows.
    pub fn add(&mut self, other: &Figures) {
        let is_empty = self.stored == 0.0;
        self.first = if is_empty { other.first } else { self.first.min(other.first) };
        self.last = if is_empty { other.last } else { self.last.max(other.last) };
        self.count += other.count;
        self.errors += other.errors;
        self.stored += other.stored;
        self.stored_errors += other.stored_errors;
        self.bins.extend(&other.bins);
    }

    /// Returns the figures with every count multiplied by `factor`.
    pub(crate) fn scaled(&self, factor: f64) -> Figures {
        let bins =
            self.bins.iter().map(|bin| Bin { ms: bin.ms, count: factor * bin.count, failed: factor * bin.failed });
        let [count, errors, stored, stored_errors] =
            [self.count, self.errors, self.stored, self.stored_errors].map(|count| factor * count);
        Figures { count, errors, stored, stored_errors, first: self.first, last: self.last, bins: bins.collect() }
    }

    /// Returns the percentage that failed, or `None` if nothing was counted.
    pub fn error_percent(&self) -> Option<f64> {
        percent_of(self.errors, self.count)
    }

    /// Returns the number of requests that took longer than `ms`.
    pub(crate) fn slower_than(&self, ms: f64) -> f64 {
        let mut count = 0.0;
        for bin in &self.bins {
            if bin.ms > ms {
                count += bin.count;
            }
        }
        count
    }

    /// Returns the 95th percentile of the durations in ms, or `None` if no row has a duration.
    pub fn p95(&self) -> Option<f64> {
        quantiles(self.bins.clone(), [0.95]).map(|[ms]| ms)
    }

    /// Returns quantiles of the successful requests' durations, in ms. Failures would distort the result, since
    /// refusals are unusually quick and timeouts unusually slow.
    pub(crate) fn quantiles_of_successes<const N: usize>(&self, ranks: [f64; N]) -> Option<[f64; N]> {
        let bins = self.bins.iter().filter(|bin| bin.count > bin.failed);
        quantiles(bins.map(|bin| Bin { ms: bin.ms, count: bin.count - bin.failed, failed: 0.0 }).collect(), ranks)
    }

    /// Spreads the failures evenly over the bins, for data such as a histogram, which does not tell how long the failed
    /// requests took.
    pub(crate) fn spread_failures(&mut self) {
        for bin in &mut self.bins {
            bin.failed = bin.count * self.errors / self.count;
        }
    }
}

/// Returns the duration in ms at each of `ranks`, where the rank 0.5 is the median. Returns `None` if there are no
/// bins.
pub(crate) fn quantiles<const N: usize>(mut bins: Vec<Bin>, ranks: [f64; N]) -> Option<[f64; N]> {
    bins.sort_unstable_by(|one, two| one.ms.total_cmp(&two.ms));
    let longest = bins.last()?;
    let count: f64 = bins.iter().map(|bin| bin.count).sum();
    Some(ranks.map(|rank| {
        // The counts can be fractions, whose sums have rounding errors. The small offset keeps these errors from
        // deciding a rank that falls exactly between two bins.
        let mut left = sketch::rank(rank, count) - 1e-10 * count;
        let at_rank = bins.iter().find(|bin| {
            left -= bin.count;
            left <= 0.0
        });
        at_rank.unwrap_or(longest).ms
    }))
}

/// Adds up several sets of minutes.
pub fn merged<'m>(all: impl IntoIterator<Item = &'m Minutes>) -> Minutes {
    let mut minutes = Minutes::new();
    for (at, figures) in all.into_iter().flatten() {
        minutes.entry(*at).or_default().add(figures);
    }
    minutes
}

/// Returns the time of the last row in several sets of minutes.
pub(crate) fn last_row<'m>(all: impl IntoIterator<Item = &'m Minutes>) -> Option<Micros> {
    all.into_iter().filter_map(|minutes| Some(minutes.values().next_back()?.last)).max()
}

/// Sums the figures of the minutes that overlap `time`.
pub(crate) fn during(minutes: &Minutes, time: &std::ops::Range<Micros>) -> Figures {
    let overlapping = minutes.range(minute_of(time.start)..).take_while(|(at, _)| **at < time.end);
    Figures::sum(overlapping.map(|(_, figures)| figures))
}
