//! Wire v1: encoding and decoding a datagram of messages. `../../wire.v1.md` describes the same format in prose.
//!
//! The reader borrows from the datagram and allocates nothing. Numbers are little-endian; a *varint* is
//! unsigned LEB128 of at most ten bytes; a *text* is a varint length and that many bytes of UTF-8; a
//! *name* is one length byte and that many bytes of UTF-8. A datagram is a header followed by *frames*, each holding
//! one message, span or mesh result. A header or frame is read to its end before its strings are checked, so input that
//! is both truncated and not UTF-8 is refused as truncated.
//!
//! ```text
//! datagram   preamble, header, any number of frames, [signature]
//! frame      the body's length, body
//! message    flags, time, type, [logger], [hostname, pid], [envelope version], tokens, payload, fields
//! ```
//!
//! The parts in brackets are present only if a flag says so.
//!
//! ```
//! use metlog_wire::v1::{Datagram, Draft, Encoder};
//!
//! // The size limit in bytes, the sender's identity, its pid, hostname and logger, and no signing key.
//! let mut encoder = Encoder::new(1_432, 7, 4_242, "web1", "sync", None);
//! let draft = Draft { r#type: "login", payload: "user 25", ..Draft::default() };
//! assert!(encoder.push(0, &draft, ["browserid"].into_iter(), [].into_iter()).is_ok());
//!
//! let datagram = Datagram::decode(encoder.finish(0, 0))?;
//! for message in datagram.messages() {
//!     assert_eq!((message?.hostname, message?.payload), ("web1", "user 25"));
//! }
//! # Ok::<(), metlog_wire::v1::Refusal>(())
//! ```
mod encoder;
mod heartbeat;
mod ping;
mod reader;
mod span;
mod span_draft;

pub use encoder::{DoesNotFit, Draft, Encoder};
pub use heartbeat::{Drops, HEARTBEAT_SENDER, Heartbeat, Report};
pub use ping::{Pair, Ping, Probe};
pub use span::{Attributes, EventView, Events, LinkView, Links, SpanView};
pub use span_draft::{Encoded, SpanDraft};

use crate::limits::MAC_BYTES;
use crate::message::{ENV_VERSION_WIRE, Message, Severity};
use crate::short;
use hmac::{Hmac, KeyInit, Mac};
use reader::Reader;
use sha2::Sha256;

/// The first bytes of every datagram. 0xF5 never occurs in UTF-8, so neither JSON nor statsd starts with it.
pub const MAGIC: [u8; 3] = [0xF5, b'M', b'L'];
/// The version this file writes and reads.
pub const VERSION: u8 = 1;

/// The preamble's flag for a datagram that ends in a signature.
const FLAG_SIGNED: u8 = 1;
/// The *preamble* begins a datagram: [`MAGIC`], a version byte, a byte of flags, and the header's length as a `u16`.
const PREAMBLE_BYTES: usize = MAGIC.len() + 1 + 1 + 2;
// A message's first byte holds its severity, and a flag for each optional part that follows.
const SEVERITY_MASK: u8 = 0b0000_0111;
const MESSAGE_LOGGER: u8 = 0b0000_1000;
const MESSAGE_ORIGIN: u8 = 0b0001_0000;
const MESSAGE_ENV_VERSION: u8 = 0b0010_0000;
/// The bits of a frame's first byte that select the kind of frame. Both are 0 in a message.
const FRAME_KIND_MASK: u8 = 0b1100_0000;

/// Why a datagram or one of its messages was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// The datagram does not begin with [`MAGIC`].
    NotWire,
    /// A version or a flag that this reader does not know.
    UnknownVersion,
    /// The datagram ends inside a header, a frame or a value, or a length points beyond the datagram's end.
    Truncated,
    /// A string is not UTF-8.
    NotUtf8,
    /// The signature is missing, or was not made with this key over these bytes.
    BadSignature,
}

impl Refusal {
    /// The reason under which the listener counts this refusal.
    pub const fn reason(self) -> &'static str {
        match self {
            Refusal::NotWire => "not_wire",
            Refusal::UnknownVersion => "unknown_version",
            Refusal::Truncated => "truncated",
            Refusal::NotUtf8 => "not_utf8",
            Refusal::BadSignature => "bad_signature",
        }
    }
}

