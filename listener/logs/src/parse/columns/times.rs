//! Reads the time of a structured line, whose parts may be spread over several fields:
//!
//! ```text
//! date=2025-03-04 time=05:06:07 tz=+0100     =>   2025-03-04 05:06:07 +0100
//! ```
use crate::parse::time::Stamp;
use crate::record::Fields;
use metlog_formats::syslog::zones;
use metlog_model::time::HOUR;
use std::ops::RangeInclusive;

/// The plausible times of a line, relative to when a shipper or runtime passed the line on. A value outside the range
/// is something else, such as the time of a booking or a duration. The day ahead allows for any time zone.
pub(crate) const PLAUSIBLE: RangeInclusive<i64> = -20 * 365 * 24 * HOUR..=24 * HOUR;

/// Reads a time, together with a date or zone that the line has in other fields.
#[inline]
pub(crate) fn time_among(
    time: &str,
    fields: &Fields,
    read_time: &mut impl FnMut(&str) -> Option<Stamp>,
    scratch: &mut String,
) -> Option<Stamp> {
    let stamp = read_time(with_date(time, fields, scratch))?;
    // Only a numeric offset is applied: beside a full timestamp, a zone's name may be a customer's setting.
    let offset = if stamp.is_local { fields.get("tz").filter(|zone| zone.starts_with(['+', '-'])) } else { None };
    let Some(offset) = offset else { return Some(stamp) };
    scratch.clear();
    scratch.extend([time, " ", offset]);
    read_time(scratch).or(Some(stamp))
}

/// Completes a time of day with the `date` field, and with the `tz` or `timezone` field that firewalls write.
fn with_date<'v>(time: &'v str, fields: &Fields, scratch: &'v mut String) -> &'v str {
    let is_time_of_day = time.bytes().take(3).any(|byte| byte == b':');
    if !is_time_of_day {
        return time;
    }
    let Some((_, date)) = fields.iter().find(|(key, _)| key.eq_ignore_ascii_case("date")) else { return time };
    let is_zone = |zone: &&str| zone.starts_with(['+', '-']) || zones::abbreviations().any(|known| known == *zone);
    let zone = fields.get("tz").or_else(|| fields.get("timezone")).filter(is_zone);
    scratch.clear();
    let zone = if time.contains(['+', '-', 'Z']) { "" } else { zone.unwrap_or_default() };
    scratch.extend([date, " ", time, " ", zone]);
    scratch
}

/// The microseconds to add to the time under `key`: log4j2 writes seconds and nanoseconds under separate keys.
#[inline]
pub(crate) fn fraction_beside(key: &str, fields: &Fields) -> i64 {
    if key != "instant.epochSecond" {
        return 0;
    }
    let nanoseconds = fields.get("instant.nanoOfSecond").and_then(|text| text.parse::<u32>().ok());
    i64::from(nanoseconds.unwrap_or(0) / 1_000)
}
