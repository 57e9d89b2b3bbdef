//! Treats the lines of access logs as the requests of a service that has no spans.
use super::service::{ACCESSES, FAILED_ACCESSES, filter};
use crate::part::durations;
use crate::query::ViewError;
use metlog_model::table::Table;

/// Returns a function that writes the query of [`durations::of_spans`] for the access log lines that meet a condition.
/// The lines are grouped by the SQL expression `by`, which becomes the column `subject`.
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
