//! Finds the rows of a row group that can satisfy `attributes['key'] = 'value'`, without decoding the maps.
//!
//! Every value of a column appears, byte for byte, in the column's dictionary page or in a plain data page. Searching
//! these pages costs much less than building the maps, needs no index, and has no false negatives. A filter or an
//! encoding that is not understood counts as a possible match.
//!
//! Parquet's usual ways to skip rows do not help here. DataFusion uses neither the statistics nor the Bloom filters of
//! nested columns, and writing a Bloom filter would cost a hash for every attribute that is received.
use crate::scan::page_reader::pages;
use crate::scan::predicate::terms::{Clause, Term};
use arrow::array::BooleanBufferBuilder;
use arrow::buffer::BooleanBuffer;
use memchr::memmem;
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::basic::{Encoding, Type};
use parquet::column::page::Page;
use parquet::errors::Result;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData, RowGroupMetaData};
use parquet::file::page_index::offset_index::PageLocation;
use std::ops::Range;

/// If a value is in more pages than this, the search stops and keeps all rows. Otherwise many pages would be
/// decompressed twice, once here and once for decoding.
const PAGES_MAX: usize = 3;

/// Identifies a data page by the index of the leaf column in the row group, and by the page's index in that column.
struct PageNumber {
    leaf: usize,
    page: usize,
}

/// The rows and bytes that a data page covers.
pub(crate) struct PageExtent {
    /// The page's rows, counted from the start of the row group.
    pub(crate) rows: Range<usize>,
    /// The page's byte range in the object.
    pub(crate) bytes: Range<u64>,
}

/// Returns a bit for each row of a row group, which is set if the row may satisfy all `clauses`.
pub(crate) async fn rows_with(
    clauses: &[Clause],
    footer: &ParquetMetaData,
    group: usize,
    file: &mut impl AsyncFileReader,
) -> Result<BooleanBuffer> {
    let count = footer.row_group(group).num_rows().max(0) as usize;
    let mut rows = BooleanBuffer::new_set(count);
    for terms in clauses {
        let Some(pages) = pages_with(terms, footer.row_group(group), file).await? else { continue };
        if pages.is_empty() {
            return Ok(BooleanBuffer::new_unset(count));
        }
        let with_page_index = file.get_metadata(None).await?;
        let mut found = BooleanBufferBuilder::new(count);
        found.append_n(count, false);
        for PageNumber { leaf, page } in pages {
            let of_page = page_rows(&with_page_index, group, leaf).and_then(|pages| pages.into_iter().nth(page));
            of_page.map_or(0..count, |page| page.rows).for_each(|row| found.set_bit(row, true));
        }
        rows = &rows & &found.finish();
    }
    Ok(rows)
}

/// Returns the data pages that may contain any of the terms, or `None` if no page can be ruled out.
async fn pages_with(
    terms: &[Term],
    group: &RowGroupMetaData,
    file: &mut impl AsyncFileReader,
) -> Result<Option<Vec<PageNumber>>> {
    if !terms.iter().all(|term| group.columns().iter().any(|chunk| term.is_of(chunk))) {
        return Ok(None);
    }
    let chunks = group.columns().iter().enumerate().filter(|(_, chunk)| terms.iter().any(|term| term.is_of(chunk)));
    let chunks = chunks.collect::<Vec<_>>();
    let mut found = Vec::new();
    // Search the dictionaries first: they are small, and finding a frequent value there ends the search early.
    for part in 0..2 {
        let (chunks, ranges): (Vec<(usize, &ColumnChunkMetaData)>, Vec<_>) =
            chunks.iter().map(|it| (*it, parts(it.1)[part].clone())).filter(|(_, at)| !at.is_empty()).unzip();
        if ranges.is_empty() {
            continue;
        }
        let fetched = file.get_byte_ranges(ranges).await?;
        for ((leaf, chunk), bytes) in chunks.into_iter().zip(fetched) {
            let mut data_pages = 0;
            for page in pages(chunk, bytes)? {
                let page = page?;
                if terms.iter().any(|term| term.is_of(chunk) && term.may_be_in(&page)) {
                    // A match in the dictionary, or in the column's only data page, may belong to any row.
                    let is_whole = i64::from(page.num_values()) == chunk.num_values();
                    if page.is_dictionary_page() || is_whole || found.len() == PAGES_MAX {
                        return Ok(None);
                    }
                    found.push(PageNumber { leaf, page: data_pages });
                }
                data_pages += usize::from(page.is_data_page());
            }
        }
    }
    Ok(Some(found))
}

/// Returns the byte range of a chunk's dictionary page, and the byte range of the chunk's data pages.
pub(crate) fn dictionary_and_data(chunk: &ColumnChunkMetaData) -> [Range<u64>; 2] {
    let (start, length) = chunk.byte_range();
    let data = chunk.data_page_offset().unsigned_abs();
    [start..data, data..start.saturating_add(length)]
}

/// Like [`dictionary_and_data`], but the second range is empty if the data pages only refer to the dictionary.
fn parts(chunk: &ColumnChunkMetaData) -> [Range<u64>; 2] {
    let [dictionary, data] = dictionary_and_data(chunk);
    let is_all_coded = chunk.page_encoding_stats_mask().is_some_and(|mask| mask.is_only(Encoding::RLE_DICTIONARY));
    let data = if is_all_coded && !dictionary.is_empty() { 0..0 } else { data };
    [dictionary, data]
}

/// Returns the extent of each data page of a chunk, or `None` if the page index is missing or inconsistent.
pub(crate) fn page_rows(footer: &ParquetMetaData, group: usize, leaf: usize) -> Option<Vec<PageExtent>> {
    let pages = footer.offset_index()?.get(group)?.get(leaf)?.page_locations();
    let ends = pages.iter().skip(1).map(|page| page.first_row_index).chain([footer.row_group(group).num_rows()]);
    let of_page = |(page, end): (&PageLocation, i64)| {
        let start = u64::try_from(page.offset).ok()?;
        let size = u64::try_from(page.compressed_page_size).ok()?;
        let rows = page.first_row_index as usize..end as usize;
        (page.first_row_index < end).then(|| PageExtent { rows, bytes: start..start + size })
    };
    (pages.first()?.first_row_index == 0).then(|| pages.iter().zip(ends).map(of_page).collect())?
}

impl Term {
    /// True if the term looks for a map's value, and `chunk` holds the values of that map.
    fn is_of(&self, chunk: &ColumnChunkMetaData) -> bool {
        self.map_value.is_some()
            && chunk.column_type() == Type::BYTE_ARRAY
            && matches!(chunk.column_path().parts(), [column, .., _, leaf] if *column == self.column && leaf == "value")
    }

    fn may_be_in(&self, page: &Page) -> bool {
        let value = self.map_value.as_deref().unwrap_or_default().as_bytes();
        match page.encoding() {
            // Plain values have a length prefix. Searching with the prefix keeps `200` from matching `1200`.
            Encoding::PLAIN => {
                memmem::find(page.buffer(), &[&(value.len() as u32).to_le_bytes(), value].concat()).is_some()
            }
            Encoding::DELTA_LENGTH_BYTE_ARRAY => memmem::find(page.buffer(), value).is_some(),
            Encoding::RLE_DICTIONARY => page.is_dictionary_page(),
            _ => true,
        }
    }
}
