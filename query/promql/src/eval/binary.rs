//! Evaluates binary operators that have a vector on at least one side.
//!
//! Two vectors are matched step by step, so a series can have different partners over time:
//!
//! ```text
//! step                          0    1    2
//! a{job="x"}                    6    6    6
//! b{job="x", version="1"}       2    -    -
//! b{job="x", version="2"}       -    3    -
//! a / on (job) b                3    2    -
//! ```
use super::Evaluator;
use super::natives::Operand;
use super::series::{ABSENT, Emit, Grid, is_present, present, update};
use crate::error::unevaluable;
use crate::labels::Labels;
use crate::timing::Timing;
use crate::tree::{Grouping, Join, Operation, Scalar, SetOperator, Vector};
use metlog_engine::Error;

/// Stands in for a series index at a step that has no matching series.
const NONE: u32 = u32::MAX;

/// Sets the flags of the `marked` steps. Returns true if any of those flags was already set.
fn mark(steps: &mut [bool], marked: impl Iterator<Item = usize>) -> bool {
    let mut is_repeated = false;
    marked.for_each(|step| is_repeated |= std::mem::replace(&mut steps[step], true));
    is_repeated
}

fn steps_of(values: &[f64]) -> impl Iterator<Item = usize> {
    present(values).map(|(step, _)| step)
}

