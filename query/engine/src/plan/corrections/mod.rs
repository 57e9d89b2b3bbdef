//! Works around what DataFusion 55 gets wrong: each known case is rewritten, spared the faulty optimisation, or refused.
//!
//! `tests/upstream.txt` has cases for each workaround, with DataFusion's reports. They fail once DataFusion alone gets
//! them right. The workaround can then go, if the cases of `tests/corrections.txt` pass without it.
mod calls;
mod comparisons;
mod constants;
pub(crate) mod dependencies;
mod expressions;
mod groups;
mod ignored;
mod intervals;
pub(crate) mod keys;
pub(super) mod literals;
pub(crate) mod physical;
pub(crate) mod qualifiers;
pub(crate) mod replanning;
pub(crate) mod rules;
mod scalars;
mod similar;
mod sliding;
pub(crate) mod stale_schemas;
mod subqueries;
mod sums;
pub(crate) mod syntax;
mod times;

pub(super) use comparisons::operands;
pub(crate) use expressions::{condition, expression};
pub(crate) use subqueries::unsupported::blame_subquery;
pub(crate) use sums::WIDE;
pub(crate) use times::is_local;

use crate::error::{Error, ErrorKind};
use crate::functions::hive;
use crate::walk::{Walk, WalkPlan};
use comparisons::extremes;
use datafusion::common::DFSchema;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Aggregate, Expr, ExprSchemable, LogicalPlan, Projection, Window, cast, ident};
use datafusion::optimizer::AnalyzerRule;
use datafusion::sql::sqlparser::ast::BinaryOperator;
use std::sync::Arc;

/// The corrections that change the type of an operand, and so must be made while SQL is planned.
#[derive(Debug)]
pub(crate) struct OperandTypes;

impl ExprPlanner for OperandTypes {
    fn plan_binary_op(&self, mut raw: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        if raw.op == BinaryOperator::Multiply
            && let Some(product) = intervals::product(&raw.left, &raw.right, schema)
        {
            return Ok(PlannerResult::Planned(product));
        }
        // Finding the type of a long sum for each of its terms would be slow, so the right operand decides.
        if matches!(raw.op, BinaryOperator::Plus | BinaryOperator::Minus)
            && raw.right.get_type(schema).is_ok_and(|kind| kind.is_temporal())
        {
            times::keep_hours(&mut raw.left, &raw.right, schema);
            times::keep_hours(&mut raw.right, &raw.left, schema);
        }
        Ok(PlannerResult::Original(raw))
    }
}

/// Corrects an expression as it was written. Once its types are coerced, DataFusion's casts look like the user's own.
///
/// # Errors
/// If it probably does not mean what was intended, as `severity > 'error'` does not.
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
            Expr::ScalarFunction(call) if call.name() == "concat_ws" => hive::join_lists(&mut call.args, schema),
            Expr::WindowFunction(call) => calls::correct_range(call, schema)?,
            other => {
                constants::correct(other, schema)?
                    | comparisons::correct(other, schema)?
                    | times::correct(other, schema)
            }
        };
        Ok(Transformed::new_transformed(node, has_changed))
    })
}

/// Makes the corrections that must come before the types of a plan are coerced.
///
/// # Errors
/// If [`before_coercion`] refuses one of its expressions.
pub(crate) fn as_written(mut plan: LogicalPlan) -> Result<LogicalPlan> {
    if any_node(&plan, extremes::has_any) {
        plan = plan.rewrite_up_with_subqueries(extremes::correct)?.data;
    }
    let corrected = plan.rewrite_up_with_subqueries(|node| {
        let node = map_expressions(node, before_coercion)?;
        match node.data {
            LogicalPlan::Join(_) => node.transform_data(subqueries::lateral::correct),
            LogicalPlan::Window(_) => node.transform_data(|window| map_expressions(window, keys::frames_as_groups)),
            LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) => {
                node.transform_data(subqueries::tests_as_counts)?.transform_data(subqueries::scalar::before_aggregate)
            }
            _ => Ok(node),
        }
    });
    Ok(corrected?.data)
}

/// The rewrites. They run once the types are coerced.
#[derive(Debug)]
pub(crate) struct Corrections;

