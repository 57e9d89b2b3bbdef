//! `GET /api/fleet/servers`: the servers that share distributed queries.
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use metlog_engine::Pool;
use metlog_http::error::Unrestricted;
use metlog_runtime::openapi::Description;
use std::sync::Arc;

/// The OpenAPI description of `/api/fleet/servers`.
pub(crate) const OPENAPI: Description = Description::new(include_str!("servers.json"));

/// Returns the route `/api/fleet/servers`, which refuses restricted users.
pub(crate) fn routes(pool: Arc<Pool>) -> Router {
    OPENAPI.register(Router::new(), Router::route, [("/api/fleet/servers", get(servers))]).with_state(pool)
}

async fn servers(_: Unrestricted, State(pool): State<Arc<Pool>>) -> Response {
    Json(pool.servers().await).into_response()
}
