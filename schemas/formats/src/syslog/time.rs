//! The times in syslog messages, which may lack a zone and a year.
use super::zones;
use crate::decoded::in_range;
use crate::metlog_json::{Refusal, timestamp};
use chrono::{DateTime, MappedLocalTime, NaiveDate, NaiveDateTime, NaiveTime, Offset, TimeZone};
use metlog_model::time::{HOUR, Hour, SECOND, civil_from_days};
use std::ops::RangeInclusive;

const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
/// How far in the future, in µs, a date without a year may be. A later date belongs to the previous year.
const AHEAD_MAX: i64 = 31 * 24 * HOUR;
/// A leap year, for validating dates that have no year.
const LEAP_YEAR: i32 = 2000;

/// The time of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Time {
    kind: Kind,
    /// The offset in seconds east of UTC, if the time is followed by a known zone abbreviation.
    east: Option<i32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// µs since 1970 UTC.
    Utc(i64),
    Local(NaiveDateTime),
    WithoutYear {
        month: u32,
        day: u32,
        time: NaiveTime,
    },
}

impl Time {
    /// The time in µs since 1970 UTC, if the text had a numeric offset or `Z`.
    pub fn utc(self) -> Option<i64> {
        if let Kind::Utc(timestamp) = self.kind { Some(timestamp) } else { None }
    }

    /// The date and time on the sender's clock; `None` if the time has a zone of its own. A missing year becomes the
    /// latest year that does not put the time after `latest`, in µs since 1970.
    pub fn local(self, latest: i64) -> Option<NaiveDateTime> {
        match self.kind {
            _ if self.east.is_some() => None,
            Kind::Utc(_) => None,
            Kind::Local(local) => Some(local),
            Kind::WithoutYear { month, day, time } => {
                let year = i32::try_from(civil_from_days(Hour::of(latest).days()).0).ok()?;
                // Leap days are up to eight years apart.
                let dates = (year - 8..=year).rev().filter_map(|year| NaiveDate::from_ymd_opt(year, month, day));
                dates.map(|date| date.and_time(time)).find(|local| local.and_utc().timestamp_micros() <= latest)
            }
        }
    }

    /// Converts the time to µs since 1970 UTC; `None` if the result is before 1970 or after 9999.
    ///
    /// A missing year becomes the latest year that puts the time at most 31 days after `near`. If a local time occurs
    /// twice in `zone`, the occurrence closer to `near` is used.
    pub fn resolve<Z: TimeZone>(self, zone: &Z, near: i64) -> Option<i64> {
        if let Some(timestamp) = self.utc() {
            return Some(timestamp);
        }
        let local = Time { east: None, ..self }.local(near.checked_add(AHEAD_MAX)?)?;
        if let Some(east) = self.east {
            return Some(local.and_utc().timestamp_micros() - i64::from(east) * SECOND).filter(|time| in_range(*time));
        }
        let to_utc =
            |offset: Z::Offset| local.and_utc().timestamp_micros() - i64::from(offset.fix().local_minus_utc()) * SECOND;
        let timestamp = match zone.offset_from_local_datetime(&local) {
            MappedLocalTime::Single(offset) => to_utc(offset),
            MappedLocalTime::Ambiguous(first, second) => {
                std::cmp::min_by_key(to_utc(first), to_utc(second), |timestamp| timestamp.abs_diff(near))
            }
            // A clock change skipped this local time, so the sender must still be using the previous offset.
            MappedLocalTime::None => to_utc(zone.offset_from_utc_datetime(&(local - chrono::Days::new(1)))),
        };
        in_range(timestamp).then_some(timestamp)
    }
}

/// Parses a time such as `2026-03-04T05:06:07.8+01:00`. The zone is optional.
pub(super) fn rfc3339(text: &str) -> Option<Time> {
    let timestamp = timestamp::parse(text.as_bytes()).ok()?;
    let has_zone = text.bytes().skip("2026-03-04T".len()).any(|byte| matches!(byte, b'Z' | b'z' | b'+' | b'-'));
    let kind = match has_zone {
        true => Kind::Utc(timestamp),
        false => Kind::Local(DateTime::from_timestamp_micros(timestamp)?.naive_utc()),
    };
    Some(Time { kind, east: None })
}

