//! Turns log lines into messages.
//!
//! A [`Joiner`] decides which lines belong together. A [`Parser`] then reads the first line of each group: as Metlog
//! JSON, by the user's pattern, as a row of a table, or in one of the [`Format`]s. No line is rejected; what cannot be
//! read is counted. Facts that no single line shows, such as the order of day and month, come from the log's `plan`,
//! which a [`Planner`] makes by *surveying* samples of the lines. A message is *passed on* when it is given to the
//! caller. Times are in µs since 1970 UTC.
mod access;
pub(crate) mod columns;
mod compose;
mod container;
mod counts;
mod guessed;
mod head;
mod join;
mod json;
mod keys;
mod layout;
mod logfmt;
pub(crate) mod lone;
mod metlog;
mod options;
mod otlp;
mod plan;
mod read;
pub(crate) mod severity;
mod shared;
mod survey;
mod syslog;
mod table;
#[cfg(test)]
pub(crate) mod tests;
mod time;
mod trace;

pub use counts::{Counts, Remark, Throttle};
pub(crate) use counts::{Seen, Tally};
pub use guessed::{GUESSED_FIELD, separate_messages};
pub(crate) use head::without_colours;
pub(crate) use join::{Joiner, Settled};
pub use keys::Keys;
pub use metlog_model::rotation::PATH_FIELD;
pub use options::{Format, Multiline, Options};
pub(crate) use plan::{Plan, Progress};
pub use read::SyslogParser;
pub use read::unpacked;
pub use severity::Scale;
pub use shared::{SIMILAR_FIELD, SIMILAR_SEPARATOR};
pub(crate) use survey::{Ends, Planner, ShownZone, ZoneEvidence};
pub(crate) use time::{Calendar, Days};
pub use time::{Time, TimeReader, Zone, since_1970};

use crate::docker;
use crate::framing::ListKey;
use crate::record::{Fields, Record};
use compose::Prefix;
use container::Envelope;
use counts::MoreCounts;
use head::{Head, Outline, Shown};
use metlog_model::wire::limits::NAME_BYTES_MAX;
use regex::Regex;
use serde::{Deserialize, Serialize};
use shared::Shared;
use std::collections::BTreeSet;
use std::path::Path;
use time::{Moment, Stamp};

/// How many line buffers are kept for reuse, and the largest capacity that is kept.
const SPARE_BUFFERS_MAX: usize = 8;
const SPARE_BYTES_MAX: usize = 64 << 10;

/// The state that a line inherits from the earlier lines of its file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Previous {
    /// The time and the severity of the previous message, which a stack trace inherits.
    timestamp: Option<i64>,
    pub(crate) severity: Option<u8>,
    in_stack_trace: bool,
    /// For a container's stdout and stderr, the end offset of the last message passed on. Other logs use only index 0.
    #[serde(default)]
    passed: [u64; 2],
    /// The layout that the earlier lines have shown, which decides how an ambiguous line is read.
    #[serde(default)]
    shown: Shown,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) skipped: Option<Skip>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dated: Option<Dated>,
    /// Whether any line has had the prefix of `docker compose logs`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_prefixes: bool,
    /// The last message's clue (see [`Stall`]), if it had one, and how many messages in a row have had that clue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    clue: Option<(u32, u8)>,
    /// The outline of the last message with a time, if the joiner no longer holds that message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    outline: Option<Outline>,
}

/// The last timestamp found in a line, and when that line was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Dated {
    time: i64,
    read_at: i64,
}

/// Describes the messages of a file to drop, because they were already old when the file was first seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Skip {
    /// Only messages whose first line ends within this many bytes are dropped.
    pub until: u64,
    /// Only messages with a time before this one are dropped.
    pub before: i64,
}

impl Previous {
    /// True if no line of the file has been passed on.
    pub(crate) fn is_at_start(&self) -> bool {
        self.passed == [0, 0]
    }

    /// True if no line of this stream of a container has been passed on.
    pub(crate) fn is_untouched(&self, stream: usize) -> bool {
        self.passed[stream] == 0
    }

    /// Notes that the lines of a stream up to `end` were passed on with those of another file.
    pub(crate) fn skip(&mut self, stream: usize, end: u64) {
        self.passed[stream] = end;
    }
}

