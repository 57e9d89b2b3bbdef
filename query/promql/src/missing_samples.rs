//! Works out how missing samples could change an expression's result, so that alerts know whether to trust a result for
//! which some samples could not be read. The answer is a [`Bound`]: for example, a *lower* bound is a result that the
//! missing samples could only raise.
//!
//! | expression | bound | when the missing samples arrive |
//! |---|---|---|
//! | `up` | exact | the values stay the same |
//! | `sum(up)` | lower | the sum can only rise |
//! | `sum(up) > 3` | lower | the condition still holds |
//! | `sum(up) < 3` | doubtful | the condition may no longer hold |
//!
//! *Doubtful* means that a row of the result may be there only because samples are missing. The other bounds are *upper*,
//! for a result that could only fall, and *unknown*, for one that could move either way, such as a ratio.
//!
//! Two things are assumed. First, a series' latest readable value counts as its current value, just as PromQL uses a
//! value until the next scrape. Second, no value is negative, so another series can only raise a sum. Missing samples
//! therefore affect only operations that count samples, combine series or test for absence.
//!
//! Bounds are combined with three methods. `and` gives the bound of a value that rises with both inputs, such as their
//! sum. `reversed` swaps lower and upper, as for a divisor. `either_way` forgets the direction, for a function that may
//! rise or fall with its input.
use crate::tree::{Aggregation, Expression, Operation, Operator, Order, Range, Reduction, Samples, Scalar};
use crate::tree::{SetOperator, Vector};
use arrow::datatypes::Field;
use metlog_engine::{Bound, mark_zero_if_absent};

/// The range functions that count or sum.
const ADDING: [&str; 7] =
    ["rate", "irate", "increase", "rate_within", "increase_within", "count_over_time", "sum_over_time"];

/// What missing samples mean for an expression's values.
#[derive(Clone, Copy)]
pub(crate) struct Meaning {
    bound: Bound,
    /// True if a series that the result lacks has the value 0.
    is_zero_if_absent: bool,
}

impl Meaning {
    pub(crate) fn from_expression(expression: &Expression) -> Meaning {
        let is_zero_if_absent = matches!(expression, Expression::Vector(vector) if adds_up(vector));
        Meaning { bound: bound(expression), is_zero_if_absent }
    }

    /// Records the meaning in the metadata of the column of values.
    pub(crate) fn mark(self, column: Field) -> Field {
        self.bound.mark(if self.is_zero_if_absent { mark_zero_if_absent(column) } else { column })
    }
}

/// True for a count, a sum or a rate of which no series is filtered out.
fn adds_up(vector: &Vector) -> bool {
    match vector {
        Vector::OverRange(function, ..) => ADDING.contains(&function.name),
        Vector::Aggregate(aggregation, ..) => {
            matches!(aggregation, Aggregation::Reduce(Reduction::Sum | Reduction::Count))
        }
        Vector::WithScalar { operation, vector, is_scalar_left, .. } => {
            let scales =
                matches!((operation.operator, is_scalar_left), (Operator::Multiply, _) | (Operator::Divide, false));
            scales && adds_up(vector)
        }
        Vector::Set { operator: SetOperator::Or, left: inner, .. }
        | Vector::Relabel(inner, ..)
        | Vector::Sort(inner, _) => adds_up(inner),
        _ => false,
    }
}

fn bound(expression: &Expression) -> Bound {
    match expression {
        Expression::Scalar(scalar) => scalar_bound(scalar),
        Expression::Vector(vector) => vector_bound(vector),
        Expression::Range(range) => range_bound(range),
        Expression::Text(_) => Bound::Exact,
    }
}

fn scalar_bound(scalar: &Scalar) -> Bound {
    match scalar {
        Scalar::Number(_) => Bound::Exact,
        // `time()` itself is exact. But an age such as `time() - last_success` is too high if newer samples of
        // `last_success` are missing. Selectors count as exact, so it is `time()` that must mark the age as an upper
        // bound.
        Scalar::Time => Bound::Upper,
        Scalar::Only(_) => Bound::Unknown,
        Scalar::Binary(_, left, right) => scalar_bound(left).and(scalar_bound(right)).either_way(),
    }
}

