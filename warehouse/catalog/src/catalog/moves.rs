//! What the catalog records about *moves*. A move takes rows from a table's unknown partition to their hours.
//!
//! A move turns some objects of the unknown partition, the *sources*, into *pieces*: one object for each hour, and one
//! for the rows that stay. The pieces are put into the table one by one, but readers switch to all of them at once,
//! when the partition's manifest records the move as finished:
//!
//! | the move is | readers use | readers ignore |
//! |---|---|---|
//! | current | the sources | the pieces |
//! | finished | the pieces | the sources |
//!
//! **Invariant.** A reader sees each row once, whichever version of the partition's manifest it uses, provided that no
//! move begins or finishes while the reader lists objects. Readers check that with the counter [`Moves::epoch`].
use super::cover::Cover;
use crate::layout::{Kind, MergedId};
use metlog_model::object_path::ObjectPath;
use serde::{Deserialize, Serialize};

/// How far the rows of a table's unknown partition have been moved to their hours.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Moves {
    /// Grows when a move begins and when a move finishes. Either event invalidates all listings of the table.
    pub epoch: u64,
    /// The move that has begun and not finished, if any.
    pub current: Option<Move>,
    /// The sources of all finished moves. The set is kept for ever, because a deleted source can come back, from its
    /// writer or from a backup, and readers must then still ignore it.
    pub finished: Cover,
    /// The objects that were found to have no row that can be moved. The compactor does not read these objects again.
    pub staying: Cover,
}

/// A move that has begun. A move is never rolled back, and any compactor may finish it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Move {
    /// The ID in the file names of the pieces and of the guards. The guards make query engines that ignore the catalog
    /// fail during the move, instead of counting rows twice.
    pub id: MergedId,
    /// Identifies the latest attempt to carry out the move. Only that attempt may finish the move.
    pub attempt: MergedId,
    /// The objects whose rows are being moved.
    pub sources: Cover,
    /// The days whose rows move, as sorted days since 1970. The list is recorded so that all attempts make the same
    /// pieces.
    pub days: Vec<i64>,
    /// True if the sources have been moved before, wholly or partly. The move then takes only the rows that the table
    /// lacks.
    pub is_repeated: bool,
}

impl Moves {
    /// The name prefix of the objects in `history/` that list the sources of finished moves.
    pub const FINISHED_RECORD: &str = "moved-";

    /// True if `path` is a piece of the current move, which readers must ignore.
    pub fn is_unfinished_piece(&self, path: &ObjectPath) -> bool {
        self.current.as_ref().is_some_and(|current| *path == current.id.piece(path.table, path.partition))
    }

    /// True if readers use this object of the unknown partition. Readers ignore guards, the pieces of the current move,
    /// and the sources of finished moves.
    pub fn counts(&self, path: &ObjectPath) -> bool {
        !matches!(Kind::from(path), Kind::Guard(_)) && !self.is_unfinished_piece(path) && !self.finished.contains(path)
    }
}
