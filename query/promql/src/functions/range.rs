//! The functions over a series' samples in a time window, such as `rate` and `max_over_time`.
//!
//! A counter's samples come in two forms. *Totals* are what Prometheus scrapes, and the change between them is
//! extrapolated to the ends of the window. *Increments*, as from statsd, are simply added up:
//!
//! | form | samples at 10, 20 and 30 s | `increase` from 0 to 30 s |
//! |---|---|---|
//! | totals | 100, 102, 104 | 4 in 20 s, extrapolated to 6 |
//! | increments | 1, 2, 2 | 5 |
use super::native::Native;
use super::statistics::{self, Accumulator, Max, Mean, Min, Sum, Variance};
use crate::timing::{Millis, seconds};

/// A counter reset: the time of the first sample after the reset, and the last value before the reset.
pub(crate) type Reset = (Millis, f64);

/// The samples of one series in the window of one step. There is at least one sample.
pub(crate) struct RangeSamples<'a> {
    pub(crate) times: &'a [Millis],
    pub(crate) values: &'a [f64],
    /// For increments, the time at which each value began to accumulate. Empty for all other samples.
    pub(crate) starts: &'a [Millis],
    /// The resets of the whole series, not just of this window. Empty unless [`RangeFunction::needs_resets`] is set.
    pub(crate) resets: &'a [Reset],
    /// The start of the window, exclusive.
    pub(crate) start: Millis,
    /// The end of the window, inclusive.
    pub(crate) end: Millis,
    /// The time of the step, which `offset` and `@` do not change.
    pub(crate) now: Millis,
    /// The function's scalar argument at this step, or 0 if the function has none.
    pub(crate) argument: f64,
}

impl RangeSamples<'_> {
    fn seconds(&self) -> f64 {
        seconds(self.end - self.start)
    }

    fn are_increments(&self) -> bool {
        !self.starts.is_empty()
    }

    /// Returns the seconds over which the window's increments accumulated, as the divisor for a rate.
    ///
    /// The period is usually not the window. It starts earlier if the first increment began to accumulate before the
    /// window. It ends at the last sample if the next increment is probably still accumulating or in transit, because
    /// counting that time as idle would lower the rate.
    ///
    /// The next increment counts as on its way until twice the last increment's duration has passed. For example, if
    /// the last increment covers 50 to 60 s, the period ends at 60 s for any window that ends before 80 s.
    fn seconds_of_increments(&self) -> f64 {
        let last = self.times[self.times.len() - 1];
        let since = self.starts[self.starts.len() - 1];
        let end = if self.end - last < 2 * (last - since) { last } else { self.end };
        seconds(end - self.start.min(self.starts[0]))
    }

    /// Returns the seconds between the last two samples, and whether the last value is itself the increase in that
    /// time. That is true of an increment, and also of a total just after a reset, because the counter restarted at 0.
    fn last_interval(&self) -> Option<(f64, bool)> {
        let &[.., before, last] = self.times else { return None };
        let is_reset = resets(self).last().is_some_and(|(time, _)| *time == last);
        Some((seconds(last - before), is_reset || self.are_increments()))
    }
}

