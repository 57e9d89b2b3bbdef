//! Splits a stream into syslog messages. RFC 6587 has two framings, which one connection may mix: a length and a space
//! before the message, or a newline after it. Python ends messages with NUL instead, and they may contain newlines.
//!
//! So a newline alone does not say that a message has ended: the start of the next one does, or a pause. Without a
//! pause, the messages do not depend on how the stream is split into reads.
use memchr::{memchr, memchr2, memchr2_iter, memrchr};
use std::time::Duration;

/// The longest message: what a datagram can carry.
pub const MESSAGE_BYTES_MAX: usize = 64 * 1024;
/// Digits of the longest length that is read as one.
const DIGITS_MAX: usize = 9;

/// What is at the start of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Frame<'a> {
    /// A message.
    Message(&'a [u8]),
    /// The start of a message of more than [`MESSAGE_BYTES_MAX`]; its rest will be skipped.
    TooLong(&'a [u8]),
    /// A blank line, or more of a message that is too long.
    Skipped,
}

/// What may follow the bytes that have arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    /// Anything.
    Running,
    /// No more of the lines that are complete: a newline ends a message.
    Paused,
    /// Nothing: the sender has closed the connection, which also ends a line.
    Closed,
}

/// The state of one connection.
#[derive(Debug, Default)]
pub struct Framer {
    skip: Skip,
    /// The last message had a length, so the next one is taken to have one even without a priority after it.
    is_counting: bool,
    /// How the last message with a priority and without a length ended.
    ending: Option<Ending>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    Newline,
    Nul,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Skip {
    #[default]
    Nothing,
    Bytes(usize),
    Line,
    /// To the next [`boundary`].
    Lines,
}

impl Framer {
    /// Like [`Framer::take`], for a caller that does not measure pauses: a newline ends a message at once, unless the
    /// last one ended with NUL. `is_end`: the sender has closed the connection.
    pub fn next<'a>(&mut self, stream: &mut &'a [u8], is_end: bool) -> Option<Frame<'a>> {
        let open = if self.ending == Some(Ending::Nul) { Flow::Running } else { Flow::Paused };
        self.take(stream, if is_end { Flow::Closed } else { open })
    }

    /// How long the sender must be silent after a newline before the flow is [`Flow::Paused`].
    pub fn pause(&self) -> Duration {
        Duration::from_millis(match self.ending {
            Some(Ending::Newline) => 100,
            None => 1_000,
            Some(Ending::Nul) => 5_000,
        })
    }

    /// Takes the next frame from `stream`; `None` if it needs more bytes.
    pub fn take<'a>(&mut self, stream: &mut &'a [u8], flow: Flow) -> Option<Frame<'a>> {
        let bytes = Some(*stream).filter(|bytes| !bytes.is_empty())?;
        let counted = counted(bytes).filter(|(start, _)| self.is_counting || has_priority(&bytes[*start..]));
        let (frame, length) = match (self.skip, counted) {
            (Skip::Bytes(left), _) => (Frame::Skipped, self.skip_bytes(left, bytes)),
            (Skip::Line | Skip::Lines, _) => (Frame::Skipped, self.skip_text(bytes, flow)?),
            (_, Some((start, length))) if length > MESSAGE_BYTES_MAX => {
                self.is_counting = true;
                (Frame::TooLong(&bytes[start..]), self.skip_bytes(start + length, bytes))
            }
            (_, Some((start, length))) => {
                self.is_counting = true;
                (Frame::Message(bytes.get(start..start + length)?), start + length)
            }
            (_, None) => self.text(bytes, flow)?,
        };
        *stream = &bytes[length..];
        Some(frame)
    }

    /// A message without a length.
    fn text<'a>(&mut self, bytes: &'a [u8], flow: Flow) -> Option<(Frame<'a>, usize)> {
        let has_priority = has_priority(bytes);
        let end = if has_priority { self.end_of_lines(bytes, flow)? } else { end_of_line(bytes, flow)? };
        if end > MESSAGE_BYTES_MAX {
            self.skip = if has_priority && self.ending == Some(Ending::Nul) { Skip::Lines } else { Skip::Line };
            self.is_counting = false;
            return Some((Frame::TooLong(bytes), self.skip_text(bytes, flow)?));
        }
        if has_priority {
            self.ending = Some(if bytes.get(end) == Some(&0) { Ending::Nul } else { Ending::Newline });
        }
        let frame = if bytes[..end].trim_ascii().is_empty() { Frame::Skipped } else { Frame::Message(&bytes[..end]) };
        self.is_counting &= frame == Frame::Skipped;
        Some((frame, bytes.len().min(end + 1)))
    }

    /// Where a message with a priority ends: at a NUL that comes before the next such message, or else at its first
    /// newline. For one that is too long, any place beyond the limit.
    fn end_of_lines(&self, bytes: &[u8], flow: Flow) -> Option<usize> {
        let found = boundary(bytes);
        let uses_nul = self.ending == Some(Ending::Nul);
        match found {
            Ok(at) | Err(at) if at > MESSAGE_BYTES_MAX => uses_nul.then_some(at).or_else(|| end_of_line(bytes, flow)),
            Ok(at) => memchr(b'\n', &bytes[..at]).filter(|_| bytes[at] != 0).or(Some(at)),
            Err(_) if flow == Flow::Running => None,
            Err(_) if !uses_nul => end_of_line(bytes, flow),
            Err(_) if flow == Flow::Closed => Some(bytes.strip_suffix(b"\n").unwrap_or(bytes).len()),
            Err(_) => memrchr(b'\n', bytes),
        }
    }

    fn skip_bytes(&mut self, left: usize, bytes: &[u8]) -> usize {
        self.skip = if left > bytes.len() { Skip::Bytes(left - bytes.len()) } else { Skip::Nothing };
        left.min(bytes.len())
    }

    /// How many bytes belong to the message that is skipped; `None` if that is not known of any yet.
    fn skip_text(&mut self, bytes: &[u8], flow: Flow) -> Option<usize> {
        match if self.skip == Skip::Lines { boundary(bytes) } else { memchr2(b'\n', 0, bytes).ok_or(bytes.len()) } {
            Ok(end) => {
                self.skip = Skip::Nothing;
                Some(end + 1)
            }
            Err(_) if flow == Flow::Closed => Some(bytes.len()),
            Err(length) => Some(length).filter(|length| *length > 0),
        }
    }
}

