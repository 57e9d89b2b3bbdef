//! The card of configured receivers, and the handler that sends a test notification.
use super::{notice, to_the_second};
use crate::part::block;
use crate::part::scroll::ScrollTable;
use crate::part::submission;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::reports::draft::Fields;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use metlog_alerts::{Alerts, DEFAULT_RECEIVER, ReceiverKind, Route, TestError};

pub(super) const TEST: &str = "/alerts/test";

pub(super) fn card(request: &RequestContext, alerts: &Alerts) -> Html {
    let receivers = alerts.receivers_for(&request.rights);
    let body = html! {
        @if receivers.is_empty() {
            p.note { "This server notifies nobody. Add " code { "[[alert.receivers]]" } " to its configuration." }
        } @else {
            @let table = ScrollTable::new("Receivers", "data")
                .texts(["receiver", "type", "notifications", "last test"]);
            (table.actions(request.rights.can_edit()).show(html! { @for receiver in &receivers { tr {
                td.t { (visible(&receiver.name)) }
                td.t { @match receiver.kind {
                    ReceiverKind::Webhook => "webhook",
                    ReceiverKind::Alertmanager => "Alertmanager",
                    ReceiverKind::Slack => "Slack",
                    ReceiverKind::PagerDuty => "PagerDuty",
                    ReceiverKind::Teams => "Teams",
                    ReceiverKind::Email => "mail",
                } }
                td.wide { (outcome(receiver.error.as_deref(), "none waiting")) }
                td.wide { @match &receiver.test {
                    Some((at, error)) => { (to_the_second(*at)) " " (outcome(error.as_deref(), "accepted")) }
                    None => { span.null { "none" } }
                } }
                @if request.rights.can_edit() { td.t.action { form method="post" action=(request.link(TEST, &[])) {
                    (submission::field())
                    button.button.save type="submit" name="receiver" value=(receiver.name) { "Send a test" }
                } } }
            } } }))
        }
    };
    block::card("receivers", "Receivers", "Their addresses are in the server's configuration.", body)
}

/// Renders the names of the receivers that a rule notifies.
pub(super) fn of_rule(route: &Route, has_default: bool) -> Html {
    let names = Vec::from_iter(route.names().filter(|name| has_default || *name != DEFAULT_RECEIVER));
    html! {
        (visible(&names.join(", ")))
        @if let Some(unknown) = &route.unknown_receiver {
            @if !names.is_empty() { ", " } (visible(unknown)) " " span.badge.warn { "not configured" }
        } @else if names.is_empty() { span.null { "none" } }
    }
}

fn outcome(error: Option<&str>, success: &str) -> Html {
    html! { @match error {
        Some(why) => { span.badge.bad { "failed" } " " span.note { (visible(why)) } }
        None => { span.badge.good { (success) } }
    } }
}

pub(super) async fn test(request: RequestContext, body: String) -> Response {
    let sent = match &request.site.alerts {
        Some(alerts) => alerts.send_test(Fields::posted(&body).get("receiver"), &request.rights, request.now).await,
        None => Err(TestError::NoReceiver),
    };
    let (status, error) = match sent {
        // The card shows whether the test was delivered, so a failed delivery also redirects there.
        Ok(()) | Err(TestError::Failed(_)) => {
            return Redirect::to(&format!("{}#receivers", request.link("/alerts", &[]))).into_response();
        }
        Err(error @ TestError::NotAnEditor) => (StatusCode::FORBIDDEN, error),
        Err(error @ TestError::NoReceiver) => (StatusCode::NOT_FOUND, error),
    };
    notice(&request, "Nothing was sent", status, &error.to_string())
}
