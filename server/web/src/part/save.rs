//! The links from a view to the forms that save what it shows: as a report, an alert or a panel.
use crate::request::RequestContext;
use maud::{Markup, html};

/// The form for a new report. No file's report can have this path.
pub(crate) const NEW_REPORT: &str = "/reports/-/new";
/// The form for a new report that must have a threshold.
pub(crate) const NEW_ALERT: &str = "/alerts/new";
/// The URL parameter that makes the form lead on to the choice of a dashboard.
pub(crate) const FOR_DASHBOARD: &str = "for-dashboard";
/// The label of a [`link`] with that parameter.
const ADD_TO_DASHBOARD: &str = "Add to dashboard";

/// A link to the form, with some of its fields filled in; nothing for users who cannot save.
pub(crate) fn link(request: &RequestContext, label: &str, fields: &[(&str, &str)]) -> Markup {
    let fields = [fields, &[(FOR_DASHBOARD, if label == ADD_TO_DASHBOARD { "true" } else { "" })]].concat();
    let address = request.link_with_range(NEW_REPORT, &fields);
    html! { @if request.rights.can_edit() { a.button.save href=(address) { (label) } } }
}

/// The three ways to keep a query, with these fields filled in; nothing for users who cannot save.
pub(crate) fn links(request: &RequestContext, fields: &[(&str, &str)]) -> Markup {
    let without_threshold = Vec::from_iter(fields.iter().copied().filter(|(name, _)| *name != "alert.threshold"));
    links_to(request, Forms { panel: &without_threshold, alert: fields })
}

/// The fields of the forms for a panel or a report, and for an alert.
pub(crate) struct Forms<'f> {
    pub(crate) panel: &'f [(&'f str, &'f str)],
    pub(crate) alert: &'f [(&'f str, &'f str)],
}

/// Like [`links`], with a query of its own for the alert.
pub(crate) fn links_to(request: &RequestContext, Forms { panel, alert }: Forms<'_>) -> Markup {
    html! { @if request.rights.can_edit() {
        (alert_link(request, alert)) " "
        (link(request, ADD_TO_DASHBOARD, panel)) " "
        (link(request, "Save as report", panel))
    } }
}

/// A link to the form for an alert. It drops the range on screen, which would set the length of the alert's buckets.
pub(crate) fn alert_link(request: &RequestContext, fields: &[(&str, &str)]) -> Markup {
    let fields = [fields, &[("from", ""), ("to", "")]].concat();
    html! { a.button.save href=(request.link(NEW_ALERT, &fields)) { "Alert on this" } }
}

/// The ways to keep a query that counts, over time, the rows of a table that meet a condition. An alert fires on the
/// first such row.
pub(crate) fn links_for_count(request: &RequestContext, title: &str, table: &str, condition: &str) -> Markup {
    let sql = format!(
        "select time, sum(n) as {table}, sum(sum(n)) over () as total\n\
         from (select calendar_bucket(:bucket, timestamp, :time_zone) as time, count(*) as n\n      from {table}\n      \
         where timestamp >= :from and timestamp < :to and ({condition})\n      group by 1\n      \
         -- The total is 0 if nothing matches, so that an alert can fire on silence.\n      \
         union all select calendar_bucket(:bucket, :from, :time_zone), 0)\n\
         group by 1\norder by 1"
    );
    let fields = [
        ("title", title),
        ("sql", &sql),
        ("chart.type", "columns"),
        ("chart.time", "time"),
        ("chart.values", table),
        ("alert.column", "total"),
        ("alert.threshold", "0"),
    ];
    links(request, &fields)
}
