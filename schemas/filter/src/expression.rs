//! The syntax tree of a filter, such as `severity<=3 payload~timeout`.
use super::anywhere::Anywhere;
use super::column::Column;
use super::extraction::Extraction;
use super::operator::Operator;
use regex::Regex;
use std::cmp::Ordering;

/// A condition on a row.
#[derive(Debug, Clone)]
pub(super) enum Expression {
    /// All parts must match. The list is never empty.
    And(Vec<Expression>),
    /// At least one part must match. The list is never empty.
    Or(Vec<Expression>),
    Not(Box<Expression>),
    /// A test of one column.
    Is(Column, Test),
    /// A `text`, `anywhere` or `any_field` term, which searches several columns.
    Anywhere(Anywhere),
    /// An `extract` term, which matches every row.
    Extract(Extraction),
    /// A test of the fields of a map that have a short name.
    Named {
        map: String,
        test: FieldTest,
    },
    /// A comparison that stands for a longer condition, its `meaning`: one with a short name, such as `field.env=prod`,
    /// or with the name of a rotated log file, such as `logger=app.log.1`. The operator is never negative.
    Shorthand {
        column: String,
        operator: Operator,
        value: String,
        meaning: Box<Expression>,
    },
}

impl Expression {
    /// Returns this expression and all expressions within it.
    pub(super) fn nodes(&self) -> Vec<&Expression> {
        let inner = match self {
            Expression::And(parts) | Expression::Or(parts) => parts.iter().flat_map(Expression::nodes).collect(),
            Expression::Not(inner) | Expression::Shorthand { meaning: inner, .. } => inner.nodes(),
            _ => Vec::new(),
        };
        [self].into_iter().chain(inner).collect()
    }

    /// Returns whether the condition holds, given `of_term` for its terms. `None` stands for "unknown" in both.
    pub(super) fn outcome(&self, of_term: &dyn Fn(&Expression) -> Option<bool>) -> Option<bool> {
        // One part with the `decisive` outcome settles the whole.
        let joined = |parts: &[Expression], decisive: bool| {
            let mut is_known = true;
            for part in parts {
                match part.outcome(of_term) {
                    Some(outcome) if outcome == decisive => return Some(decisive),
                    outcome => is_known &= outcome.is_some(),
                }
            }
            is_known.then_some(!decisive)
        };

        match self {
            Expression::And(parts) => joined(parts, false),
            Expression::Or(parts) => joined(parts, true),
            Expression::Not(inner) => inner.outcome(of_term).map(|holds| !holds),
            Expression::Shorthand { meaning, .. } => meaning.outcome(of_term),
            Expression::Extract(_) => Some(true),
            Expression::Is(..) | Expression::Anywhere(_) | Expression::Named { .. } => of_term(self),
        }
    }

    /// Calls `visit` for each test on `column` that is not negated, so that the matches can be highlighted.
    pub(super) fn searches(&self, column: &str, visit: &mut dyn FnMut(&Test)) {
        match self {
            Expression::And(parts) | Expression::Or(parts) => {
                parts.iter().for_each(|part| part.searches(column, visit))
            }
            // Negated terms and comparisons of the logger or of fields have nothing to highlight.
            Expression::Not(_) | Expression::Extract(_) | Expression::Named { .. } | Expression::Shorthand { .. } => (),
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

/// A comparison of every field that has a short name, such as `route` for `http.route`.
#[derive(Debug, Clone)]
pub struct FieldTest {
    pub(super) name: String,
    /// Never negative.
    pub(super) operator: Operator,
    pub(super) value: String,
    pub(super) wanted: Wanted,
}

#[derive(Debug, Clone)]
pub(super) enum Wanted {
    Plain(Test),
    /// The value has a unit. `took>1s` is about the fields that have a unit too, as `took_ms=9` and `took=9ms` do.
    WithUnit(Order),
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
    pub(super) fn from_operator(operator: Operator) -> Option<Order> {
        [Order::Less, Order::AtMost, Order::Greater, Order::AtLeast].into_iter().find(|it| it.operator() == operator)
    }

    pub(super) fn operator(self) -> Operator {
        match self {
            Order::Less => Operator::Less,
            Order::AtMost => Operator::AtMost,
            Order::Greater => Operator::Greater,
            Order::AtLeast => Operator::AtLeast,
        }
    }

    /// Returns whether a value passes, given how the value compares with the bound.
    pub(super) fn allows(self, ordering: Ordering) -> bool {
        match self {
            Order::Less => ordering.is_lt(),
            Order::AtMost => ordering.is_le(),
            Order::Greater => ordering.is_gt(),
            Order::AtLeast => ordering.is_ge(),
        }
    }

    /// Returns the comparison that a non-null value passes exactly when it fails this one: `>=` for `<`.
    pub(super) fn negated(self) -> Order {
        match self {
            Order::Less => Order::AtLeast,
            Order::AtMost => Order::Greater,
            Order::Greater => Order::AtMost,
            Order::AtLeast => Order::Less,
        }
    }
}

/// A value from the filter, parsed as the type of the column that it is compared with.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Literal {
    Text(String),
    Whole(i64),
    /// A finite number, so neither NaN nor an infinity.
    Number(f64),
    /// An integer that is too large for a double to hold exactly. Used only when a map's values are compared by order,
    /// as in `fields.id>9007199254740993`.
    Long(i128),
    /// Microseconds since 1970.
    Time(i64),
    Boolean(bool),
}
