//! Finds the unit of a chart from a name such as `took_ms` or from what an OpenTelemetry sender declares, and converts
//! input such as `2s` or `500MB` to that unit. Writes thresholds and bounds, which must stay exact, in a fitting unit.
use crate::number::{BYTE_UNITS, decimal, with_commas};

/// The units that can be converted into each other, in families, each unit with its size.
#[rustfmt::skip]
const FAMILIES: [&[(&str, f64)]; 4] = [
    &[("ns", 1.0), ("us", 1e3), ("µs", 1e3), ("ms", 1e6), ("s", 1e9), ("m", 6e10), ("min", 6e10), ("h", 36e11), ("d", 864e11)],
    &[
        ("B", 1.0), ("bytes", 1.0), ("kB", 1e3), ("MB", 1e6), ("GB", 1e9), ("TB", 1e12),
        ("KiB", 1_024.0), ("MiB", 1_048_576.0), ("GiB", 1_073_741_824.0), ("TiB", 1_099_511_627_776.0),
    ],
    &[("%", 1.0), ("ratio", 100.0)],
    &[("", 1.0), ("k", 1e3), ("M", 1e6), ("G", 1e9)],
];

/// Returns the unit that the end of a name implies, as in `took_ms` or `sent_bytes_total`, or the empty string.
pub fn of_name(name: &str) -> &'static str {
    match name.rsplit(['_', '.']).find(|word| !["total", "sum", "bucket", "max"].contains(word)) {
        // After a dot, these two words are usually no units: `signups.us` names a country, and `k8s.ns` a namespace.
        Some("ns" | "us") if name.ends_with(".ns") || name.ends_with(".us") => "",
        Some("ns" | "nanos" | "nanoseconds") => "ns",
        Some("us" | "micros" | "microseconds") => "us",
        Some("ms" | "millis" | "milliseconds") => "ms",
        Some("sec" | "seconds") => "s",
        Some("bytes") => "bytes",
        Some("percent") => "%",
        Some("ratio" | "utilization") => "ratio",
        Some(word) if word.ends_with("Ms") => "ms",
        _ => "",
    }
}

/// Translates a unit from OpenTelemetry's protocol, OTLP. There, `1` and a word in braces, such as `{request}`, stand
/// for a plain number.
pub(crate) fn of_otlp(unit: &str) -> &str {
    match unit {
        "By" => "bytes",
        "By/s" => "bytes/s",
        "KiBy" | "MiBy" | "GiBy" | "kBy" | "MBy" | "GBy" => unit.trim_end_matches('y'),
        "Cel" => "°C",
        "1" => "",
        _ if unit.starts_with('{') => unit.split_once('}').map_or("", |(_, rest)| rest),
        _ => Some(of_name(unit)).filter(|short| !short.is_empty()).unwrap_or(unit),
    }
}

/// Returns the unit of a rate. Seconds per second have no unit.
pub(crate) fn per_second(unit: &str) -> String {
    if unit == "s" { String::new() } else { format!("{unit}/s") }
}

/// Returns the sizes of two units, or `None` if one cannot be converted to the other.
fn sizes(typed: &str, wanted: &str) -> Option<(f64, f64)> {
    if let Some(((typed, typed_time), (wanted, wanted_time))) = typed.split_once('/').zip(wanted.split_once('/')) {
        let [amounts, times] = [sizes(typed, wanted)?, sizes(typed_time, wanted_time)?];
        return Some((amounts.0 * times.1, amounts.1 * times.0));
    }
    let size = |family: &[(&str, f64)], unit: &str| {
        // Case is ignored, except in a unit of one letter, because `m` and `M` differ.
        let is_meant = |name: &str| name == unit || (name.len() > 1 && name.eq_ignore_ascii_case(unit));
        Some(family.iter().find(|(name, _)| is_meant(name))?.1)
    };
    let in_family = FAMILIES.iter().find_map(|family| size(family, typed).zip(size(family, wanted)));
    in_family.or((typed == wanted).then_some((1.0, 1.0)))
}

/// Parses a number that may have a unit of its own, and returns the number in `unit`: `2s` is 2,000 in `ms`.
///
/// # Errors
/// A sentence for the user, if the text is no number, or has a unit that measures something else.
pub fn read(text: &str, unit: &str) -> Result<f64, String> {
    let text = text.trim();
    let (digits, typed) = text.split_at(text.rfind(|c: char| c.is_ascii_digit() || c == '.').map_or(0, |at| at + 1));
    let number = digits.parse::<f64>().ok().filter(|number| number.is_finite());
    let number = number.ok_or_else(|| format!("`{text}` is not a number, such as 10, 2s or 500MB"))?;
    match sizes(of_otlp(typed.trim()), unit).or(sizes(typed, "").filter(|_| unit == "/s")) {
        _ if typed.is_empty() => Ok(number),
        Some((typed, wanted)) => Ok(number * typed / wanted),
        None if unit.is_empty() => Err(format!("`{text}` has a unit, but the values have none; enter a plain number")),
        None => Err(format!("`{text}` cannot be converted to {unit}, the unit of the values")),
    }
}

/// Returns true for the unit of a duration.
pub(crate) fn is_of_time(unit: &str) -> bool {
    sizes(unit, "s").is_some()
}

