//! From samples to steps: the latest sample for a selector, and windows for the functions over ranges.
use super::Evaluator;
use super::series::{ABSENT, Sink, present};
use crate::functions::window::{self, Apply, Window, WindowFunction};
use crate::labels::{Labels, Matcher};
use crate::storage::{Selection, Visit, is_stale};
use crate::timing::Timing;
use crate::tree::{Range, Samples, Scalar, Shift, Vector};
use metlog_engine::Error;

/// The first and last millisecond that the steps' windows of this length cover.
fn span(timing: Timing, shift: Shift, length: i64) -> (i64, i64) {
    (shift.apply(timing.start) - length + 1, shift.apply(timing.last()))
}

/// The number of times up to `limit`, given that there are at least `known`. Steps are usually a few samples apart.
fn count_until(times: &[i64], known: usize, limit: i64) -> usize {
    const NEAR: usize = 8;
    let rest = &times[known..];
    match rest.get(NEAR) {
        Some(time) if *time <= limit => known + rest.partition_point(|time| *time <= limit),
        _ => known + rest.iter().take_while(|time| **time <= limit).count(),
    }
}

impl Evaluator<'_> {
    fn select(&self, selection: &Selection<'_>, visit: Visit<'_>) -> Result<(), Error> {
        self.storage.select(selection, &mut |labels, times, values| {
            self.limits.count_series()?;
            self.limits.work(times.len())?;
            visit(labels, times, values)
        })
    }

    /// Emits what `pick` makes of the time and value of each step's latest sample.
    pub(super) fn latest(
        &self,
        matchers: &[Matcher],
        shift: Shift,
        timing: Timing,
        pick: impl Fn(i64, f64) -> f64,
        sink: Sink<'_>,
    ) -> Result<(), Error> {
        let (start, end) = span(timing, shift, self.lookback);
        let mut out = self.filled(timing, ABSENT)?;
        self.select(&Selection { matchers, start, end, function: None }, &mut |labels, times, values| {
            let mut count = 0;
            for (step, out) in out.values.iter_mut().enumerate() {
                let now = shift.apply(timing.at(step));
                count = count_until(times, count, now);
                let latest =
                    count.checked_sub(1).filter(|at| times[*at] > now - self.lookback && !is_stale(values[*at]));
                *out = latest.map_or(ABSENT, |at| pick(times[at], values[at]));
            }
            sink(labels, &mut out.values)
        })
    }

    /// Visits the samples that the steps' windows cover, without staleness markers.
    pub(super) fn samples(
        &self,
        range: &Range,
        function: Option<&'static str>,
        timing: Timing,
        visit: Visit<'_>,
    ) -> Result<(), Error> {
        let (start, end) = span(timing, range.shift, range.length);
        match &range.samples {
            Samples::Stored(matchers) => {
                self.select(&Selection { matchers, start, end, function }, &mut |labels, times, values| {
                    let inside =
                        times.partition_point(|time| *time < start)..times.partition_point(|time| *time <= end);
                    let times = &times[inside.clone()];
                    let values = &values[inside];
                    if !values.iter().any(|value| is_stale(*value)) {
                        return visit(labels, times, values);
                    }
                    let (times, values): (Vec<_>, Vec<_>) =
                        present(values).map(|(at, value)| (times[at], value)).unzip();
                    visit(labels, &times, &values)
                })
            }
            // Its steps are multiples of their length, wherever the query starts.
            Samples::Subquery(inner, step) => match start + (-start).rem_euclid(*step) {
                start if start > end => Ok(()),
                start => self.as_samples(inner, Timing { start, end, step: *step }, visit),
            },
        }
    }

    /// Visits the series of a vector, with the times of the steps that have a value.
    pub(super) fn as_samples(&self, vector: &Vector, timing: Timing, visit: Visit<'_>) -> Result<(), Error> {
        let _memory = self.limits.reserve(timing.count().saturating_mul(2))?;
        let mut samples: (Vec<i64>, Vec<f64>) = Default::default();
        self.vector(vector, timing, &mut |labels, values| {
            samples.0.clear();
            samples.1.clear();
            samples.extend(present(values).map(|(step, value)| (timing.at(step), value)));
            visit(labels, &samples.0, &samples.1)
        })
    }

    pub(super) fn over_windows(
        &self,
        function: &WindowFunction,
        range: &Range,
        scalars: &[Scalar],
        timing: Timing,
        sink: Sink<'_>,
    ) -> Result<(), Error> {
        let arguments = self.scalars(scalars, timing)?.pop();
        if let Some(quantiles) = arguments.as_ref().filter(|_| function.name == window::QUANTILE) {
            self.check_quantiles(quantiles);
        }
        let source = |sink: Sink<'_>| self.windows(function, range, arguments.as_deref(), timing, sink);
        if function.keeps_name {
            source(sink)
        } else {
            self.without_names(range.may_mix_names(), timing, sink, &source)
        }
    }

    fn windows(
        &self,
        function: &WindowFunction,
        range: &Range,
        arguments: Option<&[f64]>,
        timing: Timing,
        sink: Sink<'_>,
    ) -> Result<(), Error> {
        let is_constant = range.shift.at.is_some() && arguments.is_none();
        let computed = if is_constant { 1 } else { timing.count() };
        let mut out = self.filled(timing, ABSENT)?;
        let mut resets = Vec::new();
        let mut compute = |apply: Apply, labels: Labels, times: &[i64], values: &[f64], starts: &[i64]| {
            resets.clear();
            if function.needs_resets {
                resets.extend(window::find_resets(times, values));
            }
            let mut first = 0;
            let mut after = 0;
            for (step, out) in out.values[..computed].iter_mut().enumerate() {
                let now = timing.at(step);
                let end = range.shift.apply(now);
                let start = end - range.length;
                first = count_until(times, first, start);
                after = count_until(times, after, end);
                self.limits.work(after - first)?;
                let times = &times[first..after];
                let values = &values[first..after];
                let argument = arguments.map_or(0.0, |arguments| arguments[step]);
                let starts = starts.get(first..after).unwrap_or_default();
                let window = Window { times, values, starts, resets: &resets, start, end, now, argument };
                *out = if first < after { apply(&window).unwrap_or(ABSENT) } else { ABSENT };
            }
            let constant = out[0];
            out.values[computed..].fill(constant);
            sink(labels, &mut out.values)
        };
        let name = Some(function.name);
        self.samples(range, name, timing, &mut |labels, times, values| {
            compute(function.apply, labels, times, values, &[])
        })?;
        let (Some(apply), Samples::Stored(matchers)) = (function.of_increments, &range.samples) else { return Ok(()) };
        let (start, end) = span(timing, range.shift, range.length);
        self.storage.select_increments(
            &Selection { matchers, start, end, function: name },
            &mut |labels, times, values, starts| {
                self.limits.count_series()?;
                compute(apply, labels, times, values, starts)
            },
        )
    }
}