/// The result of parsing a line, or several joined lines.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Parsed<'p> {
    /// A message.
    Text(&'p Record),
    /// A message in Metlog JSON, and its original text.
    Json(&'p Record, &'p str),
    /// A counter or timer in Metlog JSON, which must be sent to a listener unchanged.
    Statistic(&'p str),
}

/// The parser and the callback to which a [`Joiner`] passes its records.
pub(crate) struct Output<'o> {
    parser: &'o mut Parser,
    previous: &'o mut Previous,
    now: i64,
    each: &'o mut dyn FnMut(Parsed<'_>),
    /// The progress of the file's planning. If set, a message stalls when the progress says that it needs a survey.
    progress: Option<&'o Progress>,
    /// The message that has stalled. Once this is set, no more messages are passed on.
    stall: Option<Box<Stall>>,
}

impl Output<'_> {
    /// Reborrows this output for a line that was read at `now`, and allows messages to stall.
    fn watched<'w>(&'w mut self, progress: &'w Progress, now: i64) -> Output<'w> {
        let Output { parser, previous, each, .. } = self;
        Output { parser, previous, now, each: &mut **each, progress: Some(progress), stall: None }
    }

    /// An empty buffer for a line, which reuses an earlier allocation if possible.
    pub(crate) fn spare(&mut self) -> String {
        self.parser.spare.pop().unwrap_or_default()
    }
}

/// A message that has stalled.
struct Stall {
    /// A checksum of what looks like a time or a level in the message, but could not be read as one.
    clue: u32,
    /// The offsets at which the message's first line and last line end.
    first_end: u64,
    end: u64,
    /// The state and the counts before the message was parsed.
    previous: Previous,
    tally: Tally,
}

/// What is known about the log that lines come from.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Source {
    /// The logger of messages that name none.
    pub name: String,
    /// Whether `name` is also the logger of messages that name one.
    pub is_name_configured: bool,
    /// The log's path, if messages are to carry it as a field.
    path: Option<String>,
    /// The value of [`SIMILAR_FIELD`], which messages carry together with the path.
    similar_loggers: Option<String>,
    /// The fields that describe the log's container.
    pub fields: Fields,
    /// The container's service in Docker Compose.
    service: Option<String>,
    /// The table that the log's latest header describes.
    table: Option<table::Table>,
    plan: Plan,
    /// The dates of the file's lines, for a log that has only times of day.
    pub calendar: Option<Calendar>,
    /// The key of the JSON list whose items are the log's lines.
    pub list: Option<ListKey>,
    /// Whether each line arrives alone, as from a shipper. Such a line is never read as a table's header or as a batch.
    pub is_single: bool,
}

impl Source {
    /// Sets the default logger, and the loggers of the logs whose rotations are named like this log.
    pub(crate) fn set_name(&mut self, name: &str, similar_loggers: &BTreeSet<String>) {
        name.clone_into(&mut self.name);
        let loggers = Vec::from_iter(similar_loggers.iter().map(|logger| short(logger)));
        self.similar_loggers = (!loggers.is_empty()).then(|| loggers.join(SIMILAR_SEPARATOR));
    }

    /// Adds the fields of the Docker container whose log is at `path`, unless the log already has Kubernetes' fields.
    pub(crate) fn add_docker(&mut self, containers: &mut docker::Containers, path: &Path) {
        if let Some(fields) = containers.fields(path)
            && self.fields.is_empty()
        {
            self.service = fields.get(docker::SERVICE).map(str::to_owned);
            self.fields.clone_from(fields);
        }
    }

    fn new(path: &Path) -> Source {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Source { name, fields: container::kubernetes_fields(path), ..Source::default() }
    }
}

/// Lines that belong together.
#[derive(Debug, Clone, PartialEq)]
struct Text {
    lines: String,
    /// The head of the first line, if a joiner has looked for a head and found one.
    head: Option<Head>,
    /// What a container's runtime, and what `docker compose logs`, wrote around the lines.
    envelope: Option<Envelope>,
    prefix: Option<Prefix>,
    is_truncated: bool,
    /// Whether invalid bytes were replaced.
    is_lossy: bool,
    /// The offset of the line break before the first line that was joined on a guess.
    guessed_from: Option<usize>,
}

impl Text {
    #[inline(always)]
    fn new(lines: String) -> Text {
        Text {
            lines,
            head: None,
            envelope: None,
            prefix: None,
            is_truncated: false,
            is_lossy: false,
            guessed_from: None,
        }
    }

    /// When the container's runtime received the text.
    fn runtime_time(&self) -> Option<i64> {
        self.envelope.as_ref().map(|envelope| envelope.time).or_else(|| self.prefix.as_ref()?.time)
    }

