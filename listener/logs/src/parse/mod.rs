//! Makes messages of lines. A [`Joiner`] decides which lines belong together, and a [`Parser`] reads the first of them:
//! as Metlog JSON, by a pattern, as a row of a table, or in one of the [`Format`]s. No line is rejected: what cannot
//! be read is counted. What no line can say by itself comes from its file's `plan`.
mod access;
pub(crate) mod columns;
mod compose;
mod container;
mod counts;
mod head;
mod join;
mod json;
mod keys;
mod layout;
mod logfmt;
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
pub(crate) use head::without_colours;
pub(crate) use join::{Joiner, Settled};
pub use keys::Keys;
pub use options::{Format, Multiline, Options, UnknownFormat, UnknownMultiline};
pub(crate) use plan::Plan;
pub use read::unpacked;
pub use severity::{Scale, UnknownScale};
pub(crate) use survey::{Sample, Survey};
pub use time::{Time, TimeReader, UnknownZone, Zone, since_1970};

use crate::docker;
use crate::framing::ListKey;
use crate::lines::LINE_BYTES_MAX;
use crate::record::{Fields, RECORD_BYTES_MAX, Record};
use compose::Prefix;
use container::Envelope;
use counts::MoreCounts;
use head::{Head, Shown};
use metlog::Kind;
use metlog_model::wire::limits::NAME_BYTES_MAX;
use regex::Regex;
use serde::{Deserialize, Serialize};
use shared::{Given, Shared};
use std::path::Path;
use time::{Moment, Stamp};

/// What a line inherits from those before it in its file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Previous {
    timestamp: Option<i64>,
    pub(crate) severity: Option<u8>,
    in_stack_trace: bool,
    /// For each stream, where the last record that was passed on ends.
    #[serde(default)]
    passed: [u64; 2],
    #[serde(default)]
    shown: Shown,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) skipped: Option<Skip>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dated: Option<Dated>,
    /// A line has had the prefix of `docker compose logs`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_prefixes: bool,
}

/// The last time that a line has stated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Dated {
    time: i64,
    read_at: i64,
}

/// The messages of a file that are not wanted, because they were old when it was first seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Skip {
    /// Their first line ends within this many bytes …
    pub until: u64,
    /// … and their time is before this one.
    pub before: i64,
}

impl Previous {
    /// True if no line of this stream of a container has been passed on.
    pub(crate) fn is_untouched(&self, stream: usize) -> bool {
        self.passed[stream] == 0
    }

    /// Notes that the lines of a stream up to `end` were passed on with those of another file.
    pub(crate) fn skip(&mut self, stream: usize, end: u64) {
        self.passed[stream] = end;
    }
}

/// The meaning of a line, or of several.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Parsed<'p> {
    /// A message.
    Text(&'p Record),
    /// A message in Metlog JSON, and that text.
    Json(&'p Record, &'p str),
    /// A counter or timer in Metlog JSON, which a listener accepts only as it is.
    Statistic(&'p str),
}

/// Where the records of a [`Joiner`] go.
pub(crate) struct Output<'o> {
    parser: &'o mut Parser,
    previous: &'o mut Previous,
    now: i64,
    each: &'o mut dyn FnMut(Parsed<'_>),
}

/// What a log's path says about its lines.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Source {
    name: String,
    /// Set if messages are to carry it.
    path: Option<String>,
    /// Those of a container.
    pub fields: Fields,
    /// Its service in Docker Compose.
    service: Option<String>,
    /// What its latest header says.
    table: Option<table::Table>,
    plan: Plan,
    /// The key of the list whose items its lines are.
    pub list: Option<ListKey>,
    /// Each line comes by itself, so that none is a header, shows the layout of others, or has several messages.
    pub is_single: bool,
}

impl Source {
    /// Adds what Docker knows about the log at this path, unless the kubelet has named it.
    pub fn add_docker(&mut self, containers: &mut docker::Containers, path: &Path) {
        if let Some(fields) = containers.fields(path).filter(|_| self.fields.is_empty()) {
            self.service = fields.get(docker::SERVICE).map(str::to_owned);
            self.fields.clone_from(fields);
        }
    }

    fn of(path: &Path) -> Source {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Source {
            name,
            path: None,
            fields: container::kubernetes_fields(path),
            service: None,
            table: None,
            plan: Plan::default(),
            list: None,
            is_single: false,
        }
    }
}

/// Lines that belong together.
#[derive(Debug, Clone, PartialEq)]
struct Text {
    lines: String,
    /// That of the first line, if a joiner has looked for it and found one.
    head: Option<Head>,
    envelope: Option<Envelope>,
    prefix: Option<Prefix>,
    is_truncated: bool,
    is_lossy: bool,
}

impl Text {
    #[inline(always)]
    fn new(lines: String) -> Text {
        Text { lines, head: None, envelope: None, prefix: None, is_truncated: false, is_lossy: false }
    }

    /// When a container's runtime got it.
    fn runtime_time(&self) -> Option<i64> {
        self.envelope.as_ref().map(|envelope| envelope.time).or_else(|| self.prefix.as_ref()?.time)
    }

