//! The search index inside a Parquet object. Each row group is followed by its own index, called a *section*, and an
//! entry in the footer locates the sections.
//!
//! ```text
//! row group 0 | section 0 | row group 1 | section 1 | … | footer
//! ```
//!
//! Each section is a complete index with one [`Section`]. A section records neither its own offset nor that of its
//! rows, so it can be copied into another object together with its row group, unchanged.
use crate::column::{self, compress};
use crate::inner_ids::InnerIds;
use crate::numbers::{self, Bounds};
use crate::postings::Postings;
use crate::tally::Tally;
use crate::{Directory, MapSummary, Section, StoredColumn, append_part};
use parquet::file::metadata::ParquetMetaData;
use std::collections::BTreeSet;
use std::io::Result;
use std::ops::Range;

/// The footer's key for the index. The value is a JSON array with an item for each row group: either null, or the
/// offsets of the section's start, the section's directory, and the section's end.
pub const KEY: &str = "metlog.index";
/// The rows in a block. A page of messages has as many rows, so a search skips whole pages.
pub const BLOCK_ROWS: usize = 2_048;
/// The spans' column of trace IDs. The index has one hash for each whole value, so that a search for a trace ID can
/// skip blocks.
pub const TRACE_ID: &str = "trace_id";
/// The last bytes of a section, which name its format. A change to the hash functions of `keys`, or to the rules of
/// `shape` or `fields`, needs a new name.
const MAGIC: &[u8; 4] = b"MLS3";

/// Where a section is in its object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// The bytes of the whole section.
    pub section: Range<u64>,
    /// The bytes of the *directory*, the table of contents at the end of the section, which [`Place::decode`] takes.
    pub directory: Range<u64>,
}

impl Place {
    /// Returns the place of a section that is stored at the offset `start`; `None` if the bytes are not a section.
    pub fn of(section: &[u8], start: u64) -> Option<Place> {
        let end = start + section.len() as u64;
        let directory = Directory::locate(MAGIC, section)?;
        Some(Place { section: start..end, directory: start + directory.start..end })
    }

    /// Decodes a section's directory. `rows` are the positions of the row group's rows in the object. The ranges that
    /// the result gives are offsets in the object.
    pub fn decode(&self, directory: &[u8], rows: Range<usize>) -> Option<Directory> {
        let (part, _length) = directory.strip_suffix(MAGIC)?.split_last_chunk::<4>()?;
        let mut directory = Directory::decode(part, self.directory.start - self.section.start)?;
        let [section] = directory.sections.as_mut_slice() else { return None };
        (section.rows == (0..rows.len())).then_some(())?;
        section.rows = rows;
        section.start = self.section.start;
        Some(directory)
    }
}

/// Reads from the footer the place of each row group's section; `None` for a row group without one.
pub fn places(footer: &ParquetMetaData) -> Vec<Option<Place>> {
    let entry = footer.file_metadata().key_value_metadata().into_iter().flatten().find(|entry| entry.key == KEY);
    let stored: Option<Vec<Option<[u64; 3]>>> = entry.and_then(|it| serde_json::from_str(it.value.as_ref()?).ok());
    let groups = footer.num_row_groups();
    let place = |offsets: Option<[u64; 3]>| {
        let [start, directory, end] = offsets.filter(|offsets| offsets.is_sorted())?;
        Some(Place { section: start..end, directory: directory..end })
    };
    stored.filter(|it| it.len() == groups).unwrap_or_else(|| vec![None; groups]).into_iter().map(place).collect()
}

/// Formats the places of an object's sections as the value of [`KEY`].
pub fn describe(places: &[Option<Place>]) -> String {
    let offsets = |place: &Place| vec![place.section.start, place.directory.start, place.section.end];
    serde_json::Value::from_iter(places.iter().map(|place| place.as_ref().map(offsets))).to_string()
}

/// True if a section is for this many rows, and all its parts match their checksums.
pub fn is_intact(section: &[u8], rows: usize) -> bool {
    let decode = |place: Place| place.decode(&section[place.directory.start as usize..], 0..rows);
    Place::of(section, 0).and_then(decode).is_some_and(|directory| directory.has_intact_parts(section))
}

/// Whether a column has one code for each row or for each stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CodesOf {
    /// The column has a code for each row.
    Rows,
    /// The column has a code for each stream.
    Streams,
}

