//! The status that operators see of a listener. This file has each sink's progress, the followed files and the
//! journal's size; `report` has health and metrics.
mod inputs;
pub mod metric;
mod report;

pub use metlog_model::status::{Health, JournalRow, SinkRow};

use crate::Listener;
use crate::problems::Level;

impl Listener {
    /// The delivery status of each sink, sorted by name.
    pub fn sinks(&self) -> Vec<SinkRow> {
        let states = self.inner.sinks.lock().clone();
        let now = crate::clock::wall();
        let mut rows = Vec::new();
        for backlog in self.inner.pipeline.outbox.backlog() {
            let state = states.get(backlog.sink.as_str()).cloned().unwrap_or_default();
            let lag = backlog.oldest_sealed_at.map_or(0, |at| now.saturating_sub(at)).max(0);
            rows.push(SinkRow {
                sink: backlog.sink,
                batches: state.batches,
                written: state.written,
                set_aside: state.set_aside,
                failures: state.failures,
                failing: state.failing.or(state.probe_failure),
                segments_waiting: backlog.segments,
                lag_seconds: lag as f64 / 1e6,
            });
        }
        rows
    }

    /// The status of the log files that the listener follows, and the files and senders whose lines have no readable
    /// time.
    pub fn files(&self) -> crate::FilesStatus {
        let mut status = self.inner.files.lock().clone();
        for level in [Level::Failure, Level::Warning] {
            status.problems.extend(self.inner.problems.at_level(level));
        }
        status.undated.extend(self.inner.pipeline.ingest.undated.rows());
        status.undated.sort_by_key(|undated| std::cmp::Reverse(undated.lines));
        status
    }

    /// The journal's size, budget and number of segments.
    pub fn journal(&self) -> JournalRow {
        let pipeline = &self.inner.pipeline;
        let budget_bytes = pipeline.writer.budget_bytes();
        JournalRow { bytes: pipeline.writer.total_bytes(), budget_bytes, segments: pipeline.outbox.segment_count() }
    }

    /// True while the journal accepts nothing, because its disk has run out of space.
    pub fn is_disk_full(&self) -> bool {
        self.inner.pipeline.writer.reserve.is_given_up()
    }

    /// Number of metric series currently known.
    pub fn series(&self) -> u64 {
        self.inner.pipeline.active.with_ordered(|ordered| ordered.aggregator.series()) as u64
    }
}
