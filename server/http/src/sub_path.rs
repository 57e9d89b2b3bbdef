//! Serves an address under a path of a proxy's site, such as `https://example.org/metlog`.
//!
//! Routes, pages and redirects name their paths from the root. Only this layer knows better: it takes the sub-path off
//! a request, if the proxy has left it there, and puts it before the paths in the response. Scripts learn the sub-path
//! from the address of the page's icon.
use crate::access::{COOKIE, COOKIE_TLS};
use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use futures::TryStreamExt;
use std::sync::Arc;

/// The attributes in which pages have addresses. Pages escape the quotation marks of users' text, which therefore never
/// looks like one of these.
const ADDRESS_ATTRIBUTES: [&[u8]; 5] = [b" href", b" src", b" action", b" formaction", b" data-deploys-at"];
/// What follows the name of an attribute whose value is a path.
const PATH_START: &[u8] = b"=\"/";

/// The path under which a proxy shows the server. It begins with a slash and does not end with one, and needs no
/// escaping in a URL, an attribute or a cookie's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubPath(Arc<str>);

/// The error for a sub-path that has unusual characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("its path may only have letters, digits, `-`, `_` and `.` between single slashes")]
pub struct InvalidSubPath;

impl SubPath {
    /// Returns the sub-path for the path of a URL, or `None` for the root.
    ///
    /// # Errors
    /// If the path has unusual characters.
    pub fn from_path(path: &str) -> Result<Option<SubPath>, InvalidSubPath> {
        let path = path.trim_end_matches('/');
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte);
        if path.is_empty() {
            return Ok(None);
        }
        if !path.starts_with('/') || path.contains("//") || !path.bytes().all(is_plain) {
            return Err(InvalidSubPath);
        }
        Ok(Some(SubPath(path.into())))
    }

    /// Returns what follows the sub-path in `path`, or `None` if `path` does not lie below it.
    pub fn strip<'p>(&self, path: &'p str) -> Option<&'p str> {
        let rest = path.strip_prefix(&*self.0)?;
        if rest.is_empty() {
            return Some("/");
        }
        rest.starts_with('/').then_some(rest)
    }

    /// Serves `routes` both under the sub-path and at the root, where commands and monitors on the host ask.
    pub(crate) fn serve(&self, routes: Router) -> Router {
        // A router's layers run after it has chosen a route, so the path must change in a router around it.
        Router::new().fallback_service(routes).layer(from_fn_with_state(self.clone(), translate))
    }

    fn own_uri(&self, uri: &Uri) -> Option<Uri> {
        let path = self.strip(uri.path())?;
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let mut parts = uri.clone().into_parts();
        parts.path_and_query = Some(PathAndQuery::try_from(format!("{path}{query}")).ok()?);
        Uri::from_parts(parts).ok()
    }

    /// The name that browsers know a session's cookie by. Several servers may be on one site, and a cookie with the
    /// prefix `__Host-` is sent to all of a site's paths.
    fn cookie_name(&self, name: &str) -> String {
        format!("{name}{}", self.0.replace('/', "~"))
    }

    /// Gives this server's cookie its usual name, and leaves out that of a server at the site's root.
    fn own_cookies(&self, cookies: &str) -> String {
        let own_pair = |pair: &str| {
            let (name, value) = pair.trim().split_once('=')?;
            if is_session(name) {
                return None;
            }
            let usual = [COOKIE, COOKIE_TLS].into_iter().find(|usual| self.cookie_name(usual) == name);
            Some(format!("{}={value}", usual.unwrap_or(name)))
        };
        cookies.split(';').filter_map(own_pair).collect::<Vec<_>>().join("; ")
    }

    fn public_cookie(&self, cookie: &str) -> String {
        match cookie.split_once('=') {
            Some((name, rest)) if is_session(name) => format!("{}={rest}", self.cookie_name(name)),
            _ => cookie.to_owned(),
        }
    }

    fn public_location(&self, location: &str) -> String {
        if location.starts_with('/') { format!("{}{location}", self.0) } else { location.to_owned() }
    }

    /// Puts the sub-path before the paths in a piece of a page. A page is streamed in whole tags.
    fn public_markup(&self, markup: &[u8]) -> Bytes {
        let mut public = Vec::with_capacity(markup.len());
        let mut copied = 0;
        for equals_sign in memchr::memmem::find_iter(markup, PATH_START) {
            let slash = equals_sign + PATH_START.len() - 1;
            let is_address = ADDRESS_ATTRIBUTES.iter().any(|name| markup[..equals_sign].ends_with(name));
            let names_a_host = markup[slash..].starts_with(b"//");
            if is_address && !names_a_host {
                public.extend_from_slice(&markup[copied..slash]);
                public.extend_from_slice(self.0.as_bytes());
                copied = slash;
            }
        }
        public.extend_from_slice(&markup[copied..]);
        public.into()
    }
}

