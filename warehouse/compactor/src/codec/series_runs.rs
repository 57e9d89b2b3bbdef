//! Sorts samples by runs, so that a series' texts are copied and compared once for each run, not once for each sample.
//!
//! A series' *texts* are its text columns, such as the name. A *run* is a sequence of adjacent rows with the same
//! texts. Each run is packed into one row, in which the other columns become lists:
//!
//! ```text
//! timestamp  name  value        timestamp  name  value
//! 10         up    1            [10, 25]   up    [1, 0]
//! 25         up    0       ->   [10]       load  [7]
//! 10         load  7
//! ```
//!
//! A [`Sorter`] sorts the packed rows by series. Unpacking then sorts each series' samples by time. Both sorts are
//! stable, so the result equals a stable sort of the rows.
//!
//! The type [`Run`] is something else: the sorter's name for a sorted sequence of batches, which are called blocks.
use super::sort::{Run, Sorter};
use crate::error::Result;
use arrow::array::{Array, ArrayRef, AsArray, DictionaryArray, ListArray, RecordBatch, UInt32Array};
use arrow::buffer::OffsetBuffer;
use arrow::compute::{TakeOptions, concat_batches, partition, take, take_record_batch};
use arrow::datatypes::{DataType, Field, FieldRef, Fields, Schema, SchemaRef, TimestampMicrosecondType, UInt32Type};
use arrow::error::ArrowError;
use metlog_model::streams::{expand, with_shared_texts};
use metlog_model::table::Table;
use metlog_store::size::batch_bytes;
use std::ops::Range;
use std::sync::Arc;

/// A series is *long* if its runs take more memory than `chunk_bytes` divided by this number. A long series is not
/// unpacked at once, but goes through a [`Sorter`] of its own, which bounds the memory.
const LONG_SERIES_FRACTION: usize = 8;

/// Packs and unpacks the rows of a table with series. Such a table is sorted by some text columns, and then by time.
#[derive(Clone)]
pub(super) struct Packing {
    table: Table,
    chunk_bytes: usize,
    /// The columns of packed rows.
    packed: SchemaRef,
    /// The table's columns, with dictionary arrays for the texts.
    compact: SchemaRef,
    /// The indexes of all text columns.
    texts: Vec<usize>,
    /// The indexes of the text columns that the table is sorted by.
    series: Vec<usize>,
    time: usize,
}

/// Returns the rows at which a run begins. Texts are compared only by their dictionary indexes, so in a batch without
/// dictionary arrays each row begins a run.
fn run_starts(rows: &RecordBatch) -> Vec<u32> {
    let shared = rows.columns().iter().filter_map(|column| column.as_dictionary_opt::<UInt32Type>());
    let columns = Vec::from_iter(shared.map(|column| column.keys().values()));
    let mut is_start = vec![columns.is_empty(); rows.num_rows()];
    for indexes in columns {
        for (is_start, pair) in is_start.iter_mut().skip(1).zip(indexes.windows(2)) {
            *is_start |= pair[0] != pair[1];
        }
    }
    (0..).zip(is_start).filter(|(row, is_start)| *row == 0 || *is_start).map(|(row, _)| row).collect()
}

fn item(field: &Field) -> FieldRef {
    Arc::new(Field::new_list_field(field.data_type().clone(), field.is_nullable()))
}

/// Returns the columns that a table's series are sorted by: the table's order without the time.
fn series_order(table: Table) -> &'static [&'static str] {
    table.definition().order.split_last().map_or(&[], |(_, series)| series)
}

