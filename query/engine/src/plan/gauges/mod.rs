//! Replaces an aggregate that calls `gauge_points` with a table that reads the gauges through the reader of series.
//!
//! The query's conditions and groups keep their meaning, but each is evaluated as seldom as it can be:
//!
//! | expression | is evaluated for |
//! |---|---|
//! | a group, or a condition on name, kind, host and tags | each series |
//! | a condition on time | each row of the range. The last reports before the range are found regardless |
//! | any other condition, such as `value > 0` | each row, also before the range |
mod read;

use crate::functions::charts::gauges::{self, Arguments};
use crate::plan::rollups::Input;
use crate::scan::forward::forward_scan;
use crate::scan::series::SeriesScan;
use crate::scan::series_sql::{RowExpression, RowFilter, TIME_COLUMNS, reads_only, stored_columns, streaming_plan};
use crate::scan::snapshot::Sources;
use crate::scan::text_condition::{TextCondition, Values};
use crate::walk::{WalkPlan, any_expression};
use arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::Transformed;
use datafusion::datasource::provider_as_source;
use datafusion::error::Result;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan, TableScan, TableType};
use datafusion::physical_plan::ExecutionPlan;
use metlog_catalog::rollup::KEYS;
use metlog_model::sent::idle;
use metlog_model::table::Table;
use metlog_model::time::TIMESTAMP_END;
use metlog_model::window::MetricKind;
use read::Reader;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Rewrites the aggregates of an optimised plan. `idle_after` is the setting `statsd.idle_after`.
///
/// # Errors
/// If a call has wrong arguments, or its query is more than a grouping of `metrics`.
pub(crate) fn apply(
    plan: LogicalPlan,
    state: &SessionState,
    sources: &Arc<Sources>,
    idle_after: Duration,
) -> Result<LogicalPlan> {
    let is_call = |expr: &Expr| matches!(expr, Expr::AggregateFunction(call) if call.func.name() == gauges::NAME);
    let rewritten = plan.rewrite_up_with_subqueries(|node| {
        let LogicalPlan::Aggregate(aggregate) = &node else { return Ok(Transformed::no(node)) };
        if !any_expression(&node, is_call) {
            return Ok(Transformed::no(node));
        }

        let table = Points(Arc::new(reader(aggregate, state, sources, idle_after)?));
        Ok(Transformed::yes(LogicalPlan::TableScan(TableScan {
            table_name: gauges::NAME.into(),
            source: provider_as_source(Arc::new(table)),
            projection: None,
            projected_schema: Arc::clone(&aggregate.schema),
            filters: Vec::new(),
            fetch: None,
            statistics_requests: Default::default(),
        })))
    });
    Ok(rewritten?.data)
}

fn reader(aggregate: &Aggregate, state: &SessionState, sources: &Arc<Sources>, idle_after: Duration) -> Result<Reader> {
    let table = Table::Metrics;
    let input =
        Input::from_plan(&aggregate.input).filter(|input| input.table == table).ok_or_else(gauges::misplaced)?;
    let is_of_series = |group: &Expr| reads_only(group, &KEYS) && !matches!(group, Expr::GroupingSet(_));
    let groups = input.inline_all(&aggregate.group_expr).filter(|all| !all.is_empty() && all.iter().all(is_of_series));
    let groups = groups.ok_or_else(gauges::misplaced)?;
    let arguments = match input.inline_all(&aggregate.aggr_expr).as_deref() {
        Some([Expr::AggregateFunction(call)]) if call.params.filter.is_none() => {
            Arguments::from_call(&call.params.args)?
        }
        _ => return Err(gauges::misplaced()),
    };

    let (of_series, of_rows): (Vec<Expr>, Vec<Expr>) = input.filters.into_iter().partition(|it| reads_only(it, &KEYS));
    let of_values = Vec::from_iter(of_rows.iter().filter(|filter| !reads_only(filter, &TIME_COLUMNS)).cloned());
    let scan = |own: &[&'static str], filters: &[Expr], times: (i64, i64)| {
        let tested = filters.iter().flat_map(Expr::column_refs).map(|column| column.name.as_str());
        let mut scan = SeriesScan::of_metrics(&stored_columns(table, tested.chain(own.iter().copied())), times);
        scan.conditions.push(TextCondition::new("kind", vec![Values::Exactly(MetricKind::Gauge.name().to_owned())]));
        scan.narrowed(&of_series).narrowed(filters)
    };

    let mut in_range = scan(&["value", "window_start"], &of_rows, (arguments.from, i64::MAX));
    if in_range.times.1 >= TIMESTAMP_END {
        in_range.times.1 = arguments.until;
    }
    let earliest = arguments.from - idle::GAUGE_LIFE - idle::RHYTHM_SPAN;
    Ok(Reader {
        state: state.clone(),
        sources: Arc::clone(sources),
        schema: Arc::clone(aggregate.schema.inner()),
        idle_after,
        in_range,
        in_range_filter: RowFilter::new(state, table, &of_rows)?,
        earlier: scan(&["value"], &of_values, (earliest, arguments.from)),
        earlier_filter: RowFilter::new(state, table, &of_values)?,
        tests_values: !of_values.is_empty(),
        series_filter: RowFilter::new(state, table, &of_series)?,
        groups: groups.iter().map(|group| RowExpression::new(state, table, group)).collect::<Result<_>>()?,
        arguments,
    })
}

/// The table with the rows of the aggregate.
struct Points(Arc<Reader>);

impl fmt::Debug for Points {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(gauges::NAME)
    }
}

impl TableProvider for Points {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.0.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    forward_scan!(Points::plan_scan);
}

impl Points {
    /// The plan is already optimised, so the scan has no projection and no filter.
    async fn plan_scan(
        &self,
        _: &dyn Session,
        _: Option<&Vec<usize>>,
        _: &[Expr],
        _: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let reader = Arc::clone(&self.0);
        streaming_plan(self.schema(), Box::new(move |context| Arc::clone(&reader).start(context)))
    }
}
