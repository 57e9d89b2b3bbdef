//! Go's `printf`, `print` and `println`. `gotmpl` formats each value, and this file corrects how it writes floats:
//!
//! | | Go | `gotmpl` |
//! |---|---|---|
//! | `%v` of a million | `1e+06` | `1000000` |
//! | `%f` of infinity | `+Inf` | `inf` |
//! | `%.4g` of 9999.9 | `1e+04` | `10000` |
//! | `%d` of 1.5 | `%!d(float64=1.5)` | `1` |
use super::{WORK_BYTES_MAX, too_much_work};
use gotmpl::{Result, TemplateError, Value, tmap};
use regex::Regex;
use std::sync::LazyLock;

/// Matches plain text, or a placeholder with its flags and width, its precision and its verb.
static PIECE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?s)[^%]+|%([-+# 0-9]*)(\.[0-9]*)?(.?)").expect("a constant pattern is valid"));

/// Matches the placeholders that give the same text as in Go. `gotmpl` differs for others, such as `%x` and `%#v`.
static AS_IN_GO: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^%([-+0-9]*(d|(\.[0-9]*)?[eEfgG])|-?([1-9][0-9]*)?(q|t|(\.[0-9]*)?[sv]))$")
        .expect("a constant pattern is valid")
});

/// Returns the first placeholder that may write one of so many `values` differently from Go. Placeholders without a
/// value do not count, since they are often a stray percent sign, as in `%.1f% of`.
pub(super) fn unlike_go(format: &str, values: usize) -> Option<&str> {
    let pieces = PIECE.find_iter(format).map(|piece| piece.as_str());
    pieces.filter(|it| it.starts_with('%') && !it.ends_with('%')).take(values).find(|it| !AS_IN_GO.is_match(it))
}

pub(super) fn printf(arguments: &[Value]) -> Result<Value> {
    let invalid = |why: &str| Err(TemplateError::Exec(why.to_owned()));
    let [Value::String(format), values @ ..] = arguments else { return invalid("`printf` needs a format") };

    let mut values = values.iter();
    let mut text = String::new();
    for piece in PIECE.captures_iter(format) {
        text += &match piece.get(3).map(|verb| verb.as_str()) {
            None => piece[0].to_owned(),
            Some("%") => "%".to_owned(),
            Some("") => "%!(NOVERB)".to_owned(),
            Some("[" | "*") => return invalid("metlog's `printf` has no `[n]` or `*`"),
            Some(verb) => match values.next() {
                Some(Value::Float(number)) => {
                    float(&piece[1], piece.get(2).map_or("", |it| it.as_str()), verb, *number)?
                }
                Some(labels @ Value::Map(_)) if verb == "s" => plain(labels)?,
                Some(string @ Value::String(_)) if verb == "v" => by_library(&piece[0].replace('v', "s"), string)?,
                Some(other) => by_library(&piece[0], other)?,
                None => format!("%!{verb}(MISSING)"),
            },
        };
        if text.len() > WORK_BYTES_MAX {
            return Err(too_much_work());
        }
    }

    let extra = values.map(|value| Ok(format!("{}={}", value.type_name(), plain(value)?)));
    let extra = extra.collect::<Result<Vec<_>>>()?.join(", ");
    Ok(if extra.is_empty() { text } else { format!("{text}%!(EXTRA {extra})") }.into())
}

/// Joins values, with a space between two neighbours if neither is a string.
pub(super) fn print(values: &[Value]) -> Result<Value> {
    let mut text = String::new();
    for run in values.chunk_by(|one, two| one.as_str().or(two.as_str()).is_none()) {
        text += &with_spaces(run)?;
    }
    Ok(text.into())
}

pub(super) fn println(values: &[Value]) -> Result<Value> {
    Ok((with_spaces(values)? + "\n").into())
}

fn with_spaces(values: &[Value]) -> Result<String> {
    Ok(values.iter().map(plain).collect::<Result<Vec<_>>>()?.join(" "))
}

/// Formats a value as `%v` does.
pub(super) fn plain(value: &Value) -> Result<String> {
    if let Value::Float(number) = value { float("", "", "v", *number) } else { Ok(value.to_string()) }
}

pub(super) fn four_digits(number: f64) -> Result<String> {
    float("", ".4", "g", number)
}

fn float(flags: &str, precision: &str, verb: &str, mut number: f64) -> Result<String> {
    let verb = match verb {
        "e" | "E" | "f" | "g" | "G" => verb,
        "v" => "g",
        _ => return Ok(format!("%!{verb}(float64={})", float(flags, precision, "v", number)?)),
    };
    if !number.is_finite() {
        let word = match number {
            f64::INFINITY => "+Inf",
            f64::NEG_INFINITY => "-Inf",
            _ if flags.contains('+') => "+NaN",
            _ => "NaN",
        };
        return by_library(&format!("%{}s", flags.trim_start_matches('0')), &word.into());
    }
    // Round first, because the rounded number decides whether `%g` uses an exponent.
    if let ("g" | "G", Ok(digits @ 1..=15)) = (verb, precision.trim_start_matches('.').parse::<usize>()) {
        number = format!("{number:.*e}", digits - 1).parse().unwrap_or(number);
    }
    by_library(&format!("%{flags}{precision}{verb}"), &Value::Float(number))
}

/// `gotmpl` offers its formatting only inside templates.
fn by_library(format: &str, value: &Value) -> Result<String> {
    gotmpl::execute("{{printf .Format .Value}}", &tmap! { "Format" => format, "Value" => value })
}
