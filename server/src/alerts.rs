//! `GET /api/alerts`: the state of a server's alerts.
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use metlog_alerts::{Alerts, OUTAGE, Seen};
use metlog_engine::Permissions;
use metlog_runtime::openapi::Description;
use serde_json::json;
use std::sync::Arc;

/// The OpenAPI description of `/api/alerts`.
pub(crate) const OPENAPI: Description = Description::new(include_str!("alerts.json"));

/// Returns the route `/api/alerts`, which also works on a server without a listener.
pub(crate) fn routes(rules: Option<Arc<Alerts>>) -> Router {
    OPENAPI.register(Router::new(), Router::route, [("/api/alerts", get(alerts))]).with_state(rules)
}

/// Lists the rules, alerts, receivers and silences. A restricted user gets what the Alerts page shows them.
async fn alerts(State(alerts): State<Option<Arc<Alerts>>>, permissions: Permissions) -> Response {
    // Errors of delivery may name hosts, and other teams' rules.
    let unrestricted = alerts.as_ref().filter(|_| !permissions.is_restricted());
    let webhook_error = unrestricted.and_then(|alerts| alerts.webhook_error());
    let sharing_error = unrestricted.and_then(|alerts| alerts.sharing_error());
    let mut rules = Vec::new();
    let mut receivers = Vec::new();
    let mut silences = Vec::new();
    if let Some(alerts) = alerts {
        let (saved, _) = alerts.silences_for(&permissions, chrono::Utc::now().timestamp_micros()).await;
        silences = saved.into_iter().map(|saved| saved.silence).collect::<Vec<_>>();
        let mut states = alerts.snapshot_for(&permissions);
        states.sort_by_key(|(name, ..)| name == OUTAGE);
        for (name, state, _) in states {
            let mut rule = json!(Seen::from_state(&name, &state, |_| true));
            rule["partial"] = json!(state.gap);
            rule["notes"] = json!(state.notes);
            if let Some(owner) = alerts.owner_of(&name) {
                rule["owner"] = json!(owner);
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