impl Packing {
    pub(super) fn new(table: Table, chunk_bytes: usize) -> Result<Packing> {
        let schema = table.schema();
        let is_text = |field: &Field| *field.data_type() == DataType::Utf8;
        let packed_field = |field: &FieldRef| match is_text(field) {
            true => field.clone(),
            false => Arc::new(Field::new(field.name(), DataType::List(item(field)), false)),
        };
        let series = series_order(table).iter().map(|name| schema.index_of(name));
        Ok(Packing {
            table,
            chunk_bytes,
            packed: Arc::new(Schema::new(schema.fields().iter().map(packed_field).collect::<Fields>())),
            compact: with_shared_texts(&schema),
            texts: (0..schema.fields().len()).filter(|at| is_text(schema.field(*at))).collect(),
            series: series.collect::<std::result::Result<_, _>>()?,
            time: schema.index_of(table.definition().time)?,
        })
    }

    /// Creates a sorter for packed rows.
    pub(super) fn sorter(&self) -> Result<Sorter> {
        Sorter::new(&self.packed, series_order(self.table), self.chunk_bytes)
    }

    /// Packs each run into one row. The texts of `rows` must be dictionary arrays.
    pub(super) fn pack(&self, rows: &RecordBatch) -> Result<RecordBatch> {
        let starts = UInt32Array::from(run_starts(rows));
        let offsets = starts.values().iter().map(|start| *start as i32).chain([rows.num_rows() as i32]);
        let offsets = OffsetBuffer::new(offsets.collect());
        let mut columns: Vec<ArrayRef> = Vec::new();
        for (field, column) in self.compact.fields().iter().zip(rows.columns()) {
            columns.push(match column.as_dictionary_opt::<UInt32Type>() {
                // Check the bounds here. The Parquet decoder does not check the indexes into an empty dictionary, which
                // a damaged object may have.
                Some(shared) => {
                    let indexes = take(shared.keys(), &starts, None)?;
                    take(shared.values(), &indexes, Some(TakeOptions { check_bounds: true }))?
                }
                None => Arc::new(ListArray::try_new(item(field), offsets.clone(), column.clone(), None)?),
            });
        }
        Ok(RecordBatch::try_new(self.packed.clone(), columns)?)
    }

    /// Turns the output of [`Packing::sorter`] into rows in the table's order. The texts in the resulting batches may
    /// be dictionary arrays.
    pub(super) fn unpack(self, sorted: Run) -> Run {
        let mut unpacker = Unpacker { packing: self, sorted, open: None, long: None };
        let parts = std::iter::from_fn(move || unpacker.next_part().transpose());
        Box::new(parts.flat_map(|part| part.unwrap_or_else(|error| Box::new(std::iter::once(Err(error))))))
    }

    /// Unpacks sorted runs into rows, and sorts each series' samples by time.
    fn flatten(&self, runs: &RecordBatch) -> Result<RecordBatch> {
        let offsets = runs.column(self.time).as_list::<i32>().value_offsets();
        let rows = |runs: &Range<usize>| {
            (offsets[runs.start] - offsets[0]) as usize..(offsets[runs.end] - offsets[0]) as usize
        };
        let times = items(runs.column(self.time));
        let times = times.as_primitive::<TimestampMicrosecondType>().values();
        // `order` lists the samples as they are written: the series stay in place, and each is sorted by time.
        let mut order = Vec::from_iter(0..times.len() as u32);
        for series in equal_ranges(runs, &self.series)? {
            order[rows(&series)].sort_by_key(|row| times[*row as usize]);
        }
        // Adjacent runs with equal texts share one dictionary entry. `indexes` gives each sample's entry.
        let alike = equal_ranges(runs, &self.texts)?;
        let mut indexes = Vec::with_capacity(order.len());
        for (index, runs) in (0_u32..).zip(&alike) {
            indexes.resize(rows(runs).end, index);
        }
        let indexes = UInt32Array::from_iter_values(order.iter().map(|row| indexes[*row as usize]));
        let order = UInt32Array::from(order);
        let firsts = UInt32Array::from_iter_values(alike.iter().map(|runs| runs.start as u32));
        let mut columns: Vec<ArrayRef> = Vec::new();
        for (at, column) in runs.columns().iter().enumerate() {
            columns.push(if self.texts.contains(&at) {
                Arc::new(DictionaryArray::try_new(indexes.clone(), take(column, &firsts, None)?)?)
            } else {
                take(&items(column), &order, None)?
            });
        }
        Ok(RecordBatch::try_new(self.compact.clone(), columns)?)
    }
}

