//! Parses RFC 3339, as clients write it in practice, to µs since 1970 UTC.
use super::Refusal;
use chrono::NaiveDate;
use metlog_model::time::{HOUR, MINUTE, SECOND, TIMESTAMP_END, TIMESTAMP_MIN};

/// Parses a timestamp such as `2012-07-18T21:13:25.687+02:00`. The fraction is optional, may have up to nine digits,
/// and is truncated to µs. The zone is `Z`, `+hh:mm` or `+hhmm`; without a zone, the time is UTC.
///
/// A space may replace `T`, and `t` and `z` may be in lower case. A leap second (`:60`) is read as the first second of
/// the next minute.
pub(crate) fn parse(text: &[u8]) -> Result<i64, Refusal> {
    let timestamp = parse_unchecked(text).ok_or(Refusal::BadTimestamp)?;
    match timestamp {
        TIMESTAMP_MIN..TIMESTAMP_END => Ok(timestamp),
        _ => Err(Refusal::TimestampOutOfRange),
    }
}

/// Parses a timestamp without checking its range.
fn parse_unchecked(text: &[u8]) -> Option<i64> {
    // The first 19 bytes have a fixed layout:
    // 2012-07-18T21:13:25
    // 0    5  8  11 14 17
    let (fixed, rest) = text.split_first_chunk::<19>()?;
    let marks = [fixed[4], fixed[7], fixed[13], fixed[16]];
    if marks != *b"--::" || !matches!(fixed[10], b'T' | b't' | b' ') {
        return None;
    }
    let year = two_digits(fixed, 0)? * 100 + two_digits(fixed, 2)?;
    let month = two_digits(fixed, 5)?;
    let day = two_digits(fixed, 8)?;
    let hour = two_digits(fixed, 11)?;
    let minute = two_digits(fixed, 14)?;
    let second = two_digits(fixed, 17)?;
    let date = NaiveDate::from_ymd_opt(year as i32, month as u32, day as u32)?;
    if hour > 23 || minute > 59 || second > 60 {
        return None;
    }
    let (micros, rest) = fraction(rest)?;
    let days = i64::from(date.to_epoch_days());
    let local = days * 24 * HOUR + hour * HOUR + minute * MINUTE + second * SECOND + micros;
    Some(local - offset(rest)?)
}

/// Parses the two decimal digits at the offset `at`.
fn two_digits(text: &[u8], at: usize) -> Option<i64> {
    let tens = text[at].wrapping_sub(b'0');
    let ones = text[at + 1].wrapping_sub(b'0');
    (tens <= 9 && ones <= 9).then(|| i64::from(tens * 10 + ones))
}

/// Parses an optional fraction of a second, such as `.25`. Returns the fraction in µs, and the remaining input.
pub(crate) fn fraction(text: &[u8]) -> Option<(i64, &[u8])> {
    let [b'.', digits @ ..] = text else {
        return Some((0, text));
    };
    let length = digits.iter().take_while(|byte| byte.is_ascii_digit()).count();
    if !(1..=9).contains(&length) {
        return None;
    }
    // The first six digits are the µs. A shorter fraction is padded with zeros.
    let micros = (0..6).fold(0, |micros, at| {
        let digit = if at < length { digits[at] - b'0' } else { 0 };
        micros * 10 + i64::from(digit)
    });
    Some((micros, &digits[length..]))
}

/// Parses a zone, such as `Z` or `+02:00`, into µs east of UTC.
fn offset(text: &[u8]) -> Option<i64> {
    let (sign, digits) = match text {
        [] | [b'Z' | b'z'] => return Some(0),
        [b'+', digits @ ..] => (1, digits),
        [b'-', digits @ ..] => (-1, digits),
        _ => return None,
    };
    let (hours, minutes) = match digits.len() {
        // `hh:mm` or `hhmm`
        5 if digits[2] == b':' => (two_digits(digits, 0)?, two_digits(digits, 3)?),
        4 => (two_digits(digits, 0)?, two_digits(digits, 2)?),
        _ => return None,
    };
    (hours <= 23 && minutes <= 59).then(|| sign * (hours * HOUR + minutes * MINUTE))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Result<i64, Refusal>) {
        assert_eq!(parse(text.as_bytes()), expected, "{text:?}");
    }

    #[test]
    fn what_clients_write_is_read() {
        let moment = 1_342_646_005_687_518;
        check("2012-07-18T21:13:25.687518", Ok(moment));
        check("2012-07-18T21:13:25.687518Z", Ok(moment));
        check("2012-07-18t21:13:25.687518999z", Ok(moment));
        check("2012-07-18 23:13:25.687518+02:00", Ok(moment));
        check("2012-07-18T16:43:25.687518-0430", Ok(moment));
        check("2012-07-18T21:13:25", Ok(moment - 687_518));
        check("2012-07-18T21:13:25.6Z", Ok(moment - 87_518));
        check("1970-01-01T00:00:00Z", Ok(0));
        check("1970-01-01T01:00:00+01:00", Ok(0));
        check("9999-12-31T23:59:59.999999Z", Ok(TIMESTAMP_END - 1));
        check("2016-12-31T23:59:60Z", Ok(1_483_228_800 * SECOND));
        check("2000-02-29T00:00:00Z", Ok(951_782_400 * SECOND));
    }

    #[test]
    fn what_is_no_moment_is_refused() {
        for text in [
            "",
            "not a time",
            "2012-07-18",
            "2012-07-18T21:13",
            "2012-07-18T21:13:25.",
            "2012-07-18T21:13:25.1234567890",
            "2012-07-18T21:13:25,5",
            "2012-07-18T21:13:25ZZ",
            "2012-07-18T21:13:25+2:00",
            "2012-07-18T21:13:25+24:00",
            "2012-07-18T21:13:25+02:60",
            "2012-07-18T21:13:25 +02:00",
            "2012-13-18T21:13:25",
            "2012-00-18T21:13:25",
            "2012-07-32T21:13:25",
            "2012-07-00T21:13:25",
            "2011-02-29T21:13:25",
            "1900-02-29T21:13:25",
            "2012-07-18T24:13:25",
            "2012-07-18T21:60:25",
            "2012-07-18T21:13:61",
            "+012-07-18T21:13:25",
            "2012-07-1éT21:13:25",
            "12012-07-18T21:13:25",
        ] {
            check(text, Err(Refusal::BadTimestamp));
        }
    }

    #[test]
    fn what_the_tables_cannot_hold_is_refused() {
        for text in [
            "0000-01-01T00:00:00Z",
            "1969-12-31T23:59:59.999999Z",
            "1970-01-01T00:00:00+00:01",
            "9999-12-31T23:59:59-00:01",
            "9999-12-31T23:59:60Z",
        ] {
            check(text, Err(Refusal::TimestampOutOfRange));
        }
    }
}
