//! The JSON responses that the routes of `listener.http` share: why a request was refused, or what became of its
//! messages.
use super::failure::{Failure, Unavailable};
use super::submit::Submitted;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::json;

/// Maximum number of rejections listed individually.
pub(super) const LISTED_MAX: usize = 100;

/// The response to a request that is not acknowledged.
pub(super) fn refusal(status: StatusCode, message: &str) -> Response {
    (status, axum::Json(json!({"error": {"kind": "request", "message": message}}))).into_response()
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        self.respond_with(refusal(self.status(), &self.to_string()))
    }
}

/// The response to a failed request at `/api/messages` or `/submit`. These routes are metlog's own, and their clients
/// rely on 429 for "busy".
pub(super) fn own_refusal(failure: Failure) -> Response {
    let is_busy = matches!(failure, Failure::Unavailable(Unavailable::Busy(_)));
    let status = if is_busy { StatusCode::TOO_MANY_REQUESTS } else { failure.status() };
    (status, failure).into_response()
}

/// The response to a request of Metlog JSON.
pub(super) fn answer(submitted: &Submitted) -> Response {
    report(submitted.accepted, submitted.rejected.len() as u64, &submitted.rejected, &[])
}

/// Builds a response: 200 if anything was accepted or the body had no messages, and 400 if all messages were rejected.
/// `errors` has the index and reason of rejected messages.
pub(super) fn report(accepted: u64, rejected: u64, errors: &[(usize, &str)], warnings: &[String]) -> Response {
    let listed: Vec<_> =
        errors.iter().take(LISTED_MAX).map(|(at, reason)| json!({"index": at, "reason": reason})).collect();
    let status = if accepted == 0 && rejected > 0 { StatusCode::BAD_REQUEST } else { StatusCode::OK };
    let mut body = json!({"accepted": accepted, "rejected": rejected, "errors": listed});
    if !warnings.is_empty() {
        body["warnings"] = json!(warnings);
    }
    (status, axum::Json(body)).into_response()
}
