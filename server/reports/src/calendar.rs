//! Computes the hours, days, weeks and months of a time zone, so that a chart's buckets follow the reader's calendar.
//!
//! Times are µs since 1970 UTC, and a bucket's nominal length is in seconds. The real length can differ: in
//! `Europe/Berlin`, the bucket of 86,400 seconds for 30 March 2025 lasts 23 hours, because the clocks change.
use arrow::array::timezone::Tz;
use chrono::{DateTime, Datelike, Months, NaiveDateTime, NaiveTime, TimeDelta, TimeZone};
use metlog_engine::calendar_bucket;
use metlog_model::sql::string;
use metlog_model::time::{HOUR, SECOND};
use std::ops::Range;

pub(crate) use crate::number::MONTH_SECONDS;

/// The usual length of a day.
pub const DAY_SECONDS: i64 = 86_400;
/// The usual length of a week, which begins on Monday.
pub(crate) const WEEK_SECONDS: i64 = 7 * DAY_SECONDS;
/// Every time zone in use differs from UTC by a multiple of this length. Buckets whose length divides this one are
/// therefore the same in all zones.
const QUARTER_HOUR_SECONDS: i64 = 900;

/// True for buckets that begin at midnight.
pub fn is_whole_days(seconds: i64) -> bool {
    seconds % DAY_SECONDS == 0 || seconds == MONTH_SECONDS
}

/// Returns the name of the calendar unit with this length, such as `day`, if there is one.
pub fn unit_name(seconds: i64) -> Option<&'static str> {
    match seconds {
        3_600 => Some("hour"),
        DAY_SECONDS => Some("day"),
        WEEK_SECONDS => Some("week"),
        MONTH_SECONDS => Some("month"),
        _ => None,
    }
}

/// Returns a bucket's length as an SQL interval.
pub(crate) fn interval(seconds: i64) -> String {
    if seconds == MONTH_SECONDS { "interval '1 month'".to_owned() } else { format!("interval '{seconds} seconds'") }
}

/// Returns how many seconds to add to a bucket's start to land in the next bucket. That is too little if a change of
/// clocks has made the bucket longer.
pub(crate) fn stride(seconds: i64) -> i64 {
    if seconds == MONTH_SECONDS { 31 * DAY_SECONDS } else { seconds }
}

/// The time zone in which days, weeks and months begin. The default is UTC.
#[derive(Debug, Clone, Copy, Default)]
pub struct Calendar(Option<Tz>);

impl PartialEq for Calendar {
    fn eq(&self, other: &Calendar) -> bool {
        self.name() == other.name()
    }
}

impl Calendar {
    /// Returns the calendar of a zone such as `Asia/Tokyo`, or `None` if the zone is unknown.
    pub fn from_name(name: &str) -> Option<Calendar> {
        name.parse().ok().map(Some).map(Calendar)
    }

    /// Returns the name of the time zone, such as `UTC`.
    pub fn name(self) -> String {
        self.0.map_or_else(|| "UTC".to_owned(), |zone| zone.to_string())
    }

    /// Returns the SQL for the start of the bucket that contains the SQL expression `time`.
    pub fn bucket_sql(self, seconds: i64, time: &str) -> String {
        match self.0.is_some() && QUARTER_HOUR_SECONDS % seconds != 0 {
            true => format!("calendar_bucket({}, {time}, {})", interval(seconds), string(&self.name())),
            false => format!("time_bucket({}, {time})", interval(seconds)),
        }
    }

    /// Returns the start of the bucket that contains `at`.
    pub fn start(self, seconds: i64, at: i64) -> i64 {
        if seconds == MONTH_SECONDS {
            let first = self.local(at).date().with_day(1);
            return first.and_then(|day| self.instant(day.and_time(NaiveTime::MIN))).unwrap_or(at);
        }
        let local = self.0.and_then(|zone| calendar_bucket(seconds * SECOND, at, zone));
        local.unwrap_or_else(|| crate::bucket::start(at, seconds * SECOND))
    }

    /// Returns the end of the bucket that begins at `start`.
    pub fn end(self, seconds: i64, start: i64) -> i64 {
        let usual = start + stride(seconds) * SECOND;
        let mut later = (0..=24).map(|hours| self.start(seconds, usual + hours * HOUR));
        later.find(|next| *next > start).unwrap_or(usual)
    }

