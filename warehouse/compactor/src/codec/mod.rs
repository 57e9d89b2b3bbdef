//! Everything that looks inside objects. The protocol sees only [`Codec`], so its simulation can use a cheaper one.
mod daily;
mod decode;
mod encode;
mod first_rows;
mod index;
mod rollup;
mod series;
mod side;
mod sort;
#[cfg(test)]
mod tests;

pub(crate) use daily::combine_sides;
pub(crate) use index::prune_index;

use crate::error::{Error, Result};
use crate::layout::Side;
use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::error::ArrowError;
use bytes::Bytes;
use decode::{claims_order, decode};
use encode::Encoder;
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_store::checksum;
use parquet::errors::ParquetError;
use side::Sides;
use sort::Sorter;

/// Each input that is read lazily holds a page of every column, a few MiB in all.
const LAZY_INPUTS_MAX: usize = 12;

/// Selects rows to erase.
pub trait RowFilter {
    /// For each row, true if it is to be erased; null counts as false. The rows have the columns of [`Table::schema`].
    ///
    /// # Errors
    /// If the condition cannot be evaluated, which stops the erasure.
    fn matches(&self, rows: &RecordBatch) -> std::result::Result<BooleanArray, ArrowError>;
}

/// Reads and writes a table's objects. An object that cannot be decoded gives [`Error::Parquet`].
pub(crate) trait Codec: Send + Sync {
    fn merger(&self, table: Table, reading: Reading) -> Result<Box<dyn Merger>>;
    /// The number of matching rows.
    fn count(&self, table: Table, object: Bytes, filter: &dyn RowFilter) -> Result<u64>;
    /// An object without its matching rows, and the number of rows left.
    fn erase(&self, path: &ObjectPath, object: Bytes, filter: &dyn RowFilter) -> Result<(Bytes, u64)>;
    /// These side objects of a merged object.
    fn sides(&self, table: Table, object: Bytes, sides: &[Side]) -> Result<Vec<(Side, Bytes)>>;
    /// An object without rows.
    fn empty(&self, table: Table) -> Result<Bytes>;
}

/// When a merger decodes its inputs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reading {
    /// As each is added.
    Eager,
    /// Those that claim to be in order only as the copy is written, which saves sorting them. If one is damaged or out of
    /// order, [`Merger::finish`] fails.
    Lazy,
}

/// Builds one merged object.
pub(crate) trait Merger {
    /// Adds all rows of an object. After an error, [`Merger::is_spoiled`] tells whether some were added.
    fn add(&mut self, object: Bytes) -> Result<()>;
    fn is_spoiled(&self) -> bool;
    /// True if no more objects should be added.
    fn is_full(&self) -> bool;
    fn finish(self: Box<Self>) -> Result<Output>;
}

#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) object: Bytes,
    pub(crate) sides: Vec<(Side, Bytes)>,
}

/// The real format.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Parquet {
    pub(crate) compression_level: i32,
    /// Decoded bytes that are sorted at a time.
    pub(crate) chunk_bytes: usize,
    /// Smaller objects take less memory decoded than their readers would.
    pub(crate) lazy_bytes_min: usize,
}

impl Parquet {
    pub(crate) fn new(compression_level: i32) -> Parquet {
        Parquet { compression_level, chunk_bytes: 16 << 20, lazy_bytes_min: 256 << 10 }
    }
}

impl Codec for Parquet {
    fn merger(&self, table: Table, reading: Reading) -> Result<Box<dyn Merger>> {
        let lazy_inputs = if reading == Reading::Lazy { LAZY_INPUTS_MAX } else { 0 };
        let sorter = Sorter::new(table, encode::merged_order(table), self.chunk_bytes)?;
        Ok(Box::new(ParquetMerger { codec: *self, table, sorter, lazy_inputs, rows: 0, is_spoiled: false }))
    }

    fn count(&self, table: Table, object: Bytes, filter: &dyn RowFilter) -> Result<u64> {
        let count =
            |rows: Result<RecordBatch>| Ok(filter.matches(&rows?).map_err(Error::Predicate)?.true_count() as u64);
        decode(table, object)?.1.map(count).sum()
    }

    fn erase(&self, path: &ObjectPath, object: Bytes, filter: &dyn RowFilter) -> Result<(Bytes, u64)> {
        let (rows, batches) = decode(path.table, object.clone())?;
        let mut encoder = Encoder::rewriting(path, rows, self.compression_level)?;
        let mut left = 0;
        for batch in batches {
            let batch = batch?;
            let matches = filter.matches(&batch).map_err(Error::Predicate)?;
            let keep: BooleanArray = matches.iter().map(|matches| Some(matches != Some(true))).collect();
            left += keep.true_count() as u64;
            encoder.write(filter_record_batch(&batch, &keep)?)?;
        }
        let stored = checksum::key_values(&object)?;
        let own = stored.iter().filter(|(key, _)| key.starts_with("metlog."));
        let own: Vec<_> = own.map(|(key, value)| (key.as_str(), value.as_str())).collect();
        Ok((checksum::add_to_parquet(encoder.finish(left)?.object, &own)?, left))
    }

    fn sides(&self, table: Table, object: Bytes, sides: &[Side]) -> Result<Vec<(Side, Bytes)>> {
        let (rows, mut batches) = decode(table, object)?;
        let properties = encode::merged_properties(table, rows, self.compression_level)?.build();
        let mut writers = Sides::new(table, sides, &properties, self.compression_level)?;
        batches.try_for_each(|batch| writers.add(&batch?))?;
        writers.finish()
    }

    fn empty(&self, table: Table) -> Result<Bytes> {
        Ok(Encoder::original(table, Partition::Unknown, self.compression_level)?.finish(0)?.object)
    }
}

struct ParquetMerger {
    codec: Parquet,
    table: Table,
    sorter: Sorter,
    /// How many more inputs may be read lazily.
    lazy_inputs: usize,
    /// According to the inputs' footers.
    rows: u64,
    is_spoiled: bool,
}

impl Merger for ParquetMerger {
    fn add(&mut self, object: Bytes) -> Result<()> {
        let is_large = object.len() >= self.codec.lazy_bytes_min;
        let is_lazy = self.lazy_inputs > 0 && is_large && claims_order(&object, encode::merged_order(self.table));
        let (rows, batches) = decode(self.table, object)?;
        if is_lazy {
            self.rows += rows;
            self.lazy_inputs -= 1;
            return self.sorter.push_sorted(Box::new(batches));
        }
        let mut decoded = 0;
        for batch in batches {
            let batch = batch?;
            self.is_spoiled = true;
            decoded += batch.num_rows() as u64;
            self.sorter.push(batch)?;
        }
        if decoded != rows {
            return Err(ParquetError::General(format!("it has {decoded} rows, but its footer counts {rows}")).into());
        }
        self.rows += rows;
        self.is_spoiled = false;
        Ok(())
    }

    fn is_spoiled(&self) -> bool {
        self.is_spoiled
    }

    fn is_full(&self) -> bool {
        self.sorter.is_full()
    }

    fn finish(self: Box<Self>) -> Result<Output> {
        let sides: Vec<Side> = Side::of(self.table).collect();
        let mut encoder = Encoder::merged(self.table, self.rows, &sides, self.codec.compression_level)?;
        self.sorter.finish(|batch| encoder.write(batch))?;
        encoder.finish(self.rows)
    }
}
