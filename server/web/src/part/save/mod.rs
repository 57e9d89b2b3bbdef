//! Links from a page to the forms that save the page's query as a report, an alert or a dashboard panel.
pub(crate) mod described;

use crate::request::RequestContext;
use maud::{Html, html};

/// The path of the form for a new report. No saved report can have this path.
pub(crate) const NEW_REPORT: &str = "/reports/-/new";
/// The path of the form for a new alert, which is a report with a threshold.
pub(crate) const NEW_ALERT: &str = "/alerts/new";
/// The URL parameter that makes the form continue to the choice of a dashboard.
pub(crate) const FOR_DASHBOARD: &str = "for-dashboard";

/// Renders a button that opens a form. Renders nothing if the user cannot save, or if the server is only a viewer for
/// log files, as under `metlog open`. With `has_menu`, `menus.js` shows the linked page as a drop-down menu instead of
/// navigating to it.
fn button(request: &RequestContext, label: &str, address: &str, has_menu: bool) -> Html {
    html! { @if request.rights.can_edit() && !request.site.has_only_logs {
        a.button.save href=(address) data-menu[has_menu] { (label) } " "
    } }
}

/// Renders a link to the report form with `fields` filled in.
pub(crate) fn link(request: &RequestContext, label: &str, fields: &[(&str, &str)]) -> Html {
    button(request, label, &request.link_with_range(NEW_REPORT, fields), false)
}

/// Renders a link to the menu of dashboards for a new panel. `menus.js` opens the menu in place.
pub(crate) fn panel_link(request: &RequestContext, fields: &[(&str, &str)]) -> Html {
    let fields = [fields, &[(FOR_DASHBOARD, "true")]].concat();
    button(request, "Add to dashboard", &request.link_with_range(NEW_REPORT, &fields), true)
}

/// Renders links that save a query as an alert, a panel or a report.
pub(crate) fn links(request: &RequestContext, fields: &[(&str, &str)]) -> Html {
    html! { (alert_link(request, fields)) (report_links(request, fields)) }
}

/// Renders the links to the forms for a panel and for a report.
pub(crate) fn report_links(request: &RequestContext, fields: &[(&str, &str)]) -> Html {
    html! { (panel_link(request, fields)) (link(request, "Save as report", fields)) }
}

/// Renders a link to the alert form. The link omits the time range on screen, which would otherwise set the length of
/// the alert's buckets.
pub(crate) fn alert_link(request: &RequestContext, fields: &[(&str, &str)]) -> Html {
    let fields = [fields, &[("from", ""), ("to", "")]].concat();
    button(request, "Alert on this", &request.link(NEW_ALERT, &fields), false)
}