    /// The name of the container that wrote the text.
    fn container<'t>(&'t self, source: &'t Source) -> Option<&'t str> {
        self.prefix.as_ref().map(|prefix| prefix.container.as_str()).or_else(|| source.fields.get("container"))
    }

    /// Enough of the first line to tell what kind of line it is.
    fn first_line(&self) -> &str {
        let head = &self.lines[..self.lines.floor_char_boundary(NAME_BYTES_MAX)];
        split_first(head).0
    }
}

/// The time and severity that a line states.
type Stated = (Option<Stamp>, Option<u8>);

/// Everything apart from a line's text that affects how the line is parsed.
#[derive(Clone, Copy)]
struct Context<'p> {
    now: i64,
    /// The time of the line before.
    before: Option<i64>,
    is_in_container: bool,
    /// Whether `now` is the time that a runtime or shipper gave this line.
    is_dated: bool,
    /// The layout of the lines before.
    shown: Shown,
    /// Whether the line has the layout of a text log, which rules out an access log.
    has_layout: bool,
    /// Whether the line may set the logger. False if the user or the container has already named the logger.
    takes_logger: bool,
    plan: &'p Plan,
}

impl Context<'_> {
    fn moment(self) -> Moment {
        // A runtime's time is better than one without a zone.
        let better = self.is_in_container.then_some(self.now);
        Moment {
            previous: self.before,
            better,
            order: self.plan.order.map(|order| order.value),
            ..Moment::new(self.now)
        }
    }
}

/// Turns lines into messages.
#[derive(Debug)]
pub struct Parser {
    format: Format,
    multiline: Multiline,
    r#type: String,
    logger: Option<String>,
    service: Option<String>,
    pub(crate) pattern: Option<Regex>,
    keys: Keys,
    pub(crate) times: TimeReader,
    pub(crate) is_zone_given: bool,
    inner: read::Inner,
    last_keys: read::LastKeys,
    last_time: read::LastTime,
    metlog: metlog::Reader,
    pub(crate) record: Record,
    /// Whether the last line that was not Metlog JSON had a time without a zone.
    pub(crate) is_local: bool,
    /// Whether the last message was a structured line or a row of a table.
    is_keyed: bool,
    /// Whether the last message's severity was inferred from a stack trace.
    is_severity_inferred: bool,
    /// The time of day in the last message's group `time`, if that has no date.
    clock: Option<time::Clock>,
    /// The days of the messages so far. Only set while a [`Calendar`] is made.
    pub(crate) days: Option<Days>,
    shared: Shared,
    scratch: String,
    groups: access::patterns::Groups,
    /// The buffers of lines that were passed on, kept for reuse.
    spare: Vec<String>,
    /// The level of the last line, if it was a number.
    number: Option<columns::Numbered>,
    /// How each message was read. Only set while a sample is surveyed.
    observed: Option<Vec<read::Observed>>,
    more: MoreCounts,
    /// The user-facing name of the last message's format.
    format_name: &'static str,
    /// Whether colour codes must still be removed from the record. Rows and logfmt lose the codes earlier, before their
    /// columns are read. JSON keeps them, because it is data and not a terminal's output.
    needs_colours_removed: bool,
    /// The formats and times so far. A reader of several files swaps in the value for the current file.
    pub(crate) seen: Seen,
    /// Whether the time passed with a line comes from its shipper, and is not just the time of reading.
    pub(crate) is_dated: bool,
    /// The counts of all lines so far.
    pub counts: Counts,
    /// The format that the first lines appear to have, if they were read as plain text.
    pub suggestion: Option<Format>,
}

