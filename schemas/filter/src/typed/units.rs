//! Converts durations such as `500ms` to the unit that a column or field has in its name, as in `took_ms`.

/// Each unit with its length in nanoseconds.
const UNITS: [(&str, f64); 13] = [
    ("ns", 1.0),
    ("nanos", 1.0),
    ("us", 1e3),
    ("µs", 1e3),
    ("micros", 1e3),
    ("ms", 1e6),
    ("millis", 1e6),
    ("s", 1e9),
    ("sec", 1e9),
    ("seconds", 1e9),
    ("m", 6e10),
    ("min", 6e10),
    ("h", 3.6e12),
];

fn length(unit: &str) -> Option<f64> {
    UNITS.iter().find(|(name, _)| *name == unit).map(|(_, nanos)| *nanos)
}

/// Parses a duration such as `500ms`, `1.5s` or `1m30s` into nanoseconds.
pub(super) fn nanos(text: &str) -> Option<f64> {
    let is_digit = |c: char| c.is_ascii_digit() || c == '.';
    let mut rest = text;
    let mut sum = 0.0;
    loop {
        let (count, after) = rest.split_at(rest.find(|c| !is_digit(c))?);
        let (unit, after) = after.split_at(after.find(is_digit).unwrap_or(after.len()));
        sum += count.parse::<f64>().ok()? * length(&unit.to_lowercase())?;
        rest = after;
        if rest.is_empty() {
            return Some(sum.round());
        }
    }
}

/// Splits a name such as `duration_ms`, `took.ms` or `fields.ms` into the stem and the unit's length in nanoseconds.
pub(super) fn split(name: &str) -> Option<(&str, f64)> {
    let (stem, unit) = name.rsplit_once(['_', '.'])?;
    // Units above a second are ignored, because `distance_m` and `price_min` are not durations.
    Some((stem, length(unit).filter(|nanos| *nanos <= 1e9)?))
}

/// Converts a duration to a number in the column's unit. Returns `None` if the value or the column has no unit.
pub(super) fn converted(column: &str, value: &str) -> Option<String> {
    Some((nanos(value)? / split(column)?.1).to_string())
}
