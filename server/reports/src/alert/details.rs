//! The description, runbook and extra labels that a rule adds to its alerts, and the placeholders in these texts.
use super::instances::{Evaluation, Labels, label_name};
use crate::number::{rounded, short, span};
use regex::{Captures, Regex};
use std::sync::LazyLock;

/// Maximum length of an alert's description, in characters.
const DESCRIPTION_MAX: usize = 1_000;

/// Matches a placeholder in the syntax of Prometheus's templates: a label or the value, with an optional formatter.
static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| {
    let format = r#"(?<format>humanize\w*|printf\s+"[^"]*")"#;
    let before = r#"(?<before>humanize\w*|printf\s+"[^"]*")"#;
    let what = r"(?:(?:\$labels|\.Labels)\.(?<label>\w+)|(?<labels>\$labels)|\$value|\.Value)";
    Regex::new(&format!(r"\{{\{{-?\s*(?:{before}\s+)?{what}\s*(?:\|\s*{format}\s*)?-?\}}\}}"))
        .expect("a constant pattern is valid")
});

/// A rule's description and labels. Both may have placeholders, such as `{{ $labels.job }}` and `{{ $value }}`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Details {
    pub(super) description: String,
    /// The labels from `[alert.labels]`, which are added to every alert.
    pub labels: Labels,
    /// The URL from `alert.runbook`, or the empty string.
    pub(super) runbook: String,
    /// True if the rule's query is generated from a chart. The columns are then the chart's groups, whose names the
    /// author did not choose as labels. False for a chart of incidents, which has no groups.
    pub(super) is_chart: bool,
}

impl Details {
    /// Returns the description of one alert, with the placeholders filled in.
    pub(super) fn describe(&self, labels: &Labels, value: f64) -> String {
        expand(&self.description, labels, value).chars().take(DESCRIPTION_MAX).collect()
    }

    /// Returns the URL of one alert's runbook, if the rule has one.
    pub(super) fn runbook_of(&self, labels: &Labels, value: f64) -> Option<String> {
        Some(expand(&self.runbook, labels, value)).filter(|url| !url.is_empty())
    }

    /// Returns the URL of the rule's runbook, unless a placeholder makes the URL differ between alerts.
    pub fn runbook(&self) -> Option<&str> {
        Some(self.runbook.as_str()).filter(|url| !url.is_empty() && !url.contains("{{"))
    }

    /// Rewrites a description for a page that is not about one alert: `{{ $labels.job }}` becomes `‹job›`.
    pub fn in_general(description: &str) -> String {
        let name = |found: &Captures<'_>| {
            let other = if found.name("labels").is_some() { "labels" } else { "value" };
            format!("‹{}›", found.name("label").map_or(other, |label| label.as_str()))
        };
        PLACEHOLDER.replace_all(description, name).into_owned()
    }

    /// Adds the rule's labels to each row that breaches the threshold, and makes the row's own label names valid. As in
    /// Prometheus, the rule's labels override the labels of the row.
    pub(super) fn label(&self, evaluation: Evaluation) -> Evaluation {
        let labelled = evaluation.breaches.into_iter().map(|(of_row, value)| {
            let of_row: Labels =
                of_row.into_iter().map(|(name, text)| (label_name(&name, self.is_chart), text)).collect();
            let own = self.labels.iter().map(|(name, text)| (name.clone(), expand(text, &of_row, value)));
            (of_row.clone().into_iter().chain(own).collect(), value)
        });
        Evaluation { breaches: labelled.collect(), worst: evaluation.worst }
    }
}

fn expand(text: &str, labels: &Labels, value: f64) -> String {
    let fill = |found: &Captures<'_>| {
        if let Some(name) = found.name("label") {
            return labels.get(name.as_str()).cloned().unwrap_or_default();
        }
        if found.name("labels").is_some() {
            return labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(", ");
        }
        match found.name("format").or(found.name("before")).map(|format| format.as_str()) {
            Some("humanizePercentage") => format!("{}%", rounded(100.0 * value)),
            Some("humanizeDuration") => span(value),
            Some("humanize") => short(value),
            _ => rounded(value),
        }
    };
    PLACEHOLDER.replace_all(text, fill).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_filled_once_and_others_stay() {
        let labels = Labels::from([("job".to_owned(), "{{ $value }}".to_owned())]);
        let text =
            "{{$labels.job}}|{{ $labels.no }}|{{ $value | humanizePercentage }}|{{ printf \"%.2f\" $value }}|{{ x }}";
        assert_eq!(expand(text, &labels, 0.25), "{{ $value }}||25%|0.25|{{ x }}");
        assert_eq!(Details::in_general(text), "‹job›|‹no›|‹value›|‹value›|{{ x }}");
    }
}
