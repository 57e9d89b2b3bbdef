//! CORS: decides which web pages may send data, and sets the headers that tell the browser.
use super::failure::{Failure, Reasons, WRONG_ORIGIN};
use super::peer::peer_of;
use super::submit::Submit;
use crate::config::is_listed_origin;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::sync::Arc;

/// How long a browser may cache a preflight response, in seconds.
pub(crate) const PREFLIGHT_SECONDS: &str = "7200";
/// The refusal of a preflight, after which the page cannot send its data.
const NOT_ALLOWED: Failure = Failure::Forbidden {
    reason: WRONG_ORIGIN,
    message: "this origin is not allowed: see `cors_origins` in [listener]",
};

/// Origins such as `https://www.example.org`, or `*` for any.
pub(crate) type Origins = Arc<[String]>;

/// Lets the page at `origin`, if any, read a response.
pub(super) fn allow(headers: &mut HeaderMap, origin: Option<HeaderValue>) {
    if let Some(origin) = origin {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        // Cookies are ignored here, but browsers require this header for `sendBeacon`, which sends cookies.
        headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    }
    headers.append(header::VARY, HeaderValue::from_static("Origin"));
}

/// Middleware that allows POST from pages of the listed origins. Other methods stay closed to those pages, because
/// Zipkin's read API shares its paths with intake.
pub(crate) async fn open_posts(State(submit): State<Submit>, request: Request, next: Next) -> Response {
    let origins = &submit.cors_origins;
    let headers = request.headers();
    let is_preflight = request.method() == Method::OPTIONS
        && headers.get(header::ACCESS_CONTROL_REQUEST_METHOD).is_some_and(|method| method == "POST");
    let origin = headers.get(header::ORIGIN).filter(|origin| is_listed_origin(origins, origin)).cloned();
    if is_preflight && origin.is_none() {
        submit.note_refusal(Reasons::GENERAL, peer_of(&request), request.uri().path(), &NOT_ALLOWED);
    }
    if origins.is_empty() {
        return next.run(request).await;
    }
    let mut response = match (is_preflight, &origin) {
        (true, Some(_)) => preflight(headers),
        (true, None) => (StatusCode::FORBIDDEN, format!("{NOT_ALLOWED}\n")).into_response(),
        (false, _) if request.method() == Method::POST => {
            let mut response = next.run(request).await;
            // Let the page read `Retry-After`, because exporters wait as long as that header says.
            response.headers_mut().insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, header::RETRY_AFTER.into());
            response
        }
        (false, _) => return next.run(request).await,
    };
    allow(response.headers_mut(), origin);
    response
}

/// Allows whatever headers the page asks for: exporters can be configured to send any.
fn preflight(request: &HeaderMap) -> Response {
    let fixed = [(header::ACCESS_CONTROL_ALLOW_METHODS, "POST"), (header::ACCESS_CONTROL_MAX_AGE, PREFLIGHT_SECONDS)];
    let requested = request.get(header::ACCESS_CONTROL_REQUEST_HEADERS);
    let allowed = requested.map(|names| [(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone())]);
    (StatusCode::NO_CONTENT, fixed, allowed, ()).into_response()
}