    /// Returns the start of the bucket that lies `count` buckets after `start`. A negative `count` goes back.
    pub fn shifted(self, seconds: i64, start: i64, count: i64) -> i64 {
        // Days differ in length, so this aims at the middle of the bucket.
        self.start(seconds, start + count * seconds * SECOND + seconds * SECOND / 2)
    }

    /// Returns the starts of the buckets that overlap a range.
    pub fn starts(self, seconds: i64, range: Range<i64>) -> Vec<i64> {
        let all =
            std::iter::successors(Some(self.start(seconds, range.start)), |start| Some(self.end(seconds, *start)));
        all.take_while(|start| *start < range.end).collect()
    }

    /// Returns the same local time of day, `days` days earlier.
    pub(crate) fn days_before(self, at: i64, days: i64) -> Option<i64> {
        self.instant(self.local(at).checked_sub_signed(TimeDelta::try_days(days)?)?)
    }

    /// Returns the same day and time, `months` months earlier. If that month has no such day, returns the end of the
    /// month.
    pub(crate) fn months_before(self, at: i64, months: i64) -> Option<i64> {
        let local = self.local(at);
        let earlier = local.checked_sub_months(Months::new(u32::try_from(months).ok()?))?;
        if earlier.day() == local.day() {
            return self.instant(earlier);
        }
        self.instant(earlier.date().succ_opt()?.and_time(NaiveTime::MIN))
    }

    /// Formats the local date of a time, as `2026-01-02`.
    pub fn date(self, at: i64) -> String {
        self.local(at).date().to_string()
    }

    /// Formats a time in the local zone, as `2026-01-02 03:04:05`.
    pub fn readable(self, at: i64) -> String {
        crate::number::readable(self.local(at).and_utc().timestamp_micros())
    }

    fn local(self, at: i64) -> NaiveDateTime {
        let time = DateTime::from_timestamp_micros(at).unwrap_or_default();
        self.0.map_or(time.naive_utc(), |zone| time.with_timezone(&zone).naive_local())
    }

    /// Converts a local time to an instant. An ambiguous time gives the first instant, and a time that the clocks skip
    /// is moved an hour later.
    pub(crate) fn instant(self, local: NaiveDateTime) -> Option<i64> {
        let Some(zone) = self.0 else { return Some(local.and_utc().timestamp_micros()) };
        let first = |local: NaiveDateTime| zone.from_local_datetime(&local).earliest();
        let found = first(local).or_else(|| first(local.checked_add_signed(TimeDelta::hours(1))?));
        found.map(|time| time.timestamp_micros())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::time::{DAY, MINUTE};

    #[test]
    fn every_time_lies_in_the_bucket_that_begins_before_it() {
        for (zone, change) in [
            ("Europe/Berlin", "2025-03-30"),
            ("Europe/Berlin", "2025-10-26"),
            ("America/Los_Angeles", "2025-11-02"),
            ("America/Santiago", "2025-09-07"),
            ("Australia/Lord_Howe", "2025-10-05"),
            ("Australia/Lord_Howe", "2025-04-06"),
            ("Asia/Kathmandu", "2025-03-01"),
        ] {
            let calendar = Calendar::from_name(zone).unwrap();
            let midnight = calendar.instant(format!("{change}T00:00:00").parse().unwrap()).unwrap();
            let range = midnight - 2 * DAY..midnight + 3 * DAY;
            for seconds in [1_800, 3_600, 7_200, 10_800, 21_600, DAY_SECONDS, WEEK_SECONDS, MONTH_SECONDS] {
                let starts = calendar.starts(seconds, range.clone());
                for at in range.clone().step_by(15 * MINUTE as usize) {
                    let listed = starts[starts.partition_point(|start| *start <= at) - 1];
                    assert_eq!(calendar.start(seconds, at), listed, "{zone}, {seconds} s, {}", calendar.readable(at));
                }
            }
        }
    }

    #[test]
    fn hours_and_months_begin_when_those_of_the_zone_do() {
        let calendar = Calendar::from_name("Asia/Kolkata").unwrap();
        let at = calendar.instant("2024-02-29T13:20:00".parse().unwrap()).unwrap();
        let starts = [3_600, 21_600, MONTH_SECONDS].map(|seconds| calendar.readable(calendar.start(seconds, at)));
        assert_eq!(starts, ["2024-02-29 13:00:00", "2024-02-29 12:00:00", "2024-02-01 00:00:00"]);
    }
}
