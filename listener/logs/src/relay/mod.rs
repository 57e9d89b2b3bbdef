//! Parses lines that another program, such as a log shipper, passes on one at a time. Each line gives the same message
//! that it would give in a file. The shipper's metadata fills the columns that the line leaves empty.
//!
//! There are three kinds of input:
//! - A *line* with labels, as Loki's clients send it: [`Relay::line`].
//! - A *document*, which is a JSON object for an Elasticsearch index: [`Relay::document`].
//! - The payload of an *outer* record that is already parsed, such as an entry of journald.
//!
//! A line or document may be a *wrapper*: an object such as `{"message":"WARN slow","log.offset":7}`, in which a
//! shipper has put the real line. The real line is then parsed too, and gets the wrapper's fields.
//!
//! Parsing fills the relay's record, and returns facts about the line as a `Read`. There, `is_whole` says that the
//! payload is the whole line, and `is_statistic` that the line is a counter or timer in Metlog JSON.
mod labels;
mod single;
#[cfg(test)]
mod tests;

pub use labels::StreamLabels;

use crate::lines::LINE_BYTES_MAX;
use crate::parse::{Format, Keys, Options, Parsed, short};
use crate::record::{Fields, Record};
use labels::add_field;
use metlog_model::wire::Severity;
use serde::de::IgnoredAny;
use single::{Read, Single};
use std::ops::RangeInclusive;
use std::sync::Arc;

const HOUR_MICROSECONDS: i64 = 3_600_000_000;
/// The differences from the shipper's time which show that a line's local time was not UTC. The range allows half an
/// hour for the line to reach its shipper, on either side of the offsets from 1 to 14 hours.
const ZONE_OFFSETS: RangeInclusive<i64> = HOUR_MICROSECONDS / 2..=29 * HOUR_MICROSECONDS / 2;
/// Keys that Filebeat, Logstash and Vector put beside the `message` in which they wrap a line.
const SHIPPERS_KEYS: [&str; 5] = ["agent.type", "log.offset", "log.file.path", "@version", "source_type"];
/// The field that keeps a document's index, if the document names a different logger.
const INDEX_FIELD: &str = "_index";

/// Where the time that accompanies a line comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TimeSource {
    /// The shipper has stamped the line.
    Shipper,
    /// The time is that at which the listener received the line.
    Receipt,
}

/// Turns lines and documents into messages.
#[derive(Debug)]
pub struct Relay {
    options: Options,
    keys: Keys,
    /// The parser of lines. Like `documents`, it is created when it is first needed.
    lines: Option<Single>,
    documents: Option<Single>,
    /// The message that is returned.
    record: Record,
    /// The shipper's object in which the line of `record` was wrapped.
    wrapper: Record,
    /// The time that the last document's wrapper states.
    wrapper_time: Option<i64>,
    /// A cache of the `_index` field that was last added to a document.
    index: Arc<Fields>,
    truncated: u64,
}

impl Default for Relay {
    fn default() -> Relay {
        Relay::new(Format::Auto, None)
    }
}

