//! A period, and the key of its object.
use arrow::array::timezone::Tz;
use arrow::error::ArrowError;
use chrono::{DateTime, NaiveDate, NaiveDateTime};
use metlog_model::time::rfc3339;
use std::fmt;

/// How a file's name has each end of the period.
const INSTANT: &str = "%Y%m%dT%H%M%SZ";

/// The time that one result is about, in µs since 1970. Both ends are whole seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Period {
    /// The first instant.
    pub start: i64,
    /// The first instant after the period.
    pub end: i64,
}

impl Period {
    /// Returns the date on which the period starts in a time zone.
    pub(crate) fn day_in(self, zone: &str) -> Result<String, ArrowError> {
        let start = DateTime::from_timestamp_micros(self.start).unwrap_or_default();
        Ok(start.with_timezone(&zone.parse::<Tz>()?).date_naive().to_string())
    }

    /// Returns the key of the period's object, relative to its table.
    pub(crate) fn key(self, day: &str) -> String {
        let instant = |time| DateTime::from_timestamp_micros(time).unwrap_or_default().format(INSTANT);
        format!("dt={day}/{}-{}.parquet", instant(self.start), instant(self.end))
    }

    /// The reverse of [`Period::key`]. Returns the period and its day.
    pub(crate) fn from_key(key: &str) -> Option<(Period, &str)> {
        let (day, file) = key.strip_prefix("dt=")?.split_once('/')?;
        let (start, end) = file.strip_suffix(".parquet")?.split_once('-')?;
        let instant =
            |text: &str| Some(NaiveDateTime::parse_from_str(text, INSTANT).ok()?.and_utc().timestamp_micros());
        day.parse::<NaiveDate>().ok()?;
        Some((Period { start: instant(start)?, end: instant(end)? }, day))
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from {} to {}", rfc3339(self.start), rfc3339(self.end))
    }
}
