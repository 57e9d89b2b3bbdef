//! Chooses how often DataFusion's logical optimiser runs its rules on a plan.
//!
//! The optimiser repeats all rules until a pass changes nothing, up to three times. For a plan that only filters tables
//! and then computes from them, the first pass does all the work, and the others would double the cost.
use crate::walk::any_node;
use datafusion::logical_expr::LogicalPlan;

/// DataFusion's default.
pub(crate) const PASSES_MAX: usize = 3;

/// Returns the number of passes that `plan`, which is not optimised yet, can profit from.
pub(crate) fn needed(plan: &LogicalPlan) -> usize {
    let may_need_all = |node: &LogicalPlan| match node {
        // A filter that has moved down through other nodes may get simpler there, and only then reach its table.
        LogicalPlan::Filter(filter) => !matches!(*filter.input, LogicalPlan::TableScan(_)),
        LogicalPlan::TableScan(_)
        | LogicalPlan::EmptyRelation(_)
        | LogicalPlan::Projection(_)
        | LogicalPlan::SubqueryAlias(_)
        | LogicalPlan::Aggregate(_)
        | LogicalPlan::Union(_)
        | LogicalPlan::Sort(_)
        | LogicalPlan::Limit(_)
        | LogicalPlan::Explain(_)
        | LogicalPlan::Analyze(_) => false,
        _ => true,
    };
    if any_node(plan, may_need_all) {
        PASSES_MAX
    } else if any_node(plan, |node| matches!(node, LogicalPlan::Limit(_))) {
        // The first pass copies a limit into the sort or scan below it, and the second removes the original.
        2
    } else {
        1
    }
}
