//! Writes the SQL that selects the rows of `metrics` for a time range.
//!
//! A row's `timestamp` is the end of its window. A window is selected if it overlaps the range, apart from the
//! shortcuts in `Windows::new`. For a range from 10:00:05 to 10:00:25, and windows of ten seconds:
//!
//! | `timestamp` | window starts at | selected |
//! |---|---|---|
//! | 10:00:00 | 09:59:50 | no |
//! | 10:00:10 | 10:00:00 | yes |
//! | 10:00:30 | 10:00:20 | yes, although the timestamp is after the range |
//! | 10:00:40 | 10:00:30 | no |
use crate::parameter::{fill, of_range};
use crate::range::{Micros, Range, timestamp, within};
use metlog_model::sent::idle;
use metlog_model::time::{DAY, HOUR, MINUTE};

/// How long after a range an overlapping window may end, as an SQL interval and in µs. Without this bound, a query
/// would have to read all data files after the range.
const LATE: (&str, Micros) = ("1 hour", HOUR);
/// For a range of at least this length, [`Windows::new`] rounds the end up to a whole minute instead of testing for
/// overlap.
const LONG: Micros = 24 * HOUR;
/// The windows that end in the time range.
const PLAIN: &str = "timestamp > :from and timestamp <= :to";

/// Returns the SQL condition that a window overlaps the time from `start` to `end`.
///
/// The condition allows for two special rows: a value that was sent with its own timestamp has a window of length 0,
/// and a row in the oldest file format has no `window_start`.
///
/// The times are compared only with plain columns, not with expressions such as `timestamp - window_seconds`. The query
/// engine can then reuse one query plan for every range.
fn overlaps(start: &str, end: &str) -> String {
    let has_begun = format!("window_start < {end} or (window_start is null and timestamp <= {end})");
    format!("(timestamp > {start} or window_seconds = 0) and ({has_begun})")
}

/// Returns the condition that selects the same windows as [`over`], but with the parameters `:from` and `:to` in place
/// of fixed times. `period` is 0 for the current range, and higher for an earlier range that is compared with it.
pub fn of_parameters(period: usize) -> String {
    let end = if period == 0 { format!("< :to + interval '{}'", LATE.0) } else { "<= :to".to_owned() };
    format!("timestamp >= :from and timestamp {end}\n  and {}", overlaps(":from", ":to"))
}

/// Returns the condition for the windows that overlap `range`, and end at `first` or later but before `last`.
fn ending(range: &Range, first: Micros, last: Micros) -> String {
    format!("{} and {}", within(&(first..last)), overlaps(&timestamp(range.start), &timestamp(range.end)))
}

/// The windows of one time range, as SQL with the parameters `:from` and `:to`.
#[derive(Debug, Clone)]
pub(crate) struct Windows {
    pub(crate) condition: String,
    /// The SQL for the current time, if the range reaches the present. Later windows have not arrived yet.
    present: Option<&'static str>,
}

impl Windows {
    /// Chooses the condition for a range that is read at `now`.
    ///
    /// Queries are faster if they can read rollups. Rollups do not record their rows' windows, so they cannot serve the
    /// test for overlap, but they can serve [`PLAIN`]. That condition misses a window that ends after the range. It is
    /// used if the range reaches the present, where no such window has arrived yet, or lasts at least a day, where one
    /// window hardly matters.
    pub(crate) fn new(range: &Range, now: Micros) -> Windows {
        if range.end >= now {
            let present = if range.end == now { ":to" } else { "now()" };
            return Windows { present: Some(present), ..Windows::until_present() };
        }
        let condition = match (-range.end).rem_euclid(MINUTE) {
            _ if range.end - range.start < LONG => of_parameters(0),
            0 => PLAIN.to_owned(),
            rest => format!("{PLAIN} + interval '{rest} microseconds'"),
        };
        Windows { condition, present: None }
    }

    /// Returns the windows of a range that ends now, as an alert's does.
    pub(crate) fn until_present() -> Windows {
        Windows { condition: PLAIN.to_owned(), present: Some(":to") }
    }

    /// Returns the SQL for the end of the range, or for the present if that is earlier.
    pub(crate) fn end(&self) -> &'static str {
        self.present.unwrap_or(":to")
    }

    /// Returns the SQL for the seconds that the windows cover, either in the whole range or in a `bucket` with this
    /// start and end. The SQL reads the column `window_seconds`. The running bucket covers the time until the last
    /// window closed, and a later one gets null.
    pub(crate) fn seconds_covered(&self, bucket: Option<[&str; 2]>) -> String {
        let epoch = |time: &str| format!("extract(epoch from {time})");
        // Windows end at multiples of their length. So the selected windows cover the range with its ends rounded
        // outwards to such multiples.
        let rounded = |function: &str, time: &str| {
            format!("coalesce({function}({0} / nullif(window_seconds, 0)) * window_seconds, {0})", epoch(time))
        };
        let [first, last] = [rounded("floor", ":from"), rounded("ceil", ":to")];
        let Some([start, end]) = bucket else {
            return match self.present {
                Some(present) => epoch(&format!("{present} - :from")),
                None => format!("({last} - {first})"),
            };
        };
        let until = |last: &str| {
            let covered = format!("least({}, {last})\n    - greatest({}, {first})", epoch(end), epoch(start));
            format!("greatest({covered}, window_seconds, 1e-6)")
        };
        match self.present {
            Some(present) => format!(
                "case when {end} <= {present}\n    then {}\n    when {start} < {present}\n    then {} end",
                until(&last),
                until(&rounded("floor", present))
            ),
            None => until(&last),
        }
    }
}

/// Returns one SQL condition for the windows of a range, with the times filled in.
pub fn overlapping(range: &Range, now: Micros) -> String {
    fill(&Windows::new(range, now).condition, &of_range(range)).sql
}

/// Returns the SQL condition for the rows before `range` whose gauges may keep their values into it.
pub fn of_kept_gauges(range: &Range) -> String {
    let before = format!("timestamp > :from - interval '{} days' and timestamp <= :from", idle::GAUGE_LIFE / DAY);
    fill(&format!("{before} and {}", idle::is_kept_sql()), &of_range(range)).sql
}

/// Splits each range into up to three stretches, and returns the union of one query for each stretch. `select` writes
/// that query, given the condition on time. The added column `period` has the range's index.
///
/// The whole hours within a range form a separate stretch. That stretch needs no test for overlap, so the engine can
/// read it from rollups.
///
/// `ranges[0]` is the current range, and the others are earlier ranges for comparison. A window that crosses the end of
/// an earlier range does not count for that range, since it may already count for the current one.
pub fn over(ranges: &[Range], select: impl Fn(&str) -> String) -> String {
    let mut queries = Vec::new();
    for (period, range) in ranges.iter().enumerate() {
        let first = range.start.div_euclid(HOUR) * HOUR + HOUR;
        let last = range.end.div_euclid(HOUR) * HOUR;
        let late = range.end + if period == 0 { LATE.1 } else { 1 };
        let stretches = match first < last {
            true => vec![ending(range, range.start, first), within(&(first..last)), ending(range, last, late)],
            false => vec![ending(range, range.start, late)],
        };
        queries.extend(stretches.iter().map(|time| format!("select {period} as period, * from ({})", select(time))));
    }
    queries.join(" union all ")
}