/// Computes a function's result for one window, or `None` if the window has too few samples.
pub(crate) type Apply = fn(&RangeSamples<'_>) -> Option<f64>;

/// How a function treats native histograms. The values of the [`RangeSamples`] are then the histograms' counts.
#[derive(Clone, Copy)]
pub(crate) enum OfHistograms {
    /// The function ignores histograms, and the result gets a warning.
    Nothing,
    /// The function is applied to the counts, and returns a float.
    AsOfCounts,
    Histogram(fn(&RangeSamples<'_>, &[Native]) -> Option<Native>),
}

pub(crate) struct RangeFunction {
    pub(crate) name: &'static str,
    pub(crate) apply: Apply,
    pub(crate) of_histograms: OfHistograms,
    /// The position of the scalar argument, if there is one. A function without such an argument must not depend on
    /// [`RangeSamples::now`], because when `@` fixes the window, the function is evaluated once and its result is
    /// copied to all steps.
    pub(crate) scalar_at: Option<usize>,
    pub(crate) keeps_name: bool,
    pub(crate) needs_resets: bool,
}

const fn plain(name: &'static str, apply: Apply) -> RangeFunction {
    let of_histograms = OfHistograms::Nothing;
    RangeFunction { name, apply, of_histograms, scalar_at: None, keeps_name: false, needs_resets: false }
}

impl RangeFunction {
    const fn of_counter(self) -> RangeFunction {
        RangeFunction { needs_resets: true, ..self }
    }

    const fn keeping_name(self) -> RangeFunction {
        RangeFunction { keeps_name: true, ..self }
    }

    const fn or_counts(self) -> RangeFunction {
        RangeFunction { of_histograms: OfHistograms::AsOfCounts, ..self }
    }

    const fn or_histograms(self, apply: fn(&RangeSamples<'_>, &[Native]) -> Option<Native>) -> RangeFunction {
        RangeFunction { of_histograms: OfHistograms::Histogram(apply), ..self }
    }
}

/// The presence test behind `absent_over_time`. The metric name is kept, so that series that differ only in their names
/// stay distinct.
pub(crate) static PRESENCE: RangeFunction = plain("absent_over_time", |_| Some(1.0)).keeping_name().or_counts();

pub(crate) const QUANTILE: &str = "quantile_over_time";

static FUNCTIONS: [RangeFunction; 22] = [
    plain("rate", |samples| change(samples, Change::Rate))
        .of_counter()
        .or_histograms(|samples, all| change_of_histograms(samples, all, Change::Rate)),
    plain("increase", |samples| change(samples, Change::Increase))
        .of_counter()
        .or_histograms(|samples, all| change_of_histograms(samples, all, Change::Increase)),
    RangeFunction { scalar_at: Some(1), ..plain("rate_within", |samples| within(samples, Change::Rate)) }.of_counter(),
    RangeFunction { scalar_at: Some(1), ..plain("increase_within", |samples| within(samples, Change::Increase)) }
        .of_counter(),
    plain("delta", |samples| change(samples, Change::Delta))
        .or_histograms(|samples, all| change_of_histograms(samples, all, Change::Delta)),
    plain("resets", |samples| Some(resets(samples).len() as f64)).of_counter().or_counts(),
    plain("irate", instant_rate).of_counter().or_histograms(instant_rate_of_histograms),
    plain("idelta", |samples| samples.values.last_chunk::<2>().map(|[before, last]| last - before))
        .or_histograms(|_, all| all.last_chunk::<2>().map(|[before, last]| difference(last, before))),
    plain("changes", changes).or_counts(),
    plain("deriv", |samples| regression(samples, samples.times[0]).map(|(slope, _)| slope)),
    RangeFunction { scalar_at: Some(1), ..plain("predict_linear", predict) },
    plain("avg_over_time", |samples| Some(Mean::of(samples.values)))
        .or_histograms(|_, all| Some(sum_of_histograms(all).times(1.0 / all.len() as f64))),
    plain("min_over_time", |samples| Some(Min::of(samples.values))),
    plain("max_over_time", |samples| Some(Max::of(samples.values))),
    plain("sum_over_time", |samples| Some(Sum::of(samples.values)))
        .or_histograms(|_, all| Some(sum_of_histograms(all))),
    plain("count_over_time", |samples| Some(samples.values.len() as f64)).or_counts(),
    plain("stddev_over_time", |samples| Some(Variance::of(samples.values).sqrt())),
    plain("stdvar_over_time", |samples| Some(Variance::of(samples.values))),
    plain("present_over_time", |_| Some(1.0)).or_counts(),
    RangeFunction { scalar_at: Some(0), ..plain(QUANTILE, quantile) },
    plain("first_over_time", |samples| samples.values.first().copied())
        .keeping_name()
        .or_histograms(|_, all| all.first().cloned()),
    plain("last_over_time", |samples| samples.values.last().copied())
        .keeping_name()
        .or_histograms(|_, all| all.last().cloned()),
];

pub(crate) fn find(name: &str) -> Option<&'static RangeFunction> {
    FUNCTIONS.iter().find(|function| function.name == name)
}

/// Finds the resets of a whole series. Doing this once makes the cost of a rate independent of the window's length.
pub(crate) fn find_resets(times: &[i64], values: &[f64]) -> impl Iterator<Item = Reset> {
    let pairs = values.windows(2).zip(times.iter().skip(1));
    pairs.filter(|(pair, _)| pair[1] < pair[0]).map(|(pair, time)| (*time, pair[0]))
}

/// Returns the resets that happened between the window's first and last sample.
fn resets<'a>(samples: &RangeSamples<'a>) -> &'a [Reset] {
    let until = |limit: i64| samples.resets.partition_point(|(time, _)| *time <= limit);
    &samples.resets[until(samples.times[0])..until(samples.end)]
}

/// Which kind of change between the first and the last sample a function returns.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    /// A counter's increase per second.
    Rate,
    Increase,
    /// A gauge's change, which may be negative.
    Delta,
}

