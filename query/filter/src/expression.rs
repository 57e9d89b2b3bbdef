//! A filter's syntax tree.
use super::anywhere::Anywhere;
use super::column::Column;
use regex::Regex;
use std::cmp::Ordering;

/// A condition on a row.
#[derive(Debug, Clone)]
pub(super) enum Expression {
    /// At least one.
    And(Vec<Expression>),
    /// At least one.
    Or(Vec<Expression>),
    Not(Box<Expression>),
    Is(Column, Test),
    Anywhere(Anywhere),
    /// `logger=name`, where `name` may be that of a rotated file.
    Rotation {
        name: String,
        meaning: Box<Expression>,
    },
}

impl Expression {
    /// Visits each text search on a column that a row must or may match.
    pub(super) fn searches(&self, column: &str, visit: &mut dyn FnMut(&Test)) {
        match self {
            Expression::And(parts) | Expression::Or(parts) => {
                parts.iter().for_each(|part| part.searches(column, visit))
            }
            // Negated searches and comparisons have no matches to find.
            Expression::Not(_) | Expression::Rotation { .. } => (),
            Expression::Anywhere(search) => {
                if let Some(pattern) = search.pattern(column) {
                    visit(&Test::Matches(pattern.clone()));
                }
            }
            Expression::Is(at, test) => {
                if at.name == column && at.key.is_none() {
                    visit(test);
                }
            }
        }
    }
}

/// A condition on a value or, for a list, on any of its items.
#[derive(Debug, Clone)]
pub(super) enum Test {
    Equal(Literal),
    Order(Order, Literal),
    Matches(Regex),
    Contains(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    Less,
    AtMost,
    Greater,
    AtLeast,
}

impl Order {
    pub(super) fn sign(self) -> &'static str {
        match self {
            Order::Less => "<",
            Order::AtMost => "<=",
            Order::Greater => ">",
            Order::AtLeast => ">=",
        }
    }

    /// True if a value with this ordering against the bound passes.
    pub(super) fn allows(self, ordering: Ordering) -> bool {
        match self {
            Order::Less => ordering.is_lt(),
            Order::AtMost => ordering.is_le(),
            Order::Greater => ordering.is_gt(),
            Order::AtLeast => ordering.is_ge(),
        }
    }

    /// The opposite comparison, for non-null values.
    pub(super) fn negated(self) -> Order {
        match self {
            Order::Less => Order::AtLeast,
            Order::AtMost => Order::Greater,
            Order::Greater => Order::AtMost,
            Order::AtLeast => Order::Less,
        }
    }
}

/// A value with its column's type.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Literal {
    Text(String),
    Whole(i64),
    /// Finite.
    Number(f64),
    /// A bound for a map's values that a double would round.
    Long(i128),
    /// Microseconds since 1970.
    Time(i64),
    Truth(bool),
}
