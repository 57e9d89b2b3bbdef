//! The plan with which a query restarts after it has run out of memory. DataFusion can spill sorts, `GROUP BY` and
//! sort-merge joins to disk, so this plan uses them in place of the faster operators that cannot spill:
//!
//! | in place of | it uses |
//! |---|---|
//! | a hash join | a sort-merge join |
//! | the heap of `ORDER BY … LIMIT` | a whole sort |
//! | the sets of values of several distinct aggregates | [a `GROUP BY`](aggregates) for each |
//! | a window over whole partitions | [a `GROUP BY`](aggregates), which is joined to the rows |
mod aggregates;

use crate::walk::{Pass, PhysicalPass, Walk, any_node};
use datafusion::error::Result;
use datafusion::execution::session_state::SessionStateBuilder;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::limit::LocalLimitExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

/// Configures a session to choose the plan that spills.
pub(crate) fn install(mut builder: SessionStateBuilder) -> SessionStateBuilder {
    let optimizer = &mut builder.config().get_or_insert_default().options_mut().optimizer;
    optimizer.prefer_hash_join = false;
    optimizer.repartition_joins = true;
    optimizer.enable_topk_aggregation = false;
    optimizer.enable_topk_dynamic_filter_pushdown = false;
    builder
        .with_analyzer_rule(Arc::new(Pass("join_groups", aggregates::join_groups)))
        .with_physical_optimizer_rule(Arc::new(PhysicalPass("WholeSorts", whole_sorts)))
}

/// True if a plan or one of its subqueries has a join.
pub(crate) fn has_join(plan: &LogicalPlan) -> bool {
    any_node(plan, |node| matches!(node, LogicalPlan::Join(_)))
}

/// True if an optimised plan has a distinct aggregate that keeps sets of values in memory, because DataFusion has not
/// turned it into a `GROUP BY`.
pub(crate) fn has_sets(plan: &LogicalPlan) -> bool {
    let has_distinct = |functions: &[Expr]| functions.iter().any(|it| aggregates::is_distinct(&it.clone().unalias()));
    any_node(plan, |node| matches!(node, LogicalPlan::Aggregate(aggregate) if has_distinct(&aggregate.aggr_expr)))
}

/// True if one side of a union may return rows before the other side runs out of memory. A query that has returned rows
/// can no longer restart with the plan that spills.
pub(crate) fn may_fail_late(plan: &LogicalPlan) -> bool {
    let has_window = || any_node(plan, |node| matches!(node, LogicalPlan::Window(_)));
    any_node(plan, |node| matches!(node, LogicalPlan::Union(_))) && (has_join(plan) || has_sets(plan) || has_window())
}

/// Replaces each top-k sort, whose heap cannot spill, with a whole sort and a limit.
fn whole_sorts(plan: Plan) -> Result<Plan> {
    plan.replace_up(|plan| {
        let limited = plan.downcast_ref::<SortExec>().and_then(|sort| Some((sort, sort.fetch()?)));
        let Some((sort, limit)) = limited else { return Ok(None) };
        let whole = SortExec::new(sort.expr().clone(), Arc::clone(sort.input()))
            .with_preserve_partitioning(sort.preserve_partitioning());
        Ok(Some(Arc::new(LocalLimitExec::new(Arc::new(whole), limit)) as Plan))
    })
}
