//! One process's part in one attempt at a distributed query: its memory, its view of the store, and its caches.
use super::{LocalPasses, Plan};
use crate::plan::statistics::{Scanned, scanned};
use crate::scan::objects::share::ScanParts;
use crate::scan::store::QueryStore;
use datafusion::error::Result;
use datafusion::execution::TaskContext;
use datafusion::execution::session_state::SessionState;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What all processes of an attempt must do alike.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Terms {
    /// Only used to choose a worker whose caches know the query.
    pub(crate) sql: String,
    pub(crate) is_strict: bool,
    pub(crate) batch_rows: usize,
    pub(crate) prefers_spilling: bool,
}

/// What a process needs to run parts of a plan.
pub struct Attempt {
    pub(crate) terms: Terms,
    pub(crate) context: Arc<TaskContext>,
    /// The engine's own state, with the options that all calls of functions share.
    pub(crate) state: Arc<SessionState>,
    pub(crate) store: Arc<QueryStore>,
    pub(crate) local_passes: LocalPasses,
}

impl Attempt {
    /// The terms on which other workers are borrowed.
    pub fn terms(&self) -> &Terms {
        &self.terms
    }

    /// The context in which plans run, with the attempt's memory and spill files.
    pub fn context(&self) -> &Arc<TaskContext> {
        &self.context
    }

    /// The context in which plans are decoded, with the functions that SQL may call.
    pub fn decoding_context(&self) -> TaskContext {
        TaskContext::from(&*self.state)
    }

    /// The scan that these parts describe, on this process's store.
    ///
    /// # Errors
    /// If the parts name a table, column or key that does not exist.
    pub fn scan(&self, parts: ScanParts) -> Result<Plan> {
        parts.into_plan(self.state.config_options(), Arc::clone(&self.store))
    }

    /// Makes the last changes to a part of a plan, which depend on the caches and the disk of this process.
    ///
    /// # Errors
    /// Only if DataFusion rejects a rebuilt node, which would be a defect.
    pub fn finish(&self, plan: Plan) -> Result<Plan> {
        self.local_passes.apply(plan)
    }

    /// What a finished plan has read so far.
    pub fn scanned(plan: &Plan) -> Scanned {
        scanned(plan)
    }

    /// False if the query makes do with an earlier listing. The caches of other servers may then have erased rows.
    pub fn has_current_listings(&self) -> bool {
        self.store.gaps.trusts_caches()
    }

    /// True if this process seems to be cut off from the store, or to lack the permission to read it.
    pub fn is_store_failing(&self) -> bool {
        self.store.gaps.is_store_failing()
    }

    /// Why a scan has gone on without an object, if one has.
    pub fn skipped_object(&self) -> Option<String> {
        self.store.gaps.skipped_object()
    }

    /// Marks the result as partial, because a scan on another server has gone on without an object.
    pub fn note_skipped_object(&self, cause: &str) {
        self.store.gaps.skip_object(&cause);
    }
}
