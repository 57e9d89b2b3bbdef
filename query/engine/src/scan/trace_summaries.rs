//! Provides the table `trace_summaries`, in which each row has the totals of some or all spans of one trace.
//!
//! An object of spans may have a *stored summary*, a small object with these totals. Stored summaries are read where
//! they exist, and all other spans are summarised during the query. So a trace whose spans are in three objects may
//! have three rows, which the query must add up.
//!
//! **Invariant.** The table covers exactly the spans that the same query sees in `spans`. A stored summary is read only
//! in place of the object that it summarises, and only if the query wants that whole object. The query itself
//! summarises the rest: the spans that are not stored yet, and those in objects that have no summary or are only partly
//! in the time range. For a restricted reader, it summarises all spans.
use crate::memory::pool::bytes_max;
use crate::scan::forward::forward_scan;
use crate::scan::objects::{Object, Reading, summary_of};
use crate::scan::partition::Pruning;
use crate::scan::pass_through::PassThrough;
use crate::scan::predicate::Predicate;
use crate::scan::snapshot::Sources;
use crate::scan::store::REQUESTS_MAX;
use crate::scan::table::FactTable;
use crate::scan::time_range::{self, Times};
use crate::scan::warehouse::Warehouse;
use crate::scan::{footers, trace_index};
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::datasource::provider_as_source;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::expr_rewriter::unnormalize_cols;
use datafusion::logical_expr::{Expr, LogicalPlanBuilder, TableProviderFilterPushDown, TableType, col};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use metlog_catalog::Side;
use metlog_model::table::Table;
use metlog_model::trace_summary::{self, NAME, SPAN_COLUMNS};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

const TIME: &str = "timestamp";
/// The most bytes of spans that one partition summarises at a time. Larger chunks give fewer summary rows per trace.
const CHUNK_BYTES_MAX: usize = 32 << 20;

/// The table `trace_summaries` for one query.
#[derive(Debug)]
pub(crate) struct Summaries {
    /// The table `spans`, filtered by the user's permissions.
    pub(crate) spans: Arc<dyn TableProvider>,
    /// The source of stored summaries. `None` for a restricted user, because stored summaries cover all services.
    pub(crate) stored: Option<Arc<Sources>>,
}

impl TableProvider for Summaries {
    fn schema(&self) -> SchemaRef {
        Arc::clone(trace_summary::schema())
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    /// Time ranges and conditions on trace ids select the spans that are summarised.
    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let is_of_ids = |filter: &Expr| filter.column_refs().iter().map(|column| &*column.name).eq(["trace_id"]);
        let of = |filter: &&Expr| match (time_range::is_exact(TIME, filter), is_of_ids(filter)) {
            (true, _) => TableProviderFilterPushDown::Exact,
            (_, true) => TableProviderFilterPushDown::Inexact,
            _ => TableProviderFilterPushDown::Unsupported,
        };
        Ok(filters.iter().map(of).collect())
    }

    forward_scan!(Summaries::plan_scan);
}

impl Summaries {
    async fn plan_scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let columns = projection.cloned().unwrap_or_else(|| (0..self.schema().fields().len()).collect());
        // Stored summaries are not used if the filters name traces, because the trace index, which maps trace ids to
        // objects, finds their few spans directly.
        let Some(sources) =
            self.stored.as_ref().filter(|_| trace_index::wanted(&Predicate::of_filters(filters)).is_none())
        else {
            return computed(state, Arc::clone(&self.spans), filters, columns).await;
        };
        let (_, warehouse) = sources.get().await?;
        let objects = warehouse.list(Table::Spans, &Pruning::new(state, &self.spans.schema(), filters)).await?;
        let stored = warehouse.summaries(objects, &Times::from_filters(TIME, filters)).await?;
        let rest = FactTable::new(Table::Spans, Arc::clone(sources)).without(stored.iter().map(|of| of.path.clone()));
        let mut plans = vec![computed(state, Arc::new(rest), filters, columns.clone()).await?];
        if !stored.is_empty() {
            let reading = Reading { projection: Some(columns), ..Reading::default() };
            plans.push(warehouse.read(state, self.schema().into(), stored, reading)?);
        }
        UnionExec::try_new(plans)
    }
}

