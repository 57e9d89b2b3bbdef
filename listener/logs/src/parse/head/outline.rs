//! Finds the level of a line whose time is left blank, as some loggers do if the time equals the one before.
//!
//! ```text
//! 2025-03-04 05:06:10 shop.cart INFO  order 0
//!                     shop.pay WARN  order 1      a message: its level is the second column after the time too
//!                         ERROR is only a word    more text
//! ```
use super::places::{self, Level, LevelPlace};
use super::{HEAD_BYTES, Head, without_colours};
use crate::parse::layout::PLACED;
use crate::parse::time::Span;
use serde::{Deserialize, Serialize};

/// Where a line has its time and its level, once any colours are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outline {
    /// The offsets at which the time starts and ends.
    time: (u8, u8),
    /// The offset of the first column after the time.
    text_start: u8,
    /// How many characters precede the start of the level, and its end.
    level: (u8, u8),
    place: LevelPlace,
    is_in_capitals: bool,
}

impl Outline {
    /// The outline of a line with this `head`, if the line has both a time and a level.
    pub fn from_head(head: &Head, line: &str) -> Option<Outline> {
        let severity = head.severity?;
        let time = head.time?;
        let line = without_colours(start_of(line));
        // The head's offsets do not count the padding at the start of the line.
        let padding = line.len() - line.trim_start_matches(' ').len();
        let time = Span { start: padding + time.start, end: padding + time.end, ..time };
        line.get(time.start..time.end)?;
        let level = places::levels(&line, time).find(|level| level.severity == severity)?;
        Outline::new(&line, time, &level)
    }

    /// `level` must have been found in `line`.
    fn new(line: &str, time: Span, level: &Level<'_>) -> Option<Outline> {
        let small = |number: usize| u8::try_from(number).ok();
        let text = line[time.end..].trim_start_matches([' ', '\t', ']', '|']);
        let before_level = line[..level.name.as_ptr().addr() - line.as_ptr().addr()].chars().count();
        Some(Outline {
            time: (small(time.start)?, small(time.end)?),
            text_start: small(line.len() - text.len())?,
            level: (small(before_level)?, small(before_level + level.name.len())?),
            place: level.place,
            is_in_capitals: !level.name.contains(char::is_lowercase),
        })
    }

    /// The head of a line that is blank where this outline has its time, and has a level where the outline does.
    pub fn head_of(&self, line: &str) -> Option<Head> {
        let line = without_colours(start_of(line));
        let time = Span { start: self.time.0.into(), end: self.time.1.into(), has_date: false };
        if !line.get(time.start..time.end)?.bytes().all(|byte| byte == b' ') {
            return None;
        }
        let level = places::levels(&line, time).find(|level| {
            let looks_alike = |own: &Outline| own.is_in_capitals || !self.is_in_capitals || level.is_enclosed;
            Outline::new(&line, time, level).is_some_and(|own| looks_alike(&own) && self.agrees_with(&own))
        })?;
        Some(Head { severity: Some(level.severity), ..Head::new(&PLACED) })
    }

    /// Whether two lines have their levels in the same place. Any one sign of that may be chance, so two are needed.
    fn agrees_with(&self, other: &Outline) -> bool {
        let is_aligned = self.level.0 == other.level.0 || self.level.1 == other.level.1;
        let signs = [is_aligned, self.place == other.place, self.text_start == other.text_start];
        signs.into_iter().filter(|sign| *sign).count() >= 2
    }
}

/// Whether a line has enough spaces in a row for a blank time. This is a quick test, for lines such as stack frames.
pub fn may_have_blank_time(line: &str) -> bool {
    // The shortest time is like `05:06`, and a space sets it off.
    start_of(line).contains("      ")
}

fn start_of(line: &str) -> &str {
    &line[..line.floor_char_boundary(HEAD_BYTES)]
}
