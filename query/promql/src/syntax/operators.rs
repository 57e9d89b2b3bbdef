//! Parses unary and binary operators by precedence, with their modifiers for vector matching.
use super::{OPERATORS_MAX, Parser, type_name};
use crate::functions::pointwise::NEGATE;
use crate::tree::{Expression, Grouping, Join, Operation, Operator, Scalar, SetOperator, Vector};
use metlog_engine::Error;

#[derive(Clone, Copy)]
pub(super) enum Infix {
    Value(Operator),
    Set(SetOperator),
}

/// The precedence of `^`. Unlike all other operators, `^` is right-associative and binds more tightly than a sign.
pub(super) const POWER: u8 = 5;

/// The binary operators, each with its precedence. Longer symbols come before their prefixes.
pub(super) const INFIXES: [(&str, (Infix, u8)); 16] = [
    ("+", (Infix::Value(Operator::Add), 3)),
    ("-", (Infix::Value(Operator::Subtract), 3)),
    ("*", (Infix::Value(Operator::Multiply), 4)),
    ("/", (Infix::Value(Operator::Divide), 4)),
    ("%", (Infix::Value(Operator::Remainder), 4)),
    ("^", (Infix::Value(Operator::Power), POWER)),
    ("atan2", (Infix::Value(Operator::Atan2), 4)),
    ("==", (Infix::Value(Operator::Equal), 2)),
    ("!=", (Infix::Value(Operator::NotEqual), 2)),
    ("<=", (Infix::Value(Operator::AtMost), 2)),
    ("<", (Infix::Value(Operator::Less), 2)),
    (">=", (Infix::Value(Operator::AtLeast), 2)),
    (">", (Infix::Value(Operator::Greater), 2)),
    ("and", (Infix::Set(SetOperator::And), 1)),
    ("unless", (Infix::Set(SetOperator::Unless), 1)),
    ("or", (Infix::Set(SetOperator::Or), 0)),
];

/// The modifiers that may follow a binary operator.
#[derive(Default)]
struct Modifiers {
    is_bool: bool,
    matching: Option<Grouping>,
    /// The group modifier: true for `group_left` or false for `group_right`, and the labels to copy.
    group: Option<(bool, Vec<String>)>,
}

impl Parser<'_> {
    /// Parses an expression, consuming only operators with a precedence of at least `least`.
    pub(super) fn binary(&mut self, least: u8) -> Result<Expression, Error> {
        let mut left = self.nested(Self::signed)?;
        loop {
            let at = self.cursor;
            if let Some(trim) = ["</", ">/"].into_iter().find(|trim| at.is_at(trim)) {
                return Err(at.error(format!("`{trim}` is for native histograms, but trimming them is not supported")));
            }
            let Some((infix, right_least)) = self.infix(&INFIXES, least)? else { return Ok(left) };
            let modifiers = self.operator_modifiers()?;
            let right = self.nested(|parser| parser.binary(right_least))?;
            left = combine(infix, modifiers, left, right).map_err(|why| at.error(why.to_string()))?;
        }
    }

    /// Consumes the next operator if it is in `among` and has a precedence of at least `least`. Returns the operator,
    /// and the minimum precedence for parsing its right side.
    pub(super) fn infix(&mut self, among: &[(&str, (Infix, u8))], least: u8) -> Result<Option<(Infix, u8)>, Error> {
        let mut ahead = self.cursor;
        let Some((infix, precedence)) = ahead.take_any(among).filter(|(_, precedence)| *precedence >= least) else {
            return Ok(None);
        };
        self.operators += 1;
        if self.operators > OPERATORS_MAX {
            return Err(self.cursor.error(format!("the expression has more than {OPERATORS_MAX} operators")));
        }
        self.cursor = ahead;
        // The right side takes only operators that bind more tightly, so `a - b - c` is `(a - b) - c`. The exception is
        // `^`: limiting the minimum to `POWER` makes `a ^ b ^ c` mean `a ^ (b ^ c)`.
        Ok(Some((infix, (precedence + 1).min(POWER))))
    }

    fn signed(&mut self) -> Result<Expression, Error> {
        let at = self.cursor;
        let Some(is_minus) = self.cursor.take_any(&[("-", true), ("+", false)]) else { return self.operand() };
        Ok(match self.binary(POWER)? {
            other @ (Expression::Range(_) | Expression::Text(_)) => {
                return Err(at.error(format!("a sign needs a scalar or an instant vector, not {}", type_name(&other))));
            }
            unchanged if !is_minus => unchanged,
            Expression::Scalar(scalar) => {
                Expression::Scalar(Scalar::Binary(Operator::Multiply, Box::new(Scalar::Number(-1.0)), Box::new(scalar)))
            }
            Expression::Vector(vector) => Expression::Vector(Vector::Map(NEGATE, Box::new(vector), Vec::new())),
        })
    }

    fn operator_modifiers(&mut self) -> Result<Modifiers, Error> {
        let mut modifiers = Modifiers { is_bool: self.cursor.take("bool"), ..Modifiers::default() };
        modifiers.matching = self.grouping("on", "ignoring")?;
        if modifiers.matching.is_some()
            && let Some(is_left) = self.cursor.take_any(&[("group_left", true), ("group_right", false)])
        {
            modifiers.group = Some((is_left, if self.cursor.is_at("(") { self.labels()? } else { Vec::new() }));
        }
        Ok(modifiers)
    }

    /// Parses an optional clause such as `by (…)` or `without (…)`, given the two keywords.
    pub(super) fn grouping(&mut self, only: &str, except: &str) -> Result<Option<Grouping>, Error> {
        let Some(is_only) = self.cursor.take_any(&[(only, true), (except, false)]) else { return Ok(None) };
        let labels = self.labels()?;
        Ok(Some(if is_only { Grouping::Only(labels) } else { Grouping::Except(labels) }))
    }
}

