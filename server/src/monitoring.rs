//! The routes that monitoring systems poll: `/health`, `/api/warehouse` and Prometheus's `/metrics`.
use crate::error::reject_restricted;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use metlog_listener::Listener;
use metlog_query::{Permissions, Pool};
use metlog_schemas::openapi::Description;
use metlog_web::Watch;
use serde_json::json;
use std::sync::Arc;

/// The description of this file's routes.
pub const OPENAPI: Description = Description::new(include_str!("monitoring.json"));

/// What runs in this process.
#[derive(Clone)]
struct Monitored {
    listener: Option<Listener>,
    pool: Option<Arc<Pool>>,
    watch: Arc<Watch>,
}

/// The routes.
pub fn routes(listener: Option<Listener>, pool: Option<Arc<Pool>>, watch: Arc<Watch>) -> Router {
    let routes = [("/health", get(health)), ("/metrics", get(metrics)), ("/api/warehouse", get(warehouse_status))];
    OPENAPI.register(Router::new(), Router::route, routes).with_state(Monitored { listener, pool, watch })
}

/// Anyone may check health; only users who may see everything get the details.
async fn health(permissions: Option<Extension<Permissions>>, State(monitored): State<Monitored>) -> Response {
    let Some(listener) = monitored.listener else {
        return Json(json!({"ok": true, "problems": []})).into_response();
    };
    let mut health = listener.health();
    let status = if health.ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    if permissions.is_none_or(|permissions| permissions.is_restricted()) {
        health.problems.clear();
        health.warnings.clear();
    }
    (status, Json(health)).into_response()
}

async fn warehouse_status(permissions: Permissions, State(monitored): State<Monitored>) -> Response {
    let mut status = json!(*monitored.watch.warehouse().borrow());
    status["merging"] = json!(monitored.watch.merging());
    reject_restricted(&permissions).unwrap_or_else(|| Json(status).into_response())
}

async fn metrics(permissions: Permissions, State(Monitored { listener, pool, watch }): State<Monitored>) -> Response {
    if let Some(response) = reject_restricted(&permissions) {
        return response;
    }
    let texts = [listener.map(|listener| listener.metrics_text()), pool.map(|pool| pool.metrics_text())];
    let now = chrono::Utc::now().timestamp_micros();
    let warehouse = crate::warehouse::metrics_text(&watch.warehouse().borrow(), &watch.merging(), now);
    let text: String = texts.into_iter().flatten().chain([warehouse]).collect();
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response()
}
