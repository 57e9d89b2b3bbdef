//! Decodes the rows of chosen time series from an object, without copying a text for each row.
//!
//! Rows are sorted by series. The minimum and maximum values of each row group therefore rule out most groups. Within a
//! group, the object's [`directory`], which says at which rows each series begins and ends, rules out the rows of other
//! series. Without a directory, pages are ruled out by their minimum and maximum, and the conditions are tested on the
//! dictionaries of the sort columns. The series of `metrics` have no column, so they are found and named by [`keys`].
mod directory;
pub(crate) mod keys;

use super::metrics::Rows;
use super::piece::{Partition, Piece};
use crate::scan::footers;
use crate::scan::tag_condition::TagCondition;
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
use keys::Listed;
use metlog_catalog::rollup::KEYS;
use metlog_catalog::series::COLUMN;
use metlog_store::parquet::unpacked_bytes;
use parquet::arrow::arrow_reader::{
    ArrowPredicate, ArrowPredicateFn, ArrowReaderMetadata, ArrowReaderOptions, RowFilter,
};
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
    pub(crate) tags: Vec<TagCondition>,
}

/// The rows to decode from some row groups of an object.
struct Choice {
    groups: Vec<usize>,
    selection: RowSelection,
    /// The directory that has chosen the rows. Without one, the rows have yet to be tested.
    naming: Option<Naming>,
}

/// A directory, which supplies the column that names each row's series.
enum Naming {
    Texts(FieldRef, Directory),
    Keys(Listed),
}

impl Naming {
    fn column(&self) -> &str {
        match self {
            Naming::Texts(field, _) => field.name(),
            Naming::Keys(_) => COLUMN,
        }
    }

    /// Adds the column to the next selected rows.
    fn add_to(&mut self, rows: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        match self {
            Naming::Texts(field, directory) => with_column(rows, field, directory.next_texts(rows.num_rows())?),
            Naming::Keys(listed) => with_column(rows, &keys::field(), listed.next_keys(rows.num_rows())?),
        }
    }
}

/// Returns `field` with a dictionary type instead of the plain text type.
pub(crate) fn as_dictionary(field: &FieldRef) -> FieldRef {
    let dictionary = DataType::Dictionary(Box::new(DataType::Int32), Box::new(field.data_type().clone()));
    Arc::new(field.as_ref().clone().with_data_type(dictionary))
}

/// Returns the type with dictionaries for its texts, also for those in a map.
fn with_dictionaries(field: &FieldRef) -> FieldRef {
    let data_type = match field.data_type() {
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View | DataType::Dictionary(..) => {
            DataType::Dictionary(Box::new(DataType::Int32), Box::new(DataType::Utf8))
        }
        DataType::Map(entries, is_sorted) => DataType::Map(with_dictionaries(entries), *is_sorted),
        DataType::Struct(parts) => DataType::Struct(parts.iter().map(with_dictionaries).collect()),
        other => other.clone(),
    };
    Arc::new(field.as_ref().clone().with_data_type(data_type))
}

fn column<'r>(rows: &'r RecordBatch, name: &str) -> Result<&'r ArrayRef, ArrowError> {
    rows.column_by_name(name).ok_or_else(|| ArrowError::SchemaError(format!("rows without the column `{name}`")))
}

