//! Writes one object: the rows of several batches in a given order, a row group and a column at a time.
use super::encode::{self, Compressor, Leaf};
use super::order::Run;
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::compute::interleave;
use arrow::datatypes::{Field, Int32Type, Int64Type, SchemaRef};
use arrow::error::ArrowError;
use bytes::Bytes;
use metlog_store::checksum::add_to_parquet;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::{ArrowColumnWriter, compute_leaves};
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::schema::types::{ColumnDescPtr, SchemaDescriptor};

/// How many out-of-order rows are gathered at a time.
const GATHERED_ROWS: usize = 4 * 1024;
/// Runs of this many rows on average are written as slices, without copying.
const SLICED_ROWS: usize = 256;

/// A Parquet file with the rows of `runs`.
///
/// # Errors
/// If `layout` has a codec that objects do not use, or Parquet refuses a column. Both would be bugs.
pub fn object(
    schema: &SchemaRef,
    batches: &[RecordBatch],
    runs: &[Run],
    layout: WriterProperties,
) -> Result<Bytes, ParquetError> {
    let mut compressor = Compressor::new(layout.compression(&"".into()))?;
    let (mut file, factory) =
        ArrowWriter::try_new(Vec::new(), schema.clone(), Some(layout))?.into_serialized_writer()?;
    let layout = file.properties().clone();
    let parquet_schema = file.schema_descr().clone();
    let (sources, runs) = used(batches.len(), runs);
    let batches: Vec<_> = sources.into_iter().map(|at| &batches[at]).collect();
    let column = |(at, field)| Column::new(at, field, &batches, &parquet_schema, &layout);
    let columns: Vec<_> = schema.fields().iter().map(AsRef::as_ref).enumerate().map(column).collect();
    for (nth, runs) in split(&runs, layout.max_row_group_row_count().unwrap_or(usize::MAX)).iter().enumerate() {
        let mut group = file.next_row_group()?;
        let mut writers = factory.create_column_writers(nth)?.into_iter();
        let rows = runs.iter().map(|run| run.rows.len()).sum();
        let pieces: Vec<_> =
            split(runs, GATHERED_ROWS).into_iter().map(|runs| Piece::new(batches.len(), runs)).collect();
        for column in &columns {
            let mut writers: Vec<_> = writers.by_ref().take(column.leaves.len()).collect();
            if let Some(strings) = &column.strings {
                for (leaf, batches) in column.leaves.iter().zip(strings) {
                    let (pages, metadata) = encode::strings(leaf, batches, runs, &layout, &mut compressor)?;
                    group.append_column(&pages, metadata)?;
                }
            } else if let Some(value) = column.constant_integer() {
                let (pages, metadata) = encode::constant(&column.leaves[0], &value, rows, &layout, &mut compressor)?;
                group.append_column(&pages, metadata)?;
            } else {
                pieces.iter().try_for_each(|piece| column.write(piece, &mut writers))?;
                writers.into_iter().try_for_each(|writer| writer.close()?.append_to_row_group(&mut group))?;
            }
        }
        group.close()?;
    }
    Ok(add_to_parquet(file.into_inner()?, &[])?)
}

/// The batches that take part, which may be few of many, and the runs renumbered to match.
fn used(batches: usize, runs: &[Run]) -> (Vec<usize>, Vec<Run>) {
    let mut used = Vec::new();
    let mut places = vec![None; batches];
    let renumbered = |run: &Run| {
        let batch = *places[run.batch].get_or_insert_with(|| {
            used.push(run.batch);
            used.len() - 1
        });
        Run { batch, rows: run.rows.clone() }
    };
    let runs = runs.iter().map(renumbered).collect();
    (used, runs)
}

/// Splits runs into parts of `rows_max` rows, and a rest.
fn split(runs: &[Run], rows_max: usize) -> Vec<Vec<Run>> {
    let mut parts = Vec::new();
    let mut part = Vec::new();
    let mut room = rows_max;
    for Run { batch, mut rows } in runs.iter().cloned() {
        while !rows.is_empty() {
            let taken = rows.len().min(room);
            part.push(Run { batch, rows: rows.start..rows.start + taken });
            rows.start += taken;
            room -= taken;
            if room == 0 {
                parts.push(std::mem::take(&mut part));
                room = rows_max;
            }
        }
    }
    parts.extend((!part.is_empty()).then_some(part));
    parts
}

