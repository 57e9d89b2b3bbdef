//! The *directory* of an object of metrics, which says at which rows each series lies. A query then finds the wanted
//! series without decoding the tags of each row.
//!
//! A *run* is a sequence of adjacent rows of one series. The directory lies after the last row group, where other
//! programs do not look, and consists of *parts* that each list a few thousand runs. The footer's entry [`KEY`] is a JSON
//! array with four numbers for each part: the start and end of its rows, and the start and end of its bytes.
//!
//! ```text
//! part      content, compressed with zstd; the content's size, 4 bytes; the CRC32C of both, 4 bytes; MAGIC
//! content   the first row; the number of texts; each text's length; all texts; all runs
//! run       its rows; how many of the previous run's texts it begins with; how many more it has; their numbers
//! ```
//!
//! The content's numbers are varints. Texts are numbered from 1, and 0 is null. A run's texts are those of its
//! [key](super).
//!
//! **Invariant.** The directory only repeats what the columns say. Rows that no intact part lists are read from these:
//! the rows of older objects, of objects that another program has rewritten, and of series that are too short to gain.
use super::{NULL, SeriesColumns, SeriesKey, write_key};
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use crc32c::crc32c;
use metlog_model::wire::varint;
use metlog_search::frame;
use parquet::file::metadata::{KeyValue, ParquetMetaData};
use std::collections::HashMap;
use std::ops::Range;

/// The footer's key for the places of the parts.
pub const KEY: &str = "metlog.series";
/// The last bytes of a part, which name its format.
const MAGIC: &[u8; 4] = b"MLD1";

/// A part ends at this many runs, or at [`PART_KEY_BYTES_MAX`].
const PART_RUNS_MAX: usize = 4 * 1024;
const PART_KEY_BYTES_MAX: usize = 4 << 20;
/// A part is left out unless its runs have this many rows on average. It would be nearly as large as the tags.
const RUN_ROWS_MIN: usize = 4;
/// An object with fewer rows has no directory, because its tags are decoded in no time.
const ROWS_MIN: usize = 1_024;

/// Where a part is in its object.
#[derive(Debug, Clone)]
pub struct Place {
    /// The rows that the part lists, counted from the start of the object.
    pub rows: Range<usize>,
    /// The part's bytes.
    pub bytes: Range<u64>,
}

/// Returns the places of an object's parts, in the order of their rows.
pub fn places(footer: &ParquetMetaData) -> Vec<Place> {
    let entry = footer.file_metadata().key_value_metadata().into_iter().flatten().find(|entry| entry.key == KEY);
    let stored: Option<Vec<(usize, usize, u64, u64)>> =
        entry.and_then(|entry| serde_json::from_str(entry.value.as_ref()?).ok());
    let stored = stored.filter(|all| all.iter().flat_map(|it| [it.0, it.1]).is_sorted()).unwrap_or_default();
    stored.into_iter().map(|(first, last, start, end)| Place { rows: first..last, bytes: start..end }).collect()
}

/// A part that has passed its checksum.
pub struct Part {
    rows: Range<usize>,
    texts: String,
    /// 0, and then where each text ends in `texts`.
    ends: Vec<usize>,
    runs: Vec<u8>,
}

fn take(bytes: &mut &[u8]) -> Option<usize> {
    varint::take(bytes)?.try_into().ok()
}

impl Part {
    /// Decodes the bytes that were read at `place`; `None` if they are not that part.
    pub fn from_bytes(bytes: &[u8], place: &Place) -> Option<Part> {
        let (checked, checksum) = bytes.strip_suffix(MAGIC)?.split_last_chunk()?;
        (crc32c(checked) == u32::from_le_bytes(*checksum)).then_some(())?;
        let (compressed, size) = checked.split_last_chunk()?;
        let content = frame::decompress(compressed, u32::from_le_bytes(*size) as usize).ok()?;

        let mut rest = &content[..];
        (take(&mut rest)? == place.rows.start).then_some(())?;
        let mut ends = vec![0_usize];
        for _ in 0..take(&mut rest)? {
            ends.push(ends.last()?.checked_add(take(&mut rest)?)?);
        }
        let (texts, runs) = rest.split_at_checked(*ends.last()?)?;
        let texts = String::from_utf8(texts.to_vec()).ok()?;
        Some(Part { rows: place.rows.clone(), texts, ends, runs: runs.to_vec() })
    }

    /// Returns the text with this number; `None` for a null.
    #[inline]
    pub fn text(&self, number: u32) -> Option<&str> {
        let number = number as usize;
        self.texts.get(*self.ends.get(number.checked_sub(1)?)?..*self.ends.get(number)?)
    }

