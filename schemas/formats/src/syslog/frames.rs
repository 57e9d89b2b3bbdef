//! Splits a byte stream into syslog messages.
//!
//! RFC 6587 has two framings, which one connection may mix, and Python's handler uses a third:
//!
//! ```text
//! 9 <14>hello        octet counting: a length and a space come first
//! <14>hello\n        a newline ends the message
//! <14>two\nlines\0   Python: NUL ends the message, which may contain newlines
//! ```
//!
//! So a newline alone does not show that a message has ended. The framer waits for the start of the next message (a
//! priority such as `<14>`), or for a pause. Without a pause, the result does not depend on how the stream is split
//! into reads.
//!
//! A message without a length prefix is framed by what follows its first line:
//!
//! ```text
//! bytes                       frames
//! <14>a\n<14>b\n<14>          "<14>a", "<14>b"   a priority follows each newline
//! <14>a\nb\0                  "<14>a\nb"         a NUL comes before the next priority
//! <14>a\n                     none yet           "<14>a" once the sender pauses or closes
//! ```
//!
//! A message that is too long is reported once, and its remainder is then discarded as it arrives; see `Skip`.
use memchr::{memchr, memchr2, memchr2_iter, memrchr};
use std::time::Duration;

/// The maximum size of a message, chosen to match what a datagram can carry.
pub const MESSAGE_BYTES_MAX: usize = 64 * 1024;
/// The maximum number of digits in a length prefix.
const DIGITS_MAX: usize = 9;
/// The maximum number of digits in a priority.
const PRIORITY_DIGITS_MAX: usize = 3;

/// The next item taken from a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Frame<'a> {
    /// A message.
    Message(&'a [u8]),
    /// The start of a message of more than [`MESSAGE_BYTES_MAX`]. The rest of that message will be skipped.
    TooLong(&'a [u8]),
    /// A blank line, or more of a message that is too long.
    Skipped,
}

/// The state of the connection, which says whether more bytes may follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    /// More bytes may follow, and may continue the current message.
    Running,
    /// The sender has paused, so a newline counts as the end of a message.
    Paused,
    /// The sender has closed the connection, which also ends the last line.
    Closed,
}

/// The state of one connection.
#[derive(Debug, Default)]
pub struct Framer {
    skip: Skip,
    /// True if the last message had a length prefix (RFC 6587's octet counting). A leading number is then read as a
    /// length even if no priority follows.
    uses_length_prefix: bool,
    /// The terminator of the last message that had a priority and no length prefix.
    ending: Option<Ending>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    Newline,
    Nul,
}

/// How much input to discard, after a message that was too long.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Skip {
    #[default]
    Nothing,
    /// This many more bytes.
    Bytes(usize),
    /// Up to the next newline or NUL.
    ToLineEnd,
    /// Up to the next [`boundary`].
    ToBoundary,
}

