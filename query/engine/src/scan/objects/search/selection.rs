//! The rows of an object that a search has not ruled out yet.
use arrow::array::BooleanBufferBuilder;
use arrow::buffer::BooleanBuffer;
use metlog_catalog::search::{Section, embedded};
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use std::ops::Range;

/// The unit in which a search estimates how much of a range it still has to read.
pub(super) const BLOCK_ROWS: usize = 1_024;

/// A subset of a range of rows. `first` and all arguments are row numbers in the object.
#[derive(Clone)]
pub(super) struct Selection {
    pub(super) first: usize,
    /// One bit for each row of the range, which is set if the row is selected.
    pub(super) bits: BooleanBuffer,
}

/// Returns each row group with the range of row numbers that the group covers.
pub(super) fn groups(footer: &ParquetMetaData) -> impl Iterator<Item = (&RowGroupMetaData, Range<usize>)> {
    footer.row_groups().iter().scan(0, |end: &mut usize, group| {
        let start = std::mem::replace(end, end.saturating_add(group.num_rows().max(0) as usize));
        Some((group, start..*end))
    })
}

impl Selection {
    /// Selects the rows of the chosen blocks of an index section. The range is trimmed to the first and last chosen
    /// block, because much of a search's work grows with the length of the range.
    pub(super) fn of_blocks(section: &Section, is_selected: &[bool]) -> Selection {
        let start = is_selected.iter().position(|it| *it).unwrap_or(0);
        let end = is_selected.iter().rposition(|it| *it).map_or(0, |last| last + 1);
        let first = section.rows.start + start * embedded::BLOCK_ROWS;
        let mut bits = BooleanBufferBuilder::new(0);
        is_selected[start..end].iter().for_each(|is_selected| bits.append_n(embedded::BLOCK_ROWS, *is_selected));
        bits.truncate(section.rows.end - first);
        Selection { first, bits: bits.finish() }
    }

    fn range(&self) -> Range<usize> {
        self.first..self.first + self.bits.len()
    }

    pub(super) fn count(&self) -> usize {
        self.bits.count_set_bits()
    }

    /// Returns the part of `rows` that lies in the selection's range.
    pub(super) fn clip(&self, rows: &Range<usize>) -> Range<usize> {
        let clamp = |row: usize| row.clamp(self.first, self.first + self.bits.len());
        clamp(rows.start)..clamp(rows.end)
    }

    /// Returns the bits for the rows that [`Selection::clip`] returns.
    pub(super) fn slice(&self, rows: &Range<usize>) -> BooleanBuffer {
        let rows = self.clip(rows);
        self.bits.slice(rows.start - self.first, rows.len())
    }

    pub(super) fn has_any(&self, rows: &Range<usize>) -> bool {
        !self.clip(rows).is_empty() && self.slice(rows).has_true()
    }

    /// Appends a bit for each of `rows`, which must overlap the selection's range. Rows outside the range are
    /// unselected.
    pub(super) fn append_to(&self, bits: &mut BooleanBufferBuilder, rows: &Range<usize>) {
        let clipped = self.clip(rows);
        bits.append_n(clipped.start - rows.start, false);
        bits.append_buffer(&self.slice(rows));
        bits.append_n(rows.end - clipped.end, false);
    }

    /// Returns the bits that [`Selection::append_to`] appends for `rows`.
    pub(super) fn padded_to(&self, rows: &Range<usize>) -> BooleanBuffer {
        let mut bits = BooleanBufferBuilder::new(rows.len());
        self.append_to(&mut bits, rows);
        bits.finish()
    }

    /// The number of blocks of [`BLOCK_ROWS`] rows that have a selected row.
    pub(super) fn blocks(&self) -> usize {
        self.range().step_by(BLOCK_ROWS).filter(|start| self.has_any(&(*start..start + BLOCK_ROWS))).count()
    }

    /// Returns true if a whole block of `rows` is unselected, so that a Parquet page may be skipped. `rows` must
    /// include the selection's range.
    pub(super) fn has_gaps_in(&self, rows: &Range<usize>) -> bool {
        self.blocks() < rows.len().div_ceil(BLOCK_ROWS)
    }
}
