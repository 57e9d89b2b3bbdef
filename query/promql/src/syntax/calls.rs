//! Parses calls of functions and aggregations, and checks the types of the arguments.
use super::cursor::Cursor;
use super::{EXPERIMENTAL, Parser, type_name};
use crate::error::unevaluable;
use crate::functions::{native, pointwise, range};
use crate::labels::{Comparison, Labels, Matcher, NAME};
use crate::pattern;
use crate::tree::{
    Aggregation, Expression, Grouping, HistogramFunction, Order, Range, Reduction, Relabelling, Samples, Scalar, Vector,
};
use metlog_engine::Error;

const REDUCTIONS: [(&str, Reduction); 8] = [
    ("sum", Reduction::Sum),
    ("avg", Reduction::Average),
    ("min", Reduction::Min),
    ("max", Reduction::Max),
    ("count", Reduction::Count),
    ("group", Reduction::Group),
    ("stddev", Reduction::Deviation),
    ("stdvar", Reduction::Variance),
];

const OTHER_AGGREGATIONS: [&str; 6] = ["topk", "bottomk", "quantile", "count_values", "limitk", "limit_ratio"];

/// The names that need a feature flag in Prometheus. The last three are modifiers that look like calls.
const EXPERIMENTAL_NAMES: &str = "double_exponential_smoothing end histogram_quantiles info limit_ratio limitk \
    mad_over_time max_of min_of range sort_by_label sort_by_label_desc start start_timestamp step ts_of_first_over_time \
    ts_of_last_over_time ts_of_max_over_time ts_of_min_over_time fill fill_left fill_right";

/// Returns the canonical name of an aggregation. Unlike functions, aggregations are case-insensitive.
fn aggregation_name(name: &str) -> Option<&'static str> {
    let mut names = REDUCTIONS.iter().map(|(known, _)| *known).chain(OTHER_AGGREGATIONS);
    names.find(|known| known.eq_ignore_ascii_case(name))
}

impl<'t> Parser<'t> {
    /// Returns whether the name that was just read starts a call, rather than a selector.
    pub(super) fn is_call(&self, name: &str) -> bool {
        let mut ahead = self.cursor;
        ahead.is_at("(") || (aggregation_name(name).is_some() && (ahead.take("by") || ahead.take("without")))
    }

    /// Parses the rest of a call, after the name. `start` is the position of the name, for errors.
    pub(super) fn call(&mut self, name: &'t str, start: Cursor<'t>) -> Result<Expression, Error> {
        let aggregation = aggregation_name(name);
        let name = aggregation.unwrap_or(name);
        if EXPERIMENTAL_NAMES.split(' ').any(|known| known == name) {
            return Err(start.error(format!("`{name}` {EXPERIMENTAL}")));
        }
        self.is_ordered |= matches!(name, "sort" | "sort_desc" | "topk" | "bottomk");
        let mut grouping = self.grouping("by", "without")?;
        self.cursor.expect("(")?;
        let given = self.list(")", |parser| Ok((parser.cursor, parser.expression()?)))?;
        let mut arguments = Arguments { name, start, given: given.into_iter() };
        if aggregation.is_some() && grouping.is_none() {
            grouping = self.grouping("by", "without")?;
        }
        let call = match aggregation {
            Some(_) => Expression::Vector(arguments.aggregate(grouping.unwrap_or(Grouping::Only(Vec::new())))?),
            None => arguments.function()?,
        };
        arguments.given.next().map_or(Ok(call), |(at, _)| Err(at.error(format!("too many arguments for `{name}`"))))
    }
}

/// The arguments of a call that have not been used yet.
struct Arguments<'t> {
    name: &'t str,
    start: Cursor<'t>,
    given: std::vec::IntoIter<(Cursor<'t>, Expression)>,
}

/// Defines a method that takes the next argument, which must have this type.
macro_rules! argument {
    ($method:ident, $variant:ident, $type:ty, $expected:literal) => {
        fn $method(&mut self) -> Result<$type, Error> {
            match self.given.next() {
                Some((_, Expression::$variant(value))) => Ok(value),
                Some((at, other)) => {
                    Err(at.error(format!("`{}` needs {} here, not {}", self.name, $expected, type_name(&other))))
                }
                None => Err(self.start.error(format!("`{}` needs another argument: {}", self.name, $expected))),
            }
        }
    };
}

