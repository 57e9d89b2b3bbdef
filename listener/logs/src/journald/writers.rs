//! Joins the lines that each process or container has printed: a message with its stack trace, and the parts of a long
//! line. The journal interleaves all programs, so each *writer* has its own joiner.
//!
//! Held lines are never persisted, because privacy rules have not been applied to them yet. A file's position lists the
//! numbers of the held entries instead, so that they are read again after a restart.
//!
//! A [`Joiner`] takes one text line after another, holds lines that may be continued, and yields each joined text. A
//! joiner knows only the texts, so each writer keeps the records of the held lines beside its joiner.
use super::messages::{CONTAINER_FIELDS, Kind};
use crate::lines::{LINE_BYTES_MAX, Line};
use crate::parse::{Format, Joiner, Multiline, Options, Parsed, Parser, Previous, Settled};
use crate::record::{Fields, Record};
use std::collections::{HashMap, VecDeque};
use std::path::Path;
use std::time::{Duration, Instant};

/// A message is complete once no line has continued it for this long.
const QUIET: Duration = Duration::from_secs(1);
/// The limit on the memory of all held lines. Above it, the least recently active writers are flushed.
const HELD_BYTES_MAX: usize = 8 << 20;
/// The estimated minimum memory of an entry, apart from its text.
const ENTRY_BYTES: usize = 512;
/// The fields that tell the processes of services apart.
const PROCESS_FIELDS: [&str; 5] = ["_BOOT_ID", "_MACHINE_ID", "_STREAM_ID", "_PID", "SYSLOG_IDENTIFIER"];
/// The `PRIORITY` that Docker and Podman give to the lines of a container's stderr: syslog's `err`.
const STDERR_PRIORITY: &str = "3";

/// The key of an entry's file, and the entry's number in that file.
pub(super) type Origin = (u64, u64);
/// The callback that receives each complete message.
type Emit<'e> = &'e mut dyn FnMut(&mut Record, Kind);

/// A line that has not been passed on.
#[derive(Debug)]
struct Held {
    record: Record,
    /// The entries that make up the line: more than one if the line came in parts.
    origins: Vec<Origin>,
    /// The line's position, as given to the joiner.
    index: u64,
    /// The estimated memory of the line.
    bytes: usize,
}

/// The text and index of a held line, as the joiner takes them.
struct NextLine {
    text: String,
    index: u64,
}

/// One process, or one container's stdout or stderr, together with its held lines.
#[derive(Debug)]
struct Writer {
    kind: Kind,
    joiner: Joiner<u64>,
    lines: VecDeque<Held>,
    /// A line whose last part is still to come.
    partial: Option<Held>,
    /// The index of the writer's last entry, and when that entry was read.
    last_index: u64,
    last_read_at: Instant,
}

/// The writers that may have held lines.
#[derive(Debug)]
pub(super) struct Writers {
    /// A parser that keeps the joined lines verbatim.
    parser: Parser,
    /// The writers, keyed by the values of the fields that identify a process or container.
    writers: HashMap<String, Writer>,
    /// How many entries have been pushed.
    count: u64,
    /// The size of the entries pushed since the last check against [`HELD_BYTES_MAX`].
    new_bytes: usize,
}

impl Writers {
    pub(super) fn new() -> Writers {
        let options = Options { format: Format::Lines, multiline: Some(Multiline::Auto), ..Options::default() };
        Writers { parser: Parser::new(options), writers: HashMap::new(), count: 0, new_bytes: 0 }
    }

    /// Adds an entry and its record, and passes on the messages that are complete as a result.
    pub(super) fn push(&mut self, entry: &Fields, mut record: Record, origin: Origin, now: Instant, emit: Emit<'_>) {
        let kind = Kind::from_entry(entry);
        // A call of a logging function writes its whole message in one entry, so there is nothing to join.
        if kind == Kind::Call {
            return emit(&mut record, kind);
        }
        let key = writer_key(entry, kind);
        self.count += 1;
        let writer = self.writers.entry(key).or_insert_with(|| Writer::new(kind, now));
        writer.last_index = self.count;
        writer.last_read_at = now;
        // The record's size on the wire serves as the estimate. The 0 is the length assumed for a missing host name.
        let bytes = record.bytes(0) + ENTRY_BYTES;
        self.new_bytes += bytes;
        let line = match writer.partial.take() {
            None => Held { record, origins: vec![origin], index: self.count, bytes },
            Some(mut line) => {
                line.record.payload.push_str(&record.payload);
                line.origins.push(origin);
                line.bytes += bytes;
                line
            }
        };
        let is_partial =
            entry.get("CONTAINER_PARTIAL_MESSAGE") == Some("true") || entry.get("_LINE_BREAK") == Some("line-max");
        // Wait for more parts only up to half the limit, so that the last part still fits.
        if is_partial && line.record.payload.len() < LINE_BYTES_MAX / 2 {
            writer.partial = Some(line);
        } else {
            writer.push(line, &mut self.parser, emit);
        }
        // Checking the limit visits every held line, so do it only after a quarter of the limit has been added.
        if self.new_bytes >= HELD_BYTES_MAX / 4 {
            self.make_room(emit);
        }
    }

    /// Passes on the messages that no line has continued for a while.
    pub(crate) fn flush_quiet(&mut self, now: Instant, emit: Emit<'_>) {
        self.flush_if(|writer| now.duration_since(writer.last_read_at) >= QUIET, emit);
    }

    pub(crate) fn flush_all(&mut self, emit: Emit<'_>) {
        self.flush_if(|_| true, emit);
    }

    /// The entries that have not been passed on.
    pub(super) fn origins(&self) -> impl Iterator<Item = Origin> {
        self.writers.values().flat_map(Writer::held).flat_map(|line| line.origins.iter().copied())
    }

