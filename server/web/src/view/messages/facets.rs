//! Counts the values of the columns, tokens and fields of the messages that meet a condition. The counts for one column
//! or field are a *facet*.
//!
//! Fields are counted in the newest messages only, since a field can have as many values as there are messages.
use crate::cell::Cell;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use arrow::array::{Array, AsArray};
use futures::future::try_join_all;
use metlog_model::table::Table;
use metlog_read::label_columns;
use metlog_read::service::OF_MESSAGE;
use metlog_reports::chart::Field;
use serde::Deserialize;
use std::collections::HashMap;

/// The most values that a facet lists.
const VALUES_MAX: usize = 10;
/// How many of the newest messages are sampled for field counts.
pub(super) const SAMPLE: u64 = 10_000;
/// The most rows that one counting query returns.
const GROUPS_MAX: usize = 5_000;

/// The values of one column.
pub(super) struct Facet {
    /// The column's name in filter syntax, such as `fields.user`.
    pub(super) column: String,
    /// The most frequent values and their counts.
    pub(super) values: Vec<(String, u64)>,
    /// The number of distinct values.
    pub(super) distinct: u64,
    /// The sum of the counts of all values.
    pub(super) total: u64,
    /// True if the query hit the row limit, so that there may be more values.
    pub(super) is_cut: bool,
}

/// A result row with the totals of the field `k`.
#[derive(Deserialize)]
struct FieldTotals {
    k: String,
    /// The number of the field's distinct values.
    different: u64,
    total: u64,
    /// The number of distinct fields in the sample, which is the same in every row.
    all_fields: u64,
}

impl Facet {
    /// Builds a facet by summing the counts `n` for each value of `column`.
    fn from_rows(rows: &ResultSet, column: &str) -> Facet {
        let mut sums: HashMap<String, u64> = HashMap::new();
        for row in rows.rows() {
            *sums.entry(row[column].text()).or_default() += row["n"].count();
        }
        let distinct = sums.len() as u64;
        let total = sums.values().sum();
        let mut values: Vec<_> = sums.into_iter().collect();
        values.sort_by(|(one, n), (two, m)| m.cmp(n).then_with(|| one.cmp(two)));
        values.truncate(VALUES_MAX);
        Facet { column: column.to_owned(), values, distinct, total, is_cut: rows.len() == GROUPS_MAX }
    }
}

/// Counts the values of the SQL expression `value` over the rows that `from` selects.
async fn count(request: &RequestContext, column: &str, value: &str, from: &str) -> Result<Facet, ViewError> {
    let sql = format!(
        "select {value} as {column}, count(*) as n from {from} group by 1 order by n desc, 1 limit {GROUPS_MAX}"
    );
    Ok(Facet::from_rows(&request.query(&sql).await?, column))
}

/// Counts messages by service. That needs the column `fields`, where a message can name its service. This is a separate
/// query so that the query of [`columns`] need not read that column.
pub(super) async fn services(request: &RequestContext, condition: &str) -> Result<Facet, ViewError> {
    count(request, "service", OF_MESSAGE, &format!("messages where {condition}")).await
}

/// Counts the values of the plain columns with one query, or with one query each if there are too many combinations.
pub(super) async fn columns(request: &RequestContext, condition: &str) -> Result<Vec<Facet>, ViewError> {
    let columns = label_columns::of(Table::Messages);
    let list = columns.join(", ");
    let from = format!("messages where {condition}");
    let rows =
        request.query(&format!("select {list}, count(*) as n from {from} group by {list} limit {GROUPS_MAX}")).await?;
    if rows.len() < GROUPS_MAX {
        return Ok(columns.iter().map(|column| Facet::from_rows(&rows, column)).collect());
    }
    let each = Vec::from_iter(columns.iter().map(|column| count(request, column, column, &from)));
    try_join_all(each).await
}

pub(super) async fn tokens(request: &RequestContext, condition: &str) -> Result<Facet, ViewError> {
    count(request, "token", "token", &format!("(select unnest(tokens) as token from messages where {condition})")).await
}

/// Counts the values of a field that the search extracts from the text, in the newest messages.
pub(super) async fn extracted(request: &RequestContext, condition: &str, field: Field) -> Result<Facet, ViewError> {
    let newest =
        format!("select payload, fields from messages where {condition} order by timestamp desc limit {SAMPLE}");
    let from = format!("(select {} as v from ({newest})) where v is not null", field.text());
    Ok(Facet { column: field.name, ..count(request, "v", "v", &from).await? })
}

/// Counts the values of the `limit` most frequent fields of the newest messages. Also returns the number of distinct
/// fields.
pub(super) async fn fields(
    request: &RequestContext,
    condition: &str,
    limit: usize,
) -> Result<(Vec<Facet>, u64), ViewError> {
    // `counted` has the count `n` of each pair of a field `k` and a value `v`. The most frequent values are found by
    // sorting a list for each field, which takes less time than ranking the values with window functions.
    let sql = format!(
        "with newest as (select fields from messages where {condition} order by timestamp desc limit {SAMPLE}), \
         counted as (select entry['key'] as k, entry['value'] as v, count(*) as n \
           from (select unnest(map_entries(fields)) as entry from newest) group by 1, 2) \
         select array_slice(array_sort(array_agg(struct(-n, v))), 1, {VALUES_MAX}) as frequent, \
           k, count(*) as different, sum(n) as total, count(*) over () as all_fields \
         from counted group by k order by total desc, k limit {limit}"
    );
    let rows = request.query(&sql).await?;
    let totals: Vec<FieldTotals> = rows.parse()?;
    let lists = rows.batches.iter().flat_map(|batch| batch.column(0).as_list::<i32>().iter());
    let facets = totals.iter().zip(lists).map(|(field, list)| Facet {
        column: format!("fields.{}", field.k),
        values: list.map(|list| values_with_counts(list.as_ref())).unwrap_or_default(),
        distinct: field.different,
        total: field.total,
        is_cut: false,
    });
    Ok((facets.collect(), totals.first().map_or(0, |field| field.all_fields)))
}

/// Decodes a list of (negated count, value) structs. The query negates the counts to sort in descending order.
fn values_with_counts(pairs: &dyn Array) -> Vec<(String, u64)> {
    let pairs = pairs.as_struct();
    let count = |row| Cell::of(pairs.column(0), row).number().unwrap_or_default().abs() as u64;
    (0..pairs.len()).map(|row| (Cell::of(pairs.column(1), row).text(), count(row))).collect()
}

/// Counts the messages (`n`) for each bucket (`at`) and value of a column. Also returns the total.
pub(super) async fn over_time(
    request: &RequestContext,
    condition: &str,
    column: &str,
    bucket_seconds: i64,
) -> Result<(ResultSet, u64), ViewError> {
    let at = request.calendar().bucket_sql(bucket_seconds, "timestamp");
    let sql = format!("select {at} as at, {column}, count(*) as n from messages where {condition} group by 1, 2");
    let rows = request.query(&sql).await?;
    let total = rows.rows().map(|row| row["n"].count()).sum();
    Ok((rows, total))
}
