//! Runs the aggregates `trace_calls` and `summary_calls`, which count the calls between services, in a single stage.
//!
//! DataFusion normally runs a partial aggregate on each partition, and merges the partial results in a final stage.
//! These two aggregates must keep all their input until the end. So the partial results would be as large as the input,
//! and would only have to be copied into the final stage.
use crate::functions::trace_calls;
use crate::walk::Walk;
use datafusion::error::Result;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use std::sync::Arc;

/// Replaces the two stages of each ungrouped aggregate that has a large state with a single stage.
pub(crate) fn large_aggregates(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    plan.replace_up(one)
}

/// Returns the single-stage replacement, if `plan` is such a final aggregate directly above its partial one.
fn one(plan: &Arc<dyn ExecutionPlan>) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let Some(last) = plan.downcast_ref::<AggregateExec>() else { return Ok(None) };
    let is_large = last.aggr_expr().iter().any(|expression| trace_calls::NAMES.contains(&expression.fun().name()));
    if !is_large || *last.mode() != AggregateMode::Final || !last.group_expr().is_empty() {
        return Ok(None);
    }
    let Some(coalesce) = last.input().downcast_ref::<CoalescePartitionsExec>() else { return Ok(None) };
    let Some(first) = coalesce.input().downcast_ref::<AggregateExec>() else { return Ok(None) };
    if *first.mode() != AggregateMode::Partial {
        return Ok(None);
    }
    // The rows were repartitioned only for the partial aggregates.
    let input = match first.input().downcast_ref::<RepartitionExec>() {
        Some(dealt) => dealt.input(),
        None => first.input(),
    };
    let all: Arc<dyn ExecutionPlan> = Arc::new(CoalescePartitionsExec::new(Arc::clone(input)));
    let functions = first.aggr_expr().to_vec();
    let filters = first.filter_expr().to_vec();
    let groups = first.group_expr().clone();
    let one = AggregateExec::try_new(AggregateMode::Single, groups, functions, filters, all, first.input_schema())?;
    Ok(Some(Arc::new(one)))
}
