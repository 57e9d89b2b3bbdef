//! Groups messages into batches that each fit a datagram, and encodes them.
use metlog_schemas::wire::Severity;
use metlog_schemas::wire::limits::{DATAGRAM_BYTES_DEFAULT, DATAGRAM_BYTES_MAX, MAC_BYTES, NAME_BYTES_MAX};
use metlog_schemas::wire::v1::{Draft, Encoder, SigningKey};
use serde::{Deserialize, Serialize};

/// A datagram's preamble and header, without the text of its names.
const HEADER_BYTES: usize = 46;
/// The most that the messages of one datagram may take, whatever the host name and key.
pub(crate) const RECORD_BYTES_MAX: usize = DATAGRAM_BYTES_MAX - HEADER_BYTES - 2 * NAME_BYTES_MAX - MAC_BYTES;

/// A message to send.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// µs since 1970 UTC.
    pub timestamp: i64,
    /// Its type.
    pub r#type: String,
    /// Its logger.
    pub logger: String,
    /// 0 to 7.
    pub severity: u8,
    /// `None` for the sender's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// `None` for the sender's own, or for 0 if there is a host name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pid: Option<i64>,
    /// `None` for that of the wire format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub env_version: Option<String>,
    /// Its tokens.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tokens: Vec<String>,
    /// Its text.
    pub payload: String,
    /// Its fields.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<(String, String)>,
}

impl Record {
    /// The host name and pid, unless both are the sender's.
    pub fn origin<'r>(&'r self, own_hostname: &'r str) -> Option<(&'r str, i64)> {
        (self.hostname.is_some() || self.pid.is_some())
            .then(|| (self.hostname.as_deref().unwrap_or(own_hostname), self.pid.unwrap_or(0)))
    }

    /// An upper bound of its size on the wire, whenever it is sent.
    pub(crate) fn bytes(&self, own_hostname_bytes: usize) -> usize {
        let text = |text: &String| text.len() + if text.len() < 128 { 1 } else { 3 };
        let origin = self.origin("").map_or(0, |_| 11 + self.hostname.as_ref().map_or(own_hostname_bytes, String::len));
        let texts =
            [&self.r#type, &self.logger, &self.payload].into_iter().chain(&self.env_version).chain(&self.tokens);
        let fields = self.fields.iter().map(|(key, value)| text(key) + text(value));
        // The length, flags, timestamp and two counts.
        18 + origin + texts.map(text).chain(fields).sum::<usize>()
    }
}

/// The messages of one datagram.
pub type Batch = Vec<Record>;

/// The sender details in every datagram header.
#[derive(Debug, Clone)]
pub struct Origin {
    /// The sender's identity.
    pub sender: u64,
    /// This host.
    pub hostname: String,
    /// The signing key, if any.
    pub key: Option<SigningKey>,
}

/// Assembles batches, and encodes them as datagrams.
#[derive(Debug)]
pub struct Packer {
    encoder: Encoder,
    hostname: String,
    /// What the messages may take in a datagram of the usual size.
    room: usize,
    open: Batch,
    open_bytes: usize,
}

impl Packer {
    /// A packer without messages.
    pub fn new(origin: &Origin) -> Packer {
        let Origin { sender, hostname, key } = origin.clone();
        let header = HEADER_BYTES + hostname.len() + key.as_ref().map_or(0, |key| key.id.len() + MAC_BYTES);
        let encoder = Encoder::new(DATAGRAM_BYTES_MAX, sender, std::process::id(), &hostname, "", key);
        Packer {
            encoder,
            hostname,
            room: DATAGRAM_BYTES_DEFAULT.saturating_sub(header),
            open: Vec::new(),
            open_bytes: 0,
        }
    }

    /// Adds a record from [`Parser::fit`](crate::parse::Parser::fit). Returns the batch before it, if that is full.
    pub fn push(&mut self, record: Record) -> Option<Batch> {
        let bytes = record.bytes(self.hostname.len());
        let full = if self.open_bytes + bytes > self.room { self.close() } else { None };
        self.open.push(record);
        self.open_bytes += bytes;
        full
    }

    /// Takes the open batch, unless it is empty.
    pub fn close(&mut self) -> Option<Batch> {
        self.open_bytes = 0;
        Some(std::mem::take(&mut self.open)).filter(|batch| !batch.is_empty())
    }

    /// Encodes and signs a batch; `None` if it does not fit, which means that no packer made it.
    pub fn encode(&mut self, batch: &Batch, sequence: u64, now: i64) -> Option<Vec<u8>> {
        self.encoder.clear();
        for record in batch {
            let draft = Draft {
                timestamp: record.timestamp,
                severity: Severity::new(record.severity)?,
                r#type: &record.r#type,
                logger: Some(&record.logger),
                origin: record.origin(&self.hostname),
                env_version: record.env_version.as_deref(),
                payload: &record.payload,
            };
            let fields = record.fields.iter().map(|(key, value)| (key.as_str(), value.as_str()));
            self.encoder.push(now, &draft, record.tokens.iter().map(String::as_str), fields).ok()?;
        }
        Some(self.encoder.finish(sequence, 0).to_vec())
    }

    /// Tells the server the next sequence number; otherwise the loss of the last datagrams would go unnoticed.
    pub fn heartbeat(&self, next: u64, now: i64) -> Vec<u8> {
        self.encoder.heartbeat(now, next, 0)
    }
}