fn is_session(cookie_name: &str) -> bool {
    [COOKIE, COOKIE_TLS].contains(&cookie_name)
}

async fn translate(State(sub_path): State<SubPath>, mut request: Request, next: Next) -> Response {
    if let Some(uri) = sub_path.own_uri(request.uri()) {
        *request.uri_mut() = uri;
    }
    rewrite(request.headers_mut(), &header::COOKIE, |cookies| sub_path.own_cookies(cookies));

    let (mut parts, body) = next.run(request).await.into_parts();
    rewrite(&mut parts.headers, &header::SET_COOKIE, |cookie| sub_path.public_cookie(cookie));
    rewrite(&mut parts.headers, &header::LOCATION, |location| sub_path.public_location(location));
    let is_page = parts.headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
    if !is_page {
        return Response::from_parts(parts, body);
    }
    parts.headers.remove(header::CONTENT_LENGTH);
    let pieces = body.into_data_stream().map_ok(move |markup| sub_path.public_markup(&markup));
    Response::from_parts(parts, Body::from_stream(pieces))
}

/// Replaces each value of a header.
fn rewrite(headers: &mut HeaderMap, name: &HeaderName, change: impl Fn(&str) -> String) {
    let header::Entry::Occupied(mut entry) = headers.entry(name) else { return };
    for value in entry.iter_mut() {
        if let Ok(changed) = HeaderValue::try_from(change(&String::from_utf8_lossy(value.as_bytes()))) {
            *value = changed;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sub_path() -> SubPath {
        SubPath::from_path("/tools/metlog/").unwrap().unwrap()
    }

    #[test]
    fn a_path_must_be_plain() {
        assert_eq!(SubPath::from_path("/"), Ok(None));
        for path in ["metlog", "/a//b", "/a%20b", "/a\"b", "/a;b", "/a~b"] {
            assert_eq!(SubPath::from_path(path), Err(InvalidSubPath), "{path}");
        }
    }

    #[test]
    fn only_whole_parts_of_a_path_are_taken_off() {
        for (public, own) in [
            ("/tools/metlog", Some("/")),
            ("/tools/metlog?from=-1h", Some("/?from=-1h")),
            ("/tools/metlog/api/sql?query=/tools/metlog", Some("/api/sql?query=/tools/metlog")),
            ("http://example.org/tools/metlog/live", Some("http://example.org/live")),
            ("/tools/metlogs", None),
            ("/api/sql", None),
        ] {
            let found = sub_path().own_uri(&public.parse().unwrap());
            assert_eq!(found.map(|uri| uri.to_string()).as_deref(), own, "{public}");
        }
    }

    #[test]
    fn addresses_move_and_text_stays() {
        let moved = |markup: &str| String::from_utf8(sub_path().public_markup(markup.as_bytes()).to_vec()).unwrap();
        assert_eq!(
            moved(r#"<a href="/">x</a><form action="/login"><script src="/assets/a.js">"#),
            r#"<a href="/tools/metlog/">x</a><form action="/tools/metlog/login"><script src="/tools/metlog/assets/a.js">"#
        );
        for markup in [
            r#"<input value="/checkout" title="/checkout">"#,
            r##"<a href="https://example.org/"><a href="//example.org/"><a href="#top"><a href="?from=-1h">"##,
            "<td>&lt;a href=&quot;/checkout&quot;&gt;</td>",
        ] {
            assert_eq!(moved(markup), markup);
        }
    }

    #[test]
    fn servers_on_one_site_keep_their_sessions_apart() {
        let cookie = sub_path().public_cookie("__Host-metlog=mine; Path=/; Secure");
        assert_eq!(cookie, "__Host-metlog~tools~metlog=mine; Path=/; Secure");
        let sent = "__Host-metlog=root; __Host-metlog~other=theirs; __Host-metlog~tools~metlog=mine; metlog_zone=UTC";
        assert_eq!(sub_path().own_cookies(sent), "__Host-metlog~other=theirs; __Host-metlog=mine; metlog_zone=UTC");
    }
}
