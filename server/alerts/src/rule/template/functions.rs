//! The functions that the templates in an alert's labels and annotations can call.
//!
//! As in Prometheus, these are Go templates, which the crate `gotmpl` runs. This module adds Prometheus's own
//! functions, such as `humanize`, and replaces those that behave differently in `gotmpl` than in Go, such as `print`
//! and `lt`.
use super::format::{self, four_digits};
use super::{WORK_BYTES_MAX, too_much_work};
use gotmpl::{Result, Template, TemplateError, Value};
use regex::{Regex, RegexBuilder};
use std::cmp::Ordering;

/// The functions that `gotmpl` provides.
const OF_LIBRARY: &str = "and or not eq ne len index slice printf html js urlquery";

type Function = fn(&[Value]) -> Result<Value>;

const OWN: [(&str, Function); 17] = [
    ("print", format::print),
    ("println", format::println),
    ("lt", |given| compare(given, Ordering::is_lt)),
    ("le", |given| compare(given, Ordering::is_le)),
    ("gt", |given| compare(given, Ordering::is_gt)),
    ("ge", |given| compare(given, Ordering::is_ge)),
    ("humanize", |given| of_number(given, humanize)),
    ("humanize1024", |given| of_number(given, |number| scaled_down(number, 1024.0, "ki Mi Gi Ti Pi Ei Zi Yi"))),
    ("humanizeDuration", |given| of_number(given, duration)),
    ("humanizeTimestamp", |given| of_number(given, timestamp)),
    ("humanizePercentage", |given| Ok((four_digits(100.0 * number(given)?)? + "%").into())),
    ("toUpper", |given| texts(given).map(|[text]| text.to_uppercase().into())),
    ("toLower", |given| texts(given).map(|[text]| text.to_lowercase().into())),
    ("title", |given| texts(given).map(|[text]| title(text).into())),
    ("stripPort", |given| texts(given).map(|[address]| host(address).unwrap_or(address).into())),
    ("match", |given| texts(given).and_then(|[pattern, text]| Ok(Value::Bool(regex(pattern)?.is_match(text))))),
    ("reReplaceAll", replace_all),
];

pub(super) fn exists(name: &str) -> bool {
    OF_LIBRARY.split(' ').chain(OWN.map(|(name, _)| name)).any(|known| known == name)
}

pub(super) fn add_to(template: Template) -> Template {
    OWN.into_iter().fold(template, |template, (name, function)| template.func(name, function))
}

/// Compares two values of one type. For Go's templates, whatever is neither less nor equal is greater, even NaN.
fn compare(arguments: &[Value], holds: fn(Ordering) -> bool) -> Result<Value> {
    let order = match arguments {
        [Value::Float(one), Value::Float(two)] => one.partial_cmp(two).or(Some(Ordering::Greater)),
        [one, two] => one.partial_cmp(two),
        _ => None,
    };
    let why = "a comparison needs two values of one type, such as `$value` and `5.0`";
    order.map(|order| Value::Bool(holds(order))).ok_or_else(|| TemplateError::Exec(why.to_owned()))
}

fn texts<const N: usize>(arguments: &[Value]) -> Result<[&str; N]> {
    let texts: Option<Vec<&str>> = arguments.iter().map(Value::as_str).collect();
    let texts = texts.and_then(|texts| texts.try_into().ok());
    texts
        .ok_or_else(|| TemplateError::Exec(format!("expected {}", metlog_reports::number::counted(N as u64, "string"))))
}

/// Reads the only argument as a number. A text, such as a label's value, is parsed.
fn number(arguments: &[Value]) -> Result<f64> {
    let number = match arguments {
        [Value::String(text)] => text.parse().ok(),
        [other] => other.as_float(),
        _ => None,
    };
    number.ok_or_else(|| TemplateError::Exec("expected one number".to_owned()))
}

/// Formats the only argument with `write`. NaN and the infinities get no unit.
fn of_number(arguments: &[Value], write: fn(f64) -> Result<String>) -> Result<Value> {
    let number = number(arguments)?;
    if number.is_finite() { write(number) } else { four_digits(number) }.map(Value::from)
}

fn humanize(number: f64) -> Result<String> {
    if number == 0.0 || number.abs() >= 1.0 {
        return scaled_down(number, 1000.0, "k M G T P E Z Y");
    }
    scaled(number, "m u n p f a z y", |number| (number.abs() < 1.0).then_some(number * 1000.0))
}

fn scaled_down(number: f64, base: f64, prefixes: &str) -> Result<String> {
    scaled(number, prefixes, |number| (number.abs() >= base).then_some(number / base))
}

/// Writes a number with four digits and a unit prefix, such as `1.235M`. `step` rescales the number for the next of the
/// `prefixes`, or returns `None` if the current one fits.
fn scaled(number: f64, prefixes: &str, step: impl Fn(f64) -> Option<f64>) -> Result<String> {
    let steps = std::iter::successors(step(number), |number| step(*number));
    let (number, prefix) = steps.zip(prefixes.split(' ')).last().unwrap_or((number, ""));
    Ok(four_digits(number)? + prefix)
}

/// Formats seconds as `1.5ms` or, from a minute on, as `2h 0m 5s`.
fn duration(seconds: f64) -> Result<String> {
    let whole = seconds.abs() as u64;
    if whole < 60 {
        return Ok(humanize(seconds)? + "s");
    }
    let counts = [(whole / 86_400, 'd'), (whole / 3_600 % 24, 'h'), (whole / 60 % 60, 'm'), (whole % 60, 's')];
    let counts = counts.iter().skip_while(|(count, _)| *count == 0).map(|(count, unit)| format!("{count}{unit}"));
    let sign = if seconds < 0.0 { "-" } else { "" };
    Ok(format!("{sign}{}", Vec::from_iter(counts).join(" ")))
}

/// Formats seconds since 1970 as `2024-05-01 12:00:00.25 +0000 UTC`.
fn timestamp(seconds: f64) -> Result<String> {
    let nanos = seconds * 1e9;
    if nanos.abs() > i64::MAX as f64 {
        return Err(TemplateError::Exec("the time is out of range".to_owned()));
    }
    let time = chrono::DateTime::from_timestamp_nanos(nanos as i64 / 1_000_000 * 1_000_000);
    let text = time.format("%F %T%.3f").to_string();
    Ok(format!("{} +0000 UTC", text.trim_end_matches('0').trim_end_matches('.')))
}

/// Capitalises the first letter of each word.
fn title(text: &str) -> String {
    let words = text.split_inclusive(|c: char| c.is_whitespace() || (c.is_ascii_punctuation() && c != '_'));
    words.flat_map(|word| word.chars().take(1).flat_map(char::to_uppercase).chain(word.chars().skip(1))).collect()
}

/// Returns the host of `host:port` or `[host]:port`.
fn host(address: &str) -> Option<&str> {
    let (host, _) = address.rsplit_once(':')?;
    match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']'),
        None => (!host.contains(':')).then_some(host),
    }
}

fn regex(pattern: &str) -> Result<Regex> {
    let regex = RegexBuilder::new(&metlog_promql::translate_pattern(pattern)).octal(true).size_limit(1 << 20).build();
    regex.map_err(|error| TemplateError::Exec(error.to_string()))
}

fn replace_all(arguments: &[Value]) -> Result<Value> {
    let [pattern, replacement, text] = texts(arguments)?;
    // A pattern can match at every byte of the text, so the result can be as long as this product.
    if text.len() * replacement.len() > WORK_BYTES_MAX {
        return Err(too_much_work());
    }
    Ok(regex(pattern)?.replace_all(text, replacement).as_ref().into())
}
