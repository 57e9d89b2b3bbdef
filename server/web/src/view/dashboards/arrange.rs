//! The controls for editing a dashboard directly on its own page.
//!
//! `dashboard.js` moves and resizes the panels, and keeps the unsaved layout in the URL. Save posts the layout to the
//! same handler as the settings form.
use super::edit::fields_of;
use crate::part::save::NEW_REPORT;
use crate::request::RequestContext;
use crate::text::visible_plain;
use crate::view::reports::catalog::ReportCatalog;
use crate::view::reports::dashboard::{Dashboard, PANELS_MAX, Panel};
use crate::view::reports::draft::{KEEP_RANGE, path};
use crate::view::reports::edit::{AS_PANEL, WITHOUT_ALERT};
use crate::view::reports::form::fields_of_parameter;
use maud::{Markup, html};
use metlog_reports::report::Report;
use metlog_reports::saved::Kind;

/// The URL parameter that switches the page to editing, and holds the dashboard's version at that moment. The hyphen
/// avoids a clash with the reports' parameters, whose names cannot have one.
pub(super) const VERSION: &str = "edit-version";
/// The URL parameter for the unsaved panels, as JSON.
const LAYOUT: &str = "edit-layout";

/// Replaces the dashboard's panels with the unsaved panels in the URL, if the URL has a valid layout.
pub(super) fn apply(request: &RequestContext, dashboard: &mut Dashboard) {
    let panels = request.get(LAYOUT).and_then(|layout| serde_json::from_str::<Vec<Panel>>(layout).ok());
    if let Some(panels) = panels.filter(|panels| panels.len() <= PANELS_MAX) {
        dashboard.panels = panels;
    }
}

/// Renders the toolbar above the panels. Each panel shows one *report*, a saved query.
pub(super) fn bar(request: &RequestContext, dashboard: &Dashboard, catalog: &ReportCatalog) -> Markup {
    let settings = format!("{}/edit", request.path);
    // The links to the form for a new panel carry the dashboard's parameters, so that the new query can use them.
    let variables = Vec::from_iter(dashboard.parameters(catalog).iter().flat_map(fields_of_parameter));
    let mut variables = Vec::from_iter(variables.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    variables.extend([(KEEP_RANGE, "false"), (AS_PANEL, "true")]);
    let chart = request.link_with_range(NEW_REPORT, &[variables.as_slice(), &[("query.kind", "measure")]].concat());
    html! {
        form.card.arrange method="post" action=(request.link(&settings, &[])) data-unsaved[request.get(LAYOUT).is_some()] data-panels-max=(PANELS_MAX) {
            input type="hidden" name="version" value=[request.get(VERSION)];
            @for (name, value) in &fields_of(dashboard).0 { input type="hidden" name=(name) value=(value); }
            input type="hidden" name="layout";
            div.actions {
                button.primary type="submit" name="action" value="save" { "Save" }
                a.button.cancel href=(request.here_with(&[(VERSION, ""), (LAYOUT, "")])) { "Cancel" }
                a.button.adds data-edit href=(chart) { "New chart of logs" }
                a.button.adds data-edit href=(request.link_with_range(NEW_REPORT, &variables)) { "New panel" }
                select.adds aria-label="A report to add" {
                    option value="" { "Existing report…" }
                    @for report in &catalog.reports { option value=(report.name) { (visible_plain(&report.title)) } }
                }
                button.adds.add type="button" { "Add" }
                a.button href=(request.link(&settings, &[])) { "Settings" }
            }
            p.note { "Drag ⠿ to move a panel and its corner to resize it, or focus either and press the arrow keys. A panel is a report: editing it changes it wherever it is shown." }
            p.sr role="status" {}
        }
    }
}

/// Renders the controls in a panel's header. A report that the user may not change is edited as a copy.
pub(super) fn tools(request: &RequestContext, panel: &Panel, report: Option<&Report>) -> Markup {
    let title = panel.title(report);
    let is_own = report.and_then(|it| it.saved.as_ref()).is_some_and(|item| item.can_be_changed_by(&request.rights));
    let form = format!("{}/{}", path(Kind::Report, &panel.report), if is_own { "edit" } else { "copy" });
    html! { span.tools data-report=(panel.report) data-parameters=(panel.parameters_json()) {
        button.move type="button" title="Move" aria-label={ "Move: " (title) } { "⠿" }
        @if report.is_some() { a.button data-edit href=(request.link_with_range(&form, &[(AS_PANEL, "true"), (WITHOUT_ALERT, if is_own { "" } else { "true" })])) aria-label={ "Edit: " (title) } { "Edit" } }
        button.remove type="button" title="Remove" aria-label={ "Remove: " (title) } { "×" }
        button.resize type="button" title="Resize" aria-label={ "Resize: " (title) } { "◢" }
    } }
}
