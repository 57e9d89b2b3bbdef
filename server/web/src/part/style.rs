//! Applies a report's display settings (unit, legend and thresholds) to values, and renders big numbers.
use super::measure::{Periods, change};
use super::spark;
use crate::cell::{Cell, to_the_second};
use crate::text::visible;
use maud::{Html, html};
use metlog_reports::number::with_unit;
use metlog_reports::range::Micros;
use metlog_reports::report::Chart;
pub(crate) use metlog_reports::report::Summary;
use regex::{Captures, Regex};
use std::sync::LazyLock;

/// A series' latest value is stale once it is older than this many times the distance between points, and also older
/// than [`AGE_MIN`].
const BUCKETS_MAX: i64 = 3;
/// A value that is younger than this is never stale. Two minutes exceed the usual interval between a sender's metrics.
const AGE_MIN: Micros = 120_000_000;
/// A big number with more characters gets a smaller font, to fit a narrow panel.
const BIG_CHARACTERS_MAX: usize = 11;

static PLACEHOLDER: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\{\{\s*([^{}]*?)\s*\}\}").expect("a constant pattern is valid"));
/// Matches a label in the name of a PromQL series. A quoted string without a label name is the metric's name.
static LABEL: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"[{ ](?:(\w+|"(?:[^"\\]|\\.)*")=)?("(?:[^"\\]|\\.)*")"#).expect("a constant pattern is valid")
});

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Style {
    /// The unit of the values, or empty for none.
    pub(crate) unit: String,
    /// A template for the names of series, with placeholders such as `{{job}}`. If empty, series keep their own names.
    pub(crate) legend: String,
    pub(crate) warning: Option<f64>,
    /// If this is below `warning`, low values are bad instead of high ones.
    pub(crate) critical: Option<f64>,
}

/// A threshold's value, CSS class and name.
pub(crate) type Level = (f64, &'static str, &'static str);

impl Style {
    pub(crate) fn from_chart(chart: &Chart) -> Style {
        Style {
            unit: chart.unit.clone(),
            legend: chart.legend.clone(),
            warning: chart.warning,
            critical: chart.critical,
        }
    }

    /// Returns a copy of the style, which takes `unit` if the style has no unit yet.
    pub(crate) fn or_unit(&self, unit: &str) -> Style {
        Style { unit: if self.unit.is_empty() { unit } else { self.unit.as_str() }.to_owned(), ..self.clone() }
    }

    /// Formats a value with the unit, or a dash for no value.
    pub(crate) fn format(&self, value: Option<f64>) -> String {
        value.map_or_else(|| "–".to_owned(), |value| with_unit(value, &self.unit))
    }

    /// Renders the change and the previous value, which appear below a big number.
    pub(crate) fn comparison(&self, values: Periods<Option<f64>>) -> Html {
        html! { span.note.previous {
            @if let Some(change) = change(values, self.unit == "%") { b { (change) } ", " }
            @if values[1].is_some() { "was " (self.format(values[1])) } @else { "no earlier data" }
        } }
    }

    /// Summarizes a series as one big number, or returns `None` if the series has no values. `bucket` is the distance
    /// between points in µs, and `end` is the end of the time range.
    pub(crate) fn summary(
        &self,
        summary: Summary,
        name: &str,
        points: &[(Micros, Option<f64>)],
        bucket: Micros,
        end: Micros,
    ) -> Option<Html> {
        let (at, last) = points.iter().rev().find_map(|(at, value)| Some((*at, (*value)?)))?;
        let all = points.iter().filter_map(|(_, value)| *value);
        let is_stale = at < end.saturating_sub(BUCKETS_MAX.saturating_mul(bucket).max(AGE_MIN));
        let (value, note) = match summary {
            Summary::Last if is_stale => {
                let since = to_the_second(at);
                (None, html! { "no value since " (since) ", when it was " (self.format(Some(last))) })
            }
            Summary::Last => (Some(last), html! { "latest" }),
            Summary::Sum => (Some(all.sum()), html! { "total" }),
            Summary::Mean => (Some(all.clone().sum::<f64>() / all.count() as f64), html! { "mean of the points" }),
            Summary::Min => (all.reduce(f64::min), html! { "lowest" }),
            Summary::Max => (all.reduce(f64::max), html! { "highest" }),
        };
        let (starts, course): (Vec<_>, Vec<_>) =
            points.iter().map(|(at, value)| (*at, value.unwrap_or(f64::NAN))).unzip();
        Some(self.tile(
            name,
            value,
            html! { span.note { (note) } (spark::until_now(&starts, &course, "Its course over the time range")) },
        ))
    }