impl Relay {
    fn new(format: Format, logger: Option<String>) -> Relay {
        let options = Options { format, r#type: "line".to_owned(), logger, ..Options::default() };
        Relay {
            options,
            keys: Keys::default(),
            lines: None,
            documents: None,
            record: Record::default(),
            wrapper: Record::default(),
            wrapper_time: None,
            index: Arc::default(),
            truncated: 0,
        }
    }

    /// Creates a relay for [`Relay::inside`]. Setting a logger makes the parser keep a line's logger keys as fields.
    pub(crate) fn for_payloads(format: Format) -> Relay {
        Relay::new(format, Some(String::new()))
    }

    /// Sets the keys under which structured lines have their time, severity and text.
    pub(crate) fn with_keys(self, keys: Keys) -> Relay {
        Relay { keys, ..self }
    }

    /// How many lines were truncated to [`LINE_BYTES_MAX`].
    pub fn truncated(&self) -> u64 {
        self.truncated
    }

    /// The shipper's time for the last document, if that was a wrapper with a time. The message may have another.
    pub fn wrapper_time(&self) -> Option<i64> {
        self.wrapper_time
    }

    /// Parses a line with labels. `time` is the shipper's timestamp, in µs since 1970 UTC. If two labels fit one column
    /// equally well, the first wins.
    pub fn line<'l>(
        &mut self,
        line: &str,
        time: i64,
        labels: impl Iterator<Item = (&'l str, &'l str)> + Clone,
    ) -> Parsed<'_> {
        self.line_of_stream(line, time, labels, &mut StreamLabels::default())
    }

    /// Parses a line that has both its own `labels` and those of its `stream`. `time` is the shipper's timestamp, in µs
    /// since 1970 UTC. If two labels fit one column equally well, the line's label wins.
    pub fn line_of_stream<'l>(
        &mut self,
        line: &str,
        time: i64,
        labels: impl Iterator<Item = (&'l str, &'l str)> + Clone,
        stream: &mut StreamLabels,
    ) -> Parsed<'_> {
        let mut read = self.read_line(line, time, TimeSource::Shipper);
        if self.is_wrapper(line, read) {
            read = self.read_wrapped(TimeSource::Shipper);
        }
        if read.is_statistic {
            return Parsed::Statistic(&self.record.payload);
        }
        // A label is better evidence of the severity than the first word of a plain text line.
        let keeps_severity = read.has_severity && !read.is_whole;
        labels::adopt(&mut self.record, keeps_severity, labels, stream);
        Parsed::Text(&self.record)
    }

    /// Parses a JSON object. Returns `None` if the text is anything else. `index` is the default logger, as a file's
    /// name would be.
    pub fn document(&mut self, text: &str, index: &str, now: i64) -> Option<Parsed<'_>> {
        let text = text.trim_ascii();
        if !text.starts_with('{') {
            return None;
        }
        let json = || Single::new(Options { format: Format::Json, ..self.options.clone() }, self.keys.clone());
        let is_dated = false;
        let mut read = self.documents.get_or_insert_with(json).read(text, now, is_dated, &mut self.record);
        // The parser has kept the text whole and found no fields, so the text is an empty object or no JSON at all.
        if read.is_whole && self.record.fields.is_empty() && serde_json::from_str::<IgnoredAny>(text).is_err() {
            return None;
        }
        self.wrapper_time = None;
        if self.is_wrapper(text, read) {
            // A wrapper that states no time has been given `now`.
            let source = if self.record.timestamp == now { TimeSource::Receipt } else { TimeSource::Shipper };
            self.wrapper_time = (source == TimeSource::Shipper).then_some(self.record.timestamp);
            read = self.read_wrapped(source);
        }
        let record = &mut self.record;
        if read.is_statistic {
            return Some(Parsed::Statistic(&record.payload));
        }
        if record.logger.is_empty() {
            record.logger.push_str(short(index));
        } else if !index.is_empty() && record.logger != index {
            if self.index.get(INDEX_FIELD) != Some(index) {
                self.index = Arc::new(vec![(INDEX_FIELD.to_owned(), index.to_owned())].into());
            }
            record.fields.share(&self.index);
        }
        Some(Parsed::Text(record))
    }

    /// Parses the payload of `outer` as a line of a program's output, and adds the fields and columns of `outer`:
    /// - The logger and host, unless the line is Metlog JSON that names a logger and is not from a container.
    /// - The type, the pid and any severity but the default, unless the line is Metlog JSON.
    pub(crate) fn inside(&mut self, outer: &Record) -> Parsed<'_> {
        let is_severity_a_guess = false;
        self.inside_with(outer, is_severity_a_guess)
    }

    /// Like [`Relay::inside`], but if `is_severity_a_guess` is set, a severity that the line states wins over that of
    /// `outer`.
    pub(crate) fn inside_with(&mut self, outer: &Record, is_severity_a_guess: bool) -> Parsed<'_> {
        let read = self.read_line(&outer.payload, outer.timestamp, TimeSource::Shipper);
        let record = &mut self.record;
        if read.is_statistic {
            return Parsed::Statistic(&record.payload);
        }
        let is_container = ["container", "CONTAINER_NAME"].iter().any(|key| outer.fields.get(key).is_some());
        if is_container {
            record.assign(&outer.logger, outer.hostname.as_deref());
        } else if !read.is_metlog || record.logger.is_empty() {
            record.logger.clone_from(&outer.logger);
            record.hostname = outer.hostname.clone().or(record.hostname.take());
        }
        if !read.is_metlog {
            record.r#type.clone_from(&outer.r#type);
            record.pid = outer.pid.or(record.pid);
            if outer.severity != Severity::default().number() && !(is_severity_a_guess && read.has_severity) {
                record.severity = outer.severity;
            }
        }
        // The outer fields take precedence. Those that `outer` shares with other records stay shared, unless the line
        // has one of their keys.
        for (key, value) in outer.fields.own() {
            record.fields.push_preferred(key, value);
        }
        match outer.fields.shared() {
            Some(shared) if !record.fields.has_a_key_of(shared) => record.fields.share(shared),
            Some(shared) => {
                for (key, value) in shared.iter() {
                    record.fields.push_preferred(key, value);
                }
            }
            None => (),
        }
        Parsed::Text(record)
    }

    /// Reads a line into the record. `time` is for a line that states none.
    fn read_line(&mut self, line: &str, time: i64, source: TimeSource) -> Read {
        let is_dated = source == TimeSource::Shipper;
        let whole = line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
        let line = &whole[..whole.floor_char_boundary(LINE_BYTES_MAX)];
        self.truncated += u64::from(line.len() < whole.len());
        let Relay { options, keys, lines, record, .. } = self;
        let parser = lines.get_or_insert_with(|| Single::new(options.clone(), keys.clone()));
        let read = parser.read(line, time, is_dated, record);
        // A time without a zone was read as UTC. If the shipper's time shows that this was wrong, use the shipper's.
        if is_dated && read.is_local && ZONE_OFFSETS.contains(&(record.timestamp - time).abs()) {
            record.timestamp = time;
        }
        read
    }

    /// Whether the record was read from a wrapper.
    fn is_wrapper(&self, text: &str, read: Read) -> bool {
        // A wrapper is a JSON object with a message. One with a severity, or Metlog JSON, is a program's own line.
        if !text.starts_with('{') || read.is_whole || read.has_severity || read.is_metlog {
            return false;
        }
        let fields = &self.record.fields;
        if fields.iter().any(|(key, _)| SHIPPERS_KEYS.contains(&key)) {
            return true;
        }
        // Fluent Bit's wrapper has the line under `log`. If `log` is still a field, another key was the message.
        fields.get("log").is_none() && has_string_under_log_key(text)
    }

    /// Parses the line inside a wrapper, and adds the wrapper's fields and columns to the result.
    fn read_wrapped(&mut self, source: TimeSource) -> Read {
        std::mem::swap(&mut self.record, &mut self.wrapper);
        let line = std::mem::take(&mut self.wrapper.payload);
        let read = self.read_line(&line, self.wrapper.timestamp, source);
        let Relay { record, wrapper, .. } = self;
        let own_count = record.fields.len();
        // Drop Logstash's copy of the line, which would escape the privacy rules for the line's fields.
        for (key, value) in wrapper.fields.iter().filter(|field| *field != ("event.original", line.as_str())) {
            add_field(record, own_count, key, value);
        }
        let pid = wrapper.pid.map(|pid| pid.to_string());
        let columns = [
            ("service.name", wrapper.logger.as_str()),
            ("host.name", wrapper.hostname.as_deref().unwrap_or_default()),
            ("process.pid", pid.as_deref().unwrap_or_default()),
        ];
        let columns = columns.into_iter().filter(|(_, value)| !value.is_empty());
        // Treat the wrapper's columns as labels, which fill only what the line has left empty.
        let keeps_severity = true;
        labels::adopt(record, keeps_severity, columns, &mut StreamLabels::default());
        wrapper.payload = line;
        read
    }
}

/// Whether some key `log` in a JSON text has a string as its value.
fn has_string_under_log_key(json: &str) -> bool {
    let key = "\"log\":";
    let mut positions = memchr::memmem::find_iter(json.as_bytes(), key);
    positions.any(|at| json[at + key.len()..].trim_ascii_start().starts_with('"'))
}
