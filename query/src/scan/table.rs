//! A table: the union of its hot and stored rows, with each message appearing once.
//!
//! This relies on taking the hot rows first and listing the store second. A segment stored in between appears in both,
//! and its objects are hidden; one stored earlier is in the listing, whatever the listener releases afterwards.
use crate::scan::hot;
use crate::scan::map_values::Wanted;
use crate::scan::partition::Pruning;
use crate::scan::restricted::is_of_times;
use crate::scan::snapshot::Shared;
use crate::scan::time_range::{self, Times};
use crate::scan::trace_index;
use crate::scan::warehouse::{Object, Reading, Warehouse, file_schema};
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use datafusion::catalog::{Session, TableProvider};
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::union::UnionExec;
use metlog_schemas::object_path::ObjectPath;
use metlog_schemas::table::Table;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// A table as one query sees it.
pub(crate) struct FactTable {
    table: Table,
    schema: SchemaRef,
    warehouse: Warehouse,
    /// State shared by all tables in the query.
    shared: Arc<Shared>,
    /// Objects that are not read.
    left_out: BTreeSet<ObjectPath>,
}

impl FactTable {
    pub(crate) fn new(table: Table, warehouse: Warehouse, shared: Arc<Shared>) -> FactTable {
        let schema = Arc::clone(file_schema(table).table_schema());
        FactTable { table, schema, warehouse, shared, left_out: BTreeSet::new() }
    }

    /// The same without the rows of these objects.
    pub(crate) fn without(self, objects: impl Iterator<Item = ObjectPath>) -> FactTable {
        FactTable { left_out: objects.collect(), ..self }
    }
}

impl fmt::Debug for FactTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FactTable").field(&self.table.name()).finish()
    }
}

#[async_trait]
impl TableProvider for FactTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    /// Time ranges are applied here. Other filters prune objects, row groups and pages; the rows are filtered higher up
    /// in the plan.
    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let time = self.table.definition().time;
        let of = |filter: &&Expr| match time_range::is_exact(time, filter) {
            true => TableProviderFilterPushDown::Exact,
            false => TableProviderFilterPushDown::Inexact,
        };
        Ok(filters.iter().map(of).collect())
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let hot = self.shared.hot().await?;
        let pruning = Pruning::new(state, &self.schema, filters);
        let first_segment = hot.map(|hot| hot.snapshot.first_segment());
        let indexed = match trace_index::wanted(filters).filter(|_| self.table == Table::Spans) {
            Some(ids) => self.warehouse.with_traces(state, &ids, first_segment).await?,
            None => None,
        };
        let is_lookup = indexed.is_some() && filters.iter().all(trace_index::is_only_ids);
        let mut objects = match indexed {
            Some(objects) => self.warehouse.of_interest(objects, &pruning)?,
            None => self.warehouse.list(self.table, &pruning, first_segment).await?,
        };
        let time = self.table.definition().time;
        let times = Times::of(time, filters);
        objects.retain(|object| !self.left_out.contains(&object.path));
        let wanted = Wanted::of(filters, time, times.range()).map(Arc::new);
        let is_selective = wanted.is_some() || (self.table == Table::Spans && !filters.is_empty());
        let warehouse = if is_selective { self.warehouse.selective(wanted) } else { self.warehouse.clone() };
        let columns = times.columns(&self.schema, time, projection)?;
        // The limit counts rows that pass the filter, not rows read.
        let limit_below = limit.filter(|_| times.is_empty());
        let mut inputs: Vec<Arc<dyn ExecutionPlan>> = Vec::new();
        if let Some(hot) = hot {
            objects.retain(|object| !hot.covers(&object.path));
            let partitions = state.config().target_partitions();
            inputs.extend(hot::plan::scan(hot, self.table, &self.schema, columns.as_ref(), limit_below, partitions)?);
        }
        // Most rows in the remaining objects fall within the requested time range.
        let filters_first = !filters.iter().all(|filter| is_of_times(self.table, filter));
        let is_within = |object: &Object| object.path.partition.hour().is_some_and(|hour| times.hold_throughout(hour));
        let (within, others): (Vec<Object>, Vec<Object>) = objects.into_iter().partition(is_within);
        if !others.is_empty() {
            let reading = Reading { projection: columns, limit: limit_below, filters_first };
            inputs.push(warehouse.scan(state, self.table, others, reading)?);
        }
        if !inputs.is_empty() {
            let width = projection.map(Vec::len);
            inputs = vec![times.apply(state, UnionExec::try_new(inputs)?, width)?];
        }
        if !within.is_empty() {
            let reading = Reading { projection: projection.cloned(), limit, filters_first };
            inputs.push(match trace_index::wanted(filters).filter(|_| is_lookup) {
                Some(ids) => warehouse.scan_traces(state, within, ids, reading).await?,
                None => warehouse.scan(state, self.table, within, reading)?,
            });
        }
        match inputs.len() {
            0 => {
                let schema = projection.map_or_else(|| Ok(self.schema()), |p| self.schema.project(p).map(Arc::new))?;
                Ok(Arc::new(EmptyExec::new(schema)))
            }
            _ => UnionExec::try_new(inputs),
        }
    }
}
