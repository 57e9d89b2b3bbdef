//! Finds the *head* of a text line: the time and severity at its start.
//!
//! ```text
//! 2025-03-04 05:06:07 [main] shop.Cart WARN payment is slow
//! ^^^^^^^^^^^^^^^^^^^ time             ^^^^ severity
//! ```
//!
//! A line is first matched against the known layouts, each a sequence of [`Element`]s such as a time, a space and a
//! level. The line is then searched at the places in its file's plan. A *column* is a word or a group in brackets, and
//! a *level* is a severity as a line spells it. `lines` is always the text of one message, which may have several
//! lines.
//!
//! A level may be only a word of a sentence, as in `TIME got ERROR from peer`. So a [`Head`] records how doubtful its
//! level is, and [`Shown`] weighs that against the file's earlier lines.
mod levels;
mod offsets;
mod outline;
mod pairs;
pub(super) mod places;

pub(crate) use outline::{Outline, may_have_blank_time};
pub(crate) use places::Places;

use super::layout::{Element, LAYOUTS, Layout, PLACED, SPARK_TIME};
use super::severity;
use super::time::{OFFSET_HOURS_MAX, Order, Span, TimeReader};
use levels::{COMMON, USUAL, bare_level, common_in_any_case, csv_level, in_brackets, in_capitals};
use levels::{level_after_brackets, level_after_namesake, postgres_label, split_letters};
pub(crate) use metlog_model::colours::without_colours;
use metlog_model::wire::{Severity, short};
use offsets::{OFFSET_BYTES, with_offset_in_hours};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// How many bytes at the start of a message are examined.
const HEAD_BYTES: usize = 255;
/// How many columns may come before the severity.
const COLUMNS_MAX: usize = 8;
/// Words which show that a preceding `error` or `debug` is part of a sentence, as in `error rate`.
const SENTENCE_WORDS: [&str; 16] = [
    "budget",
    "count",
    "handler",
    "handling",
    "is",
    "level",
    "log",
    "logging",
    "logs",
    "messages",
    "mode",
    "output",
    "rate",
    "reporting",
    "sent",
    "was",
];
/// The labels of PostgreSQL's continuation lines.
const POSTGRES_DETAILS: [&str; 7] = ["DETAIL", "HINT", "QUERY", "CONTEXT", "LOCATION", "STATEMENT", "BACKTRACE"];

/// The time and severity found at the start of a line.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Head {
    pub layout: &'static Layout,
    /// The position of the time, within the text that [`examined`] returns.
    pub time: Option<Span>,
    /// A candidate for the severity. [`Shown::severity`] decides whether it is only a word of the message.
    pub severity: Option<Severity>,
    /// How many columns without brackets come before the severity: 1 in `TIME shop.Cart WARN`.
    names: u8,
    /// How many of those columns look like words of a sentence: 1 in `TIME got ERROR`. The more there are, the more
    /// doubtful the severity is.
    words: u8,
    /// Whether the time is in the format of Go's `log`, which writes nothing between the time and the message.
    is_like_go: bool,
    /// Whether the severity could be the first word of a sentence.
    is_word: bool,
}

/// The layout that a file's earlier lines have shown. It decides how an ambiguous line is read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Shown {
    /// No line has started with a time.
    #[default]
    Nothing,
    /// The file is written by a syslog daemon.
    Syslog,
    /// The file is a syslog daemon's if the next line is from the same host. Holds the checksum of the host name.
    Host(u32),
    /// Lines have a time, then this many columns without brackets, then a severity.
    Names(u8),
    /// Lines have a time and then the message, without a severity.
    Prose,
}

