//! Writes the trace index (`metlog_model::trace_index`), which says which objects hold the spans of each trace. Each
//! batch adds one index object at level 0, and index objects are later merged into larger ones at higher levels.
//!
//! Writing the index object is part of storing a batch: if that write fails, the whole batch is retried. Merging is
//! not: a failed merge is retried with the next batch, and until then readers just have a few more objects to read.
//!
//! An index object's `IndexPath` has its listener, its level, and the first and the last journal segment that the
//! object covers. For example:
//!
//! ```text
//! level 0:  segment 1, segment 2, …, segment 16     one object for each batch
//! level 1:  segments 1 to 16                        the same entries, merged into one object
//! ```
//!
//! Once the object of level 1 exists, it is current, and the objects that it covers are *obsolete*: readers skip them,
//! and they are deleted. `to_merge` chooses the objects to merge, and `current` separates the two kinds.
use super::in_background;
use super::objects::OrderedRows;
use super::put::ObjectWriter;
use crate::{Batch, SinkError};
use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringArray};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::Int64Type;
use arrow::error::ArrowError;
use bytes::Bytes;
use futures::TryStreamExt;
use metlog_model::table::Table;
use metlog_model::trace_index::{FOLDER, IndexPath, UNKNOWN_HOUR, current, schema, to_merge};
use metlog_store::Store;
use metlog_store::checksum::{check_parquet, finish_parquet};
use metlog_store::parquet::Config;
use object_store::{ObjectStore, ObjectStoreExt};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::{ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder};
use parquet::basic::Encoding;
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::ColumnPath;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The column name in both `spans` and the index.
const TRACE_ID: &str = "trace_id";
/// Rows per page. A trace is located by page bounds, so little else is read.
const PAGE_ROWS: usize = 2 * 1024;
/// Rows per page at levels 0 and 1. Objects at those levels are small, so with larger pages a search for twenty traces
/// would read most of each object.
const YOUNG_PAGE_ROWS: [usize; 2] = [512, 1024];
/// Rows written at a time.
const WRITTEN_ROWS: usize = 8 * 1024;
/// The most objects that are deleted after one batch. More than merging needs, so that a backlog shrinks.
const DELETES_MAX: usize = 64;
/// The time limit for one delete.
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);
/// How many objects that still need deleting are remembered. The next listing finds any others.
const OBSOLETE_MAX: usize = 10_000;

/// A listing is assumed to be sorted, and is ended early, once this many keys of other listeners have come in order. In
/// a sorted listing, such keys show that the listener's own keys have been passed.
const SORTED_KEYS_MIN: usize = 32;

/// A trace, and the segment and hour of one object with its spans. An index is sorted by these fields, in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    id: Id,
    segment: i64,
    /// Hours since 1970, or `UNKNOWN_HOUR` for an object that holds spans of several hours.
    hour: i64,
}

/// The 32 characters of a trace ID as big-endian numbers, which sort like the text without following a pointer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Id {
    high: u128,
    low: u128,
}

impl Id {
    fn from_hex(text: &str) -> Id {
        // A text that is too short, which no valid ID is, counts as all zeros.
        let half = |characters: Option<&[u8; 16]>| u128::from_be_bytes(*characters.unwrap_or(&[b'0'; 16]));
        Id { high: half(text.as_bytes().first_chunk()), low: half(text.as_bytes().last_chunk()) }
    }
}

/// The index object of a batch, if it has spans.
pub(super) fn encode_index(
    rows: &OrderedRows,
    batch: &Batch,
    config: &Config,
) -> Result<Option<(IndexPath, Bytes)>, SinkError> {
    if rows.table() != Table::Spans {
        return Ok(None);
    }
    let segment = batch.segment.cast_signed();
    let path = IndexPath { listener: batch.listener.to_string(), level: 0, first: batch.segment, last: batch.segment };
    let found = distinct_ids(rows, batch).map_err(|error| SinkError::set_aside(ParquetError::from(error)))?;
    let entries = found.into_iter().map(|(id, hour)| Ok(Entry { id, segment, hour }));
    let bytes = encode_entries(entries, path.level, Vec::new(), config).map_err(SinkError::set_aside)?;
    Ok(Some((path, bytes)))
}

