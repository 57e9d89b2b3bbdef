//! Reads, builds and prunes the objects of the trace index.
//!
//! An object of the index is Parquet, sorted by trace ID. Each entry leads from a trace to an object with spans of that
//! trace. The entry names the object by its hour, its listener and its segment.
//!
//! An index object that a listener has written has the listener in its name. The compactor merges the index objects of
//! many listeners into shards. A shard's objects have a `listener` column instead.
use super::decode::decode_as;
use crate::catalog::Shard;
use crate::error::Result;
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, StringArray};
use arrow::buffer::OffsetBuffer;
use arrow::compute::filter_record_batch;
use arrow::datatypes::{DataType, Field, Fields, Int64Type, Schema, SchemaRef};
use bytes::Bytes;
use metlog_model::trace_index::{IndexPath, schema};
use metlog_store::checksum::finish_parquet;
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use std::collections::HashMap;
use std::sync::Arc;

/// The rows in a page. Pages are small, because a lookup finds its page by the pages' bounds and reads only that page.
const PAGE_ROWS: usize = 2 * 1024;
/// The rows in a row group. At this size, the columns after the trace ID lie close enough together to be read with one
/// request.
const GROUP_ROWS: usize = 32 * 1024;
const TRACE_DIGITS: usize = 32;

/// One entry of the index: the object that this listener stored for this segment and hour has spans of the trace.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IndexEntry<'a> {
    pub(crate) trace: &'a str,
    pub(crate) listener: &'a str,
    pub(crate) segment: u64,
    pub(crate) hour: i64,
}

fn shard_schema() -> SchemaRef {
    let listener = Arc::new(Field::new("listener", DataType::Utf8, false));
    let fields: Fields = schema().fields().iter().cloned().chain([listener]).collect();
    Arc::new(Schema::new(fields))
}

fn schema_of(path: &IndexPath) -> SchemaRef {
    if Shard::from_name(&path.listener).is_some() { shard_schema() } else { schema().clone() }
}

fn writer(schema: SchemaRef) -> Result<ArrowWriter<Vec<u8>>> {
    let properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_max_row_group_row_count(Some(GROUP_ROWS))
        .set_data_page_row_count_limit(PAGE_ROWS)
        .set_statistics_enabled(EnabledStatistics::None)
        .set_column_statistics_enabled("trace_id".into(), EnabledStatistics::Page)
        .set_column_dictionary_enabled("trace_id".into(), false)
        .set_column_encoding("trace_id".into(), Encoding::DELTA_BYTE_ARRAY);
    Ok(ArrowWriter::try_new(Vec::new(), schema, Some(properties.build()))?)
}

/// Encodes an object for a rebuilt index, from sorted pairs of a trace ID and an hour. A lookup through such an entry
/// reads all objects of the hour, so the segment does not matter, and is 0.
pub(crate) fn build_index(entries: &[(String, i64)]) -> Result<Bytes> {
    let mut writer = writer(schema().clone())?;
    for page in entries.chunks(PAGE_ROWS) {
        let columns: Vec<ArrayRef> = vec![
            Arc::new(StringArray::from_iter_values(page.iter().map(|(trace, _)| trace))),
            Arc::new(Int64Array::from_value(0, page.len())),
            Arc::new(Int64Array::from_iter_values(page.iter().map(|(_, hour)| *hour))),
        ];
        writer.write(&RecordBatch::try_new(schema().clone(), columns)?)?;
    }
    Ok(finish_parquet(writer)?)
}

/// Decodes the index object at `path` in batches.
pub(crate) fn index_batches(path: &IndexPath, object: Bytes) -> Result<impl Iterator<Item = Result<RecordBatch>>> {
    Ok(decode_as(schema_of(path), object)?.1)
}

/// Returns the entries in one of the [`index_batches`].
pub(crate) fn index_entries<'a>(path: &'a IndexPath, batch: &'a RecordBatch) -> impl Iterator<Item = IndexEntry<'a>> {
    let traces = batch.column(0).as_string::<i32>();
    let segments = batch.column(1).as_primitive::<Int64Type>();
    let hours = batch.column(2).as_primitive::<Int64Type>();
    let listeners = batch.columns().get(3).map(|column| column.as_string::<i32>());
    (0..traces.len()).map(move |row| IndexEntry {
        trace: traces.value(row),
        listener: listeners.map_or(path.listener.as_str(), |listeners| listeners.value(row)),
        segment: segments.value(row).cast_unsigned(),
        hour: hours.value(row),
    })
}

