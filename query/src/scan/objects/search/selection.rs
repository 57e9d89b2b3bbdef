//! The rows of an object that a search has not ruled out yet.
use arrow::array::BooleanBufferBuilder;
use arrow::buffer::BooleanBuffer;
use metlog_warehouse::search::BLOCK_ROWS;
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use std::ops::Range;

/// Some of a range of rows. Rows are named by their places in the object.
pub(super) struct Selection {
    pub(super) first: usize,
    /// One for each row of the range.
    pub(super) bits: BooleanBuffer,
}

/// The row groups, each with its rows.
pub(super) fn groups(footer: &ParquetMetaData) -> impl Iterator<Item = (&RowGroupMetaData, Range<usize>)> {
    footer.row_groups().iter().scan(0, |end: &mut usize, group| {
        let start = std::mem::replace(end, end.saturating_add(group.num_rows().max(0) as usize));
        Some((group, start..*end))
    })
}

impl Selection {
    pub(super) fn count(&self) -> usize {
        self.bits.count_set_bits()
    }

    /// Those of these rows that are in the range.
    pub(super) fn clip(&self, rows: &Range<usize>) -> Range<usize> {
        let clamp = |row: usize| row.clamp(self.first, self.first + self.bits.len());
        clamp(rows.start)..clamp(rows.end)
    }

    /// The bits of [`Selection::clip`].
    pub(super) fn slice(&self, rows: &Range<usize>) -> BooleanBuffer {
        let rows = self.clip(rows);
        self.bits.slice(rows.start - self.first, rows.len())
    }

    pub(super) fn has_any(&self, rows: &Range<usize>) -> bool {
        self.slice(rows).set_indices().next().is_some()
    }

    /// Appends a bit for each of these rows, some of which are in the range.
    pub(super) fn append_to(&self, bits: &mut BooleanBufferBuilder, rows: &Range<usize>) {
        let clipped = self.clip(rows);
        bits.append_n(clipped.start - rows.start, false);
        bits.append_buffer(&self.slice(rows));
        bits.append_n(rows.end - clipped.end, false);
    }

    /// The number of blocks that have a selected row.
    pub(super) fn blocks(&self) -> usize {
        let starts = (self.first..self.first + self.bits.len()).step_by(BLOCK_ROWS);
        starts.filter(|start| self.has_any(&(*start..start + BLOCK_ROWS))).count()
    }

    /// True if it leaves out enough consecutive rows to skip a page.
    pub(super) fn has_gaps(&self) -> bool {
        self.blocks() < self.bits.len().div_ceil(BLOCK_ROWS)
    }
}
