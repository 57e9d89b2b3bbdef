//! *Streams*: fields that many rows share, such as the labels of a pod, held once for all rows of a batch.
//!
//! A message's fields are its *own* fields followed by its stream's, and no key occurs in both. In a *compact* batch,
//! the column `fields` is a struct of the two, and [`expand`] converts that struct to the table's map:
//!
//! ```text
//! own            stream            expanded
//! {status: 200}  1: {pod: web-1}   {status: 200, pod: web-1}
//! {status: 404}  1                 {status: 404, pod: web-1}
//! {status: 500}  0: {}             {status: 500}
//! ```
//!
//! Because the type differs, code that expects the map fails on a compact batch instead of losing fields. A batch in
//! which no row has a stream has the table's schema.
//!
//! The other tables have these compact columns:
//!
//! - `spans`: in `resource_attributes`, each resource is a stream, and the `own` part is empty. In `resource_nested`,
//!   each row is an index into shared lists.
//! - `metrics`: in `tags`, each large resource is a stream. Tags are sorted, so the two parts are merged by key.
//! - `samples`: in the four text columns, each row is an index into the [texts](TextColumn) of the series.
mod builder;
mod lists;
mod memory;
#[cfg(test)]
mod tests;
mod texts;

pub(crate) use builder::StreamColumn;
pub use builder::StreamId;
pub(crate) use lists::ListColumn;
pub use memory::{Measured, Meter, memory_bytes};
pub use texts::{TextColumn, with_shared_texts};

use crate::packed::{Packed, map};
use arrow::array::{Array, ArrayRef, AsArray, MapArray, RecordBatch, StringArray, UInt32Array};
use arrow::compute::take_record_batch;
use arrow::datatypes::{DataType, Schema, SchemaRef, UInt32Type};
use arrow::error::ArrowError;
use std::ops::Range;
use std::sync::Arc;

/// How much a reader should let [`expand`] add at a time, as measured by [`shared_bytes`].
pub const COPIES_BYTES_MAX: usize = 4 << 20;

/// A view of a map column that works for both compact and expanded batches.
#[derive(Debug, Clone, Copy)]
pub struct FieldsColumn<'a> {
    /// Each row's own fields.
    pub own: &'a MapArray,
    /// The fields that rows share; `None` unless the batch is compact.
    pub shared: Option<SharedColumn<'a>>,
}

/// The fields that the rows of a batch share.
#[derive(Debug, Clone, Copy)]
pub struct SharedColumn<'a> {
    /// The fields of each stream. A stream may have no rows.
    pub streams: &'a MapArray,
    /// Each row's index in `streams`.
    pub of_rows: &'a [u32],
}

impl SharedColumn<'_> {
    /// True if a row's own fields and its stream's are merged by key. Otherwise the stream's fields come last.
    pub fn is_sorted(&self) -> bool {
        matches!(self.streams.data_type(), DataType::Map(_, true))
    }
}

impl<'a> FieldsColumn<'a> {
    /// Views a column; `None` if the column is neither a map nor compact.
    pub fn of(column: &'a dyn Array) -> Option<FieldsColumn<'a>> {
        let Some(parts) = column.as_struct_opt() else {
            return Some(FieldsColumn { own: column.as_map_opt()?, shared: None });
        };
        let [own, stream] = parts.columns() else { return None };
        let stream = stream.as_dictionary_opt::<UInt32Type>()?;
        let shared = SharedColumn { streams: stream.values().as_map_opt()?, of_rows: stream.keys().values() };
        Some(FieldsColumn { own: own.as_map_opt()?, shared: Some(shared) })
    }
}

/// Finds the one column of a batch that has streams, and returns the column's index, the rows' own fields and the
/// streams. `None` if the batch has no such column.
fn compact_column(batch: &RecordBatch) -> Option<(usize, &MapArray, SharedColumn<'_>)> {
    batch.columns().iter().enumerate().find_map(|(at, column)| {
        let FieldsColumn { own, shared } = FieldsColumn::of(column)?;
        Some((at, own, shared?))
    })
}

/// Converts a compact batch to the table's types, by copying what rows share into each row. Any other batch is returned
/// as it is, at no cost. The batch may have any subset of the table's columns.
///
/// # Errors
/// If the fields take more than 2 GiB.
pub fn expand(batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let batch = texts::expand(batch)?.unwrap_or_else(|| batch.clone());
    let Some((at, own, shared)) = compact_column(&batch) else { return Ok(batch) };
    let is_sorted = shared.is_sorted();
    let own = Entries::new(own);
    let streams = Entries::new(shared.streams);
    let mut keys = Packed::default();
    let mut values = Packed::default();
    let mut ends = Vec::with_capacity(shared.of_rows.len());
    for (row, stream) in shared.of_rows.iter().enumerate() {
        let mut copy = |entries: &Entries<'_>, range: Range<usize>| {
            keys.extend(entries.keys, range.clone());
            values.extend(entries.values, range);
        };
        let mut own_left = own.range(row);
        let mut shared_left = streams.range(*stream as usize);
        while is_sorted && !own_left.is_empty() && !shared_left.is_empty() {
            let is_own_first = own.keys.value(own_left.start) < streams.keys.value(shared_left.start);
            let (entries, left) = if is_own_first { (&own, &mut own_left) } else { (&streams, &mut shared_left) };
            copy(entries, left.start..left.start + 1);
            left.start += 1;
        }
        copy(&own, own_left);
        copy(&streams, shared_left);
        ends.push(keys.len() as i32);
    }
    let mut columns = batch.columns().to_vec();
    columns[at] = map(&mut ends, &mut keys, &mut values)?;
    batch_with_types(batch.schema(), columns)
}

