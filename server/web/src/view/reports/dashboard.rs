//! A dashboard's TOML format: the panels in order, and the defaults of shared parameters. Also adds new panels from the
//! report form, or from the menu of dashboards.
use super::catalog::ReportCatalog;
use super::draft::{Fields, KEEP_RANGE, path, refusal};
use crate::part::save::{FOR_DASHBOARD, NEW_REPORT};
use crate::request::RequestContext;
use crate::text::{visible, visible_plain};
use crate::view::page::Page;
use axum::response::Redirect;
use maud::{Markup, html};
use metlog_model::duration::millis;
use metlog_reports::report::{Parameter, Report, range_problem};
use metlog_reports::saved::{Item, Kind, Library};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The URL parameter that holds the fixed parameter values of a panel being added, as JSON.
pub(in crate::view) const ADD_WITH: &str = "add-with";
/// The field in a new panel's form that names the dashboard.
pub(in crate::view) const CHOSEN: &str = "dashboard";
/// The value of [`CHOSEN`] that asks for a new dashboard. No saved dashboard can have this name.
pub(super) const NEW_ONE: &str = "-";
/// The action that saves a new panel, and then opens the form for another.
pub(super) const ANOTHER: &str = "save-and-add";
/// The most panels in a dashboard, limited because each panel runs a query.
pub(in crate::view) const PANELS_MAX: usize = 24;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::view) struct Dashboard {
    pub(in crate::view) title: String,
    /// The description: the question that the dashboard answers.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(in crate::view) answers: String,
    /// The start of the time range, used unless the URL gives a range.
    pub(in crate::view) from: Option<String>,
    /// The end of the time range. Defaults to now.
    pub(in crate::view) to: Option<String>,
    /// The refresh interval, such as `30s`, used unless the URL gives one.
    pub(in crate::view) refresh: Option<String>,
    /// Values that replace the reports' defaults, by parameter.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::view) defaults: BTreeMap<String, String>,
    #[serde(default)]
    pub(in crate::view) panels: Vec<Panel>,
}

/// One report's place on a dashboard.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::view) struct Panel {
    /// The name of a report, which can be built in, a file or saved.
    pub(in crate::view) report: String,
    /// True if the panel takes a whole row, regardless of `width`.
    #[serde(default)]
    pub(in crate::view) wide: bool,
    /// The width in twelfths of a row. Defaults to half a row.
    pub(in crate::view) width: Option<u8>,
    /// The height in grid rows. Defaults to 4, which suits a chart.
    pub(in crate::view) height: Option<u8>,
    /// Parameter values that are fixed for this panel, and not shared with the other panels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::view) parameters: BTreeMap<String, String>,
}

impl Panel {
    pub(in crate::view) fn new(report: &str) -> Panel {
        Panel { report: report.to_owned(), ..Panel::default() }
    }

    /// Returns the panel's fixed parameters as JSON for a form or a URL, or an empty string if there are none.
    pub(in crate::view) fn parameters_json(&self) -> String {
        if self.parameters.is_empty() { String::new() } else { serde_json::json!(self.parameters).to_string() }
    }

    /// Returns the report's title, followed by the panel's fixed parameters.
    pub(in crate::view) fn title(&self, report: Option<&Report>) -> String {
        let title = report.map_or(&self.report, |report| &report.title);
        let own = self.parameters.iter().map(|(name, text)| format!(" · {name}: {}", text.trim().replace('\n', ", ")));
        visible_plain(&format!("{title}{}", own.collect::<String>()))
    }

    /// Returns the width and height, clamped to the sizes that the style sheet supports.
    pub(in crate::view) fn size(&self) -> (u8, u8) {
        (if self.wide { 12 } else { self.width.unwrap_or(6).clamp(2, 12) }, self.height.unwrap_or(4).clamp(1, 10))
    }
}

/// Parses a refresh interval such as `30s` into seconds. Returns `None` unless the interval is between a second and a
/// day.
pub(in crate::view) fn refresh_seconds(interval: &str) -> Option<u32> {
    u32::try_from(millis(interval)? / 1_000).ok().filter(|seconds| (1..=86_400).contains(seconds))
}

impl Dashboard {
    /// Parses and validates a dashboard's TOML.
    ///
    /// # Errors
    /// A message for each problem found.
    pub(in crate::view) fn read(text: &str) -> Result<Dashboard, Vec<String>> {
        let dashboard: Dashboard = toml::from_str(text).map_err(|error| vec![error.message().to_owned()])?;
        dashboard.check().map(|()| dashboard)
    }

    /// Parses and validates a saved dashboard.
    ///
    /// # Errors
    /// If the item is damaged, or as for [`Dashboard::read`].
    pub(in crate::view) fn from_item(item: &Item) -> Result<Dashboard, Vec<String>> {
        Dashboard::read(item.text.as_ref().map_err(|damage| vec![damage.to_string()])?)
    }

    /// Validates the dashboard, and serializes it as TOML.
    ///
    /// # Errors
    /// A message for each problem found.
    pub(in crate::view) fn text(&self) -> Result<String, Vec<String>> {
        self.check()?;
        toml::to_string(self).map_err(|error| vec![error.to_string()])
    }

    fn check(&self) -> Result<(), Vec<String>> {
        let problems = [
            self.title.is_empty().then(|| "title: must not be empty".to_owned()),
            range_problem(self.from.as_deref(), self.to.as_deref()).map(|(key, why)| format!("{key}: {why}")),
            (self.refresh.as_deref().is_some_and(|interval| refresh_seconds(interval).is_none()))
                .then(|| "refresh: must be a duration from 1s to 1d".to_owned()),
            (self.panels.len() > PANELS_MAX).then(|| format!("panels: there can be at most {PANELS_MAX}")),
        ];
        let problems: Vec<String> = problems.into_iter().flatten().collect();
        if problems.is_empty() { Ok(()) } else { Err(problems) }
    }