impl Warehouse {
    /// Returns the stored summaries of the objects that lie wholly within the time range. Each summary has the `path`
    /// of the summarised object.
    async fn summaries(&self, objects: Vec<Object>, times: &Times) -> Result<Vec<Object>> {
        // An hour's small objects are later merged into large ones. A merged object is listed together with its
        // summary. The summaries of unmerged objects are in directories of their own, one per day, which must be listed
        // here.
        let originals = objects.iter().filter(|object| !object.is_merged());
        let days: BTreeSet<String> = originals.filter_map(|of| Some(of.path.partition.hour()?.date())).collect();
        let directories: Vec<String> = days.iter().map(|day| format!("{NAME}/dt={day}")).collect();
        let listed = self.files(&directories).await?.into_iter().map(|meta| (meta.location.clone(), meta));
        let mut listed: HashMap<_, _> = listed.collect();
        let mut summaries = Vec::new();
        let mut checks = Vec::new();
        for object in objects {
            let summary = match object.is_merged() {
                true => object.side(Side::Summary).cloned(),
                false => listed.remove(&self.path(&trace_summary::key(&object.path))),
            };
            let Some(summary) = summary_of(&object, summary.as_ref(), self.gaps()) else { continue };
            // If the hour is only partly in the time range, the object's footer must show whether all its rows are. The
            // future for that check is large, and there may be many objects, so it is created only for such hours.
            match times.hold_throughout(object.path.partition) {
                true => summaries.push(summary),
                false => checks.push(async move { self.is_within(&object, times).await.then_some(summary) }),
            }
        }
        let checked: Vec<_> = stream::iter(checks).buffered(REQUESTS_MAX).collect().await;
        summaries.extend(checked.into_iter().flatten());
        summaries.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        Ok(summaries)
    }

    /// Returns true if the footer shows that all rows of `object` are in the time range. An unreadable footer gives
    /// false, and the scan of the object then reports the error.
    async fn is_within(&self, object: &Object, times: &Times) -> bool {
        let Ok(footer) = self.open(object.meta.clone()).reader().get_metadata(None).await else { return false };
        let mut bounds = footer.row_groups().iter().map(|group| footers::bounds(group, TIME));
        bounds.all(|bounds| {
            bounds.zip(times.range()).is_some_and(|((min, max), (first, last))| first <= min && max <= last)
        })
    }
}

/// Returns a plan that summarises the spans which pass `filters`.
async fn computed(
    state: &dyn Session,
    spans: Arc<dyn TableProvider>,
    filters: &[Expr],
    columns: Vec<usize>,
) -> Result<Arc<dyn ExecutionPlan>> {
    let scan = LogicalPlanBuilder::scan(Table::Spans.name(), provider_as_source(spans), None)?;
    let wanted = unnormalize_cols(filters.to_vec()).into_iter().try_fold(scan, LogicalPlanBuilder::filter)?;
    let plan = wanted.project(SPAN_COLUMNS.map(col))?.build()?;
    let input = state.create_physical_plan(&plan).await?;
    let partitions = input.output_partitioning().partition_count().max(1);
    let schema = Arc::new(trace_summary::schema().project(&columns)?);
    let output = Arc::clone(&schema);
    let through = move |spans: SendableRecordBatchStream, context: &TaskContext| -> SendableRecordBatchStream {
        let chunk_bytes = CHUNK_BYTES_MAX.min(bytes_max(context) / 4 / partitions);
        let columns = columns.clone();
        let rows = summarized(spans, chunk_bytes).map(move |rows| Ok(rows?.project(&columns)?));
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&output), rows))
    };
    Ok(PassThrough::reshaping("SummarizeTraces", input, schema, Arc::new(through)))
}

fn summarized(spans: SendableRecordBatchStream, chunk_bytes: usize) -> impl Stream<Item = Result<RecordBatch>> {
    let chunks = stream::try_unfold(spans.fuse(), move |mut spans| async move {
        let mut chunk = Vec::new();
        let mut bytes = 0;
        while bytes <= chunk_bytes
            && let Some(batch) = spans.try_next().await?
        {
            bytes += batch.get_array_memory_size();
            chunk.push(batch);
        }
        let rows: Vec<Result<_>> = trace_summary::summarize(&chunk)?.into_iter().map(|(_, rows)| Ok(rows)).collect();
        Result::<_>::Ok((!chunk.is_empty()).then(|| (stream::iter(rows), spans)))
    });
    chunks.try_flatten()
}
