//! Works around the bugs of DataFusion 55: each known case is rewritten, spared the faulty optimisation, or refused.
//!
//! The functions here run at different stages of planning. *Type coercion* is the stage in which DataFusion inserts
//! implicit casts. A *dynamic filter* is a condition that a sort, a join or an aggregate passes to a scan, and tightens
//! while the query runs.
//!
//! `tests/upstream.txt` has test cases for each workaround, with references to DataFusion's bug reports. Each case
//! asserts that the bug is still there, so it fails once DataFusion has fixed the bug. The workaround can then be
//! removed, provided that the cases in `tests/corrections.txt` still pass without it.
mod calls;
pub(crate) mod dependencies;
mod expressions;
pub(crate) mod groups;
mod ignored;
pub(crate) mod keys;
pub(crate) mod physical;
pub(crate) mod qualifiers;
pub(crate) mod replanning;
pub(crate) mod restraints;
mod scalars;
mod similar;
mod sliding;
mod subqueries;
pub(crate) mod syntax;

pub(crate) use expressions::{after_coercion, condition};
pub(crate) use subqueries::unsupported::blame_subquery;
pub(super) use subqueries::{is_correlated, lacks_its_recursion};

use crate::plan::refused;
use crate::walk::{Walk, WalkPlan, any_expression, any_node, map_expressions};
use datafusion::common::DFSchema;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};

/// Corrects an expression before type coercion, after which DataFusion's casts cannot be told from the user's.
///
/// # Errors
/// If the expression has a construct that no rewrite can correct.
pub(crate) fn before_coercion(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    expr.rewrite_up(|mut node| {
        if let Some(replacement) = scalars::replacement(&node, schema)? {
            return Ok(Transformed::yes(replacement));
        }
        let has_changed = match &mut node {
            Expr::ScalarSubquery(subquery) => match subqueries::scalar::without_having(subquery)? {
                Some(value) => return Ok(Transformed::yes(value)),
                None => subqueries::scalar::correct(subquery)?,
            },
            Expr::WindowFunction(call) => calls::correct_range(call, schema)?,
            _ => false,
        };
        Ok(Transformed::new_transformed(node, has_changed))
    })
}

/// Like [`before_coercion`], for a whole plan.
pub(crate) fn as_written(plan: LogicalPlan) -> Result<LogicalPlan> {
    let corrected = plan.rewrite_up_with_subqueries(|node| {
        let node = map_expressions(node, before_coercion)?;
        match node.data {
            LogicalPlan::Join(_) => node.transform_data(subqueries::lateral::correct),
            LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) => {
                node.transform_data(subqueries::tests_as_counts)?.transform_data(subqueries::scalar::before_aggregate)
            }
            _ => Ok(node),
        }
    });
    Ok(corrected?.data)
}

/// Corrects one node whose types are coerced.
pub(crate) fn as_coerced(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let node = map_expressions(node, after_coercion)?.transform_data(subqueries::correct)?;
    node.transform_data(subqueries::correlation::compute_keys)
}

/// Turns off the logical optimisation that is wrong for this plan.
pub(crate) fn before_optimizing(plan: &LogicalPlan, options: &mut ConfigOptions) {
    // DataFusion moves map lookups such as `fields['key']` down towards the scan. That loses a computed column that has
    // the name of an input column (datafusion#25445).
    options.optimizer.enable_leaf_expression_pushdown = !any_node(plan, |node| {
        let LogicalPlan::Projection(projection) = node else { return false };
        // If a column is computed by `random()`, the same optimisation also recomputes it for each use
        // (datafusion#24720).
        if projection.expr.iter().any(Expr::is_volatile) {
            return true;
        }
        let shadows = |expr: &Expr| {
            matches!(expr, Expr::Alias(alias) if alias.expr.try_as_col().is_none_or(|column| column.name != alias.name)
                && projection.input.schema().has_column_with_unqualified_name(&alias.name))
        };
        !matches!(projection.input.as_ref(), LogicalPlan::Aggregate(_)) && projection.expr.iter().any(shadows)
    });
}

/// Turns off the features that make DataFusion reject some valid plans. Such plans cannot be recognised in advance, so
/// this is called only after planning has failed, before it is tried again.
pub(crate) fn after_failed_planning(options: &mut ConfigOptions) {
    // Pushing `fields['key']` through joins and aliases can lose the column, or give it two names.
    options.optimizer.enable_leaf_expression_pushdown = false;
    // This check wants the logical and physical plans to agree on which columns can be null. But the physical plan
    // cannot always tell that a value is never null, for example the count of a correlated subquery.
    options.execution.skip_physical_aggregate_schema_check = true;
    // A union that keeps its inputs' partitioning fails if a later rule repartitions one input.
    options.optimizer.prefer_existing_union = true;
}