/// About how much memory [`expand`] adds to a batch.
pub fn shared_bytes(batch: &RecordBatch) -> usize {
    batch.columns().iter().map(|column| shared_column_bytes(column)).sum()
}

/// Splits a batch into consecutive pieces, to each of which [`expand`] adds little. Most batches stay whole.
///
/// # Errors
/// Only if Arrow refuses the columns, which would be a bug.
pub fn pieces(batch: &RecordBatch) -> Result<Vec<RecordBatch>, ArrowError> {
    let rows = batch.num_rows();
    if rows < 2 || shared_bytes(batch) <= COPIES_BYTES_MAX {
        return Ok(vec![batch.clone()]);
    }
    // Unlike a slice, a copy of some rows has only their own values in its buffers.
    let half = |rows: Range<usize>| {
        pieces(&take_record_batch(batch, &UInt32Array::from_iter_values(rows.map(|row| row as u32)))?)
    };
    Ok([half(0..rows / 2)?, half(rows / 2..rows)?].concat())
}

/// The size of the copies that expanding one column would make; 0 if the column is not compact.
fn shared_column_bytes(column: &dyn Array) -> usize {
    let Some(shared) = FieldsColumn::of(column).and_then(|fields| fields.shared) else {
        let of_texts = TextColumn::new(column).map(|texts| texts.shared_bytes());
        return of_texts.or_else(|| lists::shared_bytes(column)).unwrap_or(0);
    };
    let streams = Entries::new(shared.streams);
    let bytes = Vec::from_iter((0..shared.streams.len()).map(|stream| streams.bytes(stream)));
    shared.of_rows.iter().map(|stream| bytes[*stream as usize]).sum()
}

/// Builds a batch with `schema`, except for the types of those `columns` that have become compact or were expanded.
pub(crate) fn batch_with_types(mut schema: SchemaRef, columns: Vec<ArrayRef>) -> Result<RecordBatch, ArrowError> {
    let is_compact = |data_type: &DataType| matches!(data_type, DataType::Struct(_) | DataType::Dictionary(..));
    for (at, column) in columns.iter().enumerate() {
        if is_compact(column.data_type()) != is_compact(schema.field(at).data_type()) {
            let mut fields = schema.fields().to_vec();
            fields[at] = Arc::new(schema.field(at).clone().with_data_type(column.data_type().clone()));
            schema = Arc::new(Schema::new_with_metadata(fields, schema.metadata().clone()));
        }
    }
    RecordBatch::try_new(schema, columns)
}

/// The keys and values of a map of strings.
struct Entries<'a> {
    offsets: &'a [i32],
    keys: &'a StringArray,
    values: &'a StringArray,
}

impl<'a> Entries<'a> {
    fn new(map: &'a MapArray) -> Entries<'a> {
        Entries { offsets: map.value_offsets(), keys: map.keys().as_string(), values: map.values().as_string() }
    }

    fn range(&self, row: usize) -> Range<usize> {
        self.offsets[row] as usize..self.offsets[row + 1] as usize
    }

    /// The memory of a row's entries: their text, and an offset for each key and each value.
    fn bytes(&self, row: usize) -> usize {
        let range = self.range(row);
        let text = |texts: &StringArray| texts.value_offsets()[range.end] - texts.value_offsets()[range.start];
        text(self.keys) as usize + text(self.values) as usize + 2 * size_of::<i32>() * range.len()
    }
}