/// What the messages of one datagram share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header<'a> {
    /// Random identity of the sending process; a fork gets its own.
    pub sender: u64,
    /// The datagram's number among this sender's datagrams, from 0. A gap in the numbers shows that datagrams were
    /// lost.
    pub sequence: u64,
    /// When the datagram's first message was added, µs since 1970 UTC. Message times are relative to this time.
    pub opened_at: i64,
    /// Messages this sender has dropped since it began.
    pub dropped: u64,
    /// The sending process.
    pub pid: u32,
    /// The sending host.
    pub hostname: &'a str,
    /// The default logger, for messages that do not name their own.
    pub logger: &'a str,
    /// The id of the key that signed the datagram, if any.
    pub key_id: Option<&'a str>,
}

/// A message borrowed from a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MessageView<'a> {
    /// The message's time, µs since 1970 UTC.
    pub timestamp: i64,
    /// How urgent the message is.
    pub severity: Severity,
    /// The message type.
    pub r#type: &'a str,
    /// The message's own logger, or else the header's.
    pub logger: &'a str,
    /// The message's own hostname, or else the header's.
    pub hostname: &'a str,
    /// The message's own pid, or else the header's.
    pub pid: i64,
    /// The version of the message's envelope, by default [`ENV_VERSION_WIRE`].
    pub env_version: &'a str,
    /// Labels to search the message by.
    pub tokens: Texts<'a>,
    /// The message's text.
    pub payload: &'a str,
    /// The message's fields, as alternating keys and values.
    pub fields: Texts<'a>,
}

impl MessageView<'_> {
    /// An owned copy of the message.
    pub fn to_message(&self) -> Message {
        let mut fields = self.fields;
        let pairs = std::iter::from_fn(|| Some((fields.next()?.to_owned(), fields.next()?.to_owned())));
        Message {
            timestamp: self.timestamp,
            r#type: self.r#type.to_owned(),
            logger: self.logger.to_owned(),
            severity: self.severity,
            hostname: self.hostname.to_owned(),
            pid: self.pid,
            tokens: self.tokens.map(str::to_owned).collect(),
            payload: self.payload.to_owned(),
            fields: pairs.collect(),
            env_version: self.env_version.to_owned(),
        }
    }
}

/// An iterator over a message's tokens, or over the keys and values of its fields. The strings stay encoded, and were
/// validated when the message was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Texts<'a> {
    rest: &'a [u8],
}

impl<'a> Iterator for Texts<'a> {
    type Item = &'a str;

    #[inline(always)]
    fn next(&mut self) -> Option<&'a str> {
        if self.rest.is_empty() {
            return None;
        }
        let mut reader = Reader::new(self.rest);
        let bytes = reader.text().ok()?;
        self.rest = reader.rest;
        short::utf8(bytes).ok()
    }
}

/// A datagram with a parsed header.
#[derive(Debug, Clone, Copy)]
pub struct Datagram<'a> {
    /// What the datagram's messages share.
    pub header: Header<'a>,
    /// Set if the datagram has no messages and no sequence number, but says how many datagrams its sender has sent.
    pub heartbeat: Option<Heartbeat>,
    /// Set if the datagram is a heartbeat that also says why its sender has dropped messages.
    pub report: Option<Report>,
    /// The bytes that the signature covers.
    signed: &'a [u8],
    /// The signature; empty if the datagram is unsigned.
    mac: &'a [u8],
    frames: &'a [u8],
}

impl<'a> Datagram<'a> {
    /// Reads the header; the messages are read by [`Datagram::messages`].
    ///
    /// # Errors
    /// A [`Refusal`] if the bytes are not a wire v1 datagram.
    pub fn decode(bytes: &'a [u8]) -> Result<Datagram<'a>, Refusal> {
        if !bytes.starts_with(&MAGIC) {
            return Err(Refusal::NotWire);
        }
        // The version is checked before the length, because another version may have a shorter preamble.
        if bytes.get(MAGIC.len()).is_some_and(|version| *version != VERSION) {
            return Err(Refusal::UnknownVersion);
        }
        let [.., flags, length_low, length_high] = *bytes.first_chunk::<PREAMBLE_BYTES>().ok_or(Refusal::Truncated)?;
        if flags & !FLAG_SIGNED != 0 {
            return Err(Refusal::UnknownVersion);
        }
        let signed = flags & FLAG_SIGNED != 0;
        let header_bytes = usize::from(u16::from_le_bytes([length_low, length_high]));
        let body_end = bytes.len().checked_sub(if signed { MAC_BYTES } else { 0 }).ok_or(Refusal::Truncated)?;
        let header_end = PREAMBLE_BYTES + header_bytes;
        let mut reader = Reader::new(bytes[..body_end].get(PREAMBLE_BYTES..header_end).ok_or(Refusal::Truncated)?);
        let header = read_header(&mut reader, signed)?;
        let frames = &bytes[header_end..body_end];
        let heartbeat = Heartbeat::read(&header, &mut reader, frames);
        Ok(Datagram {
            header,
            heartbeat,
            report: heartbeat.and_then(|_| Report::read(reader)),
            signed: &bytes[..body_end],
            mac: &bytes[body_end..],
            frames,
        })
    }

    /// Checks the signature in constant time.
    ///
    /// # Errors
    /// [`Refusal::BadSignature`] if the datagram is unsigned or the signature does not match.
    pub fn verify(&self, key: &[u8]) -> Result<(), Refusal> {
        let mut mac = mac_of(key);
        mac.update(self.signed);
        mac.verify_slice(self.mac).map_err(|_| Refusal::BadSignature)
    }

    /// Iterates over the frames, stopping after one that overruns the datagram.
    pub fn frames(&self) -> Frames<'a> {
        Frames { header: self.header, rest: self.frames }
    }

