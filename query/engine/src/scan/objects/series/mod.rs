//! Decodes the rows of chosen time series from an object, without copying a text for each row.
//!
//! Rows are sorted by series. The minimum and maximum values of each row group therefore rule out most groups. Within a
//! group, the object's [`directory`], which says at which rows each series begins and ends, rules out the rows of other
//! series. Without a directory, pages are ruled out by their minimum and maximum, and the conditions are tested on the
//! dictionaries of the sort columns.
mod directory;

use super::metrics::Rows;
use super::piece::{Partition, Piece};
use crate::scan::footers;
use crate::scan::text_condition::TextCondition;
use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch, new_null_array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{and, cast, filter_record_batch};
use arrow::datatypes::{DataType, FieldRef, Schema, SchemaRef, TimestampMicrosecondType};
use arrow::error::ArrowError;
use datafusion::error::{DataFusionError, Result};
use datafusion::physical_plan::metrics::Count;
use directory::Directory;
use futures::{StreamExt, TryStreamExt, stream};
use metlog_store::parquet::unpacked_bytes;
use parquet::arrow::arrow_reader::{ArrowPredicateFn, ArrowReaderMetadata, ArrowReaderOptions, RowFilter};
use parquet::arrow::arrow_reader::{RowSelection, RowSelectionPolicy, RowSelector};
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::arrow::{ParquetRecordBatchStreamBuilder, ProjectionMask, parquet_to_arrow_schema};
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use parquet::file::page_index::column_index::ColumnIndexMetaData;
use std::sync::Arc;

/// The approximate size limit for one column of a batch. A limit is needed because a series' labels can take 16 KiB.
const COLUMN_BYTES_MAX: usize = 1 << 20;

/// The rows that a scan of series wants.
#[derive(Debug)]
pub(crate) struct SeriesFilter {
    pub(crate) time: &'static str,
    /// The inclusive time range, in µs.
    pub(crate) times: (i64, i64),
    pub(crate) conditions: Vec<TextCondition>,
}

/// Returns `field` with a dictionary type instead of the plain text type.
pub(crate) fn as_dictionary(field: &FieldRef) -> FieldRef {
    let dictionary = DataType::Dictionary(Box::new(DataType::Int32), Box::new(field.data_type().clone()));
    Arc::new(field.as_ref().clone().with_data_type(dictionary))
}

fn column<'r>(rows: &'r RecordBatch, name: &str) -> Result<&'r ArrayRef, ArrowError> {
    rows.column_by_name(name).ok_or_else(|| ArrowError::SchemaError(format!("rows without the column `{name}`")))
}

/// Returns the rows in `mask` that meet the conditions.
fn test(rows: &RecordBatch, conditions: &[TextCondition], mask: BooleanBuffer) -> Result<BooleanArray, ArrowError> {
    conditions.iter().try_fold(mask.into(), |mask, it| and(&mask, &it.test(column(rows, it.column)?)?))
}

/// Converts `rows` to the schema `output`. A column that an old object lacks is filled with nulls.
fn conform(rows: &RecordBatch, output: &SchemaRef) -> Result<RecordBatch> {
    let columns = output.fields().iter().map(|field| match rows.column_by_name(field.name()) {
        Some(column) => cast(column, field.data_type()),
        None => Ok(new_null_array(field.data_type(), rows.num_rows())),
    });
    Ok(RecordBatch::try_new(Arc::clone(output), columns.collect::<Result<_, _>>()?)?)
}

/// Returns the mean bytes per row of the widest column that is not fully dictionary-encoded. Only in such a column does
/// each decoded row need its own copy of a text.
fn text_bytes(group: &RowGroupMetaData) -> usize {
    let plain = group.columns().iter().filter(|chunk| !directory::has_runs(chunk));
    let bytes = plain.map(unpacked_bytes).max().unwrap_or_default();
    usize::try_from(bytes / group.num_rows().unsigned_abs().max(1)).unwrap_or_default()
}

fn with_column(rows: &RecordBatch, field: &FieldRef, column: ArrayRef) -> Result<RecordBatch, ArrowError> {
    let fields = [&rows.schema_ref().fields()[..], std::slice::from_ref(field)].concat();
    RecordBatch::try_new(Arc::new(Schema::new(fields)), [rows.columns(), &[column]].concat())
}