impl Framer {
    /// Takes the next frame off the front of `stream`, for a caller that does not measure pauses; `None` if more bytes
    /// are needed. A newline ends a message at once, unless the previous message ended with NUL. `is_end` is true if
    /// the sender has closed the connection.
    pub fn next<'a>(&mut self, stream: &mut &'a [u8], is_end: bool) -> Option<Frame<'a>> {
        let flow_if_open = if self.ending == Some(Ending::Nul) { Flow::Running } else { Flow::Paused };
        self.take(stream, if is_end { Flow::Closed } else { flow_if_open })
    }

    /// How long the sender must be silent after a newline before the caller should pass [`Flow::Paused`]. The wait is
    /// short if the previous message ended with a newline, and long if it ended with NUL, where a newline is probably
    /// inside a message.
    pub fn pause(&self) -> Duration {
        Duration::from_millis(match self.ending {
            Some(Ending::Newline) => 100,
            None => 1_000,
            Some(Ending::Nul) => 5_000,
        })
    }

    /// Takes the next frame off the front of `stream`; `None` if more bytes are needed.
    pub fn take<'a>(&mut self, stream: &mut &'a [u8], flow: Flow) -> Option<Frame<'a>> {
        let bytes = *stream;
        if bytes.is_empty() {
            return None;
        }
        // A leading number is a length only if a priority follows, or if the previous message had a length too.
        let length_prefix =
            length_prefix(bytes).filter(|(start, _)| self.uses_length_prefix || has_priority(&bytes[*start..]));
        let (frame, consumed) = match (self.skip, length_prefix) {
            (Skip::Bytes(remaining), _) => (Frame::Skipped, self.skip_bytes(remaining, bytes)),
            (Skip::ToLineEnd | Skip::ToBoundary, _) => (Frame::Skipped, self.skip_text(bytes, flow)?),
            (_, Some((start, length))) if length > MESSAGE_BYTES_MAX => {
                self.uses_length_prefix = true;
                (Frame::TooLong(&bytes[start..]), self.skip_bytes(start + length, bytes))
            }
            (_, Some((start, length))) => {
                self.uses_length_prefix = true;
                (Frame::Message(bytes.get(start..start + length)?), start + length)
            }
            (_, None) => self.frame_without_length(bytes, flow)?,
        };
        *stream = &bytes[consumed..];
        Some(frame)
    }

    /// Frames a message that has no length prefix. Returns the frame and the number of bytes consumed.
    fn frame_without_length<'a>(&mut self, bytes: &'a [u8], flow: Flow) -> Option<(Frame<'a>, usize)> {
        let has_priority = has_priority(bytes);
        let end = if has_priority { self.end_of_message(bytes, flow)? } else { end_of_line(bytes, flow)? };
        if end > MESSAGE_BYTES_MAX {
            self.skip =
                if has_priority && self.ending == Some(Ending::Nul) { Skip::ToBoundary } else { Skip::ToLineEnd };
            self.uses_length_prefix = false;
            return Some((Frame::TooLong(bytes), self.skip_text(bytes, flow)?));
        }
        if has_priority {
            self.ending = Some(if bytes.get(end) == Some(&0) { Ending::Nul } else { Ending::Newline });
        }
        let frame = if bytes[..end].trim_ascii().is_empty() { Frame::Skipped } else { Frame::Message(&bytes[..end]) };
        if frame != Frame::Skipped {
            self.uses_length_prefix = false;
        }
        // The terminator is consumed too, if there is one.
        Some((frame, bytes.len().min(end + 1)))
    }

    /// Finds the end of a message that starts with a priority; `None` if more bytes are needed.
    ///
    /// The message ends at a NUL, if one comes before the next message with a priority, or else at its first newline.
    /// For a message that is too long, the result is some offset beyond the limit.
    fn end_of_message(&self, bytes: &[u8], flow: Flow) -> Option<usize> {
        let uses_nul = self.ending == Some(Ending::Nul);
        match boundary(bytes) {
            // No certain end is within the limit. If the sender uses NUL, the message is too long; otherwise its first
            // line is the message.
            Boundary::At(at) | Boundary::NotBefore(at) if at > MESSAGE_BYTES_MAX => {
                if uses_nul {
                    Some(at)
                } else {
                    end_of_line(bytes, flow)
                }
            }
            // A NUL ends the message. If another message begins before any NUL, the first newline is the end.
            Boundary::At(at) if bytes[at] == 0 => Some(at),
            Boundary::At(at) => Some(memchr(b'\n', &bytes[..at]).unwrap_or(at)),
            // No certain end has arrived. The framer waits while the sender is sending, and decides once the sender
            // stops.
            Boundary::NotBefore(_) if flow == Flow::Running => None,
            Boundary::NotBefore(_) if !uses_nul => end_of_line(bytes, flow),
            // The sender ends its messages with NUL but has stopped without one, so all of its lines are one message.
            Boundary::NotBefore(_) if flow == Flow::Closed => Some(bytes.strip_suffix(b"\n").unwrap_or(bytes).len()),
            // The sender uses NUL and has paused, so the message ends at the last newline so far.
            Boundary::NotBefore(_) => memrchr(b'\n', bytes),
        }
    }

    /// Skips up to `remaining` bytes, and returns the number skipped.
    fn skip_bytes(&mut self, remaining: usize, bytes: &[u8]) -> usize {
        self.skip = if remaining > bytes.len() { Skip::Bytes(remaining - bytes.len()) } else { Skip::Nothing };
        remaining.min(bytes.len())
    }

    /// How many of the bytes belong to the message that is being skipped; `None` if more bytes are needed to tell.
    fn skip_text(&mut self, bytes: &[u8], flow: Flow) -> Option<usize> {
        let end = if self.skip == Skip::ToBoundary {
            boundary(bytes)
        } else {
            memchr2(b'\n', 0, bytes).map_or(Boundary::NotBefore(bytes.len()), Boundary::At)
        };
        match end {
            Boundary::At(end) => {
                self.skip = Skip::Nothing;
                Some(end + 1)
            }
            Boundary::NotBefore(_) if flow == Flow::Closed => Some(bytes.len()),
            Boundary::NotBefore(0) => None,
            Boundary::NotBefore(length) => Some(length),
        }
    }
}

