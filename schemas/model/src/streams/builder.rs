//! Builds the [streams](super) of a batch, and records which stream each row has. The listener's constant fields are
//! stored as part of each stream.
//!
//! The fields of all streams are stored one after the other, and each stream has a range of those entries:
//!
//! ```text
//! keys          pod    zone   pod
//! values        web-1  eu     web-2
//! streams       1: entries 0..2, 2: entries 2..3
//! row_streams   1, 1, 0, 2        the third row has no stream
//! ```
//!
//! A row can use a stream only if no key would then occur twice, so `StreamColumn::share` compares the keys for every
//! row. The finished column is compact: it holds each stream once, and an index for each row.
use crate::packed::{Packed, map, take_values};
use arrow::array::{Array, ArrayRef, AsArray, DictionaryArray, MapArray, StructArray, UInt32Array};
use arrow::datatypes::Field;
use arrow::error::ArrowError;
use metlog_wire::short::{equal, utf8};
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

/// The stream index of a row that has no stream.
const NO_STREAM: u32 = 0;

/// Identifies a stream within the row builder that created it. The id is valid until that builder's next journal record
/// or batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamId {
    index: u32,
    /// The number of fields that the caller gave. The stream's remaining fields are constants.
    given_fields: u32,
}

/// Facts about a stream that are computed once, so that adding a row need not scan the stream's fields.
#[derive(Debug, Default)]
struct Stream {
    /// The indexes of the stream's fields in the column's `keys` and `values`.
    entries: Range<usize>,
    /// The indexes in `entries`, sorted by key.
    by_key: Vec<u32>,
    /// A Bloom filter of the stream's keys: each key sets one bit, so a key whose bit is clear is not in the stream.
    filter: u128,
    /// True if two fields have the same key. Rows get copies of such fields, with suffixes on the keys.
    has_repeated_key: bool,
    /// The bytes of the stream's keys and values.
    text_bytes: usize,
}

impl Stream {
    fn new(keys: &Packed, values: &Packed, entries: Range<usize>) -> Stream {
        let key = |entry: u32| keys.get(entry as usize);
        let mut by_key = Vec::from_iter(entries.clone().map(|entry| entry as u32));
        by_key.sort_unstable_by_key(|entry| key(*entry));
        let has_repeated_key = by_key.windows(2).any(|pair| key(pair[0]) == key(pair[1]));
        let mut filter = 0;
        let mut text_bytes = 0;
        for entry in entries.clone() {
            filter |= filter_bit(keys.get(entry));
            text_bytes += keys.get(entry).len() + values.get(entry).len();
        }
        Stream { entries, by_key, filter, has_repeated_key, text_bytes }
    }
}

/// The streams of a batch that is being built, and each row's stream.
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
    /// See [`super::SharedColumn::is_sorted`].
    is_sorted: bool,
}

impl StreamColumn {
    /// A column for rows whose fields are sorted by key. The streams and the rows' own fields must each be sorted.
    pub(crate) fn sorted() -> StreamColumn {
        StreamColumn { is_sorted: true, ..StreamColumn::default() }
    }

    /// Bytes of text, as if each row had a copy of its stream.
    pub(crate) fn text_bytes(&self) -> usize {
        self.text_bytes + self.keys.bytes.len() + self.values.bytes.len()
    }

    /// Sets the constants of all streams that are created from now on. Existing streams contain the old constants, so a
    /// change stops those streams from being found again.
    pub(crate) fn set_constants(&mut self, constants: &[(String, String)]) {
        if self.constants != constants {
            constants.clone_into(&mut self.constants);
            self.constants_stream = None;
            self.by_content.clear();
        }
    }

    /// The stream for a row that was given no stream: only the constants, or `None` if there are no constants.
    #[inline]
    pub(crate) fn constants_stream(&mut self) -> Option<StreamId> {
        if self.constants_stream.is_none() && !self.constants.is_empty() {
            self.constants_stream = Some(self.find_or_add(std::iter::empty()));
        }
        self.constants_stream
    }

