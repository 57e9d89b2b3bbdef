//! Encodes wire v1 datagrams. The parent module has the decoder and the format's constants, and reads the fields in the
//! order in which this file writes them.
//!
//! ```text
//! preamble    magic, version, flags, the header's length
//! header      sender, sequence, opened_at, dropped, pid, hostname, logger, [key id]     ends at `header_end`
//! frames      for each message, span or mesh result: the body's length, and the body    end at `body_end`
//! signature   only with a key
//! ```
//!
//! `sender` identifies the process, `sequence` numbers its datagrams, and `dropped` counts the messages that the
//! process has dropped. The times in frames are relative to `opened_at`, the time at which the first frame was added. A
//! signed number is *zigzag*-encoded, so that a number near zero takes few bytes.
//!
//! A `push` method adds a frame in two steps. A `put` method first writes the frame into the free space. Only if the
//! whole frame fits does `body_end` move past it, so a frame that does not fit needs no undoing.
use super::{
    FLAG_SIGNED, HEARTBEAT_SENDER, Heartbeat, MAGIC, MESSAGE_ENV_VERSION, MESSAGE_LOGGER, MESSAGE_ORIGIN,
    PREAMBLE_BYTES, Ping, Probe, Report, SigningKey, SpanDraft, VERSION, mac_of, zigzag,
};
use crate::limits::{MAC_BYTES, NAME_BYTES_MAX};
use crate::message::Severity;
use hmac::Mac;

/// A message to encode. Its parts are borrowed, and copied only into the datagram.
#[derive(Debug, Clone, Copy, Default)]
pub struct Draft<'a> {
    /// The message's time, µs since 1970 UTC.
    pub timestamp: i64,
    /// How urgent the message is.
    pub severity: Severity,
    /// The message's type, of at most [`NAME_BYTES_MAX`] bytes.
    pub r#type: &'a str,
    /// The message's logger, if not the header's; at most [`NAME_BYTES_MAX`] bytes.
    pub logger: Option<&'a str>,
    /// Hostname and pid, if they differ from the header's.
    pub origin: Option<(&'a str, i64)>,
    /// The envelope's version, if not [`ENV_VERSION_WIRE`](crate::message::ENV_VERSION_WIRE).
    pub env_version: Option<&'a str>,
    /// The message's text.
    pub payload: &'a str,
}

/// Writes a datagram: a header first, then messages for as long as they fit, then [`Encoder::finish`].
///
/// `sequence` and `dropped` are known only when the datagram is sent, so they are filled in last. Adding messages and
/// finishing never allocate.
#[derive(Debug, Clone)]
pub struct Encoder {
    /// Preallocated to the maximum datagram size, so that no write grows it. Holds the header and messages up to
    /// `body_end`; the rest is unspecified.
    bytes: Vec<u8>,
    /// The offset at which the frames must end, which leaves room for any signature.
    capacity: usize,
    /// The offset at which the first frame begins.
    header_end: usize,
    /// The offset at which the last frame ends.
    body_end: usize,
    /// When the first frame was added, µs since 1970 UTC.
    opened_at: i64,
    key: Option<SigningKey>,
    /// The number of frames, of any kind.
    messages: u32,
}

/// The message did not fit, and no part of it was added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DoesNotFit {
    /// True if the message would not fit an empty datagram either.
    pub never: bool,
}

/// A frame begins with the length of its body, as a `u16`.
const LENGTH_BYTES: usize = 2;
/// A body that is too long for a `u16` has the length 0, followed by the real length as a `u32`.
const LONG_LENGTH_BYTES: usize = 4;

// The header begins with four numbers of 8 bytes (`sender`, `sequence`, `opened_at`, `dropped`) and a pid of 4 bytes.
const HEADER_NUMBERS_BYTES: usize = 4 * 8 + 4;
const SENDER_AT: usize = PREAMBLE_BYTES;
const SEQUENCE_AT: usize = SENDER_AT + 8;

