//! The days of a time zone, and the buckets of charts, which follow them if they are whole days.
//! Times are µs since 1970 UTC.
use arrow::array::timezone::Tz;
use chrono::{DateTime, NaiveDateTime, TimeDelta, TimeZone};
use metlog_engine::calendar_bucket;
use metlog_model::sql::string;
use metlog_model::time::SECOND;
use std::ops::Range;

/// The usual length of a day.
pub const DAY_SECONDS: i64 = 86_400;

/// Where days begin. The default is UTC.
#[derive(Debug, Clone, Copy, Default)]
pub struct Calendar(Option<Tz>);

impl Calendar {
    /// The calendar of a zone such as `Asia/Tokyo`, if that is known.
    pub fn from_name(name: &str) -> Option<Calendar> {
        name.parse().ok().map(Some).map(Calendar)
    }

    /// The name of its zone.
    pub fn name(self) -> String {
        self.0.map_or_else(|| "UTC".to_owned(), |zone| zone.to_string())
    }

    /// The SQL for the start of the bucket that `time` is in.
    pub fn bucket_sql(self, seconds: i64, time: &str) -> String {
        match self.0.is_some() && seconds % DAY_SECONDS == 0 {
            true => format!("calendar_bucket(interval '{seconds} seconds', {time}, {})", string(&self.name())),
            false => format!("time_bucket(interval '{seconds} seconds', {time})"),
        }
    }

    /// The start of the bucket that a time is in.
    pub fn start(self, seconds: i64, at: i64) -> i64 {
        let local = self.0.and_then(|zone| calendar_bucket(seconds * SECOND, at, zone));
        local.unwrap_or_else(|| crate::bucket::start(at, seconds * SECOND))
    }

    /// The start of the bucket that is `count` after the one at `start`, or before it if that is negative.
    pub fn shifted(self, seconds: i64, start: i64, count: i64) -> i64 {
        // Days differ in length, so this aims at the middle of the bucket.
        self.start(seconds, start + count * seconds * SECOND + seconds * SECOND / 2)
    }

    /// The starts of the buckets that overlap a range.
    pub fn starts(self, seconds: i64, range: Range<i64>) -> Vec<i64> {
        let first = self.start(seconds, range.start);
        (0..).map(|count| self.shifted(seconds, first, count)).take_while(|start| *start < range.end).collect()
    }

    /// The day that a time is in, as `2026-01-02`.
    pub fn date(self, at: i64) -> String {
        let time = DateTime::from_timestamp_micros(at).unwrap_or_default();
        self.0.map_or(time.date_naive(), |zone| time.with_timezone(&zone).date_naive()).to_string()
    }

    /// What the zone's clocks show at a time, as `2026-01-02 03:04:05`.
    pub fn readable(self, at: i64) -> String {
        let local = self.0.zip(DateTime::from_timestamp_micros(at)).map(|(zone, time)| time.with_timezone(&zone));
        crate::number::readable(local.map_or(at, |time| time.naive_local().and_utc().timestamp_micros()))
    }

    /// When the zone's clocks first show a time. One that they skip is taken as an hour later.
    pub(crate) fn instant(self, local: NaiveDateTime) -> Option<i64> {
        let Some(zone) = self.0 else { return Some(local.and_utc().timestamp_micros()) };
        let first = |local: NaiveDateTime| zone.from_local_datetime(&local).earliest();
        let found = first(local).or_else(|| first(local.checked_add_signed(TimeDelta::hours(1))?));
        found.map(|time| time.timestamp_micros())
    }
}
