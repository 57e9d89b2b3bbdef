//! The SQL that reads the same from several time ranges.
use metlog_reports::range::Range;

/// A query over each range, with the range's position as the first column. `select` is given the condition on time.
///
/// One aggregate with a flag for the period would be shorter. But that flag changes with the clock, so neither cached
/// aggregates nor rollups could serve it.
pub(crate) fn over(ranges: &[Range], select: impl Fn(&str) -> String) -> String {
    let each = ranges.iter().enumerate();
    let each =
        each.map(|(at, range)| format!("select {at} as period, * from ({})", select(&range.condition("timestamp"))));
    each.collect::<Vec<_>>().join(" union all ")
}
