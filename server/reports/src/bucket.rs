//! Infers the length of the time buckets in the result of a query that a user wrote.
//!
//! Empty buckets have no rows, so neighbouring rows can be several buckets apart. For example, for rows at 01:26 and
//! 01:34:
//!
//! | the SQL has | length |
//! |---|---|
//! | `date_trunc('minute', timestamp)` | 1 minute |
//! | no recognised function | 2 minutes, the longest length that divides both times |
use metlog_model::time::{DAY, HOUR, MINUTE, SECOND};
use regex::Regex;
use std::sync::LazyLock;

/// From this length on, in µs, buckets follow the calendar and differ in length.
pub const MONTH: i64 = 28 * DAY;

/// The length of each unit in µs. Calendar units are given their shortest length.
const UNITS: [(&str, i64); 8] = [
    ("second", SECOND),
    ("minute", MINUTE),
    ("hour", HOUR),
    ("day", DAY),
    ("week", 7 * DAY),
    ("month", 28 * DAY),
    ("quarter", 90 * DAY),
    ("year", 365 * DAY),
];

/// Matches a bucketing function, and captures its length, or the two lengths that `greatest` chooses from.
static CALL: LazyLock<Regex> = LazyLock::new(|| {
    let length = r"(?:interval\s*)?'\s*([0-9]*)\s*([a-z]+)\s*'";
    Regex::new(&format!(
        r"(?:time_bucket|calendar_bucket|date_bin|date_trunc)\s*\(\s*(?:greatest\s*\(\s*)?{length}(?:\s*,\s*{length})?"
    ))
    .expect("a constant pattern is valid")
});

/// Returns the bucket length in µs. That is the longest length that the SQL names and that fits `times`, or else the
/// longest length that divides every gap and every time of day. `times` must be sorted.
pub fn length(sql: &str, times: &[i64]) -> i64 {
    let common = || {
        // Find the greatest common divisor of the gaps and the times of day. The times themselves would not do for
        // weeks: they count from a Thursday, 1 January 1970, so Mondays are not multiples of a week.
        let of_day = times.iter().map(|at| at.rem_euclid(DAY));
        let found = gaps(times).chain(of_day).fold(0, divisor);
        if found == 0 { DAY } else { found }
    };
    declared(sql, times).unwrap_or_else(common)
}

/// Returns the longest length that the SQL names and that fits the gaps between `times`.
pub fn declared(sql: &str, times: &[i64]) -> Option<i64> {
    let fits = |length: &i64| gaps(times).all(|gap| is_multiple(gap, *length));
    named(&sql.to_lowercase()).filter(fits).max()
}

/// Returns true if `gap` is a possible distance between the starts of two buckets of this length.
fn is_multiple(gap: i64, length: i64) -> bool {
    // A bucket of several hours is up to an hour longer or shorter when the clocks change.
    let slack = if length > 2 * HOUR { HOUR } else { 0 };
    let longest = gap.saturating_add(slack);
    longest >= length && (longest % length <= 2 * slack || length >= MONTH)
}

/// Returns the distance from each time to the next.
pub fn gaps(times: &[i64]) -> impl Iterator<Item = i64> {
    times.windows(2).map(|pair| pair[1].saturating_sub(pair[0]))
}

/// Returns the start of the bucket that contains `at`. Like SQL's `time_bucket`, this counts buckets from a Monday.
pub fn start(at: i64, length: i64) -> i64 {
    const FIRST_MONDAY: i64 = 4 * DAY;
    at - (at - FIRST_MONDAY).rem_euclid(length)
}

/// Returns the bucket lengths that `sql` names. The SQL must be in lower case.
pub fn named(sql: &str) -> impl Iterator<Item = i64> {
    CALL.captures_iter(sql).filter_map(|call| {
        let length = |group: usize| interval(call.get(group)?.as_str(), call.get(group + 1)?.as_str());
        length(1).max(length(3))
    })
}

/// Converts the count and unit of an SQL interval, such as `5` and `minutes`, to µs.
pub fn interval(count: &str, unit: &str) -> Option<i64> {
    let singular = unit.strip_suffix('s').filter(|rest| rest.len() > 1).unwrap_or(unit);
    let (_, micros) = UNITS.iter().find(|(name, _)| name.starts_with(singular))?;
    count.parse().unwrap_or(1_i64).checked_mul(*micros).filter(|length| *length > 0)
}

fn divisor(a: i64, b: i64) -> i64 {
    if b == 0 { a } else { divisor(b, a % b) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sparse_rows_do_not_make_buckets_longer() {
        let day = DAY / SECOND;
        let sparse = [86 * 60, 94 * 60];
        for (sql, times, seconds) in [
            ("TIME_BUCKET(interval '60 seconds', timestamp)", &sparse[..], 60),
            ("date_trunc('minute', timestamp)", &sparse, 60),
            ("date_bin('30s', timestamp)", &sparse[..1], 30),
            ("time_bucket(greatest(interval '1 seconds', interval '10 seconds'), timestamp)", &sparse, 10),
            ("date_trunc('hour', a), time_bucket(interval '1 minute', b)", &sparse, 60),
            ("date_trunc('month', timestamp)", &[0, 31 * day, 59 * day], 28 * day),
            ("calendar_bucket(interval '1 day', timestamp, 'CET')", &[0, day - 3_600, 3 * day - 3_600], day),
            ("", &sparse, 120),
            ("", &[4 * day, 18 * day, 25 * day], 7 * day),
            ("", &[3 * day], day),
        ] {
            let times: Vec<i64> = times.iter().map(|at| at * SECOND).collect();
            assert_eq!(length(sql, &times), seconds * SECOND, "{sql}");
        }
    }
}
