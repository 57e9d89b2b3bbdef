//! Finds times and levels anywhere near the start of a line, and describes each position as a *place* that can be
//! compared between lines.
//!
//! ```text
//! web1 cart 2025-03-04 05:06:07 W slow     time after 2 columns; level in the first column after the time
//! ```
//!
//! One line proves nothing, because a message may mention any time. The parser only uses the places on which a sample
//! of the file agreed, which `survey` stores in the plan.
use crate::parse::severity;
use crate::parse::time::{Span, TimeReader};
use metlog_model::wire::Severity;
use serde::{Deserialize, Serialize};

/// How many bytes into a line a time may begin.
const PREFIX_BYTES_MAX: usize = 200;
/// How many columns on each side of the time are searched for the level.
const COLUMNS_MAX: u8 = 10;
/// An empty span at the start of the line, used in place of the time for lines that have none.
pub(crate) const NO_TIME: Span = Span { start: 0, end: 0, has_date: false };

/// Where the lines of a log have their time and level, if no known layout finds them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredPlaces")]
pub(crate) struct Places {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub times: Vec<TimePlace>,
    /// The places of the level in lines that have a time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub levels: Vec<LevelPlace>,
    /// The places of the level in other lines, whose columns are counted from the start ([`NO_TIME`]).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub undated_levels: Vec<LevelPlace>,
}

/// [`Places`] as it is stored. Older plans have a single `level`, and `is_undated` says which list it belongs to.
#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredPlaces {
    times: Vec<TimePlace>,
    levels: Vec<LevelPlace>,
    undated_levels: Vec<LevelPlace>,
    level: Option<LevelPlace>,
    is_undated: bool,
}

impl From<StoredPlaces> for Places {
    fn from(stored: StoredPlaces) -> Places {
        let mut places = Places { times: stored.times, levels: stored.levels, undated_levels: stored.undated_levels };
        let levels = if stored.is_undated { &mut places.undated_levels } else { &mut places.levels };
        levels.extend(stored.level);
        places
    }
}

impl Places {
    pub(crate) fn is_empty(&self) -> bool {
        self.times.is_empty() && self.levels.is_empty() && self.undated_levels.is_empty()
    }

    /// The first place at which a line with this `time` has a level, and that level.
    pub(crate) fn find_level(&self, text: &str, time: Option<Span>) -> Option<(LevelPlace, Severity)> {
        let places = if time.is_some() { &self.levels } else { &self.undated_levels };
        places.iter().find_map(|place| Some((*place, place.read(text, time.unwrap_or(NO_TIME))?)))
    }
}

/// The position of a time, described by the text that precedes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TimePlace {
    /// How many columns precede the time; 0 if the time has a key.
    pub columns: usize,
    /// The checksum of `key` if the time is written as `key=TIME`. Such a pair may follow any number of columns.
    key: Option<u32>,
    /// The first and last characters before the time, ignoring spaces. `a` stands for any letter or digit.
    ends: [char; 2],
    /// Whether the time is an integer, such as seconds since 1970.
    pub is_number: bool,
}

impl TimePlace {
    /// The place of a time that follows `prefix` in its line.
    fn from_prefix(prefix: &str, is_number: bool) -> TimePlace {
        let prefix = prefix.trim_matches(' ');
        let class = |c: Option<char>| c.map_or(' ', |c| if c.is_alphanumeric() { 'a' } else { c });
        let ends = [class(prefix.chars().next()), class(prefix.chars().next_back())];
        let key = key_at_end(prefix).map(|key| crc32c::crc32c(key.as_bytes()));
        let columns = if key.is_some() { 0 } else { count_columns(prefix) };
        TimePlace { columns, key, ends, is_number }
    }
}

/// The position of a level, relative to the line's time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LevelPlace {
    pub is_before_time: bool,
    /// The index of the column, counted from the start of the line if `is_before_time`, and otherwise from the time.
    pub column: u8,
    /// Whether the level is a single letter.
    pub is_letter: bool,
}

