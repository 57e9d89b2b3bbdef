//! Estimates of the rows that scans return, by which DataFusion chooses the side of a join that it holds in memory.
//!
//! A listing has only the sizes of objects, and opening them all would cost as much as a selective query. The estimate
//! is a node above a table's scans, which is removed once the joins are ordered. A wrong one costs only time.
use super::Object;
use crate::scan::pass_through::PassThrough;
use crate::walk::Walk;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::memory::LazyMemoryExec;
use datafusion::physical_plan::statistics::{StatisticsArgs, StatisticsContext};
use datafusion::physical_plan::unnest::UnnestExec;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

const NAME: &str = "Estimate";

/// Usual values: the stored bytes of a row, and the rows of a hot batch and of a segment in the journal.
const STORED_ROW_BYTES: usize = 32;
const BATCH_ROWS: usize = 1_000;
const SEGMENT_ROWS: usize = 50_000;

/// Usual values: the items of a list, and the rows of `generate_series`.
const LIST_ITEMS: usize = 4;
const SERIES_ROWS: usize = 1_000;

/// A search for a value keeps about this fraction of the rows that DataFusion expects of any filter.
const LOOKUP_FRACTION: usize = 20;

/// Marks the configuration of a query that has a join. No other needs estimates.
#[derive(Debug)]
pub(crate) struct HasJoin;

/// What a scan reads.
pub(crate) struct Extent<'o> {
    pub(crate) objects: &'o [Object],
    pub(crate) hot_batches: usize,
    pub(crate) cold_segments: usize,
    /// True if its filters look for certain values.
    pub(crate) is_lookup: bool,
}

impl Extent<'_> {
    pub(crate) fn rows(&self) -> usize {
        let stored: usize = self.objects.iter().map(|object| object.meta.size as usize / STORED_ROW_BYTES).sum();
        let rows = stored + self.hot_batches * BATCH_ROWS + self.cold_segments * SEGMENT_ROWS;
        rows.div_ceil(if self.is_lookup { LOOKUP_FRACTION } else { 1 }).max(1)
    }
}

/// The plan, with statistics that say that it returns about this many rows.
pub(crate) fn attach(plan: Plan, rows: usize) -> Plan {
    PassThrough::estimating(NAME, plan, rows)
}

/// Adds estimates for `unnest` and `generate_series`. Without any, the side that is written first would be held.
#[derive(Debug)]
pub(crate) struct EstimateGenerated;

impl PhysicalOptimizerRule for EstimateGenerated {
    fn optimize(&self, plan: Plan, _: &ConfigOptions) -> Result<Plan> {
        let estimated = plan.rewrite_up(|plan| match generated_rows(&plan) {
            Some(rows) => Ok(Transformed::yes(attach(plan, rows))),
            None => Ok(Transformed::no(plan)),
        });
        Ok(estimated?.data)
    }

    fn name(&self) -> &str {
        "EstimateGenerated"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

fn generated_rows(plan: &Plan) -> Option<usize> {
    if plan.is::<LazyMemoryExec>() {
        return Some(SERIES_ROWS);
    }
    let lists = plan.downcast_ref::<UnnestExec>()?.input();
    let statistics = StatisticsContext::new().compute(lists.as_ref(), &StatisticsArgs::new()).ok()?;
    Some(statistics.num_rows.get_value()?.saturating_mul(LIST_ITEMS))
}

/// Removes the estimates, since no filter, limit or projection moves through them.
#[derive(Debug)]
pub(crate) struct RemoveEstimates;

impl PhysicalOptimizerRule for RemoveEstimates {
    fn optimize(&self, plan: Plan, _: &ConfigOptions) -> Result<Plan> {
        let removed = plan.rewrite_up(|plan| match plan.name() == NAME {
            true => Ok(Transformed::yes(Arc::clone(plan.children()[0]))),
            false => Ok(Transformed::no(plan)),
        });
        Ok(removed?.data)
    }

    fn name(&self) -> &str {
        "RemoveEstimates"
    }

    fn schema_check(&self) -> bool {
        true
    }
}