/// The distinct pairs of a trace ID and an hour among the spans, sorted.
fn distinct_ids(rows: &OrderedRows, batch: &Batch) -> Result<Vec<(Id, i64)>, ArrowError> {
    let mut found = Vec::with_capacity(batch.row_count(Table::Spans) as usize);
    rows.each_string(TRACE_ID, |partition, id| {
        let entry = (Id::from_hex(id), partition.hour().map_or(UNKNOWN_HOUR, |hour| hour.0));
        if found.last() != Some(&entry) {
            found.push(entry);
        }
    })?;
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

/// Encodes sorted entries as an index object, using `buffer` for the output.
fn encode_entries(
    mut entries: impl Iterator<Item = Result<Entry, ParquetError>>,
    level: u32,
    buffer: Vec<u8>,
    config: &Config,
) -> Result<Bytes, ParquetError> {
    let mut writer = writer(level, buffer, config)?;
    loop {
        let chunk: Vec<_> = entries.by_ref().take(WRITTEN_ROWS).collect::<Result<_, _>>()?;
        if chunk.is_empty() {
            return finish_parquet(writer);
        }
        writer.write(&to_record_batch(&chunk)?)?;
    }
}

fn to_record_batch(entries: &[Entry]) -> Result<RecordBatch, ArrowError> {
    // An `Id` holds the 32 characters of its text, so the IDs' bytes, back to back, are the string column's data.
    let digits: Vec<_> = entries.iter().map(|Entry { id, .. }| [id.high.to_be_bytes(), id.low.to_be_bytes()]).collect();
    let offsets = OffsetBuffer::from_repeated_length(size_of::<Id>(), entries.len());
    let columns: Vec<ArrayRef> = vec![
        Arc::new(StringArray::try_new(offsets, digits.into_flattened().into_flattened().into(), None)?),
        Arc::new(Int64Array::from_iter_values(entries.iter().map(|entry| entry.segment))),
        Arc::new(Int64Array::from_iter_values(entries.iter().map(|entry| entry.hour))),
    ];
    RecordBatch::try_new(schema().clone(), columns)
}

/// Creates the writer of an index object. Only the trace ID has statistics, for each page, because a lookup needs just
/// those bounds. Sorted IDs share prefixes, so they are delta-encoded.
fn writer(level: u32, buffer: Vec<u8>, config: &Config) -> Result<ArrowWriter<Vec<u8>>, ParquetError> {
    let page_rows = YOUNG_PAGE_ROWS.get(level as usize).copied().unwrap_or(PAGE_ROWS);
    let id = ColumnPath::from(TRACE_ID);
    let properties = WriterProperties::builder()
        .set_compression(config.compression()?)
        .set_max_row_group_row_count(Some(config.row_group_rows))
        .set_data_page_row_count_limit(page_rows)
        .set_write_batch_size(page_rows)
        .set_statistics_enabled(EnabledStatistics::None)
        .set_column_statistics_enabled(id.clone(), EnabledStatistics::Page)
        .set_column_dictionary_enabled(id.clone(), false)
        .set_column_encoding(id, Encoding::DELTA_BYTE_ARRAY)
        .set_created_by(concat!("metlog ", env!("CARGO_PKG_VERSION")).to_owned());
    ArrowWriter::try_new(buffer, schema().clone(), Some(properties.build()))
}

/// Merges a listener's index objects, to keep their number low.
///
/// Only this sink adds index objects under its listener's name, so the merger tracks them in memory. A compactor may
/// remove some, so the merger lists the objects again before a merge. That listing is skipped while deletes are
/// outstanding, because the directory then grows with every batch.
#[derive(Debug, Default)]
pub(super) struct Merger {
    /// The objects that readers use, with their sizes.
    current: Vec<(IndexPath, u64)>,
    /// The objects that have been merged and await deletion. Readers skip them, so a failed delete only means more
    /// names to list.
    obsolete: VecDeque<IndexPath>,
    /// Whether a failed delete has been logged, which is done only once.
    has_warned: bool,
    /// The largest total size of the inputs of a merge, because a merge holds its inputs and its result in memory.
    pub(super) bytes_max: Option<u64>,
}

impl Merger {
    /// Runs the merges that are due now that the object `written` exists. A failure loses nothing, so it is only
    /// logged.
    pub(crate) async fn merge_after(
        &mut self,
        written: IndexPath,
        size: u64,
        destination: &ObjectWriter,
        config: &Config,
    ) {
        let timed_out = |_| SinkError::retry(format!("not merged within {:?}", config.put_timeout));
        let merging = timeout(config.put_timeout, self.merge(written, size, destination, config));
        if let Err(error) = merging.await.map_err(timed_out).flatten() {
            tracing::warn!("parquet: cannot merge trace index objects yet: {error}");
            self.current.clear();
        }
        self.obsolete.truncate(OBSOLETE_MAX);
        self.delete_obsolete(destination).await;
    }

    /// Adds `written` to the current objects, and merges until no merge is due. The result of one merge can make a
    /// merge at the next level due. `self.current` stays empty unless all merges finish, so that the next call lists
    /// the objects.
    async fn merge(
        &mut self,
        written: IndexPath,
        size: u64,
        destination: &ObjectWriter,
        config: &Config,
    ) -> Result<(), SinkError> {
        let store = destination.store();
        let mut objects = std::mem::take(&mut self.current);
        let listener = written.listener.clone();
        // The list in memory is empty at the start and after a failure, and belongs to another name after a rename.
        let is_known = objects.first().is_some_and(|(path, _)| path.listener == listener);
        objects.retain(|(path, _)| *path != written);
        objects.push((written, size));
        let needs_listing = !is_known || (self.obsolete.is_empty() && self.next_merge(&objects).is_some());
        if needs_listing {
            objects = list_index_objects(store, &listener).await.map_err(SinkError::retry)?;
            self.obsolete.clear();
        }
        loop {
            // Separate the objects that readers use from those whose segments a merged object covers.
            let covered;
            (objects, covered) = current(objects, |(path, _)| path);
            self.obsolete.extend(covered.into_iter().map(|(path, _)| path));
            let Some((inputs, merged)) = self.next_merge(&objects) else { break };
            // If a compactor has merged one of the inputs, the next batch lists the remaining objects.
            let Some(contents) = read_inputs(store, &inputs).await? else { return Ok(()) };
            let level = merged.level;
            let config = config.clone();
            let bytes = in_background(move || merged_bytes(contents, level, &config).map_err(SinkError::retry)).await?;
            let size = bytes.len() as u64;
            destination.put(&merged.key(), bytes).await?;
            objects.push((merged, size));
        }
        self.current = objects;
        Ok(())
    }

    /// The inputs and the result of the merge that is due, if it fits in memory.
    fn next_merge(&self, objects: &[(IndexPath, u64)]) -> Option<(Vec<IndexPath>, IndexPath)> {
        let (inputs, merged) = to_merge(objects)?;
        let sizes = objects.iter().filter(|(path, _)| inputs.contains(path)).map(|(_, size)| size);
        let fits = self.bytes_max.is_none_or(|bytes_max| sizes.sum::<u64>() <= bytes_max);
        if fits { Some((inputs, merged)) } else { None }
    }

    /// Deletes obsolete objects until a delete fails. The failed object moves to the end of the queue, so that it
    /// cannot block the others.
    async fn delete_obsolete(&mut self, destination: &ObjectWriter) {
        for _ in 0..DELETES_MAX {
            let Some(path) = self.obsolete.pop_front() else { return };
            let error = match timeout(DELETE_TIMEOUT, destination.delete(&path.key())).await {
                Ok(Ok(())) => continue,
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no response within {DELETE_TIMEOUT:?}"),
            };
            if !self.has_warned {
                self.has_warned = true;
                tracing::warn!("parquet: cannot delete merged index objects, so trace lookups will slow down: {error}");
            }
            self.obsolete.push_back(path);
            return;
        }
    }
}

/// Reads the inputs of a merge, and returns each with its key; `None` if one of the inputs no longer exists.
async fn read_inputs(store: &Store, inputs: &[IndexPath]) -> Result<Option<Vec<(String, Bytes)>>, SinkError> {
    let mut contents = Vec::with_capacity(inputs.len());
    for input in inputs {
        let object = match store.objects.get(&store.path(&input.key())).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            other => other.map_err(SinkError::retry)?,
        };
        contents.push((input.key(), object.bytes().await.map_err(SinkError::retry)?));
    }
    Ok(Some(contents))
}

