//! Counters and histogram buckets, from the increments of their windows.
use crate::labels::{BOUND, Comparison, Labels};
use crate::storage::{Selection, VisitIncrements};
use metlog_engine::Error;
use std::collections::BTreeSet;

/// A counter without rows stays level for this long: the default of `statsd.idle_after`, and Prometheus's lookback.
pub(super) const IDLE_MILLISECONDS: i64 = 300_000;
/// The time between its samples meanwhile, if its windows are not longer.
const IDLE_STEP_MILLISECONDS: i64 = 1_000;
/// The bounds within each power of ten. None is more than 10 % above the one before, which limits the error of a
/// quantile, and the default bounds of Prometheus and OpenTelemetry are among them.
const DIGITS: [u8; 33] = [
    10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 22, 24, 25, 27, 29, 30, 33, 36, 38, 40, 44, 47, 50, 55, 60, 65, 70, 75,
    80, 85, 90, 95,
];

/// A pattern that accepts more bounds, such as `.+`, gets only those that hold values.
const NAMED_BOUNDS_MAX: usize = 100;

/// The upper bounds that all histograms of a selection share, ascending to infinity. Without that, `sum by (le)` is wrong.
#[derive(Debug)]
pub(super) struct Ladder {
    bounds: Vec<f64>,
    /// The bounds as a matcher wrote them; empty if none did.
    written: Vec<String>,
    used: BTreeSet<usize>,
}

/// The default bounds that a query's selectors have used. An operator drops the buckets that only one side has, so a query
/// whose later selectors have added some is evaluated again.
#[derive(Debug, Default)]
pub(in crate::source) struct SharedSteps {
    used: BTreeSet<usize>,
    have_differed: bool,
    /// Values that arrive between the two evaluations count in the next higher bucket.
    is_final: bool,
}

impl SharedSteps {
    /// True, once, if the query must be evaluated again.
    pub(in crate::source) fn settle(&mut self) -> bool {
        self.is_final = true;
        std::mem::take(&mut self.have_differed)
    }
}

/// The bounds that a selection's matchers name, ascending and as written there; `None` if they leave the choice open.
fn named_bounds(selection: &Selection<'_>, defaults: &[f64]) -> Option<Vec<(f64, String)>> {
    let of_bound = || selection.matchers.iter().filter(|matcher| matcher.name == BOUND);
    let naming = of_bound().find(|matcher| matches!(matcher.comparison, Comparison::Equal | Comparison::Matches))?;
    let numbers = naming.value.replace('\\', "");
    let numbers = numbers.split(['|', '(', ')', '^', '$']).map(str::to_owned);
    // Prometheus 3 writes 1 as `1.0`.
    let patterned = defaults.iter().filter(|_| naming.comparison == Comparison::Matches);
    let spellings = numbers.chain(patterned.flat_map(|bound| [bound.to_string(), format!("{bound:?}")]));
    let accepted = spellings.filter(|text| of_bound().all(|matcher| matcher.accepts(text)));
    let mut named: Vec<(f64, String)> =
        accepted.filter_map(|text| Some((text.parse::<f64>().ok().filter(|it| it.is_finite())?, text))).collect();
    named.sort_by(|a, b| a.0.total_cmp(&b.0));
    named.dedup_by(|a, b| a.0 == b.0);
    (named.len() <= NAMED_BOUNDS_MAX).then_some(named)
}

impl Ladder {
    /// A sketch can be cut anywhere, so a selector gets whichever bounds it names.
    pub(super) fn new(selection: &Selection<'_>) -> Ladder {
        // Both factors are exact, so each bound is the number that its decimal digits say.
        let bound = |digits: u8, power: i32| match power < 0 {
            true => f64::from(digits) / 10_u64.pow(power.unsigned_abs()) as f64,
            false => f64::from(digits) * 10_u64.pow(power.unsigned_abs()) as f64,
        };
        let positive: Vec<f64> = (-10..17).flat_map(|power| DIGITS.map(|digits| bound(digits, power))).collect();
        let negative = positive.iter().rev().map(|bound| -bound);
        let bounds: Vec<f64> = negative.chain([0.0]).chain(positive.iter().copied()).chain([f64::INFINITY]).collect();
        let Some(named) = named_bounds(selection, &bounds) else {
            return Ladder { used: [bounds.len() - 1].into(), bounds, written: Vec::new() };
        };
        let (bounds, written): (Vec<_>, _) = named.into_iter().chain([(f64::INFINITY, "+Inf".to_owned())]).unzip();
        Ladder { used: (0..bounds.len()).collect(), bounds, written }
    }

    /// Gives it the buckets of the query's other selectors, unless it has named its own.
    pub(super) fn share(&mut self, shared: &mut SharedSteps) {
        if !self.written.is_empty() {
            return;
        }
        if !shared.is_final {
            shared.have_differed |= !shared.used.is_empty() && !self.used.is_subset(&shared.used);
            shared.used.append(&mut self.used);
        }
        self.used.clone_from(&shared.used);
        self.used.insert(self.bounds.len() - 1);
    }

