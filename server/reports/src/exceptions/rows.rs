//! The SQL for the rows that report exceptions: error messages, the warnings of failed requests, and failed spans.
use crate::range::{Micros, timestamp, within};
use crate::{user, version};
use metlog_model::sql::string;
use metlog_model::table::Table;
use metlog_model::time::HOUR;
use metlog_read::exception::may_have_one_sql;
use metlog_read::service::OF_MESSAGE;
use std::ops::Range;

/// The fields in which loggers put the ID of the current trace.
pub const TRACE_KEYS: [&str; 5] = ["trace_id", "traceId", "traceid", "trace.id", "otel.trace_id"];
/// The longest time between the start of a request and a warning that the request logs.
const REQUEST_MAX: Micros = HOUR;
/// The SQL condition for a message that reports a failure by itself. This includes warnings about uncaught exceptions,
/// since some frameworks log these only as warnings.
pub(super) const IS_ERROR: &str =
    "(severity <= 3 or (severity = 4 and regexp_like(payload, '(?i)(uncaught|unhandled) (exception|error)')))";

/// Where an exception is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The table `messages`.
    Messages,
    /// The events in the table `spans`.
    Spans,
}

/// Returns the SQL for a message's trace ID, which may have only 16 digits, padded to 32.
fn trace_of_message() -> String {
    format!("right(concat('0000000000000000', lower({})), 32)", version::first_of("fields", &TRACE_KEYS))
}

/// Returns the SQL condition for a row in `period` whose trace has a span that meets the condition `requests`.
pub(super) fn in_traces_of(source: Source, requests: &str, period: &Range<Micros>) -> String {
    let trace = if source == Source::Messages { trace_of_message() } else { "trace_id".to_owned() };
    let time = within(&(period.start - REQUEST_MAX..period.end));
    format!("{trace} in (select trace_id from spans where {time} and {requests})")
}

/// Returns the SQL condition for a message in `period` whose trace has a failed request in the same service.
pub(super) fn failed_request(period: &Range<Micros>) -> String {
    format!(
        "concat({}, {OF_MESSAGE}) in ( \
           select concat(trace_id, service) from spans where {} \
           and status = 'error' and (kind in ('server', 'consumer') or parent_span_id = ''))",
        trace_of_message(),
        within(&(period.start - REQUEST_MAX..period.end + REQUEST_MAX))
    )
}

/// Returns the SQL condition for the rows of one service.
pub(super) fn of_service(source: Source, service: &str) -> String {
    format!("{} = {}", if source == Source::Messages { OF_MESSAGE } else { "service" }, string(service))
}

/// Returns the query for the rows that may report an exception and meet `condition`. Both sources give the same
/// columns: `timestamp`, `service`, `environment`, `version`, `host`, `received_at`, `trace`, `user_name`, `is_error`,
/// and the `payload` and `fields` that the SQL functions for exceptions take.
pub(super) fn select(source: Source, condition: &str) -> String {
    match source {
        Source::Messages => format!(
            "select timestamp, received_at, {OF_MESSAGE} as service, {} as environment, {} as version, \
             hostname as host, {} as trace, {} as user_name, {IS_ERROR} as is_error, payload, fields from messages \
             where severity <= 4 and {} and {condition}",
            version::environment_of(Table::Messages),
            version::of_message(),
            version::first_of("fields", &TRACE_KEYS),
            user::sql("fields"),
            may_have_one_sql()
        ),
        Source::Spans => format!(
            "select timestamp, received_at, service, {} as environment, {} as version, \
             coalesce(resource_attributes['host.name'], '') as host, trace_id as trace, {} as user_name, \
             true as is_error, '' as payload, exception_fields(events) as fields \
             from spans where status = 'error' and {condition} and cardinality(events) > 0",
            version::ENVIRONMENT_OF_SPAN,
            version::OF_SPAN,
            user::sql("attributes")
        ),
    }
}

/// Returns a query for the earliest timestamp of the late rows that may report an exception. A row is late if its
/// timestamp is in `period`, but it arrived at `since` or later.
///
/// The inner query groups the rows by five minutes and does not depend on `since`, so the engine can reuse its cached
/// results. Only the outer query compares the time of arrival. The result is thus the first time in such a group, and
/// may be a few minutes early.
pub(super) fn earliest_late(period: &Range<Micros>, since: Micros) -> String {
    let both = [Source::Messages, Source::Spans].map(|source| {
        format!(
            "select min(timestamp) as earliest, max(received_at) as arrived from ({}) \
             group by time_bucket(interval '5 minutes', timestamp)",
            select(source, &within(period))
        )
    });
    format!(
        "select min(earliest) as earliest from ({}) where arrived >= {}",
        both.join(" union all "),
        timestamp(since)
    )
}

/// Returns the SQL condition for a row of [`select`] that reports the exception with this ID.
fn has_id(id: &str) -> String {
    format!("json_get_str(exception_group(payload, fields), 'id') = {}", string(id))
}

/// Returns the query for the occurrences of one exception, with the columns of [`select`].
pub(super) fn occurrences(source: Source, service: &str, id: &str, period: &Range<Micros>) -> String {
    let time = within(period);
    let rows = match source {
        Source::Spans => select(source, &time),
        Source::Messages => {
            let errors = select(source, &format!("{time} and {IS_ERROR}"));
            let warnings = select(source, &format!("{time} and not {IS_ERROR} and {}", failed_request(period)));
            format!("{errors} union all {warnings}")
        }
    };
    format!("select * from ({rows}) where service = {} and {}", string(service), has_id(id))
}
