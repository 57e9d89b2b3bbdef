//! `GET /api/alerts`: the state of a server's alerts.
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use metlog_engine::Permissions;
use metlog_http::error;
use metlog_reports::alert::Alerts;
use metlog_runtime::openapi::Description;
use serde_json::json;
use std::sync::Arc;

/// The OpenAPI description of `/api/alerts`.
pub const OPENAPI: Description = Description::new(include_str!("alerts.json"));

/// Returns the route `/api/alerts`, which also works on a server without a listener.
pub fn routes(rules: Option<Arc<Alerts>>) -> Router {
    OPENAPI.register(Router::new(), Router::route, [("/api/alerts", get(alerts))]).with_state(rules)
}

/// Lists the rules, alerts, receivers and silences. Restricted users are refused, since a rule may query anything.
async fn alerts(State(alerts): State<Option<Arc<Alerts>>>, permissions: Permissions) -> Response {
    if permissions.is_restricted() {
        return error::response(StatusCode::FORBIDDEN, "request", "alerts require access to all loggers");
    }
    let webhook_error = alerts.as_ref().and_then(|alerts| alerts.webhook_error());
    let sharing_error = alerts.as_ref().and_then(|alerts| alerts.sharing_error());
    let mut rules = Vec::new();
    let mut receivers = Vec::new();
    let mut silences = Vec::new();
    if let Some(alerts) = alerts {
        let (saved, _) = alerts.silences_for(&permissions, chrono::Utc::now().timestamp_micros()).await;
        silences = saved.into_iter().map(|saved| saved.silence).collect::<Vec<_>>();
        let states = alerts.snapshot();
        for seen in alerts.seen() {
            let mut rule = json!(seen);
            if let Some((_, state, _)) = states.iter().find(|(name, ..)| *name == seen.rule) {
                rule["partial"] = json!(state.gap);
                rule["notes"] = json!(state.notes);
            }
            rules.push(rule);
        }
        receivers = alerts.receivers_for(&permissions);
    }
    let body = json!({
        "rules": rules, "receivers": receivers, "silences": silences,
        "webhook_error": webhook_error, "sharing_error": sharing_error,
    });
    Json(body).into_response()
}
