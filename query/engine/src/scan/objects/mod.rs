//! The plan node that reads stored objects.
//!
//! DataFusion's own scan opens one file at a time in each partition, copies the list of files at every step of
//! planning, and stops at the first file that fails. This node leaves filters, projections and decoding to DataFusion,
//! but decides which objects are open ([`batches`]) and how bytes are fetched ([`reader`]). Conditions on texts and
//! maps are applied before DataFusion decodes anything ([`search`]).
mod batches;
pub(crate) mod estimate;
mod join_keys;
pub(crate) mod metrics;
mod piece;
pub(crate) mod reader;
pub(crate) mod search;
pub(crate) mod series;
pub(crate) mod share;

pub(crate) use batches::{count_pieces, piece_bytes};

use crate::functions::short_circuit::fallible::can_fail_physical;
use crate::functions::short_circuit::lenient;
use crate::memory::batches::measured;
use crate::scan::predicate::terms::Clause;
use crate::scan::store::{Gaps, QueryStore};
use batches::{ObjectBatches, Queue};
use datafusion::common::config::{ConfigOptions, TableParquetOptions};
use datafusion::common::tree_node::{TreeNodeIterator, TreeNodeRecursion};
use datafusion::common::{Statistics, internal_datafusion_err};
use datafusion::datasource::listing::PartitionedFile;
use datafusion::datasource::physical_plan::parquet::ParquetAccessPlan;
use datafusion::datasource::physical_plan::{FileGroup, FileScanConfig, FileScanConfigBuilder, ParquetSource};
use datafusion::datasource::source::{DataSource, DataSourceExec, OpenArgs};
use datafusion::datasource::table_schema::TableSchema;
use datafusion::error::Result;
use datafusion::execution::object_store::{ObjectStoreRegistry, ObjectStoreUrl};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::projection::ProjectionExprs;
use datafusion::physical_expr::utils::reassign_expr_columns;
use datafusion::physical_expr::{EquivalenceProperties, Partitioning, PhysicalExpr};
use datafusion::physical_plan::coop::make_cooperative;
use datafusion::physical_plan::execution_plan::SchedulingType;
use datafusion::physical_plan::filter_pushdown::{FilterPushdownPropagation, PushedDown};
use datafusion::physical_plan::metrics::ExecutionPlanMetricsSet;
use datafusion::physical_plan::{DisplayFormatType, ExecutionPlan};
use futures::TryStreamExt;
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metrics::ScanMetrics;
use object_store::{ObjectMeta, ObjectStore};
use search::tally::Totals;
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use url::Url;

/// Opening an object costs about as much as reading this many bytes.
pub(crate) const OPEN_BYTES: u64 = 64 << 10;

/// The only URL that plans use; see [`OnlyStore`].
const URL: &str = "metlog://warehouse";

/// The most objects that `explain verbose` lists by name.
const NAMED_MAX: usize = 1_000;

/// A stored object, shared between the listing and the scans.
pub(crate) type Object = Arc<metlog_catalog::Object>;

/// Returns the stored file `summary` as an `Object` that has the partition and name of `object`, which it summarises.
///
/// A summary is a small object that some queries can read in place of the object itself, such as a list of the time
/// series in it, or a rollup with its totals by minute. Returns `None` if there is no `summary`, or if the query has
/// found the summary unreadable.
pub(crate) fn summary_of(object: &Object, summary: Option<&ObjectMeta>, gaps: &Gaps) -> Option<Object> {
    let meta = summary.filter(|meta| gaps.sides.allows(&meta.location))?.clone();
    Some(Arc::new(metlog_catalog::Object { path: object.path.clone(), meta, sides: Vec::new(), is_summary: true }))
}

/// An inclusive range of a time column, in µs since 1970.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TimeBounds {
    pub(crate) column: &'static str,
    pub(crate) first: i64,
    pub(crate) last: i64,
}

