//! Turns stored samples into one value for each step.
//!
//! A selector such as `up` takes the latest sample at or before each step. A function such as `rate(up[5m])` is applied
//! to each step's *window*: the samples of the five minutes up to that step.
//!
//! Several processes may send a counter with the same labels, each with its own running total. Storage then returns the
//! series as several tracks, so that those totals are not mixed. Functions such as `rate` are applied to each track,
//! and the results are added.
use super::series::{ABSENT, Emit, is_present, present};
use super::{Evaluator, Limits};
use crate::functions::native::Native;
use crate::functions::range::{self, OfHistograms, RangeFunction, RangeSamples, Reset};
use crate::labels::{Comparison, Matcher, NAME};
use crate::storage::{Selection, SeriesSamples, Track, VisitSamples, is_stale};
use crate::timing::Timing;
use crate::tree::{Range, Samples, Scalar, Shift, Vector};
use metlog_engine::Error;

/// Returns the first and last millisecond that any step's window covers, for windows of this length. `shift` holds the
/// selector's `offset` and `@`.
fn span(timing: Timing, shift: Shift, length: i64) -> (i64, i64) {
    (shift.apply(timing.start) - length + 1, shift.apply(timing.last()))
}

/// Counts the sorted `times` up to and including `limit`. The caller knows that there are at least `known` such times.
/// Steps are usually a few samples apart, so the search is linear if the answer is near, and binary otherwise.
fn count_until(times: &[i64], known: usize, limit: i64) -> usize {
    const NEAR: usize = 8;
    let rest = &times[known..];
    match rest.get(NEAR) {
        Some(time) if *time <= limit => known + rest.partition_point(|time| *time <= limit),
        _ => known + rest.iter().take_while(|time| **time <= limit).count(),
    }
}

