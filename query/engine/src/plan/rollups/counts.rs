//! Answers counts over busy hours from [stored tallies](crate::scan::counts), instead of opening each object.
//!
//! `select severity, count(*) from messages group by 1` becomes the sum of two aggregates: the original one over the
//! hours without a tally, and `select severity, sum(rows) … group by 1` over the tallies. A query that covers no busy
//! hour is left unchanged.
//!
//! A tally counts its rows in several ways, called groupings: for example by minute, or by host. The query uses the
//! first grouping that has every column that it needs. A query that filters and groups by nothing finer than the hour
//! needs no grouping. It uses the row count of each object in the catalog.
use super::uniform::{depends_only_on, is_bucket_of_time, is_partition};
use super::{Input, TIME, column_name};
use crate::scan::counts::{Counted, Wanted};
use crate::scan::partition::Pruning;
use crate::scan::predicate::{Predicate, Subject};
use crate::scan::restricted::Filtered;
use crate::scan::snapshot::Sources;
use crate::scan::time_range::{self, Times};
use crate::scan::unpartitioned::file_schema;
use crate::walk::{Walk, WalkPlan};
use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::datasource::provider_as_source;
use datafusion::error::Result;
use datafusion::execution::session_state::SessionState;
use datafusion::functions_aggregate::sum::sum;
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{
    Aggregate, Expr, ExprFunctionExt, LogicalPlan, LogicalPlanBuilder, TableScan, TableSource, ident, lit, when,
};
use metlog_catalog::rollup::Resolution;
use metlog_catalog::tally::{self, Grouping};
use metlog_model::table::Table;
use std::sync::Arc;

