//! Counts the rows that a search finds, up to a limit.
use crate::request::RequestContext;
use metlog_model::table::Table;
use metlog_read::filter::Filter;
use metlog_reports::number::grouped;
use metlog_reports::range::Micros;
use serde::Deserialize;

/// Counting stops after this many rows.
const COUNT_MAX: u64 = 1_000;

/// The number of matching rows, and the earliest and latest of their times.
#[derive(Deserialize)]
pub(super) struct MatchingRows {
    pub(super) count: u64,
    pub(super) earliest: Micros,
    pub(super) latest: Micros,
}

impl MatchingRows {
    pub(super) fn words(&self, table: Table) -> String {
        // Say "row" for metrics, because one metric has many rows, one for each interval in which it was sent.
        let noun = if table == Table::Metrics { "row" } else { table.name().trim_end_matches('s') };
        let more = if self.count > COUNT_MAX { "More than " } else { "" };
        format!("{more}{} {noun}{}", grouped(self.count.min(COUNT_MAX)), if self.count == 1 { "" } else { "s" })
    }
}

/// Counts the rows that match both `filter` and the SQL `condition`. Returns `None` if no row matches or the query
/// fails.
pub(super) async fn count(
    request: &RequestContext,
    table: Table,
    filter: &str,
    condition: &str,
) -> Option<MatchingRows> {
    let filter = Filter::parse(table, filter).ok()?.to_sql();
    let sql = format!(
        "select count(*) as count, min(timestamp) as earliest, max(timestamp) as latest \
         from (select timestamp from {} where {condition} and ({filter}) limit {})",
        table.name(),
        COUNT_MAX + 1
    );
    // Without a match the times are null, and so the row does not parse.
    request.query(&sql).await.ok()?.parse().ok()?.pop()
}
