//! The labels and annotations that a rule gives its alerts.
//!
//! Labels and annotations are Go templates, in which each `{{ … }}` is an *action*. A rule with `prometheus = true`
//! differs from other rules:
//!
//! | | with the key | without |
//! |---|---|---|
//! | `__name__` and empty labels | dropped | kept |
//! | `$labels` in an annotation | the labels of the series | the labels of the alert |
//! | `{{ $value }}` | all digits | rounded |
//! | an invalid template in a label | makes the rule invalid | stays as written, and the rule has a note |
use crate::rule::instances::{Labels, label_name};
use crate::rule::template::{Error, OUTPUT_BYTES_MAX, Server, Style, Template};
use crate::rule::units::Units;
use metlog_reports::range::Micros;
use regex::{Captures, Regex};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The annotations that pages and messages show.
pub(crate) const SUMMARY: &str = "summary";
pub(crate) const DESCRIPTION: &str = "description";
pub(crate) const RUNBOOK: &str = "runbook_url";
/// The labels of a series that get the prefix `exported_` in a query's result, because metlog uses these names itself.
pub(crate) const PREFIXED: [&str; 3] = ["alertname", "rule", "value"];
/// The most actions that are filled in one by one, in a template that does not work as a whole.
const ACTIONS_MAX: usize = 50;

/// Matches one `{{ … }}` of a template, and captures a keyword at the start, or else the first label or value.
static ACTION: LazyLock<Regex> = LazyLock::new(|| {
    let keyword = r"[-\s]*(?<keyword>if|else|end|with|range)\b";
    let subject =
        r"[^{}]*?(?:(?:\$labels|(?:\.|\$external|\.External)Labels)\.(?<label>\w+)|(?<other>\$labels|\$value|\.Value))";
    Regex::new(&format!(r"\{{\{{(?:{keyword}|{subject})[^{{}}]*\}}\}}")).expect("a constant pattern is valid")
});

/// What a rule says besides its query and threshold. Labels and annotations are templates.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Details {
    /// The labels from `[alert.labels]`, which are added to every alert.
    pub labels: Labels,
    /// The texts from `[alert.annotations]`, with the report's `answers` and the rule's `runbook`.
    pub(crate) annotations: Labels,
    /// How long an alert keeps firing after its breach has ended.
    pub(crate) keep_firing_for: Micros,
    /// How far before the present the rule is evaluated, to allow for late data.
    pub(crate) query_offset: Micros,
    /// The most alerts, beyond which the rule fails, or 0 for any number.
    pub(crate) limit: usize,
    /// The setting `paging` of a rule on `:incidents`. See [`Rule::pages`](super::Rule::pages).
    pub(crate) paging: Option<bool>,
    /// True if the rule has `prometheus = true`.
    pub(crate) is_from_prometheus: bool,
    /// Those of [`PREFIXED`] that the rule itself writes with the prefix, as in `$labels.exported_value`.
    pub(crate) written_with_prefix: Vec<&'static str>,
    /// True if the rule's query is generated from a chart. The result's columns are then named after what the chart is
    /// grouped by, so a column `severity` is not meant to set the alert's severity, and is renamed. False for a chart
    /// of incidents, which has no groups.
    pub is_chart: bool,
    /// The server that evaluates the rule.
    pub(crate) server: Server,
    pub(crate) units: Units,
}

/// The value and the filled-in annotations of one alert.
pub(crate) struct Described {
    pub value: f64,
    pub annotations: Labels,
}

impl Details {
    /// Returns the URL of the rule's runbook, unless a template makes the URL differ between alerts.
    pub fn runbook(&self) -> Option<&str> {
        self.annotations.get(RUNBOOK).map(String::as_str).filter(|url| !url.is_empty() && !url.contains("{{"))
    }

    /// Returns the template for the headline of an alert, if the rule has one.
    pub fn summary(&self) -> Option<&str> {
        self.annotations.get(SUMMARY).map(String::as_str)
    }

