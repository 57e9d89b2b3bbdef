//! Presents the table `metrics` as if all its rows were rollups. Stored rollups are read where they exist, and every
//! other row of `metrics` is converted into a rollup of one row.
//!
//! When the small objects of an hour are merged into a large one, its rollups are stored beside it. Newer rows have no
//! rollup yet. A query that adds up this table's totals gets the same result either way, but reads far fewer rows where
//! rollups exist.
//!
//! **Invariant.** The table covers exactly the rows that the same query sees in `metrics`. A rollup is read only in
//! place of the merged object that it summarises, and only if the time range includes that object's whole hour.
use crate::scan::forward::forward_scan;
use crate::scan::objects::{Object, Reading, summary_of};
use crate::scan::partition::Pruning;
use crate::scan::predicate::Predicate;
use crate::scan::restricted::is_of_times;
use crate::scan::snapshot::Sources;
use crate::scan::table::FactTable;
use crate::scan::time_range::Times;
use crate::scan::unpartitioned::file_schema;
use arrow::datatypes::{DataType, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::DFSchema;
use datafusion::datasource::table_schema::TableSchema;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType, cast, ident};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::union::UnionExec;
use metlog_catalog::Side;
use metlog_catalog::rollup::{self, Combine, MEASURES, Resolution};
use metlog_model::table::Table;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The rollup table for one query. Filters may refer only to the time and to the columns that identify a series.
#[derive(Debug)]
pub(crate) struct Rollups {
    resolution: Resolution,
    schema: TableSchema,
    sources: Arc<Sources>,
}

impl Rollups {
    pub(crate) fn new(resolution: Resolution, sources: Arc<Sources>) -> Rollups {
        let partition = file_schema(Table::Metrics).table_partition_cols().to_vec();
        let schema = TableSchema::builder(rollup::schema()).with_table_partition_cols(partition).build();
        Rollups { resolution, schema, sources }
    }

    fn rows(&self) -> FactTable {
        FactTable::new(Table::Metrics, Arc::clone(&self.sources))
    }
}

impl TableProvider for Rollups {
    fn schema(&self) -> SchemaRef {
        Arc::clone(self.schema.table_schema())
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        self.rows().supports_filters_pushdown(filters)
    }

    forward_scan!(Rollups::plan_scan);
}

impl Rollups {
    async fn plan_scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let schema = self.schema();
        let times = Times::from_filters(Table::Metrics.definition().time, filters);
        let columns = projection.cloned().unwrap_or_else(|| (0..schema.fields().len()).collect());
        let (_, warehouse) = self.sources.get().await?;
        let objects = warehouse.list(Table::Metrics, &Pruning::new(state, &schema, filters)).await?;
        // Read the rollups of the objects whose whole hour is in the time range. `rest` is `metrics` without these
        // objects.
        let within = objects.into_iter().filter(|object| times.hold_throughout(object.path.partition));
        let rollup = |object: Object| summary_of(&object, object.side(Side::Rollup(self.resolution)), warehouse.gaps());
        let stored: Vec<Object> = within.filter_map(rollup).collect();
        let rest = self.rows().without(stored.iter().map(|of| of.path.clone()));
        let names: Vec<&str> = columns.iter().map(|at| schema.field(*at).name().as_str()).collect();
        let mut plans = vec![unrolled(state, &rest, &names, filters).await?];
        if !stored.is_empty() {
            let filters_first =
                !filters.iter().all(|filter| is_of_times(Table::Metrics, &Predicate::from_expr(filter)));
            let reading = Reading { projection: Some(columns), filters_first, ..Reading::default() };
            plans.push(warehouse.read(state, self.schema.clone(), stored, reading)?);
        }
        UnionExec::try_new(plans)
    }
}

/// Returns a plan that converts each of `rows` into a rollup of one row, with the columns `names`.
async fn unrolled(
    state: &dyn Session,
    rows: &FactTable,
    names: &[&str],
    filters: &[Expr],
) -> Result<Arc<dyn ExecutionPlan>> {
    // For a single row, a count is 1, or 0 for a null. Every other total, such as a sum or a maximum, is the row's own
    // value.
    let value = |name: &&str| match MEASURES.iter().find(|measure| measure.name == *name) {
        Some(it) if it.combine == Combine::Count => cast(ident(it.source).is_not_null(), DataType::Float64),
        Some(it) => ident(it.source),
        None => ident(*name),
    };
    let values: Vec<Expr> = names.iter().map(value).collect();
    let schema = rows.schema();
    let read = values.iter().flat_map(Expr::column_refs).map(|column| schema.index_of(&column.name));
    let read = Vec::from_iter(read.collect::<Result<BTreeSet<usize>, _>>()?);
    let input = rows.scan(state, Some(&read), filters, None).await?;
    let schema = DFSchema::try_from(input.schema())?;
    let column = |(value, name): (Expr, &&str)| Ok((state.create_physical_expr(value, &schema)?, (*name).to_owned()));
    let columns = values.into_iter().zip(names).map(column).collect::<Result<Vec<_>>>()?;
    Ok(Arc::new(ProjectionExec::try_new(columns, input)?))
}