/// A column that could be a level.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Level<'t> {
    pub place: LevelPlace,
    pub severity: Severity,
    pub name: &'t str,
    /// Whether the level has a key or is delimited by punctuation, unlike a word of a sentence.
    pub is_enclosed: bool,
    /// Whether a colon or padding follows the level.
    pub is_label: bool,
}

/// Each time with a date in the first line of a text, and its place.
pub(crate) fn times<'t>(text: &'t str, reader: &'t TimeReader) -> impl Iterator<Item = (TimePlace, Span)> + 't {
    let bytes = text.as_bytes();
    let end = memchr::memchr(b'\n', bytes).unwrap_or(bytes.len()).min(PREFIX_BYTES_MAX);
    let mut previous_end = 0;
    (0..end).filter_map(move |start| {
        if start < previous_end || !may_start_time(bytes, start) {
            return None;
        }
        let written = reader.find_at(text, start).filter(|span| span.has_date);
        let span = written.or_else(|| whole_number(text, start))?;
        previous_end = span.end;
        Some((TimePlace::from_prefix(&text[..start], written.is_none()), span))
    })
}

/// Whether a word or a signed number begins at the offset `start`.
fn may_start_time(bytes: &[u8], start: usize) -> bool {
    let is_in_word = start > 0 && (bytes[start - 1].is_ascii_alphanumeric() || b"./_".contains(&bytes[start - 1]));
    !is_in_word && (bytes[start].is_ascii_alphanumeric() || b"+-".contains(&bytes[start]))
}

/// The key and the time of each `key=TIME` in the first line of a text. Unlike [`times`], searches the whole line.
pub(crate) fn paired_times<'t>(text: &'t str, reader: &'t TimeReader) -> impl Iterator<Item = (&'t str, &'t str)> {
    let line = text.lines().next().unwrap_or_default();
    // The offset after the previous `=`, before which the next key cannot begin.
    let mut from = 0;
    memchr::memchr_iter(b'=', line.as_bytes()).filter_map(move |at| {
        let before = &line[from..=at];
        from = at + 1;
        let start = at + 1 + usize::from(line[at + 1..].starts_with(['"', '\'']));
        let span = reader.find_at(line, start).filter(|span| span.has_date).or_else(|| whole_number(line, start))?;
        Some((key_at_end(before)?, &line[span.start..span.end]))
    })
}

/// The key of a text that ends with `key=` or `key="`.
pub(crate) fn key_at_end(text: &str) -> Option<&str> {
    text.trim_end_matches('"')
        .strip_suffix('=')?
        .rsplit([' ', '\t', '|', ',', ';', '['])
        .next()
        .filter(|key| !key.ends_with('='))
}

/// Finds a time written as an integer: seconds, milliseconds, microseconds or nanoseconds since 1970, between 2004 and
/// 2033; or digits such as `20250304050607`.
fn whole_number(text: &str, start: usize) -> Option<Span> {
    let rest = &text.as_bytes()[start..];
    let word = &rest[..rest.iter().take_while(|byte| byte.is_ascii_alphanumeric()).count()];
    let is_epoch = matches!(word.len(), 10 | 13 | 16 | 19) && matches!(word, [b'1', b'1'..=b'9', ..]);
    let is_compact_date = word.len() == "20250304050607".len() && word.starts_with(b"20");
    let is_time = is_epoch || is_compact_date;
    (is_time && word.iter().all(u8::is_ascii_digit)).then_some(Span { start, end: start + word.len(), has_date: true })
}

/// Each column around the time that could be a level.
pub(crate) fn levels(text: &str, time: Span) -> impl Iterator<Item = Level<'_>> {
    levels_among(text, time, |_| true)
}

/// Each column around the time that could be a level, except those that look like a word of a sentence, such as the
/// `error` of `no error found`.
pub(crate) fn marked_levels(text: &str, time: Span) -> impl Iterator<Item = Level<'_>> {
    levels_among(text, time, |column| {
        let is_plain_word = column.text.bytes().all(|byte| byte.is_ascii_lowercase());
        column.is_enclosed || column.is_label || !is_plain_word || matches!(column.text, "i" | "info")
    })
}

