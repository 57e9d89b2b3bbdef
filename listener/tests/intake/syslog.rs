//! Tests syslog over UDP, TCP and a Unix socket: the stored rows, the rejections, replay after a kill, and privacy
//! rules.
//!
//! A syslog message begins with its priority, which is 8 × facility + severity. So `<11>` is the facility `user` (1)
//! with severity 3, and `<30>` is `daemon` (3) with severity 6.
use super::privacy::objects;
use super::*;
use metlog_listener::config::Options;
use metlog_rules::privacy::{Action, Rule, Target};
use metlog_sink::AnySink;
use regex::Regex;
use serde_json::{Value, json};
use std::io::Write;
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;

/// Starts a listener that reads syslog timestamps without a time zone as times in `zone`.
fn start_in_zone(config: Config, zone: &str, store: &Store) -> Listener {
    let options = Options { syslog_time_zone: Some(zone.to_owned()), ..Options::default() };
    Listener::start(config, options, vec![AnySink::other(store.clone())], &tokio::runtime::Handle::current()).unwrap()
}

/// The stored messages as JSON objects, sorted by payload.
fn rows_by_payload(store: &Store) -> Vec<Value> {
    let mut rows: Vec<Value> = store.messages().iter().flat_map(objects).collect();
    rows.sort_by_key(|row| row["payload"].to_string());
    rows
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_with_another_zone_and_host_name_gives_the_same_rows() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let copy = folder.path().join("copy");
    store.down.store(true, Ordering::Relaxed);
    let listener = start_in_zone(config(&data), "Asia/Tokyo", &store);
    send(&address(&listener, "syslog"), ["<11>Mar  4 14:06:07 web app[7]: a", "b", ""]);
    UnixDatagram::unbound().unwrap().send_to(b"<30>Mar  4 14:06:07 cron: c", data.with_extension("syslog")).unwrap();
    let too_long = format!("<13>{}\n", "x".repeat(200_000));
    // Over TCP, a message either follows its length or ends with a newline. The last one is shorter than its length.
    let stream = ["7 <13>d\nd", &too_long, "<13>e\n", "99 <13>cut"].concat();
    TcpStream::connect(address(&listener, "syslog_tcp")).unwrap().write_all(stream.as_bytes()).unwrap();
    until("all messages are received", || listener.ledger().received == 8).await;
    super::damage::killed(&data, &copy);
    store.down.store(false, Ordering::Relaxed);
    assert_eq!(stop(&listener).await, 0);
    let reasons: Vec<_> = listener.ledger().rejected_by_reason.into_keys().collect();
    assert_eq!(reasons, ["empty", "line_cut_off", "message_too_long"]);
    assert_eq!(store.payloads(), ["a", "b", "c", "d\nd", "e"]);
    let live = rows_by_payload(&store);
    // Tokyo is nine hours ahead of UTC.
    assert!(live[0]["timestamp"].as_str().unwrap().ends_with("-03-04T05:06:07Z"), "{}", live[0]);
    let columns = |row: &Value| json!([row["hostname"], row["logger"], row["pid"], row["severity"], row["fields"]]);
    assert_eq!(columns(&live[0]), json!(["web", "app", 7, 3, {"facility": "user"}]));
    // The message `c` names no host, so it gets the listener's host name.
    assert_eq!(columns(&live[2]), json!(["host", "cron", 0, 6, {"facility": "daemon"}]));

    let replayed = Store::default();
    let restarted = start_in_zone(Config { hostname: "other".into(), ..config(&copy) }, "-05:00", &replayed);
    stop(&restarted).await;
    drop(restarted);
    assert_eq!(rows_by_payload(&replayed), live);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_masks_make_many_times_longer_is_stored() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let target = Target::Payload(Regex::new("7").unwrap());
    let privacy =
        vec![Rule { r#type: None, logger: None, service: None, target, action: Action::Mask("*".repeat(100)) }];
    let listener = start(Config { privacy, ..config(&folder.path().join("data")) }, &store);
    send(&address(&listener, "syslog"), [format!("<14>{}", "7 ".repeat(100))]);
    until("the message is received", || listener.ledger().received == 1).await;
    assert_eq!(stop(&listener).await, 0);
    assert_eq!(store.payloads(), [format!("{} ", "*".repeat(100)).repeat(100)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn privacy_rules_keep_secrets_out_of_the_journal() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    store.down.store(true, Ordering::Relaxed);
    let rule = |logger: Option<&str>, target, action| Rule {
        r#type: None,
        logger: logger.map(Into::into),
        service: None,
        target,
        action,
    };
    let privacy = vec![
        rule(Some("sudo"), Target::Message, Action::Drop),
        rule(None, Target::Fields(Regex::new(r"user@1\.email").unwrap()), Action::Drop),
        rule(None, Target::Payload(Regex::new("secret-[0-9]").unwrap()), Action::Mask("***".into())),
    ];
    let listener = start(Config { privacy, ..config(&data) }, &store);
    let messages = [
        r#"<14>1 2025-03-04T05:06:07Z web app - - [user@1 email="secret-a" id="5"] a secret-1"#,
        "<14>sudo: secret-b",
        "not syslog: secret-2",
    ];
    send(&address(&listener, "syslog"), messages);
    TcpStream::connect(address(&listener, "syslog_tcp")).unwrap().write_all(messages.join("\n").as_bytes()).unwrap();
    until("each message is received over UDP and TCP", || listener.ledger().received == 6).await;
    let journal: Vec<u8> = segments(&data).iter().flat_map(|segment| std::fs::read(segment).unwrap()).collect();
    let journal = String::from_utf8_lossy(&journal);
    assert!(journal.contains("a ***") && !journal.contains("secret"));
    store.down.store(false, Ordering::Relaxed);
    assert_eq!(stop(&listener).await, 0);
    assert_eq!(listener.ledger().rejected_by_reason["privacy"], 2, "both messages from `sudo` are dropped");
    assert_eq!(store.payloads(), ["a ***", "a ***", "not syslog: ***", "not syslog: ***"]);
    let row = &rows_by_payload(&store)[0];
    assert_eq!(row["fields"], json!({"facility": "user", "user@1.id": "5"}));
    assert_eq!(row["timestamp"], "2025-03-04T05:06:07Z");
}
