//! A dashboard's TOML format: its panels in order, and the parameters that they share.
mod picker;

pub use picker::Picked;

use crate::report::{Parameter, Problem, Report, range_problem};
use crate::saved::Item;
use metlog_model::duration::millis;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most panels in a dashboard, limited because each panel runs a query.
pub const PANELS_MAX: usize = 24;

/// A page of panels with one time range.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Dashboard {
    /// The heading of the dashboard's page.
    pub title: String,
    /// The description: the question that the dashboard answers.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub answers: String,
    /// The start of the time range, used unless the URL gives a range.
    pub from: Option<String>,
    /// The end of the time range. Defaults to now.
    pub to: Option<String>,
    /// The refresh interval, such as `30s`, used unless the URL gives one.
    pub refresh: Option<String>,
    /// The fields, such as `service`, that have a *picker*: a menu of their values, which filters all charts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pickers: Vec<String>,
    /// True if a panel's parameter that stands for a field is a picker too. A dashboard of an earlier release lacks
    /// the key, and so keeps its numbers.
    #[serde(default)]
    pub variables_filter_all: bool,
    /// Values that replace the panels' defaults, by parameter.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub defaults: BTreeMap<String, String>,
    /// The panels, in the order in which they fill the rows.
    #[serde(default)]
    pub panels: Vec<Panel>,
}

/// A card of a dashboard. It has a `text` of its own, or else shows the *shared* report that `report` names.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Panel {
    /// The name of a report, which can be built in, a file or saved.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub report: String,
    /// True if the panel takes a whole row, regardless of `width`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wide: bool,
    /// The width in twelfths of a row. Defaults to half a row.
    pub width: Option<u8>,
    /// The height in grid rows. Defaults to 4, which suits a chart.
    pub height: Option<u8>,
    /// The panel's title, query and chart, in the TOML of a report.
    pub text: Option<String>,
    /// The version of `report` that `text` replaces when the dashboard is saved. Set only while it is edited.
    pub replaces: Option<u64>,
    /// Parameter values that are fixed for this panel, and not shared with the other panels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<String, String>,
}

impl Panel {
    /// Creates a panel that shows a shared report.
    pub fn from_name(report: &str) -> Panel {
        Panel { report: report.to_owned(), ..Panel::default() }
    }

    /// Creates a panel that belongs to its dashboard alone.
    pub fn from_text(text: String) -> Panel {
        Panel { text: Some(text), ..Panel::default() }
    }

    /// Returns what the panel shows. Returns `None` if its text is invalid, or its report is not among `shared`.
    pub fn shown(&self, shared: &[Report]) -> Option<Report> {
        match &self.text {
            Some(text) => Report::read("", text).ok(),
            None => shared.iter().find(|report| report.name == self.report).cloned(),
        }
    }

    /// Returns a copy that does not change with a saved report. A file stays shared, since its keeper expects changes
    /// to show. So does an alert, whose panel must show what the rule counts.
    #[must_use]
    pub fn independent(&self, shared: &[Report], is_alert: impl Fn(&Report) -> bool) -> Panel {
        let is_saved = |it: &Report| it.saved.is_some() && !is_alert(it);
        match self.shown(shared).filter(|it| self.text.is_some() || is_saved(it)) {
            Some(report) => Panel { report: String::new(), text: Some(report.text), replaces: None, ..self.clone() },
            None => self.clone(),
        }
    }

    /// Returns the panel's fixed parameters as JSON for a form or a URL, or an empty string if there are none.
    pub fn parameters_json(&self) -> String {
        if self.parameters.is_empty() { String::new() } else { serde_json::json!(self.parameters).to_string() }
    }

    /// Returns the report's title, followed by the panel's fixed parameters.
    pub fn title(&self, report: Option<&Report>) -> String {
        let title = report.map_or(&self.report, |report| &report.title);
        let own = self.parameters.iter().map(|(name, text)| format!(" · {name}: {}", text.trim().replace('\n', ", ")));
        format!("{title}{}", own.collect::<String>())
    }

    /// Returns the width and height, clamped to the sizes that the style sheet supports.
    pub fn size(&self) -> (u8, u8) {
        (if self.wide { 12 } else { self.width.unwrap_or(6).clamp(2, 12) }, self.height.unwrap_or(4).clamp(1, 10))
    }
}

/// Parses a refresh interval such as `30s` into seconds. Returns `None` unless the interval is between a second and a
/// day.
pub fn refresh_seconds(interval: &str) -> Option<u32> {
    u32::try_from(millis(interval)? / 1_000).ok().filter(|seconds| (1..=86_400).contains(seconds))
}

impl Dashboard {
    /// Parses and validates a dashboard's TOML.
    ///
    /// # Errors
    /// A message for each problem found.
    pub fn read(text: &str) -> Result<Dashboard, Vec<String>> {
        let dashboard: Dashboard = toml::from_str(text).map_err(|error| vec![error.message().to_owned()])?;
        dashboard.check().map(|()| dashboard)
    }

