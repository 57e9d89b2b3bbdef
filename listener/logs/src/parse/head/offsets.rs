//! Decides whether a number such as ` -03` after a time is the time's offset in hours. The grammar of timestamps cannot
//! tell, because that depends on the rest of the line:
//!
//! ```text
//! 2025-03-04 05:06:07 -03 ERROR failed     an offset, because a level follows
//! 2025-03-04 05:06:07 -03 degrees          the start of the message
//! ```
use super::levels::{in_capitals, postgres_label};
use super::{Head, is_like};
use crate::parse::layout::LAYOUTS;
use crate::parse::time::{OFFSET_HOURS_MAX, Span};

/// The length of an offset with the space before it.
pub(crate) const OFFSET_BYTES: usize = " -03".len();

/// Extends the span of a `time` in `text` over its offset in hours, if it has one.
pub(crate) fn with_offset_in_hours(text: &str, time: Span) -> Span {
    let offset = text[time.start..time.end].rsplit_once(' ').filter(|(_, zone)| zone.starts_with(['+', '-']));
    let clock_end = offset.map_or(time.end, |(clock, _)| time.start + clock.len());
    if has_offset_in_hours(&text[clock_end..]) { Span { end: clock_end + OFFSET_BYTES, ..time } } else { time }
}

/// Whether the text after a time of day begins with an offset in hours. ` -03` could be any number, or the start of
/// `-03:30`, so it must end a column, or be followed by a severity or by something like PostgreSQL's prefix.
fn has_offset_in_hours(text: &str) -> bool {
    if !is_like(text, " +99") && !is_like(text, " -99") {
        return false;
    }
    let rest = &text[OFFSET_BYTES..];
    let ends_column = [" [", "]", ",\"", ",,", "\t", " |", " - "].iter().any(|next| rest.starts_with(next));
    let is_in_range = text[2..OFFSET_BYTES].parse().is_ok_and(|hours: u8| hours <= OFFSET_HOURS_MAX);
    ends_column
        || (is_in_range && rest.starts_with(' ') && has_level_soon(rest))
        || rest.strip_prefix(' ').and_then(in_capitals).is_some()
        || (!is_like(rest, "9") && !is_like(rest, ":99 ") && postgres_label(rest).is_some())
}

/// Whether a level follows the space that `text` begins with, after at most one word of a sentence.
fn has_level_soon(text: &str) -> bool {
    let mut head = Head::new(&LAYOUTS[0]);
    head.level_after_columns(text, 1).or_else(|| head.level_as_word(&text[1..])).is_some()
}
