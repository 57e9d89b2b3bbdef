//! The journal as the pipeline's threads share it, with its disk budget, its reserve of space for a full disk, and
//! whether appends currently fail.
use super::failure::Failure;
use super::lock::{Rank, Ranked};
use crate::config::Config;
use crate::journal::Journal;
use crate::journal::reserve::Reserve;
use std::fs::{File, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

/// TCP and Unix streams are not read, and requests are refused, when the budget has less room than this.
const FULL_MARGIN_BYTES: u64 = 256 * 1024;

const GONE: &str =
    "the data directory or its journal was deleted or moved, so nothing more can be stored: restart metlog";

/// The journal, shared between threads.
#[derive(Debug)]
pub(crate) struct Writer {
    pub(super) journal: Ranked<Journal>,
    pub reserve: Reserve,
    /// Set while the disk or its budget refuses appends.
    pub(super) failure: Failure,
    /// The `journal` directory.
    pub(super) folder: PathBuf,
    /// A handle to the `journal` directory as it was at start-up, to notice if the directory is moved or deleted.
    opened: Option<File>,
    /// Set while `folder` does not lead to the directory that was opened.
    pub(super) gone: Failure,
    /// True if the directory was deleted, and not just moved. Appends to its open files would succeed, and be lost.
    is_deleted: AtomicBool,
}

impl Writer {
    pub(super) fn new(config: &Config, journal: Journal, reserve: Reserve) -> Writer {
        let folder = config.data.join("journal");
        Writer {
            journal: Ranked::new(Rank::Journal, journal),
            reserve,
            failure: Failure::new(
                "messages are being dropped: the journal cannot be written or its budget is exhausted",
            ),
            opened: File::open(&folder).ok(),
            gone: Failure::new(GONE),
            is_deleted: AtomicBool::new(false),
            folder,
        }
    }

    /// Checks whether the `journal` directory has been moved or deleted.
    pub(super) fn check_directory(&self) {
        let opened = self.opened.as_ref().and_then(|directory| directory.metadata().ok());
        let identity = |directory: &Metadata| (directory.dev(), directory.ino());
        let is_gone = match self.folder.metadata() {
            Ok(found) => opened.as_ref().is_some_and(|opened| identity(opened) != identity(&found)),
            Err(error) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
        };
        // A directory that was only moved still has links.
        let is_deleted = is_gone && opened.is_none_or(|opened| opened.nlink() == 0);
        self.is_deleted.store(is_deleted, Ordering::Relaxed);
        if is_gone { self.gone.began(format_args!("{}: {GONE}", self.folder.display())) } else { self.gone.ended() }
    }

    /// True if the last check found the `journal` directory moved or deleted.
    pub(crate) fn is_gone(&self) -> bool {
        self.gone.is_failing()
    }

    /// Why nothing may be appended, even if the write would succeed.
    pub(super) fn refusal(&self) -> Option<&'static str> {
        if self.is_deleted.load(Ordering::Relaxed) {
            Some("the journal was deleted")
        } else {
            self.reserve.is_given_up().then_some("the disk is full")
        }
    }

    /// The size of all segments and states.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.journal.lock().total_bytes()
    }

    /// The journal's budget, less the space that `set_aside` takes.
    pub(crate) fn budget_bytes(&self) -> u64 {
        self.journal.lock().budget_bytes()
    }

    /// True while the disk or its budget refuses writes.
    pub(crate) fn is_failing(&self) -> bool {
        self.failure.is_failing()
    }

    /// True if the journal has no room for another large batch.
    pub(super) fn is_full(&self) -> bool {
        let journal = self.journal.lock();
        journal.total_bytes() + FULL_MARGIN_BYTES > journal.budget_bytes()
    }

    /// True if the journal uses more than `1 / divisor` of its budget.
    pub(super) fn uses_more_than(&self, divisor: u64) -> bool {
        let journal = self.journal.lock();
        journal.total_bytes() > journal.budget_bytes() / divisor
    }
}
