//! Explains the subqueries that DataFusion cannot turn into joins. Each error says what to write instead, in place of
//! DataFusion's internal message.
use super::is_correlated;
use crate::error::message::root_of;
use crate::plan::workarounds::{any_expression, any_node, refused};
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::{Expr, LogicalPlan};

/// Refuses an optimised plan that still has a correlated subquery, which no physical operator can execute.
pub(crate) fn check_optimized(plan: &LogicalPlan, written: &LogicalPlan) -> Result<()> {
    if has_correlation(plan) { Err(refusal(written)) } else { Ok(()) }
}

/// Replaces a planning error that an unsupported subquery has caused, such as a lost column, since the original message
/// would blame the user's names.
pub(crate) fn blame_subquery(error: DataFusionError, written: &LogicalPlan) -> DataFusionError {
    match root_of(&error) {
        DataFusionError::SchemaError(..) if has_correlation(written) => refusal(written),
        DataFusionError::Internal(_) if has_set_comparison_as_value(written) => refusal(written),
        _ => error,
    }
}

fn has_correlation(plan: &LogicalPlan) -> bool {
    any_node(plan, |node| matches!(node, LogicalPlan::Subquery(it) if is_correlated(&it.subquery)))
}

fn has_set_comparison_as_value(plan: &LogicalPlan) -> bool {
    any_node(plan, |node| {
        !matches!(node, LogicalPlan::Filter(_) | LogicalPlan::Join(_))
            && any_expression(node, |expr| matches!(expr, Expr::SetComparison(_)))
    })
}

/// Returns an error that names the likeliest cause in the unoptimised plan.
fn refusal(written: &LogicalPlan) -> DataFusionError {
    if has_set_comparison_as_value(written) {
        let instead = "write IN, or compare with the subquery's min or max";
        return refused("ANY or ALL with a subquery as a value", instead).into();
    }
    let instead = if any_node(written, |node| matches!(node, LogicalPlan::Unnest(_)) && is_correlated(node)) {
        "use array_has or cardinality, or unnest the list in a WITH step and join that"
    } else {
        "refer to it only with = in the subquery's WHERE, and only one level up, \
         or use a join or a window such as lag(x)"
    };
    refused("this reference from a subquery to the outer query", instead).into()
}