/// Lists a listener's index objects with their sizes. In a store that lists keys in order, one request is enough,
/// however many listeners there are.
async fn list_index_objects(store: &Store, listener: &str) -> object_store::Result<Vec<(IndexPath, u64)>> {
    // The listing starts at the prefix of the listener's keys.
    let mut previous = store.path(&format!("{FOLDER}/{listener}-"));
    let mut listing = store.objects.list_with_offset(Some(&store.path(FOLDER)), &previous);
    let mut objects = Vec::new();
    let mut other_listeners_keys = 0;
    // Read an unsorted listing to its end. A merged object hides all objects in its range of segments, including any
    // that the listing missed.
    let mut is_sorted = store.folder.is_none();
    while !(is_sorted && other_listeners_keys >= SORTED_KEYS_MIN)
        && let Some(meta) = listing.try_next().await?
    {
        match meta.location.filename().and_then(|name| IndexPath::parse(&format!("{FOLDER}/{name}"))) {
            Some(path) if path.listener == listener => objects.push((path, meta.size)),
            Some(_) => other_listeners_keys += 1,
            None => (),
        }
        is_sorted = is_sorted && previous < meta.location;
        previous = meta.location;
    }
    Ok(objects)
}

/// A cursor over an object's sorted entries.
struct Input {
    reader: ParquetRecordBatchReader,
    /// The entries that are decoded, and not returned yet.
    page: std::vec::IntoIter<Entry>,
}

