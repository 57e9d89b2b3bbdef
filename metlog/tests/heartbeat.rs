//! Tests the heartbeats that a client sends, by receiving them on a UDP socket.
//!
//! A client sends heartbeats when it is idle, flushed or closed. A heartbeat has `next`, the sequence number of the
//! client's next datagram, and `dropped`, the number of messages that the client has dropped.
#![allow(clippy::unwrap_used)]
use metlog::{Client, Config, Outcome};
use metlog_wire::v1::{Datagram, Heartbeat};
use std::net::UdpSocket;
use std::time::{Duration, Instant};

/// A timeout that outlasts the stalls of a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A received datagram: either the header of one with messages, or a heartbeat.
#[derive(Debug, PartialEq, Clone, Copy)]
enum Seen {
    Messages { sender: u64, sequence: u64 },
    Heartbeat(Heartbeat),
}

/// A socket that stands in for the listener, and a configuration that sends to the socket.
fn listener() -> (UdpSocket, Config) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let config = Config::default().destination(socket.local_addr().unwrap()).statsd(false);
    (socket, config.flush_timeout(TIMEOUT).exit_timeout(TIMEOUT))
}

fn receive(socket: &UdpSocket) -> Seen {
    let mut bytes = [0; 2_048];
    let length = socket.recv(&mut bytes).unwrap();
    let datagram = Datagram::decode(&bytes[..length]).unwrap();
    match datagram.heartbeat {
        Some(heartbeat) => Seen::Heartbeat(heartbeat),
        None => Seen::Messages { sender: datagram.header.sender, sequence: datagram.header.sequence },
    }
}

/// Scenario: a client sends one message and falls silent; nobody flushes.
/// Guarantees: the client sends several heartbeats, and its next datagram continues the sequence numbers.
#[test]
fn an_idle_client_sends_heartbeats() {
    let (socket, config) = listener();
    let client = Client::new(config).unwrap();
    client.send(["a"], "first");
    let Seen::Messages { sender, sequence: 0 } = receive(&socket) else { panic!("the message comes first") };
    let after_first = Seen::Heartbeat(Heartbeat { sender, next: 1, dropped: 0 });
    assert_eq!([receive(&socket), receive(&socket)], [after_first, after_first]);
    assert_eq!(client.send(["a"], "x".repeat(70_000)), Outcome::Oversize);
    client.send(["a"], "second");
    // Skip any heartbeats that were sent before the second message.
    let mut seen = receive(&socket);
    while seen == after_first || seen == Seen::Heartbeat(Heartbeat { sender, next: 1, dropped: 1 }) {
        seen = receive(&socket);
    }
    assert_eq!(seen, Seen::Messages { sender, sequence: 1 }, "a heartbeat uses up no sequence number");
    assert_eq!(receive(&socket), Seen::Heartbeat(Heartbeat { sender, next: 2, dropped: 1 }));
    assert_eq!(client.stats().datagrams, 2, "a heartbeat is not counted");
}

/// Scenario: a client that has sent nothing is flushed; then it sends, and is flushed and dropped.
/// Guarantees: no heartbeat precedes the first datagram; one has been sent when `flush` returns, and three follow all
/// datagrams when the client is dropped.
#[test]
fn flushing_and_closing_send_heartbeats() {
    let (socket, config) = listener();
    let client = Client::new(config.datagram_bytes(256)).unwrap();
    assert!(client.flush());
    for _ in 0..20 {
        client.send(["a"], "x".repeat(100));
    }
    assert!(client.flush());
    let datagrams = client.stats().datagrams;
    let Seen::Messages { sender, sequence: 0 } = receive(&socket) else { panic!("the first datagram comes first") };
    let heartbeat = |next| Seen::Heartbeat(Heartbeat { sender, next, dropped: 0 });
    for sequence in 1..datagrams {
        // If this thread stalled between two messages, the idle client has sent heartbeats in between.
        let seen = std::iter::repeat_with(|| receive(&socket)).find(|seen| *seen != heartbeat(sequence));
        assert_eq!(seen, Some(Seen::Messages { sender, sequence }));
    }
    socket.set_nonblocking(true).unwrap();
    assert_eq!(receive(&socket), heartbeat(datagrams), "a heartbeat was sent before `flush` returned");
    socket.set_nonblocking(false).unwrap();
    let begun = Instant::now();
    client.send(["a"], "last");
    drop(client);
    // If closing took 100 ms, the client was idle long enough to send further heartbeats.
    let stalled = begun.elapsed() >= Duration::from_millis(100);
    let mut seen = receive(&socket);
    while seen == heartbeat(datagrams) {
        seen = receive(&socket);
    }
    assert_eq!(seen, Seen::Messages { sender, sequence: datagrams });
    let closing_heartbeats = [receive(&socket), receive(&socket), receive(&socket)];
    assert_eq!(closing_heartbeats, [heartbeat(datagrams + 1); 3]);
    socket.set_nonblocking(true).unwrap();
    while stalled && socket.peek(&mut [0; 8]).is_ok() {
        assert_eq!(receive(&socket), heartbeat(datagrams + 1));
    }
    assert!(socket.recv(&mut [0; 8]).is_err(), "a closed client sends nothing more");
}

#[test]
fn heartbeats_are_signed_like_messages() {
    let (socket, config) = listener();
    let client = Client::new(config.key("k1", "secret")).unwrap();
    client.send(["a"], "b");
    assert!(client.flush());
    let mut bytes = [0; 2_048];
    for is_heartbeat in [false, true] {
        let length = socket.recv(&mut bytes).unwrap();
        let datagram = Datagram::decode(&bytes[..length]).unwrap();
        assert_eq!((datagram.heartbeat.is_some(), datagram.verify(b"secret")), (is_heartbeat, Ok(())));
    }
}

#[test]
fn heartbeats_give_the_causes_of_drops() {
    let (socket, config) = listener();
    let statsd = UdpSocket::bind("127.0.0.1:0").unwrap();
    let client = Client::new(config.statsd(true).statsd_destination(statsd.local_addr().unwrap())).unwrap();
    assert_eq!(client.send(["a"], "x".repeat(70_000)), Outcome::Oversize);
    assert_eq!([client.gauge("a", f64::NAN), client.gauge("b", f64::NAN)], [Outcome::Dropped; 2]);
    assert!(client.flush());

    let mut bytes = [0; 2_048];
    let mut next_report = || {
        let length = socket.recv(&mut bytes).unwrap();
        Datagram::decode(&bytes[..length]).unwrap().report
    };
    assert_eq!(next_report(), None, "the datagram with the total comes first");
    assert_eq!(next_report().unwrap().drops.counts(), [0, 1, 2, 0]);
}
