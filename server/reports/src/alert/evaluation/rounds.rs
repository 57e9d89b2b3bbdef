//! Judges the services while no page or rule does, so that an incident's baseline is kept before its good past is out
//! of sight. This notifies nobody.
use crate::alert::runner::Alerts;
use crate::incidents::{Baselines, Reader};
use crate::range::{Micros, Range};
use futures::FutureExt;
use metlog_engine::Permissions;
use metlog_model::time::{HOUR, MINUTE};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A quarter of the past that a judgement reads.
const INTERVAL: Micros = 30 * MINUTE;
/// How often the time is checked. Unlike a timer, it also advances while the host is suspended.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

impl Alerts {
    /// The baselines of this server's incidents.
    pub fn baselines(&self) -> &Baselines {
        &self.baselines
    }

    /// Looks for incidents until the last reference is dropped. Needs a runtime.
    ///
    /// `received` counts the rows that have arrived, if this server knows of all. Requests to a bucket cost money, so
    /// after one round to notice that nothing arrives any more, there are no others.
    pub fn watch_incidents(self: &Arc<Alerts>, received: impl Fn() -> Option<u64> + Send + 'static) {
        let alerts = Arc::downgrade(self);
        let mut counts = [received(); 2];
        let mut last_round = chrono::Utc::now().timestamp_micros();
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let Some(alerts) = alerts.upgrade() else { return };
                let now = chrono::Utc::now().timestamp_micros();
                last_round = last_round.max(alerts.baselines.judged()).min(now);
                if now - last_round < INTERVAL {
                    continue;
                }
                let count = received();
                if count.is_none() || count != counts[0] {
                    alerts.judge_services(now).await;
                }
                counts = [counts[1], count];
                last_round = now;
            }
        });
    }

    async fn judge_services(&self, now: Micros) {
        let user = Permissions::everything();
        let gap = Arc::new(OnceLock::new());
        let reader = Reader {
            run: Box::new(|query| self.rows(query, &user, Arc::clone(&gap)).boxed()),
            user: &user,
            is_partial: &|| gap.get().is_some(),
            baselines: Some(&self.baselines),
        };
        let range = Range { from: String::new(), to: String::new(), start: now - HOUR, end: now };
        if let Err(error) = reader.report(&range, now).await {
            tracing::warn!(%error, "cannot look for incidents");
        }
    }
}
