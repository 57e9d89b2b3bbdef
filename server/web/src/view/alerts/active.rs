//! The card of current alerts: firing, pending, and resolved but not yet accepted by a receiver.
use crate::part::alert;
use crate::part::block;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_alerts::{Alerts, Phase};
use metlog_reports::number::counted;

/// Returns true if an unsilenced alert is firing, or if notifications are not being delivered. Restricted users are not
/// told about delivery.
pub(crate) fn needs_attention(request: &RequestContext, alerts: &Alerts) -> bool {
    let seen = alerts.snapshot_for(&request.rights);
    let mut all = seen.iter().flat_map(|(_, state, _)| state.alerts.values());
    all.any(|tracked| tracked.alert.phase == Phase::Firing && tracked.is_silenced != Some(true))
        || (alerts.webhook_error().is_some() && !request.rights.is_restricted())
}

/// Renders the card, or nothing if there are neither rules nor a delivery error.
pub(crate) fn card(request: &RequestContext, alerts: &Alerts) -> Html {
    let seen = alerts.snapshot_for(&request.rights);
    let webhook_error = alerts.webhook_error().filter(|_| !request.rights.is_restricted());
    let sharing_error = alerts.sharing_error().filter(|_| !request.rights.is_restricted());
    let firing: usize = seen.iter().map(|(_, state, _)| alert::count(state, Phase::Firing)).sum();
    if seen.is_empty() && webhook_error.is_none() {
        return html! {};
    }
    let body = html! {
        @if let Some(why) = &webhook_error {
            p { span.badge.bad { "receiver" } " " span.note { "Notifications are not delivered: " (visible(why)) } }
        }
        @if let Some(why) = &sharing_error {
            p { span.badge.warn { "sharing" } " " span.note { "Notifications cannot be recorded in the warehouse, so another server may send them too: " (visible(why)) } }
        }
        (alert::current(request, &seen, None))
    };
    block::card("alerts", "Active alerts", &format!("{}, {firing} firing", counted(seen.len() as u64, "rule")), body)
}
