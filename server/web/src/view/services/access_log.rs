//! Treats the lines of access logs as the requests of a service that has no spans.
use super::service::{ACCESSES, FAILED_ACCESSES, filter};
use crate::part::durations;
use crate::query::ViewError;
use metlog_model::table::Table;

/// Returns a function that takes an SQL condition, and writes the query for the count, errors and duration percentiles
/// of the matching access log lines. The lines are grouped by the SQL expression `by`, which becomes the column
/// `subject`.
///
/// The query presents the lines as a table named `spans`, so that [`durations::of_spans`] can compute the totals.
pub(super) fn totals(by: &str) -> Result<impl Fn(&str) -> String, ViewError> {
    let requests = filter(Table::Messages, ACCESSES)?.to_sql();
    let failed = filter(Table::Messages, FAILED_ACCESSES)?.to_sql();
    let nanos = metlog_incidents::requests::access_nanos();
    Ok(move |condition: &str| {
        format!(
            "with spans as (select {by} as line_subject, case when {failed} then 'error' else '' end as status, \
               {nanos} as duration_nanos, cast(null as double) as sampling_probability \
               from messages where {condition} and ({requests})) {}",
            durations::of_spans(&[("line_subject", "subject")], "true")
        )
    })
}
