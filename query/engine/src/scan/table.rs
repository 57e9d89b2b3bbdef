//! Plans the scan of a table as the union of stored rows and hot rows.
//!
//! Each row appears once, because a query fixes its hot rows first and lists the store second. A segment that is stored
//! between the two steps appears in both, so that segment's objects are hidden. A segment that was stored earlier is in
//! the listing, so it does not matter if the listener has dropped that segment's rows.
use crate::scan::forward::forward_scan;
use crate::scan::hot;
use crate::scan::hot::external::External;
use crate::scan::objects::estimate::{self, Extent, HasJoin};
use crate::scan::objects::{Object, Reading, TimeBounds, count_pieces};
use crate::scan::partition::{Hours, Pruning, WantedRows};
use crate::scan::peers::newest::PeerPortion;
use crate::scan::predicate::{Predicate, substrings, terms};
use crate::scan::restricted::{is_of_times, may_be_visible};
use crate::scan::snapshot::Sources;
use crate::scan::time_range::{self, Times};
use crate::scan::trace_index;
use crate::scan::unpartitioned::file_schema;
use arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::union::UnionExec;
use futures::future::join_all;
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metlog_model::time::{Hour, MINUTE};
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most large objects whose footers are fetched in order to sort them by time, in a search for the newest rows.
const ORDERED_OBJECTS_MAX: usize = 64;

/// Objects that end before the time range are dropped from the scan only if the range is at most this long.
///
/// In a longer range, dropping these few objects saves little, and would defeat the cache of aggregates. That cache
/// finds a result by the exact group of objects that it was computed from. As a dashboard's range slides forward, the
/// oldest group would lose an object at each refresh, and so would never be found in the cache.
const SHORT_RANGE_MICROS: i64 = 30 * MINUTE;

/// A table of hot and stored rows, as one query sees it.
#[derive(Debug)]
pub(crate) struct FactTable {
    table: Table,
    schema: SchemaRef,
    sources: Arc<Sources>,
    /// Objects that are not read, because the caller covers their rows in another way.
    left_out: BTreeSet<ObjectPath>,
    /// Hours whose objects are not even listed.
    left_out_hours: BTreeSet<Hour>,
}

impl FactTable {
    pub(crate) fn new(table: Table, sources: Arc<Sources>) -> FactTable {
        let schema = Arc::clone(file_schema(table).table_schema());
        FactTable { table, schema, sources, left_out: BTreeSet::new(), left_out_hours: BTreeSet::new() }
    }

    /// Leaves the rows of these objects out of the table.
    pub(crate) fn without(self, objects: impl Iterator<Item = ObjectPath>) -> FactTable {
        FactTable { left_out: objects.collect(), ..self }
    }

    /// Leaves the rows of all objects of these hours out of the table.
    pub(crate) fn without_hours(self, left_out_hours: BTreeSet<Hour>) -> FactTable {
        FactTable { left_out_hours, ..self }
    }
}

impl TableProvider for FactTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    /// The scan applies time ranges exactly. Other filters only prune objects, row groups and pages, so DataFusion must
    /// apply these filters again.
    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let time = self.table.definition().time;
        let of = |filter: &&Expr| match time_range::is_exact(time, filter) {
            true => TableProviderFilterPushDown::Exact,
            false => TableProviderFilterPushDown::Inexact,
        };
        Ok(filters.iter().map(of).collect())
    }

    forward_scan!(FactTable::plan_scan);
}

impl FactTable {
    async fn plan_scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let (hot, warehouse) = self.sources.get().await?;
        let pruning = Pruning::new(state, &self.schema, filters).without(self.left_out_hours.clone());
        let predicates = Predicate::of_filters(filters);

        // Choose the objects: from the trace index, which maps trace ids to objects, if the filters name traces, and
        // otherwise by listing the hours.
        let traces = trace_index::wanted(&predicates).filter(|_| self.table == Table::Spans);
        let indexed = match &traces {
            Some(ids) => warehouse.with_traces(state, ids).await?,
            None => None,
        };
        let is_lookup = indexed.is_some() && predicates.iter().all(trace_index::is_only_ids);
        let mut objects = match indexed {
            Some(objects) => pruning.keep(objects, |object| Hours::of_partition(object.path.partition))?,
            None => warehouse.list(self.table, &pruning).await?,
        };
        objects.retain(|object| !self.left_out.contains(&object.path));

        let time = self.table.definition().time;
        let times = Times::from_filters(time, filters);
        // For some objects the warehouse has recorded the earliest and latest time. Drop those that lie outside the
        // range.
        let times_of = |object: &Object| warehouse.contents(object)?.times;
        if let Some((first, last)) = times.range() {
            let is_short = last.min(chrono::Utc::now().timestamp_micros()).saturating_sub(first) <= SHORT_RANGE_MICROS;
            let is_outside = |(earliest, latest): (i64, i64)| last < earliest || (is_short && latest < first);
            objects.retain(|it| times.hold_throughout(it.path.partition) || !times_of(it).is_some_and(is_outside));
        }

        // A search for the newest rows goes back in steps, and each step scans one stretch of hours. With a join, it
        // scans all hours at once. Either scan reads the newest objects first, and so needs each object's latest time.
        let join = state.config().get_extension::<HasJoin>();
        let is_newest_first =
            pruning.has_stretch() || join.as_ref().is_some_and(|it| it.newest_first == Some(self.table));
        let ordered = if is_newest_first { objects.as_slice() } else { &[] };
        let latest_times = Arc::new(ordered.iter().filter_map(|it| Some((it.path.clone(), times_of(it)?.1))).collect());

