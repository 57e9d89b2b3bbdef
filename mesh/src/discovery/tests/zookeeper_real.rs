//! Tests against a real ZooKeeper. A script starts the server, names it in `METLOG_TEST_ZOOKEEPER`, and simulates the
//! older system's agents. One test needs no server.
use super::*;
use crate::discovery::zookeeper::{Config, ZooKeeper};
use crate::node::{PROTOCOL_GRPC, PROTOCOL_LABEL};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use zookeeper_client::Client;

/// Relays connections to `server`. Returns the relay's address, and a switch that cuts all connections while it is on.
async fn relay(server: String) -> (String, watch::Sender<bool>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (switch, is_cut) = watch::channel(false);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let server = server.clone();
            let mut is_cut = is_cut.clone();
            tokio::spawn(async move {
                let copy =
                    async { tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(server).await?).await };
                tokio::select! {
                    biased;
                    _ = is_cut.wait_for(|is_cut| *is_cut) => (),
                    _ = copy => (),
                }
            });
        }
    });
    (address, switch)
}

#[tokio::test]
async fn without_a_server_nothing_is_yielded() {
    let config =
        Config { servers: "127.0.0.1:1".into(), connect_timeout: Duration::from_millis(200), ..Config::default() };
    let mut discovery = ZooKeeper::new(&identity("a", 1), config);
    assert!(
        tokio::time::timeout(Duration::from_secs(2), discovery.next()).await.is_err(),
        "the age of the view must grow"
    );
}

/// Two new agents and a simulated old one all see each other. One new agent is cut off until its session expires, and
/// must then register again. When that agent leaves, its registration is removed at once.
#[tokio::test]
#[ignore = "needs ZooKeeper: `cargo xtask test mesh` runs it"]
async fn old_and_new_agents_see_each_other_in_a_real_zookeeper() {
    let servers = std::env::var("METLOG_TEST_ZOOKEEPER").expect("METLOG_TEST_ZOOKEEPER names a server");
    let root = std::env::var("METLOG_TEST_ZOOKEEPER_ROOT").expect("METLOG_TEST_ZOOKEEPER_ROOT names a znode");
    let (relayed, is_cut) = relay(servers.clone()).await;
    let short = Duration::from_secs(10);
    let long = Duration::from_secs(60);
    let config = Config { servers: servers.clone(), root: root.clone(), session_timeout: long, ..Config::default() };
    let mut b = ZooKeeper::new(&identity("b", 7002), config.clone());
    let mut a = ZooKeeper::new(&identity("a", 7001), Config { servers: relayed, session_timeout: short, ..config });
    until(&mut a, "a sees the old one", |view| view.nodes.len() == 2).await;
    let of_b = until(&mut b, "b sees both", |view| view.nodes.len() == 3).await;
    let of_a = until(&mut a, "a sees both", |view| view.nodes.len() == 3).await;
    let old = Client::connector().with_session_timeout(long).connect(&servers).await.unwrap();
    let folder = format!("/{root}/heart_beat_nodes");
    for view in [of_a, of_b] {
        let found = view.node("127.0.0.1:4000").unwrap();
        assert_eq!((found.labels[PROTOCOL_LABEL].as_str(), found.address.port()), (PROTOCOL_GRPC, 4000));
    }
    // Read the registry as an old agent does: every name must follow its library's rule, and every payload must have
    // the old keys.
    let (children, _) = old.get_children(&folder).await.unwrap();
    let ours: Vec<&String> = children.iter().filter(|child| child.contains(":700")).collect();
    assert_eq!(ours.len(), 2);
    for child in ours {
        let (guid, rest) = child.strip_prefix("_c_").unwrap().split_once('-').unwrap();
        let (address, sequence) = rest.split_at(rest.len() - 10);
        assert!(guid.len() == 32 && guid.bytes().all(|byte| byte.is_ascii_hexdigit()), "{child}");
        assert!(address.starts_with("127.0.0.1:700") && sequence.bytes().all(|byte| byte.is_ascii_digit()), "{child}");
        let (data, _) = old.get_data(&format!("{folder}/{child}")).await.unwrap();
        let value: serde_json::Value = serde_json::from_slice(&data).unwrap();
        assert_eq!((value["My_address"].as_str(), value["Poll_interval"].as_i64()), (Some("127.0.0.1"), Some(10_000)));
    }
    is_cut.send_replace(true);
    until(&mut b, "a is lost", |view| view.node("a").is_some_and(|node| node.state == State::Lost)).await;
    is_cut.send_replace(false);
    until(&mut a, "a registers again", |view| view.nodes.len() == 3).await;
    until(&mut b, "and is back", |view| view.node("a").is_some_and(|node| node.state == State::Joining)).await;
    a.leave().await;
    until(&mut b, "a is gone at once", |view| view.node("a").is_some_and(|node| node.state == State::Lost)).await;
}