    /// Parses and validates a saved dashboard.
    ///
    /// # Errors
    /// If the item is damaged, or as for [`Dashboard::read`].
    pub fn from_item(item: &Item) -> Result<Dashboard, Vec<String>> {
        Dashboard::read(item.text.as_ref().map_err(|damage| vec![damage.to_string()])?)
    }

    /// Validates the dashboard, and serializes it as TOML.
    ///
    /// # Errors
    /// A message for each problem found.
    pub fn text(&self) -> Result<String, Vec<String>> {
        self.check()?;
        for (at, text) in self.panels.iter().enumerate().filter_map(|(at, panel)| Some((at, panel.text.as_ref()?))) {
            let of_panel = |problem: &Problem| format!("panel {}: {}", at + 1, problem.without_line());
            Report::read("", text).map_err(|problems| Vec::from_iter(problems.iter().map(of_panel)))?;
        }
        toml::to_string(self).map_err(|error| vec![error.to_string()])
    }

    fn check(&self) -> Result<(), Vec<String>> {
        let problems = [
            self.title.is_empty().then(|| "title: must not be empty".to_owned()),
            range_problem(self.from.as_deref(), self.to.as_deref()).map(|(key, why)| format!("{key}: {why}")),
            (self.refresh.as_deref().is_some_and(|interval| refresh_seconds(interval).is_none()))
                .then(|| "refresh: must be a duration from 1s to 1d".to_owned()),
            (self.panels.len() > PANELS_MAX).then(|| format!("panels: there can be at most {PANELS_MAX}")),
            self.pickers.iter().find_map(|field| picker::problem(field)),
        ];
        let problems: Vec<String> = problems.into_iter().flatten().collect();
        if problems.is_empty() { Ok(()) } else { Err(problems) }
    }

    /// Returns what the panels show, without the missing reports.
    pub fn reports(&self, shared: &[Report]) -> Vec<Report> {
        self.panels.iter().filter_map(|panel| panel.shown(shared)).collect()
    }

    /// Returns the parameters that the panels share, one for each name, and those of the pickers.
    ///
    /// If a name is declared differently, a declaration with several values wins, then one with a query, and then the
    /// first.
    pub fn parameters(&self, shared: &[Report]) -> Vec<Parameter> {
        let mut declared: Vec<Parameter> = Vec::new();
        for panel in &self.panels {
            let all = panel.shown(shared).map(|report| report.parameters).unwrap_or_default();
            declared.extend(all.into_iter().filter(|parameter| !panel.parameters.contains_key(&parameter.name)));
        }
        let reports = self.reports(shared);
        for picker in self.pickers.iter().map(|field| picker::parameter(field, &reports)) {
            declared.retain(|it| it.name != picker.name || !it.is_from_picker());
            // A panel that lists the choices itself keeps them, and its default.
            if declared.iter().all(|it| it.name != picker.name || (it.query.is_none() && it.choices.is_empty())) {
                declared.push(picker);
            }
        }
        let mut merged: Vec<Parameter> = Vec::new();
        for parameter in declared {
            let default = self.defaults.get(&parameter.name).unwrap_or(&parameter.default).clone();
            let parameter = Parameter { default, ..parameter };
            let rank = |it: &Parameter| (it.is_multiple, it.query.is_some());
            match merged.iter_mut().find(|known| known.name == parameter.name) {
                Some(known) if rank(known) < rank(&parameter) => *known = parameter,
                Some(_) => {}
                None => merged.push(parameter),
            }
        }
        merged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panel_passes_through_the_file_unchanged() {
        let own = Panel::from_text("title = 'T'\nsql = \"\"\"\nselect '''\\\\'\"\"\"\n".to_owned());
        let shared = Panel { wide: true, height: Some(2), ..Panel::from_name("x") };
        let dashboard = Dashboard { title: "T\"".to_owned(), panels: vec![own, shared], ..Dashboard::default() };
        assert_eq!(Dashboard::read(&dashboard.text().unwrap()).unwrap(), dashboard);
        let crowded = Dashboard { panels: vec![Panel::from_name("x"); PANELS_MAX + 1], ..dashboard };
        assert_eq!(crowded.text().unwrap_err(), ["panels: there can be at most 24"]);
    }

    #[test]
    fn a_variable_stands_for_a_field_only_if_a_chart_requires_that_value() {
        for (search, expected) in [
            ("type=log plan=${p}", Some("plan:=a")),
            ("host:${p}", Some("host:=a")),
            ("plan!=${p}", None),
            ("not plan=${p}", None),
            ("payload~${p}", None),
        ] {
            let text = format!("title = 'T'\n[query]\nfilter = '{search}'\n[[parameters]]\nname = 'p'");
            let panels = vec![Panel::from_text(text)];
            let dashboard = Dashboard { panels, variables_filter_all: true, ..Dashboard::default() };
            let parameters = dashboard.parameters(&[]);
            assert_eq!(parameters.len(), 1, "{search}");
            let picked = dashboard.picked(&dashboard.reports(&[]), &parameters, &["a".to_owned()]);
            assert_eq!(picked.first().and_then(|it| it.search.as_deref()), expected, "{search}");
        }
    }
}
