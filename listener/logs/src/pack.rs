//! Encodes records as datagrams: in numbered batches for a socket, or in bulk for a listener's own journal.
use crate::fragment;
use crate::record::{Fields, RECORD_BYTES_MAX, Record};
use metlog_formats::streams::Writer;
use metlog_model::wire::Severity;
use metlog_model::wire::limits::{DATAGRAM_BYTES_DEFAULT, DATAGRAM_BYTES_MAX, MAC_BYTES, NAME_BYTES_MAX};
use metlog_model::wire::v1::{Draft, Encoder, SigningKey};
use std::sync::Arc;

/// The size of a datagram's preamble and header, without the text of the names in the header.
const HEADER_BYTES: usize = 46;
/// The most bytes that a datagram needs besides its messages, for any host name and key.
const OVERHEAD_BYTES_MAX: usize = HEADER_BYTES + 2 * NAME_BYTES_MAX + MAC_BYTES;
/// The largest total size of messages that fits into one datagram on a socket.
pub(crate) const BATCH_BYTES_MAX: usize = DATAGRAM_BYTES_MAX - OVERHEAD_BYTES_MAX;
/// The size of a datagram that goes straight into a journal.
const BULK_BYTES: usize = 256 << 10;
/// The time in a fragmented datagram is rounded down to a multiple of this many µs, so that repeated attempts to send
/// the datagram produce the same fragments.
const FRAGMENTED_MICROSECONDS: i64 = 10_000_000;

/// The messages of one datagram.
pub type Batch = Vec<Record>;

/// The sender details in every datagram header.
#[derive(Debug, Clone, Default)]
pub struct Origin {
    /// The sender's identity.
    pub sender: u64,
    /// This host.
    pub hostname: String,
    /// The sending process.
    pub pid: u32,
    /// The signing key, if any.
    pub key: Option<SigningKey>,
}

impl Origin {
    /// An encoder with room for messages of `bytes` in total.
    fn encoder(&self, bytes: usize) -> Encoder {
        Encoder::new(bytes + OVERHEAD_BYTES_MAX, self.sender, self.pid, &self.hostname, "", self.key.clone())
    }

    fn draft<'r>(&'r self, record: &'r Record) -> Draft<'r> {
        Draft {
            timestamp: record.timestamp,
            severity: Severity::new(record.severity).unwrap_or_default(),
            r#type: &record.r#type,
            logger: Some(&record.logger),
            origin: record.origin(&self.hostname),
            env_version: record.env_version.as_deref(),
            payload: &record.payload,
        }
    }

    /// Encodes a record. Returns false if the record does not fit.
    fn put(&self, encoder: &mut Encoder, record: &Record, now: i64) -> bool {
        encoder.push(now, &self.draft(record), record.tokens.iter().map(String::as_str), record.fields.iter()).is_ok()
    }
}

/// Assembles batches, and encodes them as datagrams.
#[derive(Debug)]
pub struct Packer {
    encoder: Encoder,
    origin: Origin,
    /// The room for messages in a datagram, in bytes.
    room: usize,
    /// The batch that is being filled, and the size of its messages.
    open: Batch,
    open_bytes: usize,
}

impl Packer {
    /// Creates an empty packer.
    pub fn new(origin: &Origin) -> Packer {
        Packer::for_datagrams_of(DATAGRAM_BYTES_DEFAULT, origin)
    }

    /// Creates an empty packer that fills datagrams of up to this many bytes.
    pub(crate) fn for_datagrams_of(bytes: usize, origin: &Origin) -> Packer {
        let Origin { hostname, key, .. } = origin;
        let header = HEADER_BYTES + hostname.len() + key.as_ref().map_or(0, |key| key.id.len() + MAC_BYTES);
        Packer {
            encoder: origin.encoder(BATCH_BYTES_MAX),
            origin: origin.clone(),
            room: bytes.saturating_sub(header),
            open: Vec::new(),
            open_bytes: 0,
        }
    }

    /// Adds a record. If the record does not fit into the open batch, returns that batch and starts a new one.
    pub fn push(&mut self, record: Record) -> Option<Batch> {
        let bytes = record.bytes(self.origin.hostname.len());
        let full = if self.open_bytes + bytes > self.room { self.close() } else { None };
        self.open.push(record);
        self.open_bytes += bytes;
        full
    }

    /// Takes the open batch, unless it is empty.
    pub fn close(&mut self) -> Option<Batch> {
        self.open_bytes = 0;
        let records = self.open.len();
        (records > 0).then(|| std::mem::replace(&mut self.open, Vec::with_capacity(records)))
    }

