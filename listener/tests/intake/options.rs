//! Tests the options that say who may send: the CORS origins for web pages, and the mode and group of Unix sockets.
use super::otlp::{JSON, post, with_otlp};
use super::*;
use metlog_listener::StartError;
use metlog_listener::config::{Options, UnixPermissions};
use metlog_sink::AnySink;
use std::io::{Read, Write};
use std::os::unix::fs::MetadataExt;

/// The origin of every request.
const SHOP: &str = "https://shop.example";
/// The response header that permits that origin.
const ALLOWED: &str = "access-control-allow-origin: https://shop.example";
/// The number of Unix sockets that the formats have in total.
const UNIX_SOCKETS: usize = 5;

/// Starts a listener with the default options, as changed by `set`.
fn start_with(config: Config, set: impl FnOnce(&mut Options)) -> Result<Listener, StartError> {
    let mut options = Options::default();
    set(&mut options);
    Listener::start(config, options, vec![AnySink::other(Store::default())], &tokio::runtime::Handle::current())
}

/// The lower-cased response to a request without a body.
fn exchange(to: &str, method: &str, path: &str, headers: &str) -> String {
    let mut stream = std::net::TcpStream::connect(to).unwrap();
    let mut response = String::new();
    write!(stream, "{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{headers}\r\n\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();
    response.to_lowercase()
}

#[tokio::test(flavor = "multi_thread")]
async fn cors_opens_only_posts_and_only_to_listed_origins() {
    for (origins, is_allowed) in
        [(&[][..], false), (&["https://shop.example.org"], false), (&["http://a", SHOP], true), (&["*"], true)]
    {
        let folder = tempfile::tempdir().unwrap();
        let set = |options: &mut Options| options.cors_origins = origins.iter().map(|text| text.to_string()).collect();
        let listener = start_with(with_otlp(&folder.path().join("data")), set).unwrap();
        listener.serve_zipkin_reads(axum::Router::new().fallback(axum::routing::get(|| async { "private" })));
        for (server, path, valid_body) in [("otlp_http", "/v1/logs", b"{}"), ("zipkin", "/api/v2/spans", b"[]")] {
            let to = address(&listener, server);
            let asks = "Access-Control-Request-Method: POST\r\nAccess-Control-Request-Headers: content-type,x-team";
            let preflight = exchange(&to, "OPTIONS", path, &format!("Origin: {SHOP}\r\n{asks}"));
            for part in ["http/1.1 204", ALLOWED, "access-control-allow-headers: content-type,x-team"] {
                assert_eq!(preflight.contains(part), is_allowed, "{origins:?} {part}: {preflight}");
            }
            // A permitted page may read the response, even if its request is rejected.
            for (body, is_accepted) in [(valid_body, true), (b"{[", false)] {
                let (status, head, _) = post(&to, path, &format!("{JSON}\r\nOrigin: {SHOP}"), body);
                assert_eq!((status < 300, head.contains(ALLOWED)), (is_accepted, is_allowed), "{origins:?}: {head}");
            }
        }
        // No origin may read stored spans.
        for path in ["/api/v2/spans", "/api/v2/services"] {
            let read = exchange(&address(&listener, "zipkin"), "GET", path, &format!("Origin: {SHOP}"));
            assert!(read.ends_with("private") && !read.contains("access-control"), "{read}");
        }
        stop(&listener).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_unix_socket_gets_the_configured_mode_and_group() {
    let folder = tempfile::tempdir().unwrap();
    let own = folder.path().metadata().unwrap();
    // Only root may choose a group that it is not a member of.
    let group = if own.uid() == 0 { 4321 } else { own.gid() };
    // The configured mode, the configured group, and the mode that the sockets must have.
    let cases = [(Some(0o666), None, 0o666), (None, Some(group), 0o660), (Some(0o620), Some(group), 0o620)];
    for (nth, (mode, group, expected_mode)) in cases.into_iter().enumerate() {
        let config = config(&folder.path().join(format!("data{nth}")));
        let unix = UnixPermissions { mode, group: group.map(|id| id.to_string()) };
        let listener = start_with(config.clone(), |options| options.unix = unix).unwrap();
        let socket_files = config.sockets.iter().filter_map(|listen| match &listen.at {
            At::Path(path) => path.metadata().ok(),
            At::Addresses(_) => None,
        });
        let found: Vec<_> = socket_files.map(|file| (file.mode() & 0o7777, file.gid())).collect();
        assert_eq!(found, [(expected_mode, group.unwrap_or(own.gid())); UNIX_SOCKETS]);
        stop(&listener).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_unix_group_prevents_the_start() {
    let folder = tempfile::tempdir().unwrap();
    let set = |options: &mut Options| options.unix.group = Some("no-such-group".into());
    let error = start_with(config(&folder.path().join("data")), set).unwrap_err().to_string();
    assert!(error.contains("unix socket") && error.contains("cannot find the group `no-such-group`"), "{error}");
}