impl Parser {
    /// Creates a parser whose counts are zero.
    pub fn new(options: Options) -> Parser {
        let Options { format, multiline, r#type, logger, pattern, time_format, zone, is_zone_given } = options;
        Parser {
            format,
            multiline: multiline.unwrap_or(if format == Format::Lines { Multiline::Off } else { Multiline::Auto }),
            r#type,
            logger,
            service: None,
            pattern,
            keys: Keys::default(),
            times: TimeReader::new(time_format.as_deref(), zone),
            is_zone_given,
            inner: read::Inner::default(),
            last_keys: read::LastKeys::default(),
            last_time: read::LastTime::default(),
            metlog: metlog::Reader::new(),
            record: Record::default(),
            is_local: false,
            is_keyed: false,
            is_severity_inferred: false,
            clock: None,
            days: None,
            shared: Shared::default(),
            scratch: String::new(),
            groups: Default::default(),
            spare: Vec::new(),
            number: None,
            observed: None,
            more: MoreCounts::default(),
            format_name: "",
            needs_colours_removed: false,
            seen: Seen::default(),
            is_dated: false,
            counts: Counts::default(),
            suggestion: None,
        }
    }

    /// Creates a parser that reads lines in the same way, and whose counts are zero.
    pub(crate) fn with_same_settings(&self) -> Parser {
        let options = Options {
            format: self.format,
            multiline: Some(self.multiline.clone()),
            r#type: self.r#type.clone(),
            logger: self.logger.clone(),
            pattern: self.pattern.clone(),
            is_zone_given: self.is_zone_given,
            ..Options::default()
        };
        let service = self.service.clone();
        Parser { service, keys: self.keys.clone(), times: self.times.clone(), ..Parser::new(options) }
    }

    /// Adds the field `service.name` to messages, unless they have it or are Metlog JSON that names its logger.
    pub fn set_service(&mut self, service: Option<String>) {
        self.service = service;
    }

    /// Sets the keys under which structured lines have their time, severity and text.
    pub fn set_keys(&mut self, keys: Keys) {
        self.keys = keys;
    }

    /// How many messages got the time of reading, because they state no time or an invalid one.
    pub fn undated(&self) -> u64 {
        self.more.undated
    }

    /// Advice on giving undated messages their own time. Options appear in their command-line spelling.
    pub fn advice(&self) -> &'static str {
        if self.is_verbatim() {
            "set --format to auto"
        } else {
            "log a date with the time, name its key with --time-key, \
             or describe the lines with --time-format or --line-regex"
        }
    }

    /// The warnings about unexpected lines, and remarks about lines without a time unless lines are kept verbatim.
    pub fn remarks(&self) -> Vec<Remark> {
        self.tally().remarks(self.is_verbatim())
    }

    /// The [`Parser::remarks`] about unexpected lines. A line that simply has no time is not unexpected.
    pub fn warnings(&self) -> Vec<Remark> {
        self.counts.remarks().into_iter().chain(self.more.warnings()).collect()
    }

    /// A snapshot of all counters.
    pub(crate) fn tally(&self) -> Tally {
        Tally { counts: self.counts, more: self.more }
    }

    /// Resets the counters to an earlier snapshot.
    fn reset_to(&mut self, tally: Tally) {
        self.counts = tally.counts;
        self.more = tally.more;
    }

    /// True if a file may be a JSON array of its messages.
    pub(crate) fn reads_json(&self) -> bool {
        self.format.allows(Format::Json)
    }

    /// True if a file may be a table.
    fn reads_tables(&self) -> bool {
        self.format == Format::Auto
            && self.pattern.as_ref().is_none_or(has_names)
            && !matches!(self.multiline, Multiline::Start(_))
    }

    /// The zone of the options.
    pub(crate) fn own_zone(&self) -> Zone {
        self.times.own_zone
    }

    /// Sets when the file of the next lines was last written, and the zone that it has shown.
    pub(crate) fn set_file(&mut self, written_at: Option<i64>, shown: Option<ShownZone>) {
        self.times.written_at = written_at;
        self.times.shown = if self.is_zone_given { None } else { shown.and_then(ShownZone::other) };
    }

    /// Whether each line is kept as it is, without a search for its time or severity.
    pub(crate) fn is_verbatim(&self) -> bool {
        self.format == Format::Lines && self.pattern.is_none()
    }

    pub(crate) fn output<'o>(
        &'o mut self,
        previous: &'o mut Previous,
        now: i64,
        each: &'o mut dyn FnMut(Parsed<'_>),
    ) -> Output<'o> {
        Output { parser: self, previous, now, each, progress: None, stall: None }
    }

    /// Keeps the buffer of a line for [`Output::spare`].
    fn reuse(&mut self, mut buffer: String) {
        if self.spare.len() < SPARE_BUFFERS_MAX && buffer.capacity() <= SPARE_BYTES_MAX {
            buffer.clear();
            self.spare.push(buffer);
        }
    }
}

/// Whether a pattern has named groups. A pattern without any only says that the line is the payload.
fn has_names(pattern: &Regex) -> bool {
    pattern.capture_names().flatten().next().is_some()
}

/// Splits off the first line. The remainder begins with the line break.
fn split_first(lines: &str) -> (&str, &str) {
    lines.split_at(memchr::memchr(b'\n', lines.as_bytes()).unwrap_or(lines.len()))
}

/// Truncates to the maximum length of a name on the wire.
pub(crate) fn short(text: &str) -> &str {
    &text[..text.floor_char_boundary(NAME_BYTES_MAX)]
}
