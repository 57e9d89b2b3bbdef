//! Finds the fields and values that occur in the time range, for completion in a search box and for saying which
//! names the rows lack.
//!
//! A *field* is a key in a map column, and its full name has that column as a *prefix*: `fields.user` in messages, or
//! `attributes.user` in spans. Users usually type only the short name, `user`.
use super::choices;
use crate::query::ViewError;
use crate::request::RequestContext;
use axum::Json;
use metlog_engine::SERIES;
use metlog_model::sql::{identifier, string};
use metlog_model::table::Table;
use metlog_model::wire::Severity;
use metlog_read::filter::{self, quoted};
use metlog_read::service::OF_MESSAGE;
use metlog_read::{label_columns, places};
use metlog_reports::catalog::ReportCatalog;
use metlog_reports::chart::{Field, Keys, rows_of_report};
use metlog_reports::report::Report;
use metlog_reports::saved::Library;
use metlog_reports::statement::Language;
use std::collections::HashSet;
use std::time::Duration;

/// How many of the newest rows are sampled for field names and values.
pub(super) const SAMPLE: usize = 10_000;
/// The most field names that one query returns.
pub(super) const FIELDS_MAX: usize = 5_000;
/// The most completions in one response.
const OFFERED_MAX: usize = 30;
/// The length of the longest value that is offered, in characters.
const VALUE_MAX: usize = 200;
/// How long the whole time range is read for rare completions, if the newest rows have given some, and if they have not.
const RARE_TIMES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(10)];

/// Returns the map columns to look in for a field that was typed without a prefix.
fn maps(table: Table) -> Vec<String> {
    filter::names(table).iter().filter_map(|name| Some(name.strip_suffix(".<key>")?.to_owned())).take(2).collect()
}

/// Returns the fields in the time range, with prefixes, most frequent first. `newest` limits how many rows are read.
pub(super) async fn fields(
    request: &RequestContext,
    table: Table,
    newest: Option<usize>,
) -> Result<Vec<String>, ViewError> {
    let within = request.range.condition(table.definition().time);
    Ok(fields_where(request, table, &within, newest).await?.unwrap_or_default())
}

/// Like [`fields`], for the rows that meet an SQL condition, which must limit the time. Returns `None` without rows.
pub(super) async fn fields_where(
    request: &RequestContext,
    table: Table,
    within: &str,
    newest: Option<usize>,
) -> Result<Option<Vec<String>>, ViewError> {
    let time = table.definition().time;
    let limit = newest.map(|count| format!("order by {time} desc limit {count}")).unwrap_or_default();
    // The list of series has all tags, in far fewer rows.
    let rows = if table == Table::Metrics && newest.is_none() { SERIES } else { table.name() };
    let each = maps(table).into_iter().map(|map| {
        format!(
            "select concat('{map}.', k) as field, count(*) as n from (select unnest(map_keys({map})) as k \
             from (select {map} from {rows} where {within} {limit})) group by k"
        )
    });
    let all = each.collect::<Vec<_>>().join(" union all ");
    let rows = request.query(&format!("select field from ({all}) order by n desc, field limit {FIELDS_MAX}")).await?;
    let any_row = format!("select 1 from {} where {within} limit 1", table.name());
    Ok((!rows.is_empty() || !request.query(&any_row).await?.is_empty()).then(|| rows.texts()))
}

/// Serves completions in filter syntax. `?table=messages&prefix=ser` lists field names, and adding `field=service`
/// lists that field's values. With `of`, they are those of a report's rows. `?table=reports` lists the reports,
/// and `?choices=QUERY` those choices of a parameter that contain the prefix, as they are.
pub(crate) async fn offer(library: Library, request: RequestContext) -> Result<Json<Vec<String>>, ViewError> {
    let prefix = request.get("prefix").unwrap_or_default().to_lowercase();
    if let Some(query) = request.get("choices") {
        return Ok(Json(choices::containing(&request, query, &prefix).await?.into_iter().take(OFFERED_MAX).collect()));
    }
    if request.get("table") == Some("reports") {
        return Ok(Json(sources(&request, &library, &prefix).await));
    }
    if let Some(report) = Keys::from_fields(&request.parameters, "").report() {
        return of_report(&request, report, &prefix).await.map(Json);
    }

    let table = Table::from_name(request.get("table").unwrap_or_default()).filter(|table| !maps(*table).is_empty());
    let table = table.ok_or_else(|| ViewError::new("table must be messages, spans or metrics\n"))?;
    let (request, prefix) = (&request, prefix.as_str());
    let offered = with_rare(move |newest| async move {
        match request.get("field") {
            Some(field) => values(request, table, field, prefix, newest).await,
            None => names(request, table, prefix, newest).await,
        }
    });
    offered.await.map(Json)
}

/// Returns the completions that `read` finds in the newest rows. If that leaves room, those of the whole time range
/// follow, unless reading it takes too long for somebody who is typing.
async fn with_rare<F>(read: impl Fn(Option<usize>) -> F) -> Result<Vec<String>, ViewError>
where
    F: Future<Output = Result<Vec<String>, ViewError>>,
{
    let mut offered = read(Some(SAMPLE)).await?;
    if offered.len() < OFFERED_MAX
        && let Ok(Ok(mut all)) = tokio::time::timeout(RARE_TIMES[usize::from(offered.is_empty())], read(None)).await
    {
        all.retain(|it| !offered.contains(it));
        offered.extend(all);
    }
    offered.truncate(OFFERED_MAX);
    Ok(offered)
}

