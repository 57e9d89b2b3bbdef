//! Everything that reads or writes the rows inside objects.
//!
//! The rest of the compactor works on rows through the trait [`Codec`]. [`Parquet`] is the real implementation, and the
//! tests in `simulation` substitute a much cheaper one. How objects are merged depends on the table:
//!
//! | table | module | method |
//! |---|---|---|
//! | messages, spans | `join` | copies large row groups unchanged, and combines small ones |
//! | samples | `series_runs` | sorts runs of samples by series |
//! | metrics | `series_keys` | sorts rows by series |
//! | others | `sort` | sorts all rows in bounded memory |
mod daily;
mod decode;
mod encode;
mod first_rows;
mod index;
mod join;
mod mend;
mod rollup;
mod series;
mod series_keys;
mod series_runs;
mod side;
mod size;
mod sort;
mod split;
mod tally;
#[cfg(test)]
mod tests;

pub(crate) use daily::combine_sides;
pub(crate) use index::{ShardBuilder, build_index, index_batches, index_entries, prune_index, read_index};
pub(crate) use join::{is_joined, lacks_index};
pub(crate) use mend::Remains;
pub(crate) use split::{Piece, Pieces, times};
pub(crate) use tally::{Counter, EncodedTally, tallied_rows};

use crate::catalog::Cover;
use crate::error::{Error, Result};
use crate::layout::Side;
use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::error::ArrowError;
use bytes::Bytes;
use decode::{Decoder, claims_order, decode, footer};
use encode::Encoder;
use metlog_catalog::search::embedded;
use metlog_catalog::series::directory;
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_store::checksum::{self, Integrity};
use parquet::errors::ParquetError;
use series_runs::Packing;
use side::Sides;
use sort::Sorter;

/// The most inputs of one merge that are read [lazily](Reading::Lazy). Each such input keeps in memory a page of every
/// column, a few MiB in all.
const LAZY_INPUTS_MAX: usize = 12;
/// An input is read lazily only if its batches have at least this many rows. A batch has fewer only if its rows are
/// long, and the input's open pages would then take too much memory.
const LAZY_BATCH_ROWS_MIN: usize = 16;

/// Selects rows to erase.
pub trait RowFilter {
    /// Returns true for each row that is to be erased; null counts as false. The rows have the columns of
    /// [`Table::schema`].
    ///
    /// # Errors
    /// If the condition cannot be evaluated, which stops the erasure.
    fn matches(&self, rows: &RecordBatch) -> std::result::Result<BooleanArray, ArrowError>;
}

/// Reads and writes a table's objects. An object that cannot be decoded gives [`Error::Parquet`].
pub(crate) trait Codec: Send + Sync {
    fn merger(&self, table: Table, reading: Reading) -> Result<Box<dyn Merger>>;
    /// Counts the rows of an object that match `filter`.
    fn count(&self, table: Table, object: Bytes, filter: &dyn RowFilter) -> Result<u64>;
    /// Rewrites an object without the rows that match `filter`.
    fn erase(&self, path: &ObjectPath, object: Bytes, filter: &dyn RowFilter) -> Result<Rewritten>;
    /// Splits the rows of `objects` into pieces: one for each hour of the sorted `days` that has rows, and one for all
    /// other rows.
    fn split(&self, table: Table, objects: Vec<Bytes>, days: Vec<i64>) -> Result<Pieces>;
    /// Builds the given side objects from a merged object.
    fn sides(&self, table: Table, object: Bytes, sides: &[Side]) -> Result<Vec<(Side, Bytes)>>;
    /// Returns an empty counter for an hour's tally.
    fn counter(&self) -> Box<dyn Counter>;
    /// Combines the tallies of several hours into one.
    fn combine_tallies(&self, parts: &[EncodedTally]) -> Result<EncodedTally>;
    /// Encodes an object that has the table's columns, but no rows.
    fn empty(&self, table: Table) -> Result<Bytes>;
    /// Compares an object with its checksums. A damaged object gives [`Error::Parquet`].
    fn check(&self, object: &[u8]) -> Result<Integrity>;
    /// Adds `cover` to a merged object's footer, so that the object itself says which objects it replaces.
    fn with_cover(&self, object: Bytes, cover: &Cover) -> Result<Bytes>;
    /// Returns the memory that all rows of an object would take when decoded, or 0 if the object cannot be decoded.
    fn unpacked_bytes(&self, object: &Bytes) -> u64;
}

