//! The journal's files and their space: the budget, the reserve for a full disk, and whether appends fail.
use super::failure::Failure;
use super::lock::{Rank, Ranked};
use crate::config::Config;
use crate::journal::Journal;
use crate::journal::reserve::Reserve;
use std::path::PathBuf;

/// A stream is not read, and requests are refused, when the budget has less room than this.
const FULL_MARGIN_BYTES: u64 = 256 * 1024;

/// The journal, shared between threads.
#[derive(Debug)]
pub struct Writer {
    pub(super) journal: Ranked<Journal>,
    pub(super) reserve: Reserve,
    /// Set while the disk or its budget refuses appends.
    pub(super) failure: Failure,
    /// The `journal` directory.
    pub(super) folder: PathBuf,
}

impl Writer {
    pub(super) fn new(config: &Config, journal: Journal, reserve: Reserve) -> Writer {
        Writer {
            journal: Ranked::new(Rank::Journal, journal),
            reserve,
            failure: Failure::new(
                "messages are being dropped: the journal cannot be written or its budget is exhausted",
            ),
            folder: config.data.join("journal"),
        }
    }

    /// The size of all segments and states.
    pub fn total_bytes(&self) -> u64 {
        self.journal.lock().total_bytes()
    }

    /// The journal's budget, less what is set aside.
    pub fn budget_bytes(&self) -> u64 {
        self.journal.lock().budget_bytes()
    }

    /// True while the disk or its budget refuses writes.
    pub fn is_failing(&self) -> bool {
        self.failure.is()
    }

    /// True if the journal has no room for another large batch.
    pub(super) fn is_full(&self) -> bool {
        let journal = self.journal.lock();
        journal.total_bytes() + FULL_MARGIN_BYTES > journal.budget_bytes()
    }

    /// True if the journal uses more than one `nth` of its budget.
    pub(super) fn uses_more_than(&self, nth: u64) -> bool {
        let journal = self.journal.lock();
        journal.total_bytes() > journal.budget_bytes() / nth
    }
}
