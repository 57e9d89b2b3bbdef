//! Writes SQL that runs the same query over several time ranges.
use metlog_reports::range::Range;

/// Returns the union of one query for each range, with the range's index as a first column `period`. `select` receives
/// the condition on time.
///
/// A single query with `group by timestamp >= start` would be shorter. However, `start` moves with the clock, so each
/// request would group by a new expression, and the engine could reuse none of its cached or stored aggregates.
pub(crate) fn over(ranges: &[Range], select: impl Fn(&str) -> String) -> String {
    let each = ranges.iter().enumerate();
    let each =
        each.map(|(at, range)| format!("select {at} as period, * from ({})", select(&range.condition("timestamp"))));
    each.collect::<Vec<_>>().join(" union all ")
}
