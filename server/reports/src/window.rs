//! Which windows of `metrics` belong to a time range: those that it overlaps. A row's `timestamp` is its window's end.
use crate::parameter::{fill, of_range};
use crate::range::{Micros, Range, timestamp};
use metlog_model::time::{HOUR, MINUTE};

/// How long after a range its windows may end, as an SQL interval and in µs. Without a bound, all later objects would be
/// read.
const LATE: (&str, Micros) = ("1 hour", HOUR);
/// From this length on, [`Windows::new`] rounds a range up to a whole minute instead.
const LONG: Micros = 24 * HOUR;
/// The windows that end in the time range.
const PLAIN: &str = "timestamp > :from and timestamp <= :to";

/// A value with its own timestamp has a window without length. The oldest rows do not say when theirs started. Only
/// bare columns are compared with the times, so that the engine can use one plan for every range.
fn overlaps(start: &str, end: &str) -> String {
    let has_begun = format!("window_start < {end} or (window_start is null and timestamp <= {end})");
    format!("(timestamp > {start} or window_seconds = 0) and ({has_begun})")
}

/// The condition for the windows that [`over`] counts for a period from `:from` to `:to`.
pub fn of_parameters(period: usize) -> String {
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

/// The windows of one time range, as SQL with the parameters `:from` and `:to`.
#[derive(Debug, Clone)]
pub(crate) struct Windows {
    pub(crate) condition: String,
    /// The SQL for the present, if the range reaches it. Later windows have yet to arrive.
    present: Option<&'static str>,
}

impl Windows {
    /// Rollups do not know their rows' windows and serve only plain ranges, so the condition is plain where little or
    /// nothing is left out by that.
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

    /// The windows of a range that ends now, as an alert's does.
    pub(crate) fn until_present() -> Windows {
        Windows { condition: PLAIN.to_owned(), present: Some(":to") }
    }

    /// The SQL for the seconds that the windows cover, of the range or of a bucket with this start and end. It reads
    /// the column `window_seconds`. A bucket that is still open gets null, since its last window is missing.
    pub(crate) fn seconds_covered(&self, bucket: Option<[&str; 2]>) -> String {
        let epoch = |time: &str| format!("extract(epoch from {time})");
        // Windows end at multiples of their length.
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
        let covered = format!("least({}, {last})\n    - greatest({}, {first})", epoch(end), epoch(start));
        let seconds = format!("greatest({covered}, window_seconds, 1e-6)");
        match self.present {
            Some(present) => format!("case when {end} <= {present}\n    then {seconds} end"),
            None => seconds,
        }
    }
}

/// One condition for the windows of a range.
pub fn overlapping(range: &Range, now: Micros) -> String {
    fill(&Windows::new(range, now).condition, &of_range(range)).sql
}

/// The union of a query over parts of each range, with the range's position as the column `period`. `select` is given
/// the condition on time. The whole hours within a range are a part of their own, which rollups can serve. A window that
/// overlaps the first range and the one before it counts only for the first.
pub fn over(ranges: &[Range], select: impl Fn(&str) -> String) -> String {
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