/// What to read from objects, and how.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reading {
    /// Column indices; `None` means all.
    pub(crate) projection: Option<Vec<usize>>,
    /// The number of rows after which the scan may stop.
    pub(crate) limit: Option<usize>,
    /// Whether to read the filter columns first, and then only the matching parts of the other columns. For each large
    /// object, this costs an extra request per condition. But it can save much decoding: the lookup of one trace, for
    /// example, decodes only about ten of a row group's 131,072 rows.
    pub(crate) filters_first: bool,
    /// True if few rows are wanted, so that the page index is worth loading.
    pub(crate) is_selective: bool,
    /// The values and substrings that a row must contain to pass the filters.
    pub(crate) required: Arc<[Clause]>,
    /// The time range that the filters allow, if there is one.
    pub(crate) times: Option<TimeBounds>,
    /// The rows to read from particular objects. An object without an entry is read whole.
    pub(crate) rows: Arc<BTreeMap<ObjectPath, ParquetAccessPlan>>,
    /// The time column, if the query wants the newest rows. Newer rows are then read first, so that older rows can be
    /// skipped.
    pub(crate) newest_first_by: Option<&'static str>,
    /// How many of the newest rows the query wants, or 0 if a join between the scan and the sort makes that unknown.
    pub(crate) newest_rows: usize,
    /// The latest time in each object, where the catalog knows it. Used to order the objects for `newest_first_by`.
    pub(crate) latest_times: Arc<BTreeMap<ObjectPath, i64>>,
    /// True if the query has a join, whose keys may narrow the scan.
    pub(crate) has_join: bool,
    /// Set if one output row may stand for several stored rows. Says which output columns then hold the count and the
    /// other totals of these rows; see [`search::tally`].
    pub(crate) totals: Option<Totals>,
    /// Set if the scan reads chosen time series for a chart, without an SQL query. Says which series and times.
    pub(crate) series: Option<Arc<series::SeriesFilter>>,
}

/// A scan of objects, in no particular order.
#[derive(Debug, Clone)]
pub(crate) struct ObjectScan {
    /// The columns, filter and limit. The configuration's list of files is empty, because the objects are in `listed`.
    config: FileScanConfig,
    /// Filters that the scan applies itself, expressed on the table's columns. These are filters on maps, which
    /// DataFusion's reader does not accept, and filters that can fail.
    ///
    /// There may also be dynamic filters. When the scan starts, a join's filter is replaced by a list of the keys that
    /// the join has found; see [`join_keys`].
    conditions: Vec<Arc<dyn PhysicalExpr>>,
    reading: Reading,
    store: Arc<QueryStore>,
    /// All objects of the scan as it was planned. A scan may later be split into several, which all keep this whole
    /// list.
    listed: Arc<[Object]>,
    /// The range of `listed` that this scan reads.
    share: Range<usize>,
    /// The range of pieces that this scan reads, counted from the first piece of the first object in `share`.
    pieces: Range<usize>,
    partitions: usize,
    metrics: Arc<ScanMetrics>,
}

impl ObjectScan {
    /// Returns the scan that reads `objects`. If `schema` has partition columns, the values come from the objects'
    /// paths.
    ///
    /// # Errors
    /// If the projection names a column that the schema lacks.
    pub(crate) fn new(
        options: &ConfigOptions,
        store: Arc<QueryStore>,
        schema: TableSchema,
        objects: Vec<Object>,
        reading: Reading,
    ) -> Result<ObjectScan> {
        let mut global = options.execution.parquet.clone();
        global.pushdown_filters = reading.filters_first;
        let source = ParquetSource::new(schema)
            .with_table_parquet_options(TableParquetOptions { global, ..TableParquetOptions::default() });
        let config = FileScanConfigBuilder::new(ObjectStoreUrl::parse(URL)?, Arc::new(source))
            .with_projection_indices(reading.projection.clone())?
            .with_limit(reading.limit)
            .build();
        let pieces = 0..objects.iter().map(count_pieces).sum();
        let partitions = pieces.len().clamp(1, options.execution.target_partitions);
        let share = 0..objects.len();
        let listed = objects.into();
        let metrics = Arc::default();
        let conditions = Vec::new();
        Ok(ObjectScan { config, conditions, reading, store, listed, share, pieces, partitions, metrics })
    }

    /// Returns the scan that `plan` runs, or `None` if `plan` is another kind of node.
    pub(crate) fn from_plan(plan: &Arc<dyn ExecutionPlan>) -> Option<&ObjectScan> {
        plan.downcast_ref::<DataSourceExec>()?.data_source().downcast_ref()
    }

    /// Returns the scan's columns, filter and limit.
    pub(crate) fn config(&self) -> &FileScanConfig {
        &self.config
    }

    /// Returns the filters that the scan applies in addition to the filter in [`ObjectScan::config`].
    pub(crate) fn conditions(&self) -> &[Arc<dyn PhysicalExpr>] {
        &self.conditions
    }

    /// Returns the objects that the scan reads, oldest hour first.
    pub(crate) fn objects(&self) -> &[Object] {
        &self.listed[self.share.clone()]
    }

    /// Returns an object's footer if the footer is cached. Makes no request.
    pub(crate) fn known_footer(&self, object: &Object) -> Option<Arc<parquet::file::metadata::ParquetMetaData>> {
        reader::OpenObject::new(Arc::clone(&self.store), object.meta.clone()).cached_footer()
    }

