//! Reads and writes a datagram with streams.
//!
//! The datagram is [`MAGIC`] and three parts, each preceded by its length as a varint:
//!
//! ```text
//! part             example                      encoding
//! streams          {pod: web-1}, {pod: web-2}   for each stream, its length and its fields (see `put_fields`)
//! stream indexes   1, 1, 0, 2                   a varint for each message: from 1, or 0 for no stream
//! messages         four messages                a wire datagram, with only the messages' own fields
//! ```
//!
//! A wire datagram's messages inherit the host name, process ID and logger of its header, unless they have their own. A
//! `MessageView` is a message read from such a datagram, and a `Draft` is a message to be written by an `Encoder`,
//! without its tokens and fields.
use crate::wire::{Parts, inheriting_draft};
use metlog_wire::v1::{Datagram, DoesNotFit, Draft, Encoder, MessageView, Refusal};
use prost::encoding::{decode_varint, encode_varint};
use std::collections::HashMap;

/// The first bytes of a datagram with streams. The last byte is the format's version.
pub(crate) const MAGIC: [u8; 4] = [0xF5, b'M', b'S', 1];
/// An upper bound on how many bytes a message grows by when it is encoded again, not counting its stream's fields.
const MESSAGE_GROWTH_MAX: usize = 32;
/// The room that is allowed for the lengths of a key and its value, or for the length of a part.
const LENGTHS_BYTES: usize = 8;

/// Keys and values.
pub type Pairs<'a> = Vec<(&'a str, &'a str)>;

/// Appends keys and values, each after its length as a varint.
pub fn put_fields<'f>(fields: impl Iterator<Item = (&'f str, &'f str)>, to: &mut Vec<u8>) {
    for (key, value) in fields {
        put_part(key.as_bytes(), to);
        put_part(value.as_bytes(), to);
    }
}

/// Reads what [`put_fields`] wrote.
///
/// # Errors
/// If the bytes are truncated, or not UTF-8.
pub fn read_fields(mut bytes: &[u8]) -> Result<Pairs<'_>, Refusal> {
    let mut fields = Vec::new();
    while !bytes.is_empty() {
        let key = text_part(&mut bytes)?;
        let value = text_part(&mut bytes)?;
        fields.push((key, value));
    }
    Ok(fields)
}

fn put_part(part: &[u8], to: &mut Vec<u8>) {
    encode_varint(part.len() as u64, to);
    to.extend_from_slice(part);
}

/// Takes a length-prefixed part off the front of `rest`.
fn part<'b>(rest: &mut &'b [u8]) -> Result<&'b [u8], Refusal> {
    let length = decode_varint(rest).map_err(|_| Refusal::Truncated)?;
    let length = usize::try_from(length).map_err(|_| Refusal::Truncated)?;
    rest.split_off(..length).ok_or(Refusal::Truncated)
}

/// Takes a length-prefixed part off the front of `rest`, and checks that the part is UTF-8.
fn text_part<'b>(rest: &mut &'b [u8]) -> Result<&'b str, Refusal> {
    str::from_utf8(part(rest)?).map_err(|_| Refusal::NotUtf8)
}

/// A datagram whose streams have been read.
#[derive(Debug)]
pub struct Reader<'a> {
    /// The fields of each stream. Stream 0 is empty, and stands for no stream.
    pub streams: Vec<Pairs<'a>>,
    /// The messages, with their own fields.
    pub wire: Datagram<'a>,
    /// The encoded size of `wire`.
    wire_bytes: usize,
    stream_indexes: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Parses a datagram's streams and the header of its messages.
    ///
    /// # Errors
    /// If the bytes are not a datagram with streams.
    pub fn new(bytes: &'a [u8]) -> Result<Reader<'a>, Refusal> {
        let mut rest = bytes.strip_prefix(&MAGIC).ok_or(Refusal::NotWire)?;
        let mut table = part(&mut rest)?;
        let stream_indexes = part(&mut rest)?;
        let wire = part(&mut rest)?;
        let mut streams = vec![Vec::new()];
        while !table.is_empty() {
            streams.push(read_fields(part(&mut table)?)?);
        }
        Ok(Reader { streams, wire: Datagram::decode(wire)?, wire_bytes: wire.len(), stream_indexes })
    }

    /// Each message, and the index of its stream.
    #[inline]
    pub fn messages(&self) -> impl Iterator<Item = Result<(MessageView<'a>, usize), Refusal>> + use<'a> {
        let count = self.streams.len() as u64;
        let mut rest = self.stream_indexes;
        self.wire.messages().map(move |message| {
            // The index is read first, so that an unreadable message uses up its index too.
            let stream = decode_varint(&mut rest);
            let message = message?;
            match stream {
                Ok(stream) if stream < count => Ok((message, stream as usize)),
                _ => Err(Refusal::Truncated),
            }
        })
    }

    /// An upper bound on the size of the datagram that `flatten` returns, in which each message has a copy of its
    /// stream's fields.
    pub(crate) fn flat_bytes(&self) -> usize {
        let size = |fields: &Pairs<'_>| {
            fields.iter().map(|(key, value)| key.len() + value.len() + LENGTHS_BYTES).sum::<usize>()
        };
        let stream_sizes = Vec::from_iter(self.streams.iter().map(size));
        let mut total = self.wire_bytes;
        let mut rest = self.stream_indexes;
        while let Ok(stream) = decode_varint(&mut rest)
            && let Some(stream_size) = stream_sizes.get(stream as usize)
        {
            total += stream_size + MESSAGE_GROWTH_MAX;
        }
        total
    }

    /// An encoder with this datagram's header.
    pub(super) fn encoder(&self, capacity: usize) -> Encoder {
        let header = self.wire.header;
        // The last argument is the signing key: the new datagram is not signed.
        Encoder::new(capacity, header.sender, header.pid, header.hostname, header.logger, None)
    }

    /// Converts the datagram to a plain wire datagram, in which each message has a copy of its stream's fields; `None`
    /// if a message cannot be read.
    pub fn flatten(&self) -> Option<Vec<u8>> {
        let mut encoder = self.encoder(self.flat_bytes());
        let mut parts = Parts::default();
        for message in self.messages() {
            let (message, stream) = message.ok()?;
            let Parts { tokens, fields } = parts.read(&message);
            fields.extend_from_slice(&self.streams[stream]);
            let draft = inheriting_draft(&message, &self.wire.header);
            encoder.push(self.wire.header.opened_at, &draft, tokens.iter().copied(), fields.iter().copied()).ok()?;
        }
        // The sequence number and the count of dropped messages are 0.
        Some(encoder.finish(0, 0).to_vec())
    }
}

