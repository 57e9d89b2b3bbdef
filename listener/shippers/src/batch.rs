//! Collects the messages of one request, and enforces the limits on a request's size.
//!
//! An *item* is a line or a document of the request. An invalid item is rejected and counted, while the other items are
//! accepted. An [`Error`] refuses the whole request.
use crate::uniqueness::Uniqueness;
use metlog_logs::pack::Bulk;
use metlog_logs::parse::Parsed;
use metlog_logs::record::Fields;
use metlog_logs::relay::{Relay, StreamLabels};
use std::borrow::Cow;

/// The most entries or items in a request.
const ITEMS_MAX: u64 = 1_000_000;
/// The largest decoded size of a request. Each message is read back with its labels, so short lines grow many times.
const BYTES_MAX: usize = 64 << 20;
/// Memory is reserved in steps of this size.
const STEP_BYTES: usize = 64 << 10;
/// How much of a rejected item is kept as an example for the user.
const SAMPLE_BYTES: usize = 256;

/// Why a whole request is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The body is not in the protocol's format.
    #[error("the body cannot be read: {0}")]
    Unreadable(String),
    /// The request exceeds the limit on its items or its decoded size.
    #[error("the body has too many lines: send smaller batches")]
    TooLarge,
    /// The caller refused to reserve more memory.
    #[error("there is no memory for the request now")]
    Busy,
}

/// The items that were rejected for one reason.
#[derive(Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The reason, as it is named in the listener's counts of rejected messages.
    pub reason: &'static str,
    /// The number of rejected items.
    pub count: u64,
    /// The start of the first rejected item.
    pub sample: String,
}

/// The result of decoding a request.
#[derive(Debug)]
pub struct Decoded {
    /// The accepted messages, encoded as datagrams.
    pub datagrams: Vec<Vec<u8>>,
    /// The rejected items, grouped by reason.
    pub rejected: Vec<Rejection>,
    /// How many messages were given the time of receipt.
    pub undated: u64,
    /// How many lines were truncated.
    pub truncated: u64,
    /// Whether an identical request can only be a retry of this one.
    pub is_unique: bool,
}

/// Collects the messages of a request.
pub struct Batch<'r> {
    /// Parses lines and documents into log records.
    relay: Relay,
    /// The accepted messages, encoded as datagrams.
    bulk: Bulk,
    rejected: Vec<Rejection>,
    received_at: i64,
    /// The number of items so far, accepted or rejected.
    items: u64,
    /// How many messages were given the time of receipt.
    undated: u64,
    uniqueness: Uniqueness,
    /// The total size of the labels of all lines so far, including labels that did not become fields.
    label_bytes: usize,
    /// The labels of the current stream, which apply to the following lines.
    stream: StreamLabels,
    /// The size of the current stream's labels.
    stream_bytes: usize,
    /// The size of the response that the caller has built so far.
    response_bytes: usize,
    /// The bytes that `reserve` was last asked for.
    reserved: usize,
    /// Reserves memory for the batch's total size, and returns false if there is none.
    reserve: &'r mut dyn FnMut(usize) -> bool,
}

