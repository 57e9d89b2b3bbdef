//! Adds a panel to a saved dashboard, from the report form or from the menu of dashboards.
use super::alert::is_rule;
use super::draft::{Fields, KEEP_RANGE, path, refusal};
use crate::part::save::{FOR_DASHBOARD, NEW_REPORT};
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use axum::response::Redirect;
use maud::{Html, html};
use metlog_reports::dashboard::{Dashboard, Panel};
use metlog_reports::report::Report;
use metlog_reports::saved::{Kind, Library};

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
    let with = panel.parameters_json();
    let adding = [("add", &*panel.report), (ADD_WITH, &with), (ADD_TEXT, panel.text.as_deref().unwrap_or_default())];
    let continue_at = |path: &str| Redirect::to(&request.link(path, &adding));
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
            && library.change(Kind::Dashboard, &name, item.version, Some(&text), None, &request.rights).await.is_ok()
        {
            return Redirect::to(&match fields.get("action") {
                ANOTHER => new_chart(request, &dashboard, &name),
                _ => request.link(&page, &[("from", ""), ("to", "")]),
            });
        }
    }
    // Adding failed. The dashboard's form lets the user retry, and reports the cause.
    continue_at(&format!("{page}/edit"))
}
