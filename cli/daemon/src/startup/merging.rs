//! [`Merging`] holds the latest status that compactors have written to the warehouse, and warns if they stop reporting.
//!
//! A listener may leave merging to a compactor in another process. Only such a listener gives the warning.
use super::warehouse;
use metlog_http::Process;
use metlog_model::merge_status::MergeStatus;
use metlog_model::warehouse_status::WarehouseStatus;
use metlog_store::Store;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};

/// How long a compactor may go without reporting before it counts as absent. The limit is two compaction intervals if
/// that is longer.
const SILENCE_MAX: Duration = Duration::from_secs(30 * 60);
const NOTICE: &str = "nobody merges the warehouse, so small objects pile up and nothing expires: run `metlog serve` \
                      with `warehouse.compactor = \"serve\"` on some host, `metlog up` without that key, or \
                      `metlog compact` regularly";

/// The latest status that compactors have written to the warehouse.
#[derive(Clone)]
pub struct Merging {
    /// The result of the last pass.
    pub warehouse: watch::Receiver<WarehouseStatus>,
    /// The progress of merging.
    pub progress: watch::Receiver<MergeStatus>,
    is_unattended: Arc<AtomicBool>,
}

impl Merging {
    /// Creates an empty status that never warns, for a host that cannot see the warehouse.
    pub fn unknown() -> Merging {
        let warehouse = watch::channel(Default::default()).1;
        let progress = watch::channel(Default::default()).1;
        Merging { warehouse, progress, is_unattended: Arc::default() }
    }

    /// Starts a task that keeps the status up to date. Must be called within a Tokio runtime.
    ///
    /// The task reads the status from `store` at once, then at least once per `interval`, and whenever `passes`
    /// delivers an item. That channel has one item for each pass of this process's own compactor: the error message if
    /// the pass failed, and otherwise `None`.
    ///
    /// `relies_on_others` says that this process leaves merging to other processes. If so, the task logs a warning each
    /// time that their compactors stop reporting.
    pub fn follow(
        store: Store,
        interval: Duration,
        passes: mpsc::Receiver<Option<String>>,
        relies_on_others: bool,
    ) -> Merging {
        let is_unattended = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_unattended);
        let started = Instant::now();
        let (warehouse, progress) = warehouse::follow(store, interval, passes, move |warehouse, merging| {
            // In a new warehouse, the compactor may have started together with this process, and needs time to report.
            let is_early = warehouse.updated_at == 0 && started.elapsed() < 2 * interval;
            let now = chrono::Utc::now().timestamp_micros();
            let is_silent = relies_on_others && !is_early && is_silent(warehouse, merging, interval, now);
            if !flag.swap(is_silent, Ordering::Relaxed) && is_silent {
                tracing::warn!("{NOTICE}");
            }
        });
        Merging { warehouse, progress, is_unattended }
    }

    pub(super) fn warning(&self) -> Option<String> {
        self.is_unattended.load(Ordering::Relaxed).then(|| NOTICE.to_owned())
    }
}

impl Process for Merging {
    fn warehouse(&self) -> (WarehouseStatus, MergeStatus) {
        (self.warehouse.borrow().clone(), self.progress.borrow().clone())
    }
}

/// Returns whether no compactor has reported lately.
///
/// A compactor updates `warehouse` only at the end of a pass. During a long pass it reports its backlog in `merging`,
/// so those reports count too. `now` is in microseconds since the epoch.
fn is_silent(warehouse: &WarehouseStatus, merging: &MergeStatus, interval: Duration, now: i64) -> bool {
    let last = merging.backlogs.values().map(|backlog| backlog.updated_at).fold(warehouse.updated_at, i64::max);
    let silence = Duration::from_micros(u64::try_from(now.saturating_sub(last)).unwrap_or(0));
    silence > SILENCE_MAX.max(2 * interval)
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::merge_status::Backlog;
    use metlog_model::time::SECOND;

    #[test]
    fn a_compactor_is_missed_after_half_an_hour_or_two_intervals() {
        let now = 1_800_000_000 * SECOND;
        let ago = |minutes: i64| now - minutes * 60 * SECOND;
        for (pass, backlog, interval_minutes, expected) in [
            (0, None, 5, true),
            (ago(30), None, 5, false),
            (ago(31), None, 5, true),
            (ago(90), None, 60, false),
            (ago(90), Some(ago(1)), 5, false),
            (ago(90), Some(ago(31)), 5, true),
            (ago(-90), None, 5, false),
        ] {
            let warehouse = WarehouseStatus { updated_at: pass, ..WarehouseStatus::default() };
            let mut merging = MergeStatus::default();
            merging.backlogs.extend(backlog.map(|at| ("spans".to_owned(), Backlog::new(at, 1, 1, 1))));
            let interval = Duration::from_secs(60 * interval_minutes);
            assert_eq!(is_silent(&warehouse, &merging, interval, now), expected, "{pass} {backlog:?} {interval:?}");
        }
    }
}
