//! Prefixes each syslog message with its arrival time, time zone and sender. A replay of the journal needs these to
//! decode a message that lacks its own.
use crate::pipeline::Source;
use crate::undated::{Protocol, UndatedSenders};
use metlog_formats::{Arrival, syslog};
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

/// A batch of messages, each prefixed with its [`Arrival`].
#[derive(Debug, Clone)]
pub struct Arrivals {
    zone: Arc<str>,
    /// The name used for senders on this host.
    hostname: Arc<str>,
    /// The most recent remote sender, with its address cached as text.
    last_peer: Option<(IpAddr, String)>,
    /// The prefixed messages, one after another.
    bytes: Vec<u8>,
    /// Each message's range in `bytes`, and its sender.
    datagrams: Vec<(Range<usize>, Source)>,
}

impl Arrivals {
    pub fn new(zone: &str, hostname: &str) -> Arrivals {
        Arrivals {
            zone: zone.into(),
            hostname: hostname.into(),
            last_peer: None,
            bytes: Vec::new(),
            datagrams: Vec::new(),
        }
    }

    /// Adds a message that arrived at `time`, in µs since 1970 UTC. A message without a time of its own is counted in
    /// `undated`.
    pub fn push(&mut self, message: &[u8], source: Source, time: i64, undated: &UndatedSenders) {
        if !syslog::has_time(message) && !message.trim_ascii().is_empty() {
            undated.add(Protocol::Syslog, source, 1);
        }
        let host = match source.map(|source| source.ip().to_canonical()).filter(|ip| !ip.is_loopback()) {
            None => &*self.hostname,
            Some(ip) => {
                // Format the address only if the sender differs from the last one.
                if self.last_peer.as_ref().is_some_and(|(last, _)| *last != ip) {
                    self.last_peer = None;
                }
                let (_, text) = self.last_peer.get_or_insert_with(|| (ip, ip.to_string()));
                text.as_str()
            }
        };
        let start = self.bytes.len();
        Arrival { time, zone: &self.zone, host }.write(message, &mut self.bytes);
        self.datagrams.push((start..self.bytes.len(), source));
    }

    /// The memory that the batch takes.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(self.datagrams.as_slice())
    }

    pub fn datagrams(&self) -> impl Iterator<Item = (&[u8], Source)> + Clone {
        self.datagrams.iter().map(|(range, source)| (&self.bytes[range.clone()], *source))
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.datagrams.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_formats::describe;

    #[test]
    fn a_message_without_a_host_gets_its_senders() {
        let mut arrivals = Arrivals::new("UTC", "here");
        for source in ["192.0.2.1:1", "192.0.2.1:2", "[::ffff:192.0.2.2]:1", "[2001:db8::1]:1", "127.0.0.1:1", "unix"] {
            arrivals.push(b"<13>text", source.parse().ok(), 0, &UndatedSenders::default());
        }
        let host = |(datagram, _)| describe(syslog::CODE, datagram).unwrap()[0]["hostname"].clone();
        let hosts: Vec<_> = arrivals.datagrams().map(host).collect();
        assert_eq!(hosts, ["192.0.2.1", "192.0.2.1", "192.0.2.2", "2001:db8::1", "here", "here"]);
    }
}
