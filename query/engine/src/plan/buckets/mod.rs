//! Runs a final aggregate with many text keys one bucket at a time. The hash of a group's keys chooses the bucket.
//!
//! DataFusion aggregates in two steps. Partial aggregates output states, and the final aggregate merges the states of
//! each group.
//!
//! DataFusion's final aggregate has one hash table for all groups. That table takes twice the memory of the states, and
//! misses the CPU's caches. If the table does not fit, DataFusion sorts the keys to spill them, and compares the keys
//! again to merge the files. Here the states are first divided into buckets, and each bucket is aggregated alone. A
//! bucket's table is small, and [spilling a bucket](states) needs no sorting.
mod states;

use crate::walk::Walk;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet, SpillMetrics};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, InputOrderMode, PlanProperties, ReplaceChildrenOptions,
};
use futures::{TryStreamExt, stream};
use states::States;
use std::fmt;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

/// Replaces the suitable final aggregates of a physical plan. Call this only for a query that may spill to disk.
///
/// # Errors
/// Only if DataFusion rejects a rebuilt node, which would be a defect.
pub(crate) fn apply(plan: Plan) -> Result<Plan> {
    plan.replace_up(|plan| {
        let aggregate = plan.downcast_ref::<AggregateExec>().filter(|it| is_suitable(it));
        Ok(aggregate.map(BucketsExec::replacing))
    })
}

/// True for an unordered final aggregate that has a text key, and no state that is nested or binary. Numeric keys gain
/// little, being already cheap to sort and look up. Large states, such as lists and the sketches for percentiles, are
/// better merged as they arrive than held in buckets.
fn is_suitable(aggregate: &AggregateExec) -> bool {
    let schema = aggregate.input().schema();
    let (keys, states) = schema.fields().split_at(aggregate.group_expr().expr().len().min(schema.fields().len()));
    *aggregate.mode() == AggregateMode::FinalPartitioned
        && *aggregate.input_order_mode() == InputOrderMode::Linear
        && aggregate.limit_options().is_none()
        && aggregate.properties().output_ordering().is_none()
        && keys.iter().any(|key| key.data_type().is_string())
        && !states.iter().any(|state| state.data_type().is_nested() || state.data_type().is_binary())
}

/// Takes the place of a final aggregate, and runs a copy of that aggregate for each bucket.
#[derive(Debug)]
struct BucketsExec {
    aggregate: Arc<AggregateExec>,
    metrics: ExecutionPlanMetricsSet,
}

impl BucketsExec {
    fn replacing(aggregate: &AggregateExec) -> Plan {
        Arc::new(BucketsExec { aggregate: Arc::new(aggregate.clone()), metrics: ExecutionPlanMetricsSet::new() })
    }
}

impl DisplayAs for BucketsExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{}: ", self.name())?;
        self.aggregate.fmt_as(format, f)
    }
}

impl ExecutionPlan for BucketsExec {
    fn name(&self) -> &str {
        "BucketsExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.aggregate.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        self.aggregate.children()
    }

    fn replace_children(self: Arc<Self>, children: Vec<Plan>, options: ReplaceChildrenOptions) -> Result<Plan> {
        let rebuilt = Arc::clone(&self.aggregate).replace_children(children, options)?;
        Ok(rebuilt.downcast_ref().map_or_else(|| Arc::clone(&rebuilt), BucketsExec::replacing))
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Plan>) -> Result<Plan> {
        self.replace_children(children, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.aggregate.apply_expressions(visit)
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let input = self.aggregate.input().execute(partition, Arc::clone(&context))?;
        let states = States::new(Arc::clone(&self.aggregate), context, SpillMetrics::new(&self.metrics, partition));
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let groups = stream::once(states.into_groups(input)).try_flatten();
        let groups = groups.inspect_ok(move |batch| metrics.record_output(batch.num_rows()));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), groups)))
    }
}
