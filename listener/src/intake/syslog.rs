//! Parses the messages of a syslog socket, and encodes them as the lines of log files are encoded. They are journaled
//! with their time, host and fields, so a replay does not depend on the settings or on the parser.
use crate::journal::record::code;
use crate::pipeline::{Ingest, IngestOutcome, Inlet, Source, Trust};
use crate::positions::Positions;
use crate::undated::Protocol;
use metlog_logs::pack::Bulk;
use metlog_logs::parse::SyslogParser;
use std::net::IpAddr;

/// Collects the messages of one socket in batches.
#[derive(Debug)]
pub(super) struct Collector {
    parser: SyslogParser,
    senders: SenderNames,
    bulk: Bulk,
}

impl Collector {
    /// `zone` is that of times which name none, and `hostname` is the name of senders on this host.
    pub(super) fn new(zone: &str, hostname: &str) -> Collector {
        let senders = SenderNames { local: hostname.to_owned(), last_remote: None };
        Collector { parser: SyslogParser::new(zone), senders, bulk: Bulk::new("") }
    }

    /// Adds a message that arrived at `now`, in µs since 1970 UTC. Counts it in `ingest` if it is empty, or has no time.
    pub(super) fn push(&mut self, message: &[u8], source: Source, now: i64, ingest: &Ingest) {
        let Some((record, has_time)) = self.parser.parse(message, self.senders.name(source), now) else {
            return ingest.reject("empty", 1, source, b"");
        };
        ingest.undated.add(Protocol::Syslog, source, u64::from(!has_time));
        self.bulk.push(record);
    }

    /// The size of the messages since the last batch.
    pub(super) fn bytes(&self) -> usize {
        self.bulk.bytes()
    }

    /// Takes the messages since the last batch, if there are any. `source` is their sender, if they have only one.
    pub(super) fn take(&mut self, source: Source) -> Option<Batch> {
        let mut datagrams = self.bulk.take();
        if datagrams.is_empty() {
            return None;
        }
        // A record of logs begins with its read positions, and these messages have none.
        datagrams.insert(0, Positions::encode(&[]));
        Some(Batch { datagrams, source })
    }
}

/// The content of one record of the journal. Syslog has no signatures, so a batch needs none.
pub(super) struct Batch {
    datagrams: Vec<Vec<u8>>,
    source: Source,
}

impl Batch {
    /// Journals the batch as [`Ingest::offer`] does.
    pub(crate) fn offer(&self, ingest: &Ingest, inlet: Inlet<'_>) -> IngestOutcome {
        ingest.offer(inlet, code::LOGS, self.datagrams(), Trust::Authorised)
    }

    /// Journals the batch, or else counts its messages as dropped.
    pub(crate) fn journal_or_drop(&self, ingest: &Ingest, inlet: Inlet<'_>) {
        ingest.take_authorised(inlet, code::LOGS, self.datagrams());
    }

    fn datagrams(&self) -> impl Iterator<Item = (&[u8], Source)> {
        self.datagrams.iter().map(|datagram| (datagram.as_slice(), self.source))
    }
}

/// Gives the host of messages that name none.
#[derive(Debug)]
struct SenderNames {
    local: String,
    /// The most recent remote sender, with its address as text.
    last_remote: Option<(IpAddr, String)>,
}

impl SenderNames {
    fn name(&mut self, source: Source) -> &str {
        let remote = source.map(|source| source.ip().to_canonical()).filter(|ip| !ip.is_loopback());
        let Some(ip) = remote else { return &self.local };
        self.last_remote.take_if(|(last, _)| *last != ip);
        let (_, text) = self.last_remote.get_or_insert_with(|| (ip, ip.to_string()));
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sender_is_named_by_its_address_unless_it_is_local() {
        let mut senders = SenderNames { local: "here".to_owned(), last_remote: None };
        let sources = ["192.0.2.1:1", "192.0.2.1:2", "[::ffff:192.0.2.2]:1", "[2001:db8::1]:1", "127.0.0.1:1", "unix"];
        let names = sources.map(|source| senders.name(source.parse().ok()).to_owned());
        assert_eq!(names, ["192.0.2.1", "192.0.2.1", "192.0.2.2", "2001:db8::1", "here", "here"]);
    }
}
