//! Defines the conditions that are pushed down into a scan, and recognises them in DataFusion's expressions.
//!
//! A scan turns each filter into a [`Predicate`] once. For example, `fields['app'] = 'shop'` becomes a test with the
//! [`Subject`] `fields['app']` and the [`Op`] `= 'shop'`. Each place that rows come from then uses the predicates that
//! it understands, as the table below shows.
//!
//! | module | makes | for |
//! |---|---|---|
//! | [`hot`] | a pushdown | the hot rows of this listener and of its peers |
//! | [`terms`] | the terms that a row must contain | search indexes, and the pages of objects without an index |
//! | [`substrings`] | the texts that a payload must contain | log files |
//!
//! The filters that DataFusion pushes into Parquet arrive later, as physical expressions, which [`physical`] reads.
//! Predicates also choose objects: `time_range` finds the allowed times, and `trace_index` finds the named traces.
//!
//! **Invariant.** Apart from [`Predicate::Unknown`] parts, a predicate means exactly what the expression means, also
//! for nulls. A module that uses a predicate may approximate it, but must keep at least the rows for which the
//! predicate is true.
pub(crate) mod hot;
pub(crate) mod pattern;
pub(crate) mod physical;
pub(crate) mod substrings;
pub(crate) mod terms;

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{BinaryExpr, Expr, Like, Operator};
use metlog_read::fields;
use metlog_read::filter::{self, Comparison};
use pattern::{Element, like_parts};

/// A condition on a row, in SQL's logic of true, false and null.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Predicate {
    And(Box<[Predicate; 2]>),
    Or(Box<[Predicate; 2]>),
    /// Also stands for the negated operators, such as `not like` and `!~`. The negation of null is null.
    Not(Box<Predicate>),
    /// `is true`: like the inner predicate, but false instead of null.
    IsTrue(Box<Predicate>),
    Test(Subject, Op),
    /// An expression that is not recognised. Both the expression and its negation may be true for any row.
    Unknown,
}

/// The part of a row that a predicate tests.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Subject {
    Column(String),
    /// `map['key']`.
    Entry {
        map: String,
        key: String,
    },
    /// `exception_text(map)`.
    ExceptionText {
        map: String,
    },
    /// `map_values(map)`.
    MapValues {
        map: String,
    },
    /// `attribute_values(column, key)`, of a span's events or links. The key is `None` unless it is a constant.
    AttributeValues {
        column: String,
        key: Option<String>,
    },
    /// A cast. A value that cannot be converted fails the query if `can_fail`, and becomes null otherwise.
    Cast {
        of: Box<Subject>,
        to: DataType,
        can_fail: bool,
    },
}

/// An operator and its constant operands, applied to a [`Subject`].
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Op {
    IsNull,
    IsNotNull,
    /// One of `=`, `!=`, `<`, `<=`, `>` and `>=`, with the subject on its left.
    Compare(Operator, ScalarValue),
    Between {
        low: ScalarValue,
        high: ScalarValue,
    },
    In(Vec<ScalarValue>),
    Like {
        parts: Vec<Element>,
        ignores_case: bool,
    },
    /// `ignores_case` is true for `~*`. A pattern may also begin with `(?i)` itself.
    Regex {
        pattern: String,
        ignores_case: bool,
    },
    Contains(String),
    StartsWith(String),
    EndsWith(String),
    /// The subject is a list that contains this text.
    HasItem(String),
    /// The subject is a map, and this regular expression matches the value of a field that is no label.
    AnyFieldMatches(String),
    /// The subject is a map, and a field passes this comparison, whose column is a short name such as `route`.
    FieldMatches(Comparison),
}

impl Predicate {
    /// Returns one predicate for each filter of a scan.
    pub(crate) fn of_filters(filters: &[Expr]) -> Vec<Predicate> {
        filters.iter().map(Predicate::from_expr).collect()
    }

