//! Formats and rounds numbers as Python does. Graphite's own API server, graphite-web, is written in Python and puts
//! numbers into the names of series, as in `scale(a.b,1e+06)`, and dashboards rely on these exact names.
use regex::regex;

/// Formats like Python's `%g`: six significant digits, without trailing zeros.
pub(crate) fn general(value: f64) -> String {
    significant(value, 6)
}

/// Formats like `%g` with the given number of significant digits, which must be at least one.
fn significant(value: f64, digits: usize) -> String {
    if !value.is_finite() {
        return special(value);
    }
    let scientific = format!("{value:.0$e}", digits - 1);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if !(-4..digits as i32).contains(&exponent) {
        return with_padded_exponent(&format!("{}e{exponent}", trimmed(mantissa)));
    }
    let decimals = (digits as i32 - 1 - exponent).max(0) as usize;
    trimmed(&format!("{value:.decimals$}")).to_owned()
}

/// Formats like Python's `repr`: the shortest form that round-trips, with `.0` for whole numbers.
pub(crate) fn shortest(value: f64) -> String {
    if !value.is_finite() {
        return special(value);
    }
    if value != 0.0 && !(1e-4..1e16).contains(&value.abs()) {
        return with_padded_exponent(&format!("{value:e}"));
    }
    format!("{value:?}")
}

/// Formats like `%f` with the given number of decimal places.
pub(crate) fn fixed(value: f64, places: usize) -> String {
    if value.is_finite() { format!("{value:.places$}") } else { special(value) }
}

/// Formats like Python's `format % value`. Returns `None` unless the format has exactly one placeholder, of type `d`,
/// `i`, `s`, `f`, `e` or `g`.
pub(crate) fn interpolated(format: &str, value: f64) -> Option<String> {
    let placeholder = regex!(r"^((?:[^%]|%%)*)%([-+0]*)([0-9]{0,2})(?:\.([0-9]{1,2}))?([disfeg])((?:[^%]|%%)*)$");
    let parts = placeholder.captures(format)?;
    let flags = &parts[2];
    let width = parts[3].parse().unwrap_or(0_usize);
    let precision = parts.get(4).and_then(|digits| digits.as_str().parse().ok()).unwrap_or(6_usize);
    let mut text = match &parts[5] {
        "d" | "i" => fixed(value.trunc() + 0.0, 0),
        "f" => fixed(value, precision),
        "g" => significant(value, precision.max(1)),
        "e" if value.is_finite() => with_padded_exponent(&format!("{value:.precision$e}")),
        _ => shortest(value),
    };
    if flags.contains('+') && !text.starts_with('-') {
        text.insert(0, '+');
    }
    let missing = width.saturating_sub(text.len());
    let (at, padding) = match (flags.contains('-'), flags.contains('0')) {
        (true, _) => (text.len(), " "),
        (false, true) => (usize::from(text.starts_with(['+', '-'])), "0"),
        (false, false) => (0, " "),
    };
    text.insert_str(at, &padding.repeat(missing));
    Some([parts[1].replace("%%", "%"), text, parts[6].replace("%%", "%")].concat())
}

/// Spells a value that is not finite: `nan`, `inf` or `-inf`.
fn special(value: f64) -> String {
    value.to_string().to_lowercase()
}

/// Gives the exponent a sign and at least two digits, so that `1e6` becomes `1e+06`.
fn with_padded_exponent(scientific: &str) -> String {
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or_default();
    format!("{mantissa}e{exponent:+03}")
}

fn trimmed(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}

/// Rounds like Python's `round`, with ties to even. Negative `places` round to tens, hundreds and so on.
pub(crate) fn round(value: f64, places: i64) -> f64 {
    if places < 0 {
        let unit = 10_f64.powi(places.unsigned_abs().min(308) as i32);
        return (value / unit).round_ties_even() * unit;
    }
    // A float has at most 17 significant digits, so rounding far beyond them changes nothing.
    if !value.is_finite() || value.abs() * 10_f64.powi(places.min(308) as i32) >= 1e21 || value == 0.0 {
        return value;
    }
    format!("{value:.0$}", places.min(340) as usize).parse().unwrap_or(value)
}

/// Rounds to six decimal places.
pub(crate) fn round6(value: f64) -> f64 {
    round(value, 6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_python_prints_them() {
        for (value, g, repr) in [
            (100.0, "100", "100.0"),
            (0.1, "0.1", "0.1"),
            (1_234_567.0, "1.23457e+06", "1234567.0"),
            (123_456.7, "123457", "123456.7"),
            (0.000_01, "1e-05", "1e-05"),
            (1e16, "1e+16", "1e+16"),
            (-2.5, "-2.5", "-2.5"),
            (0.0, "0", "0.0"),
            (f64::INFINITY, "inf", "inf"),
            (1.0 / 3.0, "0.333333", "0.3333333333333333"),
        ] {
            assert_eq!((general(value).as_str(), shortest(value).as_str()), (g, repr));
        }
    }

    #[test]
    fn rounding_is_by_the_exact_value() {
        // As a float, this is slightly below the halfway point.
        assert_eq!(round6(0.123_456_5), 0.123_456);
        assert_eq!(round6(1.0 / 3.0), 0.333_333);
        assert_eq!(round6(-7.0), -7.0);
    }
}