    /// Counts the objects whose first piece this scan reads, so that an object split between scans is counted once.
    pub(crate) fn count_objects(&self) -> usize {
        self.share.len() - usize::from(self.pieces.start > 0)
    }

    /// Returns a copy of this scan that reads only `pieces` of `objects`, in at most `partitions_max` partitions.
    pub(crate) fn of_pieces(&self, objects: Range<usize>, pieces: Range<usize>, partitions_max: usize) -> ObjectScan {
        let partitions = pieces.len().clamp(1, partitions_max);
        let share = self.share.start + objects.start..self.share.start + objects.end;
        ObjectScan { share, pieces, partitions, metrics: Arc::default(), ..self.clone() }
    }

    /// Returns a *tallying* version of this scan, which may output one row with a count for a group of stored rows that
    /// the query cannot tell apart. For example, a count by logger needs only one row per logger.
    ///
    /// The new scan outputs `columns` and also applies `conditions`. Both refer to this scan's present output. Returns
    /// `None` if the expressions need more of a row than such a combined row keeps, or if there is nothing to group by.
    pub(crate) fn tallied(
        &self,
        columns: &ProjectionExprs,
        conditions: &[Arc<dyn PhysicalExpr>],
        totals: Totals,
    ) -> Option<Arc<dyn ExecutionPlan>> {
        let is_by_time = matches!(self.objects().first()?.path.table, Table::Messages | Table::Spans);
        (is_by_time && self.reading.rows.is_empty()).then_some(())?;
        let source = &self.config.file_source;
        let table = source.table_schema().table_schema();
        let on_table =
            |condition| reassign_expr_columns(source.projection()?.unproject_expr(condition).ok()?, table).ok();
        let conditions: Vec<_> = conditions.iter().map(on_table).collect::<Option<_>>()?;
        let mut scan = self.clone();
        scan.config.file_source = source.try_pushdown_projection(columns).ok()??;
        let columns = Vec::from_iter(scan.config.file_source.projection()?.expr_iter());
        totals.can_describe(&columns, &conditions, table).then_some(())?;
        scan.conditions.extend(conditions);
        scan.reading.totals = Some(totals);
        Some(DataSourceExec::from_data_source(scan))
    }

    /// Returns true for the dynamic filter of a sort with a limit, if the sort key is a map entry. The sort tightens
    /// such a filter while the scan runs.
    fn is_sort_by_field(&self, filter: &Arc<dyn PhysicalExpr>) -> bool {
        let table = self.config.file_source.table_schema().table_schema();
        !self.reading.has_join
            && join_keys::is_dynamic(filter)
            && search::takes_fields(std::slice::from_ref(filter), table).unwrap_or(false)
    }

    /// Returns a copy of this scan with a configuration that DataFusion has changed.
    fn with_config(&self, config: &Arc<dyn DataSource>) -> Result<ObjectScan> {
        let config = config.downcast_ref::<FileScanConfig>().ok_or_else(|| internal_datafusion_err!("not a scan"))?;
        Ok(ObjectScan { config: config.clone(), ..self.clone() })
    }
}

impl DataSource for ObjectScan {
    fn open(&self, _: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        Err(internal_datafusion_err!("a scan of objects needs the queue that its partitions share"))
    }

    fn create_sibling_state(&self, _: &ConfigOptions) -> Option<Arc<dyn Any + Send + Sync>> {
        Some(Arc::new(Queue::new(self)))
    }

