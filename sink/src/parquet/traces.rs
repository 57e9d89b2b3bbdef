//! The trace index (`metlog_schemas::trace_index`): written with a batch's objects, and merged afterwards.
//!
//! Writing the index object is part of storing a batch: without it the batch is not stored, and is rewritten in full.
//! Merging is not: a failed merge is retried with the next batch, and until then there are just a few more objects to
//! read.
use super::config::Config;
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
use metlog_schemas::table::Table;
use metlog_schemas::trace_index::{FOLDER, IndexPath, UNKNOWN_HOUR, current, schema, to_merge};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::{ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder};
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::ColumnPath;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

/// The column name in both `spans` and the index.
const TRACE_ID: &str = "trace_id";
/// Rows per page. A trace is located by page bounds, so little else is read.
const PAGE_ROWS: usize = 2 * 1024;
/// The same at levels 0 and 1. Those objects are small, so a search for twenty traces would read most of their larger pages.
const YOUNG_PAGE_ROWS: [usize; 2] = [512, 1024];
/// Rows written at a time.
const WRITTEN_ROWS: usize = 8 * 1024;

/// A trace, and the segment and hour of one object with its spans.
type Entry = (Id, i64, i64);

/// The 32 characters of a trace ID as big-endian numbers, which sort like the text without following a pointer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Id(u128, u128);

impl Id {
    fn of(text: &str) -> Id {
        let half = |characters: Option<&[u8; 16]>| u128::from_be_bytes(*characters.unwrap_or(&[b'0'; 16]));
        Id(half(text.as_bytes().first_chunk()), half(text.as_bytes().last_chunk()))
    }
}

/// The index object of a batch, if it has spans.
pub(super) fn of_batch(
    rows: &OrderedRows,
    batch: &Batch,
    config: &Config,
) -> Result<Option<(String, Bytes)>, SinkError> {
    if rows.table() != Table::Spans {
        return Ok(None);
    }
    let segment = batch.segment.cast_signed();
    let path = IndexPath { listener: batch.listener.to_string(), level: 0, first: batch.segment, last: batch.segment };
    let written = || {
        let mut found = Vec::with_capacity(batch.row_count(Table::Spans) as usize);
        rows.each_string(TRACE_ID, |partition, id| {
            let entry = (Id::of(id), partition.hour().map_or(UNKNOWN_HOUR, |hour| hour.0));
            if found.last() != Some(&entry) {
                found.push(entry);
            }
        })?;
        found.sort_unstable();
        found.dedup();
        object(found.into_iter().map(|(id, hour)| Ok((id, segment, hour))), 0, config)
    };
    Ok(Some((path.key(), written().map_err(SinkError::set_aside)?)))
}

/// An index object with these sorted entries.
fn object(
    mut entries: impl Iterator<Item = Result<Entry, ParquetError>>,
    level: u32,
    config: &Config,
) -> Result<Bytes, ParquetError> {
    let mut writer = writer(level, config)?;
    loop {
        let some: Vec<_> = entries.by_ref().take(WRITTEN_ROWS).collect::<Result<_, _>>()?;
        if some.is_empty() {
            return Ok(writer.into_inner()?.into());
        }
        writer.write(&batch_of(&some)?)?;
    }
}

fn batch_of(entries: &[Entry]) -> Result<RecordBatch, ArrowError> {
    let digits: Vec<_> = entries.iter().map(|(id, ..)| [id.0.to_be_bytes(), id.1.to_be_bytes()]).collect();
    let offsets = OffsetBuffer::from_repeated_length(size_of::<Id>(), entries.len());
    let columns: Vec<ArrayRef> = vec![
        Arc::new(StringArray::try_new(offsets, digits.into_flattened().into_flattened().into(), None)?),
        Arc::new(Int64Array::from_iter_values(entries.iter().map(|(_, segment, _)| *segment))),
        Arc::new(Int64Array::from_iter_values(entries.iter().map(|(.., hour)| *hour))),
    ];
    RecordBatch::try_new(schema().clone(), columns)
}

