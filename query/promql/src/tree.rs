//! The tree of a parsed expression. Each of PromQL's types has its own kind of node, so a tree is always well typed.
//! Durations have already been computed, and are in milliseconds.
use crate::functions::native::Statistic;
use crate::functions::pointwise::Pointwise;
use crate::functions::range::RangeFunction;
use crate::labels::{Comparison, Labels, Matcher, NAME};
use crate::timing::Millis;
use regex::Regex;

pub(crate) enum Expression {
    Scalar(Scalar),
    Vector(Vector),
    Range(Range),
    Text(String),
}

/// An expression that has one number for each step.
pub(crate) enum Scalar {
    Number(f64),
    /// `time()`: the time of each step, in seconds.
    Time,
    /// `scalar(v)`: the value of the vector's only series, or NaN unless there is exactly one.
    Only(Box<Vector>),
    Binary(Operator, Box<Scalar>, Box<Scalar>),
}

/// An instant vector: series with at most one value for each step.
pub(crate) enum Vector {
    Select(Vec<Matcher>, Shift),
    /// `vector(s)`: a scalar as one series without labels.
    Constant(Scalar),
    Timestamp(Box<Vector>),
    /// A function that is applied to each value, with up to two scalar arguments.
    Map(Pointwise, Box<Vector>, Vec<Scalar>),
    /// A function that is applied to each window of a range, with up to one scalar argument.
    OverRange(&'static RangeFunction, Range, Vec<Scalar>),
    WithScalar {
        operation: Operation,
        vector: Box<Vector>,
        scalar: Scalar,
        is_scalar_left: bool,
    },
    Join(Box<Join>),
    Set {
        operator: SetOperator,
        matching: Grouping,
        left: Box<Vector>,
        right: Box<Vector>,
    },
    Aggregate(Aggregation, Grouping, Box<Vector>),
    /// `absent` or `absent_over_time`, with the labels of the result.
    Absent(Box<Vector>, Labels),
    /// `histogram_quantile` or `histogram_fraction`.
    Histogram(HistogramFunction, Box<Vector>),
    /// `label_replace` or `label_join`, with the name of the label to set.
    Relabel(Box<Vector>, String, Relabelling),
    Sort(Box<Vector>, Order),
    /// A function such as `histogram_count`, with its name for messages. Float values give no result.
    OfNativeHistograms(String, Statistic, Box<Vector>),
}

impl Vector {
    /// Returns whether the series may have different metric names, in which case dropping the names can make two series
    /// collide.
    pub(crate) fn may_mix_names(&self) -> bool {
        match self {
            Vector::Select(matchers, _) => !has_one_name(matchers),
            Vector::OverRange(function, range, _) => function.keeps_name && range.may_mix_names(),
            Vector::WithScalar { operation, vector, .. } => operation.is_filter() && vector.may_mix_names(),
            Vector::Aggregate(Aggregation::Reduce(_) | Aggregation::Quantile(_), grouping, _) => grouping.keeps(NAME),
            Vector::Constant(_) | Vector::Timestamp(_) | Vector::Map(..) | Vector::Histogram(..) => false,
            _ => true,
        }
    }
}

fn has_one_name(matchers: &[Matcher]) -> bool {
    matchers.iter().any(|matcher| matcher.name == NAME && matcher.comparison == Comparison::Equal)
}

/// A range vector: series with a window of samples for each step.
pub(crate) struct Range {
    pub(crate) samples: Samples,
    pub(crate) length: Millis,
    pub(crate) shift: Shift,
}

impl Range {
    pub(crate) fn may_mix_names(&self) -> bool {
        match &self.samples {
            Samples::Stored(matchers) => !has_one_name(matchers),
            Samples::Subquery(inner, _) => inner.may_mix_names(),
        }
    }
}

pub(crate) enum Samples {
    /// A selector, whose samples are read from storage.
    Stored(Vec<Matcher>),
    /// A subquery, with its step.
    Subquery(Box<Vector>, Millis),
}

/// The modifiers `@` and `offset`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Shift {
    pub(crate) at: Option<Millis>,
    pub(crate) offset: Option<Millis>,
}

