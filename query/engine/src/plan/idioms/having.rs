//! Spells out the comparisons of `min` and `max` in `HAVING` and `QUALIFY`.
//!
//! Only a direct comparison with a number makes `max(fields['took'])` a maximum of numbers: see
//! `corrections::comparisons`. An alias, `BETWEEN` or `IN` would hide it.
use super::{calls, normalized};
use datafusion::sql::sqlparser::ast::BinaryOperator::{self, And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
use datafusion::sql::sqlparser::ast::{Expr, Select, SelectItem, UnaryOperator, Value, visit_expressions};
use std::ops::ControlFlow;

/// A longer list after `IN` would become too deep a condition.
const LISTED_MAX: usize = 20;

pub(super) fn translate(select: &mut Select) {
    for condition in select.having.iter_mut().chain(&mut select.qualify) {
        spell_out(condition, &select.projection);
    }
}

/// Recursion is bounded by the limit on the depth of a query's text.
fn spell_out(condition: &mut Expr, columns: &[SelectItem]) {
    let compared = |value: &Expr, op, other: &Expr| Some(binary(extreme(value, columns)?, op, other.clone()));
    let spelled_out = match condition {
        Expr::Nested(inner) | Expr::UnaryOp { op: UnaryOperator::Not, expr: inner } => {
            return spell_out(inner, columns);
        }
        Expr::BinaryOp { left, op: And | Or, right } => {
            spell_out(left, columns);
            return spell_out(right, columns);
        }
        Expr::BinaryOp { left, op: Eq | NotEq | Lt | LtEq | Gt | GtEq, right } => {
            for operand in [left, right] {
                if let Some(call) = extreme(operand, columns) {
                    **operand = call;
                }
            }
            return;
        }
        Expr::Between { expr, negated, low, high } if is_number(low) && is_number(high) => {
            let bounds = compared(expr, GtEq, low).zip(compared(expr, LtEq, high));
            bounds.map(|(low, high)| negate_if(*negated, binary(low, And, high)))
        }
        Expr::InList { expr, list, negated } if list.len() <= LISTED_MAX && list.iter().all(is_number) => {
            let tests = list.iter().filter_map(|item| compared(expr, Eq, item));
            tests.reduce(|any, test| binary(any, Or, test)).map(|any| negate_if(*negated, any))
        }
        _ => None,
    };
    if let Some(spelled_out) = spelled_out {
        *condition = spelled_out;
    }
}

/// The call of `min` or `max` that a value is, or is the alias of.
fn extreme(value: &Expr, columns: &[SelectItem]) -> Option<Expr> {
    match value {
        Expr::Nested(inner) => extreme(inner, columns),
        Expr::Identifier(name) => columns.iter().find_map(|column| match column {
            SelectItem::ExprWithAlias { expr, alias } if normalized(alias) == normalized(name) => {
                // Within this clause, its arguments would be taken for aliases too.
                extreme(expr, &[]).filter(|call| !mentions_alias(call, columns))
            }
            _ => None,
        }),
        Expr::Function(call) if matches!(calls::name(call).as_str(), "min" | "max") => {
            calls::may_be_copied(value).then(|| value.clone())
        }
        _ => None,
    }
}

fn mentions_alias(call: &Expr, columns: &[SelectItem]) -> bool {
    let is_alias = |name: String| {
        columns.iter().any(|it| matches!(it, SelectItem::ExprWithAlias { alias, .. } if normalized(alias) == name))
    };
    let find = |part: &Expr| match part {
        Expr::Identifier(name) if is_alias(normalized(name)) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    visit_expressions(call, find).is_break()
}

fn is_number(expr: &Expr) -> bool {
    match expr {
        Expr::Value(value) => matches!(value.value, Value::Number(..)),
        Expr::Nested(inner) | Expr::UnaryOp { expr: inner, .. } => is_number(inner),
        Expr::BinaryOp { left, right, .. } => is_number(left) && is_number(right),
        _ => false,
    }
}

fn binary(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) }
}

fn negate_if(is_negated: bool, condition: Expr) -> Expr {
    let expr = Box::new(condition);
    if is_negated { Expr::UnaryOp { op: UnaryOperator::Not, expr } } else { Expr::Nested(expr) }
}
