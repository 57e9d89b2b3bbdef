//! Error responses, in the same JSON shape as the query API's.
use axum::Json;
use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use metlog_read::Permissions;
use serde_json::{Value, json};

/// Builds an error response. `kind` is the category that programs can match on, such as `request` or `forbidden`.
pub fn response(status: StatusCode, kind: &str, message: &str) -> Response {
    (status, Json(json!({"error": {"kind": kind, "message": message}}))).into_response()
}

/// The header that marks the response of [`unknown_path`]. It tells that 404 from a proxy's, and from a route's own.
pub const UNKNOWN_PATH: &str = "metlog-unknown-path";

/// Builds the response for a path that no route has.
pub fn unknown_path(message: &str) -> Response {
    ([(UNKNOWN_PATH, "true")], response(StatusCode::NOT_FOUND, "request", message)).into_response()
}

/// Builds an error response in the form of Iceberg's REST API.
pub(crate) fn for_iceberg(status: StatusCode, exception: &str, message: &str) -> Response {
    (status, Json(json!({"error": {"type": exception, "code": status.as_u16(), "message": message}}))).into_response()
}

/// Builds a 400 response for an invalid request. `details` is an object with more fields for programs.
pub(crate) fn bad_request(message: &str, mut details: Value) -> Response {
    details["kind"] = "request".into();
    details["message"] = message.into();
    (StatusCode::BAD_REQUEST, Json(json!({ "error": details }))).into_response()
}

/// Builds a 403 response for a user who lacks a permission.
pub fn forbidden(error: &metlog_read::Error) -> Response {
    (StatusCode::FORBIDDEN, Json(error.to_json())).into_response()
}

/// An extractor that responds with 403 if the user is restricted to some loggers. Routes with totals use this, since
/// totals cover all loggers.
pub struct Unrestricted;

impl<S: Send + Sync> FromRequestParts<S> for Unrestricted {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Unrestricted, Response> {
        if !Permissions::from_request_parts(parts, &()).await?.is_restricted() {
            return Ok(Unrestricted);
        }
        let message =
            "these counts cover all loggers, and this user is restricted to some of them: use /api/senders or SQL";
        Err(forbidden(&metlog_read::Error::new(metlog_read::ErrorKind::Forbidden, message)))
    }
}
