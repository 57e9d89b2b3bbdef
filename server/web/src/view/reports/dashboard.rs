//! A dashboard's TOML: its reports in order, and the defaults of the parameters that they share.
use super::catalog::ReportCatalog;
use super::draft::path;
use super::file::Parameter;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Markup, html};
use metlog_reports::saved::{Item, Kind, Library};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Each panel is a query.
pub(in crate::view) const PANELS_MAX: usize = 24;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::view) struct Dashboard {
    pub(in crate::view) title: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(in crate::view) answers: String,
    /// The start of its time range, unless the URL gives one.
    pub(in crate::view) from: Option<String>,
    /// Values that replace the reports' defaults, by parameter.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::view) defaults: BTreeMap<String, String>,
    #[serde(default)]
    pub(in crate::view) panels: Vec<Panel>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(in crate::view) struct Panel {
    /// The name of a report of any origin.
    pub(in crate::view) report: String,
    /// It takes a whole row instead of half.
    #[serde(default)]
    pub(in crate::view) wide: bool,
}

impl Dashboard {
    /// # Errors
    /// Everything that is wrong with it.
    pub(in crate::view) fn read(text: &str) -> Result<Dashboard, Vec<String>> {
        let dashboard: Dashboard = toml::from_str(text).map_err(|error| vec![error.message().to_owned()])?;
        dashboard.check().map(|()| dashboard)
    }

    /// # Errors
    /// Same as [`Dashboard::read`].
    pub(in crate::view) fn of(item: &Item) -> Result<Dashboard, Vec<String>> {
        Dashboard::read(item.text.as_ref().map_err(|damage| vec![damage.to_string()])?)
    }

    /// # Errors
    /// Same as [`Dashboard::read`].
    pub(in crate::view) fn text(&self) -> Result<String, Vec<String>> {
        self.check()?;
        toml::to_string(self).map_err(|error| vec![error.to_string()])
    }

    fn check(&self) -> Result<(), Vec<String>> {
        let problems = [
            self.title.is_empty().then(|| "title: must not be empty".to_owned()),
            self.from
                .as_ref()
                .and_then(|from| metlog_reports::range::moment(from, 0).err())
                .map(|why| format!("from: {why}")),
            (self.panels.len() > PANELS_MAX).then(|| format!("panels: there can be at most {PANELS_MAX}")),
        ];
        let problems: Vec<String> = problems.into_iter().flatten().collect();
        if problems.is_empty() { Ok(()) } else { Err(problems) }
    }

    /// The parameters of its reports, each name once, as the first report that has it declares it.
    pub(in crate::view) fn parameters(&self, catalog: &ReportCatalog) -> Vec<Parameter> {
        let reports = self.panels.iter().filter_map(|panel| catalog.find(&panel.report));
        let mut shared: Vec<Parameter> = Vec::new();
        for parameter in reports.flat_map(|report| &report.parameters) {
            if shared.iter().all(|known| known.name != parameter.name) {
                let default = self.defaults.get(&parameter.name).unwrap_or(&parameter.default).clone();
                shared.push(Parameter { default, ..parameter.clone() });
            }
        }
        shared
    }
}

/// Names the dashboards that show a report, for someone who is about to delete it.
pub(super) async fn showing(request: &RequestContext, library: &Library, report: &str) -> Markup {
    let Ok(items) = library.list(Kind::Dashboard).await else {
        return html! { p.banner.warn { "The dashboards cannot be read, so some may still show this report." } };
    };
    let mut all: Vec<_> = items.iter().filter_map(|item| Some((item, Dashboard::of(item).ok()?))).collect();
    all.retain(|(_, dashboard)| dashboard.panels.iter().any(|panel| panel.report == report));
    html! { @if !all.is_empty() { div.banner.warn.used {
        "These dashboards show this report, and would lose it:"
        ul { @for (item, dashboard) in &all {
            li { a href=(request.link(&path(Kind::Dashboard, &item.name), &[])) { (visible(&dashboard.title)) } }
        } }
    } } }
}
