//! What the authentication layer attaches to an HTTP request. A request without permissions is refused.
use crate::error::{Error, ErrorKind};
use crate::permissions::Permissions;
use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};

/// A request extension that marks a form login, whose session the user may end.
#[derive(Debug, Clone, Copy)]
pub struct Session;

impl<S: Send + Sync> FromRequestParts<S> for Permissions {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Permissions, Response> {
        let permissions = parts.extensions.get::<Permissions>().cloned();
        permissions.ok_or_else(|| {
            let error = Error::new(ErrorKind::Forbidden, "authentication is required");
            (StatusCode::UNAUTHORIZED, axum::Json(error.to_json())).into_response()
        })
    }
}