impl Shown {
    /// Returns the head's severity if it is credible in this file, and records the line's layout. In
    /// `TIME shop ERROR failed`, `shop` may be a logger, but `got` in `TIME got ERROR from peer` is not: only the other
    /// lines can tell.
    pub(super) fn severity(&mut self, head: &Head) -> Option<Severity> {
        let severity = head.severity.filter(|severity| self.is_credible(*severity, head));
        match (severity, *self) {
            _ if !head.has_time() => (),
            (Some(_), _) => *self = Shown::Names(head.names),
            // Keep the layout: syslog files have lines such as `-- MARK --`, and other files may have a second writer.
            (None, Shown::Syslog | Shown::Host(_)) => (),
            (None, Shown::Names(_)) if !head.is_like_go => (),
            (None, _) => *self = Shown::Prose,
        }
        severity
    }

    /// Whether `severity` is the level of the line with this `head`, and not a word of its message. `info` and
    /// `debug` need less evidence, because a mistake about them raises no false alarm.
    fn is_credible(self, severity: Severity, head: &Head) -> bool {
        head.words == 0
            || self == Shown::Names(head.names)
            || (self == Shown::Nothing && head.words == 1 && !head.is_like_go)
            || (severity.number() >= Severity::INFORMATIONAL.number() && !head.is_word)
    }
}

impl Head {
    /// Reads the head with the first layout that matches.
    pub(crate) fn from_layouts(lines: &str, times: &TimeReader) -> Option<Head> {
        if lines.starts_with('\t') || is_in_a_format(lines) {
            return None;
        }
        let text = examined(lines);
        // Half of the layouts begin with a time, which is read once for all of them.
        let after_time = time_at(&text, times).map(|time| {
            let mut head = Head::new(&PLACED);
            let rest = head.take_time(&text, 0, time);
            (head, rest)
        });
        LAYOUTS.iter().find_map(|layout| match layout.parts {
            [Element::Time, parts @ ..] => {
                let (head, rest) = after_time?;
                Head { layout, ..head }.take_parts(parts, &text, rest, times)
            }
            parts => Head::new(layout).take_parts(parts, &text, &text, times),
        })
    }

    /// Matches `parts` at the start of `rest`, which is an end of `text`.
    #[inline(always)]
    fn take_parts(mut self, parts: &[Element], text: &str, mut rest: &str, times: &TimeReader) -> Option<Head> {
        for part in parts {
            let at = text.len() - rest.len();
            rest = match part {
                Element::Time => self.take_time(rest, at, time_at(rest, times)?),
                part => self.take_part(*part, rest, at)?,
            };
        }
        Some(self)
    }

    /// Reads the head with the known layouts, and then looks in the plan's `places` for a time or level that is missing
    /// or doubtful.
    #[inline]
    pub(crate) fn with_places(lines: &str, times: &TimeReader, places: &Places) -> Option<Head> {
        let known = Head::from_layouts(lines, times);
        if places.is_empty() || lines.starts_with("{\"") || is_usual_request(lines) {
            return known;
        }
        let text = examined(lines);
        // A leading number or bracket may be padded. Any other indented line continues the previous message.
        let is_padded = text.starts_with(|c: char| c.is_ascii_digit()) || lines.starts_with(" [");
        let is_continuation = lines.starts_with([' ', '\t']) && !is_padded;
        let needs_time = !places.times.is_empty() && !is_continuation && !known.is_some_and(|head| head.has_time());
        let planned_time =
            if needs_time { places::times(&text, times).find(|(place, _)| places.times.contains(place)) } else { None };
        let mut head = match planned_time {
            Some((_, time)) => Head::from_place(&text, with_offset_in_hours(&text, time), known),
            None if known.is_none() && !is_continuation => {
                let (_, severity) = places.find_level(&text, None)?;
                return Some(Head { severity: Some(severity), ..Head::new(&PLACED) });
            }
            None => known?,
        };
        // A level at a planned place beats a missing or doubtful one.
        if head.has_time()
            && let Some((place, severity)) = places.find_level(&text, head.time)
            && (head.severity.is_none() || head.words > 0 || head.is_placed() || place.is_letter)
        {
            head = Head { severity: Some(severity), words: 0, is_word: false, ..head };
        }
        Some(head)
    }

