//! SQL fragments over `spans`. Values are only ever inserted as literals.
use super::load::IN_HALVES;
use super::services::NO_SERVICE;
use crate::trace::TraceId;
pub use metlog_model::sql::string as literal;
use metlog_model::time::rfc3339;

/// Spans that start within an inclusive range, in nanoseconds. `timestamp` prunes the scan, and the exact column
/// decides what matches.
pub fn within(from: u64, until: u64) -> String {
    let [first, last] = [from, until].map(signed);
    format!("{} and start_unix_nanos between {first} and {last}", near(from, until))
}

/// Spans whose `timestamp` is within a range of nanoseconds, which is rounded down to microseconds.
pub(super) fn near(from: u64, until: u64) -> String {
    let [first, last] = [from, until].map(|nanos| literal(&rfc3339(signed(nanos).div_euclid(1_000))));
    format!("timestamp >= {first} and timestamp <= {last}")
}

fn signed(nanos: u64) -> i64 {
    i64::try_from(nanos).unwrap_or(i64::MAX)
}

/// Spans of these traces.
pub(super) fn of_traces(ids: &[TraceId]) -> String {
    match ids {
        [id] => format!("trace_id = '{id}'"),
        ids => {
            let ids: Vec<String> = ids.iter().map(|id| format!("'{id}'")).collect();
            format!("trace_id in ({})", ids.join(", "))
        }
    }
}

/// Rows like those of `trace_summaries` for the spans that meet a condition, with the times that their halves have once
/// they are joined: the client's if it has any. One without a kind or a duration has only its time of arrival, so none.
///
/// `times` in `trace/halves.rs` has this rule for the spans of a loaded trace. Change both together.
pub(super) fn joined_summaries(condition: &str) -> String {
    let is_half = format!("source = '{IN_HALVES}'");
    let time = |extreme: &str, column: &str| {
        format!(
            "coalesce({extreme}(case when {is_half} and kind = 'client' and duration_nanos > 0 then {column} end), \
             {extreme}(case when not {is_half} or kind in ('client', 'server') or duration_nanos > 0 then {column} end))"
        )
    };
    format!(
        "select trace_id, {} as start_unix_nanos, {} as end_unix_nanos, count(*) as spans, \
         sum(case when status = 'error' then 1 else 0 end) as errors \
         from spans where {condition} group by trace_id, case when {is_half} then span_id else '' end",
        time("min", "start_unix_nanos"),
        time("max", "start_unix_nanos + greatest(coalesce(duration_nanos, 0), 0)"),
    )
}

/// The conjunction of the conditions.
pub(super) fn all(conditions: &[String]) -> String {
    if conditions.is_empty() { "true".to_owned() } else { conditions.join(" and ") }
}

/// Spans of these services, where [`NO_SERVICE`] also stands for spans without one.
pub(super) fn of_services<S: AsRef<str>>(names: &[S]) -> String {
    let mut names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
    if names.contains(&NO_SERVICE) {
        names.push("");
    }
    format!("service in ({})", names.into_iter().map(literal).collect::<Vec<_>>().join(", "))
}
