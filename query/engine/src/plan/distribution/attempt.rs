//! What one process needs to take part in a query that runs on several servers: its memory, store and caches.
use super::{LocalPasses, Plan};
use crate::plan::statistics::{Scanned, scanned};
use crate::scan::objects::share::ScanParts;
use crate::scan::store::QueryStore;
use datafusion::error::Result;
use datafusion::execution::TaskContext;
use datafusion::execution::session_state::SessionState;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The settings on which all processes of an attempt must agree.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Terms {
    /// The query's text. It serves only to choose a worker whose caches already hold data for the query.
    pub(crate) sql: String,
    /// The most rows in a batch.
    pub(crate) batch_rows: usize,
    /// True if the attempt uses slower operators that can spill to disk, instead of those that need all data in memory.
    pub(crate) prefers_spilling: bool,
}

/// What a process needs to run parts of a plan.
pub struct Attempt {
    pub(crate) terms: Terms,
    pub(crate) peer_wait_max: Duration,
    pub(crate) context: Arc<TaskContext>,
    /// The engine's own session state, with the options that all function calls share.
    pub(crate) state: Arc<SessionState>,
    pub(crate) store: Arc<QueryStore>,
    pub(crate) local_passes: LocalPasses,
}

impl Attempt {
    /// Returns the settings to send along when asking another server's worker to take part.
    pub fn terms(&self) -> &Terms {
        &self.terms
    }

    /// Returns the context in which plans run, with the attempt's memory pool and spill files.
    pub fn context(&self) -> &Arc<TaskContext> {
        &self.context
    }

    /// Returns the context in which plans are decoded, with the functions that SQL may call.
    pub fn decoding_context(&self) -> TaskContext {
        TaskContext::from(&*self.state)
    }

    /// Rebuilds the scan that `parts` describe, on this process's store.
    ///
    /// # Errors
    /// If the parts name a table, column or key that does not exist.
    pub fn scan(&self, parts: ScanParts) -> Result<Plan> {
        parts.into_plan(self.state.config_options(), Arc::clone(&self.store))
    }

    /// Applies the last rewrites to the part of a plan that this process runs.
    ///
    /// One rewrite uses cached aggregates, and the other lets large aggregates spill to disk. They depend on this
    /// process's caches and disk, so the server that plans the query cannot apply them for the others.
    ///
    /// # Errors
    /// Only if DataFusion rejects a rebuilt node, which would be a defect.
    pub fn finish(&self, plan: Plan) -> Result<Plan> {
        self.local_passes.apply(plan)
    }

    /// Returns statistics on what the scans of `plan` have read so far. `plan` must be the result of `finish`.
    pub fn scanned(plan: &Plan) -> Scanned {
        scanned(plan)
    }

    /// Returns how many bytes of objects this process has read without the help of a cache.
    pub fn fetched_bytes(&self) -> u64 {
        self.store.fetched_bytes()
    }

    /// Returns false if listing the store has failed, and the query uses an earlier listing instead.
    ///
    /// That listing may name old versions of objects, from before some rows were erased. Other servers may still have
    /// these versions in their caches, and would return the erased rows if they were asked to read them.
    pub fn has_current_listings(&self) -> bool {
        self.store.gaps.trusts_caches()
    }

    /// Returns how long another server may delay the query before the query does without that server.
    pub fn peer_wait_max(&self) -> Duration {
        self.peer_wait_max
    }
}