/// Returns the unit in which `value` reads best: how many of `unit` it is, and its name. Milliseconds and seconds stay
/// as they are, as in tables.
pub fn fitting(value: f64, unit: &str) -> (f64, String) {
    match unit {
        "bytes" => largest(value, unit, &BYTE_UNITS),
        "bytes/s" => {
            let (size, name) = fitting(value, "bytes");
            (size, name + "/s")
        }
        "ns" | "us" | "µs" if value != 0.0 => largest(value, unit, &["ns", "µs", "ms", "s"]),
        "ratio" => (0.01, "%".to_owned()),
        _ => (1.0, unit.to_owned()),
    }
}

/// Returns the size and name of the largest unit among `names` that `value` reaches, or else of the first.
fn largest(value: f64, unit: &str, names: &[&str]) -> (f64, String) {
    let size = |name: &str| sizes(name, unit).map_or(1.0, |(large, small)| large / small);
    let name = names.iter().rfind(|name| size(name) <= value.abs()).unwrap_or(&names[0]);
    (size(name), (*name).to_owned())
}

/// Joins a number and a unit that may be empty.
pub fn joined(number: &str, unit: &str) -> String {
    format!("{number} {unit}").trim_end().to_owned()
}

/// Divides without the noise of floating point: 0.07 / 0.01 is 7.
fn quotient(value: f64, size: f64) -> f64 {
    if size == 1.0 { value } else { format!("{:.14e}", value / size).parse().unwrap_or(value / size) }
}

/// Formats a bound without rounding it. Bytes are binary or decimal, whichever is shorter: `1.5 KiB`, but `200 kB`.
pub fn exactly(value: f64, unit: &str) -> String {
    let written = |(size, name): (f64, String)| joined(&with_commas(&quotient(value, size).to_string()), &name);
    let usual = written(fitting(value, unit));
    let in_thousands = (unit == "bytes").then(|| written(largest(value, unit, &["B", "kB", "MB", "GB", "TB"])));
    in_thousands.filter(|text| text.len() < usual.len()).unwrap_or(usual)
}

/// Adds the unit to an alert's condition, such as `> 5`. Only bytes are rounded, to hundredths of their unit.
pub fn condition(text: &str, unit: &str) -> String {
    let Some((comparison, Ok(value))) = text.split_once(' ').map(|(sign, number)| (sign, number.parse())) else {
        return text.to_owned();
    };
    let (size, name) = fitting(value, unit);
    let number =
        if unit.starts_with("bytes") && size > 1.0 { decimal(value / size) } else { quotient(value, size).to_string() };
    format!("{comparison} {}", joined(&number, &name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_threshold_is_converted_to_the_unit_of_the_values() {
        for (text, unit, expected) in [
            ("2s", "ms", 2_000.0),
            (" 250 ms ", "s", 0.25),
            ("500MB", "bytes", 5e8),
            ("1.5GiB", "MiB", 1_536.0),
            ("6MB/min", "bytes/s", 1e5),
            ("30/min", "/s", 0.5),
            ("90%", "ratio", 0.9),
            ("-1e3", "ms", -1_000.0),
            ("2 seconds", "ms", 2_000.0),
            ("2gb", "bytes", 2e9),
            ("2k", "/s", 2_000.0),
            ("2k", "", 2_000.0),
            ("5 €", "€", 5.0),
        ] {
            assert_eq!(read(text, unit), Ok(expected), "{text}");
        }
        for (text, unit) in [("2s", "bytes"), ("2s", ""), ("5MB", "bytes/s"), ("s", "s"), ("1,5s", "s"), ("1e999", "")]
        {
            assert!(read(text, unit).unwrap_err().contains(text), "{text}");
        }
    }

    #[test]
    fn bounds_and_conditions_are_written_in_a_fitting_unit() {
        for (value, unit, bound, threshold) in [
            (0.0, "bytes", "0 B", "> 0 B"),
            (1_536.0, "bytes", "1.5 KiB", "> 1.5 KiB"),
            (5e8, "bytes", "500 MB", "> 476.84 MiB"),
            (1_000_010.0, "bytes", "1.00001 MB", "> 976.57 KiB"),
            (-2_097_152.0, "bytes/s", "-2 MiB/s", "> -2 MiB/s"),
            (2.5e9, "ns", "2.5 s", "> 2.5 s"),
            (1_001.0, "us", "1.001 ms", "> 1.001 ms"),
            (2_000.0, "ms", "2,000 ms", "> 2000 ms"),
            (0.07, "ratio", "7 %", "> 7 %"),
            (99.9999, "", "99.9999", "> 99.9999"),
        ] {
            assert_eq!([exactly(value, unit), condition(&format!("> {value}"), unit)], [bound, threshold]);
        }
        assert_eq!(condition("any", "ms"), "any");
    }

    #[test]
    fn names_and_otlp_imply_units() {
        let names = ["sent_bytes_total", "wait_seconds_bucket", "wait_seconds_count", "db.took.ms", "orders_total"];
        assert_eq!(names.map(of_name), ["bytes", "s", "", "ms", ""]);
        assert_eq!(["By", "{request}", "{row}/s", "1", "seconds", "W"].map(of_otlp), ["bytes", "", "/s", "", "s", "W"]);
    }
}
