//! Timestamps in µs since 1970-01-01 UTC, hours, and the calendar; nothing here reads a clock.
use chrono::{Datelike, NaiveDate};

/// µs in a second.
pub const SECOND: i64 = 1_000_000;
/// µs in a minute.
pub const MINUTE: i64 = 60 * SECOND;
/// µs in an hour.
pub const HOUR: i64 = 60 * MINUTE;
/// µs in a day of UTC.
pub const DAY: i64 = 24 * HOUR;
/// The earliest valid message timestamp: 1970-01-01.
pub const TIMESTAMP_MIN: i64 = 0;
/// The exclusive upper bound on message timestamps: 10000-01-01, when years need a fifth digit.
pub const TIMESTAMP_END: i64 = 253_402_300_800 * SECOND;

/// The start of the minute that a timestamp is in.
pub fn minute_of(at: i64) -> i64 {
    at - at.rem_euclid(MINUTE)
}

/// Hours since 1970-01-01 UTC: the unit of partitioning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Hour(pub i64);

impl Hour {
    /// The hour containing a timestamp in µs.
    pub const fn of(timestamp: i64) -> Hour {
        Hour(timestamp.div_euclid(HOUR))
    }
    /// The start of the hour, in µs since 1970 UTC.
    pub const fn start(self) -> i64 {
        self.0 * HOUR
    }
    /// Days since 1970-01-01.
    pub const fn days(self) -> i64 {
        self.0.div_euclid(24)
    }
    /// The hour of the day, from 0 to 23.
    pub const fn of_day(self) -> i64 {
        self.0.rem_euclid(24)
    }
    /// The day in the calendar, or its first or last day for an hour beyond its 260,000 years in either direction.
    pub fn calendar_day(self) -> NaiveDate {
        let day = i32::try_from(self.days()).ok().and_then(NaiveDate::from_epoch_days);
        day.unwrap_or(if self.0 < 0 { NaiveDate::MIN } else { NaiveDate::MAX })
    }
    /// The date as in the `dt` partition, such as `2026-01-02`.
    pub fn date(self) -> String {
        let day = self.calendar_day();
        format!("{:04}-{:02}-{:02}", day.year(), day.month(), day.day())
    }
    /// The first hour of a date. Accepts only the form that [`Hour::date`] writes, and only the years 0 to
    /// 65535, whose timestamps are far from overflowing.
    pub fn from_date(date: &str) -> Option<Hour> {
        let mut parts = date.splitn(3, '-');
        let year: u16 = parts.next()?.parse().ok()?;
        let month: u8 = parts.next()?.parse().ok()?;
        let day: u8 = parts.next()?.parse().ok()?;
        let days = NaiveDate::from_ymd_opt(year.into(), month.into(), day.into())?.to_epoch_days();
        let midnight = Hour(i64::from(days) * 24);
        // The comparison refuses other spellings, such as `2026-1-2`.
        (midnight.date() == date).then_some(midnight)
    }
}

/// Formats a timestamp in µs as RFC 3339: `2026-01-02T03:04:05.000006Z`.
pub fn rfc3339(timestamp: i64) -> String {
    let hour = Hour::of(timestamp);
    let in_hour = timestamp.rem_euclid(HOUR);
    let minute = in_hour / (60 * SECOND);
    let second = in_hour / SECOND % 60;
    let micros = in_hour % SECOND;
    format!("{}T{:02}:{minute:02}:{second:02}.{micros:06}Z", hour.date(), hour.of_day())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_day_of_many_years_goes_there_and_back() {
        for days in -1_000..1_000_000 {
            assert_eq!(Hour::from_date(&Hour(days * 24).date()), Some(Hour(days * 24)));
        }
        assert_eq!(Hour(0).date(), "1970-01-01");
        assert_eq!(Hour::of(TIMESTAMP_END).date(), "10000-01-01");
        assert_eq!(rfc3339(15_539 * 24 * HOUR + 21 * HOUR + 3_661 * SECOND + 7), "2012-07-18T22:01:01.000007Z");
    }

    #[test]
    fn the_date_of_any_hour_is_read_back() {
        assert_eq!(Hour::from_date("0000-01-01"), Some(Hour(-719_528 * 24)));
        assert_eq!(Hour::from_date("2012-07-18"), Some(Hour(15_539 * 24)));
        let hours_of_every_magnitude = (0..63).map(|shift| Hour::of(TIMESTAMP_END >> shift).0);
        for hour in (-20_000..20_000).chain(hours_of_every_magnitude).map(Hour) {
            assert_eq!(Hour::from_date(&hour.date()), Some(Hour(hour.days() * 24)), "{}", hour.date());
        }
    }

    #[test]
    fn other_dates_are_refused_without_overflow() {
        for date in ["", "2026-01", "2026-1-02", "+2026-01-02", "-001-01-02", "2026-01-02-03", "2026-02-30"] {
            assert_eq!(Hour::from_date(date), None, "{date}");
        }
        for number in [65_536, 300_000, i64::MAX, i64::MIN] {
            for date in [format!("{number}-03-01"), format!("2026-{number}-01"), format!("2026-03-{number}")] {
                assert_eq!(Hour::from_date(&date), None, "{date}");
            }
        }
    }

    #[test]
    fn moments_are_written_as_rfc_3339() {
        for (timestamp, text) in [
            (0, "1970-01-01T00:00:00.000000Z"),
            (1_767_323_045_000_006, "2026-01-02T03:04:05.000006Z"),
            (TIMESTAMP_END - 1, "9999-12-31T23:59:59.999999Z"),
            (-1, "1969-12-31T23:59:59.999999Z"),
        ] {
            assert_eq!(rfc3339(timestamp), text);
        }
    }
}