    /// Returns the URL of the form that adds a chart to this dashboard, which is saved as `name`.
    pub(in crate::view) fn new_chart(&self, request: &RequestContext, name: &str) -> String {
        let range =
            [("from", &self.from), ("to", &self.to)].map(|(key, end)| (key, end.as_deref().unwrap_or_default()));
        let form = [(FOR_DASHBOARD, "true"), (CHOSEN, name), ("query.kind", "measure"), (KEEP_RANGE, "false")];
        request.link(NEW_REPORT, &[range.as_slice(), &form].concat())
    }

    /// Returns the parameters that the panels share, one for each name.
    ///
    /// If reports declare a name differently, a declaration with several values wins, then one with a query, and then
    /// the first.
    pub(in crate::view) fn parameters(&self, catalog: &ReportCatalog) -> Vec<Parameter> {
        let declared = self.panels.iter().flat_map(|panel| {
            let all = catalog.find(&panel.report).into_iter().flat_map(|report| &report.parameters);
            all.filter(|parameter| !panel.parameters.contains_key(&parameter.name))
        });
        let mut shared: Vec<Parameter> = Vec::new();
        for parameter in declared {
            let default = self.defaults.get(&parameter.name).unwrap_or(&parameter.default).clone();
            let parameter = Parameter { default, ..parameter.clone() };
            let rank = |it: &Parameter| (it.is_multiple, it.query.is_some());
            match shared.iter_mut().find(|known| known.name == parameter.name) {
                Some(known) if rank(known) < rank(&parameter) => *known = parameter,
                Some(_) => {}
                None => shared.push(parameter),
            }
        }
        shared
    }
}

/// Renders a warning that lists the dashboards showing a report, for a user who is about to delete the report.
pub(super) async fn showing(request: &RequestContext, library: &Library, report: &str) -> Markup {
    let Ok(items) = library.list(Kind::Dashboard).await else {
        return html! { p.banner.warn { "The dashboards cannot be read, so some may still show this report." } };
    };
    let mut all: Vec<_> = items.iter().filter_map(|item| Some((item, Dashboard::from_item(item).ok()?))).collect();
    all.retain(|(_, dashboard)| dashboard.panels.iter().any(|panel| panel.report == report));
    html! { @if !all.is_empty() { div.banner.warn.used {
        "These dashboards show this report, and would lose it:"
        ul { @for (item, dashboard) in &all {
            li { a href=(request.link(&path(Kind::Dashboard, &item.name), &[])) { (visible(&dashboard.title)) } }
        } }
    } } }
}

/// Returns a page with a button for each dashboard that the user may change. A button posts `inputs` and its dashboard
/// to `address`. `last` is the menu's last entry, which creates a new dashboard.
pub(in crate::view) async fn menu(
    request: &RequestContext,
    library: &Library,
    address: &str,
    inputs: Markup,
    last: Markup,
) -> Page {
    let items = match library.list(Kind::Dashboard).await {
        Ok(items) => items,
        Err(error) => return refusal(request, &error),
    };
    let own = items.iter().filter(|item| item.can_be_changed_by(&request.rights));
    let mut own = Vec::from_iter(own.filter_map(|item| Some((&item.name, Dashboard::from_item(item).ok()?.title))));
    own.sort_by_cached_key(|(_, title)| title.to_lowercase());
    let mut page = request.page("Add to a dashboard");
    page.now(html! { form.menu method="post" action=(address) {
        // Pressing Enter in a field triggers the form's first button. This disabled one keeps Enter from choosing the
        // first dashboard.
        button type="submit" disabled hidden {}
        input type="hidden" name="action" value="save";
        (inputs)
        @for (name, title) in own { button type="submit" name=(CHOSEN) value=(name) { (visible(&title)) } }
        (last)
    } });
    page
}

/// Adds a panel to the dashboard that the field [`CHOSEN`] names, and redirects there. Without that field, redirects to
/// the [`menu`].
pub(in crate::view) async fn add_to_chosen(
    request: &RequestContext,
    library: &Library,
    fields: &Fields,
    panel: Panel,
) -> Redirect {
    // Redirects to a page that finishes the job, with the panel in the URL.
    let continue_at =
        |path: &str| Redirect::to(&request.link(path, &[("add", &panel.report), (ADD_WITH, &panel.parameters_json())]));
    let Some(name) = fields.text(CHOSEN) else { return continue_at("/dashboards") };
    if name == NEW_ONE {
        return continue_at("/dashboards/-/new");
    }
    let page = path(Kind::Dashboard, &name);
    if let Ok(Some(item)) = library.get(Kind::Dashboard, &name).await
        && let Ok(mut dashboard) = Dashboard::from_item(&item)
    {
        dashboard.panels.push(panel.clone());
        if let Ok(text) = dashboard.text()
            && library.change(Kind::Dashboard, &name, item.version, Some(&text), &request.rights).await.is_ok()
        {
            // If the panel keeps a range of its own, do not carry that range over to the dashboard.
            let own_range: &[_] = if fields.get(KEEP_RANGE) == "true" { &[("from", ""), ("to", "")] } else { &[] };
            return Redirect::to(&match fields.get("action") {
                ANOTHER => dashboard.new_chart(request, &name),
                _ => request.link(&page, own_range),
            });
        }
    }
    // Adding failed. The dashboard's form lets the user retry, and reports the cause.
    continue_at(&format!("{page}/edit"))
}
