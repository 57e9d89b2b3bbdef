//! Chooses the bucket bounds for timers that are stored as sketches. Unlike a Prometheus histogram, a sketch comes with
//! no bucket bounds.
//!
//! The *ladder* is a fixed list of candidate bounds, and a *step* is an index into that list. A query gets only the
//! bounds just above and just below the values in its series. For example, values of 42 ms and 250 ms give buckets with
//! `le` at 0.04, 0.044, 0.24, 0.25 and `+Inf`.
use crate::labels::{BOUND, Comparison};
use crate::number;
use crate::storage::Selection;
use std::collections::BTreeSet;

/// The leading digits of the bounds within each power of ten. No bound is more than 10 % above the previous one, which
/// limits the error of a quantile. The bounds that the client libraries of Prometheus and OpenTelemetry use by default
/// are included.
const DIGITS: [u8; 33] = [
    10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 22, 24, 25, 27, 29, 30, 33, 36, 38, 40, 44, 47, 50, 55, 60, 65, 70, 75,
    80, 85, 90, 95,
];

/// Maximum bounds that an `le` matcher can ask for. A pattern that accepts more, such as `.+`, gets only the buckets
/// that hold values.
const NAMED_BOUNDS_MAX: usize = 100;

/// The upper bounds that all histograms of one selector share, ascending to infinity. If the histograms had different
/// bounds, `sum by (le)` would be wrong.
#[derive(Debug)]
pub(super) struct Ladder {
    bounds: Vec<f64>,
    /// The bounds as spelled in an `le` matcher. Empty if no matcher names bounds, in which case the *default* bounds
    /// from [`DIGITS`] are used.
    written: Vec<String>,
    /// The steps of the buckets that the result needs: those that hold a value or that a matcher names, and `+Inf`.
    used: BTreeSet<usize>,
}

/// The default bounds that a query's selectors have used so far, as indexes into the ladder.
///
/// A binary operator drops the buckets that only one side has, so all selectors need the same bounds. But a selector's
/// bounds are known only once its rows are read. If a later selector adds bounds that an earlier one lacked, the query
/// is evaluated again with all of them.
#[derive(Debug, Default)]
pub(in crate::source) struct SharedSteps {
    used: BTreeSet<usize>,
    /// True if a selector used a bound that the selectors before it lacked.
    have_differed: bool,
    /// Set after the first evaluation, to freeze the bounds. If a value arrives between the two evaluations and its
    /// bucket is not among the frozen ones, the value is counted in the next higher bucket.
    is_final: bool,
}

impl SharedSteps {
    /// Freezes the bounds, and returns whether the query must be evaluated again. Only the first call can return true.
    pub(in crate::source) fn settle(&mut self) -> bool {
        self.is_final = true;
        std::mem::take(&mut self.have_differed)
    }
}

/// Returns the bounds that a selection's `le` matchers ask for, ascending, each with its spelling. Returns `None` if
/// the matchers leave the choice open.
fn named_bounds(selection: &Selection<'_>, defaults: &[f64]) -> Option<Vec<(f64, String)>> {
    let of_bound = || selection.matchers.iter().filter(|matcher| matcher.name == BOUND);
    let naming = of_bound().find(|matcher| matches!(matcher.comparison, Comparison::Equal | Comparison::Matches))?;
    // Take the numbers that the matcher lists: `(0\.1|0\.5)` names 0.1 and 0.5.
    let numbers = naming.value.replace('\\', "");
    let numbers = numbers.split(['|', '(', ')', '^', '$']).map(str::to_owned);
    // Try each default bound in both spellings, because Prometheus 3 writes 1 as `1.0`.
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
    /// Creates the ladder for a selection. A sketch can be divided into buckets at any bounds, so a selector gets
    /// whichever bounds it names.
    pub(super) fn new(selection: &Selection<'_>) -> Ladder {
        // The digits and the power of ten are both exact as `f64`, so only the result is rounded. A bound such as 0.3
        // is then the same `f64` that parsing `0.3` gives.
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

    /// Gives this selector the same bounds as the query's other selectors. Its own bounds are first added to `shared`,
    /// unless `shared` is frozen. Does nothing if this selector has named its own bounds.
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

    fn step(&self, value: f64) -> usize {
        self.bounds.partition_point(|bound| *bound < value)
    }

    /// Returns the upper bound of the bucket that holds a value.
    pub(super) fn bound_of(&self, value: f64) -> f64 {
        self.bounds[self.step(value)]
    }

    /// Returns the upper bound of the bucket that holds a value, and records that this bucket is needed.
    pub(super) fn admit(&mut self, value: f64) -> f64 {
        let step = self.step(value);
        self.used.insert(step);
        self.bounds[step]
    }

    /// Returns the upper and lower bounds of the buckets that hold values. `histogram_quantile` interpolates between
    /// these two bounds of one bucket, so other bounds would not change any quantile.
    pub(super) fn needed(&self) -> Vec<f64> {
        // If the first bucket ends at 0, omit its lower bound, which is negative. Otherwise a quantile of values that
        // are all 0 would be interpolated from that bound, and become negative.
        let has_lower = |step: &&usize| self.bounds[**step] != 0.0 || self.used.first() != Some(*step);
        let is_finite = |step: &&usize| self.bounds[**step].is_finite();
        let lower = self.used.iter().filter(has_lower).filter(is_finite).filter_map(|step| step.checked_sub(1));
        let steps: BTreeSet<usize> = lower.chain(self.used.iter().copied()).collect();
        steps.into_iter().map(|step| self.bounds[step]).collect()
    }

    /// Formats a bound for the `le` label, using the matcher's spelling if a matcher named the bound.
    pub(super) fn label(&self, bound: f64) -> String {
        let step = self.step(bound);
        match self.written.get(step).filter(|_| self.bounds[step] == bound) {
            Some(written) => written.clone(),
            None => number::plain(bound),
        }
    }
}