        let reading = Reading {
            // `filters_first` makes the reader filter before it decodes the other columns. That is not worthwhile for a
            // time filter alone, because most rows of the remaining objects pass. The exception is a search for the
            // newest messages. There, a separate filter node would hold rows back until it has a full batch, and the
            // sort would learn too late that no older rows are needed.
            filters_first: !predicates.iter().all(|predicate| is_of_times(self.table, predicate))
                || self.sources.permissions().is_restricted()
                || (self.table == Table::Messages && pruning.has_stretch()),
            is_selective: (self.table == Table::Spans || self.table.definition().series().is_some())
                && !filters.is_empty(),
            required: terms::clauses(&predicates).into(),
            times: times.range().map(|(first, last)| TimeBounds { column: time, first, last }),
            newest_first_by: is_newest_first.then_some(time),
            newest_rows: state.config().get_extension::<WantedRows>().map_or(0, |wanted| wanted.0),
            latest_times,
            has_join: join.is_some(),
            ..Reading::default()
        };

        if is_newest_first {
            // A large object has been merged from many small ones, and its name does not say how new its rows are. So
            // load its Parquet footer into the cache, where the scan looks up the times. Errors are ignored here,
            // because the scan reports them.
            let unknown = objects.iter().rev().filter(|object| !reading.latest_times.contains_key(&object.path));
            let large = unknown.filter(|object| count_pieces(object) > 1).take(ORDERED_OBJECTS_MAX);
            let mut readers = Vec::from_iter(large.map(|object| warehouse.open(object.meta.clone()).reader()));
            let without_page_index = ArrowReaderOptions::new();
            join_all(readers.iter_mut().map(|reader| reader.get_metadata(Some(&without_page_index)))).await;
        }

        let external = state.config().get_extension::<External>();
        // A join needs an estimate of the number of rows. No estimate is made if the query has *external* rows, such as
        // those of log files that are queried directly.
        let estimate = (reading.has_join && external.is_none()).then(|| {
            let hot_batches = hot.map_or(0, |hot| hot.snapshot.batches(self.table));
            let cold_segments = hot.map_or(0, |hot| hot.snapshot.cold());
            let is_lookup = is_lookup || !reading.required.is_empty();
            Extent { objects: &objects, hot_batches, cold_segments, is_lookup }.rows()
        });

        let columns = times.columns(&self.schema, time, projection)?;
        // The limit counts rows that pass the time filter. An input of that filter gets no limit, because the filter
        // may drop some of its rows.
        let limit_below = limit.filter(|_| times.is_empty());

        // First come the inputs that need the time filter: hot rows, external rows, and the objects of hours that may
        // be only partly in the time range (`others`). The objects `within` the range are added after the filter.
        let mut inputs: Vec<Arc<dyn ExecutionPlan>> = Vec::new();
        if let Some(hot) = hot.filter(|_| pruning.keeps_unpartitioned()) {
            let partitions = state.config().target_partitions();
            let visible = may_be_visible(self.table, self.sources.permissions());
            let predicates: Vec<_> =
                predicates.iter().cloned().chain(visible.as_ref().map(Predicate::from_expr)).collect();
            let rows =
                hot::plan::scan(hot, self.table, &self.schema, columns.as_ref(), &predicates, limit_below, partitions);
            inputs.extend(rows.await?);
        }

        // A search for the newest rows reads hot rows only in its first step, for which `keeps_unpartitioned` is true.
        // In that step, each peer sends only its newest rows. A later step has a `portion` if it must fetch the peers'
        // remaining rows.
        let portion = state.config().get_extension::<PeerPortion>();
        if let Some(peers) = self.sources.peers().await?.filter(|_| pruning.keeps_unpartitioned() || portion.is_some())
        {
            inputs.extend(peers.scan(self.table, &self.schema, columns.as_ref(), &times, &predicates, portion)?);
        }

        if let Some(external) = external.filter(|_| self.table == Table::Messages && pruning.keeps_unpartitioned()) {
            let texts = substrings::in_payload(&predicates);
            inputs.push(external.scan(&self.schema, columns.as_ref(), self.sources.keys().cloned(), texts)?);
        }

        let (within, others): (Vec<Object>, Vec<Object>) =
            objects.into_iter().partition(|object| times.hold_throughout(object.path.partition));

        if !others.is_empty() {
            let reading = Reading { projection: columns, limit: limit_below, ..reading.clone() };
            inputs.push(warehouse.scan(state, self.table, others, reading)?);
        }
        if !inputs.is_empty() {
            let width = projection.map(Vec::len);
            inputs = vec![times.apply(state, UnionExec::try_new(inputs)?, width)?];
        }

        if !within.is_empty() {
            let reading = Reading { projection: projection.cloned(), limit, ..reading };
            inputs.push(match traces.filter(|_| is_lookup) {
                Some(ids) => warehouse.scan_traces(state, within, ids, reading).await?,
                None => warehouse.scan(state, self.table, within, reading)?,
            });
        }

        match inputs.len() {
            0 => {
                let schema = projection.map_or_else(|| Ok(self.schema()), |p| self.schema.project(p).map(Arc::new))?;
                Ok(Arc::new(EmptyExec::new(schema)))
            }
            _ => Ok(estimate.into_iter().fold(UnionExec::try_new(inputs)?, estimate::attach)),
        }
    }
}
