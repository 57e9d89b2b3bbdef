//! Counts how lines were parsed, and turns the counts of problems into remarks for the user.
use super::time::Stamp;
use crate::lines::LINE_BYTES_MAX;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// A growing count is reported at most this often.
const REPORT_EVERY: Duration = Duration::from_secs(60);
const _: () = assert!(LINE_BYTES_MAX == 2 << 20, "a remark names the limit");

/// The verb of a remark, in the singular and in the plural.
type Verb = (&'static str, &'static str);
const HAS: Verb = ("has", "have");
const IS: Verb = ("is", "are");
const DOES: Verb = ("does", "do");

/// How many lines were parsed in each way, or had each problem. Lines that were joined count as one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Metlog JSON, including counters and timers.
    pub json: u64,
    /// All other lines.
    pub texts: u64,
    /// Lines that look like Metlog JSON but are invalid.
    pub invalid_json: u64,
    /// Lines with bytes that are invalid in their encoding.
    pub lossy: u64,
    /// Lines that contain a carriage return.
    pub carriage_returns: u64,
    /// Lines that the pattern does not match.
    pub unmatched: u64,
    /// Lines that are not in the chosen format.
    pub unparsed: u64,
    /// Lines whose time cannot be read.
    pub without_time: u64,
    /// Lines with an unknown severity.
    pub without_severity: u64,
    /// Lines that were truncated.
    pub truncated: u64,
}

/// The parser's internal counters, in addition to the public [`Counts`].
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MoreCounts {
    /// Messages that were given the time at which they were read.
    pub undated: u64,
    /// Messages without a time, which were given the time of an earlier message.
    pub inherited: u64,
    /// Messages with an invalid time, which were given the time of an earlier message.
    pub misdated: u64,
    /// Messages with a number after the time, such as `+07`, that would change the time if it were read as an offset.
    pub doubtful_offsets: u64,
    /// Messages whose order of day, month and year was guessed.
    pub doubtful_orders: u64,
    /// Messages with a numeric level whose scale was guessed.
    pub doubtful_scales: u64,
    /// Messages whose time came from a key or an integer that could mean something else.
    pub doubtful_times: u64,
    /// Messages before the file's first timestamp, which were given that timestamp.
    pub banners: u64,
    /// Lines that begin like OTLP's JSON, but are not valid OTLP.
    pub invalid_otlp: u64,
    /// Structured lines that lack a key which the user has named.
    pub keyless: u64,
    /// Lines of a table that do not fit its columns.
    pub misfits: u64,
    /// Lines above the header of a table.
    pub titles: u64,
    /// Continuation lines that began a new message, because their own had reached the size limit.
    pub overflows: u64,
    /// Messages with a time of day, whose date came from the file's last change.
    pub clocks: u64,
    /// Messages that state their level.
    pub with_level: u64,
    /// Messages that were given the default level, other than those in [`Counts::without_severity`].
    pub without_level: u64,
}

/// All the counters of a parser.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Tally {
    pub counts: Counts,
    pub more: MoreCounts,
}

/// The formats and the time range of the messages parsed so far.
#[derive(Debug, Clone, Default)]
pub(crate) struct Seen {
    /// The name of each format, and its number of messages.
    pub formats: Vec<(&'static str, u64)>,
    pub times: Option<RangeInclusive<i64>>,
    /// The time that the last message states.
    pub last_time: Option<Stamp>,
}

/// A sentence about a number of lines, such as "3 lines have an invalid time".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Remark {
    /// The number of lines; at least 1.
    pub lines: u64,
    /// The verb in the singular and in the plural.
    pub verb: (&'static str, &'static str),
    /// The rest of the sentence. Options appear in their command-line spelling.
    pub rest: &'static str,
}

impl Counts {
    /// One remark for each kind of problem that has occurred.
    pub fn remarks(&self) -> Vec<Remark> {
        remarks([
            (self.lossy, HAS, "bytes that are not UTF-8, sent as U+FFFD: see --encoding"),
            (self.carriage_returns, HAS, "a carriage return inside, which ends a line only in a file without LF"),
            (self.invalid_json, IS, "not valid Metlog JSON: sent as plain text"),
            (self.unmatched, DOES, "not match --line-regex: sent whole"),
            (self.unparsed, IS, "not in the given --format: sent as plain text"),
            (self.without_time, HAS, "an invalid time: the current time was used"),
            (self.without_severity, HAS, "an unknown severity: the default was used"),
            (self.truncated, IS, "longer than 2 MiB: the rest was not sent"),
        ])
    }
}

impl MoreCounts {
    /// One remark for each kind of unexpected line that has occurred. A line that simply has no time is not unexpected.
    pub(crate) fn warnings(&self) -> Vec<Remark> {
        remarks([
            (self.misdated, HAS, "an invalid time: that of the line before was used: see --time-format"),
            (self.doubtful_offsets, HAS, "a number like +07 after the time, not taken for its zone: see --time-zone"),
            (self.doubtful_orders, HAS, "a date whose order of day, month and year was guessed: see --time-format"),
            (self.doubtful_times, HAS, "a time that may be that of something else: see --time-key and --line-regex"),
            (self.doubtful_scales, HAS, "a level that is a number, whose scale was guessed: see --severity-scale"),
            (self.invalid_otlp, IS, "not valid OTLP: sent as one message"),
            (
                self.keyless,
                DOES,
                "not have a key that is named: see --time-key, --severity-key, --message-key and --type-key",
            ),
            (self.misfits, DOES, "not fit the columns of the header: sent without them"),
            (self.titles, IS, "above the header: left out"),
            (self.overflows, DOES, "not fit into a message of 2 MiB: a further message was started"),
        ])
    }
}