impl SeriesFilter {
    /// Returns the rows that are in the filter's time range and meet `conditions`, converted to the schema `output`.
    pub(crate) fn select(
        &self,
        rows: &RecordBatch,
        conditions: &[TextCondition],
        output: &SchemaRef,
    ) -> Result<RecordBatch> {
        let times = cast(column(rows, self.time)?, output.field_with_name(self.time)?.data_type())?;
        let times = times.as_primitive::<TimestampMicrosecondType>().values();
        let (first, last) = self.times;
        let in_time = BooleanBuffer::collect_bool(times.len(), |row| (first..=last).contains(&times[row]));
        conform(&filter_record_batch(rows, &test(rows, conditions, in_time)?)?, output)
    }

    /// Returns the earliest and latest time of a row group in µs, if the footer records them.
    fn times_of(&self, footer: &ParquetMetaData, group: usize) -> Option<(i64, i64)> {
        footers::bounds(footer.row_group(group), self.time)
    }

    /// Returns the rows of a row group that may match, judging by the minimum and maximum values of the group and of
    /// its pages. Returns `None` if no row is left.
    fn candidates(&self, footer: &ParquetMetaData, group: usize) -> Option<RowSelection> {
        let chunks = footer.row_group(group).columns();
        let rows = footer.row_group(group).num_rows().max(0) as usize;
        let leaf = |name: &str| chunks.iter().position(|chunk| chunk.column_path().parts() == [name]);
        let (first, last) = self.times;
        if self.times_of(footer, group).is_some_and(|(min, max)| max < first || min > last) {
            return None;
        }
        let mut selection = RowSelection::from(vec![RowSelector::select(rows)]);
        for (condition, at) in self.conditions.iter().filter_map(|it| Some((it, leaf(it.column)?))) {
            if chunks[at].statistics().is_some_and(|it| !condition.overlaps(it.min_bytes_opt(), it.max_bytes_opt())) {
                return None;
            }
            let bounds = footer.column_index().and_then(|groups| groups.get(group)?.get(at));
            let pages = footer.offset_index().and_then(|groups| groups.get(group)?.get(at));
            let (Some(ColumnIndexMetaData::BYTE_ARRAY(bounds)), Some(pages)) = (bounds, pages) else { continue };
            let starts: Vec<usize> =
                pages.page_locations().iter().map(|page| page.first_row_index as usize).chain([rows]).collect();
            if starts[0] != 0 || !starts.is_sorted() || starts.len() as u64 != bounds.num_pages() + 1 {
                continue;
            }
            let is_wanted = |page: &usize| condition.overlaps(bounds.min_value(*page), bounds.max_value(*page));
            let wanted = (0..starts.len() - 1).filter(is_wanted).map(|page| starts[page]..starts[page + 1]);
            selection = selection.intersection(&RowSelection::from_consecutive_ranges(wanted, rows));
        }
        selection.selects_any().then_some(selection)
    }

