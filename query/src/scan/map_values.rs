//! Whether a row group can satisfy `attributes['key'] = 'value'`, without decoding its maps.
//!
//! A value that is in a column is, byte for byte, in its dictionary page or in one of its plain pages. Searching those
//! costs a small part of building the maps, needs nothing written beforehand, and has no false negatives. Anything that is
//! not understood, be it a filter or an encoding, counts as a possible match.
//!
//! DataFusion uses neither statistics nor Bloom filters of nested columns, and a Bloom filter would cost a hash per
//! attribute at intake.
use crate::scan::wanted::{Clause, Term};
use bytes::Bytes;
use memchr::memmem;
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::basic::{Encoding, Type};
use parquet::column::page::Page;
use parquet::errors::Result;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::serialized_reader::SerializedPageReader;
use std::ops::Range;
use std::sync::Arc;

/// False if no row of the group has what the clauses require.
pub(crate) async fn may_be_in(
    clauses: &[Clause],
    group: &RowGroupMetaData,
    file: &mut impl AsyncFileReader,
) -> Result<bool> {
    for terms in clauses {
        if !has_any(terms, group, file).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn has_any(terms: &[Term], group: &RowGroupMetaData, file: &mut impl AsyncFileReader) -> Result<bool> {
    if !terms.iter().all(|term| group.columns().iter().any(|chunk| term.is_of(chunk))) {
        return Ok(true);
    }
    let chunks: Vec<_> = group.columns().iter().filter(|chunk| terms.iter().any(|term| term.is_of(chunk))).collect();
    // Dictionaries first: they are small, and a frequent value is in them.
    for part in 0..2 {
        let (chunks, ranges): (Vec<&ColumnChunkMetaData>, Vec<_>) =
            chunks.iter().map(|chunk| (*chunk, parts(chunk)[part].clone())).filter(|(_, at)| !at.is_empty()).unzip();
        if ranges.is_empty() {
            continue;
        }
        let fetched = file.get_byte_ranges(ranges).await?;
        for (chunk, bytes) in chunks.into_iter().zip(fetched) {
            for page in pages(chunk, bytes)? {
                let page = page?;
                if terms.iter().any(|term| term.is_of(chunk) && term.may_be_in(&page)) {
                    return Ok(true);
                }
            }
        }
    }
    Ok(false)
}

/// The bytes of a chunk's dictionary page, and those of its data pages unless they only refer to the dictionary.
fn parts(chunk: &ColumnChunkMetaData) -> [Range<u64>; 2] {
    let (start, length) = chunk.byte_range();
    let data = chunk.data_page_offset().unsigned_abs();
    let is_all_coded = chunk.page_encoding_stats_mask().is_some_and(|mask| mask.is_only(Encoding::RLE_DICTIONARY));
    [start..data, data..if is_all_coded && start < data { data } else { start + length }]
}

/// Decompresses consecutive pages of a chunk.
pub(crate) fn pages(chunk: &ColumnChunkMetaData, bytes: Bytes) -> Result<SerializedPageReader<Bytes>> {
    let from_zero = chunk.clone().into_builder().set_dictionary_page_offset(None).set_data_page_offset(0);
    let chunk = from_zero.set_total_compressed_size(bytes.len() as i64).build()?;
    SerializedPageReader::new(Arc::new(bytes), &chunk, 0, None)
}

impl Term {
    fn is_of(&self, chunk: &ColumnChunkMetaData) -> bool {
        self.map_value.is_some()
            && chunk.column_type() == Type::BYTE_ARRAY
            && matches!(chunk.column_path().parts(), [column, .., _, leaf] if *column == self.column && leaf == "value")
    }

    fn may_be_in(&self, page: &Page) -> bool {
        let value = self.map_value.as_deref().unwrap_or_default().as_bytes();
        match page.encoding() {
            // With its length in front, `200` is not found in `1200`.
            Encoding::PLAIN => {
                memmem::find(page.buffer(), &[&(value.len() as u32).to_le_bytes(), value].concat()).is_some()
            }
            Encoding::DELTA_LENGTH_BYTE_ARRAY => memmem::find(page.buffer(), value).is_some(),
            Encoding::RLE_DICTIONARY => page.is_dictionary_page(),
            _ => true,
        }
    }
}
