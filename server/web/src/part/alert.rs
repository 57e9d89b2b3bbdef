//! Reads and renders the state, labels and links of alerts, for every page that shows alerts.
use crate::request::{RequestContext, segment};
use crate::text::visible;
use maud::{Markup, html};
use metlog_reports::alert::{Alert, OUTAGE, Phase, Rule, RuleState, Tracked, shortened};
use metlog_reports::exceptions::PAGE;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a page waits to read the *silences*, the saved requests to hold back a rule's notifications.
const SILENCES_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn badge(phase: Phase) -> Markup {
    match phase {
        Phase::Firing => html! { span.badge.bad { "firing" } },
        Phase::Pending => html! { span.badge.warn { "pending" } },
        Phase::Resolved => html! { span.badge.good { "resolved" } },
    }
}

/// Renders badges for an alert's phase and for a silence.
pub(crate) fn state(alert: &Alert, is_silenced: Option<bool>) -> Markup {
    html! { (badge(alert.phase)) @if is_silenced == Some(true) { " " span.badge { "silenced" } } }
}

/// Returns the name, state and definition of each rule that the user may see.
///
/// If there are alerts, reads the silences first, so that silenced alerts are shown as such. They may not be loaded
/// yet, because the server reads them by itself only if it has somewhere to send notifications.
pub(crate) async fn with_silences(request: &RequestContext) -> Vec<(String, RuleState, Option<Rule>)> {
    let Some(alerts) = &request.site.alerts else { return Vec::new() };
    if alerts.snapshot_for(&request.rights).iter().any(|(_, state, _)| !state.alerts.is_empty()) {
        // After a timeout, the silences from the last successful read apply.
        let _ = tokio::time::timeout(SILENCES_TIMEOUT, alerts.silences_for(&request.rights, request.now)).await;
    }
    alerts.snapshot_for(&request.rights)
}

/// Returns the URL of the exception's page, if the alert is about an exception.
pub(crate) fn exception_link(request: &RequestContext, tracked: &Tracked) -> Option<String> {
    let key = tracked.context.as_ref()?.exception.as_ref()?;
    Some(request.link(PAGE, &[("service", &key.service), ("id", &key.id)]))
}

/// Returns the URL of the alert's exception, or else of the rule's report.
pub(crate) fn link(request: &RequestContext, rule: &str, tracked: &Tracked) -> String {
    exception_link(request, tracked).unwrap_or_else(|| report_link(request, rule))
}

/// Returns the URL of the report (the saved query) that defines a rule. The built-in rules have no report: outages link
/// to the pipeline's state, and incidents to the incidents page.
pub(crate) fn report_link(request: &RequestContext, rule: &str) -> String {
    let path = match rule {
        OUTAGE => "/overview/pipeline".to_owned(),
        metlog_reports::incidents::RULE => metlog_incidents::PAGE.to_owned(),
        _ => format!("/reports/{}", segment(rule)),
    };
    request.link(&path, &[])
}

/// Renders a link to a runbook. A URL that is not HTTP or HTTPS is shown as text, since a click could run a script.
pub(crate) fn runbook(url: Option<&str>) -> Markup {
    html! { @if let Some(url) = url {
        @if url.starts_with("https://") || url.starts_with("http://") {
            " " a href=(url) rel="noreferrer" { "Runbook" }
        } @else { " Runbook: " (visible(url)) }
    } }
}

/// Renders a link to the runbook of one alert.
pub(crate) fn runbook_of(tracked: &Tracked) -> Markup {
    runbook(tracked.context.as_ref().and_then(|context| context.runbook.as_deref()))
}

pub(crate) fn labels(labels: &BTreeMap<String, String>) -> Markup {
    html! { @for (name, value) in labels {
        code { (visible(name)) "=" (visible(shortened(value))) @if shortened(value) != value { "…" } } " "
    } }
}
