//! Links from a view to the forms that save the view's query as a report, an alert or a dashboard panel.
pub(crate) mod described;

use crate::request::RequestContext;
use maud::{Markup, html};

/// The path of the form for a new report. No saved report can have this path.
pub(crate) const NEW_REPORT: &str = "/reports/-/new";
/// The path of the form for a new alert, which is a report with a threshold.
pub(crate) const NEW_ALERT: &str = "/alerts/new";
/// The URL parameter that makes the form continue to the choice of a dashboard.
pub(crate) const FOR_DASHBOARD: &str = "for-dashboard";
/// The label that makes [`link`] set [`FOR_DASHBOARD`].
const ADD_TO_DASHBOARD: &str = "Add to dashboard";

/// Renders a link to the report form with `fields` filled in. Renders nothing for users who cannot save.
pub(crate) fn link(request: &RequestContext, label: &str, fields: &[(&str, &str)]) -> Markup {
    let fields = [fields, &[(FOR_DASHBOARD, if label == ADD_TO_DASHBOARD { "true" } else { "" })]].concat();
    let address = request.link_with_range(NEW_REPORT, &fields);
    html! { @if request.rights.can_edit() { a.button.save href=(address) { (label) } } }
}

/// Renders links that save a query as an alert, a panel or a report. Renders nothing for users who cannot save.
pub(crate) fn links(request: &RequestContext, fields: &[(&str, &str)]) -> Markup {
    links_to(request, Forms { panel: fields, alert: fields })
}

/// The fields of the forms for a panel or a report, and for an alert.
pub(crate) struct Forms<'f> {
    pub(crate) panel: &'f [(&'f str, &'f str)],
    pub(crate) alert: &'f [(&'f str, &'f str)],
}

/// Like [`links`], with separate fields for the alert.
pub(crate) fn links_to(request: &RequestContext, Forms { panel, alert }: Forms<'_>) -> Markup {
    html! { @if request.rights.can_edit() { (alert_link(request, alert)) " " (report_links(request, panel)) } }
}

/// Renders the links to the forms for a panel and for a report.
pub(crate) fn report_links(request: &RequestContext, fields: &[(&str, &str)]) -> Markup {
    html! { (link(request, ADD_TO_DASHBOARD, fields)) " " (link(request, "Save as report", fields)) }
}

/// Renders a link to the alert form. The link omits the time range on screen, which would otherwise set the length of
/// the alert's buckets.
pub(crate) fn alert_link(request: &RequestContext, fields: &[(&str, &str)]) -> Markup {
    let fields = [fields, &[("from", ""), ("to", "")]].concat();
    html! { a.button.save href=(request.link(NEW_ALERT, &fields)) { "Alert on this" } }
}
