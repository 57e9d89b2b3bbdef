//! Fills a parser's record from text that is not Metlog JSON. Tries the user's `pattern`, then the current table, then
//! the allowed `formats`, and finally keeps the text as it is (`plain`).
//!
//! - A head is found by a layout, or is *placed*: found at a position that the log's plan gives. The joiner has grouped
//!   the lines into messages before they arrive here.
//!
//! The parser's `counts` and `more` count the lines with each problem. `counts.without_time` counts times that cannot
//! be read, and `counts.without_severity` counts unknown severities. If a later step finds a time after all, that step
//! restores the count to its value before the line.
mod clues;
mod formats;
mod inner;
mod keyed;
mod message;
mod observed;
mod pattern;
mod plain;
mod repeated;
mod syslog_text;
mod times;
pub mod unpacked;

pub(super) use inner::Inner;
pub(super) use observed::{Keyed, Observed};
pub(crate) use repeated::{LastKeys, LastTime};
pub use syslog_text::SyslogParser;

use super::container;
use super::head::{Head, Shown, without_colours};
use super::options::Format;
use super::table::Table;
use super::time::{Moment, Stamp};
use super::{Context, Parser, Previous, Source, Stated, Text, short};
use clues::Found;
use inner::Outer;
use metlog_model::wire::Severity;
use std::borrow::Cow;

/// How many of the first lines are examined for [`Parser::suggestion`].
const EXAMINED_LINES: u64 = 10;

/// The time and severity of a message, and how they were found.
#[derive(Clone, Copy)]
struct Reading {
    head: Option<Head>,
    time: Option<Stamp>,
    severity: Option<u8>,
    /// False for plain text.
    is_in_format: bool,
    /// Whether the time and severity are the line's own. Plain text without a head only inherits them.
    is_own: bool,
    /// Whether the line has a time of day without a date.
    has_clock: bool,
}

impl Parser {
    /// Fills the record, and updates `previous`, the state that the next message inherits. `now` is the time from the
    /// container's runtime if the text has one. Returns what was found, from which the caller decides whether the log
    /// needs another survey.
    fn read(&mut self, text: &Text, source: &Source, previous: &mut Previous, now: i64) -> Found {
        let container = if self.format == Format::Lines { None } else { text.container(source) };
        let context = Context {
            now,
            before: previous.timestamp,
            is_in_container: text.runtime_time().is_some(),
            is_dated: text.runtime_time().is_some() || self.is_dated,
            shown: previous.shown,
            has_layout: text.head.is_some_and(|head| !head.is_placed()),
            takes_logger: self.logger.is_none() && container.is_none() && !source.is_name_configured,
            plan: &source.plan,
        };
        if self.is_verbatim() && self.counts.texts <= EXAMINED_LINES && self.suggestion.is_none() {
            self.suggestion = self.suggest(&text.lines, context);
        }
        if text.prefix.is_some() {
            // With Compose prefixes, the previous message may be from another container.
            previous.severity = None;
        }
        self.begin_record(container.unwrap_or(&source.name));

        // The counts before this line, which show whether reading the line has raised them.
        let invalid_times = self.counts.without_time;
        let unknown_severities = self.counts.without_severity;
        let reading = self.read_contents(text, source, container, previous, context);
        let Reading { head, time, severity, .. } = reading;
        if self.record.hostname.as_ref().is_some_and(String::is_empty) {
            self.record.hostname = None;
        }
        self.count_guesses(time, context);
        self.note_for_survey(text, &reading, context);

        // Remember the time and the severity for later lines. For plain text, `read_plain` has updated `previous`.
        let timestamp = time.map(|time| time.micros);
        if reading.is_in_format {
            *previous = Previous { timestamp, severity, in_stack_trace: false, ..*previous };
        }
        self.is_local = time.is_some_and(|time| time.is_local);
        self.seen.last_time = if reading.is_own { time } else { None };
        // `days` is set only while the dates of a log of clocks are worked out. A line with a date anchors those days.
        if let (Some(days), Some(dated)) = (&mut self.days, self.seen.last_time.filter(|time| !time.lacks_date)) {
            days.push_dated(dated.micros);
        }
        self.record.timestamp = self.timestamp(timestamp, invalid_times, previous, context);
        self.record.severity = severity.unwrap_or(Severity::default().number());
        self.remove_colours();

        // Count whether the message states a level. A line with an unknown severity has been counted already.
        let has_level = severity.is_some() && !self.is_severity_inferred;
        let has_unknown_severity = self.counts.without_severity > unknown_severities;
        self.more.with_level += u64::from(has_level);
        self.more.without_level += u64::from(severity.is_none() && !has_unknown_severity && !text.lines.is_empty());
        Found { head, time, lacks_time: time.is_none() && !context.is_dated, lacks_level: !has_level }
    }

