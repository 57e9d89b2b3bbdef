//! What a rule says about its alerts besides their values: its description, its runbook, and labels of its own.
use super::instances::{Evaluation, Labels, label_name};
use crate::number::{rounded, short, span};
use regex::{Captures, Regex};
use std::sync::LazyLock;

/// Maximum length of an alert's description, in characters.
const DESCRIPTION_MAX: usize = 1_000;

/// A placeholder of Prometheus's templates: a label or the value, and what formats it.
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
    /// Those of `[alert.labels]`.
    pub labels: Labels,
    /// The URL of `alert.runbook`; may be empty.
    pub(super) runbook: String,
    /// True if a chart writes the rule's query. Its columns are then the chart's groups, and not chosen as labels.
    /// Incidents have no groups.
    pub(super) is_chart: bool,
}

impl Details {
    /// The description of one alert.
    pub(super) fn describe(&self, labels: &Labels, value: f64) -> String {
        expand(&self.description, labels, value).chars().take(DESCRIPTION_MAX).collect()
    }

    /// The URL of one alert's runbook, if the rule has one.
    pub(super) fn runbook_of(&self, labels: &Labels, value: f64) -> Option<String> {
        Some(expand(&self.runbook, labels, value)).filter(|url| !url.is_empty())
    }

    /// The URL of the rule's runbook, if it is the same for all of its alerts.
    pub fn runbook(&self) -> Option<&str> {
        Some(self.runbook.as_str()).filter(|url| !url.is_empty() && !url.contains("{{"))
    }

    /// A description for a page that is about no single alert: `{{ $labels.job }}` reads `‹job›`.
    pub fn in_general(description: &str) -> String {
        let name = |found: &Captures<'_>| {
            let other = if found.name("labels").is_some() { "labels" } else { "value" };
            format!("‹{}›", found.name("label").map_or(other, |label| label.as_str()))
        };
        PLACEHOLDER.replace_all(description, name).into_owned()
    }

    /// The evaluation with the rule's labels on each breach. As in Prometheus, they replace those of the row.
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