impl Encoder {
    /// Creates an encoder for datagrams of at most `capacity` bytes. A host name, logger or key id of more than
    /// [`NAME_BYTES_MAX`] bytes is truncated at a character boundary.
    pub fn new(
        capacity: usize,
        sender: u64,
        pid: u32,
        hostname: &str,
        logger: &str,
        key: Option<SigningKey>,
    ) -> Encoder {
        // The host name, the logger and the key id, each after a length byte.
        let names_bytes_max = 3 * (NAME_BYTES_MAX + 1);
        let empty_bytes_max = PREAMBLE_BYTES + HEADER_NUMBERS_BYTES + names_bytes_max + MAC_BYTES;
        let mut bytes = Vec::with_capacity(capacity.max(empty_bytes_max));
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&[VERSION, if key.is_some() { FLAG_SIGNED } else { 0 }]);
        bytes.extend_from_slice(&[0; 2]); // the header's length, which is filled in below
        bytes.extend_from_slice(&sender.to_le_bytes());
        bytes.extend_from_slice(&[0; 3 * 8]); // `sequence`, `opened_at` and `dropped`, which `finish` fills in
        bytes.extend_from_slice(&pid.to_le_bytes());
        put_name(&mut bytes, hostname);
        put_name(&mut bytes, logger);
        if let Some(key) = &key {
            put_name(&mut bytes, &key.id);
        }
        put_header_length(&mut bytes);
        let end = bytes.len();
        bytes.resize(capacity.max(end + MAC_BYTES), 0);
        bytes.shrink_to_fit();
        let capacity = capacity.saturating_sub(if key.is_some() { MAC_BYTES } else { 0 });
        Encoder { bytes, capacity, header_end: end, body_end: end, opened_at: 0, key, messages: 0 }
    }

    /// How many messages the datagram holds.
    pub fn messages(&self) -> u32 {
        self.messages
    }

    /// True while the datagram holds no message.
    pub fn is_empty(&self) -> bool {
        self.messages == 0
    }

    /// The memory that the next messages will be written to, for prefetching. Its contents are unspecified.
    #[inline]
    pub fn unused(&self) -> &[u8] {
        self.bytes.get(self.body_end..).unwrap_or_default()
    }

    /// The size of the buffer in bytes, which is the largest datagram that this encoder can write.
    pub fn buffer_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// A copy whose buffer is exactly as large as the datagram written so far. Allocates.
    pub fn to_fitted(&self) -> Encoder {
        let end = self.body_end + if self.key.is_some() { MAC_BYTES } else { 0 };
        Encoder { bytes: self.bytes[..end].to_vec(), capacity: self.body_end, key: self.key.clone(), ..*self }
    }

    /// Removes the messages, keeping the header and the buffer.
    pub fn clear(&mut self) {
        self.body_end = self.header_end;
        self.messages = 0;
    }

    /// Adds a message. For the first one, `now` (µs since 1970 UTC) becomes `opened_at`.
    ///
    /// # Errors
    /// [`DoesNotFit`]: nothing was added.
    #[inline(always)]
    pub fn push<'t, 'f>(
        &mut self,
        now: i64,
        draft: &Draft<'_>,
        tokens: impl ExactSizeIterator<Item = &'t str> + Clone,
        fields: impl ExactSizeIterator<Item = (&'f str, &'f str)> + Clone,
    ) -> Result<(), DoesNotFit> {
        if self.messages == 0 {
            self.opened_at = now;
        }
        let Some(end) = self.put_message(draft, tokens.clone(), fields.clone()) else {
            // The message can never fit if the datagram is empty, or if its texts alone exceed an empty datagram.
            let texts = tokens.map(str::len).chain(fields.map(|(key, value)| key.len() + value.len()));
            let room = self.capacity.saturating_sub(self.header_end);
            return Err(DoesNotFit { never: self.messages == 0 || draft.payload.len() + texts.sum::<usize>() > room });
        };
        self.body_end = end;
        self.messages += 1;
        Ok(())
    }

    /// Adds a span, which counts as a message. For the first frame, `now` (µs since 1970 UTC) becomes `opened_at`.
    ///
    /// # Errors
    /// [`DoesNotFit`]: nothing was added.
    pub fn push_span(&mut self, now: i64, span: &SpanDraft<'_>) -> Result<(), DoesNotFit> {
        self.push_frame(now, |opened_at, room| span.put(opened_at, room))
    }

    /// Adds the mesh's result for a pair of nodes and one interval, which counts as a message. For the first frame,
    /// `now` (µs since 1970 UTC) becomes `opened_at`.
    ///
    /// # Errors
    /// [`DoesNotFit`]: nothing was added.
    pub fn push_ping(&mut self, now: i64, ping: &Ping<'_>) -> Result<(), DoesNotFit> {
        self.push_frame(now, |opened_at, room| ping.put(opened_at, room))
    }

    /// Adds a single mesh probe, which counts as a message. For the first frame, `now` (µs since 1970 UTC) becomes
    /// `opened_at`.
    ///
    /// # Errors
    /// [`DoesNotFit`]: nothing was added.
    pub fn push_probe(&mut self, now: i64, probe: &Probe<'_>) -> Result<(), DoesNotFit> {
        self.push_frame(now, |opened_at, room| probe.put(opened_at, room))
    }

    /// Adds a frame that is not a message's. `put_body` gets `opened_at` and the free space, and writes the frame's
    /// body.
    fn push_frame(
        &mut self,
        now: i64,
        put_body: impl FnOnce(i64, &mut Room<'_>) -> Option<()>,
    ) -> Result<(), DoesNotFit> {
        if self.messages == 0 {
            self.opened_at = now;
        }
        let Some(end) = self.put_frame(put_body) else { return Err(DoesNotFit { never: self.messages == 0 }) };
        self.body_end = end;
        self.messages += 1;
        Ok(())
    }

    /// Writes a `u16` length and the body that `put_body` writes after the last frame, and returns the new frame's end;
    /// `None` if the frame does not fit, or is too long for a `u16`.
    fn put_frame(&mut self, put_body: impl FnOnce(i64, &mut Room<'_>) -> Option<()>) -> Option<usize> {
        let start = self.body_end;
        let mut room = Room { free: self.bytes.get_mut(start..self.capacity)? };
        let size = room.free.len();
        // A placeholder for the length, which is known only once the body is written.
        room.bytes(&[0, 0])?;
        put_body(self.opened_at, &mut room)?;
        let written = size - room.free.len();
        let length = u16::try_from(written - LENGTH_BYTES).ok()?;
        *self.bytes.get_mut(start..)?.first_chunk_mut()? = length.to_le_bytes();
        Some(start + written)
    }

    /// Writes a message's frame after the last frame, and returns the new frame's end; `None` if the message does not
    /// fit. The frame becomes part of the datagram only when the caller moves `body_end` to that end.
    #[inline(always)]
    fn put_message<'t, 'f>(
        &mut self,
        draft: &Draft<'_>,
        tokens: impl ExactSizeIterator<Item = &'t str>,
        fields: impl ExactSizeIterator<Item = (&'f str, &'f str)>,
    ) -> Option<usize> {
        let flag = |present: bool, flag: u8| if present { flag } else { 0 };
        let flags = draft.severity.number()
            | flag(draft.logger.is_some(), MESSAGE_LOGGER)
            | flag(draft.origin.is_some(), MESSAGE_ORIGIN)
            | flag(draft.env_version.is_some(), MESSAGE_ENV_VERSION);
        let start = self.body_end;
        let mut room = Room { free: self.bytes.get_mut(start..self.capacity)? };
        let size = room.free.len();
        // The flags, and a placeholder for the length, are written straight into the buffer. Building them in a stack
        // array would be slower, because the processor would read the array back before all of its writes had finished.
        *room.take(LENGTH_BYTES + 1)?.first_chunk_mut()? = [0, 0, flags];
        room.varint(zigzag(draft.timestamp.saturating_sub(self.opened_at)))?;
        room.name(draft.r#type)?;
        if let Some(logger) = draft.logger {
            room.name(logger)?;
        }
        if let Some((hostname, pid)) = draft.origin {
            room.name(hostname)?;
            room.varint(zigzag(pid))?;
        }
        if let Some(env_version) = draft.env_version {
            room.name(env_version)?;
        }
        room.varint(tokens.len() as u64)?;
        for token in tokens {
            room.text(token)?;
        }
        room.text(draft.payload)?;
        room.varint(fields.len() as u64)?;
        for (key, value) in fields {
            room.text(key)?;
            room.text(value)?;
        }
        let written = size - room.free.len();
        let Ok(length) = u16::try_from(written - LENGTH_BYTES) else {
            return self.insert_long_length(start + LENGTH_BYTES, written - LENGTH_BYTES);
        };
        *self.bytes.get_mut(start..)?.first_chunk_mut()? = length.to_le_bytes();
        Some(start + written)
    }

    /// Handles a frame that is too long for a `u16` length. The `u16` stays 0, and a `u32` length is inserted between
    /// it and the frame's body, which begins at `start`. Returns the frame's new end.
    #[cold]
    fn insert_long_length(&mut self, start: usize, length: usize) -> Option<usize> {
        let frame = self.bytes.get_mut(..self.capacity)?.get_mut(start..start + LONG_LENGTH_BYTES + length)?;
        frame.copy_within(..length, LONG_LENGTH_BYTES);
        *frame.first_chunk_mut()? = u32::try_from(length).ok()?.to_le_bytes();
        Some(start + LONG_LENGTH_BYTES + length)
    }

    /// Fills in the values known only at send time, signs, and returns the bytes to send. The messages remain until
    /// [`Encoder::clear`].
    pub fn finish(&mut self, sequence: u64, dropped: u64) -> &[u8] {
        // The three numbers follow each other in the header, and take 8 bytes each.
        for (i, value) in [sequence, self.opened_at as u64, dropped].into_iter().enumerate() {
            self.bytes[SEQUENCE_AT + 8 * i..SEQUENCE_AT + 8 * (i + 1)].copy_from_slice(&value.to_le_bytes());
        }
        let Some(key) = &self.key else { return &self.bytes[..self.body_end] };
        let (signed, rest) = self.bytes.split_at_mut(self.body_end);
        rest[..MAC_BYTES].copy_from_slice(&signature(key, signed));
        &self.bytes[..self.body_end + MAC_BYTES]
    }

    /// Builds a [`Heartbeat`]: a datagram without frames that says how many datagrams the sender has sent, so that a
    /// listener notices the loss of the last ones. The datagram in progress is untouched. `next` is the next datagram's
    /// sequence number; `now` is in µs since 1970 UTC. Allocates.
    pub fn heartbeat(&self, now: i64, next: u64, dropped: u64) -> Vec<u8> {
        self.marked_heartbeat(now, next, dropped, 0, None)
    }

    /// Builds a [heartbeat](Encoder::heartbeat) with a [`Report`], whose drops add up to the heartbeat's.
    pub fn report(&self, now: i64, next: u64, report: Report) -> Vec<u8> {
        self.marked_heartbeat(now, next, report.drops.total(), 0, Some(report))
    }

    /// Builds a *move notice*, a heartbeat for when the destination's name has resolved to a new address. The notice
    /// tells the listener there that the datagrams from `left_at` up to `next` went to other addresses, and so are not
    /// lost.
    pub fn move_notice(&self, now: i64, next: u64, left_at: u64) -> Vec<u8> {
        self.marked_heartbeat(now, next, 0, left_at.saturating_add(1), None)
    }

    /// Builds a heartbeat with `mark` in its header's `dropped` field: 0 normally, and `left_at + 1` in a move notice.
    fn marked_heartbeat(&self, now: i64, next: u64, dropped: u64, mark: u64, report: Option<Report>) -> Vec<u8> {
        let mut bytes = self.bytes[..self.header_end].to_vec();
        let mut sender = [0; 8];
        sender.copy_from_slice(&bytes[SENDER_AT..SEQUENCE_AT]);
        // Overwrite the header's `sender`, `sequence`, `opened_at` and `dropped`. A reader recognises a heartbeat by
        // the placeholder sender and the sequence number 0. The real values are then appended to the header.
        for (i, value) in [HEARTBEAT_SENDER, 0, now as u64, mark].into_iter().enumerate() {
            bytes[SENDER_AT + 8 * i..SENDER_AT + 8 * (i + 1)].copy_from_slice(&value.to_le_bytes());
        }
        Heartbeat { sender: u64::from_le_bytes(sender), next, dropped }.write(&mut bytes);
        if let Some(report) = report {
            report.write(&mut bytes);
        }
        put_header_length(&mut bytes);
        if let Some(key) = &self.key {
            let signature = signature(key, &bytes);
            bytes.extend_from_slice(&signature);
        }
        bytes
    }
}

/// A datagram's free space, filled from the front with one bounds check per value. Each method returns `None` if its
/// value does not fit.
pub(super) struct Room<'a> {
    free: &'a mut [u8],
}

impl<'a> Room<'a> {
    /// Takes the next `bytes` bytes. After a `None`, nothing more fits.
    #[inline]
    fn take(&mut self, bytes: usize) -> Option<&'a mut [u8]> {
        let (taken, free) = std::mem::take(&mut self.free).split_at_mut_checked(bytes)?;
        self.free = free;
        Some(taken)
    }

    #[inline]
    pub(super) fn byte(&mut self, byte: u8) -> Option<()> {
        *self.take(1)?.first_mut()? = byte;
        Some(())
    }

    /// Writes a varint: seven bits to a byte, lowest first, with the high bit set in every byte but the last.
    #[inline]
    pub(super) fn varint(&mut self, mut value: u64) -> Option<()> {
        while value >= 0x80 {
            self.byte(value as u8 | 0x80)?;
            value >>= 7;
        }
        self.byte(value as u8)
    }

    pub(super) fn varints(&mut self, values: &[u64]) -> Option<()> {
        for value in values {
            self.varint(*value)?;
        }
        Some(())
    }

    /// Writes a length byte and the name.
    #[inline]
    pub(super) fn name(&mut self, name: &str) -> Option<()> {
        self.byte_and_bytes(u8::try_from(name.len()).ok()?, name.as_bytes())
    }

    /// Writes a varint length and the text. A length below 0x80 is a varint of one byte.
    #[inline]
    pub(super) fn text(&mut self, text: &str) -> Option<()> {
        if text.len() < 0x80 { self.byte_and_bytes(text.len() as u8, text.as_bytes()) } else { self.long_text(text) }
    }

    /// Writes raw bytes.
    pub(super) fn bytes(&mut self, bytes: &[u8]) -> Option<()> {
        self.take(bytes.len())?.copy_from_slice(bytes);
        Some(())
    }

    /// Writes a text whose length needs a varint of several bytes.
    #[inline(never)]
    fn long_text(&mut self, text: &str) -> Option<()> {
        self.varint(text.len() as u64)?;
        self.take(text.len())?.copy_from_slice(text.as_bytes());
        Some(())
    }

    /// Writes a byte and then a slice, with one bounds check for both.
    #[inline(always)]
    fn byte_and_bytes(&mut self, first: u8, bytes: &[u8]) -> Option<()> {
        let (length, rest) = self.take(1 + bytes.len())?.split_first_mut()?;
        *length = first;
        copy(rest, bytes);
        Some(())
    }
}

