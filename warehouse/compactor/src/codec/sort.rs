//! A stable merge sort in bounded memory.
//!
//! 1. Incoming rows are collected into a *chunk*, which is sorted when it is full.
//! 2. The sorted chunk becomes a *run*: a sequence of small *blocks*, each kept compressed in memory.
//! 3. At the end, all runs are merged, with only one block of each run decompressed at a time.
//!
//! An input that is sorted already skips the first two steps, and is read as a run of its own.
//!
//! With chunks of three rows:
//!
//! ```text
//! input     5 1 4 2 6 3
//! runs      1 4 5 | 2 3 6
//! output    1 2 3 4 5 6
//! ```
use crate::error::Result;
use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::{SortOptions, concat_batches, interleave_record_batch, take_record_batch};
use arrow::datatypes::Schema;
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use arrow::row::{Row, RowConverter, Rows, SortField};
use metlog_store::size::batch_bytes;
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::rc::Rc;

/// The decoded size of a block. Merging holds one block of each run, and yields blocks of up to twice this size.
const BLOCK_BYTES: usize = 512 << 10;
/// Runs are merged into one early when their largest blocks add up to this many bytes, which bounds the memory of the
/// final merge.
const OPEN_BYTES_MAX: usize = 48 << 20;
/// A sorter counts as full once it has sorted this many chunks.
const CHUNKS_MAX: usize = 96;
/// A sorter also counts as full once its runs take this many compressed bytes.
const RUN_BYTES_MAX: usize = 64 << 20;

/// A sequence of blocks whose rows are sorted.
pub(super) type Run = Box<dyn Iterator<Item = Result<RecordBatch>>>;

/// An order of rows: ascending, nulls last.
pub(super) struct Order {
    columns: Vec<usize>,
    converter: RowConverter,
}

impl Order {
    pub(super) fn new(schema: &Schema, names: &[&str]) -> Result<Order> {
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

    /// Returns the next non-empty block of a run with its sort keys. Fails unless the keys are in order, starting from
    /// `last`.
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
        let average_rows = (BLOCK_BYTES * rows.num_rows() / batch_bytes(&rows).max(1)).max(1);
        let mut start = 0;
        Ok(Box::new(std::iter::from_fn(move || {
            let mut length = average_rows.min(indices.len() - start);
            while length > 0 {
                match take_record_batch(&rows, &indices.slice(start, length)) {
                    // These rows are longer than average, so try a shorter block.
                    Ok(block) if length > 1 && batch_bytes(&block) > 2 * BLOCK_BYTES => length /= 2,
                    block => {
                        start += length;
                        return Some(block.map_err(Into::into));
                    }
                }
            }
            None
        })))
    }
}

/// A run that waits to be merged.
struct Waiting {
    rows: Run,
    /// How many merges the run's rows have been through. `None` for an input that was sorted already.
    level: Option<usize>,
    /// The compressed size of the run.
    bytes: usize,
    /// The decoded size of the run's largest block.
    block_bytes: usize,
}

impl Waiting {
    fn compressed(rows: Run, level: usize) -> Result<Waiting> {
        let mut blocks = Vec::new();
        let mut block_bytes = 0;
        for block in rows {
            let block = compress(&block?)?;
            block_bytes = block_bytes.max(block.decompressed_bytes);
            blocks.push(block.content);
        }
        let bytes = blocks.iter().map(Vec::len).sum();
        let rows = Box::new(blocks.into_iter().map(|block| Ok(decompress(&block)?)));
        Ok(Waiting { rows, level: Some(level), bytes, block_bytes })
    }
}

/// Takes batches in any order, and returns their rows sorted.
pub(super) struct Sorter {
    order: Rc<Order>,
    chunk: Vec<RecordBatch>,
    chunk_bytes: usize,
    chunk_bytes_max: usize,
    chunks: usize,
    runs: Vec<Waiting>,
    /// Normally [`OPEN_BYTES_MAX`].
    pub(super) open_bytes_max: usize,
}

impl Sorter {
    pub(super) fn new(schema: &Schema, order: &[&str], chunk_bytes_max: usize) -> Result<Sorter> {
        Ok(Sorter {
            order: Rc::new(Order::new(schema, order)?),
            chunk: Vec::new(),
            chunk_bytes: 0,
            chunk_bytes_max,
            chunks: 0,
            runs: Vec::new(),
            open_bytes_max: OPEN_BYTES_MAX,
        })
    }

    pub(super) fn push(&mut self, batch: RecordBatch) -> Result<()> {
        self.chunk_bytes += batch.get_array_memory_size();
        self.chunk.push(batch);
        if self.chunk_bytes >= self.chunk_bytes_max { self.end_chunk() } else { Ok(()) }
    }

    /// Adds rows that are in order already. The rows are read only in [`Sorter::finish`], whose result gives an error
    /// if they are out of order.
    pub(super) fn push_sorted(&mut self, rows: Run) -> Result<()> {
        self.end_chunk()?;
        self.runs.push(Waiting { rows, level: None, bytes: 0, block_bytes: 0 });
        Ok(())
    }

