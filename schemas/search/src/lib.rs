//! The search index, which saves a query from reading most rows of an object. The index has three kinds of data:
//!
//! - [`keys`], which are hashes of values, say which *blocks* of consecutive rows may match.
//! - *Columns* repeat some fields in a form that is quick to test.
//! - A [`tally`] has row counts by minute and label.
//!
//! An index is stored as a series of *parts*, each ending in a checksum. Numbers are little-endian.
//!
//! ```text
//! parts       columns, a tally, and buckets of keys
//! directory   one more part, which says where the others are
//! ending      the directory's length, 4 bytes; the name of the format, 4 bytes
//! ```
//!
//! A Parquet object contains one index for each row group. Such an index is called *embedded*. Earlier releases wrote a
//! single index for all rows, in a separate file beside the object. Such a file is verified, but no search uses it.
//!
//! [`hybrid`] and [`frame`] are not part of the index. They serve Parquet's pages too.
//!
//! This crate does no I/O. Callers ask which byte range to read, and pass the bytes back for decoding, which returns
//! `None` if the bytes are damaged.
//!
//! # Invariants
//!
//! - The index only rules rows out. A block that is not ruled out may still have no match, so the query checks the
//!   rows.
//! - Keys are stored, so the way in which keys are computed never changes.
//! - No part is used before its checksum has been compared. Without the index, a search is slower but finds the same
//!   rows.
//!
//! # Example
//!
//! A row has the payload `took 35 ms`. The row's [`shape`] is `took 0 ms`, as for all lines that differ only in their
//! numbers. A search for `took` looks through the few distinct shapes instead of all payloads, and reads only the rows
//! whose shape has the word.
#![cfg_attr(test, allow(clippy::unwrap_used))]
mod column;
pub mod dimensions;
pub mod embedded;
pub mod fields;
pub mod frame;
pub mod hybrid;
pub mod inner_ids;
pub mod keys;
mod numbers;
pub mod pattern;
mod postings;
pub mod shape;
pub mod tally;
#[cfg(test)]
mod tests;

pub use column::Column;
pub use numbers::parse as parse_number;
pub use postings::Postings;

use inner_ids::InPlainIds;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;
use tally::Tally;

/// The last bytes of an index that is stored in a separate file.
const MAGIC: &[u8; 4] = b"MLS2";
/// The column whose substrings are indexed.
pub const TEXT: &str = "payload";
/// The fewest rows that get an index. Scanning fewer rows is as fast as reading an index.
pub const ROWS_MIN: usize = 2_048;

/// What an index holds, and where.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Directory {
    /// The names of the columns whose [`keys`] are in the index.
    pub indexed: Vec<String>,
    /// The sections, which together cover the object's rows, in order.
    pub sections: Vec<Section>,
}

/// The index of a range of consecutive rows. Dividing an index into sections bounds the memory of writers and readers.
#[derive(Debug, Serialize, Deserialize)]
pub struct Section {
    /// The rows that the section covers, counted from the start of the object.
    pub rows: Range<usize>,
    /// To save space, each 64-bit key is reduced to a fingerprint, a number below this one.
    fingerprints: u64,
    /// The fingerprints are stored in buckets, each for one range of numbers, so that a lookup reads only one bucket.
    /// This list has the offset at which each bucket starts, and then the end of the last.
    buckets: Vec<u64>,
    /// The columns of texts.
    columns: Vec<StoredColumn>,
    /// The columns of numbers.
    numbers: Vec<StoredColumn>,
    #[serde(default)]
    maps: Vec<MapSummary>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tally: Option<Range<u64>>,
    /// The section's offset in its object. The stored ranges are relative to this offset.
    #[serde(skip)]
    start: u64,
}

