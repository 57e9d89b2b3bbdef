//! The calls of single functions that DataFusion computes wrongly.
use super::{groups, refused};
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::utils::find_aggregate_exprs;
use datafusion::logical_expr::{Expr, LogicalPlan};

/// How the names of the aggregates begin that count duplicates in spite of `DISTINCT`.
const IGNORING_DISTINCT: [&str; 6] = ["approx_percentile_cont", "corr", "covar", "nth_value", "regr_", "sketch_merge"];

pub(super) fn correct_aggregate(call: &mut AggregateFunction, schema: &DFSchema) {
    // The keys would be taken for further arguments (datafusion#24997, datafusion#25402).
    if matches!(call.func.name(), "avg" | "bit_xor" | "corr" | "count" | "max" | "min" | "sum") {
        call.params.order_by.clear();
    }
    groups::correct(&mut call.func, &call.params.args, call.params.distinct, schema);
}

/// Refuses a `DISTINCT` that the optimiser has not turned into groups, if its function would ignore it.
pub(super) fn check_distinct(node: &LogicalPlan) -> Result<TreeNodeRecursion> {
    let check = |expr: &Expr| {
        let name = match expr {
            Expr::AggregateFunction(call) if call.params.distinct => call.func.name(),
            Expr::WindowFunction(call) if call.params.distinct => call.fun.name(),
            _ => return Ok(TreeNodeRecursion::Continue),
        };
        match IGNORING_DISTINCT.iter().any(|start| name.starts_with(start)) {
            true => Err(refused(&format!("DISTINCT in {name}"), "use SELECT DISTINCT in a subquery").into()),
            false => Ok(TreeNodeRecursion::Continue),
        }
    };
    node.apply_expressions(|expr| expr.apply(check))
}

/// Refuses a call that cannot be made right.
pub(super) fn check(expr: &Expr) -> Result<()> {
    let is_one = |value: &Expr| matches!(value.as_literal(), Some(ScalarValue::Int64(Some(1))));
    let (what, instead) = match expr {
        // It would look in the first match (datafusion#24991).
        Expr::ScalarFunction(call)
            if call.name() == "regexp_instr" && call.args.len() > 5 && !is_one(&call.args[3]) =>
        {
            ("regexp_instr for a group of a later match", "start the search at that match")
        }
        // A frame of nulls would give 0 (datafusion#26485).
        Expr::WindowFunction(call) if call.fun.name() == "bit_xor" && !call.params.window_frame.is_ever_expanding() => {
            ("bit_xor over a sliding frame", "begin the frame with UNBOUNDED PRECEDING")
        }
        _ => return Ok(()),
    };
    Err(refused(what, instead).into())
}

/// A distinct aggregate would take on the opposite order of its neighbour (datafusion#26440).
pub(super) fn check_orders(node: &LogicalPlan) -> Result<()> {
    let LogicalPlan::Aggregate(aggregate) = node else { return Ok(()) };
    let calls = find_aggregate_exprs(&aggregate.aggr_expr);
    let orders = calls.iter().filter_map(|call| match call {
        Expr::AggregateFunction(call) if matches!(call.func.name(), "array_agg" | "string_agg") => {
            Some((call.params.distinct, call.params.order_by.first()?))
        }
        _ => None,
    });
    if orders.clone().any(|(is_distinct, key)| is_distinct && orders.clone().any(|(_, other)| *other == key.reverse()))
    {
        return Err(
            refused("DISTINCT beside an aggregate in the opposite order", "use array_sort(list, 'desc')").into()
        );
    }
    Ok(())
}
