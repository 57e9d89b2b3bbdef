//! Adds a panel to a saved dashboard, from the report form or from the menu of dashboards.
use super::alert::is_rule;
use super::draft::{Fields, KEEP_RANGE, path, refusal};
use crate::part::save::{FOR_DASHBOARD, NEW_REPORT};
use crate::part::submission;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use axum::response::Redirect;
use maud::{Html, html};
use metlog_reports::dashboard::{Dashboard, PANELS_MAX, Panel};
use metlog_reports::report::Report;
use metlog_reports::saved::{Error, Kind, Library};

/// The URL parameter that holds the fixed parameter values of a panel being added, as JSON.
pub(super) const ADD_WITH: &str = "add-with";
/// The URL parameter or field that names a report to copy into a panel. `add` names a report to share instead.
pub(in crate::view) const ADD_COPY: &str = "add-copy";
/// The URL parameter that holds the text of a panel being added.
const ADD_TEXT: &str = "add-text";
/// The field in a new panel's form that names the dashboard.
pub(in crate::view) const CHOSEN: &str = "dashboard";
/// The value of [`CHOSEN`] that asks for a new dashboard. No saved dashboard can have this name.
pub(super) const NEW_ONE: &str = "-";
/// The action that saves a new panel, and then opens the form for another.
pub(super) const ANOTHER: &str = "save-and-add";
/// The URL parameter that tells the menu why the panel was not added to the chosen dashboard: [`GONE`], [`FULL`] or
/// [`FAILED`].
const NOT_ADDED: &str = "not-added";
const GONE: &str = "gone";
const FULL: &str = "full";
const FAILED: &str = "failed";
/// How many attempts to add a panel are made while others keep changing the dashboard.
const ATTEMPTS: usize = 5;

/// Returns the URL of the form that adds a chart to a dashboard, which is saved as `name`.
pub(in crate::view) fn new_chart(request: &RequestContext, dashboard: &Dashboard, name: &str) -> String {
    let [from, to] = [&dashboard.from, &dashboard.to].map(|end| end.as_deref().unwrap_or_default());
    let form = [(FOR_DASHBOARD, "true"), (CHOSEN, name), ("query.kind", "measure"), (KEEP_RANGE, "false")];
    request.link(NEW_REPORT, &[[("from", from), ("to", to)].as_slice(), &form].concat())
}

/// Returns the panel that the URL asks to add.
pub(in crate::view) fn added(request: &RequestContext, shared: &[Report]) -> Option<Panel> {
    let parameters = serde_json::from_str(request.get(ADD_WITH).unwrap_or_default()).unwrap_or_default();
    let copy = request.get(ADD_COPY).map(|report| Panel::from_name(report).independent(shared, is_rule));
    let own = request.get(ADD_TEXT).map(|text| Panel::from_text(text.to_owned()));
    Some(Panel { parameters, ..request.get("add").map(Panel::from_name).or(copy).or(own)? })
}

/// Renders a warning that lists the dashboards showing a report, for a user who is about to change or delete it.
pub(in crate::view) async fn showing(request: &RequestContext, library: &Library, report: &str) -> Html {
    let Ok(items) = library.list(Kind::Dashboard).await else {
        return html! { p.banner.warn { "The dashboards cannot be read, so some may still show this report." } };
    };
    let mut all: Vec<_> = items.iter().filter_map(|item| Some((item, Dashboard::from_item(item).ok()?))).collect();
    all.retain(|(_, dashboard)| dashboard.panels.iter().any(|panel| panel.report == report));
    html! { @if !all.is_empty() { div.banner.warn.used {
        "These dashboards show this report:"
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
    inputs: Html,
    last: Html,
) -> Page {
    let items = match library.list(Kind::Dashboard).await {
        Ok(items) => items,
        Err(error) => return refusal(request, &error),
    };
    let own = items.iter().filter(|item| item.can_be_changed_by(&request.rights));
    let mut own = Vec::from_iter(own.filter_map(|item| Some((&item.name, Dashboard::from_item(item).ok()?.title))));
    own.sort_by_cached_key(|(_, title)| title.to_lowercase());
    let mut page = request.page("Add to a dashboard");
    page.now(html! { @if let Some(why) = request.get(NOT_ADDED) { p.banner.warn role="alert" {
        "The panel was not added, because " @match why {
            GONE => { "that dashboard was deleted, or you may no longer change it." }
            FULL => { "that dashboard is full: it can have at most " (PANELS_MAX) " panels, and 64 KiB of text." }
            _ => { "that dashboard could not be saved." }
        }
        " The panel is not lost: choose where to put it."
    } } });
    page.now(html! { form.menu method="post" action=(address) {
        // Pressing Enter in a field triggers the form's first button. This disabled one keeps Enter from choosing the
        // first dashboard.
        button type="submit" disabled hidden {}
        input type="hidden" name="action" value="save";
        (submission::field())
        (inputs)
        @for (name, title) in own { button type="submit" name=(CHOSEN) value=(name) { (visible(&title)) } }
        (last)
    } });
    page
}

/// Adds a panel to the dashboard that the field [`CHOSEN`] names, and redirects there. Without that field, or if that
/// fails, redirects to the [`menu`].
pub(in crate::view) async fn add_to_chosen(
    request: &RequestContext,
    library: &Library,
    fields: &Fields,
    panel: Panel,
) -> Redirect {
    // Redirects to a page that finishes the job, with the panel in the URL.
    let with = panel.parameters_json();
    let adding = [("add", &*panel.report), (ADD_WITH, &with), (ADD_TEXT, panel.text.as_deref().unwrap_or_default())];
    let continue_at =
        |path: &str, why: &str| Redirect::to(&request.link(path, &[&adding[..], &[(NOT_ADDED, why)]].concat()));
    let Some(name) = fields.text(CHOSEN) else { return continue_at("/dashboards", "") };
    if name == NEW_ONE {
        return continue_at("/dashboards/-/new", "");
    }

    match append(request, library, &name, &panel).await {
        Ok(dashboard) if fields.get("action") == ANOTHER => Redirect::to(&new_chart(request, &dashboard, &name)),
        Ok(_) => Redirect::to(&request.link(&path(Kind::Dashboard, &name), &[("from", ""), ("to", "")])),
        Err(why) => continue_at("/dashboards", why),
    }
}

/// Saves a dashboard with one more panel. An error is a value for [`NOT_ADDED`].
async fn append(
    request: &RequestContext,
    library: &Library,
    name: &str,
    panel: &Panel,
) -> Result<Dashboard, &'static str> {
    for _ in 0..ATTEMPTS {
        let item = library.get(Kind::Dashboard, name).await.map_err(|_| FAILED)?.ok_or(GONE)?;
        let mut dashboard = Dashboard::from_item(&item).map_err(|_| FAILED)?;
        if dashboard.panels.len() >= PANELS_MAX {
            return Err(FULL);
        }

        dashboard.panels.push(panel.clone());
        let text = dashboard.text().map_err(|_| FAILED)?;
        match library.change(Kind::Dashboard, name, item.version, Some(&text), None, &request.rights).await {
            Ok(()) => return Ok(dashboard),
            Err(Error::Changed(_)) => {}
            Err(Error::Deleted | Error::OtherLoggers) => return Err(GONE),
            Err(Error::TooLarge(_)) => return Err(FULL),
            Err(_) => break,
        }
    }
    Err(FAILED)
}
