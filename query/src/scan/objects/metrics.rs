//! The metrics of a scan, in memory that does not grow with its objects.
//!
//! DataFusion registers some forty metrics for each file and keeps them until the plan is dropped. Here each object has
//! a set of its own, which is added to the totals when the object has been read.
use datafusion::physical_plan::metrics::{ExecutionPlanMetricsSet, MetricsSet};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Metrics of finished objects that wait to be added up.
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

/// An object's metrics join the totals when this is dropped.
pub(super) struct Tracked {
    scan: Arc<ScanMetrics>,
    id: u64,
}

impl ScanMetrics {
    fn sets(&self) -> MutexGuard<'_, Sets> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn track(self: &Arc<Self>, metrics: ExecutionPlanMetricsSet) -> Tracked {
        let mut sets = self.sets();
        let id = sets.next;
        sets.next += 1;
        sets.open.insert(id, metrics);
        Tracked { scan: Arc::clone(self), id }
    }

    /// The totals so far.
    pub(super) fn totals(&self) -> MetricsSet {
        let sets = self.sets();
        let mut all = sets.finished.clone();
        all.extend(sets.open.values().flat_map(ExecutionPlanMetricsSet::clone_inner));
        all.aggregate_by_name()
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        let mut sets = self.scan.sets();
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
        assert!(scan.sets().finished.iter().count() <= UNSUMMED_MAX);
    }
}
