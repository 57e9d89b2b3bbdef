//! Computes the marks of an alert rule on a chart: the threshold, and the periods in which the rule would have fired.
//!
//! A *breach* is a period in which a value is beyond the threshold. With `for = '2s'`, a breach fires only after
//! lasting 2 s:
//!
//! ```text
//! second    0 1 2 3 4 5 6 7
//! breach    # # . # # # # .
//! firing    . . . . . # # .
//! ```
use crate::cell::to_the_second;
use crate::query::ResultSet;
use crate::text::visible;
use maud::{Html, html};
use metlog_alerts::{Rule, compared_column};
use metlog_reports::number::{counted, span};
use metlog_reports::range::{Micros, Range};
use metlog_reports::statement::Language;
use metlog_reports::unit;
use std::collections::BTreeMap;

/// The start and end of a period.
type Period = [Micros; 2];

/// The marks of one rule.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Marks {
    /// The value to draw a line at, or `None` if the rule fires for every row.
    pub(crate) threshold: Option<f64>,
    /// The periods in which the rule would have fired, sorted and not touching.
    pub(crate) firing: Vec<Period>,
    /// The rule's condition, such as `> 5`.
    condition: String,
    /// How long a breach must last.
    hold: Micros,
    /// True if a value of 0 would breach. A reader may then wrongly expect a missing row to fire too.
    is_zero_a_breach: bool,
    /// The interval between the rule's checks, if shorter than the interval between the chart's points.
    checked_every: Option<Micros>,
}

impl Marks {
    /// Computes the marks from `breaches`, which has the periods beyond the threshold for each of the rule's alerts.
    pub(crate) fn new(rule: &Rule, breaches: impl Iterator<Item = Vec<Period>>, range: &Range) -> Marks {
        let held = breaches.flat_map(joined).map(|[start, end]| [start.saturating_add(rule.hold), end.min(range.end)]);
        let is_any = rule.condition() == "any";
        let firing = joined(held.filter(|[start, end]| start < end).collect());
        let is_zero_a_breach = !is_any && rule.comparison.holds(0.0, rule.threshold);
        let threshold = (!is_any).then_some(rule.threshold);
        Marks { threshold, firing, condition: rule.condition(), hold: rule.hold, is_zero_a_breach, checked_every: None }
    }

    /// Computes the marks for a chart of `rows`, with the time column `time` and the plotted columns `values`. Its
    /// points are `bucket` µs apart.
    ///
    /// Returns `None` if the points are not the values that the rule compares: if the rule compares another column, or
    /// a total over its window.
    pub(crate) fn from_rows(
        rule: &Rule,
        rows: &ResultSet,
        (time, values): (&str, &[&str]),
        bucket: Micros,
        range: &Range,
    ) -> Option<Marks> {
        let time = rows.column(time)?;
        let compared = compared_column(rule, &rows.schema).ok()?;
        let name = rows.schema.field(compared).name();
        let measure = metlog_engine::Measure::from_column(rows.schema.field(compared));
        if !values.contains(&name.as_str()) || measure.is_total {
            return None;
        }
        // A SQL rule sees every bucket in its window, so one breaching bucket keeps the alert going until the bucket
        // has left the window.
        let is_sql = rule.statement.language == Language::Sql;
        let window = if is_sql { rule.window } else { 0 };
        // A rule such as `count < 10` ignores an incomplete bucket, whose count is too low. Its breach begins only when
        // the bucket ends, and a bucket that starts before the time range is skipped.
        let waits = is_sql && rule.waits_for_buckets(measure);
        let mut breaches: BTreeMap<Vec<String>, Vec<Period>> = BTreeMap::new();
        for row in rows.iter() {
            let (Some(at), Some(value)) = (row[time].time(), row[compared].number()) else { continue };
            let is_cut = waits && at < range.start;
            if rule.comparison.holds(value, rule.threshold) && !is_cut {
                let labels = row.iter().filter(|cell| cell.number().is_none()).map(|cell| cell.text()).collect();
                let period = if waits { [bucket, bucket + window.max(bucket)] } else { [0, bucket + window] };
                breaches.entry(labels).or_default().push(period.map(|after| at.saturating_add(after)));
            }
        }
        // A PromQL point describes an instant, so a breach is only known to last until the rule's next check. If the
        // points are further apart than the checks, cut the remainder off the end of each breach.
        let checked_every = (!is_sql && bucket > rule.every).then_some(rule.every);
        let unknown = checked_every.map_or(0, |every| bucket - every);
        let known = |periods: Vec<Period>| -> Vec<Period> {
            joined(periods).into_iter().map(|[start, end]| [start, end - unknown]).collect()
        };
        Some(Marks { checked_every, ..Marks::new(rule, breaches.into_values().map(known), range) })
    }

