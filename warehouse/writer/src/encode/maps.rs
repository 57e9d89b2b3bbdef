//! The keys and the values of a column of maps, encoded from the numbers of their fields.
use super::chunk::{Chunk, DataPage};
use super::{Compressor, Encoded};
use crate::dictionary::{Dictionary, push_plain};
use crate::maps::{Field, Maps};
use parquet::errors::Result;
use parquet::file::properties::WriterProperties;
use parquet::schema::types::ColumnDescPtr;

/// The largest dictionary. It is kept small because reading any row means decompressing it.
const DICTIONARY_BYTES_MAX: usize = 2 << 20;
/// Unless the dictionary is this many times smaller than the plain values, zstd does better with those.
const DICTIONARY_GAIN_MIN: usize = 4;
/// Fields that occur this often come first in the dictionary, so that their indices differ in few bytes.
const FREQUENT_COUNT: u32 = 16;

/// Encodes both leaves, which must have neither bounds nor Bloom filters.
pub fn maps(
    [keys, values]: [&ColumnDescPtr; 2],
    maps: &Maps<'_>,
    properties: &WriterProperties,
    compressor: &mut Compressor,
) -> Result<[Encoded; 2]> {
    let name_bytes = maps.keys.iter().map(|key| plain_bytes(key.name)).sum();
    let value_bytes = maps.fields.iter().map(|field| plain_bytes(field.value)).sum();
    Ok([
        leaf(keys, maps, |field| maps.keys[field.key as usize].name, name_bytes, properties, compressor)?,
        leaf(values, maps, |field| field.value, value_bytes, properties, compressor)?,
    ])
}

fn plain_bytes(text: &str) -> usize {
    size_of::<u32>() + text.len()
}

fn leaf<'a>(
    column: &ColumnDescPtr,
    maps: &Maps<'a>,
    text: impl Fn(&Field<'a>) -> &'a str,
    distinct_bytes: usize,
    properties: &WriterProperties,
    compressor: &mut Compressor,
) -> Result<Encoded> {
    let all_bytes: usize = maps.fields.iter().map(|field| field.count as usize * plain_bytes(text(field))).sum();
    let is_indexed = properties.dictionary_enabled(column.path())
        && distinct_bytes <= DICTIONARY_BYTES_MAX.min(all_bytes / DICTIONARY_GAIN_MIN);
    let mut dictionary = Dictionary::default();
    let mut index_of = |field: &Field<'a>| dictionary.index(text(field).as_bytes(), 0).index;
    let frequent = |field: &Field<'a>| (is_indexed && field.count >= FREQUENT_COUNT).then(|| index_of(field));
    let mut indices: Vec<Option<u32>> = maps.fields.iter().map(frequent).collect();
    let mut chunk = Chunk::new(column, properties, compressor)?;
    let mut page = DataPage::new(is_indexed);
    let page_rows = properties.data_page_row_count_limit();
    let page_bytes_max = properties.data_page_size_limit();
    let mut rows_left = page_rows;
    for row in maps.rows.iter() {
        let fields = row.iter().map(|field| *field as usize);
        match is_indexed {
            true => {
                page.indices.extend(fields.map(|at| *indices[at].get_or_insert_with(|| index_of(&maps.fields[at]))))
            }
            false => fields.for_each(|at| push_plain(&mut page.plain, text(&maps.fields[at]).as_bytes())),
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