    /// Calls `visit` with the rows of each run, and the numbers of its texts. Returns `None` if the part is malformed.
    pub fn each_run(&self, mut visit: impl FnMut(Range<usize>, RunTexts<'_>)) -> Option<()> {
        let mut rest = &self.runs[..];
        let mut start = self.rows.start;
        let mut numbers = Vec::new();
        while !rest.is_empty() {
            let end = start.checked_add(take(&mut rest)?)?;
            numbers.truncate(take(&mut rest)?);
            for _ in 0..take(&mut rest)? {
                numbers.push(take(&mut rest).filter(|number| *number < self.ends.len())? as u32);
            }

            let [name, kind, tags @ .., hostname] = &numbers[..] else { return None };
            let tags = tags.as_chunks().0;
            visit(start..end, RunTexts { all: &numbers, name: *name, kind: *kind, tags, hostname: *hostname });
            start = end;
        }
        (start == self.rows.end).then_some(())
    }

    /// Appends the key of the run with these [numbers](RunTexts::all).
    pub fn write_key(&self, numbers: &[u32], key: &mut Vec<u8>) {
        write_key(numbers.iter().map(|number| self.text(*number)), key);
    }
}

/// The texts of a run, as numbers for [`Part::text`].
#[derive(Clone, Copy)]
pub struct RunTexts<'r> {
    /// All texts, in the order of the key.
    pub all: &'r [u32],
    /// The metric's name.
    pub name: u32,
    /// The metric's kind.
    pub kind: u32,
    /// The key and value of each tag.
    pub tags: &'r [[u32; 2]],
    /// The host name.
    pub hostname: u32,
}

/// Builds a directory from the rows of an object, in their stored order.
#[derive(Default)]
pub struct DirectoryWriter {
    /// The finished parts. Their places count from the start of `bytes`.
    bytes: Vec<u8>,
    places: Vec<Place>,
    /// The rows of the open part.
    rows: Range<usize>,
    /// The runs of the open part, each with the range of its key in `keys`, and its number of rows.
    runs: Vec<(Range<usize>, usize)>,
    keys: Vec<u8>,
}

impl DirectoryWriter {
    /// Takes the next rows.
    ///
    /// # Errors
    /// If the rows are neither metrics nor their rollups.
    pub fn add(&mut self, rows: &RecordBatch) -> Result<(), ArrowError> {
        let columns = SeriesColumns::new(rows)?;
        let mut key = Vec::new();
        for row in 0..rows.num_rows() {
            key.clear();
            columns.write_key(row, &mut key);
            match self.runs.last_mut() {
                Some((last, count)) if self.keys[last.clone()] == key => *count += 1,
                _ => self.begin_run(&key)?,
            }
            self.rows.end += 1;
        }
        Ok(())
    }

    fn begin_run(&mut self, key: &[u8]) -> std::io::Result<()> {
        if self.runs.len() >= PART_RUNS_MAX || self.keys.len() >= PART_KEY_BYTES_MAX {
            self.end_part()?;
        }
        self.runs.push((self.keys.len()..self.keys.len() + key.len(), 1));
        self.keys.extend_from_slice(key);
        Ok(())
    }

    fn end_part(&mut self) -> std::io::Result<()> {
        if self.rows.len() >= RUN_ROWS_MIN * self.runs.len() {
            let content = self.content();
            let mut part = zstd::bulk::compress(&content, zstd::DEFAULT_COMPRESSION_LEVEL)?;
            part.extend((content.len() as u32).to_le_bytes());
            part.extend(crc32c(&part).to_le_bytes());
            part.extend(MAGIC);

            let start = self.bytes.len() as u64;
            self.places.push(Place { rows: self.rows.clone(), bytes: start..start + part.len() as u64 });
            self.bytes.append(&mut part);
        }

        self.rows.start = self.rows.end;
        self.runs.clear();
        self.keys.clear();
        Ok(())
    }

    fn content(&self) -> Vec<u8> {
        let put = |number: usize, to: &mut Vec<u8>| varint::put(number as u64, to);
        let mut numbers = HashMap::from([(NULL, 0)]);
        let mut texts = Vec::new();
        let mut runs = Vec::new();
        let mut previous = Vec::new();
        for (key, rows) in &self.runs {
            let own = Vec::from_iter(SeriesKey(&self.keys[key.clone()]).parts());
            let shared = own.iter().zip(&previous).take_while(|(own, previous)| own == previous).count();
            [*rows, shared, own.len() - shared].into_iter().for_each(|number| put(number, &mut runs));
            for text in &own[shared..] {
                let add = || {
                    texts.push(*text);
                    texts.len()
                };
                put(*numbers.entry(*text).or_insert_with(add), &mut runs);
            }
            previous = own;
        }

        let mut content = Vec::new();
        let lengths = texts.iter().map(|text| text.len());
        [self.rows.start, texts.len()].into_iter().chain(lengths).for_each(|number| put(number, &mut content));
        [content, texts.concat(), runs].concat()
    }

    /// Returns the bytes to store at `offset` of the object, and the footer's entry; `None` if no part is worth storing.
    ///
    /// # Errors
    /// If zstd fails, which would be a bug.
    pub fn finish(mut self, offset: usize) -> Result<Option<(Vec<u8>, KeyValue)>, ArrowError> {
        if self.rows.end < ROWS_MIN {
            return Ok(None);
        }
        self.end_part()?;

        let numbers = |Place { rows, bytes }: &Place| {
            vec![rows.start as u64, rows.end as u64, offset as u64 + bytes.start, offset as u64 + bytes.end]
        };
        let entry = serde_json::Value::from_iter(self.places.iter().map(numbers)).to_string();
        Ok((!self.places.is_empty()).then(|| (self.bytes, KeyValue::new(KEY.to_owned(), entry))))
    }
}