/// Returns the factor that extrapolates a change to the ends of the window, and for a rate also divides by the seconds.
/// Increments are not extrapolated.
fn factor(samples: &RangeSamples<'_>, change: f64, of: Change) -> Option<f64> {
    if samples.are_increments() {
        return Some(if of == Change::Rate { 1.0 / samples.seconds_of_increments() } else { 1.0 });
    }
    let &[first_time, .., last_time] = samples.times else { return None };
    let first = samples.values[0];
    let covered = seconds(last_time - first_time);
    let interval = covered / (samples.times.len() - 1) as f64;
    // `gap` is the time between an end of the window and the nearest sample. Extrapolate across all of it if it is at
    // most about one sample interval. A longer gap means that the series began or ended inside the window, which is
    // assumed to have happened half an interval from the nearest sample.
    let reach = |gap: i64| if seconds(gap) < interval * 1.1 { seconds(gap) } else { interval / 2.0 };
    let mut before = reach(first_time - samples.start);
    if of != Change::Delta && change > 0.0 && first >= 0.0 {
        // A counter is never negative, so extrapolate back only as far as zero.
        before = before.min(covered * (first / change));
    }
    let per = if of == Change::Rate { samples.seconds() } else { 1.0 };
    Some((covered + before + reach(samples.end - last_time)) / covered / per)
}

/// Computes `rate`, `increase` or `delta`. A reset restarts a counter at 0, so the last value before each reset is
/// added to the difference between the last and the first total.
fn change(samples: &RangeSamples<'_>, of: Change) -> Option<f64> {
    if samples.are_increments() {
        return Some(Sum::of(samples.values) / if of == Change::Rate { samples.seconds_of_increments() } else { 1.0 });
    }
    let &[first, .., last] = samples.values else { return None };
    let change = resets(samples).iter().fold(last - first, |change, (_, lost)| change + lost);
    Some(change * factor(samples, change, of)?)
}

/// Computes `increase_within` or `rate_within`: a counter's increase or rate in the *bucket*. The bucket is the last
/// `argument` seconds of the window, such as the time of one bar in a chart.
///
/// The increase is counted from the last sample before the bucket, so the increases of adjacent buckets add up exactly.
/// `increase` instead misses whatever happens between the last sample of one bucket and the first of the next.
fn within(samples: &RangeSamples<'_>, of: Change) -> Option<f64> {
    let length = Some((samples.argument * 1e3).round() as i64).filter(|length| *length > 0)?;
    let start = samples.end.saturating_sub(length).max(samples.start);
    let earlier = samples.times.partition_point(|time| *time <= start);
    let from = |first: usize| {
        let starts = samples.starts.get(first..).unwrap_or_default();
        RangeSamples { times: &samples.times[first..], values: &samples.values[first..], starts, start, ..*samples }
    };
    let last_time = *samples.times.last()?;
    // The series is taken to go on if its next sample is not overdue, allowing half an interval for a late scrape.
    let goes_on =
        samples.last_interval().is_some_and(|(interval, _)| seconds(samples.end - last_time) < 1.5 * interval);
    if last_time <= start {
        // The bucket has no sample. If the series goes on, use the rate between the last two samples. The increase is
        // 0, because the bucket with the next sample will count all the growth.
        return if of == Change::Rate { instant_rate(samples) } else { Some(0.0) }.filter(|_| goes_on);
    }
    if samples.are_increments() {
        return change(&from(earlier), of);
    }
    let read = from(earlier.saturating_sub(1));
    let growth = resets(&read).iter().fold(read.values.last()? - read.values[0], |growth, (_, lost)| growth + lost);
    // If the series begins or ends within the bucket, count the rest of the bucket as idle time. When one process
    // replaces another, their two rates then add up to the true rate, instead of to twice as much.
    let end = if goes_on { last_time } else { samples.end };
    Some(if of == Change::Rate { growth / seconds(end - read.times[0].min(start)) } else { growth })
}

