//! What operators see of a listener: each sink's progress and the journal's fill level here, health and metrics in
//! `report`.
pub mod metric;
mod report;

pub use report::Health;

use crate::{Listener, lock};
use serde::Serialize;

/// A sink and its backlog. The field names are a stable API: `/api/sinks`.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct SinkRow {
    /// Its name: `parquet`.
    pub sink: String,
    /// Batches delivered since start-up.
    pub batches: u64,
    /// Messages or metrics delivered since start-up.
    pub written: u64,
    /// Messages it refused permanently since start-up.
    pub set_aside: u64,
    /// Failed attempts since start-up.
    pub failures: u64,
    /// Why the last attempt or the start-up check failed; null if neither did.
    pub failing: Option<String>,
    /// Sealed segments it has not received.
    pub segments_waiting: u64,
    /// How long the oldest of them has been waiting, in seconds; 0 if there is none.
    pub lag_seconds: f64,
}

/// The journal on disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct JournalRow {
    /// Its size.
    pub bytes: u64,
    /// The size limit, above which messages are dropped: the budget, less what is set aside.
    pub budget_bytes: u64,
    /// Number of files.
    pub segments: u64,
}

impl Listener {
    /// Each sink, by name.
    pub fn sinks(&self) -> Vec<SinkRow> {
        let states = lock(&self.inner.sinks).clone();
        let now = crate::clock::wall();
        let mut rows = Vec::new();
        for (name, (segments_waiting, sealed_at)) in self.inner.pipeline.outbox.backlog() {
            let state = states.get(name.as_str()).cloned().unwrap_or_default();
            let lag = sealed_at.map_or(0, |at| now.saturating_sub(at)).max(0);
            rows.push(SinkRow {
                sink: name,
                batches: state.batches,
                written: state.written,
                set_aside: state.set_aside,
                failures: state.failures,
                failing: state.failing.or(state.probe_failure),
                segments_waiting,
                lag_seconds: lag as f64 / 1e6,
            });
        }
        rows
    }

    /// The journal.
    pub fn journal(&self) -> JournalRow {
        let pipeline = &self.inner.pipeline;
        let budget_bytes = pipeline.writer.budget_bytes();
        JournalRow { bytes: pipeline.writer.total_bytes(), budget_bytes, segments: pipeline.outbox.segment_count() }
    }

    /// Number of metric series currently known.
    pub fn series(&self) -> u64 {
        self.inner.pipeline.active.with_ordered(|ordered| ordered.aggregator.series()) as u64
    }
}
