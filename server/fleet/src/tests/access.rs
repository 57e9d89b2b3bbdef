//! Tests tokens, TLS, readers' restrictions, and false announcements. Every address here is one of the test's own
//! servers.
use super::queries::Spy;
use super::*;
use crate::{TlsConfig, Token};

pub(super) const SECRET: &str = "0123456789abcdef";

pub(super) fn with_token(secret: &str, network: &str) -> Config {
    Config { token: Token::new(secret), networks: vec![network.parse().unwrap()], ..config() }
}

/// Asserts that a server with this configuration sees no rows, and returns the reason why its result is partial.
pub(super) async fn refusal(warehouse: &Warehouse, config: Config) -> String {
    let (rows, partial) = query(&warehouse.server(config), ALL).await;
    assert_eq!(rows, [""; 0]);
    partial.unwrap()
}

#[tokio::test]
async fn token_goes_only_to_configured_networks_and_must_match() {
    let warehouse = Warehouse::new();
    let own = Config { listen: "127.0.0.2:0".parse().unwrap(), ..with_token(SECRET, "127.0.0.0/8") };
    warehouse.start(Warehouse::fake("a", &["a1"]), Options { config: own.clone(), ..Options::default() }).await;
    assert_eq!(complete(&warehouse.server(own), ALL).await, ["a1"]);
    for without_token in [config(), with_token(SECRET, "127.0.0.1/32")] {
        assert!(refusal(&warehouse, without_token).await.contains("it requires fleet.token"));
    }
    let other = with_token("0123456789abcdeX", "127.0.0.0/8");
    assert!(refusal(&warehouse, other).await.contains("it has another fleet.token"));
}

#[tokio::test]
async fn protected_listener_without_a_token_serves_nobody() {
    let warehouse = Warehouse::new();
    warehouse.start(Warehouse::fake("a", &["a1"]), Options { is_protected: true, ..Options::default() }).await;
    for config in [config(), with_token(SECRET, "127.0.0.0/8")] {
        assert_eq!(complete(&warehouse.server(config), ALL).await, [""; 0]);
    }
}

#[tokio::test]
async fn restriction_to_loggers_is_applied_by_the_peer() {
    let warehouse = Warehouse::new();
    warehouse.listener("peer", &["a1", "b1", "b2"]).await;
    let spy = Spy::new(warehouse.fleet(config()));
    let server = warehouse.engine(spy.clone(), None);
    let reader = Permissions::reader("r", Some(vec!["a".to_owned()]));
    for (sql, expected) in [(ALL, "a1"), ("select hostname || logger from senders", "peera")] {
        assert_eq!(query_as(&server, sql, &reader).await, (vec![expected.to_owned()], None));
        assert_eq!(spy.transferred().0, 1, "{sql}");
    }
    assert_eq!(complete(&server, "select logger from senders").await, ["a", "b"]);
    let error = server.query_within("select * from listeners", &reader, PATIENCE, false).await.err().unwrap();
    assert_eq!(error.kind, metlog_engine::ErrorKind::Sql);
}

#[tokio::test]
async fn tls_verifies_the_peer_and_is_never_skipped() {
    let warehouse = Warehouse::new();
    let folder = tempfile::tempdir().unwrap();
    let [(certificate, key), (stranger, _)] = ["own", "stranger"].map(|name| {
        let made = rcgen::generate_simple_self_signed(["fleet.test".to_owned(), "127.0.0.1".to_owned()]).unwrap();
        let certificate = folder.path().join(name);
        let key = folder.path().join(format!("{name}.key"));
        std::fs::write(&certificate, made.cert.pem()).unwrap();
        std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
        (certificate, key)
    });
    let trusting = |ca: &std::path::Path, name: Option<&str>| Config {
        tls: Some(TlsConfig { ca: ca.to_owned(), name: name.map(str::to_owned) }),
        ..config()
    };
    let tls = Tls::load(&certificate, &key).ok();
    warehouse.start(Warehouse::fake("a", &["a1"]), Options { tls, ..Options::default() }).await;
    for name in [None, Some("fleet.test")] {
        assert_eq!(complete(&warehouse.server(trusting(&certificate, name)), ALL).await, ["a1"]);
    }
    for wrong in [trusting(&certificate, Some("other.test")), trusting(&stranger, None)] {
        assert!(refusal(&warehouse, wrong).await.contains("certificate"));
    }
    warehouse.listener("a", &["a1"]).await;
    assert!(refusal(&warehouse, trusting(&certificate, None)).await.contains("listener a"));
}

#[tokio::test]
async fn false_announcements_duplicate_and_hide_nothing() {
    let warehouse = Warehouse::new();
    warehouse.listener("a", &["a1"]).await;
    Warehouse::fake("b", &["b1"]).store(&warehouse.store).await;
    let server = warehouse.server(config());
    let real = warehouse.announcement("a").await;
    let mut renamed = real.clone();
    renamed["name"] = "b".into();
    let mut by_host_name = renamed.clone();
    by_host_name["address"] = "localhost:1".into();
    for (text, why) in [
        (renamed.to_string(), "another process has its address now"),
        (real.to_string(), "it is that of another listener"),
        (by_host_name.to_string(), "invalid socket address"),
        (" ".repeat(1 << 20), "larger than"),
        ("{".to_owned(), "its announcement cannot be read"),
    ] {
        warehouse.announce("b", text).await;
        let (rows, partial) = query(&server, ALL).await;
        assert_eq!(rows, ["a1", "b1"]);
        assert!(partial.as_ref().unwrap().contains(why), "{partial:?}");
    }
}

#[tokio::test]
async fn loopback_of_another_host_is_listed_but_not_contacted() {
    let warehouse = Warehouse::new();
    let peer = warehouse.listener("a", &["a1"]).await;
    let mut announcement = warehouse.announcement("a").await;
    announcement["host"] = "another".into();
    warehouse.announce("a", announcement).await;
    let calls = peer.calls.load(Ordering::SeqCst);
    assert_eq!(complete(&warehouse.server(config()), ALL).await, [""; 0]);
    assert_eq!(states(&warehouse.fleet(config())).await, [("a".to_owned(), State::Isolated, 1)]);
    assert_eq!(peer.calls.load(Ordering::SeqCst), calls);
}
