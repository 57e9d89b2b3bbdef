//! Tests that the Rust client's loss accounting is exact: when the listener is killed or the client's queue overflows,
//! the server's counts of received, lost and dropped messages add up to the number that the program sent. If the client
//! itself is killed, that holds up to its last flush.
use crate::running::{Running, flush, until};
use metlog::{Client, Config, Outcome};
use serde_json::json;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

/// Large enough that each message gets its own datagram, so lost datagrams equal lost messages.
const PAYLOAD_BYTES: usize = 900;
/// The environment variable that tells the child process where to send.
const CHILD: &str = "METLOG_TEST_LOSS_TO";

fn client(to: &str) -> Config {
    Config::default().destination(to).statsd(false).logger("loss")
}

fn put(client: &Client, count: usize) -> usize {
    let payload = "x".repeat(PAYLOAD_BYTES);
    for n in 0..count {
        assert_eq!(client.send(["n"], &payload), Outcome::Queued);
        if n % 20 == 19 {
            flush(client);
        }
    }
    flush(client);
    count
}

/// Returns the ledger's count `received`, the senders' gaps of any cause, and the ledger's `dropped_by_clients`.
fn counted(of: &Running) -> [u64; 3] {
    let ledger = of.ledger();
    let senders: Vec<serde_json::Value> = serde_json::from_str(&of.get("/api/senders").1).unwrap();
    let gaps = senders.iter().map(|sender| sender["lost"].as_u64().unwrap()).sum();
    [ledger["received"].as_u64().unwrap(), gaps, ledger["dropped_by_clients"].as_u64().unwrap()]
}

#[test]
fn a_listener_that_is_killed_and_started_again() {
    let mut listener = Running::restartable();
    let client = Client::new(client(&listener.address("metlog"))).unwrap();
    let mut called = put(&client, 200);
    until("all is received", || counted(&listener) == [200, 0, 0]);
    listener.signal("KILL");
    listener.wait();
    called += put(&client, 60);
    listener.start_again("");
    called += put(&client, 100);
    until("it adds up", || counted(&listener)[..2].iter().sum::<u64>() == called as u64);
    let [received, lost, dropped] = counted(&listener);
    assert!((60..=61).contains(&lost) && dropped == 0, "{lost}: one more where the kernel told of the one before");
    let stats = client.stats();
    assert_eq!((stats.queued, stats.datagrams, stats.dropped), (360, 360, 0));
    assert_eq!(listener.query("select count(*) as n from messages where logger = 'loss'"), json!([{ "n": received }]));
}

/// Guarantees: listener and client count queue overflows and oversized messages identically, including the last one.
#[test]
fn a_full_queue_and_what_is_too_large() {
    let listener = Running::up("");
    let config = client(&listener.address("metlog")).queue_bytes(16_384);
    let client = Client::new(config).unwrap();
    let payload = "x".repeat(PAYLOAD_BYTES);
    let mut outcomes: Vec<Outcome> = (0..2_000).map(|_| client.send(["n"], &payload)).collect();
    outcomes.push(client.send(["n"], "x".repeat(20_000))); // fits a datagram, but not the queue
    outcomes.push(client.send(["n"], "x".repeat(70_000)));
    outcomes.push(client.message("x").field("f", "x".repeat(70_000)).send());
    flush(&client); // now there is room again
    client.span("large").attribute("a", "x".repeat(70_000).as_str()); // sent, without its attribute
    flush(&client);
    let of = |outcome| outcomes.iter().filter(|of| **of == outcome).count() as u64;
    let queued = of(Outcome::Queued) + 1;
    let dropped = of(Outcome::Dropped) + of(Outcome::Oversize);
    assert_eq!((queued + dropped, of(Outcome::Oversize)), (2_004, 2), "nothing else became of any");
    let stats = client.stats();
    assert_eq!((stats.queued, stats.dropped, stats.oversize), (queued, dropped, 2));
    assert!(of(Outcome::Dropped) > 0, "the queue was never full");
    until("it adds up", || counted(&listener).iter().sum::<u64>() == 2_004);
    assert_eq!(counted(&listener)[2], dropped);
    let causes = json!({"queue_full": dropped - 2, "too_large": 2});
    until("the causes are reported", || listener.ledger()["dropped_by_clients_by_reason"] == causes);
}

/// The child process that gets killed; does nothing unless spawned for that purpose.
#[test]
#[ignore = "not a test, but the entry point of another test's child process"]
fn child() {
    let Ok(to) = std::env::var(CHILD) else { return };
    let client = Client::new(client(&to)).unwrap();
    println!("\nflushed {}", put(&client, 100));
    let payload = "x".repeat(PAYLOAD_BYTES);
    loop {
        client.send(["n"], &payload);
        std::thread::sleep(std::time::Duration::from_micros(100));
    }
}

/// Guarantees: when a client is killed, everything up to its last flush is counted as received or lost. Messages that
/// were still queued are not counted.
#[test]
fn a_client_that_is_killed() {
    let listener = Running::up("");
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "client_loss::child", "--nocapture", "--ignored"]).env(CHILD, listener.address("metlog"));
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let flushed = lines.map_while(Result::ok).find_map(|line| line.strip_prefix("flushed ")?.parse::<u64>().ok());
    until("more is received", || counted(&listener)[0] > flushed.unwrap());
    child.kill().unwrap();
    child.wait().unwrap();
    // The listener may still be reading, so accept the sender's row only if the ledger is the same before and after.
    let mut ledger = counted(&listener);
    let mut last = json!(null);
    until("nothing more comes", || {
        last = listener.query("select datagrams, lost, dropped from senders");
        std::mem::replace(&mut ledger, counted(&listener)) == ledger
    });
    let [received, lost, _] = ledger;
    let count = |name: &str| last[0][name].as_u64().unwrap();
    assert_eq!(received + lost, count("datagrams") + count("lost"), "each message has a datagram of its own");
    assert!(received + lost > flushed.unwrap(), "{received} and {lost}");
}