    fn end_chunk(&mut self) -> Result<()> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        self.runs.push(Waiting::compressed(self.order.sort(std::mem::take(&mut self.chunk))?, 0)?);
        self.chunk_bytes = 0;
        self.chunks += 1;
        // If the newest runs of one level would take too much memory in the final merge, merge them now into one run of
        // the next level, and repeat the check there. Only neighbouring runs are merged, which keeps the sort stable.
        for level in 0.. {
            let first = self.runs.iter().rposition(|run| run.level != Some(level)).map_or(0, |other| other + 1);
            let last = &self.runs[first..];
            if last.len() < 2 || last.iter().map(|run| run.block_bytes).sum::<usize>() < self.open_bytes_max {
                break;
            }
            let merged = Merge::start(&self.order, self.runs.drain(first..).map(|run| run.rows))?;
            self.runs.push(Waiting::compressed(merged, level + 1)?);
        }
        Ok(())
    }

    /// Returns the memory that the compressed runs take.
    pub(super) fn run_bytes(&self) -> usize {
        self.runs.iter().map(|run| run.bytes).sum()
    }

    /// Returns the memory that merging the runs will take, in addition to the compressed runs.
    pub(super) fn open_bytes(&self) -> usize {
        self.runs.iter().map(|run| run.block_bytes).sum()
    }

    pub(super) fn is_full(&self) -> bool {
        self.chunks >= CHUNKS_MAX || self.run_bytes() >= RUN_BYTES_MAX || self.open_bytes() >= 2 * self.open_bytes_max
    }

    /// Returns all rows, in order.
    pub(super) fn finish(self) -> Result<Run> {
        let last = self.order.sort(self.chunk)?;
        if self.runs.is_empty() {
            return Ok(last);
        }
        Merge::start(&self.order, self.runs.into_iter().map(|run| run.rows).chain([last]))
    }
}

/// Merges several runs into one, with a heap of cursors.
struct Merge {
    order: Rc<Order>,
    /// The current block of each run.
    blocks: Vec<RecordBatch>,
    /// The remaining blocks of each run.
    runs: Vec<Run>,
    cursors: BinaryHeap<Cursor>,
}

impl Merge {
    fn start(order: &Rc<Order>, runs: impl Iterator<Item = Run>) -> Result<Run> {
        let mut merge =
            Merge { order: Rc::clone(order), blocks: Vec::new(), runs: Vec::new(), cursors: BinaryHeap::new() };
        for mut run in runs {
            if let Some((block, keys)) = order.next_block(&mut run, None)? {
                merge.cursors.push(Cursor::new(&block, keys, merge.runs.len()));
                merge.blocks.push(block);
                merge.runs.push(run);
            }
        }
        Ok(Box::new(std::iter::from_fn(move || merge.next_block().transpose())))
    }

    fn next_block(&mut self) -> Result<Option<RecordBatch>> {
        let mut picked = Vec::new();
        let mut bytes = 0;
        let ended = loop {
            let Some(mut cursor) = self.cursors.peek_mut() else { return Ok(None) };
            picked.push((cursor.run, cursor.row));
            bytes += cursor.row_bytes;
            cursor.row += 1;
            if cursor.row == cursor.keys.num_rows() {
                break Some(PeekMut::pop(cursor));
            }
            if bytes >= 2 * BLOCK_BYTES {
                break None;
            }
        };
        let (first_run, first_row) = picked[0];
        // Inputs from one writer seldom overlap in the sort order, so the picked rows often come from a single run, and
        // need no copying.
        let rows = match picked.iter().all(|(run, _)| *run == first_run) {
            true => self.blocks[first_run].slice(first_row, picked.len()),
            false => interleave_record_batch(&self.blocks.iter().collect::<Vec<_>>(), &picked)?,
        };
        if let Some(Cursor { keys, run, .. }) = ended
            && let Some((block, keys)) = self.order.next_block(&mut self.runs[run], keys.iter().next_back())?
        {
            self.cursors.push(Cursor::new(&block, keys, run));
            self.blocks[run] = block;
        }
        Ok(Some(rows))
    }
}

struct CompressedBlock {
    content: Vec<u8>,
    /// The size of the block after decompression.
    decompressed_bytes: usize,
}

fn compress(block: &RecordBatch) -> std::result::Result<CompressedBlock, ArrowError> {
    let mut writer = StreamWriter::try_new(Vec::new(), &block.schema())?;
    writer.write(block)?;
    let content = writer.into_inner()?;
    let mut compressed = zstd::bulk::compress(&content, 1)?;
    compressed.shrink_to_fit();
    Ok(CompressedBlock { content: compressed, decompressed_bytes: content.len() })
}

fn decompress(block: &[u8]) -> std::result::Result<RecordBatch, ArrowError> {
    let mut reader = StreamReader::try_new(zstd::Decoder::with_buffer(block)?, None)?;
    reader.next().unwrap_or_else(|| Err(ArrowError::IpcError("a block has no rows".to_owned())))
}

/// Points to the next row of a run. Cursors compare in reverse, so that the max-heap yields the least row first. Among
/// equal rows, the earliest run wins, which keeps the sort stable.
struct Cursor {
    keys: Rows,
    row: usize,
    run: usize,
    /// The average size of a row in the current block.
    row_bytes: usize,
}

impl Cursor {
    fn new(block: &RecordBatch, keys: Rows, run: usize) -> Cursor {
        Cursor { keys, row: 0, run, row_bytes: batch_bytes(block) / block.num_rows() }
    }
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
