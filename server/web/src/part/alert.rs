//! How an alert's state and labels are read and shown, on whichever page.
use crate::request::{RequestContext, segment};
use crate::text::visible;
use maud::{Markup, html};
use metlog_reports::alert::{Alert, OUTAGE, Phase, Rule, RuleState, Tracked};
use metlog_reports::exceptions::PAGE;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a page waits for the silences.
const SILENCES_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn badge(phase: Phase) -> Markup {
    match phase {
        Phase::Firing => html! { span.badge.bad { "firing" } },
        Phase::Pending => html! { span.badge.warn { "pending" } },
        Phase::Resolved => html! { span.badge.good { "resolved" } },
    }
}

/// An alert's phase, and whether it is silenced.
pub(crate) fn state(alert: &Alert, is_silenced: Option<bool>) -> Markup {
    html! { (badge(alert.phase)) @if is_silenced == Some(true) { " " span.badge { "silenced" } } }
}

/// The rules that the user may see. Silences are read first, since otherwise only a receiver causes that.
pub(crate) async fn with_silences(request: &RequestContext) -> Vec<(String, RuleState, Option<Rule>)> {
    let Some(alerts) = &request.site.alerts else { return Vec::new() };
    if alerts.snapshot_for(&request.rights).iter().any(|(_, state, _)| !state.alerts.is_empty()) {
        // After a timeout, those that were read last apply.
        let _ = tokio::time::timeout(SILENCES_TIMEOUT, alerts.silences_for(&request.rights, request.now)).await;
    }
    alerts.snapshot_for(&request.rights)
}

/// The page of an alert's exception, if it is about one.
pub(crate) fn exception_link(request: &RequestContext, tracked: &Tracked) -> Option<String> {
    let key = tracked.context.as_ref()?.exception.as_ref()?;
    Some(request.link(PAGE, &[("service", &key.service), ("id", &key.id)]))
}

/// That page, or else the report of its rule.
pub(crate) fn link(request: &RequestContext, rule: &str, tracked: &Tracked) -> String {
    exception_link(request, tracked).unwrap_or_else(|| report_link(request, rule))
}

/// A rule's report. An outage has none, and leads to the state of the listeners and the store.
pub(crate) fn report_link(request: &RequestContext, rule: &str) -> String {
    let path = match rule {
        OUTAGE => "/overview/pipeline".to_owned(),
        metlog_reports::incidents::RULE => metlog_incidents::PAGE.to_owned(),
        _ => format!("/reports/{}", segment(rule)),
    };
    request.link(&path, &[])
}

/// A link to a runbook. Any other address than one of the web is only shown, since it could be a script.
pub(crate) fn runbook(url: Option<&str>) -> Markup {
    html! { @if let Some(url) = url {
        @if url.starts_with("https://") || url.starts_with("http://") {
            " " a href=(url) rel="noreferrer" { "Runbook" }
        } @else { " Runbook: " (visible(url)) }
    } }
}

/// A link to the runbook of one alert.
pub(crate) fn runbook_of(tracked: &Tracked) -> Markup {
    runbook(tracked.context.as_ref().and_then(|context| context.runbook.as_deref()))
}

pub(crate) fn labels(labels: &BTreeMap<String, String>) -> Markup {
    html! { @for (name, value) in labels { code { (visible(name)) "=" (visible(value)) } " " } }
}
