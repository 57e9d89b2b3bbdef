//! Reads figures from log messages: the counts of all messages and errors, and the requests in access logs.
use super::figures::{self, Counted};
use super::operations::Chosen;
use super::warehouse::{Error, Warehouse, condition, rows, within};
use crate::judge::figures::Micros;
use crate::requests::{ACCESSES, ERRORS, FAILED_ACCESSES, access_nanos};
use crate::version;
use metlog_filter::service::OF_MESSAGE;
use metlog_model::table::Table;
use metlog_model::time::SECOND;
use std::ops::Range;

/// Returns a function that writes the query for the messages in a time range, by version. The query has the columns of
/// [`figures::sql`], but needs only one aggregate, since messages have no durations.
pub(super) fn sql(bucket: Micros) -> Result<impl Fn(&Range<Micros>) -> String, Error> {
    let is_error = condition(Table::Messages, ERRORS)?;
    Ok(move |time: &Range<Micros>| {
        let time = within(time);
        format!(
            "select *, n as stored, errors as stored_errors, '' as span_name, '' as bins, false as is_request from ( \
               select {OF_MESSAGE} as service, {} as environment, {} as version, \
                 time_bucket(interval '{} seconds', timestamp) as at, count(*) as n, \
                 count(*) filter (where {is_error}) as errors, min(timestamp) as earliest, max(timestamp) as latest \
               from messages where {time} group by 1, 2, 3, 4)",
            version::environment_of_message(),
            version::of_message(),
            bucket / SECOND
        )
    })
}

pub(super) async fn counts(
    warehouse: &dyn Warehouse,
    times: &[Range<Micros>],
    bucket: Micros,
) -> Result<Vec<Counted>, Error> {
    if !warehouse.may_have_rows(Table::Messages, times) {
        return Ok(Vec::new());
    }
    let sql = sql(bucket)?;
    rows(&warehouse.query_buckets(Table::Messages, times, &sql).await?, |row| {
        Counted::from_row(row, &Chosen::default())
    })
}

/// Reads the requests in access logs. The aggregates that are stored with the messages do not cover these requests, so
/// the query has to read the rows.
pub(super) async fn accesses(
    warehouse: &dyn Warehouse,
    times: &[Range<Micros>],
    bucket: Micros,
) -> Result<Vec<Counted>, Error> {
    if !warehouse.may_have_rows(Table::Messages, times) {
        return Ok(Vec::new());
    }
    let has_failed = condition(Table::Messages, FAILED_ACCESSES)?;
    let is_access = condition(Table::Messages, ACCESSES)?;
    let sql = |time: &Range<Micros>| {
        let time = within(time);
        let rows = format!(
            "select {OF_MESSAGE} as service, {} as environment, '' as span_name, timestamp, 1.0 as weight, \
               {has_failed} as is_error, {} as duration_nanos, true as is_timed \
             from messages where {time} and {is_access}",
            version::environment_of(Table::Messages),
            access_nanos()
        );
        figures::sql(&rows, &[], &Chosen::default(), bucket)
    };
    rows(&warehouse.query_buckets(Table::Messages, times, &sql).await?, |row| {
        Counted::from_row(row, &Chosen::default())
    })
}
