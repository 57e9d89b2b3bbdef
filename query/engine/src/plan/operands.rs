//! Helpers that inspect an operation's operands, shared by the dialect's rules and the workarounds.
use arrow::datatypes::DataType;
use datafusion::logical_expr::{BinaryExpr, Case, Expr, Operator};
use std::iter::once;

/// Returns the operands that an expression's outermost operation compares with each other, such as the three of
/// `BETWEEN`. The list is empty for any other operation.
pub(super) fn compared(expr: &mut Expr) -> Vec<&mut Expr> {
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_comparison(*op) => vec![left, right],
        Expr::Between(test) => vec![&mut test.expr, &mut test.low, &mut test.high],
        Expr::InList(test) => once(&mut *test.expr).chain(&mut test.list).collect(),
        Expr::Case(Case { expr: Some(operand), when_then_expr: arms, .. }) => {
            once(&mut **operand).chain(arms.iter_mut().map(|(value, _)| &mut **value)).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the operands among which an expression's outermost operation chooses its result, such as the results of a
/// `CASE`. The list is empty for any other operation.
pub(super) fn chosen(expr: &mut Expr) -> Vec<&mut Expr> {
    match expr {
        Expr::Case(Case { when_then_expr: arms, else_expr: other, .. }) => {
            arms.iter_mut().map(|(_, then)| then).chain(other).map(|result| &mut **result).collect()
        }
        Expr::ScalarFunction(call) => match call.func.name() {
            "coalesce" | "greatest" | "least" | "nullif" | "nvl" => call.args.iter_mut().collect(),
            "nvl2" => call.args.iter_mut().skip(1).collect(),
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

pub(super) fn is_comparison(operator: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    matches!(operator, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom)
}

pub(super) fn text(literal: &Expr) -> Option<&str> {
    literal.as_literal()?.try_as_str().flatten()
}

/// True for a timestamp type with a zone other than UTC.
pub(super) fn is_local(kind: &DataType) -> bool {
    matches!(kind, DataType::Timestamp(_, Some(zone)) if !matches!(&**zone, "UTC" | "+00:00"))
}
