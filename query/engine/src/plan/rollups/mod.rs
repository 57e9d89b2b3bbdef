//! Makes aggregates over `metrics` read rollups instead of rows, where that gives the same result.
//!
//! A rollup combines each series' rows by minute or by hour. So a query that groups by `date_trunc('hour', timestamp)`
//! can use a rollup, but one that groups by ten seconds cannot. There are two conditions: no filter or group may
//! distinguish rows that the rollup combines ([`uniform`]), and each aggregate must follow from what the rollup holds
//! ([`measures`]). Any other query is left unchanged.
//!
//! [`counts`] has a similar rewrite for counts over hours with many objects.
pub(crate) mod counts;
mod measures;
mod uniform;

use crate::permissions::Permissions;
use crate::scan::restricted::Filtered;
use crate::scan::rollups::Rollups;
use crate::scan::snapshot::Sources;
use crate::scan::time_range;
use crate::walk::Walk;
use datafusion::common::NullHandling;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::datasource::provider_as_source;
use datafusion::error::Result;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::expr_rewriter::unnormalize_cols;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan, LogicalPlanBuilder, TableType, ident};
use measures::Outputs;
use metlog_catalog::rollup::Resolution;
use metlog_catalog::tally::TOKEN;
use metlog_model::table::Table;
use std::sync::Arc;
use uniform::is_uniform;

const TIME: &str = "timestamp";
/// The most nodes that inlining may add to an expression. Nested projections could otherwise make it grow
/// exponentially.
const INLINED_NODES_MAX: usize = 1_000;

/// Rewrites the aggregates of an optimised plan.
///
/// # Errors
/// Only if DataFusion rejects a rebuilt node, which would be a defect.
pub(crate) fn apply(
    plan: LogicalPlan,
    state: &SessionState,
    sources: &Arc<Sources>,
    permissions: &Permissions,
) -> Result<LogicalPlan> {
    plan.replace_up(|node| {
        let LogicalPlan::Aggregate(aggregate) = node else { return Ok(None) };
        let rewrite = |resolution| rewrite(aggregate, resolution, state, sources, permissions);
        Ok([Resolution::Hour, Resolution::Minute].into_iter().find_map(rewrite))
    })
}

fn rewrite(
    aggregate: &Aggregate,
    resolution: Resolution,
    state: &SessionState,
    sources: &Arc<Sources>,
    permissions: &Permissions,
) -> Option<LogicalPlan> {
    let input = Input::from_plan(&aggregate.input).filter(|input| input.table == Table::Metrics)?;
    let groups = input.inline_all(&aggregate.group_expr)?;
    let functions = input.inline_all(&aggregate.aggr_expr)?;
    let (times, filters): (Vec<_>, Vec<_>) = input.filters.into_iter().partition(|it| time_range::is_exact(TIME, it));
    if !groups.iter().chain(&filters).all(|expr| is_uniform(expr, resolution)) {
        return None;
    }
    let mut outputs = Outputs::new(resolution);
    let values = functions.iter().map(|function| outputs.value_of(function)).collect::<Option<Vec<_>>>()?;
    let group_name = |at: usize| format!("group{at}");
    let columns = (0..groups.len()).map(group_name).map(ident).chain(values).zip(aggregate.schema.iter());
    let columns = columns.map(|(value, (table, field))| value.alias_qualified(table.cloned(), field.name()));
    let groups = groups.into_iter().enumerate().map(|(at, group)| group.alias(group_name(at)));

    let rollups = Arc::new(Rollups::new(resolution, Arc::clone(sources)));
    let source = provider_as_source(Filtered::wrap(Table::Metrics, rollups, &Arc::new(permissions.clone()))?);
    // The scan must get the time range, which decides which rollups can be used.
    let mut plan = LogicalPlanBuilder::scan_with_filters("metric_rollups", source, None, times).ok()?;
    if let Some(filter) = conjunction(filters) {
        plan = plan.filter(filter).ok()?;
    }
    let plan = plan.aggregate(groups, outputs.aggregates).ok()?.project(columns).ok()?.build().ok()?;
    // The replacement must have the original's schema, because the nodes above are not rebuilt.
    state.optimize(&plan).ok().filter(|plan| plan.schema().fields() == aggregate.schema.fields())
}

