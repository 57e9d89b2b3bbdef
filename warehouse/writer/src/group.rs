//! Writes one row group: the rows of several batches in a given order, a column at a time.
//!
//! The order is a list of runs. Columns of strings and constant integers are encoded by `encode`, straight from the
//! batches. All other columns are handed to the `parquet` crate in the right order, either as slices or, where the runs
//! are short, as gathered copies.
use crate::encode::{self, Compressor, Leaf};
use crate::index::{self, Index};
use crate::maps::Maps;
use crate::order::{Run, split};
use crate::rows::Rows;
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringArray};
use arrow::compute::interleave;
use arrow::datatypes::{DataType, Field, Int32Type, Int64Type, Schema};
use arrow::error::ArrowError;
use metlog_model::streams::TextColumn;
use metlog_model::table::map_type;
use metlog_search::ROWS_MIN;
use parquet::arrow::arrow_writer::{ArrowColumnWriter, compute_leaves};
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::{ColumnDescPtr, SchemaDescriptor};
use std::cell::LazyCell;
use std::sync::Arc;

/// How many out-of-order rows are gathered at a time.
const GATHERED_ROWS: usize = 4 * 1024;
/// Runs of this many rows on average are written as slices, without copying.
const SLICED_ROWS: usize = 256;

/// Whether the rows of a row group are indexed and sorted. A group of fewer than [`ROWS_MIN`] rows is always plain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrangement {
    /// The rows keep their order, and get no index.
    Plain,
    /// The rows keep their order, and get an index.
    Indexed,
    /// The rows are sorted by [`Index::sort`], so that similar messages lie together, and get an index.
    ByShape,
}

/// The rows of a row group.
pub(crate) struct Input<'b> {
    columns: Vec<index::Column<'b>>,
    batches: usize,
    runs: Vec<Run>,
    /// A second writer for each time column, or none at all.
    rivals: Vec<ArrowColumnWriter>,
}

pub(crate) fn is_time(field: &Field) -> bool {
    matches!(field.data_type(), DataType::Timestamp(..))
}

impl<'b> Input<'b> {
    /// Takes the rows of these runs. There must be at least one row.
    pub(crate) fn new(schema: &'b Schema, batches: &'b [RecordBatch], runs: Vec<Run>) -> Input<'b> {
        let (sources, runs) = used(batches.len(), &runs);
        let column = |(at, field)| {
            let arrays = sources.iter().map(|batch| batches[*batch].column(at).as_ref()).collect();
            index::Column { field, arrays, maps: None }
        };
        let columns = schema.fields().iter().map(AsRef::as_ref).enumerate().map(column).collect();
        Input { columns, batches: sources.len(), runs, rivals: Vec::new() }
    }

    /// Has each time column written by one of `rivals` too. The smaller result is stored.
    pub(crate) fn with_rivals(self, rivals: Vec<ArrowColumnWriter>) -> Input<'b> {
        Input { rivals, ..self }
    }

    /// Adds the row group to a file, and returns the group's section of the search index. `writers` has one writer for
    /// each leaf. `is_detailed` is explained by [`crate::Writer::with_details`].
    pub(crate) fn write(
        mut self,
        arrangement: Arrangement,
        is_detailed: bool,
        file: &mut SerializedFileWriter<Vec<u8>>,
        writers: Vec<ArrowColumnWriter>,
        compressor: &mut Compressor,
    ) -> Result<Option<Vec<u8>>, ParquetError> {
        let rows: usize = self.runs.iter().map(|run| run.rows.len()).sum();
        let section = self.arrange(if rows < ROWS_MIN { Arrangement::Plain } else { arrangement })?;
        let layout = file.properties().clone();
        let schema = file.schema_descr().clone();
        let mut group = file.next_row_group()?;
        let mut writers = writers.into_iter();
        let mut rivals = self.rivals.into_iter();
        let runs = &self.runs;
        let pieces = LazyCell::new(|| {
            Vec::from_iter(split(runs, GATHERED_ROWS).into_iter().map(|runs| Piece::new(self.batches, runs)))
        });
        for (at, index::Column { field, arrays, maps }) in self.columns.into_iter().enumerate() {
            let leaves = leaves_of(at, &schema);
            let mut writers: Vec<_> = writers.by_ref().take(leaves.len()).collect();
            let rival = if is_time(field) { rivals.next() } else { None };
            if let (Some(maps), [keys, values]) = (maps, leaves.as_slice())
                && leaves.iter().all(|leaf| encode::is_bare(leaf, &layout))
            {
                for (pages, metadata) in encode::maps([keys, values], &maps, &layout, compressor)? {
                    group.append_column(&pages, metadata)?;
                }
                continue;
            }
            let column = Column::new(field, arrays, &leaves, &layout);
            if let Some(strings) = &column.strings {
                for (leaf, batches) in leaves.iter().zip(strings) {
                    let (pages, metadata) = encode::strings(leaf, batches, runs, &layout, is_detailed, compressor)?;
                    group.append_column(&pages, metadata)?;
                }
            } else if let Some(value) = column.constant_integer() {
                let (pages, metadata) = encode::constant(&leaves[0], &value, rows, &layout, compressor)?;
                group.append_column(&pages, metadata)?;
            } else {
                pieces.iter().try_for_each(|piece| column.write(piece, &mut writers))?;
                let mut chunks = writers.into_iter().map(ArrowColumnWriter::close).collect::<Result<Vec<_>, _>>()?;
                if let Some(mut rival) = rival {
                    pieces.iter().try_for_each(|piece| column.write(piece, std::slice::from_mut(&mut rival)))?;
                    chunks.push(rival.close()?);
                    chunks.sort_by_key(|chunk| chunk.close().metadata.compressed_size());
                    chunks.pop();
                }
                chunks.into_iter().try_for_each(|chunk| chunk.append_to_row_group(&mut group))?;
            }
        }
        group.close()?;
        Ok(section)
    }

    /// Puts the rows in their final order, and returns the section of the index. Where needed, columns of maps are
    /// first converted to [`Maps`], which gives each distinct pair of a key and a value a number.
    fn arrange(&mut self, arrangement: Arrangement) -> Result<Option<Vec<u8>>, ParquetError> {
        let is_indexed = arrangement != Arrangement::Plain;
        // A column of maps may arrive as a struct array. In that form, fields that many rows share, such as a pod's
        // labels, are held only once. Only `Maps` can read that form, so such a column is converted even without an
        // index.
        let is_numbered = |column: &index::Column<'_>| {
            *column.field.data_type() == map_type()
                && (is_indexed || column.arrays.iter().any(|array| array.as_struct_opt().is_some()))
        };
        if !is_indexed && !self.columns.iter().any(is_numbered) {
            return Ok(None);
        }
        let mut rows = Rows::new(&self.runs);
        for column in self.columns.iter_mut().filter(|column| is_numbered(column)) {
            column.maps = Maps::new(&column.arrays, &rows);
        }
        let index = is_indexed.then(|| Index::new(&self.columns, &rows));
        if let Some(index) = index.as_ref().filter(|_| arrangement == Arrangement::ByShape) {
            index.sort(&self.columns, &mut rows);
            self.runs = rows.runs();
        }
        self.columns.iter_mut().filter_map(|column| column.maps.as_mut()).for_each(|maps| maps.reorder(&rows));
        index.map(|index| index.finish(&self.columns, &rows)).transpose()
    }
}

