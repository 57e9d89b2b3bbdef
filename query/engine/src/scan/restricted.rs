//! Filters a table for a *restricted* user, who may see only the rows of some *loggers*, the programs or logs that rows
//! come from.
//!
//! The plan node that removes the other loggers' rows is a *barrier*: the optimiser can move nothing through it.
//! Statistics do not pass upwards, because they would reveal the number of hidden rows and the bounds of their values.
//! Limits do not pass downwards, and neither do the user's conditions. Below the barrier, a condition would run on
//! hidden rows, and could reveal one by taking long, or by failing as `cast(payload as int) > 0` does.
//!
//! The exceptions are conditions that compare a constant with the time, a trace id, or a column that identifies a time
//! series. These cannot fail, and so are applied below the barrier, where they reduce what is read.
//!
//! One more condition is applied below the barrier. The *listener*, the process that holds the rows that are not stored
//! yet, is told to send only the rows of visible loggers. That condition reveals nothing, because it does not come from
//! the query.
use crate::permissions::{Permissions, columns_of};
use crate::scan::forward::forward_scan;
use crate::scan::pass_through::PassThrough;
use crate::scan::predicate::Predicate;
use crate::scan::trace_index;
use crate::service;
use arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::DFSchema;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::functions::core::expr_fn::get_field;
use datafusion::functions::string::expr_fn::starts_with;
use datafusion::logical_expr::expr_rewriter::unnormalize_cols;
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType, ident, lit};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{ExecutionPlan, PhysicalExpr};
use futures::StreamExt;
use metlog_model::table::{Owner, PARTITION_COLUMNS, Table};
use std::fmt;
use std::sync::Arc;

/// A table restricted to the rows that a user may see.
pub(crate) struct Filtered {
    table: Table,
    /// What decides which logger a row belongs to.
    owner: Owner,
    inner: Arc<dyn TableProvider>,
    permissions: Arc<Permissions>,
}

impl Filtered {
    /// Wraps `inner` so that only permitted rows are visible. Returns `inner` itself for an unrestricted user, and
    /// `None` if a restricted user may not read the table at all.
    pub(crate) fn wrap(
        table: Table,
        inner: Arc<dyn TableProvider>,
        permissions: &Arc<Permissions>,
    ) -> Option<Arc<dyn TableProvider>> {
        if !permissions.is_restricted() {
            return Some(inner);
        }
        let owner = table.definition().owner?;
        Some(Arc::new(Filtered { table, owner, inner, permissions: Arc::clone(permissions) }))
    }
}

impl fmt::Debug for Filtered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Filtered").field(&self.table.name()).finish()
    }
}

impl TableProvider for Filtered {
    fn schema(&self) -> SchemaRef {
        self.inner.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let of = |filter: &&Expr| match is_harmless(self.table, filter) {
            true => TableProviderFilterPushDown::Inexact,
            false => TableProviderFilterPushDown::Unsupported,
        };
        Ok(filters.iter().map(of).collect())
    }

    forward_scan!(Filtered::plan_scan);
}

impl Filtered {
    async fn plan_scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let schema = self.schema();
        let wanted = projection.cloned().unwrap_or_else(|| (0..schema.fields().len()).collect());
        let filters: Vec<Expr> = filters.iter().filter(|filter| is_harmless(self.table, filter)).cloned().collect();
        let mut read = wanted.clone();
        let mut add = |name: &str| -> Result<()> {
            let at = schema.index_of(name)?;
            if !read.contains(&at) {
                read.push(at);
            }
            Ok(())
        };
        columns_of(self.table, self.owner).into_iter().try_for_each(&mut add)?;
        filters.iter().flat_map(Expr::column_refs).try_for_each(|column| add(&column.name))?;
        let mut plan = self.inner.scan(state, Some(&read), &filters, None).await?;
        if let Some(filter) = conjunction(unnormalize_cols(filters)) {
            let columns = DFSchema::try_from(plan.schema())?;
            plan = Arc::new(FilterExec::try_new(state.create_physical_expr(filter, &columns)?, plan)?);
        }
        let table = self.table;
        let permissions = Arc::clone(&self.permissions);
        let through =
            move |rows: SendableRecordBatchStream, _: &TaskContext| filter(rows, table, Arc::clone(&permissions));
        let plan = PassThrough::over("Permissions", plan, Arc::new(through));
        if read.len() == wanted.len() {
            return Ok(plan);
        }
        let names = plan.schema();
        let columns = (0..wanted.len()).map(|at| {
            let name = names.field(at).name();
            (Arc::new(Column::new(name, at)) as Arc<dyn PhysicalExpr>, name.clone())
        });
        Ok(Arc::new(ProjectionExec::try_new(columns.collect::<Vec<_>>(), plan)?))
    }
}

fn filter(rows: SendableRecordBatchStream, table: Table, permissions: Arc<Permissions>) -> SendableRecordBatchStream {
    let schema = rows.schema();
    let rows = rows.map(move |batch| Ok(permissions.filter(table, &batch?)?));
    Box::pin(RecordBatchStreamAdapter::new(schema, rows))
}

/// Returns a condition that holds for at least the rows that a restricted user may see, so that the listener need not
/// send other rows. Returns `None` for `metrics`, because no simple condition describes who owns a metric.
pub(crate) fn may_be_visible(table: Table, permissions: &Permissions) -> Option<Expr> {
    let loggers = permissions.loggers()?;
    let Owner::Column(owner) = table.definition().owner? else { return None };
    let is_allowed = |name: Expr| name.in_list(loggers.iter().map(|logger| lit(logger.as_str())).collect(), false);
    let by_owner = is_allowed(ident(owner));
    if table != Table::Messages {
        return Some(by_owner);
    }
    // A permitted name may also be that of a service. A message belongs to a service if one of its fields names the
    // service, or if a rule assigns the message's logger to the service.
    let by_field = is_allowed(get_field(ident("fields"), service::FIELD));
    let patterns = loggers.iter().flat_map(|name| service::rules().logger_patterns(name));
    let by_rules = patterns.map(|pattern| match pattern.strip_suffix('*') {
        Some(prefix) => starts_with(ident(owner), lit(prefix)),
        None => ident(owner).eq(lit(pattern)),
    });
    Some(by_rules.fold(by_owner.or(by_field), Expr::or))
}

/// Returns true for a condition that is safe to apply below the permission filter. Conditions on trace ids must be
/// allowed, or opening a trace would read all spans.
fn is_harmless(table: Table, filter: &Expr) -> bool {
    let predicate = Predicate::from_expr(filter);
    is_of_times(table, &predicate) || trace_index::is_only_ids(&predicate) || is_of_series(table, &predicate)
}

/// Returns true for a comparison of constants with the sort columns of a table of series. These must be allowed, or a
/// PromQL query for one metric would read the samples of all metrics.
fn is_of_series(table: Table, predicate: &Predicate) -> bool {
    let definition = table.definition();
    definition.series().is_some() && predicate.only_compares(&|column| definition.order.contains(&column))
}

/// Returns true for a comparison of the time or a partition column with constants. Such a comparison never fails, and
/// depends on nothing but a row's time.
pub(crate) fn is_of_times(table: Table, predicate: &Predicate) -> bool {
    let is_partition = |column: &str| PARTITION_COLUMNS.iter().any(|(name, _)| *name == column);
    predicate.only_compares(&|column| column == table.definition().time || is_partition(column))
}