impl AnalyzerRule for Corrections {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let corrected = plan.rewrite_up_with_subqueries(|node| {
            let node = map_expressions(node, expression)?.transform_data(intervals::sort)?;
            node.transform_data(subqueries::correct)?
                .transform_data(subqueries::correlation::compute_keys)?
                .transform_data(sums::widen)
        });
        Ok(corrected?.data)
    }

    fn name(&self) -> &str {
        "corrections"
    }
}

/// Turns off the logical optimisation that is wrong for this plan.
pub(crate) fn before_optimizing(plan: &LogicalPlan, options: &mut ConfigOptions) {
    // Moving `fields['key']` down loses a computed column that is named like one of its input (datafusion#25445).
    options.optimizer.enable_leaf_expression_pushdown = !any_node(plan, |node| {
        let LogicalPlan::Projection(projection) = node else { return false };
        // It also computes `random()` again for each use of its column (datafusion#24720).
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

/// Turns off what makes DataFusion reject some valid plans. No pattern tells those plans beforehand.
pub(crate) fn after_failed_planning(options: &mut ConfigOptions) {
    // Moving `fields['key']` through joins and aliases can lose its column, or give it two names.
    options.optimizer.enable_leaf_expression_pushdown = false;
    // The physical plan cannot always tell that a value is never null, such as the count of a correlated subquery.
    options.execution.skip_physical_aggregate_schema_check = true;
    // A union that keeps its inputs' partitions fails if a later step changes those of one input.
    options.optimizer.prefer_existing_union = true;
}

/// Refuses what the optimiser has left in a form that cannot be executed, or not rightly.
///
/// # Errors
/// [`ErrorKind::Sql`], with what to write instead.
pub(crate) fn check_optimized(plan: &LogicalPlan, written: &LogicalPlan) -> Result<()> {
    plan.walk_with_subqueries(calls::check_distinct)?;
    subqueries::check_recursions(plan)?;
    subqueries::unsupported::check_optimized(plan, written)
}

/// Turns off the physical optimisations that are wrong for this optimised plan.
pub(crate) fn after_optimizing(plan: &LogicalPlan, options: &mut ConfigOptions) {
    // The bounds that `min` and `max` pass to a scan are wrong after a batch of nulls, and ignore computed arguments
    // (datafusion#24817).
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
    // The bound of a sort orders the nulls within a list in another way than the sort does (datafusion#25999).
    options.optimizer.enable_topk_dynamic_filter_pushdown &= !any_node(plan, |node| {
        let LogicalPlan::Sort(sort) = node else { return false };
        sort.expr.iter().any(|key| key.expr.get_type(sort.input.schema()).is_ok_and(|kind| kind.is_nested()))
    });
    // The groups that are kept for a limit lose track of a key that is NaN (datafusion#26445).
    options.optimizer.enable_topk_aggregation &= !any_node(plan, |node| {
        let LogicalPlan::Aggregate(aggregate) = node else { return false };
        aggregate.group_expr.len() == 1 && aggregate.schema.field(0).data_type().is_floating()
    });
    // The bounds that one step of a recursion has found would also filter the next (datafusion#26056,
    // datafusion#26670).
    if any_node(plan, |node| matches!(node, LogicalPlan::RecursiveQuery(_))) {
        options.optimizer.enable_aggregate_dynamic_filter_pushdown = false;
        options.optimizer.enable_topk_dynamic_filter_pushdown = false;
        options.optimizer.enable_join_dynamic_filter_pushdown = false;
    }
    // A limit below a window cuts off the rows that a negative `lag` or `IGNORE NULLS` looks ahead to
    // (datafusion#25472), and those of one frame that looks ahead to the results of another.
    options.optimizer.enable_window_limits = !any_node(plan, |node| {
        let may_look_ahead = |it: &Expr| matches!(it, Expr::WindowFunction(call) if call.fun.name() != "row_number");
        matches!(node, LogicalPlan::Window(_)) && any_expression(node, may_look_ahead)
    });
}

/// True if DataFusion may move a condition below a node, although it means something else there.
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

fn refused(what: &str, instead: &str) -> Error {
    Error::new(ErrorKind::Sql, format!("{what} is not supported: {instead}"))
}

/// True if any node of a plan or its subqueries passes a test.
pub(super) fn any_node(plan: &LogicalPlan, test: impl Fn(&LogicalPlan) -> bool) -> bool {
    let visit = |node: &LogicalPlan| Ok(if test(node) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue });
    plan.walk_with_subqueries(visit).is_ok_and(|outcome| outcome == TreeNodeRecursion::Stop)
}

/// True if any part of a node's own expressions passes a test.
pub(super) fn any_expression(node: &LogicalPlan, mut is_wanted: impl FnMut(&Expr) -> bool) -> bool {
    let search = |expr: &Expr| {
        Ok(if expr.has_node(|part| Ok(is_wanted(part)))? {
            TreeNodeRecursion::Stop
        } else {
            TreeNodeRecursion::Continue
        })
    };
    !matches!(node.walk_expressions(search), Ok(TreeNodeRecursion::Continue))
}

/// Rewrites the expressions that a node computes from its inputs. Its columns keep their names.
pub(super) fn map_expressions(
    node: LogicalPlan,
    mut rewrite: impl FnMut(Expr, &DFSchema) -> Result<Transformed<Expr>>,
) -> Result<Transformed<LogicalPlan>> {
    if matches!(node, LogicalPlan::TableScan(_)) {
        return Ok(Transformed::no(node));
    }
    let schema = merge_schema(&node.inputs());
    let names = NamePreserver::new(&node);
    let mut named = |expr: Expr| {
        let name = names.save(&expr);
        let rewritten = rewrite(expr, &schema)?;
        // A name is the whole expression in print, which is slow to make.
        Ok(if rewritten.transformed { rewritten.update_data(|expr| name.restore(expr)) } else { rewritten })
    };
    node.rewrite_expressions(|expr| {
        if matches!(expr, Expr::GroupingSet(_)) { expr.rewrite_children(&mut named) } else { named(expr) }
    })
}

/// The calls of an aggregate or window, which give its last columns.
fn functions(node: &LogicalPlan) -> &[Expr] {
    match node {
        LogicalPlan::Aggregate(aggregate) => &aggregate.aggr_expr,
        LogicalPlan::Window(window) => &window.window_expr,
        _ => &[],
    }
}

/// Replaces some [`functions`] of a node, and marks their names with `label`. `replace` also gets the place of each
/// one's column. A projection applies `finish` to the new results, and gives them the old names and types.
fn replace_functions(
    node: LogicalPlan,
    label: &str,
    replace: impl Fn(usize, &Expr, &DFSchema) -> Option<Expr>,
    finish: fn(Expr) -> Expr,
) -> Result<Transformed<LogicalPlan>> {
    let (LogicalPlan::Aggregate(Aggregate { input, schema, .. }) | LogicalPlan::Window(Window { input, schema, .. })) =
        &node
    else {
        return Ok(Transformed::no(node));
    };
    let mut calls = functions(&node).to_vec();
    let mut columns: Vec<Expr> = schema.iter().map(Expr::from).collect();
    let mut is_changed = false;
    for (at, call) in (columns.len() - calls.len()..).zip(&mut calls) {
        let Some(replacement) = replace(at, call, input.schema()) else { continue };
        let (table, field) = schema.qualified_field(at);
        let name = format!("{label} {}", field.name());
        let mut result = finish(ident(&name));
        if replacement.get_type(input.schema())? != *field.data_type() {
            result = cast(result, field.data_type().clone());
        }
        columns[at] = result.alias_qualified(table.cloned(), field.name());
        *call = replacement.alias(name);
        is_changed = true;
    }
    let input = Arc::clone(input);
    let replaced = match node {
        _ if !is_changed => return Ok(Transformed::no(node)),
        LogicalPlan::Aggregate(it) => LogicalPlan::Aggregate(Aggregate::try_new(input, it.group_expr, calls)?),
        _ => LogicalPlan::Window(Window::try_new(calls, input)?),
    };
    Ok(Transformed::yes(LogicalPlan::Projection(Projection::try_new(columns, Arc::new(replaced))?)))
}
