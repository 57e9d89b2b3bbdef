//! Splits a stream into syslog messages. RFC 6587 has two framings, which one connection may mix: a length and a space
//! before the message, or a newline after it. Python ends messages with NUL instead, and they may contain newlines.
use memchr::memchr2_iter;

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

/// The state of one connection.
#[derive(Debug, Default)]
pub struct Framer {
    skip: Skip,
    /// The last message had a length, so the next one is taken to have one even without a priority after it.
    is_counting: bool,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Skip {
    #[default]
    Nothing,
    Bytes(usize),
    ToTerminator,
}

impl Framer {
    /// Takes the next frame from `stream`; `None` if it needs more bytes. `is_end`: the sender has closed the
    /// connection, which also ends a line.
    pub fn next<'a>(&mut self, stream: &mut &'a [u8], is_end: bool) -> Option<Frame<'a>> {
        let bytes = Some(*stream).filter(|bytes| !bytes.is_empty())?;
        let counted = counted(bytes).filter(|(start, _)| self.is_counting || bytes.get(*start) == Some(&b'<'));
        let (frame, length) = match (self.skip, counted) {
            (Skip::Bytes(left), _) => (Frame::Skipped, self.skip_bytes(left, bytes)),
            (Skip::ToTerminator, _) => (Frame::Skipped, self.skip_line(bytes)),
            (_, Some((start, length))) if length > MESSAGE_BYTES_MAX => {
                self.is_counting = true;
                (Frame::TooLong(&bytes[start..]), self.skip_bytes(start + length, bytes))
            }
            (_, Some((start, length))) => {
                self.is_counting = true;
                (Frame::Message(bytes.get(start..start + length)?), start + length)
            }
            (_, None) => self.line(bytes, is_end)?,
        };
        *stream = &bytes[length..];
        Some(frame)
    }

    fn line<'a>(&mut self, bytes: &'a [u8], is_end: bool) -> Option<(Frame<'a>, usize)> {
        let Some(end) = terminator(bytes).or(is_end.then_some(bytes.len())).filter(|end| *end <= MESSAGE_BYTES_MAX)
        else {
            return (bytes.len() > MESSAGE_BYTES_MAX).then(|| (Frame::TooLong(bytes), self.skip_line(bytes)));
        };
        let frame = if bytes[..end].trim_ascii().is_empty() { Frame::Skipped } else { Frame::Message(&bytes[..end]) };
        self.is_counting &= frame == Frame::Skipped;
        Some((frame, bytes.len().min(end + 1)))
    }

    fn skip_bytes(&mut self, left: usize, bytes: &[u8]) -> usize {
        self.skip = if left > bytes.len() { Skip::Bytes(left - bytes.len()) } else { Skip::Nothing };
        left.min(bytes.len())
    }

    fn skip_line(&mut self, bytes: &[u8]) -> usize {
        let end = terminator(bytes);
        self.skip = if end.is_some() { Skip::Nothing } else { Skip::ToTerminator };
        end.map_or(bytes.len(), |end| end + 1)
    }
}

/// Where a message without a length ends: at its first newline, unless it has a priority and a NUL comes before the
/// next message that has one.
fn terminator(bytes: &[u8]) -> Option<usize> {
    let mut ends = memchr2_iter(b'\n', 0, bytes);
    let first = ends.next()?;
    if !has_priority(bytes) {
        return Some(first);
    }
    let is_last = |at: &usize| {
        let next = &bytes[at + 1..];
        bytes[*at] == 0 || has_priority(counted(next).map_or(next, |(start, _)| &next[start..]))
    };
    Some(std::iter::once(first).chain(ends).find(is_last).filter(|at| bytes[*at] == 0).unwrap_or(first))
}

fn has_priority(bytes: &[u8]) -> bool {
    matches!(bytes, [b'<', b'0'..=b'9', ..])
}

/// The start and length of a message, if these bytes begin with a number and a space.
fn counted(bytes: &[u8]) -> Option<(usize, usize)> {
    let digits = bytes.iter().take(DIGITS_MAX).take_while(|byte| byte.is_ascii_digit()).count();
    let (digits @ [b'1'..=b'9', ..], [b' ', ..]) = bytes.split_at(digits) else { return None };
    Some((digits.len() + 1, digits.iter().fold(0, |length, digit| 10 * length + usize::from(digit - b'0'))))
}
