//! Human-readable numbers, sizes and times.
use chrono::{DateTime, SecondsFormat, Utc};

pub use metlog_incidents::grouped;

/// How a month is typed as the length of a bucket.
pub(crate) const MONTH: &str = "1mo";
/// The mean length of a month. As the length of a bucket, this number stands for the months of the calendar.
pub(crate) const MONTH_SECONDS: i64 = 2_629_746;
pub(crate) const BYTE_UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];

/// Formats a count with a noun whose plural is regular: `1 file`, `1,200 files`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", grouped(count), if count == 1 { "" } else { "s" })
}

/// Abbreviates a number for a tight space: `1.2k`, `34M`, `0.05`.
pub fn short(value: f64) -> String {
    let size = value.abs();
    for (unit, suffix) in [(1e12, "T"), (1e9, "G"), (1e6, "M"), (1e3, "k")] {
        if size >= unit {
            return format!("{}{suffix}", rounded(value / unit));
        }
    }
    rounded(value)
}

/// Formats a number for a table, a tooltip or a big number, with a unit that may be empty. `number.js` does the same.
///
/// Money and plain numbers are exact to the hundredths, and seconds to the millisecond. Rates, percentages, bytes and
/// smaller units of time have about three digits. Only bytes change their unit: 12,345 ms stay `12,345 ms`, but 1,536
/// bytes are `1.5 KiB`. Bytes have no commas, so that a threshold field accepts them as they are written.
pub fn with_unit(value: f64, unit: &str) -> String {
    let digits = match unit {
        "ratio" => return with_unit(100.0 * value, "%"),
        "bytes" => {
            let power = (value.abs().log2() / 10.0).clamp(0.0, 4.0).floor();
            return format!("{} {}", rounded(value / 1024_f64.powf(power)), BYTE_UNITS[power as usize]);
        }
        "bytes/s" => return with_unit(value, "bytes") + "/s",
        "%" => percentage(value),
        "ns" | "us" | "µs" | "ms" | "/s" => rounded(value),
        "s" if value.abs() >= 1.0 => with_places(value, 3),
        "€" | "$" | "£" if value.abs() >= 0.1 => format!("{value:.2}").trim_end_matches(".00").to_owned(),
        _ => decimal(value),
    };
    format!("{}{}{unit}", with_commas(&digits), if unit.is_empty() { "" } else { " " })
}

/// Formats a number of events per second, without the unit.
pub fn rate(per_second: f64) -> String {
    with_commas(&rounded(per_second))
}

/// Formats a number down to the hundredths, and with at least three significant digits: `10240.25`, `12.35`, `0.0333`.
pub fn decimal(value: f64) -> String {
    if value.abs() >= 1.0 && value.is_finite() { with_places(value, 2) } else { rounded(value) }
}

/// Formats a percentage with up to three digits and two decimal places. More places are added near 0 and 100, since
/// rounding to these would wrongly say "none" or "all": 99.998 stays `99.998`.
fn percentage(value: f64) -> String {
    let margin = value.abs().min((100.0 - value).abs());
    match margin {
        1e-9..0.01 => with_places(value, -margin.log10().floor() as usize),
        ..1.0 => with_places(value, 2),
        _ => rounded(value),
    }
}

/// Separates the thousands in the digits of a number.
pub(crate) fn with_commas(number: &str) -> String {
    let (sign, digits) = number.split_at(usize::from(number.starts_with('-')));
    let (whole, fraction) = digits.split_at(digits.find('.').unwrap_or(digits.len()));
    whole.parse().map_or_else(|_| number.to_owned(), |whole| format!("{sign}{}{fraction}", grouped(whole)))
}

/// Formats a number with three significant digits, but keeps every digit before the point: `0.0333`, `12.3`, `12346`.
pub fn rounded(value: f64) -> String {
    match value.abs() {
        0.0 => "0".to_owned(),
        size if !size.is_finite() => value.to_string(),
        ..1e-6 => format!("{value:.2e}"),
        size => with_places(value, (2.0 - size.log10().floor()).max(0.0) as usize),
    }
}

/// Formats a number with up to `places` decimal places and no trailing zeros.
fn with_places(value: f64, places: usize) -> String {
    let text = format!("{value:.places$}");
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.').to_owned() } else { text }
}

/// Formats a size in binary units: `1536` becomes `1.5 KiB`.
pub fn bytes(count: u64) -> String {
    with_unit(count as f64, "bytes")
}

/// Formats seconds in a rounded, convenient unit: `12 s`, `3 min`, `5 h`, `2 d`.
pub fn span(seconds: f64) -> String {
    match seconds {
        s if s < 0.001 => "0 s".to_owned(),
        s if s < 1.0 => format!("{} ms", (s * 1e3).round()),
        s if s < 90.0 => format!("{} s", s.round()),
        s if s < 5_400.0 => format!("{} min", (s / 60.0).round()),
        s if s < 129_600.0 => format!("{} h", (s / 3_600.0).round()),
        s => format!("{} d", (s / 86_400.0).round()),
    }
}