    fn open_with_args(&self, args: OpenArgs) -> Result<SendableRecordBatchStream> {
        let Some(queue) = args.sibling_state.and_then(|queue| queue.downcast::<Queue>().ok()) else {
            return self.open(args.partition, args.context);
        };
        queue.started.enter(args.partition)?;
        let scan = self.clone();
        let context = Arc::clone(&args.context);
        // A join's keys are known only when the join asks for the first row, so start lazily.
        let rows = futures::stream::once(async move { ObjectBatches::new(scan.with_join_keys()?, queue, &context) });
        Ok(make_cooperative(measured(self.config.projected_schema()?, rows.try_flatten(), &args.context)))
    }

    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        let separator = if format == DisplayFormatType::TreeRender { "\n" } else { ", " };
        write!(f, "objects={}{separator}", self.objects().len())?;
        self.conditions.iter().try_for_each(|condition| write!(f, "condition={condition}{separator}"))?;
        let named = self.objects().iter().take(NAMED_MAX);
        let mut config = self.config.clone();
        config.file_groups =
            vec![FileGroup::new(named.map(|object| PartitionedFile::new_from_meta(object.meta.clone())).collect())];
        DataSource::fmt_as(&config, format, f)
    }

    fn output_partitioning(&self) -> Partitioning {
        Partitioning::UnknownPartitioning(self.partitions)
    }

    fn eq_properties(&self) -> EquivalenceProperties {
        self.config.eq_properties()
    }

    fn scheduling_type(&self) -> SchedulingType {
        SchedulingType::Cooperative
    }

    fn partition_statistics(&self, _: Option<usize>) -> Result<Arc<Statistics>> {
        Ok(Arc::new(Statistics::new_unknown(self.config.projected_schema()?.as_ref())))
    }

    fn with_fetch(&self, limit: Option<usize>) -> Option<Arc<dyn DataSource>> {
        Some(Arc::new(self.with_config(&self.config.with_fetch(limit)?).ok()?))
    }

    fn fetch(&self) -> Option<usize> {
        self.config.limit
    }

    fn metrics(&self) -> ExecutionPlanMetricsSet {
        self.metrics.totals().into()
    }

    fn try_swapping_with_projection(&self, projection: &ProjectionExprs) -> Result<Option<Arc<dyn DataSource>>> {
        let Some(config) = self.config.try_swapping_with_projection(projection)? else { return Ok(None) };
        Ok(Some(Arc::new(self.with_config(&config)?)))
    }

    fn try_pushdown_filters(
        &self,
        filters: Vec<Arc<dyn PhysicalExpr>>,
        options: &ConfigOptions,
    ) -> Result<FilterPushdownPropagation<Arc<dyn DataSource>>> {
        let source = &self.config.file_source;
        let columns = source.projection();
        let table = source.table_schema().table_schema();
        let on_table = |filter: &Arc<dyn PhysicalExpr>| match columns {
            Some(columns) => reassign_expr_columns(columns.unproject_expr(filter)?, table),
            None => Ok(Arc::clone(filter)),
        };
        let unprojected = filters.iter().map(on_table).collect::<Result<Vec<_>>>()?;
        // DataFusion's reader may reorder filters. In `kind = 'number' and cast(value as int) > 5`, the cast could then
        // fail on a row that the first filter excludes. So for a filter that can fail, the reader gets only a lenient
        // form, which never fails and keeps at least the same rows.
        let fallible: Vec<bool> = unprojected.iter().map(|filter| can_fail_physical(filter, table)).collect();
        let offered =
            filters.into_iter().zip(&fallible).map(|(it, can_fail)| if *can_fail { lenient(&it) } else { it });
        let mut pushed = self.config.try_pushdown_filters(offered.collect(), options)?;
        let mut scan = pushed.updated_node.as_ref().map(|config| self.with_config(config)).transpose()?;
        // The scan can apply a filter itself, as one of its `conditions`, unless an index has already chosen the rows
        // or there is a limit. A filter that the scan takes over entirely is reported as pushed down. A dynamic filter,
        // which a join or sort fills in while the query runs, only helps to skip rows, and is not reported.
        let takes_conditions = self.reading.rows.is_empty() && self.config.limit.is_none();
        let takes_more = takes_conditions && self.reading.filters_first;
        for ((filter, can_fail), outcome) in unprojected.into_iter().zip(fallible).zip(&mut pushed.filters) {
            if can_fail || matches!(outcome, PushedDown::No) {
                *outcome = PushedDown::No;
                let has_join_keys = self.reading.has_join && !can_fail && join_keys::is_dynamic(&filter);
                if takes_more && search::depends_only_on_row(&filter) {
                    scan.get_or_insert_with(|| self.clone()).conditions.push(filter);
                    *outcome = PushedDown::Yes;
                } else if takes_conditions && (has_join_keys || self.is_sort_by_field(&filter)) {
                    scan.get_or_insert_with(|| self.clone()).conditions.push(filter);
                }
            }
        }
        Ok(FilterPushdownPropagation { updated_node: scan.map(|scan| Arc::new(scan) as _), ..pushed })
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.conditions.iter().apply_until_stop(&mut *visit)?.visit_sibling(|| self.config.apply_expressions(visit))
    }
}

/// A registry whose only store is the warehouse, so that DataFusion can open no other URL, not even a local file.
#[derive(Debug)]
pub(crate) struct OnlyStore(pub(crate) Arc<dyn ObjectStore>);

impl ObjectStoreRegistry for OnlyStore {
    fn register_store(&self, _url: &Url, store: Arc<dyn ObjectStore>) -> Option<Arc<dyn ObjectStore>> {
        Some(store)
    }

    fn get_store(&self, url: &Url) -> Result<Arc<dyn ObjectStore>> {
        match url.as_str().trim_end_matches('/') {
            URL => Ok(Arc::clone(&self.0)),
            other => datafusion::common::plan_err!("`{other}` cannot be read: only the warehouse can"),
        }
    }
}
