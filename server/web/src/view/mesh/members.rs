//! The card of membership changes: which nodes joined, left or were lost, when, and how many probers saw the change.
use crate::part::block;
use crate::part::table::Table;
use crate::query::ViewError;
use crate::request::RequestContext;
use maud::Html;

/// The most rows in the table, which lists the newest changes first.
const CHANGES_MAX: usize = 20;

pub(super) async fn part(request: RequestContext) -> Result<Html, ViewError> {
    let sql = format!(
        "select fields['node'] as node, fields['state'] as state, min(timestamp) as \"first seen\", max(timestamp) as \"last seen\", \
           count(distinct hostname) as \"reporting probers\" \
         from messages where {} and logger = 'mesh' and type = 'mesh.node' group by 1, 2 order by 4 desc, 1 limit {CHANGES_MAX}",
        request.range.condition("timestamp")
    );
    let rows = request.query(&sql).await?;
    if rows.is_empty() {
        return Ok(block::empty("No node joined, left or was lost in this time range.", ""));
    }
    Ok(Table::new(&rows, "Recent membership changes").show())
}
