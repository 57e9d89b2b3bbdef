//! Helpers that inspect an operation's operands, shared by the dialect's rules, the workarounds and the notes.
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
