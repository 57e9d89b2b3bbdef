//! The errors for subqueries that DataFusion cannot turn into joins.
use super::is_correlated;
use crate::error::message::root_of;
use crate::plan::corrections::{any_expression, any_node, refused};
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::{Expr, LogicalPlan};

/// Refuses a plan that still has a correlated subquery. Nothing could execute it.
pub(crate) fn check_optimized(plan: &LogicalPlan) -> Result<()> {
    if !any_node(plan, |node| matches!(node, LogicalPlan::Subquery(it) if is_correlated(&it.subquery))) {
        return Ok(());
    }
    let instead = if any_node(plan, |node| matches!(node, LogicalPlan::Unnest(_)) && is_correlated(node)) {
        "use array_has or cardinality, or unnest the list in a WITH step and join that"
    } else {
        "refer to it only with = in the subquery's WHERE, and only one level up, \
         or use a join or a window such as lag(x)"
    };
    Err(refused("this reference from a subquery to the outer query", instead).into())
}

/// Replaces an error of planning that a subquery has caused, such as a lost column, which is not the user's mistake.
/// `written` is the plan before it was optimised.
pub(crate) fn blame_subquery(error: DataFusionError, written: &LogicalPlan) -> DataFusionError {
    let compares_with_set = |node: &LogicalPlan| {
        !matches!(node, LogicalPlan::Filter(_) | LogicalPlan::Join(_))
            && any_expression(node, |expr| matches!(expr, Expr::SetComparison(_)))
    };
    if any_node(written, compares_with_set) {
        let instead = "write IN, or compare with the subquery's min or max";
        return refused("ANY or ALL with a subquery as a value", instead).into();
    }
    match (root_of(&error), check_optimized(written)) {
        (DataFusionError::SchemaError(..), Err(refusal)) => refusal,
        _ => error,
    }
}
