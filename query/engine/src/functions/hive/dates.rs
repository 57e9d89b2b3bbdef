//! The date functions of Apache Hive: `datediff`, `date_add`, `date_sub`, `unix_timestamp`, and extractors such as
//! `year`. Each accepts dates, timestamps and text.
use crate::functions::operators::seconds;
use arrow::array::{ArrayRef, AsArray, Date32Array, Int32Array, Int64Array, TimestampMicrosecondArray};
use arrow::compute::kernels::cast_utils::{Parser, string_to_datetime};
use arrow::compute::{DatePart, cast, date_part};
use arrow::datatypes::{DataType, Date32Type, Int64Type, TimeUnit, TimestampMicrosecondType};
use chrono::format::{Parsed, StrftimeItems, parse};
use chrono::{NaiveDateTime, NaiveTime, Utc};
use datafusion::common::{exec_datafusion_err, exec_err};
use datafusion::error::Result;
use metlog_model::time::{DAY, SECOND};
use std::sync::Arc;

/// `datediff(end, start)`: the number of days from `start` to `end`.
pub(super) fn difference(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let ends = days(&arguments[0])?;
    let starts = days(&arguments[1])?;
    Ok(Arc::new(ends.iter().zip(&starts).map(|(end, start)| end?.checked_sub(start?)).collect::<Int32Array>()))
}

/// `date_add(date, days)` and `date_sub(date, days)`. `apply` adds or subtracts the days.
pub(super) fn shift(arguments: &[ArrayRef], apply: fn(i64, i64) -> Option<i64>) -> Result<ArrayRef> {
    if !arguments[1].data_type().is_integer() && !arguments[1].data_type().is_null() {
        return exec_err!("date_add and date_sub take a number of days: for an interval, use + or -");
    }
    let counts = cast(&arguments[1], &DataType::Int64)?;
    let dates = days(&arguments[0])?;
    let shifted = dates.iter().zip(counts.as_primitive::<Int64Type>()).map(|(date, count)| {
        let Some((date, count)) = date.zip(count) else { return Ok(None) };
        let day = apply(date.into(), count).and_then(|day| i32::try_from(day).ok());
        day.map(Some).ok_or_else(|| exec_datafusion_err!("a date is out of range after a shift by {count} days"))
    });
    Ok(Arc::new(shifted.collect::<Result<Date32Array>>()?))
}

pub(super) fn unix_timestamp(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let Some(patterns) = arguments.get(1).filter(|_| arguments[0].data_type().is_string()) else {
        let times = cast(&times(&arguments[0], true)?, &DataType::Timestamp(TimeUnit::Microsecond, None))?;
        let seconds: Int64Array =
            times.as_primitive::<TimestampMicrosecondType>().unary(|time| time.div_euclid(SECOND));
        return Ok(Arc::new(seconds));
    };
    let texts = cast(&arguments[0], &DataType::Utf8)?;
    let patterns = cast(patterns, &DataType::Utf8)?;
    let seconds = texts.as_string::<i32>().iter().zip(patterns.as_string::<i32>()).map(|row| match row {
        (Some(text), Some(pattern)) => Ok(parse_seconds(text, &strftime_format(pattern, Purpose::Parse)?)),
        _ => Ok(None),
    });
    Ok(Arc::new(seconds.collect::<Result<Int64Array>>()?))
}

/// Extracts a part such as the year or the hour. A timestamp is read in its own time zone.
pub(super) fn part(arguments: &[ArrayRef], part: DatePart) -> Result<ArrayRef> {
    let needs_day = !matches!(part, DatePart::Hour | DatePart::Minute | DatePart::Second);
    Ok(date_part(&times(&arguments[0], needs_day)?, part)?)
}

fn days(values: &ArrayRef) -> Result<Date32Array> {
    Ok(cast(&times(values, true)?, &DataType::Date32)?.as_primitive::<Date32Type>().clone())
}

/// Returns dates and timestamps as they are, and parses texts. Numbers are rejected, because Arrow would silently read
/// them as days or microseconds.
fn times(values: &ArrayRef, needs_day: bool) -> Result<ArrayRef> {
    match values.data_type() {
        DataType::Date32 | DataType::Timestamp(..) => Ok(Arc::clone(values)),
        kind if kind.is_string() || kind.is_null() => {
            let texts = cast(values, &DataType::Utf8)?;
            let micros = texts.as_string::<i32>().iter().map(|text| parse_micros(text?, needs_day));
            Ok(Arc::new(micros.collect::<TimestampMicrosecondArray>()))
        }
        _ => exec_err!("expected a date, a time or a text: from_unixtime(seconds) makes a time of a number"),
    }
}