    pub(crate) fn from_expr(filter: &Expr) -> Predicate {
        let both = |left: &Expr, right: &Expr| Box::new([Predicate::from_expr(left), Predicate::from_expr(right)]);
        match filter {
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => Predicate::And(both(left, right)),
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => Predicate::Or(both(left, right)),
            Expr::Not(inner) => Predicate::Not(Box::new(Predicate::from_expr(inner))),
            Expr::IsTrue(inner) => Predicate::IsTrue(Box::new(Predicate::from_expr(inner))),
            _ => Predicate::of_test(filter).unwrap_or(Predicate::Unknown),
        }
    }

    /// Returns true if the predicate only compares columns with constants, and `is_meant` accepts each column's name.
    /// Such a predicate cannot fail on any row. `dt = '2026-01-02' or hour in (3, 4)` qualifies, but
    /// `cast(dt as int) = 1` does not.
    pub(crate) fn only_compares(&self, is_meant: &impl Fn(&str) -> bool) -> bool {
        match self {
            Predicate::And(sides) | Predicate::Or(sides) => sides.iter().all(|side| side.only_compares(is_meant)),
            // Only `not between` and `not in` occur, because the planner rewrites other negated comparisons.
            Predicate::Not(inner) => {
                matches!(**inner, Predicate::Test(_, Op::Between { .. } | Op::In(_))) && inner.only_compares(is_meant)
            }
            Predicate::Test(Subject::Column(column), Op::Compare(..) | Op::Between { .. } | Op::In(_)) => {
                is_meant(column)
            }
            _ => false,
        }
    }

    /// Recognises a single operator. Add new operators here.
    fn of_test(filter: &Expr) -> Option<Predicate> {
        let constant = |expr: &Expr| expr.as_literal().cloned();
        let (subject, op, is_negated): (&Expr, Op, bool) = match filter {
            Expr::IsNull(subject) => (subject, Op::IsNull, false),
            Expr::IsNotNull(subject) => (subject, Op::IsNotNull, false),
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
                Operator::Eq | Operator::NotEq | Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq => {
                    match constant(right) {
                        Some(constant) => (left, Op::Compare(*op, constant), false),
                        None => (right, Op::Compare(op.swap()?, constant(left)?), false),
                    }
                }
                Operator::RegexMatch | Operator::RegexIMatch | Operator::RegexNotMatch | Operator::RegexNotIMatch => {
                    let ignores_case = matches!(op, Operator::RegexIMatch | Operator::RegexNotIMatch);
                    let is_negated = matches!(op, Operator::RegexNotMatch | Operator::RegexNotIMatch);
                    (left, Op::Regex { pattern: text(right)?, ignores_case }, is_negated)
                }
                _ => return None,
            },
            Expr::Between(test) => {
                (&test.expr, Op::Between { low: constant(&test.low)?, high: constant(&test.high)? }, test.negated)
            }
            Expr::InList(test) => {
                (&test.expr, Op::In(test.list.iter().map(constant).collect::<Option<_>>()?), test.negated)
            }
            Expr::Like(Like { negated, expr, pattern, escape_char: None | Some('\\'), case_insensitive }) => {
                let pattern = text(pattern)?;
                (expr, Op::Like { parts: like_parts(&pattern), ignores_case: *case_insensitive }, *negated)
            }
            Expr::ScalarFunction(call) => match (call.name(), call.args.as_slice()) {
                ("contains", [subject, part]) => (subject, Op::Contains(text(part)?), false),
                ("starts_with", [subject, prefix]) => (subject, Op::StartsWith(text(prefix)?), false),
                ("ends_with", [subject, suffix]) => (subject, Op::EndsWith(text(suffix)?), false),
                ("array_has", [list, item]) => (uncast(list), Op::HasItem(text(item)?), false),
                (fields::FUNCTION, [map, pattern]) => (map, Op::AnyFieldMatches(text(pattern)?), false),
                (fields::BY_NAME, [map, name, sign, value]) => {
                    let operator = filter::Operator::from_sign(&text(sign)?)?;
                    (map, Op::FieldMatches(Comparison { column: text(name)?, operator, value: text(value)? }), false)
                }
                _ => return None,
            },
            _ => return None,
        };
        let test = Predicate::Test(Subject::from_expr(subject)?, op);
        Some(if is_negated { Predicate::Not(Box::new(test)) } else { test })
    }
}

