//! Encodes a column of maps as Parquet's two leaves: one column with all keys, and one with all values.
//!
//! The input is a [`Maps`], in which each distinct field has a number, and each row is a list of such numbers. So a
//! text is looked up in the dictionary once for each field, instead of once for each row.
use super::chunk::{Chunk, DataPage};
use super::{Compressor, Encoded};
use crate::dictionary::{Dictionary, push_plain};
use crate::maps::Maps;
use parquet::errors::Result;
use parquet::file::properties::WriterProperties;
use parquet::schema::types::ColumnDescPtr;

/// The size limit of a dictionary. The limit is low because reading any row means decompressing the whole dictionary.
const DICTIONARY_BYTES_MAX: usize = 2 << 20;
/// A dictionary is used only if it is this many times smaller than the plain values. Otherwise zstd does better on the
/// plain values.
const DICTIONARY_GAIN_MIN: usize = 4;
/// Texts that occur at least this often come first in the dictionary. Their indices are then small, so the high bytes
/// of most indices are alike, and compress well.
const FREQUENT_COUNT: u32 = 16;

/// Encodes the leaf of the keys and the leaf of the values. Neither may need a minimum, a maximum or a Bloom filter.
pub(crate) fn maps(
    [keys, values]: [&ColumnDescPtr; 2],
    maps: &Maps<'_>,
    properties: &WriterProperties,
    compressor: &mut Compressor,
) -> Result<[Encoded; 2]> {
    let names = maps.keys.iter().enumerate().map(|(at, key)| Text { text: key.name, count: maps.count(at) });
    let texts = maps.fields.iter().map(|field| Text { text: field.value, count: field.count });
    let key_of = |field: u32| maps.fields[field as usize].key as usize;
    Ok([
        leaf(keys, maps, &Vec::from_iter(names), key_of, properties, compressor)?,
        leaf(values, maps, &Vec::from_iter(texts), |field| field as usize, properties, compressor)?,
    ])
}

/// A key or a value, with its number of occurrences.
struct Text<'a> {
    text: &'a str,
    count: u32,
}

fn plain_bytes(text: &str) -> usize {
    size_of::<u32>() + text.len()
}

/// Encodes either the keys or the values. `place_of` maps a field's number to the index of its text in `texts`.
fn leaf(
    column: &ColumnDescPtr,
    maps: &Maps<'_>,
    texts: &[Text<'_>],
    place_of: impl Fn(u32) -> usize,
    properties: &WriterProperties,
    compressor: &mut Compressor,
) -> Result<Encoded> {
    let distinct_bytes: usize = texts.iter().map(|it| plain_bytes(it.text)).sum();
    let all_bytes: usize = texts.iter().map(|it| it.count as usize * plain_bytes(it.text)).sum();
    let is_indexed = properties.dictionary_enabled(column.path())
        && distinct_bytes <= DICTIONARY_BYTES_MAX.min(all_bytes / DICTIONARY_GAIN_MIN);
    let mut dictionary = Dictionary::default();
    let mut index_of = |it: &Text<'_>| dictionary.index(it.text.as_bytes(), 0).index;
    let frequent = |it: &Text<'_>| (is_indexed && it.count >= FREQUENT_COUNT).then(|| index_of(it));
    // The dictionary index of each text. The frequent texts get theirs now, and the others when they first occur.
    let mut indices: Vec<Option<u32>> = texts.iter().map(frequent).collect();
    let mut chunk = Chunk::new(column, properties, compressor)?;
    let mut page = DataPage::new(is_indexed);
    let page_rows = properties.data_page_row_count_limit();
    let page_bytes_max = properties.data_page_size_limit();
    // A page ends at each multiple of `page_rows`, even if the previous page ended early because of its size. The pages
    // then line up with the blocks of rows that the search index can skip.
    let mut rows_left = page_rows;
    for row in maps.rows.iter() {
        let places = row.iter().map(|field| place_of(*field));
        match is_indexed {
            true => page.indices.extend(places.map(|at| *indices[at].get_or_insert_with(|| index_of(&texts[at])))),
            false => places.for_each(|at| push_plain(&mut page.plain, texts[at].text.as_bytes())),
        }
        page.lengths.push(row.len(), 1);
        page.rows += 1;
        rows_left -= 1;
        if rows_left == 0 || page.bytes() >= page_bytes_max {
            chunk.add(&mut page)?;
        }
        if rows_left == 0 {
            rows_left = page_rows;
        }
    }
    if page.rows > 0 {
        chunk.add(&mut page)?;
    }
    chunk.finish(dictionary.page(), dictionary.len())
}
