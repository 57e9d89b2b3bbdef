//! Encodes column chunks of strings, lists of strings, maps and constant integers, straight from unsorted batches.
//!
//! Most strings of a row equal the strings of the row before. The `parquet` crate would still copy, hash and look up
//! each string, whereas here a repeated row costs one comparison.
//!
//! Only version 1 pages with `PLAIN` and `RLE_DICTIONARY` are written, which every reader knows. The `parquet` crate
//! writes page headers, Bloom filters, indexes, the footer and all other columns, so a new table needs no change here.
mod chunk;
mod compressor;
mod leaf;
mod maps;
#[cfg(test)]
mod tests;

pub(crate) use compressor::Compressor;
pub(crate) use leaf::Leaf;
pub(crate) use maps::maps;

use crate::dictionary::{Dictionary, Lookup, push_plain};
use crate::order::Run;
use bytes::Bytes;
use chunk::{Chunk, DataPage};
use leaf::Cell;
use metlog_model::wire::short::repeat_tail;
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::ColumnDescPtr;

/// This many rows are prefetched before any is encoded, so that their cache misses overlap. Consecutive rows that are
/// known to be equal count as one.
const LOCATED_ROWS: usize = 64;

/// The pages of a column chunk, and their metadata.
pub(crate) type Encoded = (Bytes, ColumnCloseResult);

/// True if a leaf has neither bounds nor a Bloom filter.
pub(crate) fn is_bare(column: &ColumnDescPtr, properties: &WriterProperties) -> bool {
    properties.statistics_enabled(column.path()) == EnabledStatistics::None
        && properties.bloom_filter_properties(column.path()).is_none()
}