/// Rows that are handed to the `parquet` crate together.
enum Piece {
    Sliced(Vec<Run>),
    /// Each row is an index into `sources`, which are batches, and its row there.
    Gathered {
        sources: Vec<usize>,
        rows: Vec<(usize, usize)>,
    },
}

impl Piece {
    fn new(batches: usize, runs: Vec<Run>) -> Piece {
        if runs.len() <= GATHERED_ROWS / SLICED_ROWS {
            return Piece::Sliced(runs);
        }
        let (sources, runs) = used(batches, &runs);
        let rows = runs.into_iter().flat_map(|Run { batch, rows }| rows.map(move |row| (batch, row))).collect();
        Piece::Gathered { sources, rows }
    }
}

/// One column of all batches.
struct Column<'b> {
    field: &'b Field,
    arrays: Vec<&'b dyn Array>,
    leaves: Vec<ColumnDescPtr>,
    /// By leaf and batch, if [`encode::strings`] can encode it.
    strings: Option<Vec<Vec<Leaf<'b>>>>,
    /// Its longest array, if all rows are equal, as in most columns of a span. Then any rows will do.
    constant: Option<&'b dyn Array>,
}

impl<'b> Column<'b> {
    fn new(
        at: usize,
        field: &'b Field,
        batches: &[&'b RecordBatch],
        schema: &SchemaDescriptor,
        layout: &WriterProperties,
    ) -> Column<'b> {
        let arrays: Vec<&dyn Array> = batches.iter().map(|batch| batch.column(at).as_ref()).collect();
        let leaves = (0..schema.num_columns()).filter(|leaf| schema.get_column_root_idx(*leaf) == at);
        let leaves: Vec<_> = leaves.map(|leaf| schema.column(leaf)).collect();
        let of_leaf = |(nth, leaf)| {
            let batches: Vec<_> = arrays.iter().map(|array| Leaf::of(*array, nth)).collect::<Option<_>>()?;
            encode::is_supported(leaf, &batches, layout).then_some(batches)
        };
        let strings: Option<_> = leaves.iter().enumerate().map(of_leaf).collect();
        let longest = arrays.iter().copied().max_by_key(|array| array.len());
        let constant = longest.filter(|first| strings.is_none() && arrays.iter().all(|array| repeats(*array, *first)));
        Column { field, arrays, leaves, strings, constant }
    }

    fn constant_integer(&self) -> Option<Vec<u8>> {
        let array = self.constant.filter(|_| !self.field.is_nullable())?;
        let short = array.as_primitive_opt::<Int32Type>().map(|array| array.value(0).to_le_bytes().to_vec());
        short.or_else(|| Some(array.as_primitive_opt::<Int64Type>()?.value(0).to_le_bytes().to_vec()))
    }

    fn write(&self, piece: &Piece, writers: &mut [ArrowColumnWriter]) -> Result<(), ParquetError> {
        let mut put = |rows: ArrayRef| {
            compute_leaves(self.field, &rows)?
                .iter()
                .zip(&mut *writers)
                .try_for_each(|(leaf, writer)| writer.write(leaf))
        };
        let (sources, rows) = match piece {
            Piece::Sliced(runs) => {
                return runs
                    .iter()
                    .try_for_each(|run| put(self.arrays[run.batch].slice(run.rows.start, run.rows.len())));
            }
            Piece::Gathered { sources, rows } => (sources, rows),
        };
        if let Some(any) = self.constant.filter(|any| any.len() >= SLICED_ROWS) {
            return rows.chunks(any.len()).try_for_each(|rows| put(any.slice(0, rows.len())));
        }
        let arrays: Vec<_> = sources.iter().map(|batch| self.arrays[*batch]).collect();
        match interleave(&arrays, rows) {
            // Too much text for one array: write row by row, which is slower.
            Err(ArrowError::OffsetOverflowError(_)) => {
                rows.iter().try_for_each(|(at, row)| put(arrays[*at].slice(*row, 1)))
            }
            gathered => put(gathered?),
        }
    }
}

/// True if every row equals the first row of `model`. Only empty lists and numbers are recognised.
fn repeats(array: &dyn Array, model: &dyn Array) -> bool {
    if let Some(lists) = array.as_list_opt::<i32>() {
        return lists.null_count() == 0 && lists.value_offsets().first() == lists.value_offsets().last();
    }
    let others = array.len() - 1;
    array.data_type().is_primitive()
        && *array.slice(0, 1) == *model.slice(0, 1)
        && (array.null_count() == array.len() || *array.slice(0, others) == *array.slice(1, others))
}