impl Shift {
    /// Returns the time at which samples are read for the step at time `step`.
    pub(crate) fn apply(self, step: i64) -> i64 {
        self.at.unwrap_or(step) - self.offset.unwrap_or(0)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operator {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Power,
    Atan2,
    Equal,
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
}

impl Operator {
    pub(crate) fn is_comparison(self) -> bool {
        use Operator::{AtLeast, AtMost, Equal, Greater, Less, NotEqual};
        matches!(self, Equal | NotEqual | Less | AtMost | Greater | AtLeast)
    }

    /// Applies the operator to two numbers. A comparison gives 1 or 0.
    pub(crate) fn apply(self, left: f64, right: f64) -> f64 {
        match self {
            Operator::Add => left + right,
            Operator::Subtract => left - right,
            Operator::Multiply => left * right,
            Operator::Divide => left / right,
            Operator::Remainder => left % right,
            Operator::Power => left.powf(right),
            Operator::Atan2 => left.atan2(right),
            Operator::Equal => f64::from(left == right),
            Operator::NotEqual => f64::from(left != right),
            Operator::Less => f64::from(left < right),
            Operator::AtMost => f64::from(left <= right),
            Operator::Greater => f64::from(left > right),
            Operator::AtLeast => f64::from(left >= right),
        }
    }
}

/// An operator, and whether it has the modifier `bool`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Operation {
    pub(crate) operator: Operator,
    pub(crate) is_bool: bool,
}

impl Operation {
    /// Returns whether this is a comparison without `bool`, which keeps or drops values rather than computing new ones.
    pub(crate) fn is_filter(self) -> bool {
        self.operator.is_comparison() && !self.is_bool
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SetOperator {
    And,
    Or,
    Unless,
}

/// An operation between two vectors. Each series of `many` is combined with the series of `one` that agrees with it on
/// the `matching` labels.
pub(crate) struct Join {
    pub(crate) operation: Operation,
    pub(crate) matching: Grouping,
    /// The side that provides the result's labels: the left one, except with `group_right`.
    pub(crate) many: Vector,
    pub(crate) one: Vector,
    pub(crate) is_many_left: bool,
    /// The labels to copy from `one` to the result. `None` for one-to-one matching.
    pub(crate) group: Option<Vec<String>>,
}

/// The labels by which series are grouped or matched.
pub(crate) enum Grouping {
    /// `by` or `on`.
    Only(Vec<String>),
    /// `without` or `ignoring`. Both also leave out the metric name.
    Except(Vec<String>),
}

impl Grouping {
    pub(crate) fn keeps(&self, name: &str) -> bool {
        match self {
            Grouping::Only(names) => names.iter().any(|listed| listed == name),
            Grouping::Except(names) => name != NAME && names.iter().all(|listed| listed != name),
        }
    }

    pub(crate) fn of(&self, labels: &Labels) -> Labels {
        labels.filter(|name| self.keeps(name))
    }
}

pub(crate) enum Aggregation {
    Reduce(Reduction),
    Quantile(Scalar),
    /// `topk` or `bottomk`.
    First(Scalar, Order),
    /// `count_values`, with the name of the label that receives each value.
    CountValues(String),
}

/// An aggregation that can be computed incrementally, without keeping the values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reduction {
    Sum,
    Average,
    Min,
    Max,
    Count,
    Group,
    Deviation,
    Variance,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Ascending,
    Descending,
}

impl Order {
    /// Compares two values in this order. NaN comes last in both orders.
    pub(crate) fn compare(self, a: f64, b: f64) -> std::cmp::Ordering {
        let numbers = if self == Order::Ascending { a.partial_cmp(&b) } else { b.partial_cmp(&a) };
        numbers.unwrap_or_else(|| a.is_nan().cmp(&b.is_nan()))
    }
}

pub(crate) enum HistogramFunction {
    Quantile(Scalar),
    /// `histogram_fraction`, with the lower and upper bound.
    Fraction(Scalar, Scalar),
}

/// Where a label's new value comes from.
pub(crate) enum Relabelling {
    Replace { source: String, pattern: Regex, replacement: String },
    Join { sources: Vec<String>, separator: String },
}
