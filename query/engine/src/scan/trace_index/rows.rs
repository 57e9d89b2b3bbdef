//! Finds the rows of given traces within objects of `spans` before the scan starts, so that the scan needs no
//! predicate.
//!
//! If DataFusion's reader applies `trace_id in (…)`, it copies and hashes the id of every row, and prepares the
//! condition again for each file. Here, ids are read in place from the column's dictionary page, and a look at an id's
//! last digits rules out nearly all unwanted ids. Rows that the object's search index rules out are not examined at
//! all.
use super::spawned;
use crate::scan::objects::search::rows_of_traces;
use crate::scan::objects::{Object, Reading};
use crate::scan::pass_through::PassThrough;
use crate::scan::warehouse::Warehouse;
use arrow::array::{AsArray, BooleanArray};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::{DataType, Field, Fields, Schema};
use datafusion::catalog::Session;
use datafusion::datasource::physical_plan::parquet::{ParquetAccessPlan, RowGroupAccess};
use datafusion::error::Result;
use datafusion::physical_plan::ExecutionPlan;
use futures::{StreamExt, TryStreamExt, stream};
use metlog_model::table::Table;
use metlog_read::hot::TextSet;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, RowSelection};
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::arrow::{ParquetRecordBatchStreamBuilder, ProjectionMask};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most objects that are searched concurrently.
const OBJECTS_AT_ONCE: usize = 8;
/// The most row groups of one object that are searched concurrently.
const ROW_GROUPS_AT_ONCE: usize = 2;
/// The number of ids that are decoded at a time.
const BATCH_ROWS: usize = 8 * 1024;

impl Warehouse {
    /// Returns a plan that reads the rows of the traces `ids`.
    ///
    /// If the rows cannot be located in an object, the whole object is scanned, and that scan reports any failure of
    /// the store. So the caller must still filter the rows.
    pub(crate) async fn scan_traces(
        &self,
        state: &dyn Session,
        objects: Vec<Object>,
        ids: BTreeSet<String>,
        reading: Reading,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let set = &Arc::new(TextSet::new(ids.clone()));
        let ids = &ids;
        let mut selections = Vec::new();
        for object in &objects {
            selections.push(async move { Some((object.path.clone(), self.rows_of(object, ids, set).await.ok()?)) });
        }
        let selections: Vec<_> = stream::iter(selections).buffer_unordered(OBJECTS_AT_ONCE).collect().await;
        let reading = Reading { rows: Arc::new(selections.into_iter().flatten().collect()), ..reading };
        // The extra node changes no rows. It only stops DataFusion from pushing the filter on `trace_id` into the scan.
        let scan = self.scan(state, Table::Spans, objects, reading)?;
        Ok(PassThrough::over("TraceRows", scan, Arc::new(|rows, _| rows)))
    }

    async fn rows_of(&self, object: &Object, ids: &BTreeSet<String>, set: &Arc<TextSet>) -> Result<ParquetAccessPlan> {
        let open = self.open(object.meta.clone());
        let footer = open.reader().get_metadata(None).await?;
        let candidates = rows_of_traces(object, &open, &footer, ids).await;
        let footer = ArrowReaderMetadata::try_new(footer, ids_as_views())?;
        let mut groups = Vec::new();
        for (group, rows) in candidates.into_iter().enumerate() {
            groups.push(spawned(in_group(open.reader(), footer.clone(), group, rows, Arc::clone(set))));
        }
        Ok(ParquetAccessPlan::new(stream::iter(groups).buffered(ROW_GROUPS_AT_ONCE).try_collect().await?))
    }
}

/// Returns options that decode `trace_id` as string views, which point into the page instead of copying each id.
fn ids_as_views() -> ArrowReaderOptions {
    let field = |field: &Arc<Field>| match field.name() == super::COLUMN {
        true => Arc::new(Field::new(super::COLUMN, DataType::Utf8View, false)),
        false => Arc::clone(field),
    };
    let fields: Fields = Table::Spans.schema().fields().iter().map(field).collect();
    ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)))
}

/// Finds the rows of one row group that have one of `ids`. Only `candidates` are examined, or all rows if it is `None`.
async fn in_group(
    file: Box<dyn AsyncFileReader>,
    footer: ArrowReaderMetadata,
    group: usize,
    candidates: Option<BooleanBuffer>,
    ids: Arc<TextSet>,
) -> Result<RowGroupAccess> {
    let all = || BooleanBuffer::new_set(footer.metadata().row_group(group).num_rows() as usize);
    let candidates = RowSelection::from_filters(&[BooleanArray::new(candidates.unwrap_or_else(all), None)]);
    if !candidates.selects_any() {
        return Ok(RowGroupAccess::Skip);
    }
    let column = ProjectionMask::roots(footer.parquet_schema(), [footer.schema().index_of(super::COLUMN)?]);
    let mut batches = ParquetRecordBatchStreamBuilder::new_with_metadata(file, footer)
        .with_row_groups(vec![group])
        .with_row_selection(candidates.clone())
        .with_projection(column)
        .with_batch_size(BATCH_ROWS)
        .build()?;
    let mut matches = Vec::new();
    while let Some(rows) = batches.try_next().await? {
        let is_wanted = |id: &str| ids.contains(id);
        matches.push(BooleanArray::from_unary(rows.column(0).as_string_view(), is_wanted));
    }
    let selection = candidates.and_then(&RowSelection::from_filters(&matches));
    Ok(if selection.selects_any() { RowGroupAccess::Selection(selection) } else { RowGroupAccess::Skip })
}
