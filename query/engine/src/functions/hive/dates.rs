//! Hive's date functions: `datediff`, `date_add`, `date_sub`, `unix_timestamp`, and extractors such as `year`. Each
//! accepts dates, timestamps and text.
use arrow::array::{ArrayRef, AsArray, Date32Array, Int32Array, Int64Array, TimestampMicrosecondArray};
use arrow::compute::kernels::cast_utils::string_to_datetime;
use arrow::compute::{DatePart, cast, date_part};
use arrow::datatypes::{DataType, Date32Type, Int64Type, TimeUnit, TimestampMicrosecondType};
use chrono::format::{Parsed, StrftimeItems, parse};
use chrono::{NaiveDate, NaiveDateTime, NaiveTime, Utc};
use datafusion::common::{exec_datafusion_err, exec_err};
use datafusion::error::Result;
use metlog_model::time::SECOND;
use std::sync::Arc;

pub(super) fn difference(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let ends = days(&arguments[0])?;
    let starts = days(&arguments[1])?;
    Ok(Arc::new(ends.iter().zip(&starts).map(|(end, start)| end?.checked_sub(start?)).collect::<Int32Array>()))
}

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
        let times = convert(&arguments[0], &DataType::Timestamp(TimeUnit::Microsecond, None))?;
        let seconds: Int64Array =
            times.as_primitive::<TimestampMicrosecondType>().unary(|time| time.div_euclid(SECOND));
        return Ok(Arc::new(seconds));
    };
    let texts = cast(&arguments[0], &DataType::Utf8)?;
    let patterns = cast(patterns, &DataType::Utf8)?;
    let seconds = texts.as_string::<i32>().iter().zip(patterns.as_string::<i32>()).map(|row| match row {
        (Some(text), Some(pattern)) => Ok(parse_seconds(text, &strftime_format(pattern)?)),
        _ => Ok(None),
    });
    Ok(Arc::new(seconds.collect::<Result<Int64Array>>()?))
}

/// Extracts a part such as the year or the hour. A timestamp is read in its own time zone.
pub(super) fn part(arguments: &[ArrayRef], part: DatePart) -> Result<ArrayRef> {
    let values = &arguments[0];
    let times = match values.data_type() {
        DataType::Date32 | DataType::Timestamp(..) => Arc::clone(values),
        kind if kind.is_string() => {
            let needs_day = !matches!(part, DatePart::Hour | DatePart::Minute | DatePart::Second);
            let texts = cast(values, &DataType::Utf8)?;
            let micros = |text: Option<&str>| Some(parse_time(text?, needs_day)?.and_utc().timestamp_micros());
            Arc::new(texts.as_string::<i32>().iter().map(micros).collect::<TimestampMicrosecondArray>())
        }
        _ => convert(values, &DataType::Date32)?,
    };
    Ok(date_part(&times, part)?)
}

fn parse_time(text: &str, needs_day: bool) -> Option<NaiveDateTime> {
    let whole = string_to_datetime(&Utc, text).ok().map(|time| time.naive_utc());
    let to_the_minute = || NaiveDateTime::parse_from_str(text, "%Y-%m-%d %H:%M").ok();
    let day = || NaiveDate::parse_from_str(text, "%Y-%m-%d").ok().map(NaiveDateTime::from);
    let time_of_day = || NaiveTime::parse_from_str(text, "%H:%M:%S%.f").ok().filter(|_| !needs_day);
    whole.or_else(to_the_minute).or_else(day).or_else(|| Some(NaiveDate::default().and_time(time_of_day()?)))
}

fn days(values: &ArrayRef) -> Result<Date32Array> {
    Ok(convert(values, &DataType::Date32)?.as_primitive::<Date32Type>().clone())
}

/// Casts a date, a timestamp or text to `to`. Numbers are rejected, because Arrow would silently read them as days or
/// microseconds.
fn convert(values: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let from = values.data_type();
    match from.is_string() || matches!(from, DataType::Date32 | DataType::Timestamp(..) | DataType::Null) {
        true => Ok(cast(values, to)?),
        false => exec_err!("expected a date, a time or a text: from_unixtime(seconds) makes a time of a number"),
    }
}

fn parse_seconds(text: &str, format: &str) -> Option<i64> {
    let mut parts = Parsed::new();
    parse(&mut parts, text, StrftimeItems::new(format)).ok()?;
    // Fill in defaults for missing parts. chrono rejects a default if the text has already set that part.
    _ = parts.set_month(1);
    _ = parts.set_day(1);
    _ = parts.set_ampm(false);
    _ = parts.set_hour12(12);
    _ = parts.set_minute(0);
    _ = parts.set_offset(0);
    Some(parts.to_datetime().ok()?.timestamp())
}

/// Translates a Java date pattern, such as `yyyy-MM-dd'T'HH:mm`, into a strftime format.
fn strftime_format(pattern: &str) -> Result<String> {
    let mut format = String::new();
    let mut is_quoted = false;
    let mut rest = pattern;
    while let Some(letter) = rest.chars().next() {
        let run;
        (run, rest) = rest.split_at(rest.find(|other| other != letter).unwrap_or(rest.len()));
        if letter == '\'' {
            // Two quotes stand for one.
            format.push_str(&run[..run.len() / 2]);
            is_quoted ^= run.len() % 2 == 1;
        } else if is_quoted || !letter.is_ascii_alphabetic() {
            format.push_str(&run.replace('%', "%%"));
        } else {
            format.push_str(specifier(run)?);
        }
    }
    Ok(format)
}

fn specifier(letters: &str) -> Result<&'static str> {
    Ok(match letters {
        "yyyy" | "uuuu" => "%Y",
        "yy" => "%y",
        "M" | "MM" => "%m",
        "MMM" | "MMMM" => "%B",
        "d" | "dd" => "%d",
        "E" | "EEE" | "EEEE" => "%A",
        "H" | "HH" => "%H",
        "h" | "hh" => "%I",
        "a" => "%p",
        "m" | "mm" => "%M",
        "s" | "ss" => "%S",
        "SSS" => "%3f",
        "SSSSSS" => "%6f",
        "Z" | "X" | "XX" | "XXX" => "%#z",
        _ => {
            return exec_err!(
                "unix_timestamp: '{letters}' is not supported in a pattern such as 'yyyy-MM-dd HH:mm:ss'"
            );
        }
    })
}
