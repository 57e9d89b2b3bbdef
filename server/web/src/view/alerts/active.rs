//! The card of current alerts: firing, pending, and resolved but not yet accepted by a receiver.
//!
//! A *receiver* is a destination of notifications, such as a webhook. A *restricted* user may read only some loggers.
use crate::part::alert::{labels, link, runbook_of, state};
use crate::part::scroll::ScrollTable;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Markup, html};
use metlog_reports::alert::{Alerts, Phase, Tracked};
use metlog_reports::number::counted;

/// The most alerts that the card lists.
const ALERTS_MAX: usize = 50;
const ORDER: [Phase; 3] = [Phase::Firing, Phase::Pending, Phase::Resolved];

/// Returns true if an unsilenced alert is firing, or if notifications are not being delivered. Restricted users are not
/// told about delivery.
pub(crate) fn needs_attention(request: &RequestContext, alerts: &Alerts) -> bool {
    let seen = alerts.snapshot_for(&request.rights);
    let mut all = seen.iter().flat_map(|(_, state, _)| state.alerts.values());
    all.any(|tracked| tracked.alert.phase == Phase::Firing && tracked.is_silenced != Some(true))
        || (alerts.webhook_error().is_some() && !request.rights.is_restricted())
}

/// Renders the card, or nothing if there are neither rules nor a delivery error.
pub(crate) fn card(request: &RequestContext, alerts: &Alerts) -> Markup {
    let seen = alerts.snapshot_for(&request.rights);
    let webhook_error = alerts.webhook_error().filter(|_| !request.rights.is_restricted());
    let sharing_error = alerts.sharing_error().filter(|_| !request.rights.is_restricted());
    let mut all: Vec<(&String, &Tracked)> =
        seen.iter().flat_map(|(rule, state, _)| state.alerts.values().map(move |tracked| (rule, tracked))).collect();
    all.sort_by_key(|(_, tracked)| (ORDER.iter().position(|phase| *phase == tracked.alert.phase), tracked.alert.since));
    let firing = all.iter().filter(|(_, tracked)| tracked.alert.phase == Phase::Firing).count();
    let more = all.len().saturating_sub(ALERTS_MAX);
    all.truncate(ALERTS_MAX);
    html! {
        @if !seen.is_empty() || webhook_error.is_some() {
            section.card #alerts {
                div.card-head { h2 { "Active alerts" } span.note { (counted(seen.len() as u64, "rule")) ", " (firing) " firing" } }
                @if let Some(why) = &webhook_error {
                    p { span.badge.bad { "receiver" } " " span.note { "Notifications are not delivered: " (visible(why)) } }
                }
                @if let Some(why) = &sharing_error {
                    p { span.badge.warn { "sharing" } " " span.note { "Notifications cannot be recorded in the warehouse, so another server may send them too: " (visible(why)) } }
                }
                @if all.is_empty() { p.note { "No alerts are firing or pending." } } @else {
                    @let table = ScrollTable::new("Alerts", "data").texts(["state", "alert", "labels", "since"]);
                    (table.actions(request.rights.can_edit()).show(html! { @for (rule, tracked) in &all { tr {
                        @let alert = &tracked.alert;
                        td.t { (state(alert, tracked.is_silenced)) }
                        td.wide {
                            a href=(link(request, rule, tracked)) { (visible(&alert.summary)) }
                            (runbook_of(tracked))
                        }
                        td.wide { (labels(&alert.labels)) }
                        td.t { (super::to_the_second(alert.since)) }
                        @if request.rights.can_edit() { td.t.action { @if tracked.is_silenced != Some(true) {
                            (super::silences::link(request, rule, &alert.labels))
                        } } }
                    } } }))
                    @if more > 0 { p.note { (more) " more" } }
                }
            }
        }
    }
}