fn constant(scalar: &Scalar) -> Option<f64> {
    match scalar {
        Scalar::Number(number) => Some(*number),
        Scalar::Binary(operator, left, right) => Some(operator.apply(constant(left)?, constant(right)?)),
        Scalar::Time | Scalar::Only(_) => None,
    }
}

fn range_bound(range: &Range) -> Bound {
    match &range.samples {
        Samples::Stored(_) => Bound::Exact,
        Samples::Subquery(inner, _) => vector_bound(inner),
    }
}

fn vector_bound(vector: &Vector) -> Bound {
    match vector {
        Vector::Select(..) | Vector::Constant(Scalar::Time) => Bound::Exact,
        Vector::Constant(scalar) => scalar_bound(scalar),
        // The missing samples could remove rows from these results, and not only change their values.
        Vector::Absent(..) | Vector::Aggregate(Aggregation::CountValues(_), ..) => Bound::Doubtful,
        Vector::Relabel(inner, ..) | Vector::Sort(inner, _) => vector_bound(inner),
        Vector::Timestamp(inner) => vector_bound(inner).and(Bound::Lower),
        Vector::Map(_, inner, scalars) => {
            scalars.iter().map(scalar_bound).fold(vector_bound(inner), Bound::and).either_way()
        }
        Vector::Histogram(_, inner) | Vector::OfNativeHistograms(_, _, inner) => vector_bound(inner).either_way(),
        Vector::OverRange(function, range, _) => over_time(function.name, range_bound(range)),
        Vector::Aggregate(aggregation, _, inner) => across_series(aggregation, vector_bound(inner)),
        Vector::Set { operator, left, right, .. } => set_bound(*operator, left, right),
        Vector::WithScalar { operation, vector, scalar, is_scalar_left } => {
            let own = vector_bound(vector);
            let sides = if *is_scalar_left { [scalar_bound(scalar), own] } else { [own, scalar_bound(scalar)] };
            // No value is negative, so `a != 0` is `a > 0`.
            let is_above_zero =
                operation.operator == Operator::NotEqual && !is_scalar_left && constant(scalar) == Some(0.0);
            let operator = if is_above_zero { Operator::Greater } else { operation.operator };
            let bound = operation_bound(Operation { operator, ..*operation }, sides, own);
            let scales = matches!(operation.operator, Operator::Multiply | Operator::Divide);
            if scales && constant(scalar).is_some_and(|factor| factor < 0.0) { bound.reversed() } else { bound }
        }
        Vector::Join(join) => {
            let sides =
                if join.is_many_left { [&join.many, &join.one] } else { [&join.one, &join.many] }.map(vector_bound);
            operation_bound(join.operation, sides, sides[0])
        }
    }
}

/// Returns the bound of a range function such as `rate`, given the bound of the samples that the function reads.
fn over_time(function: &str, samples: Bound) -> Bound {
    match function {
        "rate" | "irate" | "increase" | "rate_within" | "increase_within" | "changes" | "resets" => {
            samples.either_way().and(Bound::Lower)
        }
        "count_over_time" | "sum_over_time" | "max_over_time" => samples.and(Bound::Lower),
        "min_over_time" => samples.and(Bound::Upper),
        "avg_over_time" | "last_over_time" | "quantile_over_time" => samples,
        _ => samples.either_way(),
    }
}

/// Returns the bound of an aggregation, given the bound of its input. Whole series may be missing from the input.
fn across_series(aggregation: &Aggregation, series: Bound) -> Bound {
    match aggregation {
        _ if series == Bound::Doubtful => series,
        Aggregation::Reduce(Reduction::Group) => Bound::Exact,
        Aggregation::Reduce(Reduction::Count) => Bound::Lower,
        // A series that is missing may raise or lower a mean.
        Aggregation::Reduce(Reduction::Average) => Bound::Unknown,
        // The minimum of rates is too low if the rates are.
        _ if series.has_direction() => series,
        Aggregation::Reduce(Reduction::Sum | Reduction::Max) | Aggregation::First(_, Order::Descending) => {
            series.and(Bound::Lower)
        }
        Aggregation::Reduce(Reduction::Min) | Aggregation::First(_, Order::Ascending) => series.and(Bound::Upper),
        _ => Bound::Unknown,
    }
}