/// What a section knows about the [`fields`] of a map.
#[derive(Debug, Serialize, Deserialize)]
pub struct MapSummary {
    name: String,
    /// True if any row has an *exception text*: the joined values of fields such as `error.message`. Exception texts
    /// are indexed with the same keys as texts in [`TEXT`].
    pub has_exceptions: bool,
    /// The names of the map's fields in which any row has a value that looks like an ID; `None` if there are too many.
    pub id_keys: Option<BTreeSet<String>>,
    /// The names of all the map's fields; `None` if there are too many, or the section does not list them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<BTreeSet<String>>,
    /// Whether any value is 32 hexadecimal digits; `None` if the section has no keys for [`inner_ids`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    has_long_ids: Option<bool>,
    /// The byte range of the column that gives each row's stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    streams: Option<Range<u64>>,
}

impl MapSummary {
    /// Returns where a value that contains `text` may be, besides in the blocks with the keys of that text's IDs.
    /// Returns `None` if it may be in any block.
    pub fn in_plain_ids(&self, text: &str) -> Option<InPlainIds> {
        InPlainIds::new(text, self.has_long_ids?)
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct StoredColumn {
    name: String,
    /// If `name` is a column of maps, the map key whose values are stored here, such as `pod`. `None` if this column
    /// holds the shapes of a text column, or a map's exception texts.
    key: Option<String>,
    bytes: Range<u64>,
    /// The least and the greatest value, if all values are numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bounds: Option<numbers::Bounds>,
    /// True if the column has one code for each stream instead of each row.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_by_stream: bool,
}

fn find<'c>(columns: &'c [StoredColumn], name: &str, key: Option<&str>) -> Option<&'c StoredColumn> {
    columns.iter().find(|it| it.name == name && it.key.as_deref() == key)
}

impl Directory {
    /// Returns the range of the directory in an index that ends with `magic`.
    fn locate(magic: &[u8], index: &[u8]) -> Option<Range<u64>> {
        let length = u32::from_le_bytes(*index.strip_suffix(magic)?.last_chunk()?);
        let end = (index.len() as u64).checked_sub(8)?;
        Some(end.checked_sub(length.into())?..end)
    }

    /// Decodes a directory whose bytes are at the offset `start` in the index.
    fn decode(bytes: &[u8], start: u64) -> Option<Directory> {
        serde_json::from_slice(verified(bytes, start)?).ok()
    }

    fn has_intact_parts(&self, index: &[u8]) -> bool {
        let is_intact =
            |range: Range<u64>| part(index, &range).and_then(|bytes| verified(bytes, range.start)).is_some();
        self.sections.iter().all(|section| {
            let buckets = section.buckets.windows(2).map(|ends| ends[0]..ends[1]);
            let columns = section.columns.iter().chain(&section.numbers).map(|column| column.bytes.clone());
            let streams = section.maps.iter().filter_map(|map| map.streams.clone());
            buckets.chain(columns).chain(streams).chain(section.tally.clone()).all(is_intact)
        })
    }
}

impl Section {
    /// The number of blocks in the section. The last block may be short.
    pub fn blocks(&self) -> usize {
        self.rows.len().div_ceil(embedded::BLOCK_ROWS)
    }

    /// Converts a stored range to offsets in the file.
    fn placed(&self, stored: &Range<u64>) -> Range<u64> {
        self.start + stored.start..self.start + stored.end
    }

