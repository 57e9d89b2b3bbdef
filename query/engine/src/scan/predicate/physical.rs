//! Recognises a single test in a physical expression, which is the form in which DataFusion pushes filters into the
//! scan of objects. The expression is converted back to a logical one, so that operators are recognised in one place
//! only.
use super::{Predicate, Subject};
use datafusion::logical_expr::{Expr, Like, binary_expr, cast, ident, lit};
use datafusion::physical_expr::expressions::{BinaryExpr, CastExpr, Column, LikeExpr, Literal};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use std::sync::Arc;

/// Returns the predicate for a physical expression. `and`, `or` and `not` give [`Predicate::Unknown`], because the
/// caller takes these apart.
pub(crate) fn predicate(expr: &Arc<dyn PhysicalExpr>) -> Predicate {
    logical(expr).map_or(Predicate::Unknown, |expr| Predicate::from_expr(&expr))
}

pub(crate) fn subject(expr: &Arc<dyn PhysicalExpr>) -> Option<Subject> {
    Subject::from_expr(&logical(expr)?)
}

fn logical(expr: &Arc<dyn PhysicalExpr>) -> Option<Expr> {
    if let Some(column) = expr.downcast_ref::<Column>() {
        Some(ident(column.name()))
    } else if let Some(literal) = expr.downcast_ref::<Literal>() {
        Some(lit(literal.value().clone()))
    } else if let Some(it) = expr.downcast_ref::<CastExpr>() {
        Some(cast(logical(it.expr())?, it.cast_type().clone()))
    } else if let Some(like) = expr.downcast_ref::<LikeExpr>() {
        let subject = Box::new(logical(like.expr())?);
        let pattern = Box::new(logical(like.pattern())?);
        Some(Expr::Like(Like::new(like.negated(), subject, pattern, None, like.case_insensitive())))
    } else if let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>() {
        Some(call.fun().call(call.args().iter().map(logical).collect::<Option<_>>()?))
    } else {
        let binary = expr.downcast_ref::<BinaryExpr>().filter(|it| !it.op().is_logic_operator())?;
        Some(binary_expr(logical(binary.left())?, *binary.op(), logical(binary.right())?))
    }
}
