//! Takes a message apart where its lines were only *guessed* to belong together, so that a rule can drop one of them
//! and keep the others.
//!
//! ```text
//! 2025-03-04 05:06:07 INFO GET /health     a message
//!     from 10.0.0.7                        certainly more of it
//! charge failed                            guessed: this may as well be the output of `print`
//! ```
//!
//! The payload usually shows where the guesses begin. If it does not, because its first line has lost its time for
//! example, the message has the field [`GUESSED_FIELD`].
use super::head::{Head, has_clock};
use super::time::{TimeReader, Zone};
use super::trace::{Guess, Opening, Trace};
use super::{Multiline, Parser, Text, split_first};

/// The field that counts a payload's lines from the first guessed one on.
pub const GUESSED_FIELD: &str = "log.guessed_lines";
/// Stands for a line with a placed head, where the file's plan is not at hand.
const DATED_LINE: &str = "2025-03-04 05:06:07 text";

/// What ends the lines that certainly belong together. The number is the offset of the line break after them.
enum End {
    /// A joiner would guess that the next line belongs to them.
    Guess(usize),
    /// A joiner would begin a new message.
    Message(usize),
}

/// The message's own lines, followed by each guessed line together with the lines that certainly continue it. `noted`
/// is the value of [`GUESSED_FIELD`].
pub fn separate_messages<'p>(payload: &'p str, noted: Option<&str>) -> Vec<&'p str> {
    let guessed = noted.and_then(|lines| lines.parse().ok()).unwrap_or_else(|| guessed_lines(payload));
    let mut breaks_from_end = memchr::memrchr_iter(b'\n', payload.as_bytes());
    let Some(own_end) = guessed.checked_sub(1).and_then(|nth| breaks_from_end.nth(nth)) else { return vec![payload] };

    let mut messages = vec![&payload[..own_end]];
    let mut rest = &payload[own_end + 1..];
    while let Some(End::Guess(at) | End::Message(at)) = end_of_certain_lines(rest) {
        messages.push(&rest[..at]);
        rest = &rest[at + 1..];
    }
    messages.push(rest);
    messages
}

impl Parser {
    /// Adds [`GUESSED_FIELD`] to the record of `text`, unless the payload shows how the lines were joined.
    #[inline]
    pub(super) fn note_guesses(&mut self, text: &Text) {
        // The user's pattern joins lines that would otherwise look like guesses.
        if text.guessed_from.is_none() && !matches!(self.multiline, Multiline::Start(_)) {
            return;
        }
        let guessed = text.guessed_from.map_or(0, |at| lines_after(&text.lines, at));
        if guessed != guessed_lines(&self.record.payload) {
            self.record.fields.push_displayed(GUESSED_FIELD, guessed);
        }
    }
}

/// Counts the lines from the first guessed one on, as far as the payload shows them.
fn guessed_lines(payload: &str) -> usize {
    match end_of_certain_lines(payload) {
        Some(End::Guess(at)) => lines_after(payload, at),
        // Something else has put these lines together, such as a program that logged them in one call.
        Some(End::Message(_)) | None => 0,
    }
}

/// Counts the lines after the line break at this offset.
fn lines_after(text: &str, line_break: usize) -> usize {
    memchr::memchr_iter(b'\n', text.as_bytes().get(line_break..).unwrap_or_default()).count()
}

/// Finds the first line of a text that does not certainly continue the lines before it.
fn end_of_certain_lines(text: &str) -> Option<End> {
    let (first_line, rest) = split_first(text);
    let rest = rest.strip_prefix('\n')?;
    let times = TimeReader::new(None, Zone::default());
    let has_place = Head::from_layouts(first_line, &times).is_none() && has_clock(first_line);
    let line = if has_place { DATED_LINE } else { first_line };
    let head = Head::from_layouts(line, &times);
    let first = Opening { line, head: head.as_ref() };

    let mut trace = Trace::after_first(first);
    let mut end = first_line.len();
    for line in rest.split('\n') {
        let head = Head::from_layouts(line, &times);
        trace = match trace.after(first, Opening { line, head: head.as_ref() }, Guess::Always) {
            None => return Some(End::Message(end)),
            Some(next) if next.is_in_doubt() => return Some(End::Guess(end)),
            Some(next) => next,
        };
        end += 1 + line.len();
    }
    None
}
