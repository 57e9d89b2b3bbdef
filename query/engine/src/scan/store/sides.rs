//! Tracks the side objects that one query could not read.
//!
//! A side object is computed from the rows of another object, and is read only because it is smaller. So after a
//! failure, the query starts again and reads the original rows instead.
use object_store::path::Path;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::fmt::Display;
use std::sync::Arc;

/// How far a query has got, which decides whether the query can still start again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The query can start again.
    #[default]
    Early,
    /// The query is making its last attempt.
    LastAttempt,
    /// The query has returned rows, and so cannot start again.
    Returning,
}

/// The side objects that could not be read. All attempts of a query share this state.
#[derive(Debug, Clone, Default)]
pub(crate) struct FailedSides(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    stage: Stage,
    failed: HashSet<Path>,
    wants_restart: bool,
}

impl FailedSides {
    pub(crate) fn enter(&self, stage: Stage) {
        self.0.lock().stage = stage;
    }

    /// Returns true if the query may begin to return rows, and then enters [`Stage::Returning`]. Returns false if a
    /// scan has asked for a restart and the query can still start again.
    pub(crate) fn may_return(&self) -> bool {
        let mut state = self.0.lock();
        if state.stage != Stage::Early || !state.wants_restart {
            state.stage = Stage::Returning;
        }
        state.stage == Stage::Returning
    }

    /// Returns true if the query may read this side object.
    ///
    /// In [`Stage::Early`], only the side objects that have failed are refused. In later stages, all are refused once
    /// any has failed. An attempt ends at its first failure, so more side objects may be damaged than are known, and no
    /// attempt is left to recover from them.
    pub(crate) fn allows(&self, side: &Path) -> bool {
        let state = self.0.lock();
        state.failed.is_empty() || (state.stage == Stage::Early && !state.failed.contains(side))
    }

    /// Records a failure. Returns true if the scan should fail, so that the query starts again.
    pub(crate) fn note(&self, side: &Path, cause: &dyn Display) -> bool {
        let mut state = self.0.lock();
        if state.failed.is_empty() {
            tracing::warn!("warehouse: cannot read {side}; if it is damaged, delete it: {cause}");
        }
        state.failed.insert(side.clone());
        state.wants_restart = state.stage != Stage::Returning;
        state.wants_restart
    }

    /// Returns true if a scan has asked for a restart since the last call.
    pub(crate) fn take_restart(&self) -> bool {
        std::mem::take(&mut self.0.lock().wants_restart)
    }
}
