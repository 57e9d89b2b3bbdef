//! The state that all pages share: the query workers, the running listener, reports and alerts.
pub(crate) mod uploads;

use crate::live::Live;
use crate::watch::Watch;
use metlog_alerts::Alerts;
use metlog_engine::Pool;
use metlog_model::merge_status::MergeStatus;
use metlog_model::warehouse_status::WarehouseStatus;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch::{Receiver, channel};
use uploads::Uploads;

/// The page's data sources. Clones share the same state.
#[derive(Clone)]
pub struct Site {
    /// The workers that run queries. `None` under `metlog listen`, which cannot run SQL and shows only the listener's
    /// state.
    pub pool: Option<Arc<Pool>>,
    /// The listener of this process; `None` for `metlog serve`, which only reads a warehouse.
    pub live: Option<Arc<dyn Live>>,
    /// The listener's history over the last hour; empty if there is no listener.
    pub watch: Arc<Watch>,
    /// The folder of reports, from the setting `web.reports`.
    pub reports: Option<PathBuf>,
    /// The warehouse location, for display.
    pub warehouse: String,
    /// The alert rules and their state, or `None` if this server does not evaluate rules.
    pub alerts: Option<Arc<Alerts>>,
    /// The files of traces that users have opened.
    pub uploads: Arc<Uploads>,
    /// What the compactor, which merges stored files, found when it last examined the warehouse.
    pub warehouse_status: Receiver<WarehouseStatus>,
    /// The progress of merging.
    pub merge_status: Receiver<MergeStatus>,
    /// True for a server that only shows some log files. Its navigation has only Logs and Exceptions, but the other
    /// views can still be reached by their URLs.
    pub has_only_logs: bool,
}

impl Site {
    /// Creates the shared state. If there is a listener, starts a task that records the listener's state in `watch`,
    /// and so must be called within a Tokio runtime.
    pub fn new(
        pool: Option<Arc<Pool>>,
        live: Option<Arc<dyn Live>>,
        reports: Option<PathBuf>,
        warehouse: String,
    ) -> Site {
        let watch = live.as_ref().map(Watch::start).unwrap_or_default();
        Site {
            pool,
            live,
            watch,
            reports,
            warehouse,
            alerts: None,
            uploads: Arc::default(),
            warehouse_status: channel(WarehouseStatus::default()).1,
            merge_status: channel(MergeStatus::default()).1,
            has_only_logs: false,
        }
    }

    /// Sizes the room for uploaded files for a server whose `limits.memory` is `budget_bytes`.
    #[must_use]
    pub fn within_memory(self, budget_bytes: u64) -> Site {
        Site { uploads: Arc::new(Uploads::new(budget_bytes)), ..self }
    }

    /// Returns true if live rows are available, from this process's listener or from the warehouse's other listeners.
    pub(crate) fn sees_listeners(&self) -> bool {
        self.live.is_some() || self.pool.as_ref().is_some_and(|pool| pool.peers().is_some())
    }
}

impl std::fmt::Debug for Site {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Site").field("warehouse", &self.warehouse).finish_non_exhaustive()
    }
}
