//! Retries a request that the store throttles or fails for the moment, within the caller's deadline.
//!
//! The retries of `object_store` are not enough, because they follow one rule for all failures. That rule is set to two
//! quick retries, so that an unreachable store is reported at once. A store that throttles needs seconds, which this
//! module gives it.
use metlog_runtime::backoff::Backoff;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep_until};

/// A request is repeated for this long after its first failure.
pub(crate) const RETRY_TIME: Duration = Duration::from_secs(10);
/// Google Cloud Storage allows one write a second to an object, so a second write may have to wait this long.
pub const REWRITE_PAUSE: Duration = Duration::from_millis(1_100);
/// Retries end this long before a deadline, so that the caller gets the store's own error instead of a timeout.
const DEADLINE_MARGIN: Duration = Duration::from_millis(700);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

tokio::task_local! {
    static DEADLINE: Option<Instant>;
    static IS_IN_DOUBT: Cell<bool>;
}

/// Like [`tokio::time::timeout`], but the requests that `future` makes of a remote store also stop retrying shortly
/// before `limit`.
///
/// # Errors
/// If `future` takes longer than `limit`.
pub fn timeout<F: Future>(limit: Duration, future: F) -> impl Future<Output = Result<F::Output, Elapsed>> {
    let own = Instant::now().checked_add(limit - DEADLINE_MARGIN.min(limit / 2));
    let deadline = own.into_iter().chain(current_deadline()).min();
    tokio::time::timeout(limit, DEADLINE.scope(deadline, future))
}

fn current_deadline() -> Option<Instant> {
    DEADLINE.try_with(|deadline| *deadline).ok().flatten()
}

/// Runs a write. Also returns true if any attempt may have taken effect although it did not report success.
pub(crate) async fn watch_for_doubt<T>(write: impl Future<Output = T>) -> (T, bool) {
    IS_IN_DOUBT.scope(Cell::new(false), async { (write.await, IS_IN_DOUBT.with(Cell::get)) }).await
}

/// Records, for [`watch_for_doubt`], that an attempt has ended without a clear outcome.
pub(crate) fn note_doubt() {
    // Most requests have no watcher.
    let _ = IS_IN_DOUBT.try_with(|is_in_doubt| is_in_doubt.set(true));
}

/// The waits between the attempts at one request.
pub(super) struct Retries {
    backoff: Backoff,
    /// When the retries end. The first failure sets it.
    end: Option<Instant>,
}

impl Retries {
    pub(super) fn new() -> Retries {
        Retries { backoff: BACKOFF, end: None }
    }

    /// Waits before the next attempt. The wait lasts `at_least` or longer, but never beyond the end of the retries.
    /// Returns false if that end has already come.
    pub(super) async fn wait(&mut self, at_least: Duration) -> bool {
        let now = Instant::now();
        let end = *self.end.get_or_insert(now + RETRY_TIME);
        let end = current_deadline().map_or(end, |deadline| deadline.min(end));
        if now >= end {
            return false;
        }
        // The random factor keeps the clients that were throttled together from returning together.
        let wait = self.backoff.next_wait().mul_f64(rand::random_range(0.5..1.0));
        sleep_until(end.min(now + wait.max(at_least.min(RETRY_TIME)))).await;
        true
    }
}