    /// Iterates over the messages. A frame of any other kind, such as a span, gives `Refusal::UnknownVersion`.
    pub fn messages(&self) -> Messages<'a> {
        Messages { header: self.header, rest: self.frames }
    }
}

/// What a frame holds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Frame<'a> {
    /// A message.
    Message(MessageView<'a>),
    /// A span.
    Span(SpanView<'a>),
    /// A mesh pair's result for an interval.
    Ping(Ping<'a>),
    /// A single mesh probe.
    Probe(Probe<'a>),
}

/// Reads the frames of a datagram.
#[derive(Debug, Clone)]
pub struct Frames<'a> {
    header: Header<'a>,
    rest: &'a [u8],
}

impl<'a> Frames<'a> {
    /// The bytes of the frames that have not been read yet.
    pub fn unread(&self) -> &'a [u8] {
        self.rest
    }
}

impl<'a> Iterator for Frames<'a> {
    type Item = Result<Frame<'a>, Refusal>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let body = match next_frame(&mut self.rest)? {
            Ok(body) => body,
            Err(refusal) => return Some(Err(refusal)),
        };
        Some(match body.first().map_or(0, |flags| flags & FRAME_KIND_MASK) {
            0 => read_message(body, &self.header).map(Frame::Message),
            ping::FRAME_PING => ping::read(body, &self.header),
            // The two high bits select the kind of frame. Having both set is reserved for a later version, and the span
            // reader refuses such a frame as an unknown version.
            _ => span::read(body, &self.header).map(Frame::Span),
        })
    }
}

/// Reads a datagram's message frames.
#[derive(Debug, Clone)]
pub struct Messages<'a> {
    header: Header<'a>,
    rest: &'a [u8],
}

impl<'a> Iterator for Messages<'a> {
    type Item = Result<MessageView<'a>, Refusal>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let body = match next_frame(&mut self.rest)? {
            Ok(body) => body,
            Err(refusal) => return Some(Err(refusal)),
        };
        Some(read_message(body, &self.header))
    }
}

/// Takes the next frame off `rest`, and returns the frame's body; `None` at the datagram's end. After a frame that
/// overruns the datagram, `rest` is emptied, because the start of the next frame is unknown.
#[inline(always)]
fn next_frame<'a>(rest: &mut &'a [u8]) -> Option<Result<&'a [u8], Refusal>> {
    if rest.is_empty() {
        return None;
    }
    let mut reader = Reader::new(rest);
    let body = reader.frame();
    *rest = if body.is_ok() { reader.rest } else { &[] };
    Some(body)
}

#[inline(always)]
fn utf8(bytes: &[u8]) -> Result<&str, Refusal> {
    short::utf8(bytes).map_err(|_| Refusal::NotUtf8)
}

/// Reads the header's values. Only the header of a `signed` datagram has a key id. `reader` is left at any further
/// bytes of the header, where a heartbeat has its values.
fn read_header<'a>(reader: &mut Reader<'a>, signed: bool) -> Result<Header<'a>, Refusal> {
    let sender = reader.u64()?;
    let sequence = reader.u64()?;
    let opened_at = reader.u64()? as i64;
    let dropped = reader.u64()?;
    let pid = u32::from_le_bytes(reader.array()?);
    let hostname = reader.name()?;
    let logger = reader.name()?;
    let key_id = if signed { Some(reader.name()?) } else { None };
    Ok(Header {
        sender,
        sequence,
        opened_at,
        dropped,
        pid,
        hostname: utf8(hostname)?,
        logger: utf8(logger)?,
        key_id: key_id.map(utf8).transpose()?,
    })
}

