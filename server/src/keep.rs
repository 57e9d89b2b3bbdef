//! `POST /api/reports/{name}/keep`: runs finished periods of a scheduled report now.
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use metlog_alerts::{Alerts, KeepError, KeepRequest};
use metlog_engine::Permissions;
use metlog_http::error;
use metlog_runtime::openapi::Description;
use std::sync::Arc;

/// The OpenAPI description of the route.
pub(crate) const OPENAPI: Description = Description::new(include_str!("keep.json"));

/// Returns the route. Without `alerts`, it only says that this server runs no schedules.
pub(crate) fn routes(alerts: Option<Arc<Alerts>>) -> Router {
    OPENAPI.register(Router::new(), Router::route, [("/api/reports/{name}/keep", post(keep))]).with_state(alerts)
}

async fn keep(
    State(alerts): State<Option<Arc<Alerts>>>,
    Path(name): Path<String>,
    user: Permissions,
    body: Bytes,
) -> Response {
    let request = match serde_json::from_slice(&body) {
        Ok(request) => request,
        Err(_) if body.is_empty() => KeepRequest::default(),
        Err(why) => return error::response(StatusCode::BAD_REQUEST, "request", &format!("invalid JSON: {why}")),
    };
    let outcome = match alerts {
        Some(alerts) => alerts.keep(&name, &request, &user).await,
        None => Err(KeepError::Unavailable),
    };

    match outcome {
        Ok(response) => Json(response).into_response(),
        Err(why @ KeepError::Forbidden) => error::response(StatusCode::FORBIDDEN, "forbidden", &why.to_string()),
        Err(why @ KeepError::Unknown(_)) => error::response(StatusCode::NOT_FOUND, "request", &why.to_string()),
        Err(why) => error::response(StatusCode::BAD_REQUEST, "request", &why.to_string()),
    }
}
