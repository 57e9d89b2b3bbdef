//! *Hot rows* are the rows that a listener has accepted but not yet stored in the warehouse. The listener hands them to
//! queries through the types in this file, so that a query sees the newest data.
use crate::table::TableMap;
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use std::fmt;
use std::io;
use std::sync::Arc;

/// A snapshot of one listener's unstored rows, for all tables.
#[derive(Clone)]
pub struct HotRows {
    /// The listener that holds these rows.
    pub listener: Arc<str>,
    /// The number of the first journal segment in the snapshot, which has all rows of that segment and later ones. The
    /// warehouse may already have some of those rows, so a reader must skip this listener's objects from this segment
    /// on.
    pub first_segment: u64,
    /// Rows in memory.
    pub batches: TableMap<Vec<RecordBatch>>,
    /// Segments whose rows must be read back from the journal.
    pub cold: Vec<Arc<dyn ColdSegment>>,
}

/// A journal segment whose rows are not in memory. A [`Decoder`] turns the segment's bytes into rows, in this process
/// or in another one. The bytes stay readable as long as this value exists.
pub trait ColdSegment: Send + Sync {
    /// The information that a [`Decoder`] needs besides the segment's bytes.
    fn description(&self) -> String;

    /// The segment's size in bytes.
    ///
    /// # Errors
    /// Any file system error.
    fn bytes(&self) -> io::Result<u64>;

    /// Reads bytes starting at `offset`; returns 0 at the end. Blocking.
    ///
    /// # Errors
    /// Any file system error.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
}

/// Decodes the bytes of a [`ColdSegment`] into rows, given the segment's description. The call blocks and is CPU-bound.
pub type Decoder = Arc<dyn Fn(&str, &[u8]) -> Result<TableMap<Vec<RecordBatch>>, ArrowError> + Send + Sync>;

impl fmt::Debug for HotRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listener = &self.listener;
        let first_segment = self.first_segment;
        let cold = self.cold.len();
        let mut hot = f.debug_struct("HotRows");
        hot.field("listener", listener).field("first_segment", &first_segment).field("cold", &cold);
        for (table, batches) in self.batches.iter() {
            hot.field(table.name(), &batches.iter().map(RecordBatch::num_rows).sum::<usize>());
        }
        hot.finish()
    }
}
