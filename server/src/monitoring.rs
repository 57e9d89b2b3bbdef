//! The routes that monitoring systems poll: `/health` and Prometheus's `/metrics`.
use crate::error::reject_restricted;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use metlog_listener::Listener;
use metlog_query::{Pool, Rights};
use metlog_schemas::openapi::Description;
use serde_json::json;
use std::sync::Arc;

/// The description of this file's routes.
pub const OPENAPI: Description = Description::new(include_str!("monitoring.json"));

/// What runs in this process.
#[derive(Clone)]
struct Monitored {
    listener: Option<Listener>,
    pool: Option<Arc<Pool>>,
}

/// The routes.
pub fn routes(listener: Option<Listener>, pool: Option<Arc<Pool>>) -> Router {
    let routes = [("/health", get(health)), ("/metrics", get(metrics))];
    OPENAPI.register(Router::new(), Router::route, routes).with_state(Monitored { listener, pool })
}

/// Anyone may check health; only users who may see everything get the details.
async fn health(rights: Option<Extension<Rights>>, State(monitored): State<Monitored>) -> Response {
    let Some(listener) = monitored.listener else {
        return Json(json!({"ok": true, "problems": []})).into_response();
    };
    let mut health = listener.health();
    let status = if health.ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    if rights.is_none_or(|rights| rights.is_restricted()) {
        health.problems.clear();
        health.warnings.clear();
    }
    (status, Json(health)).into_response()
}

async fn metrics(rights: Rights, State(Monitored { listener, pool }): State<Monitored>) -> Response {
    if let Some(response) = reject_restricted(&rights) {
        return response;
    }
    let texts = [listener.map(|listener| listener.metrics_text()), pool.map(|pool| pool.metrics_text())];
    let text: String = texts.into_iter().flatten().collect();
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response()
}
