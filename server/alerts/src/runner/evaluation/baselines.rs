//! Looks for incidents in the background whenever neither the web UI nor an alert rule has done so for a while. Such a
//! search notifies nobody.
//!
//! A search reads only a limited history, and saves the baseline when it first finds an incident. Without these
//! searches, a long incident might first be seen when the healthy hours have left that history, and would then look
//! usual.
use crate::runner::Alerts;
use futures::FutureExt;
use metlog_engine::Permissions;
use metlog_engine::peers::Peers;
use metlog_model::fleet::{FleetStatus, State};
use metlog_model::time::{HOUR, MINUTE};
use metlog_reports::incidents::{Baselines, Reader};
use metlog_reports::range::{Micros, Range};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The time between searches, which is a quarter of the shortest history that a search for incidents reads.
const INTERVAL: Micros = 30 * MINUTE;
/// How often the wall clock is checked. Unlike a timer, the wall clock also advances while the host is suspended.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

impl Alerts {
    /// Returns the baselines of this server's incidents.
    pub fn baselines(&self) -> &Baselines {
        &self.baselines
    }

    /// Looks for incidents periodically, until the last reference to `self` is dropped. Needs a Tokio runtime.
    ///
    /// Requests to an object store cost money, so the searches pause when no rows arrive. One more search runs after
    /// the last rows, because that silence may itself be an incident. If there are several listeners, `peers` supplies
    /// the number of rows that all listeners received. Otherwise `received` supplies this server's number.
    pub fn watch_incidents(
        self: &Arc<Alerts>,
        peers: Option<Arc<dyn Peers>>,
        received: impl Fn() -> Option<u64> + Send + 'static,
    ) {
        let alerts = Arc::downgrade(self);
        // The numbers of received rows at the last two searches, with the older first.
        let mut counts = [Some(0); 2];
        let mut last_search = chrono::Utc::now().timestamp_micros();

        tokio::spawn(async move {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let Some(alerts) = alerts.upgrade() else { return };
                let now = chrono::Utc::now().timestamp_micros();
                last_search = last_search.max(alerts.baselines.detected_at()).min(now);
                if now - last_search < INTERVAL {
                    continue;
                }

                let count = match &peers {
                    Some(peers) => peers.status().await.ok().as_ref().and_then(received_by_all),
                    None => received(),
                };
                if count.is_none() || count != counts[0] {
                    alerts.detect_incidents(now).await;
                }
                counts = [counts[1], count];
                last_search = now;
            }
        });
    }

    /// Looks for incidents in the last hour. The result is dropped, since the purpose is to update the baselines.
    async fn detect_incidents(&self, now: Micros) {
        let user = Permissions::everything();
        let gap = Arc::new(OnceLock::new());
        let reader = Reader {
            run: Box::new(|query| self.rows(query, &user, Arc::clone(&gap)).boxed()),
            user: &user,
            is_partial: &|| gap.get().is_some(),
            baselines: Some(&self.baselines),
        };
        if let Err(error) = reader.report(&Range::from_instants(now - HOUR, now), now).await {
            tracing::warn!(%error, "cannot look for incidents");
        }
    }
}

/// Returns the number of rows that all listeners have received, or `None` if some rows may not have been counted.
fn received_by_all(status: &FleetStatus) -> Option<u64> {
    let are_known = status.listeners.iter().all(|row| matches!(row.state, State::Up | State::Stopped | State::Gone));
    (are_known && !status.listeners.is_empty() && status.error.is_none()).then_some(status.total.received)
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::fleet::ListenerRow;

    #[test]
    fn a_fleet_has_no_count_while_rows_may_arrive_unseen() {
        let listener = |state: &State| {
            let mut row = ListenerRow { state: *state, ..ListenerRow::default() };
            row.report.ledger.received = 7;
            row
        };
        let count = |states: &[State], error: Option<&str>| {
            received_by_all(&FleetStatus::new(states.iter().map(listener).collect(), error.map(str::to_owned)))
        };
        assert_eq!(count(&[State::Up, State::Stopped, State::Gone], None), Some(21));
        assert_eq!(count(&[State::Up, State::Down], None), None);
        assert_eq!(count(&[State::Up, State::Isolated], None), None);
        assert_eq!(count(&[State::Up], Some("the listing failed")), None);
        assert_eq!(count(&[], None), None);
    }
}