    /// Encodes and signs a batch, as one datagram or else as fragments. Returns `None` if the batch cannot be encoded,
    /// which never happens for a batch that a packer made.
    pub fn encode(&mut self, batch: &Batch, sequence: u64, now: i64) -> Option<Vec<Vec<u8>>> {
        self.encoder.clear();
        let fits_one_datagram = batch.iter().all(|record| self.origin.put(&mut self.encoder, record, now));
        if fits_one_datagram {
            return Some(vec![self.encoder.finish(sequence, 0).to_vec()]);
        }
        // The batch is too long for a socket: encode it as one oversized datagram, and split that into fragments.
        let bytes: usize = batch.iter().map(|record| record.bytes(NAME_BYTES_MAX)).sum();
        let mut long_encoder = self.origin.encoder(bytes.min(RECORD_BYTES_MAX));
        let now = now - now % FRAGMENTED_MICROSECONDS;
        let fits = batch.iter().all(|record| self.origin.put(&mut long_encoder, record, now));
        fits.then(|| fragment::split(long_encoder.finish(sequence, 0), self.origin.sender))
    }

    /// Encodes a heartbeat, which tells the server the next sequence number. Without heartbeats, the loss of the last
    /// datagrams would go unnoticed.
    pub fn heartbeat(&self, next: u64, now: i64) -> Vec<u8> {
        self.encoder.heartbeat(now, next, 0)
    }
}

/// Collects records in datagrams that need no socket, and so have neither a size limit nor a sequence number.
#[derive(Debug)]
pub struct Bulk {
    writer: Writer,
    origin: Origin,
    datagrams: Vec<Vec<u8>>,
    bytes: usize,
    /// Whether fields that records share are written once per datagram, as a stream.
    has_streams: bool,
    /// The last record's shared fields, and the number of their stream in the open datagram.
    last_stream: Option<(Arc<Fields>, usize)>,
    /// The size of the fields in `last_stream`.
    stream_bytes: usize,
    /// The part of `bytes` that is not in the datagrams, because a message has the same stream as the previous one.
    saved_bytes: usize,
}

impl Bulk {
    /// Creates a collector of wire datagrams for messages of this host.
    pub fn new(hostname: &str) -> Bulk {
        let origin = Origin { hostname: hostname.to_owned(), ..Origin::default() };
        let writer = Writer::new(origin.encoder(BULK_BYTES));
        let datagrams = Vec::new();
        Bulk {
            writer,
            origin,
            datagrams,
            bytes: 0,
            has_streams: false,
            last_stream: None,
            stream_bytes: 0,
            saved_bytes: 0,
        }
    }

    /// Creates a collector that writes the fields which records share only once per datagram, in the format of
    /// [`metlog_formats::streams`].
    pub fn with_streams(hostname: &str) -> Bulk {
        Bulk { has_streams: true, ..Bulk::new(hostname) }
    }

    /// Adds a record from a parser.
    pub fn push(&mut self, record: &Record) {
        let bytes = record.bytes(self.origin.hostname.len());
        self.bytes += bytes;
        if !self.put(record) {
            self.close(bytes);
            let fits = self.put(record);
            debug_assert!(fits, "a parser shortens names, and there is room for the rest");
        }
    }

    /// Encodes a record into the open datagram. Returns false if the record does not fit.
    fn put(&mut self, record: &Record) -> bool {
        let draft = self.origin.draft(record);
        let tokens = record.tokens.iter().map(String::as_str);
        let shared = if self.has_streams { record.fields.shared() } else { None };
        let Some(shared) = shared else {
            // Stream 0 stands for no shared fields.
            return self.writer.push(&draft, tokens, record.fields.iter(), 0).is_ok();
        };
        let (stream, saved_bytes) = match &self.last_stream {
            Some((fields, stream)) if Arc::ptr_eq(fields, shared) => (*stream, self.stream_bytes),
            _ => {
                let stream = self.writer.stream(shared.iter());
                self.last_stream = Some((Arc::clone(shared), stream));
                self.stream_bytes = shared.bytes();
                (stream, 0)
            }
        };
        let fits = self.writer.push(&draft, tokens, record.fields.own(), stream).is_ok();
        if fits {
            self.saved_bytes += saved_bytes;
        }
        fits
    }

    /// Adds a datagram of another format.
    pub fn push_datagram(&mut self, datagram: &[u8]) {
        self.bytes += datagram.len();
        self.datagrams.push(datagram.to_vec());
    }

    /// The approximate size of everything added, counting shared fields once for each message.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The approximate memory of everything added, in which consecutive messages share their stream.
    pub fn held_bytes(&self) -> usize {
        self.bytes - self.saved_bytes
    }

    /// Takes all datagrams, and leaves the collector empty.
    pub fn take(&mut self) -> Vec<Vec<u8>> {
        self.close(0);
        self.bytes = 0;
        self.saved_bytes = 0;
        std::mem::take(&mut self.datagrams)
    }

    /// Finishes the open datagram, and starts a new one with room for at least `bytes`.
    fn close(&mut self, bytes: usize) {
        self.datagrams.extend(self.writer.finish());
        self.last_stream = None;
        let bytes = bytes.max(BULK_BYTES);
        if bytes + OVERHEAD_BYTES_MAX != self.writer.buffer_bytes() {
            self.writer = Writer::new(self.origin.encoder(bytes));
        }
    }
}