    /// Builds the head for a time found at a planned position, and looks for a severity before and after that time.
    fn from_place(text: &str, time: Span, known: Option<Head>) -> Head {
        let mut head = Head { time: Some(time), ..Head::new(&PLACED) };
        // `COMMON` names are in capitals. A lower-case `USUAL` name counts only with a key or delimiters.
        let is_marked = |level: &places::Level<'_>| {
            COMMON.contains(&level.name) || (level.is_enclosed && USUAL.contains(&level.name))
        };
        let before_time = || places::levels(&text[..time.end], time).find(is_marked).map(|level| level.severity);
        head.severity = known.and_then(|known| known.severity).or_else(before_time);
        if head.severity.is_none() {
            let rest = &text[time.end..];
            let after_time = head.level_as_word(after_gap(rest)).or_else(|| head.level_after_columns(rest, 1));
            head.severity = after_time.map(|(severity, _)| severity);
        }
        head
    }

    /// Whether the head was found through the file's plan, and not by a known layout.
    pub(crate) fn is_placed(&self) -> bool {
        self.layout.parts.is_empty()
    }

    /// The order of day, month and year, if the layout implies one.
    pub(crate) fn usual_order(&self) -> Option<Order> {
        matches!(self.layout.parts, [Element::TimeLike(SPARK_TIME), ..]).then_some(Order::Year)
    }

    /// How many columns precede the time. `lines` must be the text in which this head was found.
    pub(crate) fn columns_before_time(&self, lines: &str) -> Option<usize> {
        Some(places::count_columns(examined(lines).get(..self.time?.start)?.trim_end_matches('[')))
    }

    /// The offset of the text after the time, if the line begins with its time and the time has no colour codes.
    pub(crate) fn after_leading_time(&self, lines: &str) -> Option<usize> {
        let end = self.time.filter(|time| time.start <= 1)?.end;
        let (time, rest) = lines.split_at_checked(end)?;
        (!time.starts_with(' ') && !time.contains('\x1b')).then(|| lines.len() - skip(rest, is_separator).len())
    }

    fn new(layout: &'static Layout) -> Head {
        Head { layout, time: None, severity: None, names: 0, words: 0, is_like_go: false, is_word: false }
    }

    /// Whether the head has a time, even a time of day without a date.
    pub(super) fn has_time(&self) -> bool {
        self.time.is_some()
    }

    /// Whether the head is only a severity. A line within the text of an exception can look like that too.
    pub(crate) fn is_bare(&self) -> bool {
        matches!(self.layout.parts, [Element::Level])
    }

    /// Applies `read` to the text of the date and time. `lines` must be the text in which this head was found.
    pub(crate) fn read_time<T>(&self, lines: &str, read: impl FnOnce(&str) -> T) -> Option<T> {
        let Span { start, end, .. } = self.time.filter(|time| time.has_date)?;
        examined(lines).get(start..end).map(read)
    }

    /// Applies `read` to the text of a time of day that has no date. A number before the time may be a date in an
    /// unknown format, so the result is then `None`.
    pub(crate) fn read_clock<T>(&self, lines: &str, read: impl FnOnce(&str) -> T) -> Option<T> {
        let Span { start, end, .. } = self.time.filter(|time| !time.has_date)?;
        let text = examined(lines);
        let word_before = text.get(..start)?.split_whitespace().next_back().unwrap_or_default();
        if word_before.starts_with(|c: char| c.is_ascii_digit()) {
            return None;
        }
        text.get(start..end).map(read)
    }

    /// The time together with a following number that may be its offset, as in `05:06:07 +07 app started`. The number
    /// could also begin the message, as in `05:06:07 +07 degrees`.
    pub(crate) fn time_with_doubtful_offset(&self, lines: &str) -> Option<String> {
        let Span { start, end, .. } = self.time?;
        let text = examined(lines);
        let rest = text.get(end..).filter(|rest| is_like(rest, " +99") || is_like(rest, " -99"))?;
        let is_word = rest[OFFSET_BYTES..].chars().next().is_none_or(char::is_whitespace);
        let is_offset = is_word && rest[2..OFFSET_BYTES].parse().is_ok_and(|hours: u8| hours <= OFFSET_HOURS_MAX);
        is_offset.then(|| text[start..end + OFFSET_BYTES].to_owned())
    }

    /// Records `time`, a span within `text`, and returns the text after it. `text` begins at offset `at` of the line.
    fn take_time<'t>(&mut self, text: &'t str, at: usize, time: Span) -> &'t str {
        self.time = Some(Span { start: at + time.start, end: at + time.end, ..time });
        self.is_like_go = is_like(&text[time.start..], "9999/");
        &text[time.end..]
    }

    /// Matches `part` at the start of `text`, and returns the remaining text. `text` begins at offset `at` of the line.
    fn take_part<'t>(&mut self, part: Element, text: &'t str, at: usize) -> Option<&'t str> {
        let if_advanced = |rest: &'t str| Some(rest).filter(|rest| rest.len() < text.len());
        let (severity, rest) = match part {
            // Nearly all lines differ in the first byte, and testing that saves a call of `memcmp`.
            Element::Text(expected) if text.as_bytes().first() != expected.as_bytes().first() => return None,
            Element::Text(expected) => return text.strip_prefix(expected),
            Element::Space => return if_advanced(skip(text, |byte| matches!(byte, b' ' | b'\t'))),
            Element::Number => return if_advanced(skip(text, |byte| byte.is_ascii_digit())),
            Element::Word => return if_advanced(skip(text, |byte| !byte.is_ascii_whitespace())),
            Element::Gap => return Some(after_gap(text)),
            Element::NameBefore(end) => {
                let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-.".contains(byte);
                let length = text.bytes().take_while(is_name).count();
                // The `end` directly follows the name, or is itself a character of names, such as `-`.
                let at = if text[length..].starts_with(end) { Some(length) } else { text[..length].rfind(end) };
                return at.filter(|at| *at > 0).map(|at| &text[at + 1..]);
            }
            Element::ClassName => {
                let rest = skip(text, |byte| !byte.is_ascii_whitespace());
                let name = text[..text.len() - rest.len()].strip_suffix(':')?;
                return name.contains(|c: char| c.is_ascii_uppercase()).then_some(rest);
            }
            // `take_parts` matches this part itself, because only that function has the reader of times.
            Element::Time => return None,
            Element::TimeLike(shape) => {
                let time = Span { start: 0, end: shape.len(), has_date: true };
                return if is_like(text, shape) { Some(self.take_time(text, at, time)) } else { None };
            }
            Element::End => {
                let rest = text.trim_start_matches([' ', ']']);
                return (rest.is_empty() || rest.starts_with('\n')).then_some(rest);
            }
            Element::Capitals => in_capitals(text)?,
            Element::OneOf(names) => names.iter().find_map(|(name, level)| Some((*level, text.strip_prefix(name)?)))?,
            Element::Level => level_after_brackets(text)?,
            Element::LevelAfterColumns(words_max) => self.level_after_columns(text, words_max)?,
            Element::LevelAsWord => self.level_as_word(text)?,
            Element::CsvLevel => (csv_level(text)?, ""),
            Element::PostgresLevel => {
                let (_, label, rest) = postgres_label(text)?;
                let continuation = POSTGRES_DETAILS.contains(&label).then_some(Severity::INFORMATIONAL);
                (continuation.or_else(|| severity::from_field(label))?, rest)
            }
        };
        self.severity = Some(severity);
        Some(rest)
    }

    /// Skips columns until a severity is found, and counts them in `names` and `words`. Gives up once more than
    /// `words_max` columns look like words of a sentence.
    fn level_after_columns<'t>(&mut self, mut text: &'t str, words_max: u8) -> Option<(Severity, &'t str)> {
        for _ in 0..COLUMNS_MAX {
            text = skip(text, is_separator);
            if let Some((severity, rest)) = in_brackets(text).or_else(|| bare_level(text)) {
                let column = &text[..text.len() - rest.len()];
                // The column may be a logger that is named like a level, as in `[alert] INFO`.
                if let Some(real_level) = level_after_namesake(column, rest) {
                    return Some(real_level);
                }
                return if self.accept_level(column) { Some((severity, rest)) } else { None };
            }
            if let Some(rest) = after_brackets(text) {
                text = rest;
                continue;
            }
            let rest = skip(text, |byte| !matches!(byte, b' ' | b'\t' | b'\n' | b'|' | b':' | b'[' | b'"'));
            let word = &text[..text.len() - rest.len()];
            let is_delimited =
                ["- ", "|", "\t"].iter().any(|delimiter| rest.trim_start_matches(' ').starts_with(delimiter))
                    || rest.starts_with('[')
                    || (rest.starts_with(':') && !rest.starts_with(": "));
            self.words += u8::from(!is_delimited && (self.is_like_go || !is_qualified(word)));
            if word.is_empty() || self.words > words_max {
                return None;
            }
            // Skip the line number after a file name, as in `cart.go:12`.
            let number = rest.strip_prefix(':').map(|rest| rest.trim_start_matches(|c: char| c.is_ascii_digit()));
            text = number.unwrap_or(rest);
            self.names += 1;
        }
        None
    }

    /// Reads a level such as the `error` of `error no such cart`. Records in `words` how likely the level is to be the
    /// start of a sentence, such as `error rate is low`.
    fn level_as_word<'t>(&mut self, text: &'t str) -> Option<(Severity, &'t str)> {
        let (name, rest) = split_letters(text);
        let severity = common_in_any_case(name)?;
        if !rest.starts_with([' ', ':']) || level_after_namesake(name, rest).is_some() {
            return None;
        }
        let is_column = rest.starts_with(": ") || rest.starts_with("  ");
        self.is_word = !is_column && !["info", "warn"].iter().any(|short| short.eq_ignore_ascii_case(name));
        if self.is_word {
            let is_sentence = name.starts_with(|c: char| c.is_ascii_uppercase())
                || !USUAL.contains(&name)
                || SENTENCE_WORDS.contains(&split_letters(&rest[1..]).0);
            // `Shown::severity` accepts one doubtful word on a file's first line, but not two.
            self.words = if is_sentence { 2 } else { 1 };
        }
        Some((severity, rest))
    }

    /// Whether a column that names a severity can be the line's level at this position. Also lowers or raises `words`,
    /// if the column's form makes the level more or less credible.
    fn accept_level(&mut self, column: &str) -> bool {
        let name = column.trim_start_matches("level=").trim_matches(|c: char| !c.is_ascii_alphabetic());
        let is_common = COMMON.contains(&name);
        let is_bracketed = column.starts_with(['[', '<']);
        match (self.names, self.words) {
            // Brackets are enough to set the level apart from the preceding word.
            (_, 1) if is_common && is_bracketed => self.words = 0,
            // A Go message such as `ALERT sent` may be a plain sentence.
            (0, _) if self.is_like_go && !is_common && column == name => self.words = 1,
            _ => (),
        }
        // Any level counts if no name precedes it. After a name, the level must be common, or clearly set off.
        let is_marked = is_bracketed || (self.words == 0 && !column.starts_with(['(', '{']));
        let last = name.rsplit([':', '/']).next().unwrap_or(name);
        self.names == 0
            || is_common
            || (is_bracketed && self.words == 0)
            || (is_marked && COMMON.iter().any(|common| common.eq_ignore_ascii_case(last)))
    }
}

