//! Reads the names and tags of the available metrics, both sent (the table `metrics`) and scraped (the table
//! `samples`). They come from the lists of series, in which each series has one row.
use super::choice::Choice;
use crate::partial::SharedQuery;
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_engine::SERIES;
use metlog_model::sql::string;
use metlog_model::table::Table;
use metlog_read::filter::Filter;
use metlog_reports::chart::scraped_names;
use metlog_reports::window::{of_kept_gauges, overlapping};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most names that are read from each table.
pub(super) const READ_MAX: usize = 20_000;
/// How many names are drawn if none is selected.
const FIRST_NAMES: usize = 3;
/// The most tags that are offered from each table.
const TAGS_MAX: usize = 1_000;

/// The name and kind of a metric.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) struct Name {
    pub(super) name: String,
    pub(super) kind: String,
    /// True if the metric is in the table `samples`.
    pub(super) is_scraped: bool,
}

/// The metrics that match the search, which the list and the charts share.
pub(super) type Found = SharedQuery<Arc<[Name]>>;

fn is_among<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    format!("name in ({})", Vec::from_iter(names.into_iter().map(|name| string(name))).join(", "))
}

/// Reads the names in the table `metrics`. A gauge that keeps its value needs no row in the range.
async fn sent(request: &RequestContext, condition: &str) -> Result<Vec<Name>, ViewError> {
    let times = [overlapping(&request.range, request.now), of_kept_gauges(&request.range)];
    let each = times.map(|within| format!("select name, kind from {SERIES} where {within} and ({condition})"));
    let sql =
        format!("select *, false as is_scraped from ({}) order by name, kind limit {READ_MAX}", each.join(" union "));
    request.query(&sql).await?.parse()
}

/// Reads the few names in the table `metrics` that have the most rows.
async fn most_active(request: &RequestContext, condition: &str) -> Result<Vec<Name>, ViewError> {
    let sql = format!(
        "select name, kind, false as is_scraped from metrics where {} and ({condition}) \
         group by name, kind order by count(*) desc, name limit {FIRST_NAMES}",
        overlapping(&request.range, request.now)
    );
    request.query(&sql).await?.parse()
}

/// Reads the names of scraped metrics. The list is empty if the filter cannot apply to samples, for example because it
/// names a column that only `metrics` has.
async fn scraped(request: &RequestContext, filter: &Filter, condition: &str) -> Result<Vec<Name>, ViewError> {
    let (Ok(all), Some(_)) = (scraped_names(filter, !request.rights.is_restricted()), Table::from_name("samples"))
    else {
        return Ok(Vec::new());
    };
    let sql = format!("select *, true as is_scraped from ({all} and {condition}) order by name limit {READ_MAX}");
    request.query_over(sql, &request.range).await?.parse()
}

/// Reads the metrics that match the search, up to [`READ_MAX`] from each table, sorted by name.
pub(super) fn found(request: RequestContext, filter: Filter) -> Found {
    SharedQuery::new(async move {
        let mut names = sent(&request, &filter.to_sql()).await?;
        names.extend(scraped(&request, &filter, "true").await?);
        names.sort();
        Ok(names.into())
    })
}

/// Returns a few metrics that match the search: the most active, then silent gauges, or else scraped ones.
async fn first(request: &RequestContext, choice: &Choice, found: &Found) -> Result<Vec<Name>, ViewError> {
    let mut names = most_active(request, &choice.filter.to_sql()).await?;
    if names.len() < FIRST_NAMES {
        let found = found.get().await?;
        let is_scraped = names.is_empty() && found.iter().all(|it| it.is_scraped);
        let others = found.iter().filter(|it| it.is_scraped == is_scraped && !names.contains(it));
        let others = Vec::from_iter(others.take(FIRST_NAMES - names.len()).cloned());
        names.extend(others);
    }
    Ok(names)
}

/// Returns the selected metrics in the order of selection, or a few that match the search if none is selected.
pub(super) async fn drawn(request: &RequestContext, choice: &Choice, found: &Found) -> Result<Vec<Name>, ViewError> {
    if choice.names.is_empty() {
        return first(request, choice, found).await;
    }

    // The list usually has the selected metrics. It lacks those that the search rules out, or is too long to have all.
    let listed = found.get().await.unwrap_or_default();
    let mut names = Vec::from_iter(listed.iter().filter(|it| choice.names.contains(&it.name)).cloned());
    if choice.names.iter().any(|name| names.iter().all(|it| it.name != *name)) {
        let is_chosen = is_among(&choice.names);
        names = sent(request, &is_chosen).await?;
        names.extend(scraped(request, &Filter::all(Table::Metrics), &is_chosen).await?);
    }
    names.sort_by_key(|it| choice.names.iter().position(|name| *name == it.name));
    Ok(names)
}

/// Reads the keys of the tags and labels that these metrics have.
pub(super) async fn tags(request: &RequestContext, names: &[Name]) -> Result<BTreeSet<String>, ViewError> {
    let named = is_among(names.iter().map(|it| &it.name));
    let sources = [
        (false, "map_keys(tags)", SERIES, overlapping(&request.range, request.now)),
        (true, "json_object_keys(labels)", "sample_series", request.range.condition("timestamp")),
    ];
    let mut tags = BTreeSet::new();
    for (is_scraped, keys, table, within) in sources {
        if names.iter().any(|it| it.is_scraped == is_scraped) {
            let all = format!("select distinct unnest({keys}) as tag from {table} where {within} and {named}");
            let rows = request.query(&format!("{all} order by tag limit {TAGS_MAX}")).await?;
            tags.extend(rows.texts());
        }
    }
    Ok(tags)
}
