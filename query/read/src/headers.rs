//! Security headers that stop a browser from executing, framing or leaking content.
use axum::http::{HeaderName, HeaderValue, header};
use axum::response::Response;

/// The content security policy of the web UI: a page may load only this server's files, and nothing inline.
pub const PAGE_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; font-src 'self'; \
     connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// The content security policy of data responses, which allows nothing in case a browser renders one as a document.
pub const API_POLICY: &str = "default-src 'none'; frame-ancestors 'none'; sandbox";

/// Sets the security headers on a response of the web UI.
pub async fn of_page(response: Response) -> Response {
    // The policy `no-referrer` would make browsers post forms with `Origin: null`. Over plain HTTP, only `Origin` shows
    // which site a form is from, so the server could not tell its own forms from another site's.
    with_headers(response, PAGE_POLICY, "same-origin")
}

/// Sets the headers for all other server responses.
pub async fn of_api(response: Response) -> Response {
    with_headers(response, API_POLICY, "no-referrer")
}

fn with_headers(mut response: Response, policy: &'static str, referrer: &'static str) -> Response {
    let headers = response.headers_mut();
    let mut set = |name: HeaderName, value: &'static str| {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    };
    set(header::CONTENT_SECURITY_POLICY, policy);
    set(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    set(header::REFERRER_POLICY, referrer);
    set(HeaderName::from_static("cross-origin-opener-policy"), "same-origin");
    set(HeaderName::from_static("cross-origin-resource-policy"), "same-origin");
    response
}