/// Whether the line starts like JSON, logfmt or an access log. Those formats make up the largest files, so it pays not
/// to try every layout on them.
fn is_in_a_format(line: &str) -> bool {
    line.starts_with('{')
        || is_usual_request(line)
        || ["time=", "ts=", "level="].iter().any(|key| line.starts_with(key))
}

/// True for a line that begins like `10.0.0.1 - ann [04/Mar/2025:05:06:07 +0000] "`.
#[inline]
pub(crate) fn is_usual_request(line: &str) -> bool {
    fn after_word(bytes: &[u8]) -> Option<&[u8]> {
        short::find(bytes, |word| short::is_byte(word, b' ')).map(|space| &bytes[space + 1..])
    }
    const TIME_BYTES: usize = "[04/Mar/2025:05:06:07 +0000".len();
    let bytes = line.as_bytes();
    // A hyphen after four characters shows a date instead of an address.
    if !matches!(bytes, [b'0'..=b'9' | b':', ..]) || bytes.get(4) == Some(&b'-') {
        return false;
    }
    let Some([b'-', b' ', from_user @ ..]) = after_word(bytes) else { return false };
    let Some(time) = after_word(from_user) else { return false };
    matches!(time, [b'[', _, _, b'/', ..]) && time.get(TIME_BYTES..TIME_BYTES + 3) == Some(b"] \"")
}