    /// Flushes the least recently active writers until the held lines fit into [`HELD_BYTES_MAX`].
    fn make_room(&mut self, emit: Emit<'_>) {
        self.new_bytes = 0;
        let mut sizes = Vec::from_iter(self.writers.values().map(|writer| (writer.last_index, writer.bytes())));
        sizes.sort_unstable();
        // Keep the most recent writers. Flush the first one that does not fit, and all older ones.
        let mut total = 0;
        for (last_index, bytes) in sizes.into_iter().rev() {
            total += bytes;
            if total > HELD_BYTES_MAX {
                return self.flush_if(|writer| writer.last_index <= last_index, emit);
            }
        }
    }

    /// Passes on all lines of the writers that are complete, least recently active first, and forgets those writers.
    fn flush_if(&mut self, is_complete: impl Fn(&Writer) -> bool, emit: Emit<'_>) {
        let mut complete =
            Vec::from_iter(self.writers.extract_if(|_, writer| is_complete(writer)).map(|(_, writer)| writer));
        complete.sort_unstable_by_key(|writer| writer.last_index);
        for mut writer in complete {
            if let Some(line) = writer.partial.take() {
                writer.push(line, &mut self.parser, emit);
            }
            writer.join(None, &mut self.parser, emit);
        }
    }
}

impl Writer {
    fn new(kind: Kind, now: Instant) -> Writer {
        // The joiner's path does not matter, because only the joined text is used.
        let joiner = Joiner::new(Path::new(""));
        Writer { kind, joiner, lines: VecDeque::new(), partial: None, last_index: 0, last_read_at: now }
    }

    /// The estimated memory of the writer and its held lines.
    fn bytes(&self) -> usize {
        self.held().map(|line| line.bytes).sum::<usize>() + ENTRY_BYTES
    }

    fn held(&self) -> impl Iterator<Item = &Held> {
        self.lines.iter().chain(&self.partial)
    }

    /// Gives a complete line to the joiner.
    fn push(&mut self, mut line: Held, parser: &mut Parser, emit: Emit<'_>) {
        // Podman keeps the newline at the end of a message.
        let payload = &mut line.record.payload;
        payload.truncate(payload.trim_end_matches(['\r', '\n']).len());
        let next = NextLine { text: payload.clone(), index: line.index };
        self.lines.push_back(line);
        self.join(Some(next), parser, emit);
    }

    /// Gives the next line to the joiner, or flushes the joiner if there is no next line. Each text that the joiner
    /// yields is passed on in the record of that text's first line.
    fn join(&mut self, next: Option<NextLine>, parser: &mut Parser, emit: Emit<'_>) {
        let Writer { kind, joiner, lines, .. } = self;
        let mut emit_joined = |joined: Parsed<'_>| {
            if let Some(mut record) = take_record(lines, joined) {
                emit(&mut record, *kind);
            }
        };
        let mut previous = Previous::default();
        let mut output = parser.output(&mut previous, 0, &mut emit_joined);
        if let Some(NextLine { text, index }) = next {
            let is_json = text.starts_with('{') && text.ends_with('}');
            // The line's index serves as both its start and its end.
            joiner.push(Line { text, ..Line::default() }, index, index, &mut output);
            // No stack trace follows a line of JSON, so pass the line on at once.
            if is_json && joiner.held_from() == Some(index) {
                joiner.flush(Settled::ALL, &mut output);
            }
        } else {
            joiner.flush(Settled::ALL, &mut output);
        }
        // Drop the lines that the joiner neither holds nor has yielded, such as blank ones.
        match joiner.held_from() {
            Some(first_held) => {
                let skipped = lines.iter().take_while(|line| line.index < first_held).count();
                lines.drain(..skipped);
            }
            None => lines.clear(),
        }
    }
}

/// The key of the process, or of the container's stdout or stderr, that has printed an entry.
fn writer_key(entry: &Fields, kind: Kind) -> String {
    let names: &[&str] = if kind == Kind::Container { &CONTAINER_FIELDS } else { &PROCESS_FIELDS };
    let mut key: String = names.iter().flat_map(|name| [entry.get(name).unwrap_or_default(), "\n"]).collect();
    if kind == Kind::Container && entry.get("PRIORITY") == Some(STDERR_PRIORITY) {
        key.push_str("stderr");
    }
    key
}

/// Removes the held lines that make up a joined text. Returns the first line's record, with the joined text as its
/// payload and the most urgent severity of all the lines.
fn take_record(lines: &mut VecDeque<Held>, joined: Parsed<'_>) -> Option<Record> {
    let text = match joined {
        Parsed::Text(record) => record.payload.as_str(),
        Parsed::Json(_, text) | Parsed::Statistic(text) => text,
    };
    let mut first = lines.pop_front()?.record;
    while is_skipped_blank(&first.payload, text) {
        first = lines.pop_front()?.record;
    }
    // The joiner does not say how many lines it has joined, so remove lines until their lengths add up to the text's.
    let mut removed_bytes = first.payload.len();
    while removed_bytes < text.len() {
        let Some(Held { record, .. }) = lines.pop_front() else { break };
        removed_bytes += "\n".len() + record.payload.len();
        first.severity = first.severity.min(record.severity);
    }
    text.clone_into(&mut first.payload);
    Some(first)
}

/// Whether `line` is blank and is not the start of the `joined` text. The joiner skips the blank lines after a message,
/// so such lines can still be held when the next message is complete.
fn is_skipped_blank(line: &str, joined: &str) -> bool {
    line.trim_ascii().is_empty() && line.lines().next() != joined.lines().next()
}
