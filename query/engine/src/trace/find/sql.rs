//! SQL fragments over `spans`. Values are only ever inserted as literals.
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

/// The same range, with microsecond precision.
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
