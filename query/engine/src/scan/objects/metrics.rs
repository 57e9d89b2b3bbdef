//! Collects the metrics of a scan, in memory that does not grow with the number of objects.
//!
//! DataFusion registers some forty metrics for each file, and keeps all of them until the plan is dropped. Here each
//! object has a separate set, which is added to the totals when the object has been read.
use arrow::array::RecordBatch;
use datafusion::error::Result;
use datafusion::physical_plan::metrics::{ExecutionPlanMetricsSet, MetricsSet};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// Counts the bytes that were read from objects and search indexes.
pub(crate) const BYTES_SCANNED: &str = "bytes_scanned";
/// Counts the row groups that a search skipped whole.
///
/// A section of the search index counts as a row group.
pub(crate) const GROUPS_PRUNED: &str = "row_groups_pruned_search";
/// Counts the row groups, or sections of an index, that a search answered without DataFusion's reader.
pub(crate) const GROUPS_SEARCHED: &str = "row_groups_matched_search";
/// Counts the sections of search indexes that were used.
pub(super) const INDEXES: &str = "search_indexes";
/// Counts the rows that a search skipped because the index ruled out their block of rows.
pub(super) const ROWS_PRUNED_INDEX: &str = "rows_pruned_search_index";
/// Counts the rows that a search ruled out by their values, which it read from an index's columns or from pages.
pub(super) const ROWS_PRUNED_VALUES: &str = "rows_pruned_search_values";
/// Counts the rows that tallies produced.
pub(super) const TALLIED_GROUPS: &str = "tallied_groups";
/// Counts the row groups that were answered from tallies that are stored in the search index.
pub(super) const STORED_TALLIES: &str = "stored_tallies";

/// The metrics of finished objects are summed by name once there are more than this many.
const UNSUMMED_MAX: usize = 2_048;

/// The metrics of one scan.
#[derive(Debug, Default)]
pub(super) struct ScanMetrics(Mutex<Sets>);

#[derive(Debug, Default)]
struct Sets {
    finished: MetricsSet,
    open: HashMap<u64, ExecutionPlanMetricsSet>,
    next: u64,
}

/// A guard for one object's metrics. Dropping the guard adds the metrics to the scan's totals.
pub(super) struct Tracked {
    scan: Arc<ScanMetrics>,
    id: u64,
}

impl ScanMetrics {
    pub(super) fn track(self: &Arc<Self>, metrics: ExecutionPlanMetricsSet) -> Tracked {
        let mut sets = self.0.lock();
        let id = sets.next;
        sets.next += 1;
        sets.open.insert(id, metrics);
        Tracked { scan: Arc::clone(self), id }
    }

    /// Returns the totals so far, including the objects that are still being read.
    pub(super) fn totals(&self) -> MetricsSet {
        let sets = self.0.lock();
        let mut all = sets.finished.clone();
        all.extend(sets.open.values().flat_map(ExecutionPlanMetricsSet::clone_inner));
        all.aggregate_by_name()
    }
}

/// The rows of an object, or of a part of one.
pub(super) type Rows = BoxStream<'static, Result<RecordBatch>>;

impl Tracked {
    /// Attaches this guard to `rows`, so that the metrics stay open until the stream is dropped.
    pub(super) fn during(self, rows: impl Stream<Item = Result<RecordBatch>> + Send + 'static) -> Rows {
        rows.inspect(move |_| {
            let _open = &self;
        })
        .boxed()
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        let mut sets = self.scan.0.lock();
        let metrics = sets.open.remove(&self.id).unwrap_or_default();
        sets.finished.extend(metrics.clone_inner());
        if sets.finished.iter().count() > UNSUMMED_MAX {
            sets.finished = sets.finished.aggregate_by_name();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::physical_plan::metrics::MetricBuilder;

    #[test]
    fn totals_cover_all_objects_in_bounded_memory() {
        let scan = Arc::new(ScanMetrics::default());
        let track = || {
            let metrics = ExecutionPlanMetricsSet::new();
            MetricBuilder::new(&metrics).output_rows(0).add(3);
            scan.track(metrics)
        };
        (0..3 * UNSUMMED_MAX).for_each(|_| drop(track()));
        let _open = track();
        assert_eq!(scan.totals().output_rows(), Some(9 * UNSUMMED_MAX + 3));
        assert!(scan.0.lock().finished.iter().count() <= UNSUMMED_MAX);
    }
}
