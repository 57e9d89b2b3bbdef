//! Origin checks: a page on another site must not send requests with a user's credentials. Nor may the page reach a
//! server on loopback by making its own host name resolve to 127.0.0.1 (DNS rebinding).
use axum::http::{HeaderMap, Method, Uri, header};
use std::net::IpAddr;

/// The path prefixes of Prometheus's and Graphite's APIs, where a POST only reads, like a GET. Dashboards post long
/// queries there through their own server, which passes on the browser's `Origin`.
const QUERY_PATHS: [&str; 6] =
    ["/prometheus/api/v1/", "/render", "/metrics/", "/tags/findSeries", "/tags/autoComplete/", "/events/get_data"];

/// True for the paths that a dashboard's server requests on behalf of a browser.
pub(super) fn is_query_api(uri: &Uri) -> bool {
    QUERY_PATHS.iter().any(|path| uri.path().starts_with(path))
}

/// Returns the request's host, including any port, from the `Host` header or else from the URI.
fn host<'r>(uri: &'r Uri, headers: &'r HeaderMap) -> Option<&'r str> {
    let named = headers.get(header::HOST).map(|host| host.to_str().unwrap_or("?"));
    named.or_else(|| uri.authority().map(|authority| authority.as_str()))
}

fn without_port(host: &str) -> &str {
    match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.rsplit_once(':').map_or(host, |(host, _)| host),
    }
}

/// Whether the request's host is an IP address, `localhost` or one of `hosts`. Any other name that resolves to this
/// server may belong to an attacker's page.
pub(crate) fn is_for_us(uri: &Uri, headers: &HeaderMap, hosts: &[String]) -> bool {
    let Some(host) = host(uri, headers) else { return true };
    let name = without_port(host).trim_end_matches('.').to_ascii_lowercase();
    let is_known = |known: &String| known.trim_end_matches('.').eq_ignore_ascii_case(&name);
    name.parse::<IpAddr>().is_ok() || name == "localhost" || name.ends_with(".localhost") || hosts.iter().any(is_known)
}

/// Whether this is a cross-site request from a browser. Programs send none of the headers checked here, and so pass.
/// Following a link from another site is allowed too, since that only opens a page.
pub(crate) fn is_of_another_site(method: &Method, uri: &Uri, headers: &HeaderMap) -> bool {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    let only_reads = matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS);
    let is_query = *method == Method::POST && is_query_api(uri);
    match text("sec-fetch-site") {
        Some("same-origin" | "none") => false,
        Some(_) => {
            !(only_reads && text("sec-fetch-mode") == Some("navigate") && text("sec-fetch-dest") == Some("document"))
        }
        None if only_reads || is_query => false,
        None => text("origin").is_some_and(|origin| {
            let origin = origin.split_once("://").map(|(_, authority)| authority.to_ascii_lowercase());
            origin.is_none() || origin != host(uri, headers).map(str::to_ascii_lowercase)
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn other_names_are_not_ours() {
        let hosts = ["metlog.example.org".to_owned()];
        for (host, expected) in [
            ("127.0.0.1:5580", true),
            ("localhost:5580", true),
            ("LOCALHOST", true),
            ("a.localhost:1", true),
            ("[::1]:5580", true),
            ("metlog.example.org", true),
            ("Metlog.Example.org.:5580", true),
            ("evil.example.org:5580", false),
            ("localhost.evil.example.org", false),
            ("127.0.0.1.evil.example.org", false),
            ("evil.example.org:80:127.0.0.1", false),
            ("", false),
        ] {
            assert_eq!(is_for_us(&Uri::from_static("/"), &headers(&[("host", host)]), &hosts), expected, "{host}");
        }
        assert!(is_for_us(&Uri::from_static("/"), &HeaderMap::new(), &hosts), "no browser leaves it out");
        assert!(!is_for_us(&Uri::from_static("http://evil.example.org/"), &HeaderMap::new(), &hosts), "HTTP/2");
    }

    #[test]
    fn a_dashboards_server_may_post_only_queries() {
        let passed_on = headers(&[("host", "metlog:5580"), ("origin", "http://dashboards:8080")]);
        let is_refused =
            |path, headers: &HeaderMap| is_of_another_site(&Method::POST, &Uri::from_static(path), headers);
        for path in ["/prometheus/api/v1/query_range", "/render"] {
            assert!(!is_refused(path, &passed_on));
        }
        assert!(is_refused("/reports/-/new", &passed_on));
        assert!(is_refused("/render", &headers(&[("sec-fetch-site", "cross-site")])));
    }

    #[test]
    fn pages_of_other_sites_do_not_ask() {
        let foreign = |method: Method, pairs: &[(&'static str, &str)]| {
            let mut headers = headers(pairs);
            headers.insert("host", "127.0.0.1:5580".parse().unwrap());
            is_of_another_site(&method, &Uri::from_static("/api/sql"), &headers)
        };
        for (pairs, post, get) in [
            (&[][..], false, false),
            (&[("sec-fetch-site", "same-origin")], false, false),
            (&[("sec-fetch-site", "none")], false, false),
            (&[("sec-fetch-site", "cross-site")], true, true),
            (&[("sec-fetch-site", "same-site")], true, true),
            (
                &[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate"), ("sec-fetch-dest", "document")],
                true,
                false,
            ),
            (
                &[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate"), ("sec-fetch-dest", "iframe")],
                true,
                true,
            ),
            (
                &[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "no-cors"), ("sec-fetch-dest", "image")],
                true,
                true,
            ),
            (&[("origin", "http://127.0.0.1:5580")], false, false),
            (&[("origin", "http://127.0.0.1:8000")], true, false),
            (&[("origin", "https://evil.example.org")], true, false),
            (&[("origin", "null")], true, false),
        ] {
            assert_eq!((foreign(Method::POST, pairs), foreign(Method::GET, pairs)), (post, get), "{pairs:?}");
        }
    }
}
