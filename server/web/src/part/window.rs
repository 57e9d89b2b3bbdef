//! Which windows of `metrics` belong to a time range: those that it overlaps. A row's `timestamp` is its window's end.
use metlog_model::time::{HOUR, MINUTE};
use metlog_reports::range::{Micros, Range, timestamp};

/// How long after a range its windows may end, as an SQL interval and in µs. Without a bound, all later objects would be
/// read.
const LATE: (&str, Micros) = ("1 hour", HOUR);
/// From this length on, [`overlapping`] rounds a range up to a whole minute instead.
const LONG: Micros = 24 * HOUR;

/// A value with its own timestamp has a window without length. The oldest rows do not say when theirs started.
fn overlaps(start: &str, end: &str) -> String {
    format!(
        "(timestamp > {start} or window_seconds = 0) and coalesce(window_start, timestamp - interval '1 microsecond') < {end}"
    )
}

/// The condition for the windows that [`over`] counts for a period from `:from` to `:to`.
pub(crate) fn of_parameters(period: usize) -> String {
    let end = if period == 0 { format!("< :to + interval '{}'", LATE.0) } else { "<= :to".to_owned() };
    format!("timestamp >= :from and timestamp {end}\n  and {}", overlaps(":from", ":to"))
}

/// The condition for those windows of a range that end from `first` until before `last`.
fn ending(range: &Range, first: Micros, last: Micros) -> String {
    format!("{} and {}", between(first, last), overlaps(&timestamp(range.start), &timestamp(range.end)))
}

fn between(first: Micros, last: Micros) -> String {
    format!("timestamp >= {} and timestamp < {}", timestamp(first), timestamp(last))
}

/// One condition for the windows of a range. Rollups do not know their rows' windows and serve only plain ranges, so it
/// is plain where little or nothing is left out by that.
pub(crate) fn overlapping(range: &Range, now: Micros) -> String {
    let until = |last: Micros| format!("timestamp > {} and timestamp <= {}", timestamp(range.start), timestamp(last));
    match range.end {
        end if end >= now => until(end),
        end if end - range.start >= LONG => until(end + (-end).rem_euclid(MINUTE)),
        end => ending(range, range.start, end + LATE.1),
    }
}

/// The union of a query over parts of each range, with the range's position as the column `period`. `select` is given
/// the condition on time. The whole hours within a range are a part of their own, which rollups can serve. A window that
/// overlaps the first range and the one before it counts only for the first.
pub(crate) fn over(ranges: &[Range], select: impl Fn(&str) -> String) -> String {
    let mut queries = Vec::new();
    for (period, range) in ranges.iter().enumerate() {
        let first = range.start.div_euclid(HOUR) * HOUR + HOUR;
        let last = range.end.div_euclid(HOUR) * HOUR;
        let late = range.end + if period == 0 { LATE.1 } else { 1 };
        let parts = match first < last {
            true => vec![ending(range, range.start, first), between(first, last), ending(range, last, late)],
            false => vec![ending(range, range.start, late)],
        };
        queries.extend(parts.iter().map(|time| format!("select {period} as period, * from ({})", select(time))));
    }
    queries.join(" union all ")
}

/// The seconds of a bucket that the range's windows cover, if they end at multiples of their length.
pub(crate) fn seconds_covered(range: &Range, bucket: std::ops::Range<Micros>, window_seconds: f64) -> f64 {
    let window = ((window_seconds * 1e6) as Micros).max(1);
    let start = range.start - range.start.rem_euclid(window);
    let end = range.end + (-range.end).rem_euclid(window);
    (bucket.end.min(end) - bucket.start.max(start)).max(window) as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::part::measure::pinned;

    #[test]
    fn a_rate_is_over_the_whole_windows_that_were_counted() {
        let range = pinned(34_000_000, 94_200_000);
        let covered = |bucket: i64, window| seconds_covered(&range, bucket * MINUTE..(bucket + 1) * MINUTE, window);
        assert_eq!([covered(0, 10.0), covered(1, 10.0), covered(1, 0.0), covered(1, 300.0)], [30.0, 40.0, 34.2, 300.0]);
    }
}