    /// Renders a note that describes the threshold, and when the alert would have fired.
    pub(crate) fn note(&self, unit: &str) -> Html {
        html! { p.note.threshold {
            "Alert when a value is "
            @if self.threshold.is_some() { (visible(&unit::condition(&self.condition, unit))) } @else { "returned at all" }
            @if self.hold > 0 { " for " (span(self.hold as f64 / 1e6)) }
            ". "
            @match self.firing.last() {
                Some([start, _]) => {
                    "It would have fired " (counted(self.firing.len() as u64, "time")) " (shaded), last from about "
                    (to_the_second(*start)) "."
                }
                None => { "It would not have fired in this time range." }
            }
            @if let Some(every) = self.checked_every {
                " The alert is checked every " (span(every as f64 / 1e6)) ", so it can also fire between the points."
            }
            @if self.is_zero_a_breach { " A gap is not 0: missing rows never fire." }
        } }
    }
}

/// Sorts the periods, and merges any that touch or overlap.
fn joined(mut periods: Vec<Period>) -> Vec<Period> {
    periods.sort_unstable();
    periods.dedup_by(|next, last| {
        let touches = next[0] <= last[1];
        if touches {
            last[1] = last[1].max(next[1]);
        }
        touches
    });
    periods
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::part::measure::pinned;
    use arrow::array::{ArrayRef, Float64Array, RecordBatch, TimestampMicrosecondArray};
    use metlog_model::time::MINUTE;
    use std::sync::Arc;

    #[test]
    fn each_alert_must_last_for_itself() {
        let rule = Rule::read("r", "sql = 'select 1'\n[alert]\nthreshold = 1\nfor = '2s'").unwrap().unwrap();
        let periods = |seconds: &[Period]| Vec::from_iter(seconds.iter().map(|it| it.map(|at| at * 1_000_000)));
        let breaches = [periods(&[[0, 2], [10, 12], [12, 13], [18, 30]]), periods(&[[2, 4]])];
        let marks = Marks::new(&rule, breaches.into_iter(), &pinned(0, 25_000_000));
        assert_eq!((marks.threshold, marks.firing), (Some(1.0), periods(&[[12, 13], [20, 25]])));
    }

    #[test]
    fn a_breach_of_promql_ends_one_check_after_its_last_point() {
        let rule = Rule::read("r", "promql = 'a'\n[alert]\nthreshold = '< 5'\nfor = '10m'").unwrap().unwrap();
        let times: ArrayRef = Arc::new(TimestampMicrosecondArray::from(vec![0, 120 * MINUTE, 180 * MINUTE]));
        let values: ArrayRef = Arc::new(Float64Array::from(vec![1.0; 3]));
        let batch = RecordBatch::try_from_iter([("time", times), ("value", values)]).unwrap();
        let rows = ResultSet { schema: batch.schema(), batches: vec![batch], partial: None };
        let marks =
            Marks::from_rows(&rule, &rows, ("time", &["value"]), 60 * MINUTE, &pinned(0, 600 * MINUTE)).unwrap();
        assert_eq!(marks.firing, [[130 * MINUTE, 181 * MINUTE]]);
        let note = marks.note("").into_string();
        assert!(note.contains("between the points") && note.contains("missing rows never fire"), "{note}");
    }
}