/// An object that was written again without some of its rows.
pub(crate) struct Rewritten {
    pub(crate) object: Bytes,
    /// The number of rows that are left.
    pub(crate) rows: u64,
}

/// When a merger decodes its inputs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reading {
    /// Each input is decoded as it is added.
    Eager,
    /// Inputs that are sorted already are decoded only as the merged object is written, which saves memory. If an input
    /// cannot be decoded or is out of order, [`Merger::finish`] fails.
    Lazy,
}

/// Builds one merged object.
pub(crate) trait Merger {
    /// Adds all rows of an object. After an error, [`Merger::is_spoiled`] tells whether some rows were added.
    fn add(&mut self, object: Bytes) -> Result<()>;
    /// True if a failed [`Merger::add`] has added only some rows of its object, so that the result must not be used.
    fn is_spoiled(&self) -> bool;
    /// True if no more objects should be added.
    fn is_full(&self) -> bool;
    /// Returns the memory that the added rows take until they are written.
    fn held_bytes(&self) -> u64;
    /// Writes the merged object, but gives up with a forecast of the size once the object exceeds `bytes_max`.
    ///
    /// A merged object can be many times the size of its inputs. Sorting interleaves the rows of different hosts, so
    /// neighbouring rows share fewer labels, and compress worse.
    fn finish_within(self: Box<Self>, bytes_max: u64) -> Result<Fit>;

    fn finish(self: Box<Self>) -> Result<Output> {
        match self.finish_within(u64::MAX)? {
            Fit::Within(output) => Ok(output),
            Fit::Beyond(bytes) => Err(ParquetError::General(format!("it would have {bytes} bytes")).into()),
        }
    }
}

/// The result of [`Merger::finish_within`]: the merged object, or a forecast of its size in bytes if it is too large.
#[derive(Debug)]
pub(crate) enum Fit {
    Within(Output),
    Beyond(u64),
}

#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) object: Bytes,
    pub(crate) sides: Vec<(Side, Bytes)>,
}

/// The codec for Parquet, which is used everywhere but in the simulation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Parquet {
    pub(crate) compression_level: i32,
    /// The decoded bytes that are sorted in memory at a time.
    pub(crate) chunk_bytes: usize,
    /// Only inputs of at least this size are read lazily. A smaller input takes less memory decoded than its open
    /// reader would.
    pub(crate) lazy_bytes_min: usize,
    /// A row group with this many rows and a search index is copied unchanged.
    pub(crate) copied_rows_min: u64,
}

impl Parquet {
    pub(crate) fn new(compression_level: i32) -> Parquet {
        Parquet {
            compression_level,
            chunk_bytes: 16 << 20,
            lazy_bytes_min: 256 << 10,
            copied_rows_min: join::COPIED_ROWS_MIN,
        }
    }

