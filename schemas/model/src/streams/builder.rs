//! Builds the [streams](super) of a batch, and records which stream each row has. A *stream* is a set of fields that
//! many rows share. *Constants* are fields that the listener is configured to add to every row; they are stored as part
//! of each stream.
use crate::packed::{Packed, filled, map};
use arrow::array::{Array, ArrayRef, DictionaryArray, StructArray, UInt32Array};
use arrow::datatypes::Field;
use arrow::error::ArrowError;
use metlog_wire::short::equal;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

/// Identifies a stream within the row builder that created it. The id is valid until that builder's next journal record
/// or batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamId {
    index: u32,
    /// The number of fields that the caller gave. The stream's remaining fields are constants.
    given: u32,
}

/// Facts about a stream that are computed once, so that adding a row need not scan the stream's fields.
#[derive(Debug, Default)]
struct Stream {
    /// The indexes of the stream's fields in the column's `keys` and `values`.
    entries: Range<usize>,
    /// The indexes in `entries`, sorted by key.
    by_key: Vec<u32>,
    /// A Bloom filter of the stream's keys.
    filter: u128,
    has_repeated_key: bool,
    text_bytes: usize,
}

/// The streams of a batch that is being built, and each row's stream. Stream index 0 means that a row has no stream.
#[derive(Debug, Default)]
pub(crate) struct StreamColumn {
    keys: Packed,
    values: Packed,
    /// The stream with index `n` is `streams[n - 1]`.
    streams: Vec<Stream>,
    /// Finds a stream by its keys and values, each encoded with a length prefix.
    by_content: HashMap<Box<[u8]>, StreamId>,
    /// A reusable buffer for the key of `by_content`.
    content: Vec<u8>,
    /// Each row's stream index, up to the last row that has a stream.
    row_streams: Vec<u32>,
    /// The bytes of text in the streams, counted once for each row of a stream.
    text_bytes: usize,
    /// Fields that are added to every stream that lacks their keys.
    constants: Vec<(String, String)>,
    /// The stream that has only the constants, created when a row first needs it.
    constants_stream: Option<StreamId>,
}

impl StreamColumn {
    /// Bytes of text, as if each row had a copy of its stream.
    pub fn text_bytes(&self) -> usize {
        self.text_bytes + self.keys.bytes.len() + self.values.bytes.len()
    }

    pub fn set_constants(&mut self, constants: &[(String, String)]) {
        if self.constants != constants {
            constants.clone_into(&mut self.constants);
            self.constants_stream = None;
            self.by_content.clear();
        }
    }

    /// The stream for a row that was given no stream: only the constants, or `None` if there are no constants.
    #[inline]
    pub fn constants_stream(&mut self) -> Option<StreamId> {
        if self.constants_stream.is_none() && !self.constants.is_empty() {
            self.constants_stream = Some(self.find(std::iter::empty()));
        }
        self.constants_stream
    }

