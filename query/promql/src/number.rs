//! Formats numbers and times as Prometheus does. The results of `write!` are ignored, because writing to a `String`
//! cannot fail.
use std::fmt::Write;

/// Formats a number without an exponent, as in a label's value.
pub(crate) fn plain(value: f64) -> String {
    match value {
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        _ => value.to_string(),
    }
}

/// Writes a sample's value with the fewest digits that round-trip.
pub(crate) fn write_value(out: &mut String, value: f64) {
    let size = value.abs();
    if (1.0..1e15).contains(&size) && (value as i64) as f64 == value {
        // Formatting an integer is several times faster than formatting a float.
        _ = write!(out, "{}", value as i64);
    } else if let Some(number) = serde_json::Number::from_f64(value).filter(|_| (1e-4..1e15).contains(&size)) {
        // In this range JSON has the same digits and no exponent, and its formatter is several times faster.
        _ = write!(out, "{number}");
    } else if size == 0.0 || (1e-6..1e21).contains(&size) {
        _ = write!(out, "{value}");
    } else if let Some((digits, exponent)) = format!("{value:e}").split_once('e') {
        _ = write!(out, "{digits}e{:+03}", exponent.parse::<i32>().unwrap_or_default());
    } else {
        out.push_str(&plain(value));
    }
}

/// Writes a time in milliseconds as decimal seconds.
pub(crate) fn write_time(out: &mut String, time: i64) {
    let sign = if time < 0 { "-" } else { "" };
    let size = time.unsigned_abs();
    _ = match size % 1_000 {
        0 => write!(out, "{}", time / 1_000),
        fraction => write!(out, "{sign}{}.{fraction:03}", size / 1_000),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_prometheus_writes_them() {
        for written in ["0", "-0", "-12", "0.1", "1e-09", "1.5e+21", "100000000000000000000", "+Inf", "-Inf", "NaN"] {
            let mut out = String::new();
            write_value(&mut out, written.parse().unwrap());
            assert_eq!(out, written);
        }
        for written in ["0.0001", "0.00009", "-0.30000000000000004", "999999999999999.9", "1000000000000000"] {
            let mut out = String::new();
            write_value(&mut out, written.parse().unwrap());
            assert_eq!(out, written);
        }
        for (time, written) in [(0, "0"), (1_050, "1.050"), (-5, "-0.005"), (-2_000, "-2")] {
            let mut out = String::new();
            write_time(&mut out, time);
            assert_eq!(out, written);
        }
    }
}