/// Where the first line ends. For one that is too long, any place beyond the limit.
fn end_of_line(bytes: &[u8], flow: Flow) -> Option<usize> {
    memchr2(b'\n', 0, bytes).or((flow == Flow::Closed || bytes.len() > MESSAGE_BYTES_MAX).then_some(bytes.len()))
}

/// The first NUL, or newline before a message with a priority; or else how many bytes are known to have neither.
fn boundary(bytes: &[u8]) -> Result<usize, usize> {
    for at in memchr2_iter(b'\n', 0, bytes) {
        let next = &bytes[at + 1..];
        let start = counted(next).map_or(next, |(start, _)| &next[start..]);
        if bytes[at] == 0 || has_priority(start) {
            return Ok(at);
        }
        // More bytes may make a length or a priority of what is there.
        let length_max = if start.len() == next.len() { DIGITS_MAX } else { 0 };
        let (digits, digits_max) = start.strip_prefix(b"<").map_or((start, length_max), |digits| (digits, 3));
        if digits.len() <= digits_max && digits.iter().all(u8::is_ascii_digit) {
            return Err(at);
        }
    }
    Err(bytes.len())
}

fn has_priority(bytes: &[u8]) -> bool {
    let Some(rest) = bytes.strip_prefix(b"<") else { return false };
    let digits = rest.iter().take(3).take_while(|byte| byte.is_ascii_digit()).count();
    digits > 0 && rest.get(digits) == Some(&b'>')
}

/// The start and length of a message, if these bytes begin with a number and a space.
fn counted(bytes: &[u8]) -> Option<(usize, usize)> {
    let digits = bytes.iter().take(DIGITS_MAX).take_while(|byte| byte.is_ascii_digit()).count();
    let (digits @ [b'1'..=b'9', ..], [b' ', ..]) = bytes.split_at(digits) else { return None };
    Some((digits.len() + 1, digits.iter().fold(0, |length, digit| 10 * length + usize::from(digit - b'0'))))
}

/// A datagram without the length that some senders put before a message even there.
pub(super) fn without_length(datagram: &[u8]) -> &[u8] {
    let is_length = |(start, length): &(usize, usize)| {
        let after = datagram.get(start + length..);
        has_priority(&datagram[*start..]) && after.is_some_and(|after| after.iter().all(|it| b"\r\n\0".contains(it)))
    };
    counted(datagram).filter(is_length).map_or(datagram, |(start, _)| &datagram[start..])
}