    /// Writes some row groups of an object again, without the rows that `filter` matches. metlog's own entries in the
    /// footer are kept, apart from those that locate the old search index and the old directory of series.
    fn rewrite(
        &self,
        path: &ObjectPath,
        object: &Bytes,
        decoder: &Decoder,
        groups: impl IntoIterator<Item = usize>,
        filter: Option<&dyn RowFilter>,
    ) -> Result<Rewritten> {
        let mut encoder = Encoder::rewriting(path, decoder.rows(), self.compression_level)?;
        let mut left = 0;
        for group in groups {
            for batch in decoder.read(group..group + 1) {
                let mut batch = batch?;
                if let Some(filter) = filter {
                    let matches = filter.matches(&batch).map_err(Error::Predicate)?;
                    let keep: BooleanArray = matches.iter().map(|matches| Some(matches != Some(true))).collect();
                    batch = filter_record_batch(&batch, &keep)?;
                }
                left += batch.num_rows() as u64;
                encoder.write(batch)?;
            }
            encoder.end_group()?;
        }
        let stored = checksum::key_values(object)?;
        let is_kept = |key: &str| key.starts_with("metlog.") && ![embedded::KEY, directory::KEY].contains(&key);
        let own = stored.iter().filter(|(key, _)| is_kept(key));
        let own: Vec<_> = own.map(|(key, value)| (key.as_str(), value.as_str())).collect();
        Ok(Rewritten { object: checksum::add_to_parquet(encoder.finish(left)?.object, &own)?, rows: left })
    }
}

impl Codec for Parquet {
    fn merger(&self, table: Table, reading: Reading) -> Result<Box<dyn Merger>> {
        if is_joined(table) {
            return Ok(Box::new(join::Joiner::new(*self, table, reading)?));
        }
        let lazy_inputs = if reading == Reading::Lazy { LAZY_INPUTS_MAX } else { 0 };
        let (form, sorter) = match table.definition().series() {
            Some(_) => {
                let packing = Packing::new(table, self.chunk_bytes)?;
                let sorter = packing.sorter()?;
                (Form::Runs(packing), sorter)
            }
            None if table == Table::Metrics => (Form::Keyed, series_keys::sorter(self.chunk_bytes)?),
            None => (Form::Plain, Sorter::new(&table.schema(), table.definition().order, self.chunk_bytes)?),
        };
        let codec = *self;
        Ok(Box::new(ParquetMerger { codec, table, form, sorter, lazy_inputs, rows: 0, bytes: 0, is_spoiled: false }))
    }

    fn count(&self, table: Table, object: Bytes, filter: &dyn RowFilter) -> Result<u64> {
        let count =
            |rows: Result<RecordBatch>| Ok(filter.matches(&rows?).map_err(Error::Predicate)?.true_count() as u64);
        decode(table, object)?.1.map(count).sum()
    }

    fn erase(&self, path: &ObjectPath, object: Bytes, filter: &dyn RowFilter) -> Result<Rewritten> {
        let decoder = Decoder::open(path.table.schema(), object.clone())?;
        self.rewrite(path, &object, &decoder, decoder.groups(), Some(filter))
    }

    fn split(&self, table: Table, objects: Vec<Bytes>, days: Vec<i64>) -> Result<Pieces> {
        split::by_hour(*self, table, objects, days)
    }

    fn sides(&self, table: Table, object: Bytes, sides: &[Side]) -> Result<Vec<(Side, Bytes)>> {
        let decoder = Decoder::open(table.schema(), object)?;
        let properties = encode::merged_properties(table, decoder.rows(), self.compression_level)?.build();
        let mut writers = Sides::new(table, sides, &properties, self.compression_level)?;
        writers.add_from(&decoder, decoder.groups())?;
        writers.finish()
    }

    fn counter(&self) -> Box<dyn Counter> {
        Box::new(tally::GroupCounter::new(self.compression_level))
    }

    fn combine_tallies(&self, parts: &[EncodedTally]) -> Result<EncodedTally> {
        tally::combine_tallies(parts, self.compression_level)
    }

    fn empty(&self, table: Table) -> Result<Bytes> {
        Ok(Encoder::original(table, Partition::Unknown, self.compression_level)?.finish(0)?.object)
    }

    fn check(&self, object: &[u8]) -> Result<Integrity> {
        Ok(checksum::check_parquet(object).map_err(ParquetError::from)?)
    }

