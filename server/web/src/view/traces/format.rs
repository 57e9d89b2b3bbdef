//! Formats the durations and IDs of traces.
pub(super) use crate::part::measure::percent;
use crate::text::visible_plain;
use metlog_engine::trace::TraceId;
use metlog_reports::number::with_unit;

/// Formats nanoseconds in a suitable unit: `850 ns`, `12.3 ms`, `3.984 s`.
pub(super) fn nanos(nanos: u64) -> String {
    let units = [(1_000_000_000, "s"), (1_000_000, "ms"), (1_000, "µs")];
    let (size, unit) = units.into_iter().find(|(size, _)| nanos >= *size).unwrap_or((1, "ns"));
    with_unit(nanos as f64 / size as f64, unit)
}

/// Shortens a name to at most `letters` characters, for a label in a drawing.
pub(super) fn cut(name: &str, letters: usize) -> String {
    let name = visible_plain(name);
    if name.chars().count() <= letters { name } else { name.chars().take(letters - 1).chain(['…']).collect() }
}

/// Returns the first digits of a trace ID, which are enough to tell the traces on a page apart.
pub(super) fn short_id(id: TraceId) -> String {
    id.short().chars().take(8).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_exact_to_the_millisecond() {
        for (value, text) in [
            (0, "0 ns"),
            (999, "999 ns"),
            (1_500, "1.5 µs"),
            (12_345_678, "12.3 ms"),
            (999_900_000, "1,000 ms"),
            (2_000_000_000, "2 s"),
            (3_984_200_000, "3.984 s"),
            (7_320_001_000_000, "7,320.001 s"),
        ] {
            assert_eq!(nanos(value), text);
        }
        assert_eq!((percent(1, 3), percent(0, 0), percent(2, 2)), ("33.3 %".into(), "0 %".into(), "100 %".into()));
    }
}