/// Copies between slices of equal length. Short strings are copied inline as a first and last word, which may overlap:
/// most names and tokens are short, and calling `memcpy` would cost more than the copy.
#[inline(always)]
fn copy(to: &mut [u8], from: &[u8]) {
    /// Copies the first `N` and the last `N` bytes, which cover a slice of between `N` and `2 * N` bytes.
    #[inline]
    fn ends<const N: usize>(to: &mut [u8], from: &[u8]) {
        if let (Some(first), Some(last)) = (from.first_chunk::<N>(), from.last_chunk::<N>()) {
            let first = *first;
            let last = *last;
            if let Some(to) = to.first_chunk_mut::<N>() {
                *to = first;
            }
            if let Some(to) = to.last_chunk_mut::<N>() {
                *to = last;
            }
        }
    }
    // Tells the compiler that the lengths are equal, so that it checks only one.
    let Some(to) = to.get_mut(..from.len()) else { return };
    match from.len() {
        17.. => to.copy_from_slice(from),
        8.. => ends::<8>(to, from),
        4.. => ends::<4>(to, from),
        2.. => ends::<2>(to, from),
        1 => ends::<1>(to, from),
        0 => (),
    }
}

fn signature(key: &SigningKey, signed: &[u8]) -> [u8; MAC_BYTES] {
    let mut mac = mac_of(&key.secret);
    mac.update(signed);
    mac.finalize().into_bytes().into()
}

/// Fills in the length of the header that `bytes` ends with.
fn put_header_length(bytes: &mut [u8]) {
    let length = (bytes.len() - PREAMBLE_BYTES) as u16;
    bytes[PREAMBLE_BYTES - 2..PREAMBLE_BYTES].copy_from_slice(&length.to_le_bytes());
}

/// Writes at most [`NAME_BYTES_MAX`] bytes of a name, truncated at a character boundary.
fn put_name(bytes: &mut Vec<u8>, name: &str) {
    let name = crate::short::truncated(name, NAME_BYTES_MAX);
    bytes.push(name.len() as u8);
    bytes.extend_from_slice(name.as_bytes());
}
