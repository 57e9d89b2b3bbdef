//! Seals the journal before it is due, for a stop or a [flush](metlog_store::flush).
use super::Pipeline;
use crate::TICK;
use crate::aggregate::{Identity, series_hash};
use crate::journal::ordered::Ordered;
use metlog_store::flush::{ErasedSeries, FlushRequest, Remains};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Wait before sealing is retried.
const SEAL_RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(crate) async fn wait_until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(TICK).await;
    }
}

impl Pipeline {
    /// Waits until every sink has what is in the journal now, and those segments are deleted. Cancel safe.
    pub(crate) async fn flush(&self, request: &FlushRequest) {
        if request.includes_window {
            self.wait_for_window().await;
        }
        let erased = self.idle_among(&request.series).await;
        self.seal_forgetting(&erased).await;

        let active = self.outbox.active_segment();
        wait_until(|| self.outbox.oldest_segment() >= active).await;
        self.outbox.quota.measure();
    }

    /// What the data directory holds that a flush does not empty.
    pub(crate) fn remains(&self, has_stopped: bool) -> Remains {
        Remains {
            has_set_aside: self.outbox.quota.has_files(),
            has_undelivered: has_stopped && self.outbox.has_undelivered(),
            series_since: self.background.series_since(),
        }
    }

    /// Returns the tracked series among the erased ones, once they are no longer in the open window. A gauge can be there
    /// only because it is repeated. A series that is in the next window too is still being sent.
    async fn idle_among(&self, erased: &ErasedSeries) -> Vec<Arc<Identity>> {
        if erased.is_empty() {
            return Vec::new();
        }
        let mut series = self.background.tracked_series();
        series.retain(|it| erased.contains(series_hash(&it.name, it.tag_texts())));

        let open_window = self.active.with_ordered(|Ordered { aggregator, .. }| {
            series.iter().any(|it| aggregator.is_in_window(it)).then(|| aggregator.window_serial())
        });
        if let Some(window) = open_window {
            self.wait_for_end_of(window).await;
        }
        series
    }

    async fn wait_for_end_of(&self, window: u64) {
        wait_until(|| self.active.with_ordered(|ordered| ordered.aggregator.window_serial()) != window).await;
    }

    /// Waits for the open window to end, if it has data.
    pub(crate) async fn wait_for_window(&self) {
        let window_with_data =
            |ordered: &Ordered| ordered.aggregator.has_open_data().then(|| ordered.aggregator.window_serial());
        let Some(window) = self.active.with_ordered(window_with_data) else { return };

        // Seal now: the process may be killed before the window ends, and the other rows need not wait for the window.
        self.seal_content().await;
        self.wait_for_end_of(window).await;
    }

    /// Seals the active segment, and retries until that succeeds.
    pub(crate) async fn seal(&self) {
        self.seal_forgetting(&[]).await;
    }

    async fn seal_forgetting(&self, series: &[Arc<Identity>]) {
        while let Err(error) = self.sealer.seal_forgetting(series) {
            let is_briefly_blocked = error.kind() == std::io::ErrorKind::WouldBlock;
            sleep(if is_briefly_blocked { TICK } else { SEAL_RETRY_PAUSE }).await;
        }
    }

    /// Seals the active segment if it has anything to store.
    pub(crate) async fn seal_content(&self) {
        if self.active.has_content() {
            self.seal().await;
        }
    }
}