fn writer(level: u32, config: &Config) -> Result<ArrowWriter<Vec<u8>>, ParquetError> {
    let page_rows = YOUNG_PAGE_ROWS.get(level as usize).copied().unwrap_or(PAGE_ROWS);
    let id = ColumnPath::from(TRACE_ID);
    let properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(config.compression_level)?))
        .set_max_row_group_row_count(Some(config.row_group_rows))
        .set_data_page_row_count_limit(page_rows)
        .set_write_batch_size(page_rows)
        .set_statistics_enabled(EnabledStatistics::None)
        .set_column_statistics_enabled(id.clone(), EnabledStatistics::Page)
        .set_column_dictionary_enabled(id.clone(), false)
        .set_column_encoding(id, Encoding::DELTA_BYTE_ARRAY)
        .set_created_by(concat!("metlog ", env!("CARGO_PKG_VERSION")).to_owned());
    ArrowWriter::try_new(Vec::new(), schema().clone(), Some(properties.build()))
}

/// Merges a listener's eligible objects. Returns `true` if there may be more.
pub(super) async fn merge(destination: &ObjectWriter, listener: &str, config: &Config) -> Result<bool, SinkError> {
    let store = destination.store();
    let folder = Path::from_iter(store.prefix.parts().chain(Path::from(FOLDER).parts()));
    let listed: Vec<_> = store.objects.list(Some(&folder)).try_collect().await.map_err(SinkError::retry)?;
    let parsed = listed.into_iter().filter_map(|meta| {
        let name = meta.location.filename()?.to_owned();
        let path = IndexPath::parse(&format!("{FOLDER}/{name}")).filter(|path| path.listener == listener)?;
        Some((path, meta.size))
    });
    let (objects, left_behind) = current(parsed.collect(), |(path, _)| path);
    for (path, _) in left_behind {
        delete(store.objects.as_ref(), &folder, &path).await;
    }
    let Some((inputs, merged)) = to_merge(&objects) else { return Ok(false) };
    let mut bytes = Vec::with_capacity(inputs.len());
    for input in &inputs {
        let object = store.objects.get(&place(&folder, input)).await.map_err(SinkError::retry)?;
        bytes.push(object.bytes().await.map_err(SinkError::retry)?);
    }
    let (level, config) = (merged.level, config.clone());
    let merging = in_background(move || merged_bytes(bytes, level, &config).map_err(SinkError::retry));
    destination.put(&merged.key(), merging.await?).await?;
    for input in &inputs {
        delete(store.objects.as_ref(), &folder, input).await;
    }
    Ok(true)
}

fn place(folder: &Path, path: &IndexPath) -> Path {
    let key = path.key();
    folder.clone().join(key.rsplit('/').next().unwrap_or_default())
}

/// Readers skip merged objects, so a failed delete only means more names to list.
async fn delete(store: &dyn ObjectStore, folder: &Path, path: &IndexPath) {
    match store.delete(&place(folder, path)).await {
        Ok(()) | Err(object_store::Error::NotFound { .. }) => (),
        Err(error) => tracing::debug!("parquet: cannot delete {}: {error}", path.key()),
    }
}

/// A cursor over an object's sorted entries.
struct Input {
    reader: ParquetRecordBatchReader,
    page: std::vec::IntoIter<Entry>,
}

impl Input {
    fn new(bytes: Bytes) -> Result<Input, ParquetError> {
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

fn entries_of(rows: &RecordBatch) -> Option<Vec<Entry>> {
    let numbers = |at: usize| rows.columns().get(at)?.as_primitive_opt::<Int64Type>();
    let (ids, segments, hours) = (rows.columns().first()?.as_string_opt::<i32>()?, numbers(1)?, numbers(2)?);
    Some((0..rows.num_rows()).map(|row| (Id::of(ids.value(row)), segments.value(row), hours.value(row))).collect())
}

/// Merges objects by trace, holding one page of each in memory.
fn merged_bytes(objects: Vec<Bytes>, level: u32, config: &Config) -> Result<Bytes, ParquetError> {
    let mut inputs = objects.into_iter().map(Input::new).collect::<Result<Vec<_>, _>>()?;
    let mut heads = BinaryHeap::new();
    for (at, input) in inputs.iter_mut().enumerate() {
        heads.extend(input.next()?.map(|entry| Reverse((entry, at))));
    }
    let mut least = || {
        let Some(Reverse((entry, at))) = heads.pop() else { return Ok(None) };
        heads.extend(inputs[at].next()?.map(|next| Reverse((next, at))));
        Ok(Some(entry))
    };
    object(std::iter::from_fn(|| least().transpose()), level, config)
}
