//! Syncs the journal to disk. One sync serves all waiting requests, which are woken together (group commit).
//!
//! A *position* says how far the journal has been appended to, and grows with each record. Each sync covers all appends
//! up to the current position, and advances either `synced` or `failed` to that position. For example, if the sync up
//! to 100 fails and the next, up to 150, succeeds, a record that ends at 120 is durable, but one that ends at 80 never
//! is.
use super::failure::Failure;
use super::writer::Writer;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// Requested and completed syncs.
#[derive(Debug)]
pub(crate) struct Syncer {
    writer: Arc<Writer>,
    /// Set from a failed sync until the next successful one.
    pub(super) failure: Failure,
    /// Set to skip syncs, if no data has to survive a power failure.
    pub is_off: AtomicBool,
    /// True while a caller is waiting for a sync.
    is_requested: Mutex<bool>,
    /// Signals that `is_requested` has become true.
    request: Condvar,
    /// Held during a sync, so that only one runs at a time. Intake never waits for this lock.
    syncing: Mutex<()>,
    /// Tells the waiting requests how far syncs have come.
    reached: watch::Sender<Reached>,
}

/// The positions that syncs have reached.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Reached {
    /// Everything up to this journal position is on disk, except what precedes `failed`.
    synced: u64,
    /// Appends up to this position may be lost, because their sync failed.
    failed: u64,
}

/// Waits until what was appended up to a position is on disk.
#[derive(Debug)]
pub(crate) struct Synced {
    /// The journal position to wait for; 0 if there is nothing to wait for.
    position: u64,
    reached: watch::Receiver<Reached>,
}

impl Synced {
    /// Returns true once the appends are on disk; false if their sync failed or the pipeline is gone.
    pub(crate) async fn wait(mut self) -> bool {
        let position = self.position;
        let reached = self.reached.wait_for(|reached| reached.synced >= position || reached.failed >= position).await;
        reached.is_ok_and(|reached| position == 0 || reached.failed < position)
    }

    /// True if the appends are already on disk.
    pub(crate) fn is_done(&self) -> bool {
        let reached = self.reached.borrow();
        self.position == 0 || (reached.synced >= self.position && reached.failed < self.position)
    }
}

impl Syncer {
    pub(super) fn new(writer: Arc<Writer>) -> Syncer {
        Syncer {
            writer,
            failure: Failure::new("the journal cannot be synced: a power failure may lose more data than usual"),
            is_off: AtomicBool::new(false),
            is_requested: Mutex::new(false),
            request: Condvar::new(),
            syncing: Mutex::default(),
            reached: watch::Sender::new(Reached::default()),
        }
    }

    /// Requests an immediate sync, for callers that must not respond until their appends up to `position` are durable.
    pub(crate) fn synced(&self, position: u64) -> Synced {
        let synced = Synced { position, reached: self.reached.subscribe() };
        if !synced.is_done() {
            self.wake();
        }
        synced
    }

    /// Wakes the thread in [`Syncer::wait_for_request`].
    pub(crate) fn wake(&self) {
        *self.is_requested.lock() = true;
        self.request.notify_one();
    }

    /// True if the append that ends at `position` will never be known to be on disk.
    pub(super) fn has_failed(&self, position: u64) -> bool {
        position > 0 && self.reached.borrow().failed >= position
    }

    /// Waits up to `at_most` for a sync request.
    pub(crate) fn wait_for_request(&self, at_most: Duration) {
        let mut is_requested = self.is_requested.lock();
        self.request.wait_while_for(&mut is_requested, |is_requested| !*is_requested, at_most);
        *is_requested = false;
    }

    /// Syncs what was written since the last call; false if any of it is not on disk.
    ///
    /// The kernel reports a failed write only once, so nothing appended before a failure is ever considered durable,
    /// and its waiters are told so.
    pub(crate) fn sync(&self) -> bool {
        self.sync_locked(self.syncing.lock())
    }

    /// Syncs on the calling thread, unless `position` is on disk or another sync is running. For a small request,
    /// switching to the sync thread and back costs more than decoding. [`Syncer::synced`] reports the outcome either
    /// way.
    pub(crate) fn sync_if_idle(&self, position: u64) {
        let is_synced = self.reached.borrow().synced >= position;
        if !is_synced && let Some(syncing) = self.syncing.try_lock() {
            self.sync_locked(syncing);
        }
    }

    /// Performs the sync. The caller must hold the lock `syncing`. Otherwise a concurrent sync could have taken some of
    /// the unsynced files, and this sync would report their bytes as durable too early.
    fn sync_locked(&self, _syncing: MutexGuard<'_, ()>) -> bool {
        let (files, position) = self.writer.journal.lock().take_unsynced();
        let mut all_synced = true;
        for file in files {
            if self.is_off.load(Ordering::Relaxed) {
                continue;
            }
            if let Err(error) = file.sync_data() {
                self.failure.began(format_args!("the journal cannot be synced: {error}"));
                self.writer.journal.lock().sync_failed(file);
                all_synced = false;
            }
        }
        if all_synced {
            self.failure.ended();
        }
        self.reached.send_if_modified(|reached| {
            let before = *reached;
            if all_synced {
                reached.synced = reached.synced.max(position)
            } else {
                reached.failed = reached.failed.max(position)
            }
            *reached != before
        });
        all_synced
    }
}