fn change_of_histograms(samples: &RangeSamples<'_>, all: &[Native], of: Change) -> Option<Native> {
    let change = if samples.are_increments() { sum_of_histograms(all) } else { growth_of_histograms(samples, all) };
    let factor = factor(samples, change.count, of)?;
    Some(change.times(factor))
}

/// Returns the increase of a histogram over the window: the last total before each reset, plus the final total, minus
/// the first total.
fn growth_of_histograms(samples: &RangeSamples<'_>, all: &[Native]) -> Native {
    let resets = resets(samples).iter().map(|(time, _)| samples.times.partition_point(|other| other < time));
    let mut lasts = resets.chain([all.len()]).map(|after| after - 1);
    // If a reset directly follows the first sample, that sample would be both added and subtracted. Skip it instead: a
    // sum of histograms has the coarsest resolution of its terms, so the sample could only cost precision.
    let first_run = lasts.next().filter(|last| *last > 0);
    let mut growth = first_run.map(|last| difference(&all[last], &all[0])).unwrap_or_default();
    lasts.for_each(|last| growth.add(&all[last], 1.0));
    growth
}

fn sum_of_histograms(all: &[Native]) -> Native {
    let mut sum = Native::default();
    all.iter().for_each(|histogram| sum.add(histogram, 1.0));
    sum
}

fn difference(later: &Native, earlier: &Native) -> Native {
    let mut difference = later.clone();
    difference.add(earlier, -1.0);
    difference
}

fn instant_rate(samples: &RangeSamples<'_>) -> Option<f64> {
    let (seconds, is_whole) = samples.last_interval()?;
    let [before, last] = samples.values.last_chunk::<2>()?;
    Some(if is_whole { *last } else { last - before } / seconds)
}

fn instant_rate_of_histograms(samples: &RangeSamples<'_>, all: &[Native]) -> Option<Native> {
    let (seconds, is_whole) = samples.last_interval()?;
    let [before, last] = all.last_chunk::<2>()?;
    Some(if is_whole { last.clone() } else { difference(last, before) }.times(1.0 / seconds))
}

fn changes(samples: &RangeSamples<'_>) -> Option<f64> {
    let differs = |pair: &&[f64]| pair[0] != pair[1] && !(pair[0].is_nan() && pair[1].is_nan());
    Some(samples.values.windows(2).filter(differs).count() as f64)
}

fn predict(samples: &RangeSamples<'_>) -> Option<f64> {
    regression(samples, samples.now).map(|(slope, now)| slope * samples.argument + now)
}

fn quantile(samples: &RangeSamples<'_>) -> Option<f64> {
    Some(statistics::quantile(samples.argument, &mut samples.values.to_vec()))
}

/// Fits a least-squares line, and returns the slope per second and the value at the time `origin`.
fn regression(samples: &RangeSamples<'_>, origin: i64) -> Option<(f64, f64)> {
    let &[first, _, ..] = samples.values else { return None };
    if first.is_finite() && samples.values.iter().all(|value| *value == first) {
        return Some((0.0, first));
    }
    let mut sums: [Sum; 4] = Default::default();
    for (time, y) in samples.times.iter().zip(samples.values) {
        let x = seconds(time - origin);
        sums.iter_mut().zip([x, *y, x * y, x * x]).for_each(|(sum, term)| sum.add(term));
    }
    let [x, y, xy, xx] = sums.map(|sum| sum.total());
    let count = samples.values.len() as f64;
    let slope = (xy - x * y / count) / (xx - x * x / count);
    Some((slope, y / count - slope * x / count))
}