/// Parses a date, or a date with a time, whose seconds may be left out. Unless `needs_day`, a time of day without a
/// date is accepted too, as in `hour('12:30')`.
fn parse_micros(text: &str, needs_day: bool) -> Option<i64> {
    let whole = string_to_datetime(&Utc, &seconds::completed(text)).ok().map(|time| time.timestamp_micros());
    let day = || i64::from(Date32Type::parse(text)?).checked_mul(DAY);
    let without_padding = || {
        let time = ["%F %T%.f", "%F %R"].iter().find_map(|format| NaiveDateTime::parse_from_str(text, format).ok());
        Some(time?.and_utc().timestamp_micros())
    };
    let time_of_day = || {
        let time = ["%T%.f", "%R"].iter().find_map(|format| NaiveTime::parse_from_str(text, format).ok());
        (time.filter(|_| !needs_day)? - NaiveTime::MIN).num_microseconds()
    };
    whole.or_else(day).or_else(without_padding).or_else(time_of_day)
}

/// Parses `text` with a strftime format, and returns the seconds since 1970.
fn parse_seconds(text: &str, format: &str) -> Option<i64> {
    let mut parts = Parsed::new();
    parse(&mut parts, text, StrftimeItems::new(format)).ok()?;
    // Fill in defaults for missing parts. If the text has given a part another value, the call fails and leaves that
    // value, so the errors are ignored.
    _ = parts.set_month(1);
    _ = parts.set_day(1);
    _ = parts.set_ampm(false);
    _ = parts.set_hour12(12);
    _ = parts.set_minute(0);
    _ = parts.set_offset(0);
    Some(parts.to_datetime().ok()?.timestamp())
}

/// What a date pattern is for. The same letters can need different formats for the two: `MMM` prints `Jan`, but also
/// parses `January`.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Parse,
    Print,
}

/// Translates a Java date pattern, such as `yyyy-MM-dd'T'HH:mm`, into a strftime format.
///
/// # Errors
/// If the pattern has letters that are not supported.
pub(crate) fn strftime_format(pattern: &str, purpose: Purpose) -> Result<String> {
    let mut format = String::new();
    let mut is_quoted = false;
    let mut rest = pattern;
    while let Some(letter) = rest.chars().next() {
        let run;
        (run, rest) = rest.split_at(rest.find(|other| other != letter).unwrap_or(rest.len()));
        if letter == '\'' {
            // In a Java pattern, two quotes in a row stand for a literal quote. A single quote starts or ends literal
            // text.
            format.push_str(&run[..run.len() / 2]);
            is_quoted ^= run.len() % 2 == 1;
        } else if is_quoted || !letter.is_ascii_alphabetic() {
            format.push_str(&run.replace('%', "%%"));
        } else {
            format.push_str(specifier(run, purpose)?);
        }
    }
    Ok(format)
}

fn specifier(letters: &str, purpose: Purpose) -> Result<&'static str> {
    Ok(match (letters, purpose) {
        ("yyyy" | "uuuu", _) => "%Y",
        ("yy", _) => "%y",
        ("M", _) => "%-m",
        ("MM", _) => "%m",
        ("MMM", Purpose::Print) => "%b",
        ("MMM" | "MMMM", _) => "%B",
        ("d", _) => "%-d",
        ("dd", _) => "%d",
        ("E" | "EEE", Purpose::Print) => "%a",
        ("E" | "EEE" | "EEEE", _) => "%A",
        ("H", _) => "%-H",
        ("HH", _) => "%H",
        ("h", _) => "%-I",
        ("hh", _) => "%I",
        ("a", _) => "%p",
        ("m", _) => "%-M",
        ("mm", _) => "%M",
        ("s", _) => "%-S",
        ("ss", _) => "%S",
        ("SSS", _) => "%3f",
        ("SSSSSS", _) => "%6f",
        ("Z" | "X" | "XX" | "XXX", Purpose::Parse) => "%#z",
        // Times are printed in UTC.
        ("Z", Purpose::Print) => "+0000",
        ("X" | "XX" | "XXX", Purpose::Print) => "Z",
        _ => return exec_err!("'{letters}' is not supported in a pattern such as 'yyyy-MM-dd HH:mm:ss'"),
    })
}
