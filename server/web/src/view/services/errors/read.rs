//! Groups a service's error messages and failed spans.
use crate::query::ViewError;
use crate::query::periods::over;
use crate::view::services::service::{ERRORS, Service, filter};
use metlog_model::sql::string;
use metlog_model::table::Table;
use metlog_reports::exceptions::{MESSAGE_TEXT, OF_SPAN as SPAN_EXCEPTION};
use serde::Deserialize;

/// The most groups that a card lists.
pub(super) const GROUPS_MAX: usize = 10;
/// The most characters that are kept of a group's example text.
const EXAMPLE_CHARS_MAX: usize = 300;

/// A group of errors with the same exception and detail.
#[derive(Deserialize)]
pub(super) struct Group {
    pub(super) exception: String,
    /// For spans, the span's name. For messages without an exception, their text with numbers, IDs and addresses
    /// masked.
    pub(super) detail: String,
    /// The number of errors in the time range.
    pub(super) n: u64,
    /// The number of errors in the previous period.
    pub(super) before: u64,
    pub(super) earliest: i64,
    pub(super) latest: i64,
    pub(super) example: String,
    /// The number of all groups.
    pub(super) total: u64,
}

pub(super) async fn in_messages(service: &Service) -> Result<Vec<Group>, ViewError> {
    let wanted = filter(Table::Messages, &service.rows(ERRORS))?.to_sql();
    let rows = |time: &str| {
        format!(
            "select exception, case when exception = '' then log_pattern(payload) else '' end as detail, timestamp, \
               {MESSAGE_TEXT} as example \
             from (select exception_of(payload, fields) as exception, payload, fields, timestamp \
               from messages where {time} and ({wanted}))"
        )
    };
    largest(service, rows).await
}

/// Returns the SQL condition for the service's failed spans.
pub(super) fn failed_spans(service: &Service) -> Result<String, ViewError> {
    Ok(filter(Table::Spans, &service.rows("status=error"))?.to_sql())
}

pub(super) async fn in_spans(service: &Service, failed: &str) -> Result<Vec<Group>, ViewError> {
    let rows = |time: &str| {
        format!(
            "select {SPAN_EXCEPTION} as exception, name as detail, timestamp, \
               coalesce(attribute_values(events, 'exception.message')[1], status_message) as example \
             from spans where {time} and {failed}"
        )
    };
    largest(service, rows).await
}

/// Returns the query for a group's spans. A link to them needs SQL, because the exception is in a span's events, which
/// a search filter cannot look into.
pub(super) fn spans_sql(failed: &str, group: &Group) -> String {
    format!(
        "select timestamp, trace_id, status_message, duration_nanos / 1e6 as duration_ms\nfrom spans\n\
         where timestamp >= :from and timestamp < :to and {failed} and name = {}\n  and {SPAN_EXCEPTION} = {}\n\
         order by timestamp desc",
        string(&group.detail),
        string(&group.exception)
    )
}

/// Queries the largest groups. `rows` takes a condition on time, and returns SQL with the columns `exception`,
/// `detail`, `timestamp` and `example`.
async fn largest(service: &Service, rows: impl Fn(&str) -> String) -> Result<Vec<Group>, ViewError> {
    // `over` runs the query for both periods, and adds the column `period`: 0 for the time range, 1 for the previous
    // one.
    let periods = over(&service.periods, |time| {
        format!(
            "select exception, detail, count(*) as n, min(timestamp) as earliest, max(timestamp) as latest, \
               arg_max(left(example, {EXAMPLE_CHARS_MAX}), timestamp) as example from ({}) group by 1, 2",
            rows(time)
        )
    });
    let sql = format!(
        "select *, count(*) over () as total from ( \
           select exception, detail, sum(n) filter (where period = 0) as n, sum(n) filter (where period = 1) as before, \
             min(earliest) filter (where period = 0) as earliest, max(latest) as latest, \
             max(example) filter (where period = 0) as example \
           from ({periods}) group by 1, 2) \
         where n > 0 order by n desc, exception, detail limit {GROUPS_MAX}"
    );
    service.request.query(&sql).await?.parse()
}
