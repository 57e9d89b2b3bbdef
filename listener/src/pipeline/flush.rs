//! Seals the journal before it is due, for a stop or a [flush](metlog_store::flush).
use super::Pipeline;
use crate::TICK;
use crate::journal::ordered::Ordered;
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
    /// Waits until every sink has what is in the journal now, and those segments are deleted. The values of the open
    /// window are covered only with `includes_window`. Cancel safe.
    pub(crate) async fn flush(&self, includes_window: bool) {
        if includes_window {
            self.wait_for_window().await;
        }
        self.seal().await;

        let active = self.outbox.active_segment();
        wait_until(|| self.outbox.oldest_segment() >= active).await;
    }

    /// Waits for the open window to end, if it has data.
    pub(crate) async fn wait_for_window(&self) {
        let window_with_data =
            |ordered: &Ordered| ordered.aggregator.has_open_data().then(|| ordered.aggregator.window_serial());
        let Some(window) = self.active.with_ordered(window_with_data) else { return };

        // Seal now: the process may be killed before the window ends, and the other rows need not wait for the window.
        self.seal_content().await;
        wait_until(|| self.active.with_ordered(|ordered| ordered.aggregator.window_serial()) != window).await;
    }

    /// Seals the active segment, and retries until that succeeds.
    pub(crate) async fn seal(&self) {
        while let Err(error) = self.sealer.seal() {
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