/// Calls `on_entry` for each entry of an object.
pub(crate) fn read_index(path: &IndexPath, object: Bytes, mut on_entry: impl FnMut(IndexEntry<'_>)) -> Result<()> {
    for batch in index_batches(path, object)? {
        index_entries(path, &batch?).for_each(&mut on_entry);
    }
    Ok(())
}

/// Rewrites an object with only the entries that `keep` accepts, and returns the new object and its number of entries.
/// Returns `None` if `keep` accepts all entries.
pub(crate) fn prune_index(
    path: &IndexPath,
    object: Bytes,
    keep: impl Fn(IndexEntry<'_>) -> bool,
) -> Result<Option<(Bytes, usize)>> {
    // Check first whether anything is dropped. Most objects lose nothing, and reading costs much less than writing.
    let mut keeps_all = true;
    read_index(path, object.clone(), |entry| keeps_all = keeps_all && keep(entry))?;
    if keeps_all {
        return Ok(None);
    }
    let mut writer = writer(schema_of(path))?;
    let mut left = 0;
    for batch in index_batches(path, object)? {
        let batch = batch?;
        let kept: BooleanArray = index_entries(path, &batch).map(|entry| Some(keep(entry))).collect();
        left += kept.true_count();
        writer.write(&filter_record_batch(&batch, &kept)?)?;
    }
    Ok(Some((finish_parquet(writer)?, left)))
}

/// An entry in a fixed-size form that needs no allocation. Objects are sorted by these fields, in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PackedEntry {
    /// The two halves of the ID's hexadecimal text as big-endian numbers, which sort like the text.
    trace: (u128, u128),
    listener: u32,
    segment: u64,
    hour: i32,
}

impl PackedEntry {
    fn digits(&self) -> [[u8; 16]; 2] {
        [self.trace.0.to_be_bytes(), self.trace.1.to_be_bytes()]
    }
}

/// Collects index entries from any number of listeners, and encodes the entries as objects of shards.
#[derive(Default)]
pub(crate) struct ShardBuilder {
    entries: Vec<PackedEntry>,
    listeners: Vec<String>,
    /// The position of each name in `listeners`.
    positions: HashMap<String, u32>,
}

impl ShardBuilder {
    pub(crate) const ENTRY_BYTES: u64 = size_of::<PackedEntry>() as u64;

    pub(crate) fn entry_count(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn push(&mut self, entry: IndexEntry<'_>) -> Result<()> {
        let malformed = || ParquetError::General("it has a malformed trace ID or hour".to_owned());
        let ([high, low], []) = entry.trace.as_bytes().as_chunks::<16>() else { return Err(malformed().into()) };
        let trace = (u128::from_be_bytes(*high), u128::from_be_bytes(*low));
        let hour = i32::try_from(entry.hour).map_err(|_| malformed())?;
        let listener = self.position_of(entry.listener);
        self.entries.push(PackedEntry { trace, listener, segment: entry.segment, hour });
        Ok(())
    }

    fn position_of(&mut self, listener: &str) -> u32 {
        if let Some(position) = self.positions.get(listener) {
            return *position;
        }
        let position = self.listeners.len() as u32;
        self.listeners.push(listener.to_owned());
        self.positions.insert(listener.to_owned(), position);
        position
    }

    /// Encodes one object for each of the `shards` that has entries, and empties the builder.
    pub(crate) fn drain(&mut self, shards: &[Shard]) -> Result<Vec<(Shard, Bytes)>> {
        self.entries.sort_unstable();
        self.entries.dedup();
        let mut objects = Vec::new();
        for shard in shards {
            let own: Vec<_> = self.entries.iter().filter(|it| shard.may_have(it.digits().as_flattened())).collect();
            if !own.is_empty() {
                objects.push((*shard, self.encode(&own)?));
            }
        }
        self.entries.clear();
        Ok(objects)
    }

    fn encode(&self, entries: &[&PackedEntry]) -> Result<Bytes> {
        let schema = shard_schema();
        let mut writer = writer(Arc::clone(&schema))?;
        for page in entries.chunks(PAGE_ROWS) {
            let digits: Vec<_> = page.iter().map(|entry| entry.digits()).collect();
            let offsets = OffsetBuffer::from_repeated_length(TRACE_DIGITS, page.len());
            let listeners = page.iter().map(|entry| &self.listeners[entry.listener as usize]);
            let columns: Vec<ArrayRef> = vec![
                Arc::new(StringArray::try_new(offsets, digits.into_flattened().into_flattened().into(), None)?),
                Arc::new(Int64Array::from_iter_values(page.iter().map(|entry| entry.segment.cast_signed()))),
                Arc::new(Int64Array::from_iter_values(page.iter().map(|entry| i64::from(entry.hour)))),
                Arc::new(StringArray::from_iter_values(listeners)),
            ];
            writer.write(&RecordBatch::try_new(Arc::clone(&schema), columns)?)?;
        }
        Ok(finish_parquet(writer)?)
    }
}
