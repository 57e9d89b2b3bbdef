//! Writes SQL that runs the same query over several time ranges.
use metlog_reports::range::Range;

/// Returns the union of one query for each range, with the range's index as a first column `period`. `select` receives
/// the condition on time.
///
/// One aggregate with a flag for the period would be shorter. However, the flag's expression would change with the
/// clock, so neither cached aggregates nor rollups could serve the query.
pub(crate) fn over(ranges: &[Range], select: impl Fn(&str) -> String) -> String {
    let each = ranges.iter().enumerate();
    let each =
        each.map(|(at, range)| format!("select {at} as period, * from ({})", select(&range.condition("timestamp"))));
    each.collect::<Vec<_>>().join(" union all ")
}