    /// The place of the bucket that holds a value.
    pub(super) fn step(&self, value: f64) -> usize {
        self.bounds.partition_point(|bound| *bound < value)
    }

    pub(super) fn mark_used(&mut self, step: usize) {
        self.used.insert(step);
    }

    /// The places and labels of the buckets that hold a value, and of their lower bounds. Others change no quantile.
    pub(super) fn steps(&self) -> Vec<(usize, String)> {
        // Below a first bucket of zeros, a quantile would become negative.
        let has_lower = |step: &&usize| self.bounds[**step] != 0.0 || self.used.first() != Some(*step);
        let is_finite = |step: &&usize| self.bounds[**step].is_finite();
        let lower = self.used.iter().filter(has_lower).filter(is_finite).filter_map(|step| step.checked_sub(1));
        let steps: BTreeSet<usize> = lower.chain(self.used.iter().copied()).collect();
        let label = |step: usize| match self.bounds[step] {
            f64::INFINITY => "+Inf".to_owned(),
            bound => self.written.get(step).cloned().unwrap_or_else(|| bound.to_string()),
        };
        steps.into_iter().map(|step| (step, label(step))).collect()
    }
}

/// What a window added to a counter, or to one step of a histogram.
#[derive(Debug, Clone, Copy)]
pub(super) struct Increment {
    /// In milliseconds.
    pub(super) end: i64,
    pub(super) length: i64,
    pub(super) step: u32,
    pub(super) value: f64,
}

/// A counter, or all buckets of a histogram.
#[derive(Debug)]
pub(super) struct Counter {
    pub(super) labels: Labels,
    pub(super) is_histogram: bool,
    pub(super) increments: Vec<Increment>,
}

/// Those of one selection.
#[derive(Debug)]
pub(in crate::source) struct Counters {
    pub(super) counters: Vec<Counter>,
    pub(super) steps: Vec<(usize, String)>,
    pub(super) now: i64,
}

impl Counter {
    /// Its series, each with the last step that it includes.
    pub(super) fn series(&self, steps: &[(usize, String)], selection: &Selection<'_>) -> Vec<(usize, Labels)> {
        if !self.is_histogram {
            return vec![(0, self.labels.clone())];
        }
        let buckets = steps.iter().map(|(step, bound)| (*step, self.labels.with(BOUND, bound)));
        buckets.filter(|(_, labels)| selection.accepts(labels)).collect()
    }

    /// Since and until when each sample counts. They are at the start and end of each window, and at idle times up to
    /// `last`.
    fn times(&self, last: i64) -> (Vec<i64>, Vec<i64>) {
        let mut windows: Vec<(i64, i64)> = self.increments.iter().map(|it| (it.end, it.length)).collect();
        windows.dedup();
        windows.sort_unstable();
        windows.dedup_by_key(|(end, _)| *end);
        let mut spans: Vec<(i64, i64)> = Vec::new();
        let start = |(end, length): &(i64, i64)| end - length.max(&1);
        for (at, window @ (end, length)) in windows.iter().enumerate() {
            let first = start(window);
            spans.extend(Some((first, first)).filter(|_| spans.last().is_none_or(|(_, last)| *last < first)));
            spans.push((first, *end));
            let until = windows.get(at + 1).map_or(last, |next| start(next) - 1).min(end + IDLE_MILLISECONDS);
            let step = *length.max(&IDLE_STEP_MILLISECONDS);
            spans.extend((end + step..=until).step_by(step as usize).map(|time| (time - step, time)));
        }
        spans.into_iter().unzip()
    }
}

impl Counters {
    /// Visits each series with its increments, or with their running totals.
    pub(in crate::source) fn visit(
        self,
        selection: &Selection<'_>,
        is_total: bool,
        visit: VisitIncrements<'_>,
    ) -> Result<(), Error> {
        let mut totals = Vec::new();
        for mut counter in self.counters {
            let (starts, times) = counter.times(selection.end.min(self.now));
            let wanted =
                times.partition_point(|it| *it < selection.start)..times.partition_point(|it| *it <= selection.end);
            if wanted.is_empty() {
                continue;
            }
            counter.increments.sort_by_key(|it| (it.step, it.end));
            let mut values = vec![0.0; times.len()];
            let mut rest = counter.increments.iter().peekable();
            for (step, labels) in counter.series(&self.steps, selection) {
                while let Some(increment) = rest.next_if(|it| it.step as usize <= step) {
                    values[times.partition_point(|time| *time < increment.end)] += increment.value;
                }
                if is_total {
                    totals.clear();
                    totals.extend(values.iter().scan(0.0, |total, value| {
                        *total += value;
                        Some(*total)
                    }));
                }
                let values = if is_total { &totals } else { &values };
                visit(labels, &times[wanted.clone()], &values[wanted.clone()], &starts[wanted.clone()])?;
            }
        }
        Ok(())
    }
}
