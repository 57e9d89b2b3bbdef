//! Computes keys such as `timestamp - interval '1 microsecond'` as a difference of integers.
//!
//! Every chart of a counter groups by such a key. Arrow would look up each row's date and zone, although an interval
//! without months and days is equally long everywhere.
use crate::walk::{Walk, WalkPlan, map_expressions};
use arrow::datatypes::{DataType, IntervalMonthDayNano, TimeUnit};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, binary_expr, cast, lit};

/// Rewrites the aggregates of an optimised plan. Call this after the rewrites that look for the interval.
pub(crate) fn apply(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewritten = plan.rewrite_up_with_subqueries(|node| match node {
        LogicalPlan::Aggregate(_) => map_expressions(node, |expr, schema| {
            expr.rewrite_up(|part| Ok(of_integers(&part, schema).map_or(Transformed::no(part), Transformed::yes)))
        }),
        other => Ok(Transformed::no(other)),
    });
    Ok(rewritten?.data)
}

fn of_integers(shifted: &Expr, schema: &DFSchema) -> Option<Expr> {
    let Expr::BinaryExpr(BinaryExpr { left: time, op: op @ (Operator::Plus | Operator::Minus), right }) = shifted
    else {
        return None;
    };
    let ScalarValue::IntervalMonthDayNano(Some(IntervalMonthDayNano { months: 0, days: 0, nanoseconds })) =
        right.as_literal()?
    else {
        return None;
    };

    let kind = time.get_type(schema).ok()?;
    let is_exact = matches!(kind, DataType::Timestamp(TimeUnit::Microsecond, _)) && nanoseconds % 1_000 == 0;
    is_exact.then(|| cast(binary_expr(cast(Expr::clone(time), DataType::Int64), *op, lit(nanoseconds / 1_000)), kind))
}
