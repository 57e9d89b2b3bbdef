//! The plan node above a restricted reader's permission, which keeps the optimiser from moving anything but
//! [harmless](super::harmless) filters and projections towards the hidden rows.
//!
//! Limits do not pass downwards, and statistics do not pass upwards. The node changes no row, and is
//! [removed](remove_all) when the optimiser has finished.
use super::harmless::is_harmless;
use crate::walk::Walk;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::filter_pushdown::{
    ChildPushdownResult, FilterDescription, FilterPushdownPhase, FilterPushdownPropagation,
};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use std::fmt;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

#[derive(Debug)]
pub(super) struct Barrier(Plan);

impl Barrier {
    pub(super) fn above(visible: Plan) -> Plan {
        Arc::new(Barrier(visible))
    }
}

impl DisplayAs for Barrier {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for Barrier {
    fn name(&self) -> &str {
        "Barrier"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.0.properties()
    }

    fn maintains_input_order(&self) -> Vec<bool> {
        vec![true]
    }

    fn benefits_from_input_partitioning(&self) -> Vec<bool> {
        vec![false]
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.0]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        Ok(Barrier::above(children.swap_remove(0)))
    }

    fn try_swapping_with_projection(&self, projection: &ProjectionExec) -> Result<Option<Plan>> {
        if !projection.expr().iter().all(|column| is_harmless(&column.expr, &self.schema())) {
            return Ok(None);
        }
        let below = ProjectionExec::try_new(projection.expr().iter().cloned(), Arc::clone(&self.0))?;
        Ok(Some(Barrier::above(Arc::new(below))))
    }

    fn gather_filters_for_pushdown(
        &self,
        _: FilterPushdownPhase,
        filters: Vec<Arc<dyn PhysicalExpr>>,
        _: &ConfigOptions,
    ) -> Result<FilterDescription> {
        // A description is made for all filters at once. A column that no input has marks one as not to be pushed.
        let withheld = || Arc::new(Column::new("", usize::MAX)) as Arc<dyn PhysicalExpr>;
        let offered = filters.into_iter().map(|it| if is_harmless(&it, &self.schema()) { it } else { withheld() });
        FilterDescription::from_children(offered.collect(), &self.children())
    }

    fn handle_child_pushdown_result(
        &self,
        _: FilterPushdownPhase,
        result: ChildPushdownResult,
        _: &ConfigOptions,
    ) -> Result<FilterPushdownPropagation<Plan>> {
        Ok(FilterPushdownPropagation::if_all(result))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        self.0.execute(partition, context)
    }
}

/// Removes the barriers after DataFusion's rules, so that metlog's own passes reach the scans: the pushdown of fields,
/// the tallies and the cache of aggregates. A scan computes the columns that these add after its conditions.
///
/// A barrier stays if a filter is left above it, which tallying would move into the scan.
pub(crate) fn remove_all(plan: Plan) -> Result<Plan> {
    Ok(remove(plan, false)?.data)
}

fn remove(plan: Plan, is_below_filter: bool) -> Result<Transformed<Plan>> {
    if let Some(Barrier(visible)) = plan.downcast_ref::<Barrier>().filter(|_| !is_below_filter) {
        return Ok(Transformed::yes(Arc::clone(visible)));
    }
    let is_below_filter = plan.is::<FilterExec>() || (is_below_filter && !plan.is::<AggregateExec>());
    plan.rewrite_children(|child| remove(child, is_below_filter))
}
