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
use crate::grammar::{Parsed, ascii0, ascii1, only_if};
use crate::metlog_json::{Refusal, timestamp};
use chrono::{DateTime, Datelike, MappedLocalTime, NaiveDate, NaiveDateTime, NaiveTime, Offset, TimeZone};
use metlog_model::time::{HOUR, Hour, SECOND};
use nom::Parser;
use nom::branch::alt;
use nom::bytes::complete::{tag, take};
use nom::character::complete::char;
use nom::combinator::{eof, opt, peek, verify};
use nom::sequence::{delimited, preceded, terminated};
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
                let year = Hour::of(latest).calendar_day().year();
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

/// A timestamp of RFC 3164: `month 1*SP day SP time`.
///
/// Network devices extend the standard form with a fraction, a zone and a year, so all of these are accepted:
///
/// ```text
/// Mar  4 05:06:07
/// Mar  4 2026 05:06:07.123 UTC
/// Mar  4 05:06:07 UTC 2026
/// Mar  4 05:06:07 2026 UTC
/// ```
pub(super) fn rfc3164(input: &str) -> Parsed<'_, Time> {
    let month = take(3usize).map_opt(|name| MONTHS.iter().position(|month| month.eq_ignore_ascii_case(name)));
    let month = terminated(month, ascii1(|byte| byte == b' ')).map(|index| index as u32 + 1);
    // The year may come before or after the time of day, and the zone before or after a trailing year.
    let (input, (month, day, early_year, time, early_zone)) =
        (month, number(1..=2), opt(year), preceded(char(' '), time_of_day), opt(zone)).parse(input)?;
    let late_parts = (opt(only_if(early_year.is_none(), year)), opt(only_if(early_zone.is_none(), zone)));
    let mut complete = terminated(late_parts, boundary).map_opt(|(late_year, late_zone)| {
        let year = early_year.or(late_year);
        let date = NaiveDate::from_ymd_opt(year.unwrap_or(LEAP_YEAR), month, day)?;
        let kind =
            if year.is_some() { Kind::Local(date.and_time(time)) } else { Kind::WithoutYear { month, day, time } };
        Some(Time { kind, utc_offset: early_zone.or(late_zone).and_then(zones::offset_of) })
    });
    complete.parse(input)
}

/// A space and a zone's abbreviation.
///
/// A host may be named like a zone. In `05:06:07 WEST sshd[42]: …`, the word `WEST` is directly before the
/// application's tag, so it is taken as the host name. `UTC` and `GMT` are always zones.
fn zone(input: &str) -> Parsed<'_, &str> {
    let (rest, name) = delimited(char(' '), ascii1(|byte| byte.is_ascii_uppercase()), boundary).parse(input)?;
    let is_host = || name != "UTC" && name != "GMT" && rest.split(' ').nth(1).is_some_and(|tag| tag.ends_with("]:"));
    let is_zone = name.len() > 2 && zones::abbreviations().any(|known| known == name) && !is_host();
    if is_zone { Ok((rest, name)) } else { Err(nom::Err::Error(())) }
}

/// A space and a year from 1971 to 2099.
fn year(input: &str) -> Parsed<'_, i32> {
    let year = verify(number(4..=4), |year| (1971..2100).contains(year));
    delimited(char(' '), year, boundary).map(|year| year as i32).parse(input)
}

/// `hour ":" minute ":" second [ "." fraction ]`
fn time_of_day<'a>(input: &'a str) -> Parsed<'a, NaiveTime> {
    let fraction = |input: &'a str| {
        let (micros, rest) = timestamp::fraction(input.as_bytes()).ok_or(nom::Err::Error(()))?;
        Ok((&input[input.len() - rest.len()..], micros as u32))
    };
    (number(1..=2), preceded(char(':'), number(2..=2)), preceded(char(':'), number(2..=2)), fraction)
        .map_opt(|(hour, minute, second, micros)| NaiveTime::from_hms_micro_opt(hour, minute, second, micros))
        .parse(input)
}

/// Matches where a part of a timestamp may end, and consumes nothing.
#[inline(always)]
fn boundary(input: &str) -> Parsed<'_, &str> {
    peek(alt((tag(" "), tag(":"), eof))).parse(input)
}

/// A decimal number whose count of digits is in the range `digits`.
pub(super) fn number<'a>(digits: RangeInclusive<usize>) -> impl Parser<&'a str, Output = u32, Error = ()> {
    verify(ascii0(|byte| byte.is_ascii_digit()), move |number: &str| digits.contains(&number.len()))
        .map(|number| number.bytes().fold(0, |value, digit| 10 * value + u32::from(digit - b'0')))
}