/// Why an operator, its modifiers and its operands do not go together.
#[derive(Debug, thiserror::Error)]
enum InvalidOperation {
    #[error("only comparisons take `bool`")]
    BoolWithoutComparison,
    #[error("`and`, `or` and `unless` take no group modifier")]
    GroupedSetOperator,
    #[error("`and`, `or` and `unless` need an instant vector on both sides")]
    SetOperatorWithoutVectors,
    #[error("the label `{label}` is both in `on` and in the group modifier")]
    LabelInOnAndGroup { label: String },
    #[error("an operator needs scalars or instant vectors, not {found}")]
    OperandType { found: &'static str },
    #[error("`on` and `ignoring` need an instant vector on both sides")]
    MatchingWithoutVectors,
    #[error("a comparison of two scalars needs `bool`, as in `1 < bool 2`")]
    ScalarComparisonWithoutBool,
}

fn combine(
    infix: Infix,
    modifiers: Modifiers,
    left: Expression,
    right: Expression,
) -> Result<Expression, InvalidOperation> {
    let Modifiers { is_bool, matching, group } = modifiers;
    let matching = matching.unwrap_or(Grouping::Except(Vec::new()));
    if is_bool && !matches!(infix, Infix::Value(operator) if operator.is_comparison()) {
        return Err(InvalidOperation::BoolWithoutComparison);
    }
    let operation = match infix {
        Infix::Value(operator) => Operation { operator, is_bool },
        Infix::Set(_) if group.is_some() => return Err(InvalidOperation::GroupedSetOperator),
        Infix::Set(operator) => {
            let (Expression::Vector(left), Expression::Vector(right)) = (left, right) else {
                return Err(InvalidOperation::SetOperatorWithoutVectors);
            };
            return Ok(Expression::Vector(Vector::Set { operator, matching, left: left.into(), right: right.into() }));
        }
    };
    let with_scalar = |vector: Vector, scalar, is_scalar_left| {
        Ok(Expression::Vector(Vector::WithScalar { operation, vector: vector.into(), scalar, is_scalar_left }))
    };
    let (Grouping::Only(listed) | Grouping::Except(listed)) = &matching;
    match (left, right) {
        (Expression::Vector(left), Expression::Vector(right)) => {
            let is_many_left = group.as_ref().is_none_or(|(is_left, _)| *is_left);
            let group = group.map(|(_, labels)| labels);
            if let Grouping::Only(on) = &matching
                && let Some(label) = group.iter().flatten().find(|label| on.contains(label))
            {
                return Err(InvalidOperation::LabelInOnAndGroup { label: label.to_string() });
            }
            let (many, one) = if is_many_left { (left, right) } else { (right, left) };
            Ok(Expression::Vector(Vector::Join(Box::new(Join { operation, matching, many, one, is_many_left, group }))))
        }
        (other @ (Expression::Range(_) | Expression::Text(_)), _)
        | (_, other @ (Expression::Range(_) | Expression::Text(_))) => {
            Err(InvalidOperation::OperandType { found: type_name(&other) })
        }
        _ if !listed.is_empty() => Err(InvalidOperation::MatchingWithoutVectors),
        (Expression::Vector(vector), Expression::Scalar(scalar)) => with_scalar(vector, scalar, false),
        (Expression::Scalar(scalar), Expression::Vector(vector)) => with_scalar(vector, scalar, true),
        _ if operation.is_filter() => Err(InvalidOperation::ScalarComparisonWithoutBool),
        (Expression::Scalar(left), Expression::Scalar(right)) => {
            Ok(Expression::Scalar(Scalar::Binary(operation.operator, left.into(), right.into())))
        }
    }
}