/// A plan that only filters and projects one table, with the filters and columns expressed over the table's own
/// columns.
pub(super) struct Input<'p> {
    plan: &'p LogicalPlan,
    columns: Vec<Expr>,
    pub(super) filters: Vec<Expr>,
    pub(super) table: Table,
    /// True if the plan unnests `tokens`, and so has a row for each token of a message, in the column [`TOKEN`].
    is_by_token: bool,
}

impl<'p> Input<'p> {
    pub(super) fn from_plan(plan: &'p LogicalPlan) -> Option<Input<'p>> {
        let input = match plan {
            LogicalPlan::TableScan(scan) => {
                // The name alone is not enough: a `WITH RECURSIVE` query may be named like a stored table.
                let is_table = scan.source.table_type() == TableType::Base;
                let table = Table::from_name(scan.table_name.table()).filter(|_| is_table && scan.fetch.is_none())?;
                let columns = scan.projected_schema.fields().iter().map(|field| ident(field.name())).collect();
                let filters = unnormalize_cols(scan.filters.iter().cloned());
                Input { plan, columns, filters, table, is_by_token: false }
            }
            LogicalPlan::Filter(filter) => {
                let mut input = Input::from_plan(&filter.input)?;
                for condition in split_conjunction_owned(input.inline(&filter.predicate)?) {
                    if !input.filters.contains(&condition) {
                        input.filters.push(condition);
                    }
                }
                input
            }
            LogicalPlan::Projection(projection) => {
                let input = Input::from_plan(&projection.input)?;
                Input { columns: input.inline_all(&projection.expr)?, ..input }
            }
            LogicalPlan::SubqueryAlias(alias) => Input::from_plan(&alias.input)?,
            LogicalPlan::Unnest(unnest) if unnest.options.null_handling == NullHandling::Drop => {
                let input =
                    Input::from_plan(&unnest.input).filter(|it| it.table == Table::Messages && !it.is_by_token)?;
                let [(list, _)] = unnest.list_type_columns.as_slice() else { return None };
                if column_name(&input.columns[*list]) != Some("tokens") || !unnest.struct_type_columns.is_empty() {
                    return None;
                }
                let column = |at: &usize| if at == list { ident(TOKEN) } else { input.columns[*at].clone() };
                let columns = unnest.dependency_indices.iter().map(column).collect();
                Input { columns, is_by_token: true, ..input }
            }
            _ => return None,
        };
        Some(Input { plan, ..input })
    }

    pub(super) fn inline_all(&self, exprs: &[Expr]) -> Option<Vec<Expr>> {
        exprs.iter().map(|expr| self.inline(expr)).collect()
    }

    /// Rewrites an expression over the plan's output into one over the table, without aliases.
    fn inline(&self, expr: &Expr) -> Option<Expr> {
        let mut nodes = 0;
        let inlined = expr.clone().rewrite_up(|expr| match expr {
            Expr::Alias(alias) => Ok(Transformed::yes(*alias.expr)),
            Expr::Column(column) if nodes <= INLINED_NODES_MAX => {
                let value = &self.columns[self.plan.schema().index_of_column(&column)?];
                value.walk(|_| {
                    nodes += 1;
                    Ok(TreeNodeRecursion::Continue)
                })?;
                Ok(Transformed::yes(value.clone()))
            }
            other => Ok(Transformed::no(other)),
        });
        inlined.ok().filter(|_| nodes <= INLINED_NODES_MAX).map(|inlined| inlined.data)
    }
}

/// Returns the column's name if `expr` is a bare column.
fn column_name(expr: &Expr) -> Option<&str> {
    Some(&expr.try_as_col()?.name)
}
