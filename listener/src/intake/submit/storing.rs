//! Lets requests wait until their rows are in the warehouse, and not just in the journal, if the configuration asks for
//! that. The waiting requests share a journal segment, which is sealed early for them.
use crate::pipeline::Pipeline;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A store that keeps a request waiting for this long counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(10);
/// How often a waiting request checks whether the statsd window with its values has closed.
const WINDOW_POLL: Duration = Duration::from_millis(50);

/// A request's wait for a journal segment to be stored.
#[derive(Debug, Clone, Copy)]
struct Wait {
    segment: u64,
    since: Instant,
}

/// The requests that wait for the store.
#[derive(Debug)]
pub(super) struct Storing {
    pipeline: Arc<Pipeline>,
    /// The oldest wait for the store, which is remembered even if its client gives up.
    oldest: Mutex<Option<Wait>>,
}

impl Storing {
    pub(super) fn new(pipeline: Arc<Pipeline>) -> Storing {
        Storing { pipeline, oldest: Mutex::default() }
    }

    /// True if the store is stalled, so further requests should be refused. Their clients would time out, and each
    /// retry would add another copy of the rows.
    pub(crate) fn is_stalled(&self) -> bool {
        let oldest = *self.oldest.lock();
        oldest.is_some_and(|wait| wait.since.elapsed() >= STALLED_AFTER && !self.is_stored(wait.segment))
    }

    /// Waits until the store has the rows of a request. The request's record ends at `position` in the journal, and may
    /// have added values to the statsd window with the serial number `window`. Returns false if the store may have
    /// refused the request's rows.
    ///
    /// There is no time limit: the rows will be stored anyway, so an error would only make the client send them twice.
    pub(super) async fn wait(&self, position: u64, window: Option<u64>) -> bool {
        let Pipeline { active, outbox, counters, .. } = &*self.pipeline;
        // Values become rows of the segment in which their window closes.
        if let Some(serial) = window {
            let open_window = || active.with_ordered(|ordered| ordered.aggregator.window_serial());
            while open_window() == serial {
                tokio::time::sleep(WINDOW_POLL).await;
            }
        }
        let mut progress = outbox.watch();
        let wait = Wait { segment: outbox.await_active(), since: Instant::now() };
        counters.activity.note();
        while !self.is_stored(wait.segment) {
            self.record_if_oldest(wait);
            if progress.changed().await.is_err() {
                return false;
            }
        }
        !outbox.may_have_refused(position)
    }

    /// Remembers `wait` as the oldest, unless an earlier wait is still unfinished.
    fn record_if_oldest(&self, wait: Wait) {
        let last_stored = self.pipeline.outbox.last_stored();
        let mut oldest = self.oldest.lock();
        let is_finished = |earlier: Wait| last_stored.is_some_and(|last| last >= earlier.segment);
        if oldest.is_none_or(is_finished) {
            *oldest = Some(wait);
        }
    }

    fn is_stored(&self, segment: u64) -> bool {
        self.pipeline.outbox.last_stored().is_some_and(|last| last >= segment)
    }
}
