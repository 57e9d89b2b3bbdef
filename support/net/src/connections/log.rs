//! The log of HTTP and gRPC requests: a span for each, and a line for its response.
//!
//! A request's query string, headers and body are never logged, since they hold users' data and credentials.
use axum::response::Response;
use std::net::SocketAddr;
use std::time::Instant;
use tracing::{Instrument, Span};

/// The most characters of a path that are logged.
const PATH_CHARS_MAX: usize = 100;
/// Paths that are asked for so often that they would bury the others. They are logged only with `-vv`.
const ROUTINE_PATHS: [&str; 2] = ["/health", "/assets/"];
/// What follows this in a path is the ID of a document, which its sender chooses.
const DOCUMENT_PATHS: [&str; 3] = ["/submit/", "/_doc/", "/_create/"];

/// The span within which all that is decided about a request is logged.
pub(super) fn span<B>(request: &hyper::Request<B>, from: SocketAddr) -> Span {
    let path = request.uri().path();
    let method = request.method();
    if ROUTINE_PATHS.iter().any(|routine| path.starts_with(routine)) {
        return tracing::debug_span!("request", %from, %method, path = shown(path));
    }
    tracing::info_span!("request", %from, %method, path = shown(path))
}

/// Awaits a response within its request's span, and logs its status.
pub(super) async fn answer<E>(span: Span, response: impl Future<Output = Result<Response, E>>) -> Result<Response, E> {
    if span.is_disabled() {
        return response.await;
    }
    let began = Instant::now();
    let response = response.instrument(span.clone()).await?;
    let grpc_status = response.headers().get("grpc-status").and_then(|status| status.to_str().ok());
    let status = response.status().as_u16();
    tracing::info!(parent: &span, status, grpc_status, took = ?began.elapsed(), "answered");
    Ok(response)
}

fn shown(path: &str) -> String {
    let end = DOCUMENT_PATHS.iter().find_map(|marker| Some(path.find(marker)? + marker.len()));
    path[..end.unwrap_or(path.len())].chars().take(PATH_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_documents_id_is_left_out_of_its_path() {
        assert_eq!(shown("/submit/shop/ann@example.org"), "/submit/");
        assert_eq!(shown("/logs/_doc/ann@example.org"), "/logs/_doc/");
        assert_eq!(shown("/v1/traces"), "/v1/traces");
    }
}
