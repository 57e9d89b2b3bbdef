//! Estimates the number of rows that scans return. DataFusion uses the estimates to choose which side of a join to hold
//! in memory.
//!
//! The estimates are made from the sizes of objects. A listing of the store has no row counts, and opening every object
//! to get them would cost as much as a selective query. The estimate is a plan node above a table's scans, and is
//! removed once the joins are ordered. A wrong estimate costs only time.
use super::Object;
use crate::scan::pass_through::PassThrough;
use crate::walk::Walk;
use datafusion::error::Result;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::memory::LazyMemoryExec;
use datafusion::physical_plan::statistics::{StatisticsArgs, StatisticsContext};
use datafusion::physical_plan::unnest::UnnestExec;
use metlog_model::table::Table;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

const NAME: &str = "Estimate";

/// The typical size of a row in a stored object.
const STORED_ROW_BYTES: usize = 32;
/// The typical number of rows in a batch that has been received, and waits in memory to be stored.
const BATCH_ROWS: usize = 1_000;
/// The typical number of rows in a segment.
const SEGMENT_ROWS: usize = 50_000;

/// The typical number of items in a list that `unnest` expands.
const LIST_ITEMS: usize = 4;
/// The typical number of rows that `generate_series` returns.
const SERIES_ROWS: usize = 1_000;

/// The estimate is divided by this number for a scan that looks up specific values. Such a filter keeps far fewer rows
/// than DataFusion assumes of filters in general.
const LOOKUP_FRACTION: usize = 20;

/// A session extension that marks a query with a join. Other queries need no estimates.
#[derive(Debug)]
pub(crate) struct HasJoin {
    /// The table whose newest rows the query wants, as in `order by m.timestamp desc limit 100`. If its scan begins
    /// with the newest objects, the sort soon knows that the older ones can be skipped.
    pub(crate) newest_first: Option<Table>,
}

/// The inputs of a scan, from which the number of rows is estimated.
pub(crate) struct Extent<'o> {
    pub(crate) objects: &'o [Object],
    /// The number of in-memory batches of rows that are not stored yet.
    pub(crate) hot_batches: usize,
    /// The number of segments whose rows are not stored yet, and are no longer in memory.
    pub(crate) cold_segments: usize,
    /// Whether the scan's filters look up specific values.
    pub(crate) is_lookup: bool,
}

impl Extent<'_> {
    pub(crate) fn rows(&self) -> usize {
        let stored: usize = self.objects.iter().map(|object| object.meta.size as usize / STORED_ROW_BYTES).sum();
        let rows = stored + self.hot_batches * BATCH_ROWS + self.cold_segments * SEGMENT_ROWS;
        rows.div_ceil(if self.is_lookup { LOOKUP_FRACTION } else { 1 }).max(1)
    }
}

/// Wraps `plan` in a node whose statistics report about `rows` rows.
pub(crate) fn attach(plan: Plan, rows: usize) -> Plan {
    PassThrough::estimating(NAME, plan, rows)
}

/// Adds estimates for `unnest` and `generate_series`. Without an estimate, a join would hold whichever side comes first
/// in the SQL text.
pub(crate) fn attach_to_generated(plan: Plan) -> Result<Plan> {
    plan.replace_up(|plan| Ok(generated_rows(plan).map(|rows| attach(Arc::clone(plan), rows))))
}

fn generated_rows(plan: &Plan) -> Option<usize> {
    if plan.is::<LazyMemoryExec>() {
        return Some(SERIES_ROWS);
    }
    let lists = plan.downcast_ref::<UnnestExec>()?.input();
    let statistics = StatisticsContext::new().compute(lists.as_ref(), &StatisticsArgs::new()).ok()?;
    Some(statistics.num_rows.get_value()?.saturating_mul(LIST_ITEMS))
}

/// Removes the estimate nodes, because DataFusion cannot push a filter, limit or projection through them.
pub(crate) fn remove_all(plan: Plan) -> Result<Plan> {
    plan.replace_up(|plan| Ok((plan.name() == NAME).then(|| Arc::clone(plan.children()[0]))))
}
