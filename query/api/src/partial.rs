//! Marks an HTTP or gRPC response as partial.
//!
//! The mark is a header. Many clients ignore it, and their users would take a partial response for a complete one. So
//! an endpoint sends a partial response only in two cases:
//!
//! - Its users are shown the reason, as with PromQL and Jaeger's API.
//! - Its users lose nothing by overlooking the mark, as with endpoints that only list names.
//!
//! Every other endpoint fails with 503 instead, unless the request allows partial results.
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use metlog_engine::output::{MaybePartial, PARTIAL, mark_partial};
use metlog_read::error::{Error, ErrorKind};
use tonic::metadata::MetadataMap;

/// Adds to the error of a strict query how to ask for the rows at hand, if it is about rows that cannot be read.
pub(crate) fn with_advice(mut error: Error, how: &str) -> Error {
    if error.kind == ErrorKind::Storage {
        error.message = format!("{}. For the rows at hand, {how}", error.message);
    }
    error
}

/// Builds a gRPC response. If the message is partial, the reason goes into the response's metadata.
pub fn grpc_response<T>(message: MaybePartial<T>) -> tonic::Response<T> {
    let mut headers = HeaderMap::new();
    let message = message.report(|reason| mark_partial(&mut headers, reason));
    tonic::Response::from_parts(MetadataMap::from_headers(headers), message, tonic::Extensions::new())
}

/// Middleware that allows a partial response if the URL has `partial=true`, or the request has the header
/// `metlog-partial: true`.
pub async fn allow_on_request(request: Request, next: Next) -> Response {
    let is_in_url = request.uri().query().is_some_and(|query| query.split('&').any(|pair| pair == "partial=true"));
    if is_in_url || request.headers().get(PARTIAL).is_some_and(|value| value == "true") {
        return MaybePartial::allowing(next.run(request)).await.into_response();
    }
    next.run(request).await
}