    /// Fills the record's payload and fields, and finds the message's time and severity.
    #[inline(always)]
    fn read_contents(
        &mut self,
        text: &Text,
        source: &Source,
        container: Option<&str>,
        previous: &mut Previous,
        context: Context<'_>,
    ) -> Reading {
        let table = match &source.table {
            Some(table) if self.reads_tables() => Some(table),
            _ => None,
        };
        let invalid_times = self.counts.without_time;
        // `stated` is the time and severity of a line in some format, and `None` for plain text.
        let stated = self.read_in_any_format(text, table, container, context, &mut previous.shown);
        // The joiner does not look for a head in the lines of a table.
        let head = if table.is_some() && stated.is_none() {
            Head::with_places(&text.lines, &self.times, &context.plan.places)
        } else {
            text.head
        };
        let (mut time, severity) = stated.unwrap_or_else(|| self.read_plain(text, head, previous, context));

        // A line that has no time yet may have one at a planned place, in a `key=TIME` pair, or as a time of day.
        // Even a line of logfmt may have its time at a place: auditd writes the time inside a value.
        if time.is_none()
            && stated.is_some()
            && let Some(head) = head
            && head.is_placed()
        {
            time = self.time_in_head(head, &text.lines, context);
        }
        let may_have_pairs = time.is_none()
            && !context.is_dated
            && !head.is_some_and(|head| head.has_time())
            && matches!(self.format_name, "text" | "syslog");
        let paired = if may_have_pairs { self.time_in_pairs(&text.lines, context) } else { None };
        time = time.or(paired);
        let clock = if time.is_none() && !context.is_dated { self.find_clock(head, &text.lines) } else { None };
        if let Some(stamp) = clock.and_then(|clock| self.date_clock(clock, source, previous, context)) {
            // The time was only unreadable for lack of a date, so the line has no invalid time.
            self.counts.without_time = invalid_times;
            time = Some(stamp);
        }

        let is_own = stated.is_some() || head.is_some() || paired.is_some() || context.plan.has_json_after_header;
        Reading { head, time, severity, is_in_format: stated.is_some(), is_own, has_clock: clock.is_some() }
    }

    /// Records how the message was read, if a sample is being surveyed.
    #[inline]
    fn note_for_survey(&mut self, text: &Text, reading: &Reading, context: Context<'_>) {
        let Some(observed) = self.observed.as_mut().and_then(|all| all.last_mut()) else { return };
        *observed = Observed {
            line: text.first_line().to_owned(),
            head: reading.head,
            format: self.format_name,
            time: if reading.is_own { reading.time } else { None },
            severity: if reading.is_own { reading.severity } else { None },
            has_clock: reading.has_clock,
            number: self.number,
            is_in_container: context.is_in_container,
            keyed: observed.keyed.take(),
            pairs: observed.pairs.take(),
        };
    }

    /// Tries the user's pattern, then the table, and then the allowed formats. Returns `None` for plain text.
    #[inline]
    fn read_in_any_format(
        &mut self,
        text: &Text,
        table: Option<&Table>,
        container: Option<&str>,
        context: Context<'_>,
        shown: &mut Shown,
    ) -> Option<Stated> {
        let format = if context.is_in_container { Format::Auto } else { self.format };
        if let Some(pattern) = self.pattern.take() {
            let stated = self.read_pattern(&pattern, format, &text.lines, table, container, context);
            self.pattern = Some(pattern);
            if stated.is_some() {
                return stated;
            }
        }
        if let Some(table) = table
            && let Some(stated) = self.read_row(table, &text.lines, context)
        {
            return Some(stated);
        }
        let (_, stated) = self.read_as(format, &text.lines, context, shown)?;
        self.assign_to(container);
        Some(stated)
    }