/// Rewrites the counts of an optimised plan.
///
/// # Errors
/// If the rows that are not stored yet cannot be fetched, or if the store fails and the query does not accept a partial
/// result.
pub(crate) async fn apply(mut plan: LogicalPlan, state: &SessionState, sources: &Arc<Sources>) -> Result<LogicalPlan> {
    let mut counts: Vec<Count> = Vec::new();
    plan.walk_with_subqueries(|node| {
        if let LogicalPlan::Aggregate(aggregate) = node
            && counts.iter().all(|count| count.original != *aggregate)
        {
            counts.extend(Count::from_aggregate(aggregate, state, sources.permissions().is_restricted()));
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    for count in counts {
        let counted = count.wanted.find(sources).await?;
        let Some(rewritten) = counted.and_then(|counted| count.rewrite(counted, state, sources)) else { continue };
        let replace = |node: LogicalPlan| match &node {
            LogicalPlan::Aggregate(aggregate) if *aggregate == count.original => {
                Ok(Transformed::yes(rewritten.clone()))
            }
            _ => Ok(Transformed::no(node)),
        };
        plan = plan.rewrite_up_with_subqueries(replace)?.data;
    }
    Ok(plan)
}

/// An aggregate that only counts rows. Its expressions refer to the table's own columns.
struct Count {
    original: Aggregate,
    wanted: Wanted,
    /// All filters but the time range.
    filters: Vec<Expr>,
    groups: Vec<Expr>,
    /// For each of the aggregate's `count` calls, the condition of its `FILTER` clause, if any.
    conditions: Vec<Option<Expr>>,
}

impl Count {
    /// Returns `None` if the aggregate does more than count, or needs a column that no grouping has. `is_restricted`
    /// says that the user may see only the rows with certain values of `logger`.
    fn from_aggregate(aggregate: &Aggregate, state: &SessionState, is_restricted: bool) -> Option<Count> {
        let input = Input::from_plan(&aggregate.input)?;
        let table = input.table;
        (table.definition().time == TIME).then_some(())?;
        let conditions =
            input.inline_all(&aggregate.aggr_expr)?.iter().map(condition_of).collect::<Option<Vec<_>>>()?;
        let groups = input.inline_all(&aggregate.group_expr)?;
        let is_range = |filter: &Expr| time_range::range(TIME, &Predicate::from_expr(filter)).is_some();
        let (ranges, filters): (Vec<Expr>, Vec<Expr>) = input.filters.iter().cloned().partition(is_range);
        // The candidates are the catalog's row counts (`None`), and then each grouping of the tallies. The grouping
        // `Tokens` counts a message once for each of its tokens, so it fits exactly the queries that unnest `tokens`.
        let is_enough = |grouping: &Option<Grouping>| {
            // The catalog's plain row counts include all loggers, so they are of no use to a user who may see only
            // some.
            let is_available = if grouping.is_some() { table == Table::Messages } else { !is_restricted };
            let mut expressions = groups.iter().chain(&filters).chain(conditions.iter().flatten());
            is_available
                && input.is_by_token == (*grouping == Some(Grouping::Tokens))
                && expressions.all(|expr| depends_only_on(expr, |part| is_known(part, *grouping)))
        };
        let grouping = [None].into_iter().chain(Grouping::ALL.map(Some)).find(is_enough)?;
        let pruning = Pruning::new(state, file_schema(table).table_schema(), &input.filters);
        let wanted = Wanted { table, pruning, times: Times::from_filters(TIME, &ranges), grouping };
        Some(Count { original: aggregate.clone(), wanted, filters, groups, conditions })
    }

    /// Builds the replacement for the aggregate. `counted` has two tables: the stored `counts`, and the `rest` of the
    /// rows, which no stored count covers.
    fn rewrite(&self, counted: Counted, state: &SessionState, sources: &Sources) -> Option<LogicalPlan> {
        let permissions = Arc::new(sources.permissions().clone());
        let visible = |rows: Arc<dyn TableProvider>| {
            Filtered::wrap(self.wanted.table, rows, &permissions).map(provider_as_source)
        };
        let of_rest = self.over_rest(&visible(Arc::new(counted.rest))?).ok()?;
        let of_counts = state.optimize(&self.over_counts(visible(Arc::new(counted.counts))?).ok()?).ok()?;
        let mut pairs = of_rest.schema().fields().iter().zip(of_counts.schema().fields());
        pairs.all(|(one, other)| one.data_type() == other.data_type()).then_some(())?;
        // The replacement must have the original's schema, because the nodes above are not rebuilt.
        self.add_up(of_rest, of_counts).ok().filter(|plan| plan.schema().fields() == self.original.schema.fields())
    }

    fn over_rest(&self, rest: &Arc<dyn TableSource>) -> Result<LogicalPlan> {
        let plan = LogicalPlan::Aggregate(self.original.clone()).rewrite_up(|node| match node {
            LogicalPlan::TableScan(scan) => {
                Ok(Transformed::yes(LogicalPlan::TableScan(TableScan { source: Arc::clone(rest), ..scan })))
            }
            other => Ok(Transformed::no(other)),
        })?;
        let columns = self.original.schema.columns().into_iter().map(Expr::Column);
        LogicalPlanBuilder::new(plan.data).project(numbered(0, columns))?.build()
    }

    fn over_counts(&self, counts: Arc<dyn TableSource>) -> Result<LogicalPlan> {
        let mut plan = LogicalPlanBuilder::scan("counts", counts, None)?;
        let grouping = self.wanted.grouping.map(|grouping| ident(tally::GROUPING).eq(lit(grouping as i32)));
        if let Some(filter) = conjunction(grouping.into_iter().chain(self.filters.iter().cloned())) {
            plan = plan.filter(filter)?;
        }
        let sums = self.conditions.iter().map(|condition| match condition {
            Some(condition) => sum(ident(tally::ROWS)).filter(condition.clone()).build(),
            None => Ok(sum(ident(tally::ROWS))),
        });
        let sums = numbered(self.groups.len(), sums.collect::<Result<Vec<_>>>()?);
        plan.aggregate(numbered(0, self.groups.clone()), sums)?.build()
    }

    /// Combines two results with [`numbered`] columns into one with the original's columns.
    fn add_up(&self, one: LogicalPlan, other: LogicalPlan) -> Result<LogicalPlan> {
        let mut values = Vec::from_iter((0..self.groups.len()).map(|at| ident(name(at))));
        let groups = values.clone();
        let mut sums = Vec::new();
        for at in groups.len()..groups.len() + self.conditions.len() {
            let total = format!("total{at}");
            sums.push(sum(ident(name(at))).alias(&total));
            // A count is never null, although a sum may be.
            values.push(when(ident(&total).is_not_null(), ident(&total)).otherwise(lit(0_i64))?);
        }
        let columns = values.into_iter().zip(self.original.schema.iter());
        let columns = columns.map(|(value, (table, field))| value.alias_qualified(table.cloned(), field.name()));
        LogicalPlanBuilder::new(one).union(other)?.aggregate(groups, sums)?.project(columns)?.build()
    }
}

fn name(place: usize) -> String {
    format!("column{place}")
}

/// Names each expression after its column index, counting from `first`.
fn numbered(first: usize, expressions: impl IntoIterator<Item = Expr>) -> Vec<Expr> {
    (first..).zip(expressions).map(|(place, expr)| expr.alias(name(place))).collect()
}

/// For a call of `count(*)`, returns `Some` of the call's optional filter. Returns `None` for any other call.
fn condition_of(function: &Expr) -> Option<Option<Expr>> {
    let Expr::AggregateFunction(call) = function else { return None };
    let [Expr::Literal(constant, _)] = call.params.args.as_slice() else { return None };
    let counts_rows = call.func.name() == "count" && !call.params.distinct && !constant.is_null();
    counts_rows.then(|| call.params.filter.as_deref().cloned())
}

/// True if `expr` has the same value in all the rows that one stored count covers. That count is a tally row of
/// `grouping` or, for `None`, an object's row count in the catalog.
fn is_known(expr: &Expr, grouping: Option<Grouping>) -> bool {
    let resolution = if grouping == Some(Grouping::Minutes) { Resolution::Minute } else { Resolution::Hour };
    let is_service =
        |subject| matches!(subject, Subject::Entry { map, key } if map == "fields" && key == tally::SERVICE);
    match column_name(expr) {
        Some("hostname") => grouping == Some(Grouping::Hosts),
        Some(tally::TOKEN) => grouping == Some(Grouping::Tokens),
        Some(column) => is_partition(column) || (grouping.is_some() && tally::LABELS.contains(&column)),
        None => {
            is_bucket_of_time(expr, resolution)
                || (grouping.is_some() && Subject::from_expr(expr).is_some_and(is_service))
        }
    }
}
