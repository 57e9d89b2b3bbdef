//! What a report says about the look of its values: their unit, the names of its series, and thresholds.
use crate::text::visible;
use maud::{Markup, html};
use metlog_reports::number::{grouped, with_unit};
use regex::{Captures, Regex};
use std::sync::LazyLock;

static PLACEHOLDER: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\{\{\s*([^{}]*?)\s*\}\}").expect("a constant pattern is valid"));
/// A label in the name of a series of PromQL. A quoted name on its own is the metric's.
static LABEL: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"[{ ](?:(\w+|"(?:[^"\\]|\\.)*")=)?("(?:[^"\\]|\\.)*")"#).expect("a constant pattern is valid")
});

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Style {
    /// May be empty.
    pub(crate) unit: String,
    /// The name of each series, with placeholders such as `{{job}}`; empty for its own.
    pub(crate) legend: String,
    pub(crate) warning: Option<f64>,
    /// If it is below `warning`, low values are bad.
    pub(crate) critical: Option<f64>,
}

/// A threshold, with its class in the style sheet and its name.
pub(crate) type Level = (f64, &'static str, &'static str);

impl Style {
    /// The same with a unit, unless it has one.
    pub(crate) fn or_unit(&self, unit: &str) -> Style {
        Style { unit: if self.unit.is_empty() { unit } else { self.unit.as_str() }.to_owned(), ..self.clone() }
    }

    /// A value with its unit. A count has all its digits, if they fit.
    pub(crate) fn format(&self, value: Option<f64>) -> String {
        let Some(value) = value else { return "–".to_owned() };
        let is_count = self.unit.is_empty() && value.fract() == 0.0 && (0.0..1e9).contains(&value);
        if is_count { grouped(value as u64) } else { with_unit(value, &self.unit) }
    }

    /// A big number.
    pub(crate) fn tile(&self, name: &str, value: Option<f64>, below: Markup) -> Markup {
        let level = value.and_then(|value| self.level_of(value));
        // That is PromQL's name for a series without labels.
        let name = if name == "{}" { "value" } else { name };
        html! { div.measure.big {
            span.note {
                (visible(name))
                @if let Some((_, class, word)) = level { " " span class={ "badge " (class) } { (word) } }
            }
            strong class=[level.map(|(_, class, _)| class)] title=[value] { (self.format(value)) }
            (below)
        } }
    }

    /// Its thresholds, the worse first.
    pub(crate) fn levels(&self) -> Vec<Level> {
        let all = [(self.critical, "bad", "critical"), (self.warning, "warn", "warning")];
        all.into_iter().filter_map(|(value, class, name)| Some((value?, class, name))).collect()
    }

    /// The worst threshold that a value has reached.
    pub(crate) fn level_of(&self, value: f64) -> Option<Level> {
        let is_downward = self.critical.zip(self.warning).is_some_and(|(critical, warning)| critical < warning);
        self.levels().into_iter().find(|(level, ..)| if is_downward { value <= *level } else { value >= *level })
    }

    /// The name in the legend for a series, whose placeholders `label` fills in. `{{series}}` is its own name.
    pub(crate) fn name(&self, series: &str, label: impl Fn(&str) -> Option<String>) -> String {
        let fill = |found: &Captures<'_>| {
            label(&found[1]).or_else(|| (&found[1] == "series").then(|| series.to_owned())).unwrap_or_default()
        };
        let name = PLACEHOLDER.replace_all(&self.legend, fill);
        if name.trim().is_empty() { series.to_owned() } else { name.into_owned() }
    }
}

/// The value of a label in a name such as `up{job="node"}`.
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
