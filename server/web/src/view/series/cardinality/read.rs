//! Counts the series of each name and the values of each tag, in the time range and the period before.
use crate::part::measure::pinned;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use metlog_reports::range::timestamp;
use metlog_reports::window::overlapping;
use serde::Deserialize;

/// The most rows that each query returns.
pub(super) const ROWS_MAX: usize = 50;
/// The SQL for a string that distinguishes series with the same name.
const TAGS: &str = "concat(array_to_string(map_keys(tags), ','), '=', array_to_string(map_values(tags), ','))";

/// A result row of any query in this file.
#[derive(Deserialize)]
pub(super) struct Counted {
    #[serde(alias = "tag", alias = "label")]
    pub(super) name: String,
    pub(super) now: u64,
    pub(super) before: u64,
    /// The metric's kind. Only the query for names in `metrics` has this column.
    #[serde(default)]
    pub(super) kind: String,
    /// The number of names that have the tag, or of series that have the label.
    #[serde(default)]
    pub(super) used_in: u64,
}

/// Returns the condition that covers the range and an equally long period before, and the SQL for the instant at which
/// the earlier period ends and the range begins.
fn both(request: &RequestContext) -> (String, String) {
    let start = request.range.start;
    let end = request.range.end;
    (overlapping(&pinned(start - (end - start), end), request.now), timestamp(start))
}

pub(super) async fn names(request: &RequestContext) -> Result<ResultSet, ViewError> {
    let (all, start) = both(request);
    let sql = format!(
        "select name, kind, count(distinct id) filter (where timestamp > {start}) as now, \
         count(distinct id) filter (where timestamp <= {start}) as before \
         from (select name, kind, timestamp, {TAGS} as id from metrics where {all}) group by name, kind order by now desc, name limit {ROWS_MAX}"
    );
    request.query(&sql).await
}

pub(super) async fn tags(request: &RequestContext) -> Result<ResultSet, ViewError> {
    let (all, start) = both(request);
    let sql = format!(
        "select entry['key'] as tag, count(distinct entry['value']) filter (where timestamp > {start}) as now, \
         count(distinct entry['value']) filter (where timestamp <= {start}) as before, \
         count(distinct name) filter (where timestamp > {start}) as used_in \
         from (select name, timestamp, unnest(map_entries(tags)) as entry from metrics where {all}) group by 1 order by now desc, tag limit {ROWS_MAX}"
    );
    request.query(&sql).await
}

/// Returns a subquery with a row for each series of `samples` and each of the two periods in which the series occurs.
fn sample_series(request: &RequestContext) -> String {
    let start = request.range.start;
    let end = request.range.end;
    let of = |is_now: bool, start, end| {
        let times = pinned(start, end).condition("timestamp");
        format!("select name, labels, {is_now} as is_now from sample_series where {times} group by name, labels")
    };
    format!("({} union all {})", of(true, start, end), of(false, start - (end - start), start))
}

pub(super) async fn sample_names(request: &RequestContext) -> Result<ResultSet, ViewError> {
    let sql = format!(
        "select name, count(*) filter (where is_now) as now, count(*) filter (where not is_now) as before \
         from {} group by name order by now desc, name limit {ROWS_MAX}",
        sample_series(request)
    );
    request.query(&sql).await
}

pub(super) async fn sample_labels(request: &RequestContext) -> Result<ResultSet, ViewError> {
    let sql = format!(
        "select label, count(distinct value) filter (where is_now) as now, \
         count(distinct value) filter (where not is_now) as before, count(*) filter (where is_now) as used_in \
         from (select is_now, label, json_get_str(labels, label) as value \
         from (select is_now, labels, unnest(json_object_keys(labels)) as label from {})) \
         group by label order by now desc, label limit {ROWS_MAX}",
        sample_series(request)
    );
    request.query(&sql).await
}
