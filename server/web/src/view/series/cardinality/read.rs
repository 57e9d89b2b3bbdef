//! Counts the series of each name and the values of each tag, in the time range and the period before.
use crate::part::measure::pinned;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use metlog_reports::range::timestamp;
use metlog_reports::window::overlapping;
use serde::Deserialize;

/// The most rows that each query returns.
pub(super) const ROWS_MAX: usize = 50;
/// How many of a name's dot-separated parts are tried as an ID without digits.
const PARTS_MAX: usize = 6;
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
    /// The number of names that have the tag or are in the family, or of series that have the label.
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

/// Returns the query for the names with the most series, given a query for each `name` and `kind` with its series `now`
/// and `before`.
///
/// Names with an ID in them would fill the list, each with one series. So they form a *family*, such as
/// `session.*.hits`, if more than [`ROWS_MAX`] differ only in one part, or only in the parts that have digits. A name
/// with more series than its family has names is a source of its own.
fn in_families(names: &str) -> String {
    let without_part = |before: usize| format!(r"regexp_replace(name, '^((?:[^.]*[.]){{{before}}})[^.]*', '\1*')");
    format!(
        "select name, kind, sum(now) as now, sum(before) as before, count(*) filter (where now > 0) as used_in \
         from (select case when alike > {ROWS_MAX} and now <= alike then family else name end as name, kind, now, before \
           from (select *, row_number() over (partition by name, kind order by alike desc, length(family) desc, family) as nth \
             from (select *, count(*) over (partition by family, kind) as alike \
               from (select name, kind, now, before, unnest(array_distinct([ \
                 regexp_replace(name, '[^._]*[0-9][^._]*', '*', 'g'), regexp_replace(name, '^[^.]*[.]', '*.'), {}])) as family \
                 from ({names})))) \
           where nth = 1) \
         group by name, kind order by now desc, name limit {ROWS_MAX}",
        Vec::from_iter((1..PARTS_MAX).map(without_part)).join(", ")
    )
}

pub(super) async fn names(request: &RequestContext) -> Result<ResultSet, ViewError> {
    let (all, start) = both(request);
    let sql = format!(
        "select name, kind, count(distinct id) filter (where timestamp > {start}) as now, \
         count(distinct id) filter (where timestamp <= {start}) as before \
         from (select name, kind, timestamp, {TAGS} as id from metrics where {all}) group by name, kind"
    );
    request.query(&in_families(&sql)).await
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
        "select name, '' as kind, count(*) filter (where is_now) as now, count(*) filter (where not is_now) as before \
         from {} group by name",
        sample_series(request)
    );
    request.query(&in_families(&sql)).await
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
