//! Counts the messages of a search over time, and by each column and token, with one query.
use super::facets::{CHARACTERS_MAX, Facet};
use crate::part::search::Search;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use metlog_model::table::Table;
use metlog_read::label_columns;
use metlog_read::service::OF_MESSAGE;
use serde::Deserialize;

/// The most values that are counted of one column.
const GROUPS_MAX: usize = 5_000;
/// The facet of the rows that count the messages over time.
const TIME: &str = "over_time";

/// A row of the query: the number of messages that have a value.
#[derive(Deserialize)]
struct Counted {
    facet: String,
    value: String,
    n: u64,
}

/// The counts of the messages that match a search.
pub(super) struct Counts {
    /// Those rows that have a time `at` count the messages `n` of that bucket that have a `value` in the chosen column.
    pub(super) rows: ResultSet,
    pub(super) total: u64,
    pub(super) services: Facet,
    pub(super) columns: Vec<Facet>,
    pub(super) tokens: Facet,
}

impl Counts {
    /// Runs the query. Over time, the messages are counted for each value of the column `by`.
    pub(super) async fn read(
        request: &RequestContext,
        search: &Search,
        by: &str,
        bucket_seconds: i64,
    ) -> Result<Counts, ViewError> {
        let at = request.calendar().bucket_sql(bucket_seconds, "timestamp");
        let searched = format!("{}{}", search.filter.to_sql(), search.and_selected(request)).replace(OF_MESSAGE, "");
        let is_by_labels = !searched.contains("payload") && !searched.contains("fields");
        let rows = request.query(&sql(&search.condition(request), is_by_labels, &at, by)).await?;

        let counted: Vec<Counted> = rows.parse()?;
        let of = |name: &'static str| counted.iter().filter(move |row| row.facet == name);
        let facet = |name: &'static str| {
            let facet = Facet::from_counts(name.to_owned(), of(name).map(|row| (row.value.as_str(), row.n)));
            Facet { is_cut: facet.is_cut || facet.distinct == GROUPS_MAX as u64, ..facet }
        };
        Ok(Counts {
            total: of(TIME).map(|row| row.n).sum(),
            services: facet("service"),
            columns: label_columns::of(Table::Messages).into_iter().map(facet).collect(),
            tokens: facet("token"),
            rows,
        })
    }
}

/// Reads only the rows of [`Counts`] that have a time, and their total.
pub(super) async fn over_time(
    request: &RequestContext,
    search: &Search,
    by: &str,
    bucket_seconds: i64,
) -> Result<(ResultSet, u64), ViewError> {
    let at = request.calendar().bucket_sql(bucket_seconds, "timestamp");
    let condition = search.condition(request);
    let sql = format!("select {at} as at, {by} as value, count(*) as n from messages where {condition} group by 1, 2");
    let rows = request.query(&sql).await?;
    let total = rows.rows().map(|row| row["n"].count()).sum();
    Ok((rows, total))
}

/// Returns the query for the rows of [`Counts`]. `at` is the SQL for a message's bucket of time.
///
/// A first aggregate counts *groups*, combinations of values that are null for the facets that they do not count. A
/// second one sums up the groups for each facet.
fn sql(condition: &str, is_by_labels: bool, at: &str, by: &str) -> String {
    let mut keys = vec![("at", at), (TIME, by), ("service", OF_MESSAGE)];
    keys.extend(label_columns::of(Table::Messages).into_iter().map(|column| (column, column)));
    let (of_time, of_columns) = keys.split_at(2);
    let from = format!("messages where {condition}");
    let list = |key: &dyn Fn(&(&str, &str)) -> String| {
        Vec::from_iter(keys.iter().map(|it| format!("{} as key_{}", key(it), it.0))).join(", ")
    };

    let groups = if is_by_labels {
        // Such a search costs next to nothing, and stored tallies answer an aggregate that needs no tokens.
        let only = |wanted: &[(&str, &str)]| list(&|key| if wanted.contains(key) { key.1 } else { "null" }.to_owned());
        let of_messages = [of_time, of_columns].map(|wanted| {
            format!("select {}, null as key_token, count(*) as n from {from} group by all", only(wanted))
        });
        format!(
            "{} union all select {}, key_token, count(*) as n \
             from (select unnest(tokens) as key_token from {from}) group by key_token",
            of_messages.join(" union all "),
            only(&[])
        )
    } else {
        // Any other search is evaluated once. Each match gives a row without a token, and a row for each token.
        format!(
            "select {}, key_token, count(*) as n from ( \
               select {}, unnest(array_prepend(null, tokens)) as key_token from {from}) group by all",
            list(&|(name, _)| format!("case when key_token is null then of_{name} end")),
            Vec::from_iter(keys.iter().map(|(name, sql)| format!("{sql} as of_{name}"))).join(", ")
        )
    };

    let facets = Vec::from_iter(keys[1..].iter().map(|(name, _)| *name).chain(["token"]));
    let names = Vec::from_iter(facets.iter().map(|name| format!("'{name}'"))).join(", ");
    let values = Vec::from_iter(facets.iter().map(|name| match *name {
        TIME => format!("cast(key_{name} as varchar)"),
        _ => format!("left(cast(key_{name} as varchar), {})", CHARACTERS_MAX + 1),
    }));
    format!(
        "select facet, at, value, n from ( \
           select *, row_number() over (partition by facet order by n desc, value) as place from ( \
             select facet, case when facet = '{TIME}' then key_at end as at, value, sum(n) as n from ( \
               select unnest([{names}]) as facet, unnest([{}]) as value, key_at, n from ({groups})) \
             where value is not null group by 1, 2, 3)) \
         where facet = '{TIME}' or place <= {GROUPS_MAX}",
        values.join(", ")
    )
}
