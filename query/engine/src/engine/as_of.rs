//! Gives a query the result that it would have had at an earlier moment.
use crate::walk::WalkPlan;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, ScalarValue};
use datafusion::error::Result;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::{Expr, Filter, LogicalPlan, TableScan, lit};
use metlog_model::table::Table;
use metlog_model::trace_summary;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The columns that say when a row arrived. The first one that a table has is used.
const ARRIVAL_COLUMNS: [&str; 2] = ["received_at", "timestamp"];

/// The past moment at which a query pretends to run.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct AsOf {
    /// The value of `now()`, in µs.
    pub now: i64,
    /// Whether to leave out the rows that arrived at or after `now`. This costs a filter on every row.
    pub hides_later_rows: bool,
    /// If set, the rows that arrived at or after this time are left out, and `hides_later_rows` goes by a row's own time.
    /// A query for a past moment can thus see the rows that arrived late.
    #[serde(default)]
    pub arrived_before: Option<i64>,
}

impl AsOf {
    /// Sets the session's `now()`.
    pub(super) fn set_clock(self, state: &mut SessionState) {
        state.execution_props_mut().query_execution_start_time = chrono::DateTime::from_timestamp_micros(self.now);
    }

    /// Filters the scans if later rows are hidden. The plan must not be optimised yet.
    pub(super) fn apply(self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let end = self.hides_later_rows.then_some(self.now);
        let Some(arrived_before) = self.arrived_before.or(end) else { return Ok(plan) };
        let instant = |at: i64| lit(ScalarValue::TimestampMicrosecond(Some(at), Some("UTC".into())));
        let filtered = plan.rewrite_up_with_subqueries(|node| {
            let LogicalPlan::TableScan(scan) = &node else { return Ok(Transformed::no(node)) };
            let Some(arrival) = first_column(scan, &ARRIVAL_COLUMNS) else { return Ok(Transformed::no(node)) };
            let mut condition = arrival.lt(instant(arrived_before));
            if let Some((time, end)) = first_column(scan, &["timestamp"]).zip(self.arrived_before.and(end)) {
                condition = condition.and(time.lt(instant(end)));
            }
            let filter = Filter::try_new(condition, Arc::new(node))?;
            Ok(Transformed::yes(LogicalPlan::Filter(filter)))
        });
        Ok(filtered?.data)
    }
}

/// Returns the first of these columns that a stored table has.
fn first_column(scan: &TableScan, names: &[&str]) -> Option<Expr> {
    let table = scan.table_name.table();
    let is_stored = Table::from_name(table).is_some() || table == trace_summary::NAME;
    let name = names.iter().copied().find(|name| scan.projected_schema.has_column_with_unqualified_name(name))?;
    is_stored.then(|| Expr::Column(Column::new(Some(scan.table_name.clone()), name)))
}
