//! Parsers for the types of configuration values, such as durations, sizes and addresses.
//!
//! Each parser reads one value. Its error message is written to follow the key's name, as in "`<key>`: must be …".
use super::document::{InvalidSetting, ValueError};
pub(crate) use metlog_document::value::{any_text, boolean, choice};
pub(super) use metlog_document::value::{list, text};
use metlog_model::wire::Severity;
use regex::Regex;
use std::net::{SocketAddr, ToSocketAddrs};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;
use toml::de::DeValue;

const DURATION_UNITS: [(&str, u64); 5] = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

const SIZE_UNITS: [(&str, u64); 9] = [
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
    ("kB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
    ("B", 1),
];

/// The path of a file or folder.
pub(super) fn path(value: &DeValue<'_>) -> Result<PathBuf, ValueError> {
    match text(value)? {
        // Later errors quote the path, so a private key pasted here by mistake would be printed.
        text if text.contains("-----BEGIN") || text.contains('\n') => {
            Err(ValueError::Malformed { expected: "the path of a file, not its contents" })
        }
        text => Ok(text.into()),
    }
}

/// An integer within bounds.
pub(crate) fn integer(bounds: RangeInclusive<u64>) -> impl Fn(&DeValue<'_>) -> Result<u64, ValueError> {
    move |value| {
        let refused =
            || ValueError::unexpected(format!("an integer from {} to {}", bounds.start(), bounds.end()), value);
        let number = value.as_integer().ok_or_else(refused)?;
        let number = u64::from_str_radix(number.as_str(), number.radix()).map_err(|_| refused())?;
        if bounds.contains(&number) { Ok(number) } else { Err(refused()) }
    }
}

/// A duration within bounds: `"100ms"`, `"10s"`, `"5m"`, `"1h"`, `"1d"`.
pub(super) fn duration(bounds: RangeInclusive<Duration>) -> impl Fn(&DeValue<'_>) -> Result<Duration, ValueError> {
    move |value| {
        let refused = || ValueError::unexpected("a duration such as \"100ms\", \"10s\", \"5m\"", value);
        let found = value.as_str().and_then(parse_duration).ok_or_else(refused)?;
        if bounds.contains(&found) {
            return Ok(found);
        }
        let [least, most] = [bounds.start(), bounds.end()].map(|bound| format_duration(*bound));
        Err(ValueError::OutOfRange { least, most, found: format_duration(found) })
    }
}

/// A number of bytes within bounds: `"64MiB"`, or a plain number.
pub(super) fn size(bounds: RangeInclusive<u64>) -> impl Fn(&DeValue<'_>) -> Result<u64, ValueError> {
    move |value| {
        let refused = || ValueError::unexpected("a size such as \"64MiB\"", value);
        let typed = match value {
            DeValue::String(text) => parse_size(text),
            DeValue::Integer(number) => u64::from_str_radix(number.as_str(), number.radix()).ok(),
            _ => None,
        };
        let found = typed.ok_or_else(refused)?;
        if bounds.contains(&found) {
            return Ok(found);
        }
        let [least, most] = [bounds.start(), bounds.end()].map(|bound| format_size(*bound));
        Err(ValueError::OutOfRange { least, most, found: format_size(found) })
    }
}

/// A number within bounds.
pub(super) fn number(bounds: RangeInclusive<f64>) -> impl Fn(&DeValue<'_>) -> Result<f64, ValueError> {
    move |value| {
        as_number(value).filter(|number| bounds.contains(number)).ok_or_else(|| {
            ValueError::unexpected(format!("a number from {} to {}", bounds.start(), bounds.end()), value)
        })
    }
}

fn as_number(value: &DeValue<'_>) -> Option<f64> {
    match value {
        DeValue::Integer(number) => number.as_str().parse().ok(),
        DeValue::Float(number) => number.as_str().parse().ok(),
        _ => None,
    }
}

/// Percentiles, as in statsd: 90 selects the smallest 90% of a timer's samples, and -10 the largest 10%. Zero is
/// refused, because it selects none.
pub(super) fn percentiles(value: &DeValue<'_>) -> Result<Vec<f64>, ValueError> {
    let refused = || ValueError::unexpected("a list of numbers such as [90, 99.9, -10]", value);
    let numbers = value.as_array().and_then(|items| items.iter().map(|item| as_number(item.get_ref())).collect());
    let numbers: Vec<f64> = numbers.ok_or_else(refused)?;
    match numbers.iter().find(|n| !(0.0 < n.abs() && n.abs() <= 100.0)) {
        Some(bad) => Err(ValueError::refused(InvalidSetting::Percentile(*bad))),
        None => Ok(numbers),
    }
}

/// A severity, by its name or number.
pub(super) fn severity(value: &DeValue<'_>) -> Result<Severity, ValueError> {
    let typed = integer(0..=7)(value).map(|number| number.to_string()).or_else(|_| text(value));
    let found = typed.ok().and_then(|text| Severity::find(&text));
    found.ok_or(ValueError::Malformed { expected: "a name such as \"warning\", or a number from 0 to 7" })
}

/// A list of strings.
pub(super) fn texts(value: &DeValue<'_>) -> Result<Vec<String>, ValueError> {
    let refused = || ValueError::unexpected("a list of strings such as [\"a\", \"b\"]", value);
    value.as_array().ok_or_else(refused)?.iter().map(|item| text(item.get_ref())).collect()
}

/// An address to listen on.
pub(super) fn address(value: &DeValue<'_>) -> Result<SocketAddr, ValueError> {
    let refused =
        || ValueError::unexpected("an address and a port such as \"127.0.0.1:5565\" or \"[::1]:5565\"", value);
    value.as_str().and_then(parse_address).ok_or_else(refused)
}

/// Addresses to listen on: one, a list, or `""` for none.
pub(super) fn addresses(value: &DeValue<'_>) -> Result<Vec<SocketAddr>, ValueError> {
    match value {
        DeValue::String(text) if text.is_empty() => Ok(Vec::new()),
        _ => list(value, address),
    }
}

/// Accepts numeric addresses and no name but `localhost`, so that start-up never waits for DNS.
fn parse_address(text: &str) -> Option<SocketAddr> {
    if let Ok(address) = text.parse() {
        return Some(address);
    }
    let (host, _) = text.rsplit_once(':')?;
    (host == "localhost").then(|| text.to_socket_addrs().ok()?.find(SocketAddr::is_ipv4)).flatten()
}

/// Another program's `host:port`. The host name is not resolved here, but when metlog connects.
pub(super) fn destination(value: &DeValue<'_>) -> Result<String, ValueError> {
    let refused = || ValueError::unexpected("a host and a port such as \"graphite.example:2003\"", value);
    let text = value.as_str().ok_or_else(refused)?;
    let (host, port) = text.rsplit_once(':').ok_or_else(refused)?;
    let port: u16 = port.parse().map_err(|_| refused())?;
    if host.is_empty() || host.contains(char::is_whitespace) || port == 0 {
        Err(refused())
    } else {
        Ok(text.to_owned())
    }
}

/// An entry of a table of HTTP headers.
pub(super) fn header(name: &str, value: &str) -> Result<(String, String), ValueError> {
    metlog_sink::http::header(name, value).map_err(ValueError::refused)?;
    Ok((name.to_owned(), value.to_owned()))
}

/// A regular expression.
pub(super) fn regex(value: &DeValue<'_>) -> Result<Regex, ValueError> {
    let text = text(value)?;
    Regex::new(&text).map_err(InvalidSetting::Regex).map_err(ValueError::refused)
}

/// A regular expression that must match the whole string.
pub(crate) fn whole_regex(value: &DeValue<'_>) -> Result<Regex, ValueError> {
    let inner = regex(value)?;
    Regex::new(&format!(r"\A(?:{})\z", inner.as_str()))
        .map_err(InvalidSetting::Unanchorable)
        .map_err(ValueError::refused)
}

/// Parses a duration such as `10s` or `1h30m`.
pub(crate) fn parse_duration(text: &str) -> Option<Duration> {
    metlog_model::duration::millis(text).map(|millis| Duration::from_millis(millis.unsigned_abs()))
}

/// Formats a duration in the largest unit that gives a whole number: 120 seconds as `2m`, and 90 as `90s`.
pub(crate) fn format_duration(duration: Duration) -> String {
    let milliseconds = duration.as_millis();
    let whole =
        |(_, unit): &&(&str, u64)| milliseconds >= u128::from(*unit) && milliseconds.is_multiple_of(u128::from(*unit));
    let (name, unit) = DURATION_UNITS.iter().rev().find(whole).unwrap_or(&DURATION_UNITS[0]);
    format!("{}{name}", milliseconds / u128::from(*unit))
}

fn parse_size(text: &str) -> Option<u64> {
    let digits = text.find(|c: char| !c.is_ascii_digit())?;
    let number: u64 = text[..digits].parse().ok()?;
    let unit = text[digits..].trim_start();
    let (_, bytes) = SIZE_UNITS.iter().find(|(name, _)| *name == unit)?;
    number.checked_mul(*bytes)
}

/// Formats a size in the largest binary unit that gives a whole number, such as `64MiB`.
pub(crate) fn format_size(bytes: u64) -> String {
    let whole = |(_, unit): &&(&str, u64)| bytes >= *unit && bytes.is_multiple_of(*unit);
    match SIZE_UNITS[..4].iter().rev().find(whole) {
        Some((name, unit)) => format!("{}{name}", bytes / unit),
        None => format!("{bytes}B"),
    }
}

/// A token that fits into an `Authorization` header.
pub(crate) fn bearer_token(value: &DeValue<'_>) -> Result<String, ValueError> {
    let token = text(value)?;
    metlog_sink::http::header("authorization", &token)
        .map_err(|_| ValueError::Constraint { rule: "contains a character that is not allowed in a header" })?;
    Ok(token)
}
