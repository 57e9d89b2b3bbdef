//! Finds the level of a line whose time is left blank, as some loggers do if the time equals the one before.
//!
//! ```text
//! 2025-03-04 05:06:10 shop.cart INFO  order 0
//!                     shop.pay WARN  order 1      a message: its level is the second column after the time too
//!                         ERROR is only a word    more text
//! ```
use super::levels::COMMON;
use super::places::{self, Level, LevelPlace};
use super::{HEAD_BYTES, Head, without_colours};
use crate::parse::layout::PLACED;
use crate::parse::time::Span;
use serde::{Deserialize, Serialize};

/// How many columns may precede a level that is not in the place of the dated line's.
const NAMES_MAX: u8 = 6;

/// Where a line has its time and its level, once any colours are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outline {
    /// The offsets at which the time starts and ends.
    time: (u8, u8),
    /// The offset of the time of day, which may be blank while the date before it is kept.
    clock_start: u8,
    /// The offsets of the first two words after the time.
    words: (u8, u8),
    level: Option<LevelOutline>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct LevelOutline {
    /// How many characters precede the start of the level, and its end.
    ends: (u8, u8),
    place: LevelPlace,
    is_in_capitals: bool,
}

impl LevelOutline {
    /// `level` must have been found in `line`.
    fn new(line: &str, level: &Level<'_>) -> Option<LevelOutline> {
        let before = line[..offset_in(line, level.name)].chars().count();
        let ends = (small(before)?, small(before + level.name.len())?);
        Some(LevelOutline { ends, place: level.place, is_in_capitals: !level.name.contains(char::is_lowercase) })
    }
}

impl Outline {
    /// The outline of a line with this `head`, if the line has a time.
    pub(crate) fn from_head(head: &Head, line: &str) -> Option<Outline> {
        let time = head.time?;
        let line = without_colours(start_of(line));
        // The head's offsets do not count the padding at the start of the line.
        let padding = line.len() - line.trim_start_matches(' ').len();
        let time = Span { start: padding + time.start, end: padding + time.end, ..time };
        let date_bytes = line.get(time.start..time.end)?.find(':').unwrap_or(0).saturating_sub("05".len());
        let text = text_after(&line, time);
        let second_word = text[text.find(' ').unwrap_or(text.len())..].trim_start_matches(' ');
        let level = places::levels(&line, time).find(|level| Some(level.severity) == head.severity);
        Some(Outline {
            time: (small(time.start)?, small(time.end)?),
            clock_start: small(time.start + date_bytes)?,
            words: (small(line.len() - text.len())?, small(line.len() - second_word.len())?),
            level: level.and_then(|level| LevelOutline::new(&line, &level)),
        })
    }

    /// The head of a line that is blank where this outline has its time, and has a level of its own.
    pub(crate) fn head_of(&self, line: &str) -> Option<Head> {
        let line = without_colours(start_of(line));
        let time = Span { start: self.time.0.into(), end: self.time.1.into(), has_date: false };
        let kept = line.get(time.start..time.end)?.trim_end_matches(' ');
        let is_date = time.start + kept.len() + 1 == usize::from(self.clock_start) && kept.ends_with(char::is_numeric);
        if !kept.is_empty() && !is_date {
            return None;
        }
        let is_text_aligned = line.len() - text_after(&line, time).len() == usize::from(self.words.0);
        let level = places::levels(&line, time).find(|level| {
            self.has_in_place(&line, level, is_text_aligned) || (is_text_aligned && self.follows_names(&line, level))
        })?;
        Some(Head { severity: Some(level.severity), ..Head::new(&PLACED) })
    }

    /// Whether `level` is where the dated line has its own. Any one sign of that may be chance, so two are needed.
    fn has_in_place(&self, line: &str, level: &Level<'_>, is_text_aligned: bool) -> bool {
        let Some((dated, own)) = self.level.zip(LevelOutline::new(line, level)) else { return false };
        let looks_alike = own.is_in_capitals || !dated.is_in_capitals || level.is_enclosed;
        let is_aligned = dated.ends.0 == own.ends.0 || dated.ends.1 == own.ends.1;
        let signs = [is_aligned, dated.place == own.place, is_text_aligned];
        looks_alike && signs.into_iter().filter(|sign| *sign).count() >= 2
    }

    /// Whether `level` is a word in capitals after names, such as a host's or a thread's, and not within a sentence.
    /// The dated line must have a name before its level too, or have no level.
    fn follows_names(&self, line: &str, level: &Level<'_>) -> bool {
        let start = offset_in(line, level.name);
        let Some(names) = line.get(usize::from(self.words.0)..start) else { return false };
        let is_word = names.is_empty() || names.ends_with([' ', '\t', '[', '|']);
        if !is_word || !COMMON.contains(&level.name) || level.place.column > NAMES_MAX {
            return false;
        }
        let is_sentence = names.chars().skip(1).all(|c| c == ' ' || c.is_lowercase());
        match self.level {
            Some(dated) => dated.place.column > 0 && (!is_sentence || level.place.column <= dated.place.column),
            None => !is_sentence || names.is_empty() || start == usize::from(self.words.1),
        }
    }
}

/// The line from its first column after the time.
fn text_after(line: &str, time: Span) -> &str {
    line[time.end..].trim_start_matches([' ', '\t', ']', '|'])
}

/// The offset of `part`, which must be a slice of `line`.
fn offset_in(line: &str, part: &str) -> usize {
    part.as_ptr().addr() - line.as_ptr().addr()
}

fn small(number: usize) -> Option<u8> {
    u8::try_from(number).ok()
}

/// Whether a line has enough spaces in a row for a blank time. This is a quick test, for lines such as stack frames.
pub(crate) fn may_have_blank_time(line: &str) -> bool {
    // The shortest time is like `05:06`, and a space sets it off.
    start_of(line).contains("      ")
}

fn start_of(line: &str) -> &str {
    &line[..line.floor_char_boundary(HEAD_BYTES)]
}
