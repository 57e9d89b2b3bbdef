//! Gives a form that is sent several times one effect: after a double click, a reload, or a response that was lost.
//!
//! Every form that changes something has the [`field`], and every route that takes a form is behind [`once`]. A handler
//! shows that it has acted by redirecting, or else by [`Acted`].
use crate::request::pairs;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use metlog_engine::Permissions;
use metlog_reports::saved::{Library, Submission, Turn};

const FIELD: &str = "submission";
/// The cookie that tells `forms.js` which form has taken effect, so that it forgets what was typed there.
const COOKIE: &str = "metlog_submitted";
/// The size of the largest form. A larger body is an uploaded file.
const BYTES_MAX: u64 = 2 << 20;
const UNKNOWN: &str = "This form was sent before, and that attempt has not finished. It may have taken effect. \
     If it has not, go back and send the form again.";

/// An extension for a response that is no redirect, although the form has taken effect.
#[derive(Debug, Clone)]
pub(crate) enum Acted {
    /// A repetition leads to this address.
    Once(String),
    /// The handler skips what it has done before, so a repetition only waits for its turn, and gets a page of its own.
    Repeatably,
}

/// Renders the hidden input that tells this copy of a form from all others.
pub(crate) fn field() -> Html {
    html! { input type="hidden" name=(FIELD) value=(Submission::new_key()); }
}

/// Returns the value of a form's [`field`]. A script's form has none, and a preview needs none.
fn key_of(form: &[u8]) -> Option<String> {
    let find = |wanted: &str| form_urlencoded::parse(form).find(|(name, _)| name == wanted).map(|(_, value)| value);
    let key = find(FIELD).filter(|key| !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_hexdigit()))?;
    find("action").is_none_or(|action| action != "preview").then(|| key.into_owned())
}

/// Middleware that lets only the first of several equal submissions reach the handler.
pub(crate) async fn once(library: Library, request: Request, next: Next) -> Response {
    let kind = request.headers().get(header::CONTENT_TYPE);
    let is_form = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/x-www-form-urlencoded"));
    if !is_form || request.body().size_hint().lower() > BYTES_MAX {
        return next.run(request).await;
    }

    let (parts, body) = request.into_parts();
    let form = match Bytes::from_request(Request::from_parts(parts.clone(), body), &()).await {
        Ok(form) => form,
        Err(rejection) => return rejection.into_response(),
    };
    let request = Request::from_parts(parts, Body::from(form.clone()));
    let Some((key, by)) = key_of(&form).zip(request.extensions().get::<Permissions>().cloned()) else {
        return next.run(request).await;
    };

    // A second click makes the browser drop the first request, which must not stop between its claim and its outcome.
    let Ok(mut response) = tokio::spawn(take_turn(library, by, form, request, next)).await else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    if (response.status().is_redirection() || response.extensions().get::<Acted>().is_some())
        && let Ok(cookie) = HeaderValue::try_from(format!("{COOKIE}={key}; Path=/; Max-Age=600; SameSite=Strict"))
    {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
    response
}

async fn take_turn(library: Library, by: Permissions, form: Bytes, request: Request, next: Next) -> Response {
    let address = request.uri().path_and_query().map(ToString::to_string).unwrap_or_default();
    let fields = pairs(&String::from_utf8_lossy(&form));
    let submission = match library.submit(&address, &fields, &by).await {
        Ok(Turn::First(submission)) => submission,
        Ok(Turn::Repeated(address)) => return Redirect::to(&address).into_response(),
        Ok(Turn::Unknown) => return (StatusCode::SERVICE_UNAVAILABLE, UNKNOWN).into_response(),
        // The user may not save, or the warehouse fails. The handler says so, and keeps what was typed.
        Err(_) => return next.run(request).await,
    };

    let response = next.run(request).await;
    let address = address_for_repetitions(&response);
    if let Err(error) = submission.finish(address.as_deref()).await {
        tracing::warn!(%error, "the outcome of a form was not recorded");
    }
    response
}

/// Returns the address of the page that shows a form's effect, or `None` if a repetition may reach the handler.
fn address_for_repetitions(response: &Response) -> Option<String> {
    match response.extensions().get::<Acted>() {
        Some(Acted::Once(address)) => Some(address.clone()),
        Some(Acted::Repeatably) => None,
        None => Some(response.headers().get(header::LOCATION)?.to_str().ok()?.to_owned()),
    }
}