/// True if [`strings`] can write this leaf.
///
/// Three kinds of leaves are left to the `parquet` crate: a plain column that is nullable, a plain column whose bounds
/// would need truncating, and a leaf with bounds inside a list or a map.
pub(crate) fn is_supported(column: &ColumnDescPtr, batches: &[Leaf<'_>], properties: &WriterProperties) -> bool {
    let bound_bytes_max = properties.statistics_truncate_length().unwrap_or(usize::MAX);
    let has_bounds = properties.statistics_enabled(column.path()) != EnabledStatistics::None;
    match column.max_rep_level() {
        0 => {
            column.max_def_level() == 0 && (!has_bounds || batches.iter().all(|leaf| leaf.longest() <= bound_bytes_max))
        }
        _ => !has_bounds,
    }
}

/// Encodes one leaf column of strings. Each of `runs` is a range of rows in one of `batches`, and the rows are written
/// in the order of the runs. `is_detailed` is explained by [`crate::Writer::with_details`].
///
/// # Errors
/// If the codec or Parquet refuses a page, which would be a bug.
pub(crate) fn strings(
    column: &ColumnDescPtr,
    batches: &[Leaf<'_>],
    runs: &[Run],
    properties: &WriterProperties,
    is_detailed: bool,
    compressor: &mut Compressor,
) -> Result<Encoded, ParquetError> {
    let constant = leaf::constant(batches);
    // A column with a single value becomes one page, since no reader gains from skipping a part of it.
    let is_one_run = constant.is_some_and(|cell| cell.len() <= 1) && properties.dictionary_enabled(column.path());
    let block_rows = if is_one_run { usize::MAX } else { properties.data_page_row_count_limit() };
    let mut encoder = Encoder {
        chunk: Chunk::new(column, properties, compressor)?.with_details(is_detailed),
        dictionary: Dictionary::default(),
        page: DataPage::new(properties.dictionary_enabled(column.path())),
        previous: Cell::NONE,
        is_nested: column.max_rep_level() > 0,
        block_rows,
        page_rows_max: block_rows,
        page_bytes_max: properties.data_page_size_limit(),
        dictionary_bytes_max: properties.column_dictionary_page_size_limit(column.path()),
    };
    match constant {
        Some(cell) => encoder.push(cell, runs.iter().map(|run| run.rows.len()).sum())?,
        None => encoder.push_runs(batches, runs)?,
    }
    encoder.end_page()?;
    encoder.chunk.finish(encoder.dictionary.page(), encoder.dictionary.len())
}

/// Encodes a required `INT32` or `INT64` column in which every row has this little-endian value.
///
/// # Errors
/// If the codec or Parquet refuses a page, which would be a bug.
pub(crate) fn constant(
    column: &ColumnDescPtr,
    value: &[u8],
    rows: usize,
    properties: &WriterProperties,
    compressor: &mut Compressor,
) -> Result<Encoded, ParquetError> {
    let mut chunk = Chunk::new(column, properties, compressor)?;
    chunk.observe(value);
    chunk.add(&mut DataPage { rows, indices: vec![0; rows], ..DataPage::new(true) })?;
    chunk.finish(value, 1)
}

/// Fills the pages of one leaf, row by row. A [`Cell`] is the strings of one row.
struct Encoder<'a, 'c> {
    chunk: Chunk<'a, 'c>,
    dictionary: Dictionary,
    page: DataPage,
    /// The page's last row that has any strings. That row's indices are at the end of `page.indices`.
    previous: Cell<'a>,
    is_nested: bool,
    /// A page ends at each multiple of this many rows, even if the previous page ended early, so that pages line up
    /// with the blocks of rows that the search index can skip.
    block_rows: usize,
    /// The number of rows at which the current page reaches the next multiple of `block_rows`.
    page_rows_max: usize,
    page_bytes_max: usize,
    dictionary_bytes_max: usize,
}

impl<'a> Encoder<'a, '_> {
    fn push_runs(&mut self, batches: &[Leaf<'a>], runs: &[Run]) -> Result<(), ParquetError> {
        let mut located: Vec<(Cell<'a>, usize)> = Vec::with_capacity(LOCATED_ROWS);
        for run in runs {
            let leaf = &batches[run.batch];
            let mut rows = run.rows.clone();
            while !rows.is_empty() {
                let (cell, times) = leaf.first_run(rows.clone());
                rows.start += times;
                if let Some((_, last_times)) = located.last_mut().filter(|(last, _)| last.is_same(cell)) {
                    *last_times += times;
                    continue;
                }
                // Read one byte of the row now, so that the CPU fetches it from memory before it is encoded.
                std::hint::black_box(cell.bytes.last().copied());
                located.push((cell, times));
                if located.len() == LOCATED_ROWS {
                    located.drain(..).try_for_each(|(cell, times)| self.push(cell, times))?;
                }
            }
        }
        located.into_iter().try_for_each(|(cell, times)| self.push(cell, times))
    }

    /// Adds a row this many times.
    #[inline(always)]
    fn push(&mut self, cell: Cell<'a>, mut times: usize) -> Result<(), ParquetError> {
        while times > 0 {
            let rows = if self.page.is_indexed { self.push_indexed(cell, times) } else { self.push_plain(cell, times) };
            if self.is_nested {
                self.page.lengths.push(cell.len(), rows);
            }
            self.page.rows += rows;
            self.page.text_bytes += rows * cell.bytes.len();
            times -= rows;
            if self.page.rows >= self.page_rows_max
                || self.page.bytes() >= self.page_bytes_max
                || (self.page.is_indexed && self.dictionary.page().len() >= self.dictionary_bytes_max)
            {
                self.end_page()?;
            }
        }
        Ok(())
    }

    /// Adds a row up to `times` times, as often as fits the page but at least once. Returns the number of rows added.
    #[inline(always)]
    fn push_indexed(&mut self, cell: Cell<'a>, times: usize) -> usize {
        let start = self.page.indices.len();
        // `above` is where the previous row's indices begin. A string that equals the one at the same position in that
        // row reuses its index, which saves hashing.
        let above = start - self.previous.len();
        if cell.len() > 1 && cell.equals(self.previous) {
            self.page.indices.extend_from_within(above..);
        } else {
            for (at, value) in (above..).zip(cell.strings()) {
                let index = match self.page.indices[..start].get(at) {
                    Some(&index) if self.dictionary.has_at(index, value) => index,
                    _ => self.look_up(value),
                };
                self.page.indices.push(index);
            }
        }
        if cell.len() > 0 {
            self.previous = cell;
        }
        if times == 1 {
            return 1;
        }
        let rows = self.fitting(times, cell.len() * size_of::<u32>());
        repeat_tail(&mut self.page.indices, start, rows);
        rows
    }

    fn look_up(&mut self, value: &'a [u8]) -> u32 {
        let Lookup { index, is_new_to_page } = self.dictionary.index(value, self.chunk.pages());
        if is_new_to_page {
            self.chunk.observe(value);
        }
        index
    }

    /// Like [`Encoder::push_indexed`], without a dictionary.
    #[inline(always)]
    fn push_plain(&mut self, cell: Cell<'a>, times: usize) -> usize {
        let start = self.page.plain.len();
        for value in cell.strings() {
            push_plain(&mut self.page.plain, value);
            self.chunk.observe(value);
        }
        if times == 1 {
            return 1;
        }
        let rows = self.fitting(times, self.page.plain.len() - start);
        repeat_tail(&mut self.page.plain, start, rows);
        rows
    }

    /// Returns how many of `rows` equal rows fit in the page, given that the first has been added already.
    fn fitting(&self, rows: usize, row_bytes: usize) -> usize {
        let by_size = 1 + self.page_bytes_max.saturating_sub(self.page.bytes()) / row_bytes.max(1);
        rows.min(self.page_rows_max - self.page.rows).min(by_size)
    }

    fn end_page(&mut self) -> Result<(), ParquetError> {
        self.page_rows_max =
            Some(self.page_rows_max - self.page.rows).filter(|left| *left > 0).unwrap_or(self.block_rows);
        if self.page.rows > 0 {
            self.chunk.add(&mut self.page)?;
        }
        // Once the dictionary is full, all further pages hold plain strings.
        self.page.is_indexed &= self.dictionary.page().len() < self.dictionary_bytes_max;
        self.previous = Cell::NONE;
        Ok(())
    }
}