/// True for a well-formed time outside the range of rows, such as the time of a clock that was never set.
pub(super) fn is_out_of_range(text: &str) -> bool {
    timestamp::parse(text.as_bytes()) == Err(Refusal::TimestampOutOfRange)
}

/// Parses a time such as `Mar  4 05:06:07`, and returns it with the remaining text. Network devices add a fraction, a
/// zone, and a year before or after the time of day.
pub(super) fn rfc3164(text: &str) -> Option<(Time, &str)> {
    let (name, rest) = text.split_at_checked(3)?;
    let month = MONTHS.iter().position(|month| month.eq_ignore_ascii_case(name))? as u32 + 1;
    let (day, rest) = number(rest.strip_prefix(' ')?.trim_start_matches(' '), 1..=2)?;
    let (year, rest) = year_at(rest).map_or((None, rest), |(year, rest)| (Some(year), rest));
    let (time, rest) = time_of_day(rest.strip_prefix(' ')?)?;
    let (zone, rest) = zone_at(rest);
    let (year, rest) = year_at(rest).filter(|_| year.is_none()).map_or((year, rest), |(year, rest)| (Some(year), rest));
    let (zone, rest) = if zone.is_some() { (zone, rest) } else { zone_at(rest) };
    let date = NaiveDate::from_ymd_opt(year.unwrap_or(LEAP_YEAR), month, day)?;
    let kind = if year.is_some() { Kind::Local(date.and_time(time)) } else { Kind::WithoutYear { month, day, time } };
    ends_word(rest).then_some((Time { kind, east: zone.and_then(zones::offset_of) }, rest))
}

/// Parses an optional space and zone abbreviation, and returns the abbreviation with the remaining text. A word such as
/// `WEST` directly before `tag[pid]:` is a host name instead.
fn zone_at(text: &str) -> (Option<&str>, &str) {
    let after = text.strip_prefix(' ').unwrap_or_default();
    let (name, rest) = after.split_at(after.bytes().take_while(u8::is_ascii_uppercase).count());
    let is_host = || name != "UTC" && name != "GMT" && rest.split(' ').nth(1).is_some_and(|tag| tag.ends_with("]:"));
    let is_zone = name.len() > 2 && ends_word(rest) && zones::abbreviations().any(|known| known == name) && !is_host();
    if is_zone { (Some(name), rest) } else { (None, text) }
}

fn ends_word(rest: &str) -> bool {
    rest.is_empty() || rest.starts_with([' ', ':'])
}

/// Parses a space and a plausible year, and returns the year with the remaining text.
fn year_at(text: &str) -> Option<(i32, &str)> {
    let (year, rest) = number(text.strip_prefix(' ')?, 4..=4)?;
    ((1971..2100).contains(&year) && ends_word(rest)).then_some((year as i32, rest))
}

fn time_of_day(text: &str) -> Option<(NaiveTime, &str)> {
    let (hour, rest) = number(text, 1..=2)?;
    let (minute, rest) = number(rest.strip_prefix(':')?, 2..=2)?;
    let (second, rest) = number(rest.strip_prefix(':')?, 2..=2)?;
    let (micros, after) = timestamp::fraction(rest.as_bytes())?;
    Some((NaiveTime::from_hms_micro_opt(hour, minute, second, micros as u32)?, &rest[rest.len() - after.len()..]))
}

/// Parses a number whose count of digits is within `digits`, and returns it with the remaining text.
pub(super) fn number(text: &str, digits: RangeInclusive<usize>) -> Option<(u32, &str)> {
    let (number, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let value = || number.bytes().fold(0, |value, digit| 10 * value + u32::from(digit - b'0'));
    digits.contains(&number.len()).then(|| (value(), rest))
}