    /// Finds or creates the stream that has these fields, followed by the constants whose keys the fields lack.
    pub fn find<'f>(&mut self, fields: impl Iterator<Item = (&'f str, &'f str)> + Clone) -> StreamId {
        self.content.clear();
        for text in fields.clone().flat_map(|(key, value)| [key, value]) {
            self.content.extend_from_slice(&(text.len() as u32).to_le_bytes());
            self.content.extend_from_slice(text.as_bytes());
        }
        if let Some(known) = self.by_content.get(self.content.as_slice()) {
            return *known;
        }
        let StreamColumn { keys, values, constants, .. } = self;
        let first = keys.len();
        for (key, value) in fields {
            keys.push(key);
            values.push(value);
        }
        let given = (keys.len() - first) as u32;
        for (key, value) in constants.iter() {
            if keys.find(first..keys.len(), key.as_bytes()).is_none() {
                keys.push(key);
                values.push(value);
            }
        }
        let entries = first..keys.len();
        let mut by_key = Vec::from_iter(entries.clone().map(|at| at as u32));
        by_key.sort_unstable_by_key(|at| keys.get(*at as usize));
        self.streams.push(Stream {
            filter: entries.clone().fold(0, |filter, at| filter | bit(keys.get(at))),
            has_repeated_key: by_key.windows(2).any(|pair| keys.get(pair[0] as usize) == keys.get(pair[1] as usize)),
            text_bytes: entries.clone().map(|at| keys.get(at).len() + values.get(at).len()).sum(),
            entries,
            by_key,
        });
        let id = StreamId { index: self.streams.len() as u32, given };
        self.by_content.insert(self.content.as_slice().into(), id);
        id
    }

    /// Attaches a stream to the row at index `row`. Returns false, and changes nothing, if the row would then have a
    /// duplicate key.
    #[inline]
    pub fn share<'k>(&mut self, id: StreamId, row: usize, mut own_keys: impl Iterator<Item = &'k [u8]>) -> bool {
        let stream = &self.streams[id.index as usize - 1];
        let has_key = |key: &[u8]| {
            stream.filter & bit(key) != 0
                && stream.by_key.binary_search_by(|at| self.keys.get(*at as usize).cmp(key)).is_ok()
        };
        if stream.has_repeated_key || own_keys.any(has_key) {
            return false;
        }
        if !stream.entries.is_empty() {
            self.row_streams.resize(row, 0);
            self.row_streams.push(id.index);
            self.text_bytes += stream.text_bytes;
        }
        true
    }

    /// Attaches one stream to a range of rows. The stream's keys must be unique, and the rows must have no fields of
    /// their own.
    pub fn share_all(&mut self, keys: &Packed, values: &Packed, rows: Range<usize>) {
        if keys.ends.is_empty() {
            return;
        }
        // Some formats repeat the resource in every span, and comparing is quicker than hashing.
        let previous = self.row_streams.last().copied().filter(|index| {
            let entries = self.streams[*index as usize - 1].entries.clone();
            let is_same = |(position, at): (usize, usize)| {
                equal(keys.get(position), self.keys.get(at)) && equal(values.get(position), self.values.get(at))
            };
            entries.len() == keys.len() && entries.enumerate().all(is_same)
        });
        let field = |at: usize| (keys.text(at).unwrap_or_default(), values.text(at).unwrap_or_default());
        let index = match previous {
            Some(index) => index,
            None => self.find((0..keys.len()).map(field)).index,
        };
        self.row_streams.resize(rows.start, 0);
        self.row_streams.resize(rows.end, index);
        self.text_bytes += rows.len() * self.streams[index as usize - 1].text_bytes;
    }

    /// A stream's keys and values, and whether each is a constant.
    pub fn fields(&self, id: StreamId) -> impl Iterator<Item = (&str, &str, bool)> {
        let entries = self.streams[id.index as usize - 1].entries.clone();
        entries.enumerate().map(move |(position, at)| {
            let key = self.keys.text(at).unwrap_or_default();
            (key, self.values.text(at).unwrap_or_default(), position >= id.given as usize)
        })
    }

    /// Drains the streams, and combines them with the rows' `own` fields into a compact column. Returns `own` unchanged
    /// if no row has a stream.
    pub fn drain(&mut self, own: ArrayRef) -> Result<ArrayRef, ArrowError> {
        let column = if self.row_streams.is_empty() { Ok(own) } else { self.compact(own) };
        self.clear();
        column
    }

    fn compact(&mut self, own: ArrayRef) -> Result<ArrayRef, ArrowError> {
        self.row_streams.resize(own.len(), 0);
        let mut ends =
            Vec::from_iter([0].into_iter().chain(self.streams.iter().map(|stream| stream.entries.end as i32)));
        let streams = map(&mut ends, &mut self.keys, &mut self.values)?;
        let stream = DictionaryArray::try_new(UInt32Array::from(filled(&mut self.row_streams)), streams)?;
        let part = |name, array: &dyn Array| Field::new(name, array.data_type().clone(), false);
        let parts = vec![part("own", &own), part("stream", &stream)];
        Ok(Arc::new(StructArray::try_new(parts.into(), vec![own, Arc::new(stream)], None)?))
    }

    /// Discards the streams if no row uses any, so that the streams of rejected rows do not accumulate.
    pub fn forget_unused(&mut self) {
        if self.row_streams.is_empty() && !self.streams.is_empty() {
            self.clear();
        }
    }

    fn clear(&mut self) {
        *self = StreamColumn { constants: std::mem::take(&mut self.constants), ..StreamColumn::default() };
    }
}

/// The bit that stands for a key in a stream's Bloom filter.
#[inline(always)]
fn bit(key: &[u8]) -> u128 {
    let byte = |byte: Option<&u8>| byte.map_or(0, |byte| usize::from(*byte));
    1 << ((key.len() * 11 + byte(key.first()) * 5 + byte(key.last())) % 128)
}
