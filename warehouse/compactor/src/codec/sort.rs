//! A stable sort in bounded memory: chunks of rows are sorted and kept compressed, then merged a block at a time
//! with the inputs that are sorted already.
use crate::error::Result;
use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::{SortOptions, concat_batches, interleave_record_batch, take_record_batch};
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use arrow::row::{Row, RowConverter, Rows, SortField};
use metlog_model::table::Table;
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

/// The decoded size of a block. Merging holds one block of each run.
const BLOCK_BYTES: usize = 512 << 10;
/// A sorter is full at this many runs, or this many compressed bytes.
const RUNS_MAX: usize = 96;
const RUN_BYTES_MAX: usize = 64 << 20;

/// Sorted rows.
pub(super) type Run = Box<dyn Iterator<Item = Result<RecordBatch>>>;

/// An order of a table's rows: ascending, nulls last.
pub(super) struct Order {
    columns: Vec<usize>,
    converter: RowConverter,
}

impl Order {
    pub(super) fn new(table: Table, names: &[&str]) -> Result<Order> {
        let schema = table.schema();
        let columns = names.iter().map(|name| schema.index_of(name)).collect::<std::result::Result<Vec<_>, _>>()?;
        let options = SortOptions { descending: false, nulls_first: false };
        let fields =
            columns.iter().map(|at| SortField::new_with_options(schema.field(*at).data_type().clone(), options));
        Ok(Order { converter: RowConverter::new(fields.collect())?, columns })
    }

    fn keys(&self, batch: &RecordBatch) -> Result<Rows> {
        let columns: Vec<ArrayRef> = self.columns.iter().map(|at| batch.column(*at).clone()).collect();
        Ok(self.converter.convert_columns(&columns)?)
    }

    /// The next block of a run with its keys, which must continue from the key `last`.
    fn next_block(&self, run: &mut Run, last: Option<Row<'_>>) -> Result<Option<(RecordBatch, Rows)>> {
        let block = run.find(|block| !block.as_ref().is_ok_and(|block| block.num_rows() == 0));
        let Some(block) = block.transpose()? else { return Ok(None) };
        let keys = self.keys(&block)?;
        if !last.into_iter().chain(&keys).is_sorted() {
            return Err(ArrowError::InvalidArgumentError("its rows are not in the declared order".to_owned()).into());
        }
        Ok(Some((block, keys)))
    }

    /// Sorts rows in memory, and returns them in blocks.
    pub(super) fn sort(&self, batches: Vec<RecordBatch>) -> Result<Run> {
        let Some(first) = batches.first() else { return Ok(Box::new(std::iter::empty())) };
        let rows = concat_batches(&first.schema(), &batches)?;
        drop(batches);
        let keys = self.keys(&rows)?;
        let mut keyed: Vec<_> = keys.iter().zip(0u32..).collect();
        keyed.sort_by_key(|(key, _)| *key);
        let indices = UInt32Array::from_iter_values(keyed.into_iter().map(|(_, row)| row));
        let block_rows = (BLOCK_BYTES * rows.num_rows() / rows.get_array_memory_size().max(1)).max(1);
        Ok(Box::new((0..indices.len()).step_by(block_rows).map(move |start| {
            Ok(take_record_batch(&rows, &indices.slice(start, block_rows.min(indices.len() - start)))?)
        })))
    }
}

pub(super) struct Sorter {
    order: Order,
    chunk: Vec<RecordBatch>,
    chunk_bytes: usize,
    chunk_bytes_max: usize,
    runs: Vec<Run>,
    run_bytes: usize,
}

impl Sorter {
    pub(super) fn new(table: Table, order: &[&str], chunk_bytes_max: usize) -> Result<Sorter> {
        let order = Order::new(table, order)?;
        Ok(Sorter { order, chunk: Vec::new(), chunk_bytes: 0, chunk_bytes_max, runs: Vec::new(), run_bytes: 0 })
    }

