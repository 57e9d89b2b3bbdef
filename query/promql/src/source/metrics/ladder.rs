//! The bounds at which sketches are cut into buckets, for timers that have no bounds of their own.
use crate::labels::{BOUND, Comparison};
use crate::number;
use crate::storage::Selection;
use std::collections::BTreeSet;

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

    fn step(&self, value: f64) -> usize {
        self.bounds.partition_point(|bound| *bound < value)
    }

    /// The bound of the bucket that holds a value.
    pub(super) fn bound_of(&self, value: f64) -> f64 {
        self.bounds[self.step(value)]
    }

    /// Returns the bound of the bucket that holds a value, and notes that this bucket is needed.
    pub(super) fn admit(&mut self, value: f64) -> f64 {
        let step = self.step(value);
        self.used.insert(step);
        self.bounds[step]
    }

    /// The bounds of the buckets that hold a value, and their lower bounds. Others change no quantile.
    pub(super) fn needed(&self) -> Vec<f64> {
        // Below a first bucket of zeros, a quantile would become negative.
        let has_lower = |step: &&usize| self.bounds[**step] != 0.0 || self.used.first() != Some(*step);
        let is_finite = |step: &&usize| self.bounds[**step].is_finite();
        let lower = self.used.iter().filter(has_lower).filter(is_finite).filter_map(|step| step.checked_sub(1));
        let steps: BTreeSet<usize> = lower.chain(self.used.iter().copied()).collect();
        steps.into_iter().map(|step| self.bounds[step]).collect()
    }

    /// The label of any bound: as a matcher wrote it, if one did.
    pub(super) fn label(&self, bound: f64) -> String {
        let step = self.step(bound);
        match self.written.get(step).filter(|_| self.bounds[step] == bound) {
            Some(written) => written.clone(),
            None => number::plain(bound),
        }
    }
}
