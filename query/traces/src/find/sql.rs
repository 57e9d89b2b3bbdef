//! Builds SQL fragments for queries on `spans`. Texts from users are inserted only as escaped literals.
use super::load::IN_HALVES;
use super::services::NO_SERVICE;
use super::undated;
use crate::trace::TraceId;
pub use metlog_model::sql::string as literal;
use metlog_model::time::rfc3339;

/// Returns a condition for spans that start within an inclusive range, in nanoseconds. It tests two columns:
/// `timestamp`, which has only microseconds but lets the scan skip objects, and the exact `start_unix_nanos`.
pub fn within(from: u64, until: u64) -> String {
    let [first, last] = [from, until].map(signed);
    format!("{} and start_unix_nanos between {first} and {last}", near(from, until))
}

/// Returns a condition for spans whose `timestamp` is in an inclusive range. The ends are given in nanoseconds, and are
/// rounded down to microseconds.
pub(super) fn near(from: u64, until: u64) -> String {
    let [first, last] = [from, until].map(|nanos| literal(&rfc3339(signed(nanos).div_euclid(1_000))));
    format!("timestamp >= {first} and timestamp <= {last}")
}

fn signed(nanos: u64) -> i64 {
    i64::try_from(nanos).unwrap_or(i64::MAX)
}

/// Returns a condition for the spans of these traces.
pub(super) fn of_traces(ids: &[TraceId]) -> String {
    match ids {
        [id] => format!("trace_id = '{id}'"),
        ids => {
            let ids: Vec<String> = ids.iter().map(|id| format!("'{id}'")).collect();
            format!("trace_id in ({})", ids.join(", "))
        }
    }
}

/// Returns a query that summarises the spans that meet `condition`, with columns like those of `trace_summaries`.
///
/// Some tracers report a call as two halves. Unlike `trace_summaries`, this query takes the times that a call has once
/// its halves are joined into one span.
///
/// A joined span takes the client's times, if the client has any. A half with neither a kind nor a duration is ignored,
/// because its only time is when it was received. So is any other undated span.
///
/// `times` in `halves.rs` has the same rule for the spans of a loaded trace. Change both together.
pub(super) fn joined_summaries(condition: &str) -> String {
    let is_half = format!("source = '{IN_HALVES}'");
    let time = |extreme: &str, column: &str| {
        format!(
            "coalesce({extreme}(case when {is_half} and kind = 'client' and duration_nanos > 0 then {column} end), \
             {extreme}(case when not {is_half} or kind in ('client', 'server') or duration_nanos > 0 then {column} end))"
        )
    };
    let start = undated::start_sql();
    let end =
        format!("case when ({start}) is not null then start_unix_nanos + greatest(coalesce(duration_nanos, 0), 0) end");
    format!(
        "select trace_id, {} as start_unix_nanos, {} as end_unix_nanos, count(*) as spans, \
         sum(case when status = 'error' then 1 else 0 end) as errors \
         from spans where {condition} group by trace_id, case when {is_half} then span_id else '' end",
        time("min", &start),
        time("max", &end),
    )
}

/// Joins the conditions with `and`. No conditions give `true`.
pub(super) fn all(conditions: &[String]) -> String {
    if conditions.is_empty() { "true".to_owned() } else { conditions.join(" and ") }
}

/// Returns a condition for the spans of these services. [`NO_SERVICE`] also matches spans without a service.
pub(super) fn of_services<S: AsRef<str>>(names: &[S]) -> String {
    let mut names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
    if names.contains(&NO_SERVICE) {
        names.push("");
    }
    format!("service in ({})", names.into_iter().map(literal).collect::<Vec<_>>().join(", "))
}
