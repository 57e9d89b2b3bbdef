//! Notices the messages from which a log's plan could learn something. The plan is extended by a survey of a sample of
//! lines, which begins at a message with a new clue.
//!
//! A message has a *clue* if it lacks a time or a level, and yet contains something that looks like one. The clue is a
//! checksum of that text's key or position. So all lines of one format have the same clue, and one survey of a sample
//! serves them all.
//!
//! ```text
//! {"msg":"table 7"}                no clue, because nothing looks like a level
//! {"msg":"served","sev":"info"}    a clue, made from the key `sev`
//! ```
use crate::parse::head::places::{self, Level};
use crate::parse::head::{Head, examined};
use crate::parse::plan::Plan;
use crate::parse::time::Stamp;
use crate::parse::{Parser, json, severity, split_first};

/// How much of a line or a value is searched for a time.
const SEARCHED_BYTES: usize = 1_024;
/// The number of digits in the seconds since 1970.
const EPOCH_DIGITS: usize = 10;

/// Runs of messages with the same clue are counted up to this length.
const RUN_MAX: u8 = 16;
/// The length of a run is mixed into the top byte of a clue.
const RUN_SHIFT: u32 = 24;

/// What the parser has found in a message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Found {
    pub head: Option<Head>,
    pub time: Option<Stamp>,
    /// Whether the message has no time, not even from a container's runtime.
    pub lacks_time: bool,
    pub lacks_level: bool,
}

/// A checksum of the evidence so far, if there is any.
#[derive(Default)]
struct Clue(Option<u32>);

impl Clue {
    fn add(&mut self, evidence: &[u8]) {
        self.0 = Some(crc32c::crc32c_append(self.0.unwrap_or(0), evidence));
    }
}

impl Parser {
    /// The clue of the message that was just read from `lines`, if it has one. A date or a numeric level that could
    /// correct one of the plan's guesses is a clue too, unless `is_surveyed` says that a survey has seen the message.
    pub(super) fn clue(&self, lines: &str, found: &Found, plan: &Plan, is_surveyed: bool) -> Option<u32> {
        let mut clue = Clue::default();
        if found.lacks_time {
            self.add_possible_times(lines, &mut clue);
        }
        // A user's pattern already says where the level is.
        if found.lacks_level && self.pattern.is_none() {
            if self.is_keyed {
                self.add_possible_level_keys(plan, &mut clue);
            } else if self.format_name == "text" {
                add_possible_level_places(lines, found.head, plan, &mut clue);
            }
        }
        if is_surveyed {
            return clue.0;
        }
        // A date such as `03/04/25`, whose order the plan lacks, has only guessed, or gives as an impossible day.
        if let Some((date, _)) = found.time.and_then(|time| time.unordered)
            && plan.order.is_none_or(|order| order.is_guess || date.read(order.value).is_none())
        {
            for number in [date.first, date.second, date.third.unwrap_or(0)] {
                clue.add(&number.to_le_bytes());
            }
        }
        // A numeric level that fits no known scale, or whose scale the plan has only guessed.
        if let Some(number) = self.number.filter(|number| number.scale_is_undecided)
            && (number.scale.is_none() || plan.scale.is_some_and(|scale| scale.is_guess))
        {
            clue.add(&number.value.to_le_bytes());
        }
        clue.0
    }

    /// Adds the keys whose values may be times or, for a text line, the column of its first possible time.
    fn add_possible_times(&self, lines: &str, clue: &mut Clue) {
        if self.is_keyed {
            for (key, _) in self.record.fields.iter().filter(|(_, value)| may_have_time(value)) {
                clue.add(key.as_bytes());
            }
            return;
        }
        let (line, _) = split_first(lines);
        if may_have_time(line) {
            let place = places::times(&examined(line), &self.times).next().map(|(place, _)| place.columns);
            clue.add(&place.unwrap_or(usize::MAX).to_le_bytes());
        }
    }

    /// Adds the keys whose values are names of levels, and whether the text may be another program's line.
    fn add_possible_level_keys(&self, plan: &Plan, clue: &mut Clue) {
        for (key, value) in self.record.fields.iter() {
            if severity::from_unlikely_word(value).is_some() {
                clue.add(key.as_bytes());
            }
        }
        let text = &self.record.payload;
        let has_own_text = self.last_keys.payload_index.is_some();
        if has_own_text && !plan.has_inner_lines && (text.starts_with("{\"") || may_have_time(text)) {
            clue.add(b"an inner line");
        }
    }
}

/// Counts the `run` of consecutive messages with this clue, and mixes its length into the clue. The result changes at
/// the 2nd, 4th, 8th and 16th message, so a new format gets a survey even if a few stray lines had the same clue
/// earlier. Within a sample (`is_surveyed`), which has already seen the run, only the 2nd message changes the clue.
pub(crate) fn with_run(clue: Option<u32>, run: &mut Option<(u32, u8)>, is_surveyed: bool) -> Option<u32> {
    let earlier = run.take();
    let clue = clue?;
    let length = match earlier {
        Some((earlier_clue, length)) if earlier_clue == clue => RUN_MAX.min(length + 1),
        _ => 1,
    };
    *run = Some((clue, length));
    let counted = if is_surveyed { length.min(2) } else { length };
    // The logarithm is 0 for a run of 1, then 1 for runs of 2 and 3, then 2 for runs of 4 to 7, and so on.
    Some(clue ^ (counted.ilog2() << RUN_SHIFT))
}

/// Adds the columns of a text line that may be levels, and whether JSON follows a header.
fn add_possible_level_places(lines: &str, head: Option<Head>, plan: &Plan, clue: &mut Clue) {
    let text = examined(lines);
    let time = head.and_then(|head| head.time).unwrap_or(places::NO_TIME);
    for Level { place, .. } in places::marked_levels(&text, time) {
        clue.add(&[u8::from(place.is_before_time), place.column, u8::from(place.is_letter)]);
    }
    if !plan.has_json_after_header && json::start_in(&text).is_some() {
        clue.add(b"JSON after a header");
    }
}

/// Whether a text has something like `5:06`, or enough digits in a row for a time.
fn may_have_time(text: &str) -> bool {
    let bytes = &text.as_bytes()[..text.len().min(SEARCHED_BYTES)];
    let mut digits = 0;
    for (at, byte) in bytes.iter().enumerate() {
        let is_clock = digits > 0 && b":.".contains(byte) && is_clock_after(*byte, &bytes[at + 1..]);
        digits = if byte.is_ascii_digit() { digits + 1 } else { 0 };
        if is_clock || digits == EPOCH_DIGITS {
            return true;
        }
    }
    false
}

/// Whether `rest` continues a time of day after its hour and a `separator`. With dots, the seconds are needed too.
fn is_clock_after(separator: u8, rest: &[u8]) -> bool {
    match rest {
        [b'0'..=b'5', b'0'..=b'9', b'.', b'0'..=b'5', b'0'..=b'9', ..] => true,
        [b'0'..=b'5', b'0'..=b'9', ..] => separator == b':',
        _ => false,
    }
}
