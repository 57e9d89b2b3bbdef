//! Security headers that stop a browser from executing, framing or leaking content.
use axum::http::{HeaderName, HeaderValue, header};
use axum::response::Response;

/// What a document may load and do: its own files, nothing inline, nothing from elsewhere.
pub const PAGE_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; font-src 'self'; \
     connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// The policy for data responses: a browser that renders one as a document can do nothing with it.
pub const API_POLICY: &str = "default-src 'none'; frame-ancestors 'none'; sandbox";

/// Sets the headers for the page's own responses.
pub async fn of_page(response: Response) -> Response {
    // Under `no-referrer` a form is posted with `Origin: null`, and over plain HTTP nothing else shows where it is from.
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
