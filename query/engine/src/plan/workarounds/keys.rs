//! Corrects the keys of joins, sorts and windows for which DataFusion would fail to make a physical plan.
use super::map_expressions;
use crate::functions::short_circuit::sealed::Seal;
use crate::walk::{Walk, WalkPlan};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::expr_rewriter::normalize_col;
use datafusion::logical_expr::{Expr, LogicalPlan, Operator};

/// Corrects the keys of an optimised plan.
///
/// # Errors
/// Only if DataFusion rejects a rebuilt node, which would be a defect.
pub(crate) fn correct(plan: LogicalPlan, props: &ExecutionProps) -> Result<LogicalPlan> {
    let corrected = plan.rewrite_up_with_subqueries(|node| match node {
        // DataFusion looks up a computed join key by its name, such as `pid + 1`. If the key's columns were qualified
        // later, the name would become `a.pid + 1`, and the lookup would fail. So qualify them now.
        LogicalPlan::Join(mut join) => {
            for (left, right) in &mut join.on {
                qualify(left, &join.left);
                qualify(right, &join.right);
            }
            Ok(Transformed::yes(LogicalPlan::Join(join)))
        }
        LogicalPlan::Sort(_) => map_expressions(node, |mut key, schema| {
            let has_changed = seal_sort_key(&mut key, schema, props);
            Ok(Transformed::new_transformed(key, has_changed))
        }),
        LogicalPlan::Window(_) => map_expressions(node, |expr, schema| {
            expr.rewrite_up(|mut part| {
                let Expr::WindowFunction(call) = &mut part else { return Ok(Transformed::no(part)) };
                let order = call.params.order_by.iter_mut().map(|key| &mut key.expr);
                let keys = call.params.partition_by.iter_mut().chain(order);
                let has_changed = keys.fold(false, |any, key| any | seal_sort_key(key, schema, props));
                Ok(Transformed::new_transformed(part, has_changed))
            })
        }),
        _ => Ok(Transformed::no(node)),
    });
    Ok(corrected?.data)
}

fn qualify(key: &mut Expr, input: &LogicalPlan) {
    if key.try_as_col().is_none()
        && let Ok(qualified) = normalize_col(key.clone(), input)
    {
        *key = qualified;
    }
}

/// Seals a sort key such as `length(payload) > 5`, and returns true if the key was sealed. [Sealing](Seal) disguises
/// the key as one function call, whose parts DataFusion cannot see.
///
/// To check that rows are sorted by a key, DataFusion computes the range of values of each part of the key. For a call,
/// a `CASE`, a `TRY_CAST` and most operators, it gets a range without a type. Computing the range of a comparison with
/// such a part, as in `length(payload) > 5`, then fails. DataFusion then concludes that the rows it has just sorted are
/// not in order, and rejects the plan.
fn seal_sort_key(key: &mut Expr, schema: &DFSchema, props: &ExecutionProps) -> bool {
    use Operator::{And, Gt, GtEq, Lt, LtEq, Minus, Or, Plus};
    let has_range = |part: &Expr| match part {
        Expr::BinaryExpr(binary) => matches!(binary.op, Plus | Minus | Lt | LtEq | Gt | GtEq | And | Or),
        other => matches!(other, Expr::Column(_) | Expr::Literal(..) | Expr::Cast(_)),
    };
    let lacks_range = |expr: &Expr| expr.has_node(|part| Ok(!has_range(part)));
    let needs_range = |part: &Expr| match part {
        Expr::BinaryExpr(binary) if matches!(binary.op, Lt | LtEq | Gt | GtEq | And | Or) => lacks_range(part),
        _ => Ok(false),
    };
    if !key.has_node(needs_range).unwrap_or(false) {
        return false;
    }
    Seal::Value.apply(key.clone(), schema, props).map(|sealed| *key = sealed).is_ok()
}
