//! Renders a number that links to the underlying rows, together with the change since the previous period.
use crate::cell::or_dash;
use crate::request::RequestContext;
use maud::{Html, html};
use metlog_reports::number::{grouped, iso, rounded, with_unit};
use metlog_reports::range::Range;

/// The smallest change of a percentage that is coloured as better or worse, in percentage points.
const POINTS_MIN: f64 = 1.0;
/// A duration is coloured as better or worse if it has changed by more than this factor.
const FACTOR_MIN: f64 = 1.25;

/// A value for the time range, followed by the value for the previous period.
pub(crate) type Periods<T> = [T; 2];

/// Returns the time range, and the period that the range is compared with.
pub(crate) fn periods(request: &RequestContext) -> Periods<Range> {
    [pinned(request.range.start, request.range.end), request.shift().period(&request.range)]
}

/// Returns the time range, and an equally long period just before it. Comparing the two shows what is new in the range.
/// The earlier period is cut off at 1970.
pub(crate) fn with_lead_up(range: &Range) -> Periods<Range> {
    let start = (range.start - (range.end - range.start)).max(range.start.min(0));
    [pinned(range.start, range.end), pinned(start, range.start)]
}

/// Returns a range with absolute ends, which does not move with the clock.
pub(crate) fn pinned(start: i64, end: i64) -> Range {
    Range { from: iso(start), to: iso(end), start, end }
}

/// Returns the URL of the page at `path` for the given range.
pub(crate) fn link(request: &RequestContext, range: &Range, path: &str, more: &[(&str, &str)]) -> String {
    request.link(path, &[more, &[("from", &range.from), ("to", &range.to)]].concat())
}

/// What a number measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Count,
    PerSecond,
    Milliseconds,
    Percent,
}

impl Unit {
    pub(crate) fn format(self, value: f64) -> String {
        match self {
            Unit::Count if value >= 100.0 => grouped(value.round() as u64),
            Unit::Count => rounded(value),
            Unit::PerSecond => with_unit(value, "/s"),
            Unit::Milliseconds => with_unit(value, "ms"),
            Unit::Percent => with_unit(value, "%"),
        }
    }
}

/// A number in both periods; `None` where it is unknown.
#[derive(Debug, Clone)]
pub(crate) struct Measure {
    pub(crate) unit: Unit,
    pub(crate) values: Periods<Option<f64>>,
    /// The URL of the rows behind each value.
    pub(crate) links: Periods<String>,
}

impl Measure {
    /// Renders a table cell with the value and the change.
    pub(crate) fn cell(&self) -> Html {
        self.cell_against("Previous period")
    }

    /// Drops the previous value, so that no change is shown.
    pub(crate) fn alone(self) -> Measure {
        Measure { values: [self.values[0], None], ..self }
    }

    /// Renders a table cell like `cell`, where `other` names the second value in the tooltip.
    pub(crate) fn cell_against(&self, other: &str) -> Html {
        let previous = self.values[1].map(|value| format!("{other}: {}", self.unit.format(value)));
        let class = self.verdict().map_or_else(|| "change".to_owned(), |verdict| format!("change {verdict}"));
        html! { td.n { (self.value(0)) " " span class=(class) title=[previous] { (self.change().unwrap_or_default()) } } }
    }

    /// Renders a table cell with the value, and the second value labelled as the usual level.
    pub(crate) fn cell_with_usual(&self) -> Html {
        html! { td.n { (self.value(0)) " " span.usual { @if let Some(usual) = self.values[1] { "usually " (self.unit.format(usual)) } } } }
    }

    /// Renders a tile with the value, the change, the previous value and the source of the numbers.
    pub(crate) fn tile(&self, title: &str, source: Html) -> Html {
        html! {
            div.measure {
                span.note { (title) }
                strong { (self.value(0)) }
                span.note.previous {
                    @if let Some(change) = self.change() { b class=[self.verdict()] { (change) } ", " }
                    @if self.values[1].is_some() { "was " (self.value(1)) } @else { "no earlier data" }
                }
                span.note { (source) }
            }
        }
    }