fn leaves_of(column: usize, schema: &SchemaDescriptor) -> Vec<ColumnDescPtr> {
    let leaves = (0..schema.num_columns()).filter(|leaf| schema.get_column_root_idx(*leaf) == column);
    leaves.map(|leaf| schema.column(leaf)).collect()
}

/// Returns a list of the batches that `runs` use, which may be only a few of all batches. Also returns the runs,
/// changed to name each batch by its position in that list.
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

/// Rows that are handed to the `parquet` crate together: a few long runs as slices, or many short ones as one copy.
enum Piece {
    Sliced(Vec<Run>),
    /// Each of `rows` is an index into `sources`, which lists batches, and a row number in that batch.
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

    /// The batch of each row, and the row's index in that batch.
    fn places(&self) -> Vec<(usize, usize)> {
        match self {
            Piece::Sliced(runs) => runs.iter().flat_map(|run| run.rows.clone().map(|row| (run.batch, row))).collect(),
            Piece::Gathered { sources, rows } => rows.iter().map(|(source, row)| (sources[*source], *row)).collect(),
        }
    }
}

/// One column of all batches.
struct Column<'b> {
    field: &'b Field,
    arrays: Vec<&'b dyn Array>,
    /// The strings by leaf and batch, if [`encode::strings`] can encode the column.
    strings: Option<Vec<Vec<Leaf<'b>>>>,
    /// The longest array, if all rows are equal, as in most columns of spans. The order then makes no difference, so
    /// slices of this array are written instead of gathered copies.
    constant: Option<&'b dyn Array>,
    /// The texts by batch, if any batch holds them as a dictionary array. The `parquet` crate is then given plain
    /// copies of the texts.
    shared_texts: Option<Vec<TextColumn<'b>>>,
}

impl<'b> Column<'b> {
    fn new(
        field: &'b Field,
        arrays: Vec<&'b dyn Array>,
        leaves: &[ColumnDescPtr],
        layout: &WriterProperties,
    ) -> Column<'b> {
        let of_leaf = |(nth, leaf)| {
            let batches: Vec<_> = arrays.iter().map(|array| Leaf::new(*array, nth)).collect::<Option<_>>()?;
            encode::is_supported(leaf, &batches, layout).then_some(batches)
        };
        let strings: Option<_> = leaves.iter().enumerate().map(of_leaf).collect();
        let longest = arrays.iter().copied().max_by_key(|array| array.len());
        let constant = longest.filter(|first| strings.is_none() && arrays.iter().all(|array| repeats(*array, *first)));
        let texts: Option<Vec<_>> = arrays.iter().map(|array| TextColumn::new(*array)).collect();
        let shared_texts = texts.filter(|texts| texts.iter().any(|texts| texts.indexes.is_some()));
        Column { field, arrays, strings, constant, shared_texts }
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
        if let Some(texts) = &self.shared_texts {
            let copies = piece.places().into_iter().map(|(batch, row)| texts[batch].text(row));
            return put(Arc::new(StringArray::from_iter_values(copies)));
        }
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
