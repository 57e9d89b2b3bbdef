//! Pushes `map['key']` and `log_pattern(text)` down into object scans, which may get these values from an index without
//! decoding the map or the text.
//!
//! DataFusion does not do this itself. A table is a union of its stored rows and the rows that are not stored yet, and
//! DataFusion moves a projection through a union only if the projection has fewer columns than its input.
use super::aggregate_cache::only_schedules;
use crate::scan::objects::ObjectScan;
use crate::scan::objects::search::takes_fields;
use crate::walk::Walk;
use datafusion::error::Result;
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_expr::projection::ProjectionExprs;
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::{ExecutionPlan, ReplaceChildrenOptions};
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

pub(crate) fn push_down(plan: Plan) -> Result<Plan> {
    plan.replace_up(|plan| {
        let Some(projection) = plan.downcast_ref::<ProjectionExec>() else { return Ok(None) };
        let columns = projection.projection_expr();
        let input = projection.input();
        let expressions: Vec<_> = columns.expr_iter().collect();
        // Also push constants, as in `select 1`: the scan then need not decode the columns of its conditions.
        let is_constant =
            !expressions.is_empty() && expressions.iter().all(|it| it.downcast_ref::<Literal>().is_some());
        if expressions.iter().any(is_volatile) || !(is_constant || takes_fields(&expressions, &input.schema())?) {
            return Ok(None);
        }
        Ok(push(columns, input)?.filter(|pushed| pushed.schema() == plan.schema()))
    })
}

/// Returns a plan that computes `columns` from `plan` inside the scans, with the same partitions. Returns `None` if no
/// scan would compute them.
fn push(columns: &ProjectionExprs, plan: &Plan) -> Result<Option<Plan>> {
    let above = |input: &Plan| ProjectionExec::try_new(columns.iter().cloned(), Arc::clone(input));
    if ObjectScan::from_plan(plan).is_some() {
        return plan.try_swapping_with_projection(&above(plan)?);
    }
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        let is_stable = !projection.expr().iter().any(|column| is_volatile(&column.expr));
        return if is_stable {
            push(&projection.projection_expr().try_merge(columns)?, projection.input())
        } else {
            Ok(None)
        };
    }
    if !plan.is::<UnionExec>() && !only_schedules(plan) {
        return Ok(None);
    }
    let pushed = plan.children().into_iter().map(|input| push(columns, input)).collect::<Result<Vec<_>>>()?;
    if pushed.iter().all(Option::is_none) {
        return Ok(None);
    }
    let inputs = pushed.into_iter().zip(plan.children()).map(|(pushed, input)| match pushed {
        Some(pushed) => Ok(pushed),
        None => Ok(Arc::new(above(input)?) as Plan),
    });
    let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
    Arc::clone(plan).replace_children(inputs.collect::<Result<_>>()?, options).map(Some)
}