    fn with_cover(&self, object: Bytes, cover: &Cover) -> Result<Bytes> {
        let cover = serde_json::to_string(cover).unwrap_or_default();
        Ok(checksum::add_to_parquet(object, &[(crate::catalog::REPLACES_KEY, &cover)]).map_err(ParquetError::from)?)
    }

    fn unpacked_bytes(&self, object: &Bytes) -> u64 {
        footer(object).as_ref().map_or(0, size::of_object)
    }
}

/// The form in which rows are sorted.
#[derive(Clone)]
enum Form {
    Plain,
    /// Samples, where adjacent rows of one series are packed into one row (see `series_runs`).
    Runs(Packing),
    /// Metrics, where a key stands in for the columns of the series (see `series_keys`).
    Keyed,
}

/// The merger for all tables but messages and spans, which sorts the rows of all inputs together.
struct ParquetMerger {
    codec: Parquet,
    table: Table,
    form: Form,
    sorter: Sorter,
    /// How many more inputs may be read lazily.
    lazy_inputs: usize,
    /// The number of rows, according to the inputs' footers.
    rows: u64,
    /// The stored size of the inputs.
    bytes: usize,
    is_spoiled: bool,
}

impl ParquetMerger {
    fn reads_lazily(&self, bytes: usize, decoder: &Decoder) -> bool {
        self.lazy_inputs > 0
            && bytes >= self.codec.lazy_bytes_min
            // No footer can claim the order of keys.
            && !matches!(self.form, Form::Keyed)
            && claims_order(decoder.footer(), self.table.definition().order)
            && decoder.groups().all(|group| size::batch_rows(decoder.footer(), group) >= LAZY_BATCH_ROWS_MIN)
    }
}

impl Merger for ParquetMerger {
    fn add(&mut self, object: Bytes) -> Result<()> {
        let bytes = object.len();
        self.bytes += bytes;
        let decoder = Decoder::open(self.table.schema(), object)?;
        let rows = decoder.rows();
        let decoder = if matches!(self.form, Form::Runs(_)) { decoder.sharing_texts()? } else { decoder };
        let batches = decoder.read(decoder.groups());
        let form = self.form.clone();
        let pack = move |rows: RecordBatch| match &form {
            Form::Plain => Ok(rows),
            Form::Runs(packing) => packing.pack(&rows),
            Form::Keyed => series_keys::pack(&rows),
        };
        if self.reads_lazily(bytes, &decoder) {
            self.rows += rows;
            self.lazy_inputs -= 1;
            return self.sorter.push_sorted(Box::new(batches.map(move |rows| pack(rows?))));
        }
        let mut decoded = 0;
        for batch in batches {
            let batch = batch?;
            self.is_spoiled = true;
            decoded += batch.num_rows() as u64;
            self.sorter.push(pack(batch)?)?;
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

    fn held_bytes(&self) -> u64 {
        (self.sorter.run_bytes() + self.sorter.open_bytes()) as u64
    }

    fn finish_within(self: Box<Self>, bytes_max: u64) -> Result<Fit> {
        let sides: Vec<Side> = Side::of(self.table).collect();
        let new_encoder = if matches!(self.form, Form::Runs(_)) { Encoder::merged_series } else { Encoder::merged };
        let mut encoder = new_encoder(self.table, self.rows, &sides, self.codec.compression_level)?;
        encoder.reserve(self.bytes + self.bytes / 4);
        let sorted = self.sorter.finish()?;
        let sorted = match self.form {
            Form::Plain => sorted,
            Form::Runs(packing) => packing.unpack(sorted),
            Form::Keyed => series_keys::unpack(sorted),
        };
        for batch in sorted {
            encoder.write(batch?)?;
            if let Some(forecast) = encoder.excess(self.rows, bytes_max) {
                return Ok(Fit::Beyond(forecast));
            }
        }
        encoder.finish(self.rows).map(Fit::Within)
    }
}