/// Returns the items of all lists in a column as one array.
fn items(column: &dyn Array) -> ArrayRef {
    let lists = column.as_list::<i32>();
    let start = lists.value_offsets()[0] as usize;
    lists.values().slice(start, lists.value_offsets()[lists.len()] as usize - start)
}

/// Returns the ranges of adjacent rows that are equal in `columns`.
fn equal_ranges(rows: &RecordBatch, columns: &[usize]) -> std::result::Result<Vec<Range<usize>>, ArrowError> {
    Ok(partition(rows.project(columns)?.columns())?.ranges())
}

/// Returns the first row of each run, with plain text columns instead of dictionary arrays.
pub(super) fn first_of_runs(rows: &RecordBatch) -> Result<RecordBatch> {
    let starts = run_starts(rows);
    if starts.len() == rows.num_rows() {
        return Ok(expand(rows)?);
    }
    Ok(expand(&take_record_batch(rows, &UInt32Array::from(starts))?)?)
}

/// Turns sorted blocks of packed runs back into rows. A series can span blocks, so its runs are held until the next
/// series begins.
struct Unpacker {
    packing: Packing,
    sorted: Run,
    /// The runs of the series that ended the last block. The next block may continue that series.
    open: Option<RecordBatch>,
    /// The rows of that series' earlier runs, if the series is too long to hold in `open`.
    long: Option<Sorter>,
}

impl Unpacker {
    /// Reads the next block of runs, and returns the rows of the series that end in the block.
    fn next_part(&mut self) -> Result<Option<Run>> {
        let Some(block) = self.sorted.next().transpose()? else {
            return self.open.take().map(|runs| self.close(&runs)).transpose();
        };
        let runs = concat_batches(&self.packing.packed, self.open.take().iter().chain([&block]))?;
        let last = equal_ranges(&runs, &self.packing.series)?.pop().unwrap_or_default();
        let part = if last.start > 0 { self.close(&runs.slice(0, last.start))? } else { Box::new(std::iter::empty()) };
        let mut open = runs.slice(last.start, last.len());
        if last.len() > 1 && batch_bytes(&open) > self.packing.chunk_bytes / LONG_SERIES_FRACTION {
            // Keep one run in `open`, so that the next block shows where the series ends.
            self.add_to_long(&open.slice(0, last.len() - 1))?;
            open = open.slice(last.len() - 1, 1);
        }
        self.open = Some(open);
        Ok(Some(part))
    }

    /// Returns the sorted rows of `runs`, whose series must have no later runs.
    fn close(&mut self, runs: &RecordBatch) -> Result<Run> {
        if self.long.is_some() {
            self.add_to_long(runs)?;
        }
        match self.long.take() {
            Some(sorter) => sorter.finish(),
            None => Ok(Box::new(std::iter::once(self.packing.flatten(runs)))),
        }
    }

    fn add_to_long(&mut self, runs: &RecordBatch) -> Result<()> {
        let Packing { table, chunk_bytes, .. } = self.packing;
        let mut sorter = match self.long.take() {
            Some(sorter) => sorter,
            None => Sorter::new(&table.schema(), table.definition().order, chunk_bytes)?,
        };
        // Expand one run at a time. Expanding copies the texts into every row. One run then stays small, because it
        // comes from a single decoded batch, but many runs together might not.
        for run in 0..runs.num_rows() {
            sorter.push(expand(&self.packing.flatten(&runs.slice(run, 1))?)?)?;
        }
        self.long = Some(sorter);
        Ok(())
    }
}
