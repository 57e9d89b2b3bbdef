//! Spells out the comparisons of `min` and `max` in `HAVING` and `QUALIFY`.
//!
//! Only a direct comparison with a number makes `max(fields['took'])` a maximum of numbers: see
//! `corrections::comparisons`. An alias, `BETWEEN` or `IN` would hide it.
use super::{calls, normalized};
use datafusion::sql::sqlparser::ast::BinaryOperator::{self, And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
use datafusion::sql::sqlparser::ast::{Expr, Select, SelectItem, UnaryOperator, Value, Visit, visit_expressions};
use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

/// A longer list after `IN` would become too deep a condition.
const LISTED_MAX: usize = 20;

/// The values of a `SELECT`, by their aliases.
type Aliases<'s> = HashMap<String, &'s Expr>;

pub(super) fn translate(select: &mut Select) {
    // A column of the input hides an alias of the same name. `QUALIFY` sees all of those, and they are not known yet.
    if let Some(condition) = &mut select.qualify {
        spell_out(condition, &Aliases::new());
    }
    let Some(condition) = &mut select.having else { return };
    let mut aliases = Aliases::new();
    for column in &select.projection {
        if let SelectItem::ExprWithAlias { expr, alias } = column {
            aliases.insert(normalized(alias), expr);
        }
    }
    let names: HashSet<String> = aliases.keys().cloned().collect();
    let mut inputs = names_in(&select.projection);
    inputs.extend(names_in(&select.group_by));
    // Within `HAVING`, the arguments of a call may be taken for aliases too.
    aliases.retain(|name, value| !inputs.contains(name) && names_in::<Expr>(value).is_disjoint(&names));
    spell_out(condition, &aliases);
}

/// Recursion is bounded by the limit on the depth of a query's text.
fn spell_out(condition: &mut Expr, aliases: &Aliases) {
    let compared = |value: &Expr, op, other: &Expr| Some(binary(extreme(value, aliases)?, op, other.clone()));
    let spelled_out = match condition {
        Expr::Nested(inner) | Expr::UnaryOp { op: UnaryOperator::Not, expr: inner } => {
            return spell_out(inner, aliases);
        }
        Expr::BinaryOp { left, op: And | Or, right } => {
            spell_out(left, aliases);
            return spell_out(right, aliases);
        }
        Expr::BinaryOp { left, op: Eq | NotEq | Lt | LtEq | Gt | GtEq, right } => {
            for operand in [left, right] {
                if let Some(call) = extreme(operand, aliases) {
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
fn extreme(value: &Expr, aliases: &Aliases) -> Option<Expr> {
    match value {
        Expr::Nested(inner) => extreme(inner, aliases),
        Expr::Identifier(name) => extreme(aliases.get(&normalized(name))?, &Aliases::new()),
        Expr::Function(call) if matches!(calls::name(call).as_str(), "min" | "max") => {
            calls::may_be_copied(value).then(|| value.clone())
        }
        _ => None,
    }
}

fn names_in<V: Visit>(clause: &V) -> HashSet<String> {
    let mut names = HashSet::new();
    _ = visit_expressions(clause, |part| {
        match part {
            Expr::Identifier(name) => names.extend([normalized(name)]),
            Expr::CompoundIdentifier(parts) => names.extend(parts.last().map(normalized)),
            _ => (),
        }
        ControlFlow::<()>::Continue(())
    });
    names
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