    /// The name of the container that wrote it.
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

/// The circumstances of a line.
#[derive(Clone, Copy)]
struct Context<'p> {
    now: i64,
    /// The time of the line before.
    before: Option<i64>,
    is_in_container: bool,
    /// `now` is the time that a runtime or shipper gives for this line.
    is_dated: bool,
    /// The layout of the lines before.
    shown: Shown,
    /// The line has the layout of a text log, so it is not that of an access log.
    has_layout: bool,
    /// Nothing has named the logger better than the line itself can.
    takes_logger: bool,
    plan: &'p Plan,
}

impl Context<'_> {
    fn moment(self) -> Moment {
        // A runtime's time is better than one without a zone.
        let better = self.is_in_container.then_some(self.now);
        Moment { previous: self.before, better, order: self.plan.order.map(|it| it.value), ..Moment::new(self.now) }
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
    inner: read::Inner,
    last_keys: read::LastKeys,
    last_time: read::LastTime,
    metlog: metlog::Reader,
    pub(crate) record: Record,
    /// The last line that was not Metlog JSON stated a time without a zone.
    pub(crate) is_local: bool,
    shared: Shared,
    scratch: String,
    groups: access::patterns::Groups,
    /// The buffers of lines that were passed on, for the next ones.
    spare: Vec<String>,
    /// The level of the last line, if it was a number.
    number: Option<columns::Numbered>,
    /// Set while a sample is read.
    observed: Option<Vec<read::Observed>>,
    more: MoreCounts,
    /// What users call the format of the last message.
    format_name: &'static str,
    /// Colour codes are still to be removed from the record. Rows and logfmt lose them earlier, before their columns
    /// are read. JSON is data, not a terminal's output, and keeps them.
    needs_colours_removed: bool,
    /// A reader of several files swaps in that of each.
    pub(crate) seen: Seen,
    /// The time that comes with a line is its shipper's, and not just that of reading.
    pub(crate) is_dated: bool,
    /// Totals so far.
    pub counts: Counts,
    /// The format that the first lines seem to have, if they were taken as mere text.
    pub suggestion: Option<Format>,
}