/// Converts `rows` to the schema `output`. A column that an old object lacks is filled with nulls.
fn conform(rows: &RecordBatch, output: &SchemaRef) -> Result<RecordBatch> {
    let columns = output.fields().iter().map(|field| match rows.column_by_name(field.name()) {
        Some(column) => cast(column, field.data_type()),
        None if field.name() == COLUMN => keys::from_columns(rows),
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

/// True if the footer says that a plain column has only nulls in these row groups, as most columns of a counter do.
fn is_null(footer: &ParquetMetaData, groups: &[usize], name: &str) -> bool {
    groups.iter().map(|group| footer.row_group(*group)).all(|group| {
        let chunk = group.columns().iter().find(|chunk| chunk.column_path().parts() == [name]);
        chunk.and_then(|chunk| chunk.statistics()?.null_count_opt()) == Some(group.num_rows().unsigned_abs())
    })
}

fn with_column(rows: &RecordBatch, field: &FieldRef, column: ArrayRef) -> Result<RecordBatch, ArrowError> {
    let fields = [&rows.schema_ref().fields()[..], std::slice::from_ref(field)].concat();
    RecordBatch::try_new(Arc::new(Schema::new(fields)), [rows.columns(), &[column]].concat())
}

impl SeriesFilter {
    /// Returns the rows that pass the filter, converted to the schema `output`.
    pub(crate) fn select(&self, rows: &RecordBatch, output: &SchemaRef) -> Result<RecordBatch> {
        let mask = and(&self.test_times(rows, output)?, &self.test_texts(rows)?)?;
        let mut rows = filter_record_batch(rows, &mask)?;
        if !self.tags.is_empty() {
            rows = filter_record_batch(&rows, &self.test_tags(&rows)?)?;
        }
        conform(&rows, output)
    }

    fn test_times(&self, rows: &RecordBatch, output: &Schema) -> Result<BooleanArray, ArrowError> {
        let times = cast(column(rows, self.time)?, output.field_with_name(self.time)?.data_type())?;
        let times = times.as_primitive::<TimestampMicrosecondType>().values();
        let (first, last) = self.times;
        Ok(BooleanBuffer::collect_bool(times.len(), |row| (first..=last).contains(&times[row])).into())
    }

    fn test_texts(&self, rows: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        let all = BooleanBuffer::new_set(rows.num_rows()).into();
        self.conditions.iter().try_fold(all, |mask, it| and(&mask, &it.test(column(rows, it.column)?)?))
    }

    fn test_tags(&self, rows: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        let all = BooleanBuffer::new_set(rows.num_rows());
        self.tags.iter().try_fold(all, |mask, it| Ok(&mask & &it.test(rows)?)).map(BooleanArray::from)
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
        let readers = partition.readers(&piece, true);
        let filter = Arc::clone(self);
        let output = Arc::clone(output);
        let batch_rows = partition.batch_rows;
        let open = async move {
            let mut reader: Box<dyn AsyncFileReader> = readers.reader(Count::new());
            let footer = reader.get_metadata(None).await?;
            let choices = filter.choose(&mut reader, &piece, &footer, &output).await?;
            let decode =
                move |choice| filter.decode(readers.reader(Count::new()), &footer, choice, &output, batch_rows);
            let choices = choices.into_iter().filter(|choice| choice.selection.selects_any());
            Ok::<_, DataFusionError>(stream::iter(choices.map(decode)).try_flatten())
        };
        stream::once(open).try_flatten().boxed()
    }

    /// Chooses the rows of a piece that may pass the filter.
    async fn choose(
        &self,
        reader: &mut Box<dyn AsyncFileReader>,
        piece: &Piece,
        footer: &ParquetMetaData,
        output: &Schema,
    ) -> Result<Vec<Choice>> {
        let start = |group: usize| footer.row_group(group).columns().first().map(|chunk| chunk.data_page_offset());
        // Clamp the offset, so that each row group falls in exactly one piece even if the footer is damaged.
        let place = |group: usize| start(group).map_or(0, i64::cast_unsigned).min(piece.object.meta.size - 1);
        let groups = (0..footer.num_row_groups()).filter(|group| piece.bytes.contains(&place(*group)));
        let mut candidates = Vec::from_iter(groups.filter_map(|group| Some((group, self.candidates(footer, group)?))));
        let groups = Vec::from_iter(candidates.iter().map(|(group, _)| *group));
        if groups.is_empty() {
            return Ok(Vec::new());
        }

        // The directory of a text column is built from long runs of rows of the same series, so it is tried only for
        // objects that were merged from many small ones. An unmerged object has only a few rows per series, and a summary
        // has one row per series.
        let mut choices = Vec::new();
        let naming = output.fields().iter().find(|field| matches!(field.data_type(), DataType::Dictionary(..)));
        if output.index_of(COLUMN).is_ok() {
            if let Some(mut listed) = Listed::read(&piece.open, footer, &groups, self).await {
                let (groups, selection) = (std::mem::take(&mut listed.groups), std::mem::take(&mut listed.selection));
                candidates.retain(|(group, _)| groups.binary_search(group).is_err());
                choices.push(Choice { groups, selection, naming: Some(Naming::Keys(listed)) });
            }
        } else if let Some(field) = naming
            && piece.object.is_merged()
            && !piece.object.is_summary
            && self.tags.is_empty()
            && let Some(mut directory) =
                Directory::read(reader, footer, &groups, &self.conditions, field.name()).await?
        {
            let selection = std::mem::take(&mut directory.selection);
            return Ok(vec![Choice { groups, selection, naming: Some(Naming::Texts(Arc::clone(field), directory)) }]);
        }

        let (groups, selections): (Vec<usize>, Vec<RowSelection>) = candidates.into_iter().unzip();
        let selection = selections.into_iter().flat_map(Vec::<RowSelector>::from).collect();
        choices.push(Choice { groups, selection, naming: None });
        Ok(choices)
    }

    /// Decodes those of the chosen rows that pass the filter.
    fn decode(
        self: &Arc<Self>,
        reader: Box<dyn AsyncFileReader>,
        footer: &Arc<ParquetMetaData>,
        Choice { groups, selection, mut naming }: Choice,
        output: &SchemaRef,
        batch_rows: usize,
    ) -> Result<Rows> {
        let (first, last) = self.times;
        let is_inside = |(min, max): (i64, i64)| first <= min && max <= last;
        let is_in_time = groups.iter().all(|group| self.times_of(footer, *group).is_some_and(is_inside));
        let text_bytes = groups.iter().map(|group| text_bytes(footer.row_group(*group))).fold(1, usize::max);
        let batch_rows = batch_rows.min(COLUMN_BYTES_MAX.div_ceil(text_bytes));

        // Columns of nulls are not read, nor is the one that a directory supplies. Without a directory, keys are made from
        // the columns of the series.
        // Texts are decoded as dictionaries if they are tested or become keys, or if the output wants a dictionary.
        let file = footer.file_metadata();
        let leaves = file.schema_descr();
        let stored = parquet_to_arrow_schema(leaves, file.key_value_metadata())?;
        let output_type = |name: &str| output.field_with_name(name).ok().map(|it| it.data_type());
        let is_in_key = |name: &str| naming.is_none() && output_type(COLUMN).is_some() && KEYS.contains(&name);
        let is_read = |name: &str| {
            let is_known = || naming.as_ref().is_some_and(|it| it.column() == name) || is_null(footer, &groups, name);
            is_in_key(name) || (output_type(name).is_some() && !is_known())
        };
        let is_text = |name: &str| self.conditions.iter().any(|it| it.column == name);
        let is_of_tags = |name: &str| self.tags.iter().any(|it| it.columns().contains(&name));
        let hint = |field: &FieldRef| {
            let name = field.name();
            let is_shared = matches!(output_type(name), Some(DataType::Dictionary(..)));
            match is_shared || is_text(name) || is_of_tags(name) || is_in_key(name) {
                true => with_dictionaries(field),
                false => Arc::clone(field),
            }
        };
        let hints = Schema::new(stored.fields().iter().map(hint).collect::<Vec<_>>());
        let columns = |is_wanted: &dyn Fn(&str) -> bool| {
            let wanted = (0..stored.fields().len()).filter(|at| is_wanted(stored.field(*at).name()));
            ProjectionMask::roots(leaves, wanted)
        };

        let options = ArrowReaderOptions::new().with_schema(Arc::new(hints));
        let metadata = ArrowReaderMetadata::try_new(Arc::clone(footer), options)?;
        let projection = columns(&is_read);
        let mut builder = ParquetRecordBatchStreamBuilder::new_with_metadata(reader, metadata)
            .with_projection(projection)
            .with_row_groups(groups)
            .with_row_selection(selection)
            .with_row_selection_policy(RowSelectionPolicy::Selectors)
            .with_max_predicate_cache_size(0)
            .with_batch_size(batch_rows);
        // The tags are tested second, so that only those of the wanted names are decoded.
        let mut tests: Vec<Box<dyn ArrowPredicate>> = Vec::new();
        if naming.is_none() && !self.conditions.is_empty() {
            let filter = Arc::clone(self);
            tests.push(Box::new(ArrowPredicateFn::new(columns(&is_text), move |rows| filter.test_texts(&rows))));
        }
        if naming.is_none() && !self.tags.is_empty() {
            let filter = Arc::clone(self);
            tests.push(Box::new(ArrowPredicateFn::new(columns(&is_of_tags), move |rows| filter.test_tags(&rows))));
        }
        if !tests.is_empty() {
            builder = builder.with_row_filter(RowFilter::new(tests));
        }

        let filter = Arc::clone(self);
        let output = Arc::clone(output);
        let finish = move |rows: parquet::errors::Result<RecordBatch>| {
            let mut rows = rows?;
            if let Some(naming) = &mut naming {
                rows = naming.add_to(&rows)?;
            }
            if !is_in_time {
                rows = filter_record_batch(&rows, &filter.test_times(&rows, &output)?)?;
            }
            conform(&rows, &output)
        };
        Ok(builder.build()?.map(finish).boxed())
    }
}