    /// Streams the rows that pass the filter from a piece.
    pub(super) fn read(self: &Arc<Self>, partition: &Partition, piece: Piece, output: &SchemaRef) -> Rows {
        let mut reader: Box<dyn AsyncFileReader> = partition.readers(&piece, true).reader(Count::new());
        let filter = Arc::clone(self);
        let output = Arc::clone(output);
        let batch_rows = partition.batch_rows;
        let open = async move {
            let footer = reader.get_metadata(None).await?;
            let start = |group: usize| footer.row_group(group).columns().first().map(|chunk| chunk.data_page_offset());
            // Clamp the offset, so that each row group falls in exactly one piece even if the footer is damaged.
            let place = |group: usize| start(group).map_or(0, i64::cast_unsigned).min(piece.object.meta.size - 1);
            let groups = (0..footer.num_row_groups()).filter(|group| piece.bytes.contains(&place(*group)));
            let (groups, selections): (Vec<usize>, Vec<RowSelection>) =
                groups.filter_map(|group| Some((group, filter.candidates(&footer, group)?))).unzip();
            if groups.is_empty() {
                return Ok::<Rows, DataFusionError>(stream::empty().boxed());
            }
            // A directory is built from long runs of rows of the same series, so it is tried only for objects that were
            // merged from many small ones. An unmerged object has only a few rows per series, and a summary has one row
            // per series.
            //
            // `naming` is the output column that names the series. The directory supplies that column's texts.
            let naming = output.fields().iter().find(|field| matches!(field.data_type(), DataType::Dictionary(..)));
            let mut directory = None;
            if let Some(field) = naming.filter(|_| piece.object.is_merged() && !piece.object.is_summary) {
                let found = Directory::read(&mut reader, &footer, &groups, &filter.conditions, field.name()).await?;
                directory = found.map(|directory| (Arc::clone(field), directory));
            }
            let selection = match &mut directory {
                Some((_, directory)) => std::mem::take(&mut directory.selection),
                None => selections.into_iter().flat_map(Vec::<RowSelector>::from).collect(),
            };
            if !selection.selects_any() {
                return Ok(stream::empty().boxed());
            }
            let (first, last) = filter.times;
            let is_inside = |(min, max): (i64, i64)| first <= min && max <= last;
            let is_in_time = groups.iter().all(|group| filter.times_of(&footer, *group).is_some_and(is_inside));
            let text_bytes = groups.iter().map(|group| text_bytes(footer.row_group(*group))).fold(1, usize::max);
            let batch_rows = batch_rows.min(COLUMN_BYTES_MAX.div_ceil(text_bytes));
            // Decode the selected rows. The column that the directory supplies is not read. A text column is decoded as
            // a dictionary if a condition tests it, or if the output wants it as a dictionary.
            let is_known = |field: &FieldRef| directory.as_ref().is_some_and(|(known, _)| known.name() == field.name());
            let file = footer.file_metadata();
            let leaves = footer.file_metadata().schema_descr();
            let stored = parquet_to_arrow_schema(leaves, file.key_value_metadata())?;
            let is_tested = |field: &FieldRef| filter.conditions.iter().any(|it| it.column == field.name());
            let output_type = |field: &FieldRef| output.field_with_name(field.name()).ok().map(|it| it.data_type());
            let hint = |field: &FieldRef| {
                let is_keyed = is_tested(field) || matches!(output_type(field), Some(DataType::Dictionary(..)));
                if is_keyed && *field.data_type() == DataType::Utf8 { as_dictionary(field) } else { Arc::clone(field) }
            };
            let hints = Schema::new(stored.fields().iter().map(hint).collect::<Vec<_>>());
            let columns = |is_wanted: &dyn Fn(&FieldRef) -> bool| {
                ProjectionMask::roots(leaves, (0..stored.fields().len()).filter(|at| is_wanted(&stored.fields()[*at])))
            };
            let options = ArrowReaderOptions::new().with_schema(Arc::new(hints));
            let metadata = ArrowReaderMetadata::try_new(Arc::clone(&footer), options)?;
            let mut builder = ParquetRecordBatchStreamBuilder::new_with_metadata(reader, metadata)
                .with_projection(columns(&|field| output_type(field).is_some() && !is_known(field)))
                .with_row_groups(groups)
                .with_row_selection(selection)
                .with_row_selection_policy(RowSelectionPolicy::Selectors)
                .with_max_predicate_cache_size(0)
                .with_batch_size(batch_rows);
            if !filter.conditions.is_empty() && directory.is_none() {
                let filter_of_rows = Arc::clone(&filter);
                let predicate = ArrowPredicateFn::new(columns(&is_tested), move |rows| {
                    test(&rows, &filter_of_rows.conditions, BooleanBuffer::new_set(rows.num_rows()))
                });
                builder = builder.with_row_filter(RowFilter::new(vec![Box::new(predicate)]));
            }
            let finish = move |rows: parquet::errors::Result<RecordBatch>| {
                let mut rows = rows?;
                if let Some((field, directory)) = &mut directory {
                    rows = with_column(&rows, field, directory.next_texts(rows.num_rows())?)?;
                }
                if is_in_time { conform(&rows, &output) } else { filter.select(&rows, &[], &output) }
            };
            Ok(builder.build()?.map(finish).boxed())
        };
        stream::once(open).try_flatten().boxed()
    }
}
