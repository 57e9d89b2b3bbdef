//! The state that a [`Journal`](super::Journal) keeps for each of its files.
use super::directory::{Header, JournalFile};
use super::position::Position;
use std::time::{Duration, Instant};

/// What is known about one journal file, whether or not it still exists.
#[derive(Debug, Default)]
pub(super) struct Tracked {
    pub position: Position,
    /// The position as it was last stored, in JSON.
    pub stored: String,
    /// The file, if the last scan found it.
    pub found: Option<JournalFile>,
    /// Since when the file has been missing.
    pub gone_since: Option<Instant>,
    /// Whether the file was open when it was deleted, and had no unread entries.
    pub was_read: bool,
    pub failure: Option<Failure>,
}

/// Why a file could not be read, and how long after `at` it is tried again.
#[derive(Debug)]
pub(super) struct Failure {
    pub cause: String,
    pub at: Instant,
    pub wait: Duration,
}

impl Tracked {
    /// Whether the file with this header has entries that were never read, or that were held and must be read again.
    pub(crate) fn has_unread(&self, header: &Header) -> bool {
        self.position.count < header.entries || !self.position.held.is_empty()
    }
}
