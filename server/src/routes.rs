//! Puts together the routes of the HTTP address: the listener's state, the query APIs and the web UI.
use crate::{error, fleet, monitoring, openapi, status, tail};
use axum::Router;
use axum::http::StatusCode;
use axum::response::Response;
use metlog_fleet::Fleet;
use metlog_listener::Listener;
use metlog_query::graphite;
use metlog_web::Site;
use std::sync::Arc;

/// All routes: the state's if there is a listener, and the queries' if the site has a pool.
pub fn router(listener: Option<&Listener>, fleet: Option<Fleet>, site: Site, graphite: graphite::Config) -> Router {
    let mut api = openapi::routes().merge(monitoring::routes(listener.cloned(), site.pool.clone(), site.watch.clone()));
    if let Some(listener) = listener {
        api = api.merge(status::routes(listener.clone()));
    }
    // A host without SQL shows only its own messages.
    let peers = fleet.clone().filter(|_| site.pool.is_some());
    if listener.is_some() || peers.is_some() {
        api = api.merge(tail::routes(listener.cloned(), peers)).merge(metlog_query::filter::router());
    }
    api = api.merge(status::alert_routes(site.alerts.clone())).merge(fleet.map(fleet::routes).unwrap_or_default());
    if let Some(pool) = &site.pool {
        api = api.merge(metlog_query::router(Arc::clone(pool))).merge(graphite::router(Arc::clone(pool), graphite));
        api = api.merge(metlog_promql::router(Arc::clone(pool)));
    }
    let api = api.fallback(not_found).layer(axum::middleware::map_response(metlog_web::headers::of_api));
    api.merge(metlog_web::router(site))
}

async fn not_found() -> Response {
    error::response(
        StatusCode::NOT_FOUND,
        "request",
        "no such path; available: /api (the OpenAPI description), /api/sql, /api/ledger, /api/fleet, /api/senders, /api/rejected, /api/addresses, /api/sinks, /api/files, /api/tail, /api/filter, /api/alerts, /api/traces, /api/services, /api/dependencies, /api/v3, /metrics, /health, Prometheus's /prometheus/api/v1/query and others, and Graphite's /render, /metrics/find, /tags, /functions",
    )
}