impl<'r> Batch<'r> {
    /// Creates an empty batch. `received_at` is in µs since 1970 UTC. As the batch grows, `reserve` is called with its
    /// total size, and may refuse the memory by returning false.
    pub fn new(received_at: i64, reserve: &'r mut dyn FnMut(usize) -> bool) -> Batch<'r> {
        // No default host name, because the lines do not come from the listener's host.
        let bulk = Bulk::with_streams("");
        Batch {
            relay: Relay::default(),
            bulk,
            rejected: Vec::new(),
            received_at,
            items: 0,
            undated: 0,
            uniqueness: Uniqueness::default(),
            label_bytes: 0,
            stream: StreamLabels::default(),
            stream_bytes: 0,
            response_bytes: 0,
            reserved: 0,
            reserve,
        }
    }

    /// When the request was received, in µs since 1970 UTC.
    pub fn received_at(&self) -> i64 {
        self.received_at
    }

    /// Adds a line that the caller has already parsed. One without a time must have [`Batch::received_at`].
    ///
    /// # Errors
    /// [`Error::TooLarge`] or [`Error::Busy`].
    pub fn message(&mut self, parsed: Parsed<'_>) -> Result<(), Error> {
        if let Parsed::Text(record) | Parsed::Json(record, _) = parsed
            && record.timestamp != self.received_at
        {
            self.uniqueness.add(record.timestamp);
        }
        pack(&mut self.bulk, parsed);
        self.count_item()
    }

    /// Ends the request.
    pub fn finish(mut self) -> Decoded {
        let datagrams = self.bulk.take();
        let truncated = self.relay.truncated();
        let is_unique = matches!(self.uniqueness, Uniqueness::Unique);
        Decoded { datagrams, rejected: self.rejected, undated: self.undated, truncated, is_unique }
    }

    /// Notes that the sender has given an item an ID.
    pub(crate) fn note_id(&mut self) {
        self.uniqueness = Uniqueness::Unique;
    }

    /// The timestamp for an item that has none. It grows by 1 µs per item, so that such items keep their order.
    fn default_time(&self) -> i64 {
        self.received_at + self.items as i64
    }

    /// Sets the labels of the lines that follow.
    pub(crate) fn begin_stream(&mut self, labels: &Fields) {
        self.stream = StreamLabels::new(labels);
        self.stream_bytes = bytes_of(labels);
    }

    /// Adds a line. The line's `metadata` takes precedence over the labels of its stream.
    pub(crate) fn line(&mut self, line: &str, time: Option<i64>, metadata: &Fields) -> Result<(), Error> {
        let default_time = self.default_time();
        self.label_bytes += bytes_of(metadata) + self.stream_bytes;
        let parsed = self.relay.line_of_stream(line, time.unwrap_or(default_time), metadata.iter(), &mut self.stream);
        let timestamp = pack(&mut self.bulk, parsed);
        if time.is_none() && timestamp == Some(default_time) {
            self.undated += 1;
        } else if let Some(time) = time.or(timestamp) {
            self.uniqueness.add(time);
        }
        self.count_item()
    }

    /// Adds a document. Returns false, and adds nothing, if the text is not a JSON object.
    pub(crate) fn document(&mut self, text: &str, index: &str) -> Result<bool, Error> {
        let default_time = self.default_time();
        let Some(parsed) = self.relay.document(text, index, default_time) else { return Ok(false) };
        let timestamp = pack(&mut self.bulk, parsed);
        if timestamp == Some(default_time) {
            self.undated += 1;
        } else if let Some(time) = self.relay.wrapper_time().or(timestamp) {
            self.uniqueness.add(time);
        }
        self.count_item()?;
        Ok(true)
    }

    /// Counts an item that is left out.
    ///
    /// # Errors
    /// [`Error::TooLarge`] or [`Error::Busy`].
    pub fn reject(&mut self, reason: &'static str, item: &str) -> Result<(), Error> {
        match self.rejected.iter_mut().find(|rejection| rejection.reason == reason) {
            Some(rejection) => rejection.count += 1,
            None => {
                let sample = item[..item.floor_char_boundary(SAMPLE_BYTES)].to_owned();
                self.rejected.push(Rejection { reason, count: 1, sample });
            }
        }
        self.count_item()
    }

    /// Records the size of the response so far, which counts towards the same limit as the messages.
    pub(crate) fn set_response_bytes(&mut self, bytes: usize) {
        self.response_bytes = bytes;
    }

    /// Counts one more item, checks the limits, and reserves more memory if needed.
    fn count_item(&mut self) -> Result<(), Error> {
        self.items += 1;
        let bytes = self.bulk.bytes() + self.response_bytes;
        if self.items > ITEMS_MAX || bytes.max(self.label_bytes) > BYTES_MAX {
            return Err(Error::TooLarge);
        }
        let held_bytes = self.bulk.held_bytes() + self.response_bytes;
        if held_bytes > self.reserved {
            self.reserved = held_bytes.next_multiple_of(STEP_BYTES);
            if !(self.reserve)(self.reserved) {
                return Err(Error::Busy);
            }
        }
        Ok(())
    }
}

fn bytes_of(labels: &Fields) -> usize {
    labels.iter().map(|(key, value)| key.len() + value.len()).sum()
}

/// Adds a parsed line to `bulk`. Returns the message's time, or `None` for a counter or timer.
fn pack(bulk: &mut Bulk, parsed: Parsed<'_>) -> Option<i64> {
    match parsed {
        Parsed::Text(record) | Parsed::Json(record, _) => {
            bulk.push(record);
            Some(record.timestamp)
        }
        Parsed::Statistic(text) => {
            bulk.push_datagram(text.as_bytes());
            None
        }
    }
}

/// Decodes a text body, without its byte order mark.
pub(crate) fn text_of_body(body: &[u8]) -> Cow<'_, str> {
    text_of(body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body))
}

/// Decodes UTF-8, replacing invalid bytes, because one bad byte should not cost a whole line.
pub(crate) fn text_of(bytes: &[u8]) -> Cow<'_, str> {
    // Validating first is much quicker than the lossy conversion.
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}
