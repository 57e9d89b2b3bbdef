//! Parses numbers, durations and times as Go does, because Jaeger, whose API is imitated here, is written in Go. The
//! error messages are Go's too, because Jaeger's clients display them.
use chrono::DateTime;

/// The message for a missing trace in both versions of Jaeger's HTTP API.
pub(super) const TRACE_NOT_FOUND: &str = "trace not found";

/// A parse error, worded like the error of the Go function that Jaeger uses for that type.
#[derive(Debug, thiserror::Error)]
pub(super) enum ParseError {
    #[error("strconv.{function}: parsing {text:?}: invalid syntax")]
    Syntax { function: &'static str, text: String },
    #[error("strconv.ParseInt: parsing {text:?}: value out of range")]
    OutOfRange { text: String },
    #[error("parsing time {text:?} as \"2006-01-02T15:04:05.999999999Z07:00\": {cause}")]
    Time { text: String, cause: chrono::ParseError },
}

/// Parses an integer.
///
/// # Errors
/// If the text is not an integer, or is out of range. The message is that of Go's `strconv.ParseInt`.
pub(super) fn integer(text: &str) -> Result<i64, ParseError> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(ParseError::Syntax { function: "ParseInt", text: text.to_owned() });
    }
    text.parse().map_err(|_| ParseError::OutOfRange { text: text.to_owned() })
}

/// Parses a finite number.
///
/// # Errors
/// If the text is not a finite number. The message is worded like that of Go's `strconv.ParseFloat`.
pub(super) fn number(text: &str) -> Result<f64, ParseError> {
    let number = text.parse::<f64>().ok().filter(|number| number.is_finite());
    number.ok_or_else(|| ParseError::Syntax { function: "ParseFloat", text: text.to_owned() })
}

/// Parses a boolean.
///
/// # Errors
/// If the text is not a boolean. The message is that of Go's `strconv.ParseBool`.
pub(super) fn truth(text: &str) -> Result<bool, ParseError> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(ParseError::Syntax { function: "ParseBool", text: text.to_owned() }),
    }
}

/// Parses a duration such as `1.5ms` or `1h2m` into nanoseconds.
///
/// # Errors
/// If the text is not a duration, or is out of range. The message is that of Go's `time.ParseDuration`.
pub fn duration(text: &str) -> Result<i64, String> {
    let invalid = || format!("time: invalid duration {text:?}");
    let (is_negative, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut nanos: i128 = 0;
    while !rest.is_empty() {
        let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (value, behind) = rest.split_at(end);
        let (whole, fraction) = value.split_once('.').unwrap_or((value, ""));
        if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') {
            return Err(invalid());
        }
        let end = behind.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(behind.len());
        let (unit, behind) = behind.split_at(end);
        let unit: i128 = match unit {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            "" => return Err(format!("time: missing unit in duration {text:?}")),
            other => return Err(format!("time: unknown unit {other:?} in duration {text:?}")),
        };
        // An empty whole part or fraction counts as 0. The fraction is cut to 18 digits below, to fit an `i64`.
        let digits =
            |digits: &str| if digits.is_empty() { Ok(0) } else { digits.parse::<i64>().map_err(|_| invalid()) };
        nanos += i128::from(digits(whole)?) * unit;
        let fraction = &fraction[..fraction.len().min(18)];
        nanos += i128::from(digits(fraction)?) * unit / 10_i128.pow(fraction.len() as u32);
        rest = behind;
    }
    i64::try_from(if is_negative { -nanos } else { nanos }).map_err(|_| invalid())
}

/// Parses an RFC 3339 timestamp into nanoseconds since 1970. A space is read as `+`, because a `+` that the client did
/// not escape arrives as a space.
///
/// # Errors
/// If the text is not such a timestamp. The message includes the expected format.
pub(super) fn moment(text: &str) -> Result<u64, ParseError> {
    let whole = text.replace(' ', "+");
    let parsed =
        DateTime::parse_from_rfc3339(&whole).map_err(|cause| ParseError::Time { text: text.to_owned(), cause })?;
    let nanos = i128::from(parsed.timestamp()) * 1_000_000_000 + i128::from(parsed.timestamp_subsec_nanos());
    Ok(u64::try_from(nanos.max(0)).unwrap_or(u64::MAX))
}
