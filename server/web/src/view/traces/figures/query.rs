//! The query for figures by minute. It has one aggregate over the rows, in which the time range appears only as a
//! predicate, so the engine's cache of aggregates serves it for all objects that it has read before. Other objects are
//! answered from their stored tallies, as long as the keys are among those that the warehouse's writer tallies by.
use super::{Bin, Figures};
use crate::query::Row;
use metlog_engine::trace::find::span_weight;

/// The columns that [`sql`] needs, for a span. Its duration counts only if it meets a condition.
pub(in crate::view) fn of_span(is_timed: &str) -> String {
    let weight = span_weight(true);
    format!("timestamp, {weight} as weight, status = 'error' as is_error, duration_nanos, ({is_timed}) as is_timed")
}

/// The same for a message, given SQL for whether it is an error, and for its duration.
pub(in crate::view) fn of_message(is_error: &str, nanos: Option<&str>) -> String {
    let nanos = nanos.unwrap_or("cast(null as bigint)");
    format!("timestamp, 1.0 as weight, ({is_error}) as is_error, {nanos} as duration_nanos, true as is_timed")
}

/// A row for each bucket of so many seconds, `at`, and each combination of `keys`. `rows` is a query with these, and
/// the columns of [`of_span`] or [`of_message`]. Besides its figures, each row has the time of its `first_success`.
pub(in crate::view) fn sql(rows: &str, keys: &str, seconds: i64) -> String {
    let bins = format!(
        "select {keys}, time_bucket(interval '{seconds} seconds', timestamp) as at, \
           case when is_timed then duration_bucket(duration_nanos) end as bin, sum(weight) as n, \
           sum(weight) filter (where is_error) as errors, count(*) as stored, \
           count(*) filter (where is_error) as stored_errors, avg(duration_nanos) / 1e6 as mean, \
           min(timestamp) as earliest, max(timestamp) as latest, \
           min(timestamp) filter (where not is_error) as first_success \
         from ({rows}) group by {keys}, at, bin"
    );
    format!(
        "select {keys}, at, sum(n) as n, sum(errors) as errors, sum(stored) as stored, \
           sum(stored_errors) as stored_errors, min(earliest) as earliest, max(latest) as latest, \
           string_agg(concat(mean, ':', n), ' ') filter (where bin is not null) as bins, \
           min(first_success) as first_success \
         from ({bins}) group by {keys}, at"
    )
}

/// The figures in a row of [`sql`].
pub(in crate::view) fn figures(row: &Row<'_>) -> Figures {
    let number = |name: &str| row[name].number().unwrap_or_default();
    let bin = |text: &str| {
        let (ms, count) = text.split_once(':')?;
        Some(Bin { ms: ms.parse().ok()?, count: count.parse().ok()? })
    };
    Figures {
        count: number("n"),
        errors: number("errors"),
        stored: number("stored"),
        stored_errors: number("stored_errors"),
        first: row["earliest"].time().unwrap_or_default(),
        last: row["latest"].time().unwrap_or_default(),
        bins: row["bins"].text().split(' ').filter_map(bin).collect(),
    }
}
