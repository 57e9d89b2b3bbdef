//! Serves the query APIs of Jaeger from the `spans` table: HTTP v1 (`/api/traces` and the other endpoints that Jaeger's
//! UI and Grafana use), `/api/v3`, and gRPC. Paths, parameters, units, response formats and error messages match
//! Jaeger's, so Jaeger's clients work unchanged.
//!
//! These differences from Jaeger are deliberate:
//!
//! - A search returns the newest traces of the whole range first.
//! - `error=false` matches spans that have no error.
//! - Events keep their order.
//! - The response reports its adjustments. The parameter `adjust` selects which ones are made.
pub(crate) mod envelope;
mod grpc;
mod grpc_messages;
mod json;
mod measures;
pub(crate) mod parameters;
mod paths;
pub(crate) mod texts;
mod v1;
mod v3;

pub use grpc::grpc_methods;
pub use json::{TraceJson, trace as trace_json};
pub use texts::duration;

use crate::visible::Source;
use axum::Router;
use axum::routing::{get, post};
use metlog_engine::Pool;
use metlog_runtime::openapi::Description;
use std::sync::Arc;

/// The OpenAPI description of the HTTP routes.
pub const OPENAPI: Description = Description::new(include_str!("openapi.json"));

/// Returns the routes of Jaeger's APIs, to merge into the server's router. The HTTP APIs are served both at the root
/// and under `/jaeger`, and gRPC at the root.
pub fn router(pool: Arc<Pool>) -> Router {
    over(Arc::new(pool))
}

/// Returns the routes of Jaeger's HTTP and gRPC APIs, over any source of spans.
pub(crate) fn over(source: Source) -> Router {
    let below = paths(source.clone()).fallback(v1::no_such_path);
    paths(source.clone()).merge(grpc::paths().with_state(source)).nest("/jaeger", below)
}

fn paths(source: Source) -> Router {
    let routes = [
        ("/api/traces", get(v1::search)),
        ("/api/traces/{id}", get(v1::trace)),
        ("/api/archive/{id}", post(v1::archive)),
        ("/api/services", get(v1::services)),
        ("/api/services/{service}/operations", get(v1::operations_of_service)),
        ("/api/operations", get(v1::operations)),
        ("/api/transform", post(v1::transform)),
        ("/api/dependencies", get(v1::dependencies)),
        ("/api/deep-dependencies", get(paths::deep_dependencies)),
        ("/api/metrics/latencies", get(measures::latencies)),
        ("/api/metrics/calls", get(measures::calls)),
        ("/api/metrics/errors", get(measures::errors)),
        ("/api/metrics/minstep", get(measures::minstep)),
        ("/api/quality-metrics", get(measures::quality)),
        ("/api/v3/services", get(v3::services)),
        ("/api/v3/operations", get(v3::operations)),
        ("/api/v3/traces", get(v3::search)),
        ("/api/v3/traces/{id}", get(v3::trace)),
        ("/api/v3/trace-summaries", get(v3::summaries)),
    ];
    OPENAPI
        .register(Router::new(), Router::route, routes)
        .layer(axum::extract::DefaultBodyLimit::max(v1::BODY_BYTES_MAX))
        .with_state(source)
}

#[cfg(test)]
mod tests;