/// Formats seconds as a user would type them, without rounding: `90s`, `5m`, `36h`, `7d`, `1mo`.
pub fn length(seconds: i64) -> String {
    if seconds == MONTH_SECONDS {
        return MONTH.to_owned();
    }
    let units = [(86_400, "d"), (3_600, "h"), (60, "m")];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds % size == 0).unwrap_or((1, "s"));
    format!("{}{unit}", seconds / size)
}

/// Formats µs since 1970 as RFC 3339 in UTC, with 0, 3 or 6 digits for the fraction of a second.
pub fn iso(micros: i64) -> String {
    DateTime::<Utc>::from_timestamp_micros(micros)
        .map_or_else(|| format!("{micros} µs"), |time| time.to_rfc3339_opts(SecondsFormat::AutoSi, true))
}

/// Formats µs since 1970 as `2026-01-02 03:04:05.678` in UTC. A zero fraction is omitted.
pub fn readable(micros: i64) -> String {
    DateTime::<Utc>::from_timestamp_micros(micros)
        .map_or_else(|| format!("{micros} µs"), |time| time.format("%Y-%m-%d %H:%M:%S%.f").to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_at_a_glance() {
        assert_eq!(
            [grouped(0), grouped(999), grouped(1_000), grouped(u64::MAX)],
            ["0", "999", "1,000", "18,446,744,073,709,551,615"]
        );
        assert_eq!([short(0.0), short(0.0512), short(12.0), short(999.4)], ["0", "0.0512", "12", "999"]);
        assert_eq!([short(1_234.0), short(-5.67e7), short(1e15)], ["1.23k", "-56.7M", "1000T"]);
        assert_eq!([1.0 / 30.0, 12.345, 12_345.6, -1.234e-12].map(rounded), ["0.0333", "12.3", "12346", "-1.23e-12"]);
        assert_eq!([bytes(0), bytes(1_536), bytes(5 << 30)], ["0 B", "1.5 KiB", "5 GiB"]);
        assert_eq!([span(0.05), span(42.0), span(600.0), span(90_000.0)], ["50 ms", "42 s", "10 min", "25 h"]);
    }

    #[test]
    fn amounts_and_times_are_exact_and_rates_and_bytes_have_few_digits() {
        for (value, unit, expected) in [
            (10_240.25, "", "10,240.25"),
            (-1_234_567.0, "", "-1,234,567"),
            (0.1 + 0.2, "", "0.3"),
            (11_734.5, "€", "11,734.50 €"),
            (1_100.0, "€", "1,100 €"),
            (3_984.2, "ms", "3,984 ms"),
            (12.345, "ms", "12.3 ms"),
            (2.5e6, "us", "2,500,000 us"),
            (3.984_2, "s", "3.984 s"),
            (0.012_34, "s", "0.0123 s"),
            (17_179_869_185.0, "bytes", "16 GiB"),
            (-1_536.4, "bytes/s", "-1.5 KiB/s"),
            (0.25, "ratio", "25 %"),
            (1_234.56, "/s", "1,235 /s"),
            (46.094, "%", "46.1 %"),
            (0.0845, "%", "0.08 %"),
            (0.000_31, "%", "0.0003 %"),
            (99.96, "%", "99.96 %"),
            (99.999_2, "%", "99.9992 %"),
            (100.0, "%", "100 %"),
            (0.0, "%", "0 %"),
            (f64::INFINITY, "", "inf"),
        ] {
            assert_eq!(with_unit(value, unit), expected);
        }
    }

    #[test]
    fn a_threshold_accepts_bytes_as_they_are_written() {
        for (value, unit, text) in [
            (0.25, "bytes/s", "0.25 B/s"),
            (1_023.0, "bytes", "1023 B"),
            (1_024.0, "bytes", "1 KiB"),
            (1_572_864.0, "bytes/s", "1.5 MiB/s"),
            (2_251_799_813_685_248.0, "bytes", "2048 TiB"),
        ] {
            assert_eq!(with_unit(value, unit), text);
            assert_eq!(crate::unit::read(text, unit), Ok(value));
        }
    }

    #[test]
    fn times_have_the_digits_that_they_need() {
        assert_eq!(readable(1_767_323_045_000_000), "2026-01-02 03:04:05");
        assert_eq!(readable(1_767_323_045_678_000), "2026-01-02 03:04:05.678");
        assert_eq!(readable(1_767_323_045_678_901), "2026-01-02 03:04:05.678901");
        assert_eq!(iso(1_767_323_045_000_000), "2026-01-02T03:04:05Z");
        assert_eq!(iso(i64::MAX), "9223372036854775807 µs");
    }
}