impl Parser {
    /// A parser that has counted nothing yet.
    pub fn new(options: Options) -> Parser {
        let Options { format, multiline, r#type, logger, pattern, time_format, zone } = options;
        Parser {
            format,
            multiline: multiline.unwrap_or(if format == Format::Lines { Multiline::Off } else { Multiline::Auto }),
            r#type,
            logger,
            service: None,
            pattern,
            keys: Keys::default(),
            times: TimeReader::new(time_format.as_deref(), zone),
            inner: read::Inner::default(),
            last_keys: read::LastKeys::default(),
            last_time: read::LastTime::default(),
            metlog: metlog::Reader::new(),
            record: Record::default(),
            is_local: false,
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

    /// One that reads lines in the same way, and has counted nothing.
    fn with_same_settings(&self) -> Parser {
        let multiline = Some(self.multiline.clone());
        let options = Options { format: self.format, multiline, pattern: self.pattern.clone(), ..Options::default() };
        Parser { keys: self.keys.clone(), times: self.times.clone(), ..Parser::new(options) }
    }

    /// Gives its messages the field `service.name`, unless they have it or are Metlog JSON that names its logger.
    pub fn set_service(&mut self, service: Option<String>) {
        self.service = service;
    }

    /// Names the keys that have the columns of structured lines.
    pub fn set_keys(&mut self, keys: Keys) {
        self.keys = keys;
    }

    /// How many messages got the time of reading, because they state no time or an invalid one.
    pub fn undated(&self) -> u64 {
        self.more.undated
    }

    /// What would give those messages their own time. It names options as the command line does.
    pub fn advice(&self) -> &'static str {
        if self.is_verbatim() {
            "set --format to auto"
        } else {
            "log a date with the time, name its key with --time-key, \
             or describe the lines with --time-format or --line-regex"
        }
    }

    /// [`Parser::warnings`], and those about lines that state no time, unless none was looked for.
    pub fn remarks(&self) -> Vec<Remark> {
        self.tally().remarks(self.is_verbatim())
    }

    /// The [`Parser::remarks`] about lines that are not as expected. A line that states no time is.
    pub fn warnings(&self) -> Vec<Remark> {
        self.counts.remarks().into_iter().chain(self.more.warnings()).collect()
    }

    /// All that has been counted.
    pub(crate) fn tally(&self) -> Tally {
        Tally { counts: self.counts, more: self.more }
    }

    /// Forgets what was counted since.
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

    pub(crate) fn is_verbatim(&self) -> bool {
        self.format == Format::Lines && self.pattern.is_none()
    }

    pub(crate) fn output<'o>(
        &'o mut self,
        previous: &'o mut Previous,
        now: i64,
        each: &'o mut dyn FnMut(Parsed<'_>),
    ) -> Output<'o> {
        Output { parser: self, previous, now, each }
    }

    fn parse<'p>(&'p mut self, text: &'p Text, source: &Source, previous: &mut Previous, now: i64) -> Parsed<'p> {
        self.counts.lossy += u64::from(text.is_lossy);
        self.counts.truncated += u64::from(text.is_truncated);
        self.counts.carriage_returns += u64::from(memchr::memchr(b'\r', text.lines.as_bytes()).is_some());
        let trimmed = text.lines.trim_ascii_end();
        let written_at = text.runtime_time().unwrap_or(now);
        let kind = match self.keys.names_any() && trimmed.starts_with('{') && self.keys.may_be_in(trimmed) {
            true => None,
            false => self.metlog.read(trimmed, self.format != Format::Lines, written_at, &mut self.record),
        };
        self.format_name = "Metlog JSON";
        match kind {
            Some(Kind::Message | Kind::Statistic) => self.counts.json += 1,
            Some(Kind::Invalid) | None => {
                self.counts.invalid_json += u64::from(kind.is_some());
                self.counts.texts += 1;
                self.read(text, source, previous, written_at);
            }
        }
        if let Some(list) = source.list {
            self.name_item(list, text, source);
        }
        self.complete(kind, text, source, now)
    }

    /// Passes on one of the records in a line of OTLP.
    fn adopt<'p>(&'p mut self, record: Record, text: &'p Text, source: &Source, now: i64) -> Parsed<'p> {
        self.record = record;
        self.counts.texts += 1;
        self.format_name = "OTLP";
        let named = self.logger.as_deref().or(Some(source.name.as_str()).filter(|_| self.record.logger.is_empty()));
        if let Some(logger) = named {
            short(logger).clone_into(&mut self.record.logger);
        }
        self.assign_to(text.container(source));
        self.name_otlp_item(text, source);
        self.complete(None, text, source, now)
    }

    /// Counts the record, and adds what its source says. `kind` is set for Metlog JSON.
    fn complete<'p>(&'p mut self, kind: Option<Kind>, text: &'p Text, source: &Source, now: i64) -> Parsed<'p> {
        let trimmed = text.lines.trim_ascii_end();
        let envelope = text.envelope.as_ref();
        let record = &mut self.record;
        if kind == Some(Kind::Statistic) {
            self.seen.add(self.format_name, None);
            return Parsed::Statistic(trimmed);
        }
        let is_undated = text.runtime_time().is_none() && record.timestamp == now;
        self.more.undated += u64::from(is_undated);
        self.seen.add(self.format_name, (!is_undated).then_some(record.timestamp));
        if record.bytes(NAME_BYTES_MAX) > RECORD_BYTES_MAX - (64 << 10) {
            // The line has all that its fields have.
            record.fields.clear();
            record.tokens.clear();
            record.payload.clone_from(&text.lines);
            // Decoding at most triples a line, so this is a batch of OTLP that was not read as one.
            if record.payload.len() > 3 * LINE_BYTES_MAX {
                record.payload.truncate(text.lines.floor_char_boundary(LINE_BYTES_MAX));
                self.counts.truncated += u64::from(!text.is_truncated);
            }
        }
        let is_verbatim = self.format == Format::Lines;
        let mut keeps_origin = kind == Some(Kind::Message);
        // Any program may log objects with the keys `type` and `payload`, and the rules for its logger must reach them.
        if keeps_origin && !is_verbatim {
            let container = text.container(source);
            let logger = short(self.logger.as_deref().or(container).unwrap_or(&source.name));
            if container.is_some() {
                record.assign(logger, None);
                keeps_origin = false;
            } else if record.logger.is_empty() && !logger.is_empty() {
                logger.clone_into(&mut record.logger);
                record.hostname.take_if(|name| name.is_empty());
                keeps_origin = false;
            }
        }
        if let Some(prefix) = &text.prefix {
            record.fields.push_preferred("container", &prefix.container);
            record.fields.push_preferred(docker::SERVICE, prefix.service());
        }
        let service =
            self.service.as_deref().or(source.service.as_deref()).or(text.prefix.as_ref().map(Prefix::service));
        let given = Given {
            envelope,
            fields: Some(&source.fields).filter(|_| !is_verbatim),
            path: source.path.as_deref().filter(|_| !keeps_origin || envelope.is_some()),
            service: service.filter(|_| !keeps_origin).map(short),
        };
        self.shared.add(given, &mut record.fields);
        if keeps_origin && envelope.is_none() { Parsed::Json(record, trimmed) } else { Parsed::Text(record) }
    }
}

/// False for a pattern without named groups, which only says that the line is the payload.
fn has_names(pattern: &Regex) -> bool {
    pattern.capture_names().flatten().next().is_some()
}

/// The first line, and the others with the line break before them.
fn split_first(lines: &str) -> (&str, &str) {
    lines.split_at(memchr::memchr(b'\n', lines.as_bytes()).unwrap_or(lines.len()))
}

/// Truncates to the maximum length of a name on the wire.
pub(crate) fn short(text: &str) -> &str {
    &text[..text.floor_char_boundary(NAME_BYTES_MAX)]
}