/// What a writer has found out about a column of maps. See [`MapSummary`].
#[derive(Debug)]
#[allow(missing_docs)]
pub struct MapContents {
    pub has_exceptions: bool,
    pub id_keys: Option<BTreeSet<String>>,
    pub keys: Option<BTreeSet<String>>,
    /// What has made the keys of all the values.
    pub inner_ids: InnerIds,
}

/// Encodes the section of one row group, a part at a time.
#[derive(Debug)]
pub struct Builder {
    bytes: Vec<u8>,
    section: Section,
}

impl Builder {
    /// Begins a section for this many rows.
    pub fn new(rows: usize) -> Builder {
        let section = Section {
            rows: 0..rows,
            fingerprints: 0,
            buckets: Vec::new(),
            columns: Vec::new(),
            numbers: Vec::new(),
            maps: Vec::new(),
            tally: None,
            start: 0,
        };
        Builder { bytes: Vec::new(), section }
    }

    /// Adds a column of texts; see [`Section::column`]. Code 0 is null, and 1 the first value.
    pub fn column(
        &mut self,
        name: &str,
        key: Option<&str>,
        values: &[&[u8]],
        codes: &[u32],
        of: CodesOf,
    ) -> Result<()> {
        let bytes = append_part(&mut self.bytes, &compress(&column::encode(values, codes))?);
        let bounds = Bounds::of_texts(values.iter().map(|value| std::str::from_utf8(value).unwrap_or_default()));
        let is_by_stream = of == CodesOf::Streams;
        let key = key.map(str::to_owned);
        self.section.columns.push(StoredColumn { name: name.to_owned(), key, bytes, bounds, is_by_stream });
        Ok(())
    }

    /// Adds a column of numbers, with a code for each row; see [`Section::numbers`].
    pub fn numbers(&mut self, name: &str, key: &str, values: &[f64], codes: &[u32]) -> Result<()> {
        let bytes = append_part(&mut self.bytes, &compress(&numbers::encode(values, codes))?);
        let bounds = Bounds::from_numbers(values.iter().copied());
        let key = Some(key.to_owned());
        self.section.numbers.push(StoredColumn { name: name.to_owned(), key, bytes, bounds, is_by_stream: false });
        Ok(())
    }

    /// Adds the [`MapSummary`] of the column of maps `name`. If any of the map's keys was added with
    /// [`CodesOf::Streams`], `streams` must have the number of streams and each row's stream.
    pub fn map(&mut self, name: &str, contents: MapContents, streams: Option<(usize, &[u32])>) -> Result<()> {
        // The streams are stored as a column whose codes are the streams' numbers, and whose values are all empty.
        let encode = |(count, of_rows): (usize, &[u32])| compress(&column::encode(&vec![&[][..]; count - 1], of_rows));
        let streams = streams.map(encode).transpose()?.map(|content| append_part(&mut self.bytes, &content));
        let MapContents { has_exceptions, id_keys, keys, inner_ids } = contents;
        let has_long_ids = Some(inner_ids.has_long);
        self.section.maps.push(MapSummary {
            name: name.to_owned(),
            has_exceptions,
            id_keys,
            keys,
            has_long_ids,
            streams,
        });
        Ok(())
    }

    /// Adds the section's row counts by minute and label.
    pub fn tally(&mut self, tally: Tally) -> Result<()> {
        self.section.tally = Some(append_part(&mut self.bytes, &tally.encode()?));
        Ok(())
    }

    /// Returns the encoded section. `indexed` names the columns whose values are in `postings`, the record of which
    /// blocks have which hashes.
    pub fn finish(mut self, indexed: Vec<String>, postings: Postings) -> Result<Vec<u8>> {
        self.section.buckets.push(self.bytes.len() as u64);
        let blocks = self.section.rows.len().div_ceil(BLOCK_ROWS);
        let write = |bucket: &[u8]| self.section.buckets.push(append_part(&mut self.bytes, bucket).end);
        self.section.fingerprints = postings.encode(blocks, write);
        let directory = serde_json::to_vec(&Directory { indexed, sections: vec![self.section] })?;
        let part = append_part(&mut self.bytes, &directory);
        self.bytes.extend(((part.end - part.start) as u32).to_le_bytes().into_iter().chain(*MAGIC));
        Ok(self.bytes)
    }
}