impl Arguments<'_> {
    argument!(scalar, Scalar, Scalar, "a scalar");
    argument!(unboxed_vector, Vector, Vector, "an instant vector");
    argument!(range, Range, Range, "a range vector such as `up[5m]`");
    argument!(text, Text, String, "a string");

    fn vector(&mut self) -> Result<Box<Vector>, Error> {
        self.unboxed_vector().map(Box::new)
    }

    fn is_empty(&self) -> bool {
        self.given.as_slice().is_empty()
    }

    /// Takes the next argument as a label name. An empty name is reported as an evaluation error rather than a parse
    /// error, to match Prometheus, which detects it only during evaluation.
    fn label(&mut self) -> Result<String, Error> {
        let invalid = unevaluable(format!("invalid label name \"\" in `{}`", self.name));
        Some(self.text()?).filter(|label| !label.is_empty()).ok_or(invalid)
    }

    fn aggregate(&mut self, mut grouping: Grouping) -> Result<Vector, Error> {
        let aggregation = match (REDUCTIONS.iter().find(|(name, _)| *name == self.name), self.name) {
            (Some((_, reduction)), _) => Aggregation::Reduce(*reduction),
            (None, "topk") => Aggregation::First(self.scalar()?, Order::Descending),
            (None, "bottomk") => Aggregation::First(self.scalar()?, Order::Ascending),
            (None, "quantile") => Aggregation::Quantile(self.scalar()?),
            (None, _) => {
                let label = self.label()?;
                if let Grouping::Only(labels) = &mut grouping {
                    labels.push(label.clone());
                }
                Aggregation::CountValues(label)
            }
        };
        Ok(Vector::Aggregate(aggregation, grouping, self.vector()?))
    }

    fn function(&mut self) -> Result<Expression, Error> {
        Ok(match self.name {
            "time" => Expression::Scalar(Scalar::Time),
            "pi" => Expression::Scalar(Scalar::Number(std::f64::consts::PI)),
            "scalar" => Expression::Scalar(Scalar::Only(self.vector()?)),
            _ => Expression::Vector(self.vector_function()?),
        })
    }

    fn vector_function(&mut self) -> Result<Vector, Error> {
        if let Some(function) = range::find(self.name) {
            let before = (function.scalar_at == Some(0)).then(|| self.scalar()).transpose()?;
            let range = self.range()?;
            let after = (function.scalar_at == Some(1)).then(|| self.scalar()).transpose()?;
            return Ok(Vector::OverRange(function, range, before.or(after).into_iter().collect()));
        }
        if let Some(statistic) = native::find(self.name) {
            return Ok(Vector::OfNativeHistograms(self.name.to_owned(), statistic, self.vector()?));
        }
        if let Some((function, takes)) = pointwise::find(self.name) {
            let input = match takes {
                pointwise::Arguments::OptionalVector if self.is_empty() => Box::new(Vector::Constant(Scalar::Time)),
                _ => self.vector()?,
            };
            let scalars = match takes {
                pointwise::Arguments::Scalars(count) => (0..count).map(|_| self.scalar()).collect::<Result<_, _>>()?,
                pointwise::Arguments::OptionalScalar if self.is_empty() => vec![Scalar::Number(1.0)],
                pointwise::Arguments::OptionalScalar => vec![self.scalar()?],
                pointwise::Arguments::OptionalVector => Vec::new(),
            };
            return Ok(Vector::Map(function, input, scalars));
        }
        Ok(match self.name {
            "vector" => Vector::Constant(self.scalar()?),
            "timestamp" => Vector::Timestamp(self.vector()?),
            "sort" => Vector::Sort(self.vector()?, Order::Ascending),
            "sort_desc" => Vector::Sort(self.vector()?, Order::Descending),
            "absent" => {
                let input = self.vector()?;
                let labels =
                    if let Vector::Select(matchers, _) = &*input { implied(matchers) } else { Labels::default() };
                Vector::Absent(input, labels)
            }
            "absent_over_time" => {
                let range = self.range()?;
                let labels =
                    if let Samples::Stored(matchers) = &range.samples { implied(matchers) } else { Labels::default() };
                Vector::Absent(Box::new(Vector::OverRange(&range::PRESENCE, range, Vec::new())), labels)
            }
            "histogram_quantile" => Vector::Histogram(HistogramFunction::Quantile(self.scalar()?), self.vector()?),
            "histogram_fraction" => {
                Vector::Histogram(HistogramFunction::Fraction(self.scalar()?, self.scalar()?), self.vector()?)
            }
            "label_replace" => {
                let input = self.vector()?;
                let label = self.label()?;
                let replacement = self.text()?;
                let source = self.text()?;
                let pattern = pattern::anchored(&self.text()?)?;
                Vector::Relabel(input, label, Relabelling::Replace { source, pattern, replacement })
            }
            "label_join" => {
                let input = self.vector()?;
                let label = self.label()?;
                let separator = self.text()?;
                let sources = (0..self.given.len()).map(|_| self.label()).collect::<Result<_, _>>()?;
                Vector::Relabel(input, label, Relabelling::Join { sources, separator })
            }
            name => return Err(self.start.error(format!("unknown function `{name}`"))),
        })
    }
}

/// Returns the labels that `absent` gives to its result: one for each `=` matcher, except on the metric name. A later
/// matcher on the same label removes the label again. For example, `absent(up{a="1", b="2", b="3"})` has only the label
/// `a="1"`.
fn implied(matchers: &[Matcher]) -> Labels {
    let mut has_equal = hashbrown::HashSet::new();
    Labels::new(matchers.iter().filter(|matcher| matcher.name != NAME).map(|matcher| {
        let is_first_equal = matcher.comparison == Comparison::Equal && has_equal.insert(&matcher.name);
        (matcher.name.as_str(), if is_first_equal { matcher.value.as_str() } else { "" })
    }))
}