impl Tally {
    /// The remarks for all counters. With `is_verbatim`, lines are not parsed, so a missing time is not reported.
    pub(crate) fn remarks(&self, is_verbatim: bool) -> Vec<Remark> {
        let Tally { counts, more } = *self;
        // Lines with an invalid time count as undated too, but get a remark of their own.
        let undated = if is_verbatim { 0 } else { more.undated.saturating_sub(counts.without_time) };
        let undated_text = "no date and time in a known layout: the current time was used: \
                            see --time-key, --time-format and --line-regex";
        let with_advice = remarks([
            (counts.without_time, HAS, "an invalid time: the current time was used: see --time-format and --time-zone"),
            (counts.without_severity, HAS, "an unknown severity: the default was used: see --severity-key"),
            (undated, HAS, undated_text),
            (more.banners, HAS, "no date and time: the first in the file was used"),
            (more.inherited, HAS, "no date and time: that of the line before was used"),
            (more.clocks, HAS, "a time of day only: the date was counted back from the file's last change"),
        ]);
        // Two counts are zeroed here, because `with_advice` has their remarks with a hint at the options to use.
        let mut all = Counts { without_time: 0, without_severity: 0, ..counts }.remarks();
        all.extend(more.warnings());
        all.extend(with_advice);
        all.extend(self.missing_levels());
        all
    }

    /// The remark about messages without a level, if other messages have one.
    pub(crate) fn missing_levels(&self) -> Option<Remark> {
        let rest = "no level, although others do: info was used: see --severity-key and --line-regex";
        let MoreCounts { with_level, without_level, .. } = self.more;
        (with_level > 0 && without_level > 0).then_some(Remark { lines: without_level, verb: HAS, rest })
    }

    /// Adds the difference between two tallies of one parser.
    pub(crate) fn add_between(&mut self, mut before: Tally, mut after: Tally) {
        let changes = before.numbers().into_iter().zip(after.numbers());
        for (total, (before, after)) in self.numbers().into_iter().zip(changes) {
            *total += *after - *before;
        }
    }

    /// Every counter. The array's length follows from the type's size, so that the compiler notices a missing counter.
    fn numbers(&mut self) -> [&mut u64; size_of::<Tally>() / size_of::<u64>()] {
        let Tally { counts, more } = self;
        [
            &mut counts.json,
            &mut counts.texts,
            &mut counts.invalid_json,
            &mut counts.lossy,
            &mut counts.carriage_returns,
            &mut counts.unmatched,
            &mut counts.unparsed,
            &mut counts.without_time,
            &mut counts.without_severity,
            &mut counts.truncated,
            &mut more.undated,
            &mut more.inherited,
            &mut more.misdated,
            &mut more.doubtful_offsets,
            &mut more.doubtful_orders,
            &mut more.doubtful_scales,
            &mut more.doubtful_times,
            &mut more.banners,
            &mut more.invalid_otlp,
            &mut more.keyless,
            &mut more.misfits,
            &mut more.titles,
            &mut more.overflows,
            &mut more.clocks,
            &mut more.with_level,
            &mut more.without_level,
        ]
    }
}

impl Seen {
    /// Counts a message. `time` is `None` if the message only has the time at which it was read.
    pub(crate) fn add(&mut self, format: &'static str, time: Option<i64>) {
        // The names are constants, so comparing their addresses usually suffices.
        match self.formats.iter_mut().find(|(name, _)| std::ptr::eq(*name, format) || *name == format) {
            Some((_, messages)) => *messages += 1,
            None => self.formats.push((format, 1)),
        }
        if let Some(time) = time {
            let (first, last) = self.times.take().map_or((time, time), RangeInclusive::into_inner);
            self.times = Some(first.min(time)..=last.max(time));
        }
    }
}

/// Makes a remark of each (count, verb, text) whose count is above zero.
fn remarks<const N: usize>(all: [(u64, Verb, &'static str); N]) -> Vec<Remark> {
    all.into_iter().filter(|(lines, ..)| *lines > 0).map(|(lines, verb, rest)| Remark { lines, verb, rest }).collect()
}

impl std::fmt::Display for Remark {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Remark { lines, verb: (singular, plural), rest } = *self;
        if lines == 1 { write!(f, "1 line {singular} {rest}") } else { write!(f, "{lines} lines {plural} {rest}") }
    }
}

/// Keeps remarks from flooding a log. Maps a remark's text to the count that was last reported, and the time of that
/// report.
#[derive(Debug, Default)]
pub struct Throttle(HashMap<&'static str, (u64, Instant)>);

impl Throttle {
    /// Whether to report the remark now: it is new, or its count has changed and the last report is a minute old.
    pub fn admits(&mut self, remark: &Remark, now: Instant) -> bool {
        let is_due = |(lines, at): &(u64, Instant)| *lines != remark.lines && now.duration_since(*at) >= REPORT_EVERY;
        let admits = self.0.get(remark.rest).is_none_or(is_due);
        if admits {
            self.0.insert(remark.rest, (remark.lines, now));
        }
        admits
    }
}