impl Input {
    fn new(key: &str, bytes: Bytes) -> Result<Input, ParquetError> {
        check_parquet(&bytes).map_err(|damage| ParquetError::General(format!("{key} is damaged: {damage}")))?;
        let reader = ParquetRecordBatchReaderBuilder::try_new(bytes)?.with_batch_size(PAGE_ROWS).build()?;
        Ok(Input { reader, page: Vec::new().into_iter() })
    }

    fn next(&mut self) -> Result<Option<Entry>, ParquetError> {
        if self.page.len() == 0
            && let Some(rows) = self.reader.next().transpose()?
        {
            let entries = entries_of(&rows).ok_or_else(|| ParquetError::General("not a trace index".to_owned()))?;
            self.page = entries.into_iter();
        }
        Ok(self.page.next())
    }
}

/// Reads the columns of an index, which are the trace ID, the segment and the hour; `None` for other columns.
fn entries_of(rows: &RecordBatch) -> Option<Vec<Entry>> {
    let numbers = |index: usize| rows.columns().get(index)?.as_primitive_opt::<Int64Type>();
    let ids = rows.columns().first()?.as_string_opt::<i32>()?;
    let segments = numbers(1)?;
    let hours = numbers(2)?;
    let entry =
        |row: usize| Entry { id: Id::from_hex(ids.value(row)), segment: segments.value(row), hour: hours.value(row) };
    Some((0..rows.num_rows()).map(entry).collect())
}

/// Merges index objects, each given with its key, into one sorted object. Decodes one page of each input at a time.
fn merged_bytes(objects: Vec<(String, Bytes)>, level: u32, config: &Config) -> Result<Bytes, ParquetError> {
    // Preallocate for a result about as large as the inputs. A buffer that grew by doubling would touch twice as much
    // memory.
    let bytes: usize = objects.iter().map(|(_, bytes)| bytes.len()).sum();
    let buffer = Vec::with_capacity(bytes + bytes / 8);
    let mut inputs = objects.into_iter().map(|(key, bytes)| Input::new(&key, bytes)).collect::<Result<Vec<_>, _>>()?;
    // The next entry of each input, with the input's index, smallest first.
    let mut heads = BinaryHeap::new();
    for (index, input) in inputs.iter_mut().enumerate() {
        if let Some(entry) = input.next()? {
            heads.push(Reverse((entry, index)));
        }
    }
    let mut next_smallest = || {
        let Some(Reverse((entry, index))) = heads.pop() else { return Ok(None) };
        if let Some(next) = inputs[index].next()? {
            heads.push(Reverse((next, index)));
        }
        Ok(Some(entry))
    };
    encode_entries(std::iter::from_fn(|| next_smallest().transpose()), level, buffer, config)
}
