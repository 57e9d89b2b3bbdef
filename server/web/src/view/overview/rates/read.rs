//! Counts the rows in the time range by table, and the messages by type or logger.
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use metlog_model::table::Table;
use serde::Deserialize;

/// The number of rows in one table, and the time of the newest row.
#[derive(Deserialize)]
pub(super) struct Total {
    pub(super) what: String,
    pub(super) n: u64,
    pub(super) newest: Option<i64>,
}

impl Total {
    /// Returns the query for the table's newest rows.
    pub(super) fn newest_sql(&self) -> String {
        let time = Table::from_name(&self.what).map_or("timestamp", |table| table.definition().time);
        format!("select * from {} order by {time} desc limit 100", self.what)
    }
}

/// Counts the messages (`n`) for each bucket (`at`) and value of a column (`what`).
pub(super) async fn by_column(request: &RequestContext, column: &str, bucket: i64) -> Result<ResultSet, ViewError> {
    let start = request.calendar().bucket_sql(bucket, "timestamp");
    let sql = format!(
        "select {column} as what, {start} as at, count(*) as n from messages where {} group by 1, 2",
        request.range.condition("timestamp")
    );
    request.query(&sql).await
}

/// Counts the rows of each table that the user may see, largest first.
pub(super) async fn by_table(request: &RequestContext) -> Result<Vec<Total>, ViewError> {
    let counted = |table: Table| {
        let name = table.name();
        let time = table.definition().time;
        let within = request.range.condition(time);
        format!("select '{name}' as what, count(*) as n, max({time}) as newest from {name} where {within}")
    };
    let tables = Table::ALL.into_iter().filter(|table| request.rights.sees_table(*table));
    let sql = tables.map(counted).collect::<Vec<_>>().join(" union all ");
    request.query(&format!("select * from ({sql}) order by n desc")).await?.parse()
}