    fn verified<'p>(&self, part: &'p [u8], start: u64) -> Option<&'p [u8]> {
        verified(part, start.checked_sub(self.start)?)
    }

    /// The byte range that must be read and passed to [`Section::blocks_with`] to look up a key.
    pub fn bucket(&self, key: u64) -> Option<Range<u64>> {
        let bucket = postings::bucket(postings::fingerprint(key, self.fingerprints));
        Some(self.placed(&(*self.buckets.get(bucket)?..*self.buckets.get(bucket + 1)?)))
    }

    /// Returns all blocks that have a key, in order. Rarely, the result also has a block without the key.
    pub fn blocks_with(&self, key: u64, bucket: &[u8]) -> Option<Vec<usize>> {
        let bucket = self.verified(bucket, self.bucket(key)?.start)?;
        postings::find(bucket, postings::fingerprint(key, self.fingerprints), self.blocks())
    }

    /// The byte range of the index's column for the field `key` of the map `name`, such as `pod` in `fields`. Without a
    /// key, the result is the [`shape`]s of a text column, or the exception texts of a map.
    pub fn column(&self, name: &str, key: Option<&str>) -> Option<Range<u64>> {
        find(&self.columns, name, key).map(|it| self.placed(&it.bytes))
    }

    /// If a field is stored once for each stream instead of each row, returns the byte range of the column with each
    /// row's stream. [`Section::decode_by_stream`] needs both columns.
    pub fn streams(&self, name: &str, key: &str) -> Option<Range<u64>> {
        find(&self.columns, name, Some(key)).filter(|column| column.is_by_stream)?;
        Some(self.placed(self.map(name)?.streams.as_ref()?))
    }

    /// The summary of a column of maps, if the index covers it.
    pub fn map(&self, name: &str) -> Option<&MapSummary> {
        self.maps.iter().find(|map| map.name == name)
    }

    /// Like [`Section::column`], for a field whose values are stored as numbers. A field has either a column of numbers
    /// or a column of texts, never both.
    pub fn numbers(&self, name: &str, key: &str) -> Option<Range<u64>> {
        find(&self.numbers, name, Some(key)).map(|it| self.placed(&it.bytes))
    }

    /// The least and the greatest value of the field `key` of the map `name`, if the field has a column and all its
    /// values are numbers.
    pub fn bounds(&self, name: &str, key: &str) -> Option<[f64; 2]> {
        let column = find(&self.columns, name, Some(key)).or_else(|| find(&self.numbers, name, Some(key)))?;
        column.bounds.map(numbers::Bounds::get)
    }

    /// The byte range of the section's [`Tally`], if there is one.
    pub fn tally(&self) -> Option<Range<u64>> {
        self.tally.as_ref().map(|stored| self.placed(stored))
    }

    /// Decodes the bytes of [`Section::tally`].
    pub fn decode_tally(&self, bytes: &[u8]) -> Option<Tally> {
        Tally::decode(self.verified(bytes, self.tally()?.start)?, self.rows.len())
    }

    /// Decodes the bytes of a column of numbers, which start at `start`.
    pub fn decode_numbers(&self, bytes: &[u8], start: u64) -> Option<Column> {
        numbers::decode(self.verified(bytes, start)?, self.rows.len())
    }

    /// Decodes the bytes of a column, which start at `start`.
    pub fn decode_column(&self, bytes: &[u8], start: u64) -> Option<Column> {
        Column::decode(self.verified(bytes, start)?, self.rows.len())
    }

    /// Decodes a column that has a code for each stream, and expands it to a code for each row. `streams` is the
    /// decoded column at [`Section::streams`].
    pub fn decode_by_stream(&self, bytes: &[u8], start: u64, mut streams: Column) -> Option<Column> {
        let Column { values, codes } = Column::decode(self.verified(bytes, start)?, streams.values.len())?;
        streams.codes.iter_mut().for_each(|code| *code = codes[*code as usize]);
        Some(Column { values, codes: streams.codes })
    }
}

/// Checks a whole index that is stored in a separate file. True if every part matches its checksum.
pub fn is_intact(index: &[u8]) -> bool {
    let place = Directory::locate(MAGIC, index);
    let directory = place.and_then(|range| Directory::decode(part(index, &range)?, range.start));
    directory.is_some_and(|directory| directory.has_intact_parts(index))
}

fn part<'i>(index: &'i [u8], range: &Range<u64>) -> Option<&'i [u8]> {
    index.get(range.start as usize..range.end as usize)
}

/// The checksum of a part. The part's offset is included, so that intact bytes from another offset do not pass.
fn checksum(content: &[u8], start: u64) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(&start.to_le_bytes()), content).to_le_bytes()
}

fn append_part(index: &mut Vec<u8>, content: &[u8]) -> Range<u64> {
    let start = index.len() as u64;
    index.extend_from_slice(content);
    index.extend(checksum(content, start));
    start..index.len() as u64
}

fn verified(part: &[u8], start: u64) -> Option<&[u8]> {
    let (content, stored) = part.split_last_chunk()?;
    (checksum(content, start) == *stored).then_some(content)
}
