//! Helpers that rebuild nodes of physical plans.
use datafusion::error::Result;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties, ReplaceChildrenOptions};
use std::sync::Arc;

pub(crate) type Plan = Arc<dyn ExecutionPlan>;

/// Returns a copy of `node` with other inputs, or `node` itself if the inputs are unchanged.
pub(crate) fn with_inputs(node: &Plan, inputs: Vec<Plan>) -> Result<Plan> {
    if node.children().into_iter().zip(&inputs).all(|(old, new)| Arc::ptr_eq(old, new)) {
        return Ok(Arc::clone(node));
    }
    Arc::clone(node).replace_children(inputs, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
}

/// Returns an empty node with the same columns and number of partitions as `plan`.
pub(crate) fn empty_like(plan: &Plan) -> Plan {
    Arc::new(EmptyExec::new(plan.schema()).with_partitions(plan.output_partitioning().partition_count()))
}
