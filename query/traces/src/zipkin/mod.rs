//! Zipkin's v2 read API over the `spans` table, under `/api/v2` and `/zipkin/api/v2`, for Zipkin's UI (Lens), Grafana
//! and other Zipkin consumers. Spans from any source are shown, and spans from Zipkin clients appear as sent.
mod json;
mod read;

use crate::trace::SpanSource;
use axum::Router;
use axum::routing::get;
use metlog_engine::Pool;
use metlog_runtime::openapi::Description;
use std::sync::Arc;

/// The OpenAPI description of the routes.
pub const OPENAPI: Description = Description::new(include_str!("openapi.json"));

/// The read API's routes, to merge into a server's router.
pub fn router(pool: Arc<Pool>) -> Router {
    over(Arc::new(pool))
}

/// The routes of Zipkin's read API, over any source of spans.
pub(crate) fn over(rows: Arc<dyn SpanSource>) -> Router {
    let routes = [
        ("/api/v2/services", get(read::services)),
        ("/api/v2/spans", get(read::span_names)),
        ("/api/v2/remoteServices", get(read::remote_services)),
        ("/api/v2/traces", get(read::traces)),
        ("/api/v2/trace/{id}", get(read::trace)),
        ("/api/v2/trace/", get(read::no_trace)),
        ("/api/v2/traceMany", get(read::trace_many)),
        ("/api/v2/dependencies", get(read::dependencies)),
        ("/api/v2/autocompleteKeys", get(read::keys)),
        ("/api/v2/autocompleteValues", get(read::values)),
    ];
    let paths = OPENAPI.register(Router::new(), Router::route, routes).with_state(rows);
    Router::new().merge(paths.clone()).nest("/zipkin", paths)
}

#[cfg(test)]
mod tests;
