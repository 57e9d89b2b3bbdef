//! A *fence* is a plan node that passes its rows on unchanged, and that no optimiser rule moves anything through. The
//! physical workarounds use fences to keep faulty optimisations away from part of a plan.
use super::Plan;
use crate::scan::started::Started;
use crate::walk::Walk;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Statistics, resources_err};
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, Partitioning, PhysicalExpr};
use datafusion::physical_plan::statistics::{ChildStats, StatisticsArgs};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use std::fmt;
use std::sync::Arc;

/// The purpose of a fence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fence {
    /// Hides what DataFusion believes about the rows: their order, their partitioning, and which columns are constant.
    Opaque,
    /// Fails a second execution with an out-of-memory error, since a join executes its input again only when memory has
    /// run out.
    Once,
    /// Only keeps filters from being pushed down.
    Filters,
}

impl Fence {
    pub(super) fn above(self, input: Plan) -> Plan {
        let mut properties = Arc::clone(input.properties());
        if self == Fence::Opaque {
            let partitions = Partitioning::UnknownPartitioning(properties.partitioning.partition_count());
            let nothing = EquivalenceProperties::new(input.schema());
            properties =
                Arc::new(PlanProperties::new(nothing, partitions, properties.emission_type, properties.boundedness));
        }
        Arc::new(FenceExec { fence: self, input, properties, started: Started::default() })
    }

    pub(super) fn remove_all(self, plan: Plan) -> Result<Plan> {
        plan.replace_up(|node| {
            let found = node.downcast_ref::<FenceExec>().filter(|found| found.fence == self);
            Ok(found.map(|found| Arc::clone(&found.input)))
        })
    }
}

#[derive(Debug)]
struct FenceExec {
    fence: Fence,
    input: Plan,
    properties: Arc<PlanProperties>,
    started: Started,
}

impl DisplayAs for FenceExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{}: {:?}", self.name(), self.fence)
    }
}

impl ExecutionPlan for FenceExec {
    fn name(&self) -> &str {
        "FenceExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn benefits_from_input_partitioning(&self) -> Vec<bool> {
        vec![false]
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        Ok(self.fence.above(children.swap_remove(0)))
    }

    fn child_stats_requests(&self, partition: Option<usize>) -> Vec<ChildStats> {
        vec![ChildStats::At(partition)]
    }

    fn statistics_from_inputs(&self, inputs: &[Arc<Statistics>], _: &StatisticsArgs) -> Result<Arc<Statistics>> {
        Ok(Arc::new(Statistics::clone(&inputs[0]).to_inexact()))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        if self.fence == Fence::Once && self.started.enter(partition).is_err() {
            return resources_err!("one side of a join without an equality must fit into memory");
        }
        self.input.execute(partition, context)
    }
}
