//! Applies a function over a range to the window of each step. Series of floats are shared among the cores.
use super::Limits;
use super::series::{ABSENT, Emit};
use crate::functions::range::{RangeFunction, RangeSamples, Reset, find_resets};
use crate::labels::Labels;
use crate::timing::Timing;
use crate::tree::Range;
use metlog_engine::Error;
use std::panic::resume_unwind;
use std::sync::LazyLock;

/// How many samples and results are gathered before they are computed. So many take at most 2 MiB.
const PENDING_VALUES_MAX: usize = 128 << 10;
/// Fewer steps are computed sooner than a thread starts.
const THREAD_STEPS_MIN: usize = 8 << 10;
const THREADS_MAX: usize = 8;

static THREADS: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX));

/// The number of times up to `limit`, given that there are at least `known`. Steps are usually a few samples apart.
pub(super) fn count_until(times: &[i64], known: usize, limit: i64) -> usize {
    const NEAR: usize = 8;
    let rest = &times[known..];
    match rest.get(NEAR) {
        Some(time) if *time <= limit => known + rest.partition_point(|time| *time <= limit),
        _ => known + rest.iter().take_while(|time| **time <= limit).count(),
    }
}

/// The steps of a function over a range.
pub(super) struct Steps<'s> {
    pub(super) function: &'s RangeFunction,
    pub(super) range: &'s Range,
    pub(super) arguments: Option<&'s [f64]>,
    pub(super) timing: Timing,
    /// How many are computed; the others have the result of the first.
    pub(super) computed: usize,
}

impl Steps<'_> {
    /// Visits each step that has samples, with the place of its first, and all of them.
    pub(super) fn each(
        &self,
        limits: &Limits,
        times: &[i64],
        values: &[f64],
        starts: &[i64],
        resets: &[Reset],
        mut visit: impl FnMut(usize, usize, &RangeSamples<'_>),
    ) -> Result<(), Error> {
        let mut first = 0;
        let mut after = 0;
        for step in 0..self.computed {
            let now = self.timing.at(step);
            let end = self.range.shift.apply(now);
            let start = end - self.range.length;
            first = count_until(times, first, start);
            after = count_until(times, after, end);
            limits.work(after - first)?;
            if first < after {
                let times = &times[first..after];
                let values = &values[first..after];
                let starts = starts.get(first..after).unwrap_or_default();
                let argument = self.arguments.map_or(0.0, |arguments| arguments[step]);
                visit(step, first, &RangeSamples { times, values, starts, resets, start, end, now, argument });
            }
        }
        Ok(())
    }

    /// Fills `out`, which has a place for each step, with the results for a series of floats.
    fn of_floats(&self, limits: &Limits, times: &[i64], values: &[f64], out: &mut [f64]) -> Result<(), Error> {
        let resets = if self.function.needs_resets { Vec::from_iter(find_resets(times, values)) } else { Vec::new() };
        self.each(limits, times, values, &[], &resets, |step, _, samples| {
            out[step] = (self.function.apply)(samples).unwrap_or(ABSENT);
        })?;
        let constant = out[0];
        out[self.computed..].fill(constant);
        Ok(())
    }
}

/// Series of floats that wait until they are enough work for several threads.
#[derive(Default)]
pub(super) struct Pending {
    labels: Vec<Labels>,
    /// Where each series is in `times` and `values`.
    places: Vec<std::ops::Range<usize>>,
    times: Vec<i64>,
    values: Vec<f64>,
    results: Vec<f64>,
}

impl Pending {
    pub(super) fn push(&mut self, labels: Labels, times: &[i64], values: &[f64]) {
        self.labels.push(labels);
        self.places.push(self.times.len()..self.times.len() + times.len());
        self.times.extend_from_slice(times);
        self.values.extend_from_slice(values);
    }

    pub(super) fn is_full(&self, steps: &Steps<'_>) -> bool {
        self.times.len() + self.labels.len() * steps.timing.count() >= PENDING_VALUES_MAX
    }

    /// Computes its series and emits them in the order in which they came, since sums of floats depend on that.
    pub(super) fn flush(&mut self, steps: &Steps<'_>, limits: &Limits, emit: Emit<'_>) -> Result<(), Error> {
        let count = steps.timing.count();
        let Pending { labels, places, times, values, results } = self;
        results.clear();
        results.resize(labels.len() * count, ABSENT);
        let compute = |limits: &Limits, places: &[std::ops::Range<usize>], results: &mut [f64]| {
            let mut series = places.iter().zip(results.chunks_mut(count));
            series.try_for_each(|(at, out)| steps.of_floats(limits, &times[at.clone()], &values[at.clone()], out))
        };
        let threads = (labels.len() * steps.computed / THREAD_STEPS_MIN).clamp(1, *THREADS);
        let share = labels.len().div_ceil(threads).max(1);
        std::thread::scope(|scope| {
            let mut shares = places.chunks(share).zip(results.chunks_mut(share * count));
            let own = shares.next();
            let others = Vec::from_iter(shares.map(|(places, results)| {
                let limits = limits.for_thread();
                scope.spawn(move || compute(&limits, places, results))
            }));
            own.map_or(Ok(()), |(places, results)| compute(limits, places, results))?;
            others.into_iter().try_for_each(|other| other.join().unwrap_or_else(|panic| resume_unwind(panic)))
        })?;
        places.clear();
        times.clear();
        values.clear();
        labels.drain(..).zip(results.chunks_mut(count)).try_for_each(|(labels, out)| emit(labels, out))
    }
}