impl Subject {
    /// Recognises a subject. Returns `None` if `expr` is not one of the known ways to take a value from a row.
    pub(crate) fn from_expr(expr: &Expr) -> Option<Subject> {
        let cast = |of: &Expr, to: &DataType, can_fail| {
            Some(Subject::Cast { of: Box::new(Subject::from_expr(of)?), to: to.clone(), can_fail })
        };
        match expr {
            Expr::Column(column) => Some(Subject::Column(column.name.clone())),
            Expr::Cast(it) => cast(&it.expr, it.field.data_type(), true),
            Expr::TryCast(it) => cast(&it.expr, it.field.data_type(), false),
            Expr::ScalarFunction(call) => {
                let (first, others) = call.args.split_first()?;
                let column = first.try_as_col()?.name.clone();
                match (call.name(), others) {
                    ("get_field", [key]) => Some(Subject::Entry { map: column, key: text(key)? }),
                    ("exception_text", []) => Some(Subject::ExceptionText { map: column }),
                    ("map_values", []) => Some(Subject::MapValues { map: column }),
                    ("attribute_values", [key]) => Some(Subject::AttributeValues { column, key: text(key) }),
                    _ => None,
                }
            }
            _ => None,
        }
    }
}

/// Returns the text of a constant, or `None` if the constant is null or has another type.
pub(crate) fn as_text(constant: &ScalarValue) -> Option<&str> {
    constant.try_as_str().flatten()
}

fn text(expr: &Expr) -> Option<String> {
    as_text(expr.as_literal()?).map(str::to_owned)
}

/// Strips a cast to a list of texts, which the planner adds only to rename the list's item field.
fn uncast(list: &Expr) -> &Expr {
    match list {
        Expr::Cast(cast) if matches!(cast.field.data_type(), DataType::List(item) if item.data_type().is_string()) => {
            &cast.expr
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::functions::core::expr_fn::get_field;
    use datafusion::logical_expr::{ident, lit};

    #[test]
    fn only_plain_comparisons_of_the_meant_column_count() {
        let hour = || ident("hour");
        for (filter, expected) in [
            (hour().not_eq(lit(3)), true),
            (lit(3).lt(hour()).and(hour().not_between(lit(5), lit(7))), true),
            (hour().eq(lit(3)).or(hour().in_list(vec![lit(5), lit(7)], true)), true),
            (hour().eq(lit(3)).or(ident("pid").eq(lit(3))), false),
            (hour().in_list(vec![lit(5), ident("pid")], false), false),
            (datafusion::logical_expr::cast(hour(), DataType::Int8).eq(lit(3)), false),
            ((lit(1) / hour()).eq(lit(3)), false),
            (hour().not_like(lit("3%")), false),
            (hour().is_null(), false),
            (lit(true), false),
        ] {
            assert_eq!(Predicate::from_expr(&filter).only_compares(&|column| column == "hour"), expected, "{filter}");
        }
    }

    #[test]
    fn each_source_takes_only_what_cannot_lose_a_row() {
        let is_shop = || get_field(ident("fields"), "app").eq(lit("shop"));
        let unknown = || ident("logger").eq(ident("hostname"));
        // `expected` says whether the filter is used for hot rows, and in indexes.
        for (filter, expected) in [
            (is_shop(), [true, true]),
            (lit("shop").eq(get_field(ident("fields"), "app")), [true, true]),
            (is_shop().and(unknown()), [true, true]),
            (is_shop().or(unknown()), [false, false]),
            (Expr::Not(Box::new(is_shop())), [true, false]),
            (Expr::Not(Box::new(is_shop().is_true())), [false, false]),
            (Expr::Not(Box::new(is_shop().and(unknown()))), [false, false]),
            (get_field(ident("fields"), "app").eq(lit(ScalarValue::Utf8(None))), [false, false]),
            (ident("payload").not_like(lit("%refused%")), [true, false]),
            (ident("logger").not_eq(lit("app.log")), [true, false]),
        ] {
            let predicates = [Predicate::from_expr(&filter)];
            let is_used =
                [!hot::pushdown(&predicates, None).conditions.is_empty(), !terms::clauses(&predicates).is_empty()];
            assert_eq!(is_used, expected, "{filter}");
        }
    }
}
