//! Marks an HTTP or gRPC response as partial.
//!
//! The mark is a header. Many clients ignore it, and their users would take a partial response for a complete one. So
//! an endpoint sends a partial response only in two cases:
//!
//! - Its users are shown the reason, as with SQL, PromQL and Jaeger's API.
//! - Its users lose nothing by overlooking the mark, as with endpoints that only list names.
//!
//! Every other endpoint fails with 503 instead, unless the request allows partial results.
use crate::output::{MaybePartial, harmless};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tonic::metadata::MetadataMap;

/// The header with a human-readable reason why a result is partial.
pub const PARTIAL: HeaderName = HeaderName::from_static("metlog-partial");

/// Adds the header that says why the response is partial, and forbids caching the response.
pub(super) fn mark(headers: &mut HeaderMap, reason: &str) {
    let reason = HeaderValue::from_str(&harmless(reason).replace(|c: char| !c.is_ascii(), "?"));
    headers.insert(PARTIAL, reason.unwrap_or(HeaderValue::from_static("the store could not be read")));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
}

impl<T: IntoResponse> IntoResponse for MaybePartial<T> {
    fn into_response(self) -> Response {
        let mut headers = HeaderMap::new();
        let body = self.report(|reason| mark(&mut headers, reason));
        (headers, body).into_response()
    }
}

/// Builds a gRPC response. If the message is partial, the reason goes into the response's metadata.
pub fn grpc_response<T>(message: MaybePartial<T>) -> tonic::Response<T> {
    let mut headers = HeaderMap::new();
    let message = message.report(|reason| mark(&mut headers, reason));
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
