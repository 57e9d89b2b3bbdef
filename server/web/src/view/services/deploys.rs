//! Finds deploys (changes of a service's version), for the overview's card and for the marks on charts.
use super::activity::Activity;
use super::service::Service;
use crate::cell::to_the_second;
use crate::part::block;
use crate::part::measure::with_lead_up;
use crate::part::scroll::ScrollTable;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{visible, visible_plain};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use maud::{Html, html};
use metlog_incidents::deploys::{Deploy, between};
use serde_json::{Value, json};

/// The most deploys that the card lists.
const LISTED_MAX: usize = 8;
/// The most deploys that are marked on a chart.
const MARKED_MAX: usize = 100;

/// Returns the deploys in the time range, latest first.
pub(super) fn find(request: &RequestContext, activity: &Activity) -> Vec<Deploy> {
    let [_, before] = with_lead_up(&request.range);
    let mut deploys = between(&activity.spans, &activity.messages, before.start);
    deploys.retain(|deploy| deploy.at >= request.range.start);
    deploys
}

fn for_charts(deploys: &[Deploy]) -> String {
    let mark = |deploy: &Deploy| {
        let version = format!("{}{}", if deploy.is_rollback { "back to " } else { "" }, deploy.to);
        let place = if deploy.environment.is_empty() { String::new() } else { format!(" in {}", deploy.environment) };
        let service = visible_plain(&deploy.service);
        json!({ "at": deploy.at as f64 / 1e6, "service": service, "label": visible_plain(&(version + &place)) })
    };
    Value::from_iter(deploys.iter().take(MARKED_MAX).map(mark)).to_string()
}

/// Embeds the deploys in the page, so that the charts need not fetch them.
pub(super) fn marks(deploys: &[Deploy]) -> Html {
    html! { span hidden data-deploys=(for_charts(deploys)) {} }
}

/// Serves the deploys as JSON, for charts on pages that do not embed them. `service` parameters limit the result to
/// these services, and `environment` to that one.
pub(super) async fn as_json(request: RequestContext) -> Result<Response, ViewError> {
    let services: Vec<&str> = request.all("service").collect();
    let only = services.first().filter(|_| services.len() == 1).map(|name| Service::new(&request, name));
    let activity = Activity::read(&request, only.as_ref()).await?;
    let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    let mut deploys = find(&request, &activity);
    let there = request.scope.environment.as_deref();
    deploys.retain(|deploy| deploy.environment.is_empty() || there.is_none_or(|name| deploy.environment == name));
    deploys.retain(|deploy| services.len() < 2 || services.contains(&deploy.service.as_str()));
    Ok((headers, for_charts(&deploys)).into_response())
}

/// Renders the overview's card of recent deploys.
pub(super) fn card(request: &RequestContext, deploys: &[Deploy]) -> Html {
    if deploys.is_empty() {
        let advice = "A deploy is a change of the service.version of spans or messages.";
        return html! { (marks(deploys)) (block::empty("No deploys in this time range.", advice)) };
    }
    html! {
        (marks(deploys))
        @let table = ScrollTable::new("Recent deploys", "data").texts(["service", "version", "time"]);
        (table.show(html! { @for deploy in deploys.iter().take(LISTED_MAX) { tr {
            td.t {
                (Service::new(request, &deploy.service).link())
                @if !deploy.environment.is_empty() { " " span.note { (visible(&deploy.environment)) } }
            }
            td {
                span.note { (visible(&deploy.from)) " → " } strong { (visible(&deploy.to)) }
                @if deploy.is_rollback { " " span.badge { "rollback" } }
            }
            td.t { (to_the_second(deploy.at)) }
        } } }))
        @if deploys.len() > LISTED_MAX { p.note { "The latest " (LISTED_MAX) " of " (deploys.len()) "." } }
    }
}
