//! Packs messages into numbered datagrams, tracking the source range each one covers.
use super::outgoing::Outgoing;
use metlog_schemas::wire::limits::{DATAGRAM_BYTES_DEFAULT, DATAGRAM_BYTES_MAX};
use metlog_schemas::wire::message::ENV_VERSION_WIRE;
use metlog_schemas::wire::v1::{DoesNotFit, Draft, Encoder, SigningKey};

/// A datagram ready to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packed {
    /// The wire bytes.
    pub bytes: Vec<u8>,
    /// Start of the source range it covers.
    pub start: u64,
    /// End of that range.
    pub end: u64,
}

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

/// Assembles datagrams.
#[derive(Debug)]
pub struct Packer {
    /// Datagrams of the usual size.
    usual: Encoder,
    /// For messages too large for the usual size.
    large: Encoder,
    hostname: String,
    sequence: u64,
    /// Messages too large for any datagram.
    too_large: u64,
    /// The range covered by the open datagram, including anything skipped since it was opened.
    start: u64,
    end: u64,
}

impl Packer {
    /// The next datagram gets this sequence number.
    pub fn new(origin: &Origin, sequence: u64) -> Packer {
        let pid = std::process::id();
        let encoder = |bytes| Encoder::new(bytes, origin.sender, pid, &origin.hostname, "", origin.key.clone());
        let (usual, large) = (encoder(DATAGRAM_BYTES_DEFAULT), encoder(DATAGRAM_BYTES_MAX));
        let hostname = origin.hostname.clone();
        Packer { usual, large, hostname, sequence, too_large: 0, start: 0, end: 0 }
    }

    /// The next datagram's sequence number.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Starts the next range here; any open datagram has already been closed.
    pub fn begin(&mut self, at: u64) {
        (self.start, self.end) = (at, at);
    }

    /// Adds a message that ends at offset `end` in its source. Returns false and skips it if it is too large for any
    /// datagram.
    pub fn push(&mut self, now: i64, outgoing: &Outgoing, end: u64, out: &mut Vec<Packed>) -> bool {
        if self.put(now, outgoing, false).is_err() {
            self.close(out);
            if self.put(now, outgoing, false).is_err() {
                if self.put(now, outgoing, true).is_err() {
                    self.too_large += 1;
                    self.end = end;
                    return false;
                }
                self.end = end;
                self.close(out);
                return true;
            }
        }
        self.end = end;
        true
    }

    /// Like [`Packer::push`], but always adds to the open datagram, which may become large.
    pub fn push_into_one(&mut self, now: i64, outgoing: &Outgoing, end: u64) -> bool {
        let fits = self.put(now, outgoing, true).is_ok();
        self.too_large += u64::from(!fits);
        self.end = end;
        fits
    }

    /// Skips non-message input up to `end`.
    pub fn pass(&mut self, end: u64) {
        self.end = end;
    }

    /// Closes the open datagram. One that covers only skipped input is empty, but still has a sequence number.
    pub fn close(&mut self, out: &mut Vec<Packed>) {
        if self.end == self.start {
            return;
        }
        let encoder = if self.large.is_empty() { &mut self.usual } else { &mut self.large };
        let bytes = encoder.finish(self.sequence, self.too_large).to_vec();
        encoder.clear();
        self.sequence += 1;
        out.push(Packed { bytes, start: self.start, end: self.end });
        self.start = self.end;
    }

    /// Tells the server how many datagrams were sent; otherwise the loss of the last ones would go unnoticed.
    pub fn heartbeat(&self, now: i64) -> Vec<u8> {
        self.usual.heartbeat(now, self.sequence, self.too_large)
    }

    fn put(&mut self, now: i64, outgoing: &Outgoing, large: bool) -> Result<(), DoesNotFit> {
        let message = &outgoing.message;
        let hostname =
            if message.hostname.is_empty() && !outgoing.is_json { &self.hostname } else { &message.hostname };
        let draft = Draft {
            timestamp: message.timestamp,
            severity: message.severity,
            r#type: &message.r#type,
            logger: Some(&message.logger),
            origin: outgoing.has_origin.then_some((hostname.as_str(), message.pid)),
            env_version: Some(message.env_version.as_str())
                .filter(|version| outgoing.is_json && *version != ENV_VERSION_WIRE),
            payload: &message.payload,
        };
        let encoder = if large { &mut self.large } else { &mut self.usual };
        let tokens = message.tokens.iter().map(String::as_str);
        let fields = message.fields.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        encoder.push(now, &draft, tokens, fields)
    }
}