/// A message's own fields, without its stream's.
pub(super) fn own_fields<'a>(message: &MessageView<'a>) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
    // In the view, keys and values alternate.
    let mut texts = message.fields;
    std::iter::from_fn(move || Some((texts.next()?, texts.next()?)))
}

/// Builds a datagram with streams. The datagram has no sequence number.
#[derive(Debug)]
pub struct Writer {
    encoder: Encoder,
    /// The encoded streams.
    table: Vec<u8>,
    /// Finds a stream's index by the stream's encoded fields.
    by_content: HashMap<Vec<u8>, usize>,
    /// A reusable buffer for the key of `by_content`.
    content: Vec<u8>,
    stream_indexes: Vec<u8>,
}

impl Writer {
    /// Creates a writer. The encoder's size limit applies to the messages and their own fields, but not to the streams.
    pub fn new(encoder: Encoder) -> Writer {
        Writer {
            encoder,
            table: Vec::new(),
            by_content: HashMap::new(),
            content: Vec::new(),
            stream_indexes: Vec::new(),
        }
    }

    /// The size of the encoder's buffer.
    pub fn buffer_bytes(&self) -> usize {
        self.encoder.buffer_bytes()
    }

    /// Finds or adds the stream with these fields, and returns its index, which is valid until [`Writer::finish`].
    /// Returns 0 if there are no fields.
    pub fn stream<'f>(&mut self, fields: impl Iterator<Item = (&'f str, &'f str)>) -> usize {
        self.content.clear();
        put_fields(fields, &mut self.content);
        if self.content.is_empty() {
            return 0;
        }
        if let Some(known) = self.by_content.get(&self.content) {
            return *known;
        }
        put_part(&self.content, &mut self.table);
        let index = self.by_content.len() + 1; // 0 stands for no stream
        self.by_content.insert(self.content.clone(), index);
        index
    }

    /// Adds a message with its own fields and the index of its stream.
    ///
    /// # Errors
    /// [`DoesNotFit`], in which case nothing was added.
    #[inline]
    pub fn push<'t, 'f>(
        &mut self,
        draft: &Draft<'_>,
        tokens: impl ExactSizeIterator<Item = &'t str> + Clone,
        fields: impl ExactSizeIterator<Item = (&'f str, &'f str)> + Clone,
        stream: usize,
    ) -> Result<(), DoesNotFit> {
        self.encoder.push(draft.timestamp, draft, tokens, fields)?;
        encode_varint(stream as u64, &mut self.stream_indexes);
        Ok(())
    }

    /// Returns the datagram and resets the writer; `None` if there are no messages. If no stream was added, the result
    /// is a plain wire datagram.
    pub fn finish(&mut self) -> Option<Vec<u8>> {
        let datagram = if self.encoder.is_empty() { None } else { Some(self.encode()) };
        self.encoder.clear();
        self.table.clear();
        self.by_content.clear();
        self.stream_indexes.clear();
        datagram
    }

    /// Joins the three parts into a datagram, or returns only the messages if there is no stream.
    fn encode(&mut self) -> Vec<u8> {
        // The sequence number and the count of dropped messages are 0.
        let wire = self.encoder.finish(0, 0);
        if self.table.is_empty() {
            return wire.to_vec();
        }
        let parts = [&self.table[..], &self.stream_indexes[..], wire];
        let mut datagram = Vec::with_capacity(parts.iter().map(|part| part.len() + LENGTHS_BYTES).sum());
        datagram.extend_from_slice(&MAGIC);
        for part in parts {
            put_part(part, &mut datagram);
        }
        datagram
    }
}