    /// Finds or creates the stream that has these fields, followed by the constants whose keys the fields lack.
    pub(crate) fn find_or_add<'f>(&mut self, fields: impl Iterator<Item = (&'f str, &'f str)> + Clone) -> StreamId {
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
        let given_fields = (keys.len() - first) as u32;
        for (key, value) in constants.iter() {
            if keys.find(first..keys.len(), key.as_bytes()).is_none() {
                keys.push(key);
                values.push(value);
            }
        }
        let stream = Stream::new(keys, values, first..keys.len());
        self.streams.push(stream);
        let id = StreamId { index: self.streams.len() as u32, given_fields };
        self.by_content.insert(self.content.as_slice().into(), id);
        id
    }

    /// Attaches a stream to the row at index `row`. Returns false, and changes nothing, if the row would then have a
    /// duplicate key.
    #[inline]
    pub(crate) fn share<'k>(&mut self, id: StreamId, row: usize, mut own_keys: impl Iterator<Item = &'k [u8]>) -> bool {
        let stream = self.stream(id.index);
        let has_key = |key: &[u8]| {
            stream.filter & filter_bit(key) != 0
                && stream.by_key.binary_search_by(|at| self.keys.get(*at as usize).cmp(key)).is_ok()
        };
        if stream.has_repeated_key || own_keys.any(has_key) {
            return false;
        }
        if !stream.entries.is_empty() {
            let text_bytes = stream.text_bytes;
            self.row_streams.resize(row, NO_STREAM);
            self.row_streams.push(id.index);
            self.text_bytes += text_bytes;
        }
        true
    }

    /// Attaches the stream with these keys and values to a range of rows, such as the spans of one resource. No key
    /// may occur twice in a row.
    pub(crate) fn share_all<'f>(
        &mut self,
        fields: impl Iterator<Item = (&'f [u8], &'f [u8])> + Clone,
        rows: Range<usize>,
    ) {
        if fields.clone().next().is_none() {
            return;
        }
        let text = |bytes| utf8(bytes).unwrap_or_default();
        // Neighbouring rows mostly have the same resource, and comparing is quicker than hashing.
        let index = match self.row_streams.last().copied() {
            Some(previous) if self.has_fields(previous, fields.clone()) => previous,
            _ => self.find_or_add(fields.map(|(key, value)| (text(key), text(value)))).index,
        };
        self.row_streams.resize(rows.start, NO_STREAM);
        self.row_streams.resize(rows.end, index);
        self.text_bytes += rows.len() * self.stream(index).text_bytes;
    }

    /// The stream with this index, which must not be [`NO_STREAM`].
    #[inline(always)]
    fn stream(&self, index: u32) -> &Stream {
        &self.streams[index as usize - 1]
    }

    /// True if the stream with this index has exactly these keys and values, in the same order.
    fn has_fields<'f>(&self, index: u32, mut fields: impl Iterator<Item = (&'f [u8], &'f [u8])>) -> bool {
        let mut entries = self.stream(index).entries.clone();
        let is_next = |(key, value)| {
            entries.next().is_some_and(|entry| equal(key, self.keys.get(entry)) && equal(value, self.values.get(entry)))
        };
        fields.all(is_next) && entries.is_empty()
    }

    /// A stream's keys and values, and whether each is a constant.
    pub(crate) fn fields(&self, id: StreamId) -> impl Iterator<Item = (&str, &str, bool)> {
        let entries = self.stream(id.index).entries.clone();
        entries.enumerate().map(move |(position, at)| {
            let key = self.keys.text(at).unwrap_or_default();
            (key, self.values.text(at).unwrap_or_default(), position >= id.given_fields as usize)
        })
    }

    /// Drains the streams, and combines them with the rows' `own` fields into a compact column. Returns `own` unchanged
    /// if no row has a stream.
    pub(crate) fn drain(&mut self, own: ArrayRef) -> Result<ArrayRef, ArrowError> {
        let column = if self.row_streams.is_empty() { Ok(own) } else { self.compact(own) };
        self.clear();
        column
    }

    /// Builds the compact column, a struct of two parts. `own` is a map with each row's own fields. `stream` is a
    /// dictionary, whose keys are `row_streams` and whose values are a map for each stream.
    fn compact(&mut self, own: ArrayRef) -> Result<ArrayRef, ArrowError> {
        self.row_streams.resize(own.len(), NO_STREAM);
        // The first map is empty, and stands for `NO_STREAM`.
        let mut ends =
            Vec::from_iter([0].into_iter().chain(self.streams.iter().map(|stream| stream.entries.end as i32)));
        let maps = map(&mut ends, &mut self.keys, &mut self.values)?;
        let (entry, offsets, entries, nulls, _) = maps.as_map().clone().into_parts();
        let streams = Arc::new(MapArray::try_new(entry, offsets, entries, nulls, self.is_sorted)?);
        let stream = DictionaryArray::try_new(UInt32Array::from(take_values(&mut self.row_streams)), streams)?;
        let part = |name, array: &dyn Array| Field::new(name, array.data_type().clone(), false);
        let parts = vec![part("own", &own), part("stream", &stream)];
        Ok(Arc::new(StructArray::try_new(parts.into(), vec![own, Arc::new(stream)], None)?))
    }

    /// Discards the streams if no row uses any, so that the streams of rejected rows do not accumulate.
    pub(crate) fn forget_unused(&mut self) {
        if self.row_streams.is_empty() && !self.streams.is_empty() {
            self.clear();
        }
    }

    /// Discards the streams and the rows, and keeps the column's settings.
    fn clear(&mut self) {
        let constants = std::mem::take(&mut self.constants);
        *self = StreamColumn { constants, is_sorted: self.is_sorted, ..StreamColumn::default() };
    }
}

/// The bit that stands for a key in a stream's Bloom filter.
#[inline(always)]
fn filter_bit(key: &[u8]) -> u128 {
    // The hash looks only at a key's length and ends, which is cheap and tells most keys apart. The factors are
    // arbitrary.
    let first = key.first().map_or(0, |byte| usize::from(*byte));
    let last = key.last().map_or(0, |byte| usize::from(*byte));
    1 << ((key.len() * 11 + first * 5 + last) % u128::BITS as usize)
}
