//! Tells the servers of an erasure, so that they clear their alerts, and the caches that cannot notice it.
//!
//! `metlog delete` runs apart from the servers, some of which may be down. So it leaves its time in the warehouse, and
//! each server applies that to its state (see `state::erasure`). Clearing only the erased values is not possible: a
//! query may have changed them, and a list of them would itself be a copy.
use crate::runner::Alerts;
use metlog_reports::range::Micros;
use metlog_store::Store;
use metlog_store::checksum::{decode_json, encode_json};
use object_store::ObjectStoreExt;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

const KEY: &str = "alerts/erasure.json";
/// This is shorter than the wait at the end of `metlog delete`, so that the history is clear when the command ends.
const POLL_INTERVAL: Duration = Duration::from_secs(4);
/// The longest that a request waits for [`KEY`].
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The content of [`KEY`].
#[derive(Serialize, Deserialize)]
struct Erasure {
    /// From this time on, no query returns the rows of the latest erasure.
    complete_at: Micros,
}

/// Tells all servers that rows were erased, and that queries may return those until `complete_at`.
///
/// # Errors
/// If the store fails.
pub async fn announce_erasure(store: &Store, complete_at: Micros) -> object_store::Result<()> {
    store.objects.put(&store.path(KEY), encode_json(&Erasure { complete_at }).into()).await.map(drop)
}

/// `None` if there was no erasure, or the store fails. The next poll then tries again.
async fn latest(store: &Store) -> Option<Erasure> {
    let bytes = store.objects.get(&store.path(KEY)).await.ok()?.bytes().await.ok()?;
    decode_json(&bytes).ok()
}

/// Finds a warehouse's latest erasure on demand, with at most one read in each [`POLL_INTERVAL`].
#[derive(Debug)]
pub struct LatestErasure {
    store: Store,
    known: Mutex<KnownErasure>,
}

#[derive(Debug, Default)]
struct KnownErasure {
    complete_at: Micros,
    read_at: Option<Instant>,
}

impl LatestErasure {
    /// Reads nothing yet.
    pub fn new(store: Store) -> LatestErasure {
        LatestErasure { store, known: Mutex::default() }
    }

    /// A number that changes whenever results that were cached under the former number may have erased rows.
    pub async fn epoch(&self) -> i64 {
        let mut known = self.known.lock().await;
        if known.read_at.is_none_or(|at| at.elapsed() >= POLL_INTERVAL) {
            known.read_at = Some(Instant::now());
            if let Ok(Some(erasure)) = tokio::time::timeout(READ_TIMEOUT, latest(&self.store)).await {
                known.complete_at = erasure.complete_at;
            }
        }
        // Until the erasure is complete, queries may still return its rows.
        known.complete_at.saturating_sub(i64::from(chrono::Utc::now().timestamp_micros() < known.complete_at))
    }
}

impl Alerts {
    /// Keeps the alerts clear of the rows that are erased from this warehouse. Needs a Tokio runtime.
    pub fn follow_erasures(self: &Arc<Alerts>, store: Store) {
        let alerts = Arc::downgrade(self);
        tokio::spawn(async move {
            while let Some(alerts) = alerts.upgrade() {
                let is_blank = alerts.state.lock().is_blank();
                let mut pause = POLL_INTERVAL;
                if !is_blank && let Some(Erasure { complete_at }) = latest(&store).await {
                    let now = chrono::Utc::now().timestamp_micros();
                    let outdated = alerts.state.lock().apply_erasure(complete_at, now);
                    outdated.iter().for_each(|rule| alerts.schedule.request(rule));
                    alerts.save();
                    if let Ok(remaining) = u64::try_from(complete_at.saturating_sub(now)) {
                        pause = pause.min(Duration::from_micros(remaining));
                    }
                }
                drop(alerts);
                tokio::time::sleep(pause).await;
            }
        });
    }
}
