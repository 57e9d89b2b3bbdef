//! What the unknown partition's manifest says about *moves*, which take its rows to their hours.
//!
//! A move turns some objects of the unknown partition, its *sources*, into *pieces*: one object for each hour, and one
//! for the rows that stay. The pieces are put into the table one by one, but they all begin to count in one commit.
//!
//! **Invariant.** Readers and passes ignore the pieces of the current move, and the sources of finished ones. So each
//! row counts once under every version of the manifest, provided that all listings were made in that version's epoch.
use super::cover::Cover;
use crate::layout::{Kind, MergedId};
use metlog_model::object_path::ObjectPath;
use serde::{Deserialize, Serialize};

/// How far the rows of a table's unknown partition have been moved to their hours.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Moves {
    /// Grows when a move begins and when it finishes. Either invalidates all listings of the table.
    pub epoch: u64,
    /// The move that has begun and not finished, if any.
    pub current: Option<Move>,
    /// The sources of all finished moves. They are kept for good, since a listener or a restore can bring one back.
    pub finished: Cover,
    /// The objects that were found to have no row that may move, so that they are not read again.
    pub staying: Cover,
}

/// A move that has begun. It is never taken back, and any compactor may finish it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Move {
    /// Names its pieces and guards.
    pub id: MergedId,
    /// Names the latest attempt to carry it out, which alone may finish it.
    pub attempt: MergedId,
    /// The objects whose rows it moves.
    pub sources: Cover,
    /// The days since 1970 whose rows move, in order. All attempts must agree on them.
    pub days: Vec<i64>,
    /// True if its sources have been moved before, wholly or partly. It then takes only the rows that the table lacks.
    pub is_repeated: bool,
}

impl Moves {
    /// Begins the names of the objects in `history/` that list the sources of finished moves.
    pub const FINISHED_RECORD: &str = "moved-";

    /// True for a piece that does not count yet.
    pub fn is_unfinished_piece(&self, path: &ObjectPath) -> bool {
        self.current.as_ref().is_some_and(|current| *path == current.id.piece(path.table, path.partition))
    }

    /// True for an object of the unknown partition whose rows count.
    pub fn counts(&self, path: &ObjectPath) -> bool {
        !matches!(Kind::from(path), Kind::Guard(_)) && !self.is_unfinished_piece(path) && !self.finished.contains(path)
    }
}