    /// Renders a big number, coloured by the threshold that the value has reached.
    pub(crate) fn tile(&self, name: &str, value: Option<f64>, below: Html) -> Html {
        let level = value.and_then(|value| self.level_of(value));
        // PromQL calls a series without labels `{}`.
        let name = if name == "{}" { "value" } else { name };
        let shown = self.format(value);
        let is_long = shown.chars().count() > BIG_CHARACTERS_MAX;
        let class = level.map(|(_, class, _)| class);
        tile_around(name, level, html! { strong class=[class] title=[value] data-long[is_long] { (shown) } }, below)
    }

    /// Returns the thresholds, critical first.
    pub(crate) fn levels(&self) -> Vec<Level> {
        let all = [(self.critical, "bad", "critical"), (self.warning, "warn", "warning")];
        all.into_iter().filter_map(|(value, class, name)| Some((value?, class, name))).collect()
    }

    /// Returns the worst threshold that a value has reached.
    pub(crate) fn level_of(&self, value: f64) -> Option<Level> {
        let is_downward = self.critical.zip(self.warning).is_some_and(|(critical, warning)| critical < warning);
        self.levels().into_iter().find(|(level, ..)| if is_downward { value <= *level } else { value >= *level })
    }

    /// Fills in the legend template for a series. `label` looks up a placeholder, and `{{series}}` gives the series'
    /// own name.
    pub(crate) fn name(&self, series: &str, label: impl Fn(&str) -> Option<String>) -> String {
        let fill = |found: &Captures<'_>| {
            label(&found[1]).or_else(|| (&found[1] == "series").then(|| series.to_owned())).unwrap_or_default()
        };
        let name = PLACEHOLDER.replace_all(&self.legend, fill);
        if name.trim().is_empty() { series.to_owned() } else { name.into_owned() }
    }
}

/// Like [`Style::tile`], for a time, a date or a duration. The value reads as in a table, and has no unit or threshold.
pub(crate) fn temporal_tile(name: &str, value: &Cell, below: Html) -> Html {
    let shown = html! { strong data-long { @if *value == Cell::Null { "–" } @else { (value.show()) } } };
    tile_around(name, None, shown, below)
}

/// Renders the tile around `value`, with a badge for the threshold that the value has reached.
fn tile_around(name: &str, level: Option<Level>, value: Html, below: Html) -> Html {
    html! { div.measure.big {
        span.note {
            (visible(name))
            @if let Some((_, class, word)) = level { " " span class={ "badge " (class) } { (word) } }
        }
        (value)
        (below)
    } }
}

/// Like [`Style::comparison`], for a [`temporal_tile`].
pub(crate) fn temporal_comparison(earlier: &Cell) -> Html {
    html! { span.note.previous { @if *earlier == Cell::Null { "no earlier data" } @else { "was " (earlier.show()) } } }
}

/// Returns the value of a label in a series name such as `up{job="node"}`.
pub(crate) fn promql_label(series: &str, wanted: &str) -> Option<String> {
    let unquoted = |text: &str| serde_json::from_str(text).unwrap_or_else(|_| text.trim_matches('"').to_owned());
    let metric = series.split('{').next().filter(|metric| wanted == "__name__" && !metric.is_empty());
    let is_wanted =
        |found: &Captures<'_>| found.get(1).map_or("__name__", |it| it.as_str().trim_matches('"')) == wanted;
    let labelled = LABEL.captures_iter(series).find(is_wanted);
    labelled.map(|found| unquoted(&found[2])).or(metric.map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn legend_takes_labels_and_never_leaves_a_series_nameless() {
        let series = r#"up{a="x\", job=\"no", "b.c"="{{a}}", job="node"}"#;
        let named = |legend: &str| {
            Style { legend: legend.to_owned(), ..Style::default() }.name(series, |name| promql_label(series, name))
        };
        assert_eq!(named("{{ job }}/{{b.c}}/{{__name__}}{{none}}"), "node/{{a}}/up");
        assert_eq!([named(""), named("{{none}}"), named("{{series}}")], [series; 3]);
    }

    #[test]
    fn the_order_of_thresholds_says_which_side_is_bad() {
        let level = |warning, critical, value| {
            let style = Style { warning: Some(warning), critical: Some(critical), ..Style::default() };
            style.level_of(value).map(|(.., name)| name)
        };
        assert_eq!([0.0, 5.0, 9.0].map(|value| level(5.0, 9.0, value)), [None, Some("warning"), Some("critical")]);
        assert_eq!([10.0, 9.0, 1.0].map(|value| level(9.0, 5.0, value)), [None, Some("warning"), Some("critical")]);
    }
}
