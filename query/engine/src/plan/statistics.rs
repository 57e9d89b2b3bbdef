//! Scan statistics: what a query has read from the store, and what it has pruned. The numbers come from the plan's
//! metrics, and are available while the query runs.
use crate::plan::aggregate_cache::CachedAggregateExec;
use crate::plan::newest_first::NewestFirstExec;
use crate::plan::steps::StepExec;
use crate::scan::objects::ObjectScan;
use crate::scan::objects::metrics::{BYTES_SCANNED, GROUPS_PRUNED, GROUPS_SEARCHED};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::metrics::MetricValue;
use datafusion::physical_plan::recursive_query::RecursiveQueryExec;
use serde::{Deserialize, Serialize};
use std::ops::AddAssign;
use std::sync::Arc;

/// What a query has read from the store so far, and what it was able to skip.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scanned {
    /// Stored objects that the plan reads, excluding those outside the query's hours.
    pub objects: u64,
    /// How many of `objects` were skipped, because the minimums and maximums in their Parquet footers rule out a match.
    pub objects_pruned: u64,
    /// How many of `objects` had partial aggregates that an earlier query had cached.
    pub objects_cached: u64,
    /// Row groups read.
    pub row_groups: u64,
    /// Row groups that were skipped because of their minimums and maximums, Bloom filters or search indexes, or because
    /// they lack a value that the query looks for.
    pub row_groups_pruned: u64,
    /// Rows produced from objects.
    pub rows: u64,
    /// Bytes read from objects.
    pub bytes: u64,
}

impl AddAssign for Scanned {
    fn add_assign(&mut self, more: Scanned) {
        self.objects += more.objects;
        self.objects_pruned += more.objects_pruned;
        self.objects_cached += more.objects_cached;
        self.row_groups += more.row_groups;
        self.row_groups_pruned += more.row_groups_pruned;
        self.rows += more.rows;
        self.bytes += more.bytes;
    }
}

/// Returns a plan's current scan statistics.
pub(crate) fn scanned(plan: &Arc<dyn ExecutionPlan>) -> Scanned {
    let mut sum = Scanned::default();
    add(plan, &mut sum);
    sum
}

/// Returns the bytes that a plan has spilled, if the plan merely lists rows, as for an export. Returns `None` if the
/// plan has a limit, an aggregate or a recursion.
pub(crate) fn spilled_by_export(plan: &Arc<dyn ExecutionPlan>) -> Option<usize> {
    let is_listing = plan.fetch().is_none() && !plan.is::<AggregateExec>() && !plan.is::<RecursiveQueryExec>();
    let own = plan.metrics().and_then(|metrics| metrics.spilled_bytes()).unwrap_or(0);
    is_listing.then(|| inputs(plan).map(spilled_by_export).chain([Some(own)]).sum())?
}

fn inputs(plan: &Arc<dyn ExecutionPlan>) -> impl Iterator<Item = &Arc<dyn ExecutionPlan>> {
    plan.children().into_iter().chain(plan.downcast_ref::<StepExec>().and_then(StepExec::plan))
}

fn add(plan: &Arc<dyn ExecutionPlan>, sum: &mut Scanned) {
    if let Some(scan) = ObjectScan::from_plan(plan) {
        sum.objects += scan.count_objects() as u64;
        let metrics = plan.metrics().unwrap_or_default();
        for metric in metrics.iter() {
            match metric.value() {
                MetricValue::OutputRows(rows) => sum.rows += rows.value() as u64,
                MetricValue::Count { name, count } if name == BYTES_SCANNED => sum.bytes += count.value() as u64,
                MetricValue::Count { name, count } if name == GROUPS_PRUNED => {
                    sum.row_groups_pruned += count.value() as u64;
                }
                MetricValue::Count { name, count } if name == GROUPS_SEARCHED => sum.row_groups += count.value() as u64,
                MetricValue::PruningMetrics { name, pruning_metrics } => {
                    let pruned = pruning_metrics.pruned() as u64;
                    let matched = pruning_metrics.matched() as u64;
                    match name.as_ref() {
                        "files_ranges_pruned_statistics" => sum.objects_pruned += pruned,
                        "row_groups_pruned_statistics" => sum.row_groups_pruned += pruned,
                        // Bloom filters are tested on the row groups that the minimums and maximums have left. So the
                        // groups that match here count as read.
                        "row_groups_pruned_bloom_filter" => {
                            sum.row_groups_pruned += pruned;
                            sum.row_groups += matched;
                        }
                        _ => (),
                    }
                }
                _ => (),
            }
        }
    }
    if let Some(aggregate) = plan.downcast_ref::<CachedAggregateExec>() {
        let objects = aggregate.cached_objects() as u64;
        sum.objects += objects;
        sum.objects_cached += objects + aggregate.shared_objects() as u64;
    }
    for window in plan.downcast_ref::<NewestFirstExec>().iter().flat_map(|node| node.plans()) {
        add(&window, sum);
    }
    for child in inputs(plan) {
        add(child, sum);
    }
}
