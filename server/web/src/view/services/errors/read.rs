//! Groups a service's error messages.
use crate::query::ViewError;
use crate::query::periods::over;
use crate::view::services::service::{ERRORS, Service, filter};
use metlog_model::table::Table;
use metlog_reports::exceptions::MESSAGE_TEXT;
use serde::Deserialize;

/// The most groups that a card lists.
pub(super) const GROUPS_MAX: usize = 10;
/// The most characters that are kept of a group's example text.
const EXAMPLE_CHARS_MAX: usize = 300;

/// A group of errors with the same exception and pattern.
#[derive(Deserialize)]
pub(super) struct Group {
    pub(super) exception: String,
    /// For messages without an exception, their text with numbers, IDs and addresses masked.
    pub(super) pattern: String,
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
    let wanted = filter(Table::Messages, &service.rows(Table::Messages, ERRORS))?.to_sql();
    let periods = over(&service.periods, |time| {
        format!(
            "select exception, case when exception = '' then log_pattern(payload) else '' end as pattern, count(*) as n, \
               min(timestamp) as earliest, max(timestamp) as latest, \
               arg_max(left({MESSAGE_TEXT}, {EXAMPLE_CHARS_MAX}), timestamp) as example \
             from (select exception_of(payload, fields) as exception, payload, fields, timestamp \
               from messages where {time} and ({wanted})) group by 1, 2"
        )
    });
    // `period` is 0 for the time range, and 1 for the previous one.
    let sql = format!(
        "select *, count(*) over () as total from ( \
           select exception, pattern, sum(n) filter (where period = 0) as n, sum(n) filter (where period = 1) as before, \
             min(earliest) filter (where period = 0) as earliest, max(latest) as latest, \
             max(example) filter (where period = 0) as example \
           from ({periods}) group by 1, 2) \
         where n > 0 order by n desc, exception, pattern limit {GROUPS_MAX}"
    );
    service.request.query(&sql).await?.parse()
}
