//! Tells browsers from programs, to keep Basic authentication away from browsers.
//!
//! A browser that gets a Basic challenge asks for a password, and sends it with every request until the browser is
//! closed. No logout ends that, so the next person at the browser would have the previous one's permissions.
use super::credentials::{self, Authorization};
use super::origin;
use axum::http::{HeaderMap, Uri, header};

/// True if the request may be a browser's, and so must get no Basic challenge. A program that this mistakes for a browser
/// can still send its password unasked, as most do.
pub(super) fn may_be_browser(headers: &HeaderMap, is_tls: bool) -> bool {
    headers.contains_key("sec-fetch-mode")
        || headers.contains_key(header::ORIGIN)
        || credentials::session(headers, is_tls).is_some()
        || accepts_page(headers)
        || has_browser_agent(headers)
}

/// True if the request has Basic credentials that must be ignored, because it has a session's cookie too or comes from a
/// browser.
pub(super) fn has_remembered_password(uri: &Uri, headers: &HeaderMap, is_tls: bool) -> bool {
    if !matches!(credentials::authorization(headers), Some(Authorization::Basic(..))) {
        return false;
    }

    let is_of_page = headers.contains_key("sec-fetch-mode") || headers.contains_key(header::REFERER);
    // A dashboard's server may pass on all of a browser's headers, together with its own credentials.
    let is_script = is_of_page && has_browser_agent(headers) && !origin::is_query_api(uri);
    credentials::session(headers, is_tls).is_some() || is_navigation(headers) || is_script
}

/// True if a browser follows a link or submits a form.
pub(super) fn is_navigation(headers: &HeaderMap) -> bool {
    match headers.get("sec-fetch-mode") {
        Some(mode) => mode == "navigate",
        // Over plain HTTP, browsers send that header only to localhost.
        None => accepts_page(headers) && has_browser_agent(headers),
    }
}

/// True if the client prefers HTML.
pub(super) fn accepts_page(headers: &HeaderMap) -> bool {
    headers.get(header::ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/html"))
}

fn has_browser_agent(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
    // PowerShell calls itself Mozilla too, and sends a password only after a challenge.
    agent.is_some_and(|agent| agent.starts_with("Mozilla/") && !agent.contains("PowerShell"))
}
