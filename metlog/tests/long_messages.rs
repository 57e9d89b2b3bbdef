//! Tests of long messages and spans. The client batches messages into datagrams of `DATAGRAM_BYTES_DEFAULT` bytes. A
//! longer message gets a datagram of its own, up to UDP's limit, and must still arrive whole and in order.
#![allow(clippy::unwrap_used)]
use metlog::{Captured, Client, Config, Destination, Outcome};
use metlog_wire::limits::{DATAGRAM_BYTES_DEFAULT, DATAGRAM_BYTES_MAX};
use metlog_wire::v1::Datagram;
use std::net::UdpSocket;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A client that sends to memory, and the handle that reads what the client sent.
fn capturing(config: Config) -> (Client, Captured) {
    let (destination, captured) = Destination::capture();
    (Client::new(config.destination(destination).hostname("web1").statsd(false)).unwrap(), captured)
}

#[test]
fn long_and_short_messages_arrive_in_order() {
    for key in [None, Some("secret")] {
        let config = Config::default().queue_bytes(4 << 20);
        let (client, captured) = capturing(if let Some(key) = key { config.key("web", key) } else { config });
        // Every size around the limit of a batch, with short messages in between.
        let sizes = (1_300..1_500).chain([10_000, 65_000]).flat_map(|size| [size, size % 3]);
        let payloads: Vec<String> = sizes.map(|size| "x".repeat(size)).collect();
        for payload in &payloads {
            assert_eq!(client.send(["a"], payload), Outcome::Queued);
        }
        assert!(client.flush_timeout(TIMEOUT));
        assert!(captured.messages().into_iter().map(|message| message.payload).eq(payloads));
        for (sequence, bytes) in (0..).zip(captured.datagrams()) {
            let datagram = Datagram::decode(&bytes).unwrap();
            assert_eq!(datagram.header.sequence, sequence);
            assert!(bytes.len() <= DATAGRAM_BYTES_DEFAULT || datagram.messages().count() == 1);
            assert!(key.is_none_or(|key| datagram.verify(key.as_bytes()).is_ok()));
        }
    }
}

#[test]
fn the_longest_message_fills_a_udp_datagram() {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let config = Config::default().destination(socket.local_addr().unwrap()).key("web", "secret").statsd(false);
    let client = Client::new(config).unwrap();
    let text = "x".repeat(DATAGRAM_BYTES_MAX);
    // Try ever shorter payloads. The first that is not oversize is the only one that is sent.
    let longest = (0..text.len()).rfind(|&size| client.send(["a"], &text[..size]) != Outcome::Oversize).unwrap();
    let mut bytes = vec![0; 1 << 17];
    assert_eq!(socket.recv(&mut bytes).unwrap(), DATAGRAM_BYTES_MAX);
    let datagram = Datagram::decode(&bytes[..DATAGRAM_BYTES_MAX]).unwrap();
    assert_eq!(datagram.messages().next().unwrap().unwrap().payload.len(), longest);
    assert!(longest > 65_000);
}

#[test]
fn a_configured_datagram_size_is_a_hard_limit() {
    let (client, _) = capturing(Config::default().datagram_bytes(DATAGRAM_BYTES_DEFAULT));
    assert_eq!(client.send(["a"], "x".repeat(1_500)), Outcome::Oversize);
}

#[test]
fn a_span_is_shortened_only_beyond_the_largest_datagram() {
    let (client, captured) = capturing(Config::default());
    for size in [5_000, 70_000] {
        client.span("failed").attribute("exception.stacktrace", "x".repeat(size).as_str());
    }
    assert!(client.flush_timeout(TIMEOUT));
    let spans = captured.spans();
    let kept_attributes: Vec<_> = spans.iter().map(|span| span.attributes.len()).collect();
    assert_eq!(kept_attributes, [1, 0]);
    // `dropped` counts attributes, events and links, in that order.
    let dropped_attributes: Vec<_> = spans.iter().map(|span| span.dropped[0]).collect();
    assert_eq!(dropped_attributes, [0, 1]);
}