/// Refuses whatever the optimiser has left in a form that cannot be executed correctly.
///
/// # Errors
/// [`crate::ErrorKind::Sql`], with what to write instead.
pub(crate) fn check_optimized(plan: &LogicalPlan, written: &LogicalPlan) -> Result<()> {
    plan.walk_with_subqueries(calls::check_distinct)?;
    // DataFusion mistakes a `WITH RECURSIVE` query for a plain union if the query reads itself only in a subquery.
    if lacks_its_recursion(plan) {
        return Err(refused("a recursive step that reads itself in a subquery", "join it after FROM").into());
    }
    subqueries::unsupported::check_optimized(plan, written)
}

/// Turns off the physical optimisations that are wrong for this optimised plan.
pub(crate) fn after_optimizing(plan: &LogicalPlan, options: &mut ConfigOptions) {
    // The dynamic filter that `min` and `max` pass to a scan is wrong after a batch of nulls, and ignores computed
    // arguments (datafusion#24817).
    options.optimizer.enable_aggregate_dynamic_filter_pushdown = !any_node(plan, |node| {
        let LogicalPlan::Aggregate(aggregate) = node else { return false };
        let is_plain =
            |it: &Expr| it.try_as_col().is_some() && matches!(it.nullable(aggregate.input.schema()), Ok(false));
        let is_safe = |function: &Expr| {
            matches!(function.clone().unalias(), Expr::AggregateFunction(call)
                if call.params.filter.is_none() && call.params.args.iter().all(is_plain))
        };
        aggregate.group_expr.is_empty() && !aggregate.aggr_expr.iter().all(is_safe)
    });
    // A sort's dynamic filter orders the nulls within a list differently from the sort itself (datafusion#25999).
    options.optimizer.enable_topk_dynamic_filter_pushdown &= !any_node(plan, |node| {
        let LogicalPlan::Sort(sort) = node else { return false };
        sort.expr.iter().any(|key| key.expr.get_type(sort.input.schema()).is_ok_and(|kind| kind.is_nested()))
    });
    // Top-k aggregation loses track of a group whose key is NaN (datafusion#26445).
    options.optimizer.enable_topk_aggregation &= !any_node(plan, |node| {
        let LogicalPlan::Aggregate(aggregate) = node else { return false };
        aggregate.group_expr.len() == 1 && aggregate.schema.field(0).data_type().is_floating()
    });
    // The dynamic filters from one round of a `WITH RECURSIVE` query would also filter the next (datafusion#26056,
    // datafusion#26670).
    if any_node(plan, |node| matches!(node, LogicalPlan::RecursiveQuery(_))) {
        options.optimizer.enable_aggregate_dynamic_filter_pushdown = false;
        options.optimizer.enable_topk_dynamic_filter_pushdown = false;
        options.optimizer.enable_join_dynamic_filter_pushdown = false;
    }
    // When DataFusion pushes a limit into the aggregate of a `DISTINCT`, that aggregate forgets that a window below has
    // sorted its rows (datafusion#25349).
    options.optimizer.enable_distinct_aggregation_soft_limit =
        !any_node(plan, |it| matches!(it, LogicalPlan::Window(_)));
    // A limit below a window cuts off the rows that one frame needs when it looks ahead to the results of another
    // window.
    options.optimizer.enable_window_limits = !any_node(plan, |node| {
        let may_look_ahead = |it: &Expr| matches!(it, Expr::WindowFunction(call) if call.fun.name() != "row_number");
        matches!(node, LogicalPlan::Window(_)) && any_expression(node, may_look_ahead)
    });
}

/// True if DataFusion may push `condition` below `node`, although the condition would mean something else there.
pub(super) fn must_stay_above(condition: &Expr, node: &LogicalPlan) -> bool {
    match node {
        LogicalPlan::Aggregate(aggregate) => {
            condition.is_volatile()
                || !condition.any_column_refs()
                || aggregate.group_expr.iter().any(Expr::is_volatile)
        }
        LogicalPlan::Join(_) | LogicalPlan::Window(_) | LogicalPlan::Unnest(_) => condition.is_volatile(),
        _ => false,
    }
}
