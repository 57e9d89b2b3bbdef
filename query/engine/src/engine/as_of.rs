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
}

impl AsOf {
    /// Sets the session's `now()`.
    pub(super) fn set_clock(self, state: &mut SessionState) {
        state.execution_props_mut().query_execution_start_time = chrono::DateTime::from_timestamp_micros(self.now);
    }

    /// Filters the scans if later rows are hidden. The plan must not be optimised yet.
    pub(super) fn apply(self, plan: LogicalPlan) -> Result<LogicalPlan> {
        if !self.hides_later_rows {
            return Ok(plan);
        }
        let end = lit(ScalarValue::TimestampMicrosecond(Some(self.now), Some("UTC".into())));
        let filtered = plan.rewrite_up_with_subqueries(|node| {
            let LogicalPlan::TableScan(scan) = &node else { return Ok(Transformed::no(node)) };
            let Some(arrival) = arrival(scan) else { return Ok(Transformed::no(node)) };
            let filter = Filter::try_new(arrival.lt(end.clone()), Arc::new(node))?;
            Ok(Transformed::yes(LogicalPlan::Filter(filter)))
        });
        Ok(filtered?.data)
    }
}

fn arrival(scan: &TableScan) -> Option<Expr> {
    let table = scan.table_name.table();
    let is_stored = Table::from_name(table).is_some() || table == trace_summary::NAME;
    let name = ARRIVAL_COLUMNS.into_iter().find(|name| scan.projected_schema.has_column_with_unqualified_name(name))?;
    is_stored.then(|| Expr::Column(Column::new(Some(scan.table_name.clone()), name)))
}
