//! Streams: fields that many rows share, such as the labels of a pod, held once for all rows of a batch.
//!
//! A message's fields are its own, then its stream's, and no key is among both. In a *compact* batch, the column `fields`
//! is a struct of the two, so that code which expects the table's map fails instead of losing fields. A batch in which no
//! row has a stream has the table's schema.
//!
//! For spans that column is `resource_attributes`: a resource is a stream, and no row has attributes of its own there.
mod builder;
#[cfg(test)]
mod tests;

pub(crate) use builder::StreamColumn;
pub use builder::StreamId;

use crate::packed::{Packed, map};
use arrow::array::{Array, ArrayRef, AsArray, MapArray, RecordBatch, StringArray};
use arrow::datatypes::{Schema, SchemaRef, UInt32Type};
use arrow::error::ArrowError;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// A column of maps in either kind of batch.
#[derive(Debug, Clone, Copy)]
pub struct FieldsColumn<'a> {
    /// Each row's own fields.
    pub own: &'a MapArray,
    /// `None` unless the batch is compact.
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

impl<'a> FieldsColumn<'a> {
    /// `None` if the column is neither a map nor compact.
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

/// The index and the parts of a compact batch's one column with streams.
fn compact_column(batch: &RecordBatch) -> Option<(usize, &MapArray, SharedColumn<'_>)> {
    batch.columns().iter().enumerate().find_map(|(at, column)| {
        let FieldsColumn { own, shared } = FieldsColumn::of(column)?;
        Some((at, own, shared?))
    })
}

/// The batch with the table's types. It may have any of the columns, and is free unless it is compact.
///
/// # Errors
/// If the fields take more than 2 GiB.
pub fn expand(batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let Some((at, own, shared)) = compact_column(batch) else { return Ok(batch.clone()) };
    let own = Entries::of(own);
    let streams = Entries::of(shared.streams);
    let mut keys = Packed::default();
    let mut values = Packed::default();
    let mut ends = Vec::with_capacity(shared.of_rows.len());
    for (row, stream) in shared.of_rows.iter().enumerate() {
        for (entries, index) in [(&own, row), (&streams, *stream as usize)] {
            keys.extend(entries.keys, entries.range(index));
            values.extend(entries.values, entries.range(index));
        }
        ends.push(keys.len() as i32);
    }
    let mut columns = batch.columns().to_vec();
    columns[at] = map(&mut ends, &mut keys, &mut values)?;
    RecordBatch::try_new(with_type_of(batch.schema_ref(), at, &columns[at]), columns)
}

/// About how much memory [`expand`] adds to a batch.
pub fn shared_bytes(batch: &RecordBatch) -> usize {
    let Some((_, _, shared)) = compact_column(batch) else { return 0 };
    let streams = Entries::of(shared.streams);
    let bytes = Vec::from_iter((0..shared.streams.len()).map(|stream| streams.bytes(stream)));
    shared.of_rows.iter().map(|stream| bytes[*stream as usize]).sum()
}

/// A schema in which one column has the type of an array.
pub(crate) fn with_type_of(schema: &SchemaRef, at: usize, column: &ArrayRef) -> SchemaRef {
    let mut fields = schema.fields().to_vec();
    fields[at] = Arc::new(schema.field(at).clone().with_data_type(column.data_type().clone()));
    Arc::new(Schema::new_with_metadata(fields, schema.metadata().clone()))
}

/// The keys and values of a map of strings.
struct Entries<'a> {
    offsets: &'a [i32],
    keys: &'a StringArray,
    values: &'a StringArray,
}

impl<'a> Entries<'a> {
    fn of(map: &'a MapArray) -> Entries<'a> {
        Entries { offsets: map.value_offsets(), keys: map.keys().as_string(), values: map.values().as_string() }
    }

    fn range(&self, row: usize) -> Range<usize> {
        self.offsets[row] as usize..self.offsets[row + 1] as usize
    }

    fn pairs(&self, row: usize) -> Vec<(&'a str, &'a str)> {
        self.range(row).map(|at| (self.keys.value(at), self.values.value(at))).collect()
    }

    fn bytes(&self, row: usize) -> usize {
        let range = self.range(row);
        let text = |texts: &StringArray| texts.value_offsets()[range.end] - texts.value_offsets()[range.start];
        text(self.keys) as usize + text(self.values) as usize + 2 * size_of::<i32>() * range.len()
    }
}

/// The distinct streams of several batches, numbered in the order of their fields. Stream 0 has none, and is that of all
/// rows in a batch that is not compact.
#[derive(Debug)]
pub struct Streams<'a> {
    fields: Vec<Vec<(&'a str, &'a str)>>,
    /// For each batch, its rows' indexes of streams, and the number for each index.
    batches: Vec<(&'a [u32], Vec<u32>)>,
}

impl<'a> Streams<'a> {
    /// Reads the streams, but not the rows.
    pub fn of(batches: &'a [RecordBatch]) -> Streams<'a> {
        let mut found = BTreeMap::from([(Vec::new(), 0)]);
        let of_batch = |batch: &'a RecordBatch| {
            let Some((_, _, shared)) = compact_column(batch) else { return (&[][..], Vec::new()) };
            let streams = Entries::of(shared.streams);
            let number = |stream| {
                let next = found.len() as u32;
                *found.entry(streams.pairs(stream)).or_insert(next)
            };
            (shared.of_rows, Vec::from_iter((0..shared.streams.len()).map(number)))
        };
        let mut batches = Vec::from_iter(batches.iter().map(of_batch));
        let mut ranks = vec![0; found.len()];
        found.values().enumerate().for_each(|(rank, number)| ranks[*number as usize] = rank as u32);
        batches.iter_mut().flat_map(|(_, numbers)| numbers).for_each(|number| *number = ranks[*number as usize]);
        Streams { fields: found.into_keys().collect(), batches }
    }

    /// How many there are: at least one.
    pub fn count(&self) -> usize {
        self.fields.len()
    }

    /// The stream of a row.
    #[inline]
    pub fn of_row(&self, batch: usize, row: usize) -> u32 {
        let (of_rows, numbers) = &self.batches[batch];
        of_rows.get(row).map_or(0, |index| numbers[*index as usize])
    }

    /// A stream's keys and values.
    pub fn fields(&self, stream: u32) -> &[(&'a str, &'a str)] {
        &self.fields[stream as usize]
    }
}
