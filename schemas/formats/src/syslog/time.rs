//! Parses the timestamps in syslog messages, and converts them to UTC.
//!
//! A timestamp may lack a time zone and a year, so there are two steps. Parsing gives a `Time`, which holds only what
//! the text says. `Time::resolve` then fills the gaps from the listener's configured zone and the time of arrival. For
//! a message that arrives on 2 January 2026, with the zone Europe/Berlin:
//!
//! ```text
//! text                        missing         result in UTC
//! 2026-01-02T05:06:07+02:00   nothing         2026-01-02 03:06:07
//! 2026-01-02T05:06:07         zone            2026-01-02 04:06:07
//! Jan  2 05:06:07 EST         year            2026-01-02 10:06:07
//! Dec 31 23:59:00             zone and year   2025-12-31 22:59:00
//! ```
use super::zones;
use crate::decoded::in_range;
use crate::metlog_json::{Refusal, timestamp};
use chrono::{DateTime, MappedLocalTime, NaiveDate, NaiveDateTime, NaiveTime, Offset, TimeZone};
use metlog_model::time::{HOUR, Hour, SECOND, civil_from_days};
use std::ops::RangeInclusive;

const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
/// How long after its arrival, in µs, a message without a year may be dated. A date that would be further in the future
/// is taken to be in the previous year.
const AHEAD_MAX: i64 = 31 * 24 * HOUR;
/// The year against which a date without a year is validated. A leap year is used, so that 29 February is valid.
const LEAP_YEAR: i32 = 2000;

/// A message's timestamp as it was written, possibly without a zone or a year.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Time {
    kind: Kind,
    /// The zone's offset in seconds east of UTC, if the text names an unambiguous zone abbreviation such as `EST`.
    utc_offset: Option<i32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A complete timestamp, in µs since 1970 UTC. The other variants are readings of the sender's local clock.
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

    /// The date and time on the sender's local clock; `None` if the text gave an offset or an unambiguous zone.
    ///
    /// If the text has no year, the year is the most recent one in which the date and time are not after `latest`,
    /// which is in µs since 1970.
    pub fn local(self, latest: i64) -> Option<NaiveDateTime> {
        if self.utc_offset.is_some() {
            return None;
        }
        match self.kind {
            Kind::Utc(_) => None,
            Kind::Local(local) => Some(local),
            Kind::WithoutYear { month, day, time } => {
                let (year, _, _) = civil_from_days(Hour::of(latest).days());
                let year = i32::try_from(year).ok()?;
                // Search back eight years, because 29 February can be that long ago: 2100, for example, is not a leap
                // year.
                let dates = (year - 8..=year).rev().filter_map(|year| NaiveDate::from_ymd_opt(year, month, day));
                dates.map(|date| date.and_time(time)).find(|local| local.and_utc().timestamp_micros() <= latest)
            }
        }
    }

    /// Converts the timestamp to µs since 1970 UTC; `None` if the result is before 1970 or after 9999.
    ///
    /// `zone` applies if the text gave no zone. `near` is a time close to the true one, in µs since 1970 UTC, such as
    /// the message's arrival, and settles two ambiguities:
    ///
    /// - A missing year becomes the latest year that puts the timestamp at most 31 days after `near`.
    /// - A local time occurs twice when clocks are set back. The occurrence closer to `near` is used.
    pub fn resolve<Z: TimeZone>(self, zone: &Z, near: i64) -> Option<i64> {
        if let Some(timestamp) = self.utc() {
            return Some(timestamp);
        }
        // `local` returns `None` for a time with an offset, so the offset is removed here, and applied below.
        let local = Time { utc_offset: None, ..self }.local(near.checked_add(AHEAD_MAX)?)?;
        if let Some(utc_offset) = self.utc_offset {
            let timestamp = local.and_utc().timestamp_micros() - i64::from(utc_offset) * SECOND;
            return in_range(timestamp).then_some(timestamp);
        }
        let to_utc =
            |offset: Z::Offset| local.and_utc().timestamp_micros() - i64::from(offset.fix().local_minus_utc()) * SECOND;
        let timestamp = match zone.offset_from_local_datetime(&local) {
            MappedLocalTime::Single(offset) => to_utc(offset),
            MappedLocalTime::Ambiguous(first, second) => {
                std::cmp::min_by_key(to_utc(first), to_utc(second), |timestamp| timestamp.abs_diff(near))
            }
            // This local time does not exist, because the clocks were set forward over it. The sender must still be
            // using the offset from before the change, so use the previous day's offset.
            MappedLocalTime::None => to_utc(zone.offset_from_utc_datetime(&(local - chrono::Days::new(1)))),
        };
        in_range(timestamp).then_some(timestamp)
    }
}

