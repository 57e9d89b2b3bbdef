//! Tells the servers of an erasure, so that they clear their alerts.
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
use std::time::Duration;

const KEY: &str = "alerts/erasure.json";
/// This is shorter than the wait at the end of `metlog delete`, so that the history is clear when the command ends.
const POLL_INTERVAL: Duration = Duration::from_secs(4);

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