impl Evaluator<'_> {
    fn select(&self, selection: &Selection<'_>, visit: VisitSamples<'_>) -> Result<(), Error> {
        let mut is_empty = true;
        self.storage.select(selection, &mut |labels, found| {
            is_empty = false;
            self.limits.count_series()?;
            self.limits.work(match found {
                SeriesSamples::Floats(times, _) => times.len(),
                SeriesSamples::Counter(tracks) => tracks.iter().map(|track| track.times.len()).sum(),
                SeriesSamples::Histograms(tracks) => {
                    tracks.iter().flat_map(|it| &it.values).map(Native::heap_bytes).sum()
                }
            })?;
            visit(labels, found)
        })?;
        // Remember the metric of a selector that matched nothing, so that an alert rule can report a misspelt name.
        let name = selection.matchers.iter().find(|it| it.name == NAME && it.comparison == Comparison::Equal);
        if let Some(name) = name.filter(|_| is_empty) {
            self.notes.borrow_mut().unmatched.insert(name.value.clone(), (selection.start, selection.end));
        }
        Ok(())
    }

    /// Evaluates an instant selector. Each step gets `pick(time, value)` of its latest sample, unless that sample is
    /// `self.lookback` old or older.
    pub(super) fn latest(
        &self,
        matchers: &[Matcher],
        shift: Shift,
        timing: Timing,
        pick: impl Fn(i64, f64) -> f64,
        emit: Emit<'_>,
    ) -> Result<(), Error> {
        let (start, end) = span(timing, shift, self.lookback);
        let mut out = self.filled(timing, ABSENT)?;
        self.select(&Selection { matchers, start, end, function: None }, &mut |labels, found| {
            let mut count = 0;
            let mut latest = |times: &[i64], step: usize| {
                let now = shift.apply(timing.at(step));
                count = count_until(times, count, now);
                count.checked_sub(1).filter(|at| times[*at] > now - self.lookback)
            };
            for (step, out) in out.values.iter_mut().enumerate() {
                *out = match found {
                    SeriesSamples::Floats(times, values) => latest(times, step)
                        .filter(|at| !is_stale(values[*at]))
                        .map_or(ABSENT, |at| pick(times[at], values[at])),
                    SeriesSamples::Histograms([Track { times, values, .. }]) => latest(times, step)
                        .filter(|at| !is_stale(values[*at].sum))
                        .map_or(ABSENT, |at| pick(times[at], self.natives.put(values[at].clone()))),
                    SeriesSamples::Histograms(_) | SeriesSamples::Counter(_) => ABSENT,
                };
            }
            emit(labels, &mut out.values)
        })
    }

    /// Visits the samples that the steps' windows cover. Staleness markers are left out. `function` names the function
    /// that the samples are for.
    pub(super) fn samples(
        &self,
        range: &Range,
        function: Option<&'static str>,
        timing: Timing,
        visit: VisitSamples<'_>,
    ) -> Result<(), Error> {
        let (start, end) = span(timing, range.shift, range.length);
        match &range.samples {
            Samples::Stored(matchers) => {
                self.select(&Selection { matchers, start, end, function }, &mut |labels, found| {
                    let SeriesSamples::Floats(times, values) = found else { return visit(labels, found) };
                    let inside =
                        times.partition_point(|time| *time < start)..times.partition_point(|time| *time <= end);
                    let times = &times[inside.clone()];
                    let values = &values[inside];
                    if !values.iter().any(|value| is_stale(*value)) {
                        return visit(labels, SeriesSamples::Floats(times, values));
                    }
                    let (times, values): (Vec<_>, Vec<_>) =
                        present(values).map(|(at, value)| (times[at], value)).unzip();
                    visit(labels, SeriesSamples::Floats(&times, &values))
                })
            }
            // As in Prometheus, a subquery's times are multiples of its step, wherever the outer query starts.
            Samples::Subquery(inner, step) => match start + (-start).rem_euclid(*step) {
                start if start > end => Ok(()),
                start => self.as_samples(inner, Timing { start, end, step: *step }, visit),
            },
        }
    }

    /// Evaluates a vector, and visits each series as samples at the steps that have a value. If a series has both
    /// histograms and floats, only the histograms are visited.
    pub(super) fn as_samples(&self, vector: &Vector, timing: Timing, visit: VisitSamples<'_>) -> Result<(), Error> {
        let _memory = self.limits.reserve(timing.count().saturating_mul(2))?;
        let mut samples: (Vec<i64>, Vec<f64>) = Default::default();
        self.vector(vector, timing, &mut |labels, values| {
            samples.0.clear();
            samples.1.clear();
            samples.extend(present(values).map(|(step, value)| (timing.at(step), value)));
            match self.natives.are_among(values) {
                true => visit(labels, SeriesSamples::Histograms(&[self.natives.track(&samples.0, &samples.1)])),
                false => visit(labels, SeriesSamples::Floats(&samples.0, &samples.1)),
            }
        })
    }

    pub(super) fn over_ranges(
        &self,
        function: &RangeFunction,
        range: &Range,
        scalars: &[Scalar],
        timing: Timing,
        emit: Emit<'_>,
    ) -> Result<(), Error> {
        let arguments = self.scalars(scalars, timing)?.pop();
        if let Some(quantiles) = arguments.as_ref().filter(|_| function.name == range::QUANTILE) {
            self.check_quantiles(quantiles);
        }
        let source = |emit: Emit<'_>| self.apply_to_ranges(function, range, arguments.as_deref(), timing, emit);
        if function.keeps_name {
            source(emit)
        } else {
            self.without_names(range.may_mix_names(), timing, emit, &source)
        }
    }

    /// Applies a range function to each step's window, and emits one series of results for each input series.
    fn apply_to_ranges(
        &self,
        function: &RangeFunction,
        range: &Range,
        arguments: Option<&[f64]>,
        timing: Timing,
        emit: Emit<'_>,
    ) -> Result<(), Error> {
        // `@` pins the selector to a fixed time, so all steps have the same window. Unless a scalar argument can vary
        // from step to step, compute only the first step, and copy its result to the others.
        let is_constant = range.shift.at.is_some() && arguments.is_none();
        let computed = if is_constant { 1 } else { timing.count() };
        let steps = Steps { limits: self.limits, range, arguments, timing, computed };
        let mut out = self.filled(timing, ABSENT)?;
        let mut resets = Vec::new();
        self.samples(range, Some(function.name), timing, &mut |labels, found| {
            let out = &mut out.values;
            out.fill(ABSENT);
            match found {
                SeriesSamples::Floats(times, values) => {
                    resets.clear();
                    if function.needs_resets {
                        resets.extend(range::find_resets(times, values));
                    }
                    steps.each(times, values, &[], &resets, |step, _, samples| {
                        out[step] = (function.apply)(samples).unwrap_or(ABSENT);
                    })?;
                }
                SeriesSamples::Counter(tracks) => tracks.iter().try_for_each(|track| {
                    let resets = resets_of(function, track, &track.values);
                    steps.each(&track.times, &track.values, &track.starts, &resets, |step, _, samples| {
                        if let Some(growth) = (function.apply)(samples) {
                            out[step] = if is_present(out[step]) { out[step] + growth } else { growth };
                        }
                    })
                })?,
                SeriesSamples::Histograms(tracks) => {
                    tracks.iter().try_for_each(|track| self.add_histograms_over(function, &steps, track, out))?;
                }
            }
            let constant = out[0];
            out[computed..].fill_with(|| self.natives.copy(constant).map_or(constant, |it| self.natives.put(it)));
            emit(labels, out)
        })
    }

    /// Applies a function to one [`Track`] of histograms, and adds the results to `out`, which holds the results of the
    /// series' other tracks.
    fn add_histograms_over(
        &self,
        function: &RangeFunction,
        steps: &Steps<'_>,
        track: &Track<Native>,
        out: &mut [f64],
    ) -> Result<(), Error> {
        let counts: Vec<f64> = track.values.iter().map(|histogram| histogram.count).collect();
        let resets = resets_of(function, track, &counts);
        steps.each(&track.times, &counts, &track.starts, &resets, |step, first, samples| match function.of_histograms {
            OfHistograms::Nothing => self.leave_out_histograms(),
            OfHistograms::AsOfCounts => out[step] = (function.apply)(samples).unwrap_or(ABSENT),
            OfHistograms::Histogram(apply) => {
                if let Some(mut result) = apply(samples, &track.values[first..first + samples.times.len()]) {
                    result.add(&self.natives.take(out[step]).unwrap_or_default(), 1.0);
                    out[step] = self.natives.put(result);
                }
            }
        })
    }
}

/// Returns a track's resets, or nothing if the function does not need them. `totals` has each sample's value, or its
/// count if the sample is a histogram.
fn resets_of<T>(function: &RangeFunction, track: &Track<T>, totals: &[f64]) -> Vec<Reset> {
    track.resets.iter().filter(|_| function.needs_resets).map(|at| (track.times[*at], totals[at - 1])).collect()
}

/// Slides the window of a range function over the samples of a series.
struct Steps<'s> {
    limits: &'s Limits,
    range: &'s Range,
    arguments: Option<&'s [f64]>,
    timing: Timing,
    /// How many steps are computed. With `@`, all steps may share one window, and then only the first is computed.
    computed: usize,
}

impl Steps<'_> {
    /// Visits each step whose window has samples. If each sample is the increase over a period, rather than a running
    /// total, `starts` has the start of each period. `visit` gets the step, the index of the window's first sample, and
    /// the window.
    fn each(
        &self,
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
            self.limits.work(after - first)?;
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
}
