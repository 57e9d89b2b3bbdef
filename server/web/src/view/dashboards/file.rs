//! A dashboard's TOML: its reports in order, and the defaults of the parameters that they share.
use crate::view::reports::catalog::ReportCatalog;
use crate::view::reports::file::Parameter;
use metlog_reports::saved::Item;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Each panel is a query.
pub(super) const PANELS_MAX: usize = 24;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Dashboard {
    pub(super) title: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) answers: String,
    /// The start of its time range, unless the URL gives one.
    pub(super) from: Option<String>,
    /// Values that replace the reports' defaults, by parameter.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) defaults: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) panels: Vec<Panel>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Panel {
    /// The name of a report of any origin.
    pub(super) report: String,
    /// It takes a whole row instead of half.
    #[serde(default)]
    pub(super) wide: bool,
}

impl Dashboard {
    /// # Errors
    /// Everything that is wrong with it.
    pub(super) fn read(text: &str) -> Result<Dashboard, Vec<String>> {
        let dashboard: Dashboard = toml::from_str(text).map_err(|error| vec![error.message().to_owned()])?;
        dashboard.check().map(|()| dashboard)
    }

    /// # Errors
    /// Same as [`Dashboard::read`].
    pub(super) fn of(item: &Item) -> Result<Dashboard, Vec<String>> {
        Dashboard::read(item.text.as_ref().map_err(|damage| vec![damage.to_string()])?)
    }

    /// # Errors
    /// Same as [`Dashboard::read`].
    pub(super) fn text(&self) -> Result<String, Vec<String>> {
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
    pub(super) fn parameters(&self, catalog: &ReportCatalog) -> Vec<Parameter> {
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