/// Parses a time such as `2026-03-04T05:06:07.8+01:00`. The zone is optional.
pub(super) fn rfc3339(text: &str) -> Option<Time> {
    let timestamp = timestamp::parse(text.as_bytes()).ok()?;
    // The date is skipped, because its dashes would look like the sign of an offset.
    let has_zone = text.bytes().skip("2026-03-04T".len()).any(|byte| matches!(byte, b'Z' | b'z' | b'+' | b'-'));
    let kind = if has_zone {
        Kind::Utc(timestamp)
    } else {
        Kind::Local(DateTime::from_timestamp_micros(timestamp)?.naive_utc())
    };
    Some(Time { kind, utc_offset: None })
}

/// True for a well-formed RFC 3339 timestamp before 1970 or after 9999, which no row can hold. A device whose clock was
/// never set may send such a timestamp.
pub(super) fn is_out_of_range(text: &str) -> bool {
    timestamp::parse(text.as_bytes()) == Err(Refusal::TimestampOutOfRange)
}

/// Parses a timestamp of RFC 3164 at the start of `text`, and returns the timestamp and the remaining text.
///
/// Network devices extend the standard form with a fraction, a zone and a year, so all of these are accepted:
///
/// ```text
/// Mar  4 05:06:07
/// Mar  4 2026 05:06:07.123 UTC
/// Mar  4 05:06:07 UTC 2026
/// Mar  4 05:06:07 2026 UTC
/// ```
pub(super) fn rfc3164(text: &str) -> Option<(Time, &str)> {
    let (name, rest) = text.split_at_checked(3)?;
    let month = MONTHS.iter().position(|month| month.eq_ignore_ascii_case(name))? as u32 + 1;
    let (day, rest) = number(rest.strip_prefix(' ')?.trim_start_matches(' '), 1..=2)?;
    // The year may come before or after the time of day, and the zone before or after a trailing year.
    let (year, rest) = year_at(rest);
    let (time, rest) = time_of_day(rest.strip_prefix(' ')?)?;
    let (zone, rest) = zone_at(rest);
    let (year, rest) = if year.is_some() { (year, rest) } else { year_at(rest) };
    let (zone, rest) = if zone.is_some() { (zone, rest) } else { zone_at(rest) };
    let date = NaiveDate::from_ymd_opt(year.unwrap_or(LEAP_YEAR), month, day)?;
    let kind = if year.is_some() { Kind::Local(date.and_time(time)) } else { Kind::WithoutYear { month, day, time } };
    if !ends_word(rest) {
        return None;
    }
    Some((Time { kind, utc_offset: zone.and_then(zones::offset_of) }, rest))
}

/// Parses a space and a zone abbreviation at the start of `text`. Returns the abbreviation, if there is one, and the
/// remaining text.
///
/// A host may be named like a zone. In `05:06:07 WEST sshd[42]: …`, the word `WEST` is directly before the
/// application's tag, so it is taken as the host name. `UTC` and `GMT` are always zones.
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

/// Parses a space and a year from 1971 to 2099 at the start of `text`. Returns the year, if there is one, and the
/// remaining text.
fn year_at(text: &str) -> (Option<i32>, &str) {
    match text.strip_prefix(' ').and_then(|digits| number(digits, 4..=4)) {
        Some((year @ 1971..2100, rest)) if ends_word(rest) => (Some(year as i32), rest),
        _ => (None, text),
    }
}

fn time_of_day(text: &str) -> Option<(NaiveTime, &str)> {
    let (hour, rest) = number(text, 1..=2)?;
    let (minute, rest) = number(rest.strip_prefix(':')?, 2..=2)?;
    let (second, rest) = number(rest.strip_prefix(':')?, 2..=2)?;
    let (micros, after) = timestamp::fraction(rest.as_bytes())?;
    let fraction_bytes = rest.len() - after.len();
    Some((NaiveTime::from_hms_micro_opt(hour, minute, second, micros as u32)?, &rest[fraction_bytes..]))
}

/// Parses the decimal number at the start of `text`, and returns the number and the remaining text. Returns `None`
/// unless the count of digits is in the range `digits`.
pub(super) fn number(text: &str, digits: RangeInclusive<usize>) -> Option<(u32, &str)> {
    let (number, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    if !digits.contains(&number.len()) {
        return None;
    }
    let value = number.bytes().fold(0, |value, digit| 10 * value + u32::from(digit - b'0'));
    Some((value, rest))
}