    fn value(&self, period: usize) -> Html {
        or_dash(self.values[period].map(|value| html! { a href=(self.links[period]) { (self.unit.format(value)) } }))
    }

    /// Returns the CSS class `better` or `worse` for a significant change. Percentages here are failure rates, so lower
    /// is better for both percentages and durations.
    fn verdict(&self) -> Option<&'static str> {
        let [current, previous] = [self.values[0]?, self.values[1]?];
        let matters = match self.unit {
            Unit::Percent => (current - previous).abs() >= POINTS_MIN,
            Unit::Milliseconds => current.max(previous) > FACTOR_MIN * current.min(previous),
            Unit::Count | Unit::PerSecond => false,
        };
        matters.then_some(if current > previous { "worse" } else { "better" })
    }

    /// Formats the change from the previous value, such as `+50 %`, `−2.5 pp`, `175×` or `new`.
    pub(crate) fn change(&self) -> Option<String> {
        let [current, previous] = [self.values[0]?, self.values[1]?];
        // A percentage changes by points, because a percentage of a percentage would be misread.
        let (change, unit) = match self.unit {
            Unit::Percent => (current - previous, "pp"),
            _ if current == previous => (0.0, "%"),
            _ if previous == 0.0 => return Some("new".to_owned()),
            // A factor is easier to read than thousands of per cent.
            _ if current / previous >= 10.0 => {
                return Some(format!("{}×", grouped((current / previous).round() as u64)));
            }
            _ => (100.0 * (current - previous) / previous.abs(), "%"),
        };
        let change = (change * 100.0).round() / 100.0;
        let sign = if change > 0.0 {
            "+"
        } else if change < 0.0 {
            "−"
        } else {
            "±"
        };
        Some(format!("{sign}{} {unit}", rounded(change.abs())))
    }
}

/// Formats the change between the values of two periods.
pub(crate) fn change(values: Periods<Option<f64>>, is_percentage: bool) -> Option<String> {
    Measure { unit: if is_percentage { Unit::Percent } else { Unit::Count }, values, links: Periods::default() }
        .change()
}

/// Formats `part` as a percentage of `of`. Gives 0 % if `of` is 0.
pub(crate) fn percent(part: u64, of: u64) -> String {
    Unit::Percent.format(if of == 0 { 0.0 } else { part as f64 / of as f64 * 100.0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_relative_except_those_of_percentages() {
        for (unit, values, expected) in [
            (Unit::Count, [Some(150.0), Some(100.0)], Some("+50 %")),
            (Unit::Count, [Some(17_543.0), Some(100.0)], Some("175×")),
            (Unit::Count, [Some(0.0), Some(8.0)], Some("−100 %")),
            (Unit::Count, [Some(-1.0), Some(-2.0)], Some("+50 %")),
            (Unit::Count, [Some(3.0), Some(0.0)], Some("new")),
            (Unit::Count, [Some(0.0), Some(0.0)], Some("±0 %")),
            (Unit::Percent, [Some(5.0), Some(7.5)], Some("−2.5 pp")),
            (Unit::Milliseconds, [Some(5.0), None], None),
        ] {
            assert_eq!(Measure { unit, values, links: Periods::default() }.change().as_deref(), expected, "{values:?}");
        }
    }

    #[test]
    fn only_large_changes_of_failures_and_durations_have_a_colour() {
        for (unit, values, expected) in [
            (Unit::Percent, [56.0, 1.0], Some("worse")),
            (Unit::Percent, [1.5, 1.0], None),
            (Unit::Milliseconds, [50.0, 100.0], Some("better")),
            (Unit::Milliseconds, [0.0, 0.0], None),
            (Unit::Count, [900.0, 100.0], None),
        ] {
            assert_eq!(Measure { unit, values: values.map(Some), links: Periods::default() }.verdict(), expected);
        }
    }

    #[test]
    fn lead_up_has_the_same_length_and_starts_in_1970_at_the_earliest() {
        let previous = |start, end| with_lead_up(&pinned(start, end)).map(|range| (range.start, range.end))[1];
        assert_eq!([previous(100, 130), previous(10, 130), previous(-5, 130)], [(70, 100), (0, 10), (-5, -5)]);
    }
}
