//! Removes from the alerts' history what may have come from erased rows.
//!
//! `metlog delete` runs apart from the servers, some of which may be down. So it leaves its time in the warehouse, and
//! each server clears the labels and summaries of the alerts that began before. Clearing only the erased values is not
//! possible: a query may have changed them, and a list of them would itself be a copy.
use crate::runner::Alerts;
use crate::state::State;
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
    /// Keeps the history clear of the rows that are erased from this warehouse. Needs a Tokio runtime.
    pub fn follow_erasures(self: &Arc<Alerts>, store: Store) {
        let alerts = Arc::downgrade(self);
        tokio::spawn(async move {
            while let Some(alerts) = alerts.upgrade() {
                let has_history = alerts.state.lock().rules.values().any(|rule| !rule.history.is_empty());
                if has_history && let Some(Erasure { complete_at }) = latest(&store).await {
                    alerts.state.lock().clear_history_before(complete_at);
                    alerts.save();
                }
                drop(alerts);
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
    }
}

impl State {
    /// Leaves only the time and the phase in the history of the alerts that began before `time`.
    pub(crate) fn clear_history_before(&mut self, time: Micros) {
        for rule in self.rules.values_mut() {
            for transition in rule.history.iter_mut().filter(|it| it.since.unwrap_or(it.at) < time) {
                transition.labels.clear();
                transition.summary = format!("{} (details removed by an erasure)", rule.title);
            }
        }
    }
}