fn set_bound(operator: SetOperator, left: &Vector, right: &Vector) -> Bound {
    match (operator, right) {
        (SetOperator::And, _) if vector_bound(right) != Bound::Doubtful => vector_bound(left),
        (SetOperator::And | SetOperator::Unless, _) => Bound::Doubtful,
        // A default such as `or vector(0)` may stand in for a series that is only missing. That series' real value is
        // at least 0, so a default of 0 is a lower bound. Any other default can be too high or too low.
        (SetOperator::Or, Vector::Constant(default)) => {
            vector_bound(left).and(if constant(default) == Some(0.0) { Bound::Lower } else { Bound::Unknown })
        }
        (SetOperator::Or, _) => vector_bound(left).and(vector_bound(right)),
    }
}

/// Returns the bound of a binary operation's result. A comparison without `bool` is a filter, which passes on the
/// values of one operand unchanged. `kept` is the bound of that operand.
fn operation_bound(operation: Operation, [left, right]: [Bound; 2], kept: Bound) -> Bound {
    let result = match operation.operator {
        Operator::Add | Operator::Multiply => left.and(right),
        Operator::Subtract | Operator::Divide | Operator::Greater | Operator::AtLeast => left.and(right.reversed()),
        Operator::Less | Operator::AtMost => left.reversed().and(right),
        Operator::Equal | Operator::NotEqual => left.and(right).of_equality(),
        _ => left.and(right).either_way(),
    };
    // For a comparison, `result` is the bound of its truth as 1 or 0. If that cannot fall, a comparison that is true
    // now stays true, so the rows that passed the filter will remain.
    match operation.is_filter() {
        true if result.cannot_fall() => kept,
        true if result.rests_on_absence() => Bound::Doubtful,
        true => Bound::Unknown,
        false => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timing::Timing;

    #[test]
    fn a_condition_is_doubtful_if_missing_samples_could_make_it_hold() {
        let is_doubtful = |text| {
            bound(&crate::syntax::parse(text, Timing::instant(0).unwrap()).unwrap().expression) == Bound::Doubtful
        };
        for text in [
            "up == 0",
            "free / size < 0.1",
            "5 < sum(rate(a[5m])) * 60",
            "min(a) < 1",
            "count(up == 0) > 2",
            "increase(a[5m]) != 0",
            "sum(rate(a[5m])) / sum(rate(b[5m])) > 0.1",
            "histogram_quantile(0.95, sum by (le) (rate(a[5m]))) > 0.5",
            "avg(a) < 1",
            "1 - avg by (instance) (rate(idle[5m])) > 0.9",
        ] {
            assert!(!is_doubtful(text), "{text}");
        }
        for text in [
            "absent(up)",
            "absent_over_time(up[5m])",
            "a unless b",
            "sum(up) < 3",
            "sum(up) * -1 > -3",
            "rate(a[5m]) == 0",
            "count(up) != 3",
            "min(rate(a[5m])) < 1",
            "max(time() - last_success) > 60",
            "time() - last_success > 60",
            "(up or vector(0)) == 0",
        ] {
            assert!(is_doubtful(text), "{text}");
        }
    }

    #[test]
    fn only_an_unfiltered_count_sum_or_rate_is_zero_if_absent() {
        for (text, expected) in [
            ("sum by (job) (a)", true),
            ("60 * rate(a[5m])", true),
            ("a", false),
            ("1 / rate(a[5m])", false),
            ("rate(a[5m]) > 1", false),
            ("topk(3, rate(a[5m]))", false),
        ] {
            let parsed = crate::syntax::parse(text, Timing::instant(0).unwrap()).unwrap();
            assert_eq!(Meaning::from_expression(&parsed.expression).is_zero_if_absent, expected, "{text}");
        }
    }
}