/// Finds the end of the first line. For a line that is too long, the result is some offset beyond the limit.
fn end_of_line(bytes: &[u8], flow: Flow) -> Option<usize> {
    match memchr2(b'\n', 0, bytes) {
        Some(end) => Some(end),
        None if flow == Flow::Closed || bytes.len() > MESSAGE_BYTES_MAX => Some(bytes.len()),
        None => None,
    }
}

/// The result of searching for the end of a message.
#[derive(Debug, Clone, Copy)]
enum Boundary {
    /// The message's terminator is at this offset.
    At(usize),
    /// No end was found yet, and there is none before this offset.
    NotBefore(usize),
}

/// Finds the first certain end of a message: a NUL, or a newline that is followed by a message with a priority.
fn boundary(bytes: &[u8]) -> Boundary {
    for at in memchr2_iter(b'\n', 0, bytes) {
        let next = &bytes[at + 1..];
        let after_length = length_prefix(next).map_or(next, |(start, _)| &next[start..]);
        if bytes[at] == 0 || has_priority(after_length) {
            return Boundary::At(at);
        }
        let has_length = after_length.len() < next.len();
        if may_be_unfinished_start(after_length, has_length) {
            return Boundary::NotBefore(at);
        }
    }
    Boundary::NotBefore(bytes.len())
}

/// True if more input could still turn the bytes into the start of a message, as with `12` or `<1`. `follows_length`
/// says that a length prefix came before the bytes.
fn may_be_unfinished_start(bytes: &[u8], follows_length: bool) -> bool {
    let is_short_number = |digits: &[u8], max: usize| digits.len() <= max && digits.iter().all(u8::is_ascii_digit);
    match bytes.strip_prefix(b"<") {
        Some(digits) => is_short_number(digits, PRIORITY_DIGITS_MAX),
        None if follows_length => bytes.is_empty(),
        None => is_short_number(bytes, DIGITS_MAX),
    }
}

/// True if the bytes start with a priority, such as `<14>`.
fn has_priority(bytes: &[u8]) -> bool {
    let Some(rest) = bytes.strip_prefix(b"<") else { return false };
    let digits = rest.iter().take(PRIORITY_DIGITS_MAX).take_while(|byte| byte.is_ascii_digit()).count();
    digits > 0 && rest.get(digits) == Some(&b'>')
}

/// Parses a length prefix, which is a number and a space. Returns the offset and the length of the message.
fn length_prefix(bytes: &[u8]) -> Option<(usize, usize)> {
    let digits = bytes.iter().take(DIGITS_MAX).take_while(|byte| byte.is_ascii_digit()).count();
    let (digits, rest) = bytes.split_at(digits);
    let is_number = matches!(digits.first(), Some(b'1'..=b'9'));
    if !is_number || rest.first() != Some(&b' ') {
        return None;
    }
    let length = digits.iter().fold(0_usize, |length, digit| 10 * length + usize::from(digit - b'0'));
    let start = digits.len() + 1; // after the space
    Some((start, length))
}

/// Strips the length prefix that some senders put before a message even in a datagram.
pub(super) fn without_length(datagram: &[u8]) -> &[u8] {
    let Some((start, length)) = length_prefix(datagram) else { return datagram };
    let Some(after) = datagram.get(start + length..) else { return datagram };
    let is_length = has_priority(&datagram[start..]) && after.iter().all(|byte| b"\r\n\0".contains(byte));
    if is_length { &datagram[start..] } else { datagram }
}
