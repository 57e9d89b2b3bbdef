//! Computes in memory what would be left of objects without their expired or erased rows. From the sizes, the module
//! `cap` predicts whether the warehouse will fit `max_bytes`, and the module `room` predicts how much free disk space a
//! rewrite needs.
use crate::codec::{Rewritten, RowFilter};
use crate::compact::context::Context;
use crate::compact::policy::MOVE_BYTES;
use crate::compact::report::Report;
use crate::error::Result;
use crate::storage::Listed;
use bytes::Bytes;
use metlog_model::table::Table;

/// An object without its matching rows.
pub(in crate::compact) struct RemainingRows {
    pub(in crate::compact) object: Bytes,
    pub(in crate::compact) rows: u64,
    pub(in crate::compact) erased_rows: u64,
}

/// Rewrites an object in memory without its matching rows. Returns `None` if no row matches, or if the object cannot be
/// decoded.
pub(in crate::compact) fn remaining_rows(
    context: &Context,
    listed: &Listed,
    bytes: Bytes,
    filter: &dyn RowFilter,
    report: &mut Report,
) -> Result<Option<RemainingRows>> {
    let count = context.codec.count(listed.path.table, bytes.clone(), filter);
    let Some(erased_rows @ 1..) = context.skip_unreadable(&listed.meta, count, report)? else { return Ok(None) };
    let Rewritten { object, rows } = context.codec.erase(&listed.path, bytes, filter)?;
    Ok(Some(RemainingRows { object, rows, erased_rows }))
}

/// Predicts the size of the unknown partition after rows have been removed there.
///
/// Rows are removed by moves (see `moves`). A move puts the rows of its sources that stay in the unknown partition into
/// one piece. One piece is smaller than the same rows in separate objects, so the prediction must combine the sources
/// as a move would.
pub(super) struct PieceSizes<'a> {
    context: &'a Context,
    table: Table,
    /// The total size of the current move's sources.
    source_bytes: u64,
    /// The remaining rows of the current move's sources.
    remains: Vec<Bytes>,
    /// The total size of the pieces of earlier moves.
    piece_bytes: u64,
}

impl PieceSizes<'_> {
    pub(super) fn new(context: &Context, table: Table) -> PieceSizes<'_> {
        PieceSizes { context, table, source_bytes: 0, remains: Vec::new(), piece_bytes: 0 }
    }

    /// Adds a source of `size` bytes, with its remaining rows if there are any.
    pub(super) fn add_source(&mut self, size: u64, remains: Option<Bytes>) -> Result<()> {
        self.source_bytes += size;
        self.remains.extend(remains);
        if self.source_bytes >= MOVE_BYTES { self.end_move() } else { Ok(()) }
    }

    fn end_move(&mut self) -> Result<()> {
        self.source_bytes = 0;
        if !self.remains.is_empty() {
            for piece in self.context.codec.split(self.table, std::mem::take(&mut self.remains), Vec::new())? {
                self.piece_bytes += piece?.object.len() as u64;
            }
        }
        Ok(())
    }

    /// Returns the total size of all pieces.
    pub(super) fn finish(mut self) -> Result<u64> {
        self.end_move()?;
        Ok(self.piece_bytes)
    }
}
