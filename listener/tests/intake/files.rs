//! Tests a listener that follows log files: each line is stored once despite kills and a full journal, and a very long
//! message is stored whole, whether it comes from a file or in fragments over UDP.
use super::damage::killed;
use super::*;
use metlog_listener::config::Options;
use metlog_logs::files::Input;
use metlog_logs::pack::{Origin, Packer};
use metlog_logs::parse::{self, Format};
use metlog_logs::record::Record;
use metlog_rules::privacy::{Action, Rule, Target};
use metlog_sink::AnySink;
use std::io::Write;

/// Starts a listener that follows the `.log` files in the folder of `log`.
fn follow(config: Config, log: &Path, store: &Store) -> Listener {
    let mut options = Options::default();
    let parse = parse::Options { format: Format::Auto, ..Default::default() };
    options.files = vec![Input { paths: vec![log.with_file_name("*.log")], parse, ..Input::default() }];
    Listener::start(config, options, vec![AnySink::other(store.clone())], &tokio::runtime::Handle::current()).unwrap()
}

/// Appends a line of JSON for each message.
fn append(log: &Path, messages: &[String]) {
    let lines = String::from_iter(messages.iter().map(|message| format!("{{\"msg\":\"{message}\"}}\n")));
    std::fs::File::options().append(true).create(true).open(log).unwrap().write_all(lines.as_bytes()).unwrap();
}

/// A configuration that masks the word `secret` in payloads, and accepts only datagrams that are signed with `key`.
fn masking(data: &Path, key: &SigningKey) -> Config {
    let target = Target::Payload(regex::Regex::new("secret").unwrap());
    let action = Action::Mask("*".into());
    Config {
        privacy: vec![Rule { r#type: None, logger: None, service: None, target, action }],
        keys: vec![key.clone()],
        ..config(data)
    }
}

/// A file's position says how far the file has been read, and is journaled together with the lines.
#[tokio::test(flavor = "multi_thread")]
async fn positions_survive_a_kill_and_the_removal_of_their_segment() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let [data, copy, log] = ["data", "copy", "app.log"].map(|name| folder.path().join(name));
    let messages = Vec::from_iter((10..40).map(|n| n.to_string()));
    let mut unsealed = config(&data);
    unsealed.journal.roll_after = Duration::from_secs(3_600);
    append(&log, &messages[..10]);
    let listener = follow(unsealed, &log, &Store::default());
    until("the first lines are journaled", || listener.ledger().received == 10).await;
    killed(&data, &copy);
    stop(&listener).await;
    // The first restart follows the kill. Before the second, the segments with the lines have been deleted.
    for end in [20, 30] {
        append(&log, &messages[end - 10..end]);
        let listener = follow(config(&copy), &log, &store);
        until("the lines are stored", || listener.ledger().stored >= end as u64).await;
        until("only the active segment is left", || segments(&copy).len() == 1).await;
        assert_eq!(stop(&listener).await, 0);
        assert_eq!(store.payloads(), messages[..end]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_wait_for_a_full_journal_and_leave_room_for_datagrams() {
    const LINES: u64 = 3_000;
    // A message of 1,000 bytes, the JSON around it, and a newline.
    const LINE_BYTES: u64 = 1_011;
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let log = folder.path().join("app.log");
    let mut config = config(&folder.path().join("data"));
    config.journal.budget_bytes = 2 << 20;
    let mut messages = Vec::from_iter((1_000..1_000 + LINES).map(|n| n.to_string().repeat(250)));
    append(&log, &messages);
    store.down.store(true, Ordering::Relaxed);
    let listener = follow(config, &log, &store);
    until("reading waits", || listener.files().is_waiting).await;
    let received = listener.ledger().received;
    let lag = listener.files().files[0].lag_bytes;
    assert_eq!(lag, (LINES - received) * LINE_BYTES);
    send(&address(&listener, "metlog"), [json(0)]);
    until("the datagram is accepted", || listener.ledger().received > received).await;
    store.down.store(false, Ordering::Relaxed);
    until("the rest of the file is read", || listener.files().files[0].lag_bytes == 0).await;
    assert_eq!((stop(&listener).await, listener.ledger().dropped), (0, 0));
    messages.push("p00000".into());
    assert!(store.payloads() == messages);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_messages_arrive_whole_under_signatures_and_privacy_rules() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let log = folder.path().join("app.log");
    let key = SigningKey { id: "k".into(), secret: b"key".to_vec() };
    // About 1 MB, which takes many fragments.
    let long = "a secret and more ".repeat(60_000);
    append(&log, std::slice::from_ref(&long));
    let listener = follow(masking(&folder.path().join("data"), &key), &log, &store);
    let batch = vec![Record { payload: long.clone(), timestamp: now(), ..Record::default() }];
    // Send the same message over UDP: signed, which is accepted, and then unsigned, which is rejected.
    for key in [Some(key), None] {
        let is_signed = key.is_some();
        let origin = Origin { sender: 7, key, ..Origin::default() };
        let sequence = 0;
        let fragments = Packer::new(&origin).encode(&batch, sequence, now()).unwrap();
        // UDP may lose a fragment, so repeat the fragments until the listener has them all.
        let mut endless = fragments.iter().cycle();
        until("the datagram is complete", || {
            send(&address(&listener, "metlog"), endless.next());
            if is_signed {
                listener.senders().len() == 1
            } else {
                listener.ledger().rejected_by_reason.contains_key("unsigned")
            }
        })
        .await;
    }
    until("the file's line and the signed message are stored", || listener.ledger().stored == 2).await;
    assert_eq!(stop(&listener).await, 0);
    assert!(store.payloads() == vec![long.replace("secret", "*"); 2]);
}