    /// Resets the record, and what the parser knows about the last message. `source_name` is the default logger.
    #[inline]
    fn begin_record(&mut self, source_name: &str) {
        let record = &mut self.record;
        short(&self.r#type).clone_into(&mut record.r#type);
        short(self.logger.as_deref().unwrap_or(source_name)).clone_into(&mut record.logger);
        // An empty host name stands for `None` while the line is read, so that its buffer is reused.
        if let Some(hostname) = &mut record.hostname {
            hostname.clear();
        }
        record.pid = None;
        record.env_version = None;
        record.tokens.clear();

        self.needs_colours_removed = !self.is_verbatim();
        self.number = None;
        self.clock = None;
        self.is_keyed = false;
        self.is_severity_inferred = false;
        if let Some(observed) = &mut self.observed {
            observed.push(Observed::default());
        }
    }

    /// Removes the colour codes that the record may still have. They would split the words that people search for.
    #[inline]
    fn remove_colours(&mut self) {
        if self.needs_colours_removed {
            self.record.fields.remove_colours();
            if let Cow::Owned(payload) = without_colours(&self.record.payload) {
                self.record.payload = payload;
            }
        }
    }

    /// Counts the line if the order of its day and month, or the scale of its numeric level, had to be guessed.
    fn count_guesses(&mut self, time: Option<Stamp>, context: Context<'_>) {
        let plan = context.plan;
        // `unordered` is set for a date such as `03/04/25`. Such a date is `certain` if every file reads it alike.
        if let Some((date, _)) = time.and_then(|time| time.unordered) {
            let is_known = plan.order.is_some_and(|order| !order.is_guess && date.read(order.value).is_some());
            self.more.doubtful_orders += u64::from(!is_known && date.certain().is_none());
        }
        if let Some(number) = self.number.filter(|number| number.scale_is_undecided) {
            let is_known = number.scale.is_some() && plan.scale.is_some_and(|scale| !scale.is_guess);
            self.more.doubtful_scales += u64::from(!is_known);
        }
    }

    /// Parses another program's line inside the record's payload, such as JSON after a syslog header. `outer` says
    /// where that line begins.
    fn unpack(&mut self, outer: Outer, context: Context<'_>) -> Stated {
        let found = self.inner.unpack(&mut self.record, outer, &self.keys, &self.times, context);
        self.number = found.number.or(self.number);
        (found.time, found.severity)
    }

    /// Reads the time of a head, and counts the line if that time is invalid or doubtful.
    fn time_in_head(&mut self, head: Head, lines: &str, context: Context<'_>) -> Option<Stamp> {
        // A runtime's time is better than one that may lack its zone.
        if context.is_in_container {
            return None;
        }
        let moment = Moment { order: context.moment().order.or(head.usual_order()), ..context.moment() };
        let read_time = |time: &str| self.times.stamp(time, moment);
        let is_number = |time: &str| head.is_placed() && time.bytes().all(|byte| byte.is_ascii_digit());
        let (time, is_number) = head.read_time(lines, |time| (read_time(time), is_number(time)))?;
        self.counts.without_time += u64::from(time.is_none());
        // A plain integer at a planned position could also be an ID.
        self.more.doubtful_times += u64::from(is_number);
        // The `+07` in `05:06:07 +07` may be an offset or may begin the message. Count the line if that matters.
        if let Some(local) = time.filter(|time| time.is_local) {
            let with_offset = head.time_with_doubtful_offset(lines).and_then(|time| read_time(&time));
            self.more.doubtful_offsets += u64::from(with_offset.is_some_and(|other| other.micros != local.micros));
        }
        time
    }

    /// Restores the container's logger and host, which the contents of a line must not replace.
    pub(super) fn assign_to(&mut self, container: Option<&str>) {
        if let Some(container) = container {
            self.record.assign(short(self.logger.as_deref().unwrap_or(container)), None);
        }
    }

    /// Detects the format of a line, for [`Parser::suggestion`]. Leaves the counters unchanged.
    fn suggest(&mut self, line: &str, context: Context<'_>) -> Option<Format> {
        let mut copy = crate::lines::Line { text: line.to_owned(), ..Default::default() };
        if container::unwrap(&mut copy, Format::Auto, &mut self.scratch, &mut self.record.fields).is_some() {
            return Some(if line.starts_with('{') { Format::Docker } else { Format::Cri });
        }
        let tally = self.tally();
        let found = self.read_as(Format::Auto, line, context, &mut Shown::Nothing);
        self.reset_to(tally);
        found.map(|(format, _)| format)
    }
}
