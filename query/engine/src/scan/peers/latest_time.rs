//! Finds the latest time that a query asks for.
//!
//! A query fetches the rows that are not stored yet from peers. A peer whose unstored rows are all newer than this time
//! need not be contacted. For example, a query about yesterday usually contacts none.
use crate::scan::partition::{Hours, Pruning};
use crate::scan::time_range::Times;
use crate::walk::WalkPlan;
use datafusion::catalog::Session;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result;
use datafusion::logical_expr::expr_rewriter::unnormalize_cols;
use datafusion::logical_expr::{Expr, LogicalPlan, TableScan};
use metlog_model::table::{PARTITION_COLUMNS, Table};
use metlog_model::time::{Hour, TIMESTAMP_END};

/// The column by which objects are partitioned.
const TIME: &str = "timestamp";

/// Returns a time in µs after which no scan of the optimised `plan` wants any row.
pub(crate) fn latest_time(plan: &LogicalPlan, state: &dyn Session) -> Result<i64> {
    let mut latest = i64::MIN;
    plan.walk_with_subqueries(|node| {
        if let LogicalPlan::TableScan(scan) = node {
            latest = latest.max(latest_of_scan(scan, state)?);
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(latest)
}

fn latest_of_scan(scan: &TableScan, state: &dyn Session) -> Result<i64> {
    let schema = scan.source.schema();
    let name = scan.table_name.table();
    if schema.column_with_name(TIME).is_none() {
        // No filter can bound the time of a table without this column. If peers have rows of the table, all peers are
        // needed (`i64::MAX`). Otherwise none is (`i64::MIN`).
        return Ok(if name == super::SENDERS || Table::from_name(name).is_some() { i64::MAX } else { i64::MIN });
    }
    let filters = unnormalize_cols(scan.filters.iter().cloned());
    let range = Times::from_filters(TIME, &filters).range();
    let latest = range.map_or(i64::MAX, |(_, last)| last);
    let is_partition = |name: &str| PARTITION_COLUMNS.iter().any(|(column, _)| *column == name);
    if range.is_some() && !filters.iter().flat_map(Expr::column_refs).any(|column| is_partition(&column.name)) {
        return Ok(latest);
    }
    // The filters are more than a plain range of times; an example is `dt = '2026-01-02'`. So try several hours, and
    // ask for each whether the filters rule out all times from that hour on. The earliest such hour is the bound. Try
    // each of the last 48 hours, then go back in doubling steps: unstored rows are usually recent, so older bounds can
    // be rough.
    let now = Hour::of(chrono::Utc::now().timestamp_micros());
    let starts: Vec<Hour> = (0..48).chain((1..12).map(|step| 24 << step)).map(|back| Hour(now.0 - back)).collect();
    let onwards = |first: &Hour| Hours { first: *first, last: Hour::of(TIMESTAMP_END - 1) };
    let kept = Pruning::new(state, &schema, &filters).keep(starts.clone(), onwards)?;
    let pruned = starts.iter().filter(|start| !kept.contains(start));
    Ok(pruned.map(|start| start.start() - 1).fold(latest, i64::min))
}
