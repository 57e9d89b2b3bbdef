//! Durations as people write them, in configuration, time ranges, alert rules and PromQL: whole numbers with units.

const DAY_MILLIS: i64 = 86_400_000;

/// Each unit's names and its length in milliseconds, longest unit first. PromQL accepts only a unit's first name.
const UNITS: [(&[&str], i64); 7] = [
    (&["y"], 365 * DAY_MILLIS),
    (&["w"], 7 * DAY_MILLIS),
    (&["d"], DAY_MILLIS),
    (&["h"], 3_600_000),
    (&["m", "min"], 60_000),
    (&["s", "sec"], 1_000),
    (&["ms"], 1),
];

/// Parses a duration such as `1h30m`, `1y` or `5 min` into milliseconds.
pub fn millis(text: &str) -> Option<i64> {
    sum(text, |unit| UNITS.iter().find(|(names, _)| names.contains(&unit.trim())).map(|(_, length)| *length))
}

/// Parses a duration into milliseconds by PromQL's rules: no spaces, and each unit at most once, the longest first.
pub fn promql_millis(text: &str) -> Option<i64> {
    // Each search continues after the previous unit, which enforces the order.
    let mut remaining = UNITS.iter();
    sum(text, |unit| remaining.find(|(names, _)| names[0] == unit).map(|(_, length)| *length))
}

/// Adds up the terms of a duration, such as `1h` and `30m`. `length_of` returns a unit's milliseconds.
fn sum(text: &str, mut length_of: impl FnMut(&str) -> Option<i64>) -> Option<i64> {
    let mut rest = text;
    let mut sum = 0_i64;
    loop {
        let (count, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
        let (unit, after) = after.split_at(after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len()));
        let count: i64 = count.parse().ok()?;
        let term = count.checked_mul(length_of(unit)?)?;
        sum = sum.checked_add(term)?;
        rest = after;
        if rest.is_empty() {
            return Some(sum);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn promql_accepts_only_its_own_spelling() {
        for (text, expected) in [("1h30m", 5_400_000), ("1y", 31_536_000_000), ("2w1ms", 1_209_600_001), ("0s", 0)] {
            assert_eq!([millis(text), promql_millis(text)], [Some(expected); 2], "{text}");
        }
        for (text, expected) in [("30m1h", 5_400_000), ("1h 30 min", 5_400_000), ("1s1sec", 2_000)] {
            assert_eq!([millis(text), promql_millis(text)], [Some(expected), None], "{text}");
        }
    }

    #[test]
    fn rejects_other_text_and_overflow() {
        for text in ["", "5", "s", "1h30", "-1s", "1.5h", "1M", "9999999999y"] {
            assert_eq!([millis(text), promql_millis(text)], [None; 2], "{text}");
        }
    }
}