/// The start of a message, without padding and colours.
pub(super) fn examined(lines: &str) -> Cow<'_, str> {
    let start = &lines[..lines.floor_char_boundary(HEAD_BYTES)];
    match without_colours(start) {
        Cow::Borrowed(text) => text.trim_start_matches(' ').into(),
        Cow::Owned(text) => text.trim_start_matches(' ').to_owned().into(),
    }
}

/// True if the start of a line has a time of day anywhere.
pub(crate) fn has_clock(line: &str) -> bool {
    let mut colons = memchr::memchr_iter(b':', &line.as_bytes()[..line.len().min(HEAD_BYTES / 2)]);
    colons.any(|at| line.get(at.saturating_sub(1)..).is_some_and(|rest| is_like(rest, "9:99:99")))
}

/// Skips the leading bytes for which `matches` is true. `matches` must treat all non-ASCII bytes alike.
fn skip(text: &str, matches: impl Fn(u8) -> bool) -> &str {
    &text[text.bytes().position(|byte| !matches(byte)).unwrap_or(text.len())..]
}

fn is_separator(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b']' | b':' | b'|' | b',' | b'-')
}

/// True for a name such as `shop.Cart` or `cartWorker`, which is not a word of a sentence.
fn is_qualified(word: &str) -> bool {
    word.trim_end_matches('.').bytes().any(|byte| matches!(byte, b'.' | b'_' | b'/' | b'@' | b'=' | b'-' | b'#'))
        || word.as_bytes().windows(2).any(|pair| pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase())
}

