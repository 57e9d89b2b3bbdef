//! Zipkin's v2 read API over the `spans` table, under `/api/v2` and `/zipkin/api/v2`, for Lens, Grafana and other
//! Zipkin consumers. Spans from any source are shown; those from Zipkin clients appear as sent.
mod json;
mod read;

use crate::trace::find::SpanSource;
use crate::worker::Pool;
use axum::Router;
use axum::routing::get;
use std::sync::Arc;

/// The read API's routes, to merge into a server's router.
pub fn router(pool: Arc<Pool>) -> Router {
    over(Arc::new(pool))
}

/// The same routes over any row source.
pub(crate) fn over(rows: Arc<dyn SpanSource>) -> Router {
    let paths = Router::new()
        .route("/api/v2/services", get(read::services))
        .route("/api/v2/spans", get(read::span_names))
        .route("/api/v2/remoteServices", get(read::remote_services))
        .route("/api/v2/traces", get(read::traces))
        .route("/api/v2/trace/{id}", get(read::trace))
        .route("/api/v2/trace/", get(read::no_trace))
        .route("/api/v2/traceMany", get(read::trace_many))
        .route("/api/v2/dependencies", get(read::dependencies))
        .route("/api/v2/autocompleteKeys", get(read::keys))
        .route("/api/v2/autocompleteValues", get(read::values))
        .with_state(rows);
    Router::new().merge(paths.clone()).nest("/zipkin", paths)
}

#[cfg(test)]
mod tests;