    pub(super) fn push(&mut self, batch: RecordBatch) -> Result<()> {
        self.chunk_bytes += batch.get_array_memory_size();
        self.chunk.push(batch);
        if self.chunk_bytes >= self.chunk_bytes_max { self.end_chunk() } else { Ok(()) }
    }

    /// Takes rows that are in order already, to read them in [`Sorter::finish`]. That fails if they are not.
    pub(super) fn push_sorted(&mut self, run: Run) -> Result<()> {
        self.end_chunk()?;
        self.runs.push(run);
        Ok(())
    }

    fn end_chunk(&mut self) -> Result<()> {
        if !self.chunk.is_empty() {
            let blocks = self.order.sort(std::mem::take(&mut self.chunk))?;
            let blocks = blocks.map(|block| Ok(compress(&block?)?)).collect::<Result<Vec<_>>>()?;
            self.chunk_bytes = 0;
            self.run_bytes += blocks.iter().map(Vec::len).sum::<usize>();
            self.runs.push(Box::new(blocks.into_iter().map(|block| Ok(decompress(&block)?))));
        }
        Ok(())
    }

    pub(super) fn is_full(&self) -> bool {
        self.runs.len() >= RUNS_MAX || self.run_bytes >= RUN_BYTES_MAX
    }

    /// Passes all rows to `write`, in order.
    pub(super) fn finish(mut self, mut write: impl FnMut(RecordBatch) -> Result<()>) -> Result<()> {
        let mut last = self.order.sort(self.chunk)?;
        if self.runs.is_empty() {
            return last.try_for_each(|block| write(block?));
        }
        self.runs.push(last);
        let mut blocks = Vec::new();
        let mut runs = Vec::new();
        let mut cursors = BinaryHeap::new();
        for mut run in self.runs {
            if let Some((block, keys)) = self.order.next_block(&mut run, None)? {
                cursors.push(Cursor { keys, row: 0, run: runs.len() });
                blocks.push(block);
                runs.push(run);
            }
        }
        let mut picked = Vec::new();
        loop {
            let Some(mut cursor) = cursors.peek_mut() else { return Ok(()) };
            picked.push((cursor.run, cursor.row));
            cursor.row += 1;
            if cursor.row < cursor.keys.num_rows() {
                continue;
            }
            let Cursor { keys, run, .. } = PeekMut::pop(cursor);
            // Inputs seldom overlap if they are one listener's.
            write(match picked.iter().all(|(from, _)| *from == run) {
                true => blocks[run].slice(picked[0].1, picked.len()),
                false => interleave_record_batch(&blocks.iter().collect::<Vec<_>>(), &picked)?,
            })?;
            picked.clear();
            if let Some((block, keys)) = self.order.next_block(&mut runs[run], keys.iter().next_back())? {
                cursors.push(Cursor { keys, row: 0, run });
                blocks[run] = block;
            }
        }
    }
}

fn compress(block: &RecordBatch) -> std::result::Result<Vec<u8>, ArrowError> {
    let mut writer = StreamWriter::try_new(Vec::new(), &block.schema())?;
    writer.write(block)?;
    let mut compressed = zstd::bulk::compress(&writer.into_inner()?, 1)?;
    compressed.shrink_to_fit();
    Ok(compressed)
}

fn decompress(block: &[u8]) -> std::result::Result<RecordBatch, ArrowError> {
    let mut reader = StreamReader::try_new(zstd::Decoder::with_buffer(block)?, None)?;
    reader.next().unwrap_or_else(|| Err(ArrowError::IpcError("a block has no rows".to_owned())))
}

/// The next row of a run. The greatest cursor has the least row; of equal rows, that of the earliest run.
struct Cursor {
    keys: Rows,
    row: usize,
    run: usize,
}

impl Ord for Cursor {
    fn cmp(&self, other: &Cursor) -> Ordering {
        (other.keys.row(other.row), other.run).cmp(&(self.keys.row(self.row), self.run))
    }
}

impl PartialOrd for Cursor {
    fn partial_cmp(&self, other: &Cursor) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Cursor {
    fn eq(&self, other: &Cursor) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Cursor {}