impl Evaluator<'_> {
    /// Applies an operation to one value of a series (`own`) and the other operand. A comparison without `bool` is a
    /// filter, which returns `kept` if the comparison holds, and otherwise `None`. The caller sets `kept` to the left
    /// vector's value, or to the only vector's value if the other operand is a scalar.
    ///
    /// Either value can be a handle to a native histogram in `self.natives`. The histogram of `own` is consumed. That
    /// of `other` is copied, because `other` may be combined with several series.
    #[inline]
    fn apply(&self, operation: Operation, own: f64, other: f64, is_own_left: bool, kept: f64) -> Option<f64> {
        let operator = operation.operator;
        let result = match (self.natives.take(own), self.natives.copy(other)) {
            (None, None) if is_own_left => operator.apply(own, other),
            (None, None) => operator.apply(other, own),
            (own_histogram, other_histogram) => {
                let own = Operand::new(own, own_histogram);
                let other = Operand::new(other, other_histogram);
                return if is_own_left {
                    self.combine(operator, own, other)
                } else {
                    self.combine(operator, other, own)
                };
            }
        };
        if operation.is_filter() { (result == 1.0).then_some(kept) } else { Some(result) }
    }

    pub(super) fn with_scalar(
        &self,
        operation: Operation,
        vector: &Vector,
        scalar: &Scalar,
        is_scalar_left: bool,
        timing: Timing,
        emit: Emit<'_>,
    ) -> Result<(), Error> {
        let scalar = self.scalar(scalar, timing)?;
        let change = |step: usize, value: f64| self.apply(operation, value, scalar[step], !is_scalar_left, value);
        if !operation.is_filter() {
            return self.map(vector, timing, emit, change);
        }
        self.vector(vector, timing, &mut |labels, values| {
            update(values, change);
            emit(labels, values)
        })
    }

    /// Evaluates `and`, `or` or `unless`.
    pub(super) fn set(
        &self,
        operator: SetOperator,
        matching: &Grouping,
        [left, right]: [&Vector; 2],
        timing: Timing,
        emit: Emit<'_>,
    ) -> Result<(), Error> {
        let mut seen = self.grid(timing, false);
        // `seen` marks the steps at which the side evaluated first has a series with given matching labels. `keep`
        // retains a series' values at the marked steps if `wanted` is true, and at the unmarked steps if it is false.
        let keep = |seen: &Grid<'_, bool>, labels: &Labels, values: &mut [f64], wanted: bool| {
            let steps = seen.get(&matching.of(labels));
            update(values, |step, value| (steps.is_some_and(|steps| steps[step]) == wanted).then_some(value));
        };
        if operator != SetOperator::Or {
            self.vector(right, timing, &mut |labels, values| {
                mark(seen.row(matching.of(&labels))?, steps_of(values));
                Ok(())
            })?;
            return self.vector(left, timing, &mut |labels, values| {
                keep(&seen, &labels, values, operator == SetOperator::And);
                emit(labels, values)
            });
        }
        let mut union = self.grid(timing, ABSENT);
        self.vector(left, timing, &mut |labels, values| {
            mark(seen.row(matching.of(&labels))?, steps_of(values));
            union.merge(labels, values)
        })?;
        self.vector(right, timing, &mut |labels, values| {
            keep(&seen, &labels, values, false);
            union.merge(labels, values)
        })?;
        union.emit(emit)
    }

    /// Evaluates an operator between two vectors.
    ///
    /// Each series of the `many` side is combined with its *partner*, the series of the `one` side that agrees with it
    /// on the *matching labels*, which `on` or `ignoring` chooses. The `one` side is the right operand, except with
    /// `group_right`. Series come and go, so the partner is recorded for each step, and has to be unique only within a
    /// step.
    pub(super) fn join(&self, join: &Join, timing: Timing, emit: Emit<'_>) -> Result<(), Error> {
        let ones = self.collect(&join.one, timing)?;
        let mut partners = self.grid(timing, NONE);
        // The steps at which two series of the `one` side have the same matching labels. That is an error, but only if
        // the `many` side has any series at such a step.
        let mut clashes = std::collections::BTreeMap::new();
        for (at, (labels, values)) in ones.rows.iter().enumerate() {
            let partners = partners.row(join.matching.of(labels))?;
            for step in steps_of(values) {
                match std::mem::replace(&mut partners[step], at as u32) {
                    NONE => (),
                    other => _ = clashes.insert(step, [other as usize, at]),
                }
            }
        }
        let mut results = self.grid(timing, ABSENT);
        // The steps at which a partner is taken. Without `group_left` or `group_right`, it may be taken only once.
        let mut matched = self.grid(timing, false);
        let mut out = self.filled(timing, ABSENT)?;
        self.vector(&join.many, timing, &mut |labels, values| {
            if let Some((_, clash)) = clashes.iter().find(|(step, _)| is_present(values[**step])) {
                return Err(many_to_many(join, clash.map(|at| &ones.rows[at].0)));
            }
            let group = join.matching.of(&labels);
            let Some(partners) = partners.get(&group) else { return Ok(()) };
            let paired = || steps_of(values).filter(|step| partners[*step] != NONE);
            if join.group.is_none() && mark(matched.row(group.clone())?, paired()) {
                let message = format!(
                    "multiple matches for labels {group}: many-to-one matching must be explicit (group_left/group_right)"
                );
                return Err(unevaluable(message));
            }
            // Compute one result series for each partner, because the result can take labels from the partner. A
            // partner usually stays for many steps, so removing repeats first leaves little to sort.
            let mut distinct: Vec<u32> = paired().map(|step| partners[step]).collect();
            distinct.dedup();
            distinct.sort_unstable();
            distinct.dedup();
            for partner in distinct {
                self.limits.work(values.len())?;
                let (other_labels, others) = &ones.rows[partner as usize];
                out.values.copy_from_slice(values);
                update(&mut out.values, |step, value| {
                    let other = (partners[step] == partner).then(|| others[step])?;
                    let left = if join.is_many_left { value } else { other };
                    self.apply(join.operation, value, other, join.is_many_left, left)
                });
                results.merge(result_labels(join, &labels, other_labels), &out)?;
            }
            Ok(())
        })?;
        results.emit(emit)
    }
}

fn result_labels(join: &Join, many: &Labels, one: &Labels) -> Labels {
    let labels = if join.operation.operator.is_comparison() { many.clone() } else { many.without_name() };
    let labels = match (&join.group, &join.matching) {
        (Some(copied), _) => copied.iter().fold(labels, |labels, name| labels.with(name, one.get(name))),
        (None, Grouping::Only(_)) => join.matching.of(&labels),
        (None, Grouping::Except(ignored)) => labels.filter(|name| ignored.iter().all(|ignored| ignored != name)),
    };
    if join.operation.is_bool { labels.without_name() } else { labels }
}

fn many_to_many(join: &Join, [first, second]: [&Labels; 2]) -> Error {
    let group = join.matching.of(first);
    let side = if join.is_many_left { "right" } else { "left" };
    let message = format!(
        "many-to-many matching not allowed: found duplicate series for the match group {group} on the {side} side: \
         {first} and {second}"
    );
    unevaluable(message)
}