    /// Rewrites a template for a page that is not about one alert: `{{ $labels.job }}` becomes `‹job›`.
    pub fn in_general(template: &str) -> String {
        let name = |found: &Captures<'_>| match (found.name("label"), found.name("other")) {
            (Some(label), _) => format!("‹{}›", label.as_str()),
            (_, Some(other)) => format!("‹{}›", other.as_str()[1..].to_lowercase()),
            _ if &found["keyword"] == "else" => " / ".to_owned(),
            _ => String::new(),
        };
        ACTION.replace_all(template, name).replace('\n', " ")
    }

    /// Returns a note for each template that cannot work for any alert.
    pub fn template_notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        self.describe(BTreeMap::new(), &mut notes);
        notes
    }

    /// Makes an alert of each row that breaches the threshold, and returns the alerts by their labels. The rule's
    /// labels override the labels of the row. Problems with templates are added to `notes`.
    pub(crate) fn describe(
        &self,
        breaches: BTreeMap<Labels, f64>,
        notes: &mut Vec<String>,
    ) -> BTreeMap<Labels, Described> {
        let mut own_labels = Vec::from_iter(self.labels.iter().map(|entry| Text::new(entry, self)));
        let mut annotations = Vec::from_iter(self.annotations.iter().map(|entry| Text::new(entry, self)));

        let rows = breaches.len();
        let mut alerts = BTreeMap::new();
        for (row, value) in breaches {
            let row = if self.is_from_prometheus { self.of_series(row) } else { self.with_valid_names(row) };
            let mut labels = self.with_valid_names(row.clone());
            labels.extend(own_labels.iter_mut().map(|text| text.fill(&row, value)));
            if self.is_from_prometheus {
                labels.retain(|name, value| name != "__name__" && !value.is_empty());
            }
            let visible = if self.is_from_prometheus { &row } else { &labels };
            let annotations = annotations.iter_mut().map(|text| text.fill(visible, value)).collect();
            alerts.insert(labels, Described { value, annotations });
        }

        for Text { name, problem, .. } in own_labels.into_iter().chain(annotations) {
            notes.extend(problem.map(|why| format!("The template of `{name}` does not work: {why}.")));
        }
        if alerts.len() < rows {
            notes.push("Several rows end up with the same labels, and share one alert.".to_owned());
        }
        alerts
    }

    fn with_valid_names(&self, row: Labels) -> Labels {
        row.into_iter().map(|(name, text)| (label_name(&name, self.is_chart), text)).collect()
    }

    /// Returns the original labels of a PromQL series, given its row in the result. A column `exported_value` usually
    /// holds the label `value`. But if a rule from Prometheus names `exported_value`, its series have a label of that
    /// very name, and the column for `value` has the prefix twice.
    fn of_series(&self, mut row: Labels) -> Labels {
        for name in PREFIXED {
            let prefix = if self.written_with_prefix.contains(&name) { "exported_exported_" } else { "exported_" };
            if let Some(value) = row.remove(&format!("{prefix}{name}")) {
                row.insert(name.to_owned(), value);
            }
        }
        row
    }
}

/// One label or annotation of a rule, during one evaluation.
struct Text<'t> {
    name: &'t str,
    written: &'t str,
    style: Style,
    server: &'t Server,
    /// `None` for plain text and for an invalid template.
    template: Option<Template>,
    problem: Option<Error>,
}

impl<'t> Text<'t> {
    fn new((name, written): (&'t String, &'t String), details: &'t Details) -> Text<'t> {
        let style = if details.is_from_prometheus { Style::Prometheus } else { Style::Rounded };
        let server = &details.server;
        match written.contains("{{").then(|| Template::new(written, style)).transpose() {
            Ok(template) => Text { name, written, style, server, template, problem: None },
            Err(problem) => Text { name, written, style, server, template: None, problem: Some(problem) },
        }
    }

    /// Returns the name and the text for one alert. If the template fails, the result is a fallback text, so that the
    /// alert is still sent.
    fn fill(&mut self, labels: &Labels, value: f64) -> (String, String) {
        let mut text = match self.template.as_ref().map(|template| template.run(labels, value, self.server)) {
            Some(Ok(text)) => text,
            Some(Err(problem)) if self.style == Style::Prometheus => {
                format!("<error expanding template: {}>", self.problem.insert(problem))
            }
            Some(Err(problem)) => {
                self.problem = Some(problem);
                self.fill_each_action(labels, value)
            }
            None => self.fill_each_action(labels, value),
        };
        if text.len() > OUTPUT_BYTES_MAX {
            text.truncate(text.floor_char_boundary(OUTPUT_BYTES_MAX));
            self.problem = Some(Error::TooLong);
        }
        (self.name.to_owned(), text)
    }

    /// Fills in each `{{ … }}` that works by itself, and leaves the rest as written.
    fn fill_each_action(&self, labels: &Labels, value: f64) -> String {
        let fill = |found: &Captures<'_>| {
            let filled = Template::new(&found[0], self.style).and_then(|it| it.run(labels, value, self.server));
            // `{{ end }}` runs by itself, but belongs to the action before it.
            filled.ok().filter(|_| found.name("keyword").is_none()).unwrap_or_else(|| found[0].to_owned())
        };
        ACTION.replacen(self.written, ACTIONS_MAX, fill).into_owned()
    }
}