/// Returns the names of the reports that may have rows for a chart.
async fn sources(request: &RequestContext, library: &Library, prefix: &str) -> Vec<String> {
    let catalog = ReportCatalog::all(request.site.reports.as_deref(), library).await;
    let is_written = |it: &Report| !it.is_built_in && it.description.is_none() && it.query.language == Language::Sql;
    let names = catalog.reports.into_iter().filter(is_written).map(|report| report.name);
    names.filter(|name| name.to_lowercase().starts_with(prefix)).take(OFFERED_MAX).collect()
}

/// Returns the names of a report's columns.
pub(super) async fn columns_of(request: &RequestContext, report: &str) -> Result<Vec<String>, ViewError> {
    let rows = request.query_over(format!("select * from {} limit 0", rows_of_report(report)), &request.range).await?;
    Ok(rows.schema.fields().iter().map(|column| column.name().clone()).collect())
}

/// Returns a report's columns that start with `prefix`, or the most frequent such values of the URL's `field`.
async fn of_report(request: &RequestContext, report: &str, prefix: &str) -> Result<Vec<String>, ViewError> {
    let Some(column) = request.get("field") else {
        let columns = columns_of(request, report).await?.into_iter();
        return Ok(columns.filter(|name| name.to_lowercase().starts_with(prefix)).take(OFFERED_MAX).collect());
    };
    let rows =
        format!("select cast({} as varchar) as v, timestamp from {}", identifier(column), rows_of_report(report));
    let rows = rows.as_str();
    with_rare(move |newest| async move {
        let values = request.query_over(frequent_values(rows, "timestamp", prefix, newest), &request.range).await?;
        Ok(values.texts().iter().map(|value| quoted(value)).collect())
    })
    .await
}

/// Returns the names of the columns and fields in which a dot-separated part starts with `prefix`. For example, `sta`
/// finds both `status` and `http.status_code`.
async fn names(
    request: &RequestContext,
    table: Table,
    prefix: &str,
    newest: Option<usize>,
) -> Result<Vec<String>, ViewError> {
    let columns = filter::names(table);
    let mut names: Vec<String> = columns.iter().filter(|name| !name.ends_with("<key>")).cloned().collect();
    names.extend((table == Table::Spans).then(|| "duration".to_owned()));
    for field in fields(request, table, newest).await? {
        let Some((map, key)) = field.split_once('.') else { continue };
        let is_plain =
            key.starts_with(char::is_alphabetic) && key.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
        // Offer the short name, unless it has unusual characters or is also a column's name, or the user has begun to
        // type the full name.
        let needs_prefix = !is_plain || prefix.starts_with(&format!("{map}.")) || columns.iter().any(|it| it == key);
        names.push(if needs_prefix { format!("{map}.{}", quoted(key)) } else { key.to_owned() });
    }
    let part = format!(".{prefix}");
    let mut seen = HashSet::new();
    names.retain(|name| format!(".{}", name.to_lowercase()).contains(&part) && seen.insert(name.clone()));
    // Before anything is typed, list the less useful columns last, so that they do not crowd out the sender's own
    // fields.
    names.sort_by_key(|name| {
        prefix.is_empty() && name != "token" && columns.contains(name) && !label_columns::ALL.contains(&&**name)
    });
    Ok(names)
}

/// Returns a field's most frequent values that start with `prefix`.
async fn values(
    request: &RequestContext,
    table: Table,
    field: &str,
    prefix: &str,
    newest: Option<usize>,
) -> Result<Vec<String>, ViewError> {
    let is_column = filter::names(table).iter().any(|name| name == field);
    let value = match field {
        "severity" | "level" if table == Table::Messages => {
            let names = (0..8).filter_map(Severity::new).map(|severity| severity.name().to_owned());
            return Ok(names.filter(|name| name.starts_with(prefix)).collect());
        }
        "service" | "service.name" if table == Table::Messages => OF_MESSAGE.to_owned(),
        "service" if table == Table::Metrics => "tags['service.name']".to_owned(),
        "token" if table == Table::Messages => "unnest(tokens)".to_owned(),
        _ if is_column && label_columns::of(table).contains(&field) => field.to_owned(),
        _ if is_column => return Ok(Vec::new()),
        _ => {
            let own = Field::new(table, field).or_longer_keys().text();
            // A search for another system's name, such as `app`, also compares metlog's column.
            let ours = places::full_name(table, field, &[]).filter(|it| label_columns::of(table).contains(&&**it));
            ours.map_or(own.clone(), |column| format!("coalesce({own}, cast({column} as varchar))"))
        }
    };
    let time = table.definition().time;
    let rows = format!("select {value} as v, {time} from {} where {}", table.name(), request.range.condition(time));
    let values = request.query(&frequent_values(&rows, time, prefix, newest)).await?;
    Ok(values.texts().iter().map(|value| quoted(value)).collect())
}

/// Returns the query for the most frequent values that start with `prefix`, in the column `v` of `rows`. `newest` limits
/// how many such rows are counted.
fn frequent_values(rows: &str, time: &str, prefix: &str, newest: Option<usize>) -> String {
    let limit = newest.map(|count| format!("order by {time} desc limit {count}")).unwrap_or_default();
    format!(
        "select v from (select v from ({rows}) where v != '' and starts_with(lower(v), {}) {limit}) \
         where length(v) <= {VALUE_MAX} group by v order by count(*) desc, v limit {OFFERED_MAX}",
        string(prefix)
    )
}