/// The levels in the wanted columns: first those before the time, and then those after it.
fn levels_among(text: &str, time: Span, is_wanted: fn(&Column<'_>) -> bool) -> impl Iterator<Item = Level<'_>> {
    [true, false].into_iter().flat_map(move |is_before_time| {
        let numbered = columns(side(text, time, is_before_time)).zip(0..COLUMNS_MAX);
        let wanted = numbered.filter(move |(found, _)| is_wanted(found));
        wanted.filter_map(move |(found, column)| level(found, is_before_time, column))
    })
}

impl LevelPlace {
    /// The level that a line with this `time` has at this place.
    fn read(self, text: &str, time: Span) -> Option<Severity> {
        let found = columns(side(text, time, self.is_before_time)).nth(usize::from(self.column))?;
        level(found, self.is_before_time, self.column).filter(|level| level.place == self).map(|level| level.severity)
    }
}

/// The text before the time, or the text after it.
fn side(text: &str, time: Span, is_before_time: bool) -> &str {
    if is_before_time { &text[..time.start] } else { &text[time.end..] }
}

/// Reads `WARN`, `[w]`, `cache:warn`, `level="warn"` or `W/Tag`.
fn level(found: Column<'_>, is_before_time: bool, column: u8) -> Option<Level<'_>> {
    // The level is the last part of the column, as in `cache:warn`, or else the first part, as in `W/Tag`.
    let inside = found.text.trim_matches(|c: char| !c.is_alphanumeric());
    let last = inside.rsplit([':', '=', '"', '.']).next()?;
    let first = inside.split(['/', ':']).next()?;
    // `cart.c` and `C:\logs` have no level, and neither has `/error`.
    let last_may_be_level = last.len() > 1 && !found.text.contains('/');
    let is_whole = first.len() > 1 || first == inside || inside[first.len()..].starts_with('/');
    let first_may_be_level = is_whole && !found.text.starts_with('/');
    let (name, severity) = if last_may_be_level && let Some(severity) = severity::from_word(last) {
        (last, severity)
    } else if first_may_be_level {
        (first, severity::from_word(first)?)
    } else {
        return None;
    };
    let place = LevelPlace { is_before_time, column, is_letter: name.len() == 1 };
    let has_key = ["level=", "severity="].iter().any(|key| inside.starts_with(key));
    Some(Level { place, severity, name, is_enclosed: found.is_enclosed || has_key, is_label: found.is_label })
}

pub(crate) fn count_columns(text: &str) -> usize {
    columns(text).count()
}

/// A word, or a group in brackets. The flags are those of [`Level`].
struct Column<'t> {
    text: &'t str,
    is_enclosed: bool,
    is_label: bool,
}

/// Splits the first line into columns. A group in brackets is one column, even if it contains separators.
fn columns(mut rest: &str) -> impl Iterator<Item = Column<'_>> {
    let is_between = |c: char| matches!(c, ' ' | '\t' | '|' | ',' | ';' | ']' | '>');
    std::iter::from_fn(move || {
        let text = rest.trim_start_matches(is_between);
        let first = text.chars().next().filter(|c| *c != '\n')?;
        // The length of the column if it is a group in brackets, and otherwise the length of its word.
        let group = super::after_brackets(text).map(|after| text.len() - after.len());
        let is_end = |c: char| is_between(c) || matches!(c, '[' | '\n');
        let word = || text[first.len_utf8()..].find(is_end).map_or(text.len(), |at| at + first.len_utf8());
        let (column, after) = text.split_at(group.unwrap_or_else(word));
        rest = after;
        let is_delimited =
            after.starts_with(['|', '\t']) || (after.starts_with([',', ';']) && !after[1..].starts_with(' '));
        let is_label = column.ends_with(':') || after.starts_with(" : ") || after.starts_with("  ");
        Some(Column { text: column, is_label, is_enclosed: is_delimited || (group.is_some() && first != '(') })
    })
}