/// Whether the text begins with `shape`, in which `9` stands for any digit.
fn is_like(text: &str, shape: &str) -> bool {
    let fits = |(byte, shape): (u8, u8)| if shape == b'9' { byte.is_ascii_digit() } else { byte == shape };
    text.len() >= shape.len() && text.bytes().zip(shape.bytes()).all(fits)
}

/// Finds a time at the start of the text, or directly after a leading `[`.
fn time_at(text: &str, times: &TimeReader) -> Option<Span> {
    let time = match times.find_at(text, 0) {
        None if text.starts_with('[') => times.find_at(text, 1)?,
        found => found?,
    };
    Some(if times.format.is_some() { time } else { with_offset_in_hours(text, time) })
}

/// Skips a [`Element::Gap`]: punctuation, and groups in brackets that contain no time.
fn after_gap(mut text: &str) -> &str {
    loop {
        text = skip(text, is_separator);
        match after_brackets(text) {
            Some(rest) if !has_clock(&text[..text.len() - rest.len()]) => text = rest,
            _ => return text,
        }
    }
}

/// Skips a leading group in brackets, which may be nested, and returns the remaining text.
fn after_brackets(text: &str) -> Option<&str> {
    let (open, close) = match text.as_bytes().first()? {
        b'[' => (b'[', b']'),
        b'(' => (b'(', b')'),
        b'{' => (b'{', b'}'),
        b'<' => (b'<', b'>'),
        _ => return None,
    };
    let mut depth = 0;
    let end = text.bytes().position(|byte| {
        depth += i32::from(byte == open) - i32::from(byte == close);
        depth == 0
    })?;
    Some(&text[end + 1..])
}