/// Parses a message's frame. Bytes after the last value are ignored, because a later version may add values there.
#[inline(always)]
fn read_message<'a>(body: &'a [u8], header: &Header<'a>) -> Result<MessageView<'a>, Refusal> {
    let mut reader = Reader::new(body);
    let flags = reader.byte()?;
    if flags & FRAME_KIND_MASK != 0 {
        return Err(Refusal::UnknownVersion);
    }
    // The message's time, in µs after the header's `opened_at`. The difference may be negative.
    let delta = reader.varint()?;
    let r#type = reader.name()?;
    let logger = if flags & MESSAGE_LOGGER != 0 { Some(reader.name()?) } else { None };
    let origin = if flags & MESSAGE_ORIGIN != 0 { Some((reader.name()?, reader.varint()?)) } else { None };
    let env_version = if flags & MESSAGE_ENV_VERSION != 0 { Some(reader.name()?) } else { None };
    // A token is one text, and a field is two: its key and its value.
    let (tokens, tokens_utf8) = read_texts(&mut reader, 1)?;
    let payload = reader.text()?;
    let (fields, fields_utf8) = read_texts(&mut reader, 2)?;
    if !(tokens_utf8 && fields_utf8) {
        return Err(Refusal::NotUtf8);
    }
    Ok(MessageView {
        timestamp: header.opened_at.saturating_add(unzigzag(delta)),
        severity: Severity::new(flags & SEVERITY_MASK).unwrap_or_default(),
        r#type: utf8(r#type)?,
        logger: logger.map_or(Ok(header.logger), utf8)?,
        hostname: origin.map_or(Ok(header.hostname), |(hostname, _)| utf8(hostname))?,
        pid: origin.map_or(i64::from(header.pid), |(_, pid)| unzigzag(pid)),
        env_version: env_version.map_or(Ok(ENV_VERSION_WIRE), utf8)?,
        tokens,
        payload: utf8(payload)?,
        fields,
    })
}

/// Reads a count, then `count * texts_per_item` strings; also returns whether all the strings are UTF-8.
#[inline(always)]
fn read_texts<'a>(reader: &mut Reader<'a>, texts_per_item: u64) -> Result<(Texts<'a>, bool), Refusal> {
    let count = reader.varint()?;
    let start = reader.rest;
    let mut is_utf8 = true;
    for _ in 0..count.saturating_mul(texts_per_item) {
        is_utf8 &= short::utf8(reader.text()?).is_ok();
    }
    Ok((Texts { rest: reader.taken_since(start) }, is_utf8))
}

/// The inverse of [`zigzag`].
fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

/// Maps 0, -1, 1, -2, … to 0, 1, 2, 3, …, so that a number near zero makes a short varint.
fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

/// Starts the HMAC-SHA256 that serves as a datagram's signature.
fn mac_of(key: &[u8]) -> Hmac<Sha256> {
    Hmac::<Sha256>::new_from_slice(key).unwrap_or_else(|_| unreachable!("HMAC takes a key of any length"))
}

/// A secret key for signing datagrams, and the name by which a listener looks the key up.
#[derive(Clone, PartialEq, Eq)]
pub struct SigningKey {
    /// The key's name, of at most [`NAME_BYTES_MAX`](crate::limits::NAME_BYTES_MAX) bytes.
    pub id: String,
    /// The shared secret.
    pub secret: Vec<u8>,
}

/// Parses a configured shared secret: `hex:` followed by hexadecimal digits, or any other text verbatim.
///
/// # Errors
/// A description of the problem.
pub fn secret(text: &str) -> Result<Vec<u8>, &'static str> {
    let Some(digits) = text.strip_prefix("hex:") else {
        return if text.is_empty() { Err("must not be empty") } else { Ok(text.as_bytes().to_vec()) };
    };
    decode_hex(digits).ok_or("after `hex:` must come pairs of hexadecimal digits")
}

/// Decodes one or more pairs of hexadecimal digits; `None` for any other text.
fn decode_hex(digits: &str) -> Option<Vec<u8>> {
    let is_hex = digits.len() % 2 == 0 && !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_hexdigit());
    if !is_hex {
        return None;
    }
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    digits.as_bytes().chunks(2).map(byte).collect()
}

impl std::fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SigningKey").field("id", &self.id).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
