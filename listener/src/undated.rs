//! Counts undated lines for each file and sender. An undated line has no readable time, and gets the time of reading.
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

/// How many senders are counted separately.
const SENDERS_MAX: usize = 100;

/// The lines of one file or sender that got the time of reading, since the listener started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Undated {
    /// A path, or a protocol and an address.
    pub source: String,
    /// The number of undated lines. Lines that were joined into one message count as one.
    pub lines: u64,
    /// The setting that would help.
    pub advice: String,
}

impl fmt::Display for Undated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Undated { source, lines, advice } = self;
        write!(f, "{source}: {lines} line{} got the time of reading: {advice}", if *lines == 1 { "" } else { "s" })
    }
}

/// How lines were sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    Syslog,
    Http,
    Shipper,
}

impl Protocol {
    fn name_and_advice(self) -> (&'static str, &'static str) {
        match self {
            Protocol::Syslog => (
                "syslog",
                "have the sender use RFC 5424 and set its clock; without a header, a leading `name:` or `name[pid]:` \
                 is taken for the logger, so set `ident` in Python's SysLogHandler",
            ),
            Protocol::Http => {
                ("/api/messages", "send `format=auto`, and lines that start with a time or have the key `time`")
            }
            Protocol::Shipper => ("a log shipper", "give each document the key `@timestamp`"),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Sender {
    Address(IpAddr),
    UnixSocket,
    /// All senders beyond the first [`SENDERS_MAX`].
    Others,
}

/// The number of undated lines for each protocol and sender.
#[derive(Debug, Default)]
pub(crate) struct UndatedSenders(Mutex<BTreeMap<(Protocol, Sender), u64>>);

impl UndatedSenders {
    pub(crate) fn add(&self, protocol: Protocol, source: Option<SocketAddr>, lines: u64) {
        if lines > 0 {
            let sender = source.map_or(Sender::UnixSocket, |source| Sender::Address(source.ip().to_canonical()));
            let mut counts = self.0.lock();
            let has_room = counts.len() < SENDERS_MAX || counts.contains_key(&(protocol, sender));
            let counted_as = if has_room { sender } else { Sender::Others };
            *counts.entry((protocol, counted_as)).or_default() += lines;
        }
    }

    pub(crate) fn rows(&self) -> Vec<Undated> {
        self.0.lock().iter().map(|((protocol, sender), lines)| row(*protocol, *sender, *lines)).collect()
    }
}

fn row(protocol: Protocol, sender: Sender, lines: u64) -> Undated {
    let (name, advice) = protocol.name_and_advice();
    let source = match sender {
        Sender::Address(address) => format!("{name} from {address}"),
        Sender::UnixSocket => format!("{name} from the Unix socket"),
        Sender::Others => format!("{name} from other senders"),
    };
    Undated { source, lines, advice: advice.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_senders_take_bounded_room_and_are_all_counted() {
        let senders = UndatedSenders::default();
        for host in (0..250).chain([0]) {
            senders.add(Protocol::Syslog, Some(SocketAddr::from(([192, 0, 2, host], 514))), 1);
        }
        let rows = senders.rows();
        let count = |at: usize| (rows[at].source.as_str(), rows[at].lines);
        assert_eq!(rows.len(), SENDERS_MAX + 1);
        assert_eq!([count(0), count(SENDERS_MAX)], [("syslog from 192.0.2.0", 2), ("syslog from other senders", 150)]);
    }
}
