//! The messages between the workers on several servers that share one attempt.
use metlog_engine::Scanned;
use serde::{Deserialize, Serialize};

/// One server's part in one stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Task {
    pub(super) stage: usize,
    /// The server's index in the attempt, which is the same in every stage. The server that received the query has
    /// index 0.
    pub(super) server: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    /// Starts a task. The body is the encoded plan, and `tasks` is the number of tasks in the stage.
    Start { task: Task, tasks: usize },
    /// Asks for the next rows of one partition. `sequence` counts the partition's calls from 0, so that a lost or
    /// repeated call causes an error instead of missing rows.
    Next { task: Task, partition: usize, sequence: u64 },
}

/// The head of a reply. The reply's body is a chunk of rows, or empty if there are no rows yet.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Answer {
    /// True if the partition has no further rows.
    pub(super) is_last: bool,
    /// How much data the replying worker has scanned in this attempt.
    pub(super) scanned: Scanned,
}
