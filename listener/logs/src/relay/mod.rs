//! Reads lines that another program passes on one by one, such as a log shipper, so that each gives the message that it
//! would give in a file. What the program knows about a line fills the columns that the line leaves open.
mod labels;
mod single;
#[cfg(test)]
mod tests;

#[doc(hidden)]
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
/// How far a local time is from UTC, if it is not UTC, with half an hour for the line to reach its shipper.
const ZONE_OFFSETS: RangeInclusive<i64> = HOUR_MICROSECONDS / 2..=29 * HOUR_MICROSECONDS / 2;
/// Keys that Filebeat, Logstash and Vector put beside the `message` in which they wrap a line.
const SHIPPERS_KEYS: [&str; 5] = ["agent.type", "log.offset", "log.file.path", "@version", "source_type"];
/// The field for the index of a document that names another logger.
const INDEX_FIELD: &str = "_index";

/// Turns lines and documents into messages.
#[derive(Debug)]
pub struct Relay {
    options: Options,
    keys: Keys,
    /// Each parser is made when it is first needed.
    lines: Option<Single>,
    documents: Option<Single>,
    record: Record,
    wrapper: Record,
    /// The field with the index of the last document that got one.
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
        let lines = Default::default();
        let documents = Default::default();
        let record = Default::default();
        let wrapper = Default::default();
        Relay { options, keys: Keys::default(), lines, documents, record, wrapper, index: Arc::default(), truncated: 0 }
    }

    /// For [`Relay::inside`]. With a logger, the parser leaves the keys that would name one as fields.
    pub(crate) fn of_payloads(format: Format) -> Relay {
        Relay::new(format, Some(String::new()))
    }

    /// Names the keys of its lines.
    pub(crate) fn with_keys(self, keys: Keys) -> Relay {
        Relay { keys, ..self }
    }

    /// How many lines were cut at [`LINE_BYTES_MAX`].
    pub fn truncated(&self) -> u64 {
        self.truncated
    }

    /// The message of a line with labels, which its shipper dates at `time`, in µs since 1970 UTC. Of two labels for one
    /// column, the first wins.
    pub fn line<'l>(
        &mut self,
        line: &str,
        time: i64,
        labels: impl Iterator<Item = (&'l str, &'l str)> + Clone,
    ) -> Parsed<'_> {
        self.line_of_stream(line, time, labels, &mut StreamLabels::default())
    }

    /// Like [`Relay::line`], with the labels of a stream after the line's own.
    #[doc(hidden)]
    pub fn line_of_stream<'l>(
        &mut self,
        line: &str,
        time: i64,
        labels: impl Iterator<Item = (&'l str, &'l str)> + Clone,
        stream: &mut StreamLabels,
    ) -> Parsed<'_> {
        let mut read = self.read_line(line, time, true);
        if self.is_wrapper(line, read) {
            read = self.read_wrapped(true);
        }
        if read.is_statistic {
            return Parsed::Statistic(&self.record.payload);
        }
        // A label is better evidence than the first word of a text.
        labels::adopt(&mut self.record, read.has_severity && !read.is_whole, labels, stream);
        Parsed::Text(&self.record)
    }

    /// The message of a JSON object; `None` if the text is anything else. `index` takes the place of a file's name.
    pub fn document(&mut self, text: &str, index: &str, now: i64) -> Option<Parsed<'_>> {
        let text = Some(text.trim_ascii()).filter(|text| text.starts_with('{'))?;
        let json = || Single::new(Options { format: Format::Json, ..self.options.clone() }, self.keys.clone());
        let mut read = self.documents.get_or_insert_with(json).read(text, now, false, &mut self.record);
        if read.is_whole && self.record.fields.is_empty() {
            serde_json::from_str::<IgnoredAny>(text).ok()?;
        }
        if self.is_wrapper(text, read) {
            read = self.read_wrapped(self.record.timestamp != now);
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

    /// The message of a payload that is a line of a program's output. The `outer` message has what is known about the
    /// program, which wins unless the line is Metlog JSON with a logger, and no container's.
    pub(crate) fn inside(&mut self, outer: &Record) -> Parsed<'_> {
        self.inside_with(outer, false)
    }

    /// Like [`Relay::inside`]. If the outer severity `is_a_guess`, one that the line states wins.
    pub(crate) fn inside_with(&mut self, outer: &Record, is_a_guess: bool) -> Parsed<'_> {
        let read = self.read_line(&outer.payload, outer.timestamp, true);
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
            if outer.severity != Severity::default().number() && !(is_a_guess && read.has_severity) {
                record.severity = outer.severity;
            }
        }
        outer.fields.own().for_each(|(key, value)| record.fields.push_preferred(key, value));
        match outer.fields.shared() {
            Some(shared) if !record.fields.has_a_key_of(shared) => record.fields.share(shared),
            Some(shared) => shared.iter().for_each(|(key, value)| record.fields.push_preferred(key, value)),
            None => (),
        }
        Parsed::Text(record)
    }

    /// Reads a line into the record. `is_dated`: `time` is the shipper's, and not just that of receipt.
    fn read_line(&mut self, line: &str, time: i64, is_dated: bool) -> Read {
        let whole = line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
        let line = &whole[..whole.floor_char_boundary(LINE_BYTES_MAX)];
        self.truncated += u64::from(line.len() < whole.len());
        let Relay { options, keys, lines, record, .. } = self;
        let read =
            lines.get_or_insert_with(|| Single::new(options.clone(), keys.clone())).read(line, time, is_dated, record);
        if is_dated && read.is_local && ZONE_OFFSETS.contains(&(record.timestamp - time).abs()) {
            record.timestamp = time;
        }
        read
    }

    /// True if the record was read from an object in which a shipper has wrapped a line that it has not parsed.
    fn is_wrapper(&self, text: &str, read: Read) -> bool {
        let fields = &self.record.fields;
        let key = "\"log\":";
        let is_text = |at: usize| text[at + key.len()..].trim_ascii_start().starts_with('"');
        // Fluent Bit adds nothing to its `log`. That key stays a field if another one is the message.
        let has_log = || fields.get("log").is_none() && memchr::memmem::find_iter(text.as_bytes(), key).any(is_text);
        let is_open = text.starts_with('{') && !(read.has_severity || read.is_whole || read.is_metlog);
        is_open && (fields.iter().any(|(key, _)| SHIPPERS_KEYS.contains(&key)) || has_log())
    }

    /// Replaces the record of a wrapper by that of its line.
    fn read_wrapped(&mut self, is_dated: bool) -> Read {
        std::mem::swap(&mut self.record, &mut self.wrapper);
        let line = std::mem::take(&mut self.wrapper.payload);
        let read = self.read_line(&line, self.wrapper.timestamp, is_dated);
        let Relay { record, wrapper, .. } = self;
        let own = record.fields.len();
        // Logstash's copy of the line would escape the privacy rules for its parts.
        for (key, value) in wrapper.fields.iter().filter(|field| *field != ("event.original", line.as_str())) {
            add_field(record, own, key, value);
        }
        let pid = wrapper.pid.map(|pid| pid.to_string());
        let columns = [
            ("service.name", wrapper.logger.as_str()),
            ("host.name", wrapper.hostname.as_deref().unwrap_or_default()),
            ("process.pid", pid.as_deref().unwrap_or_default()),
        ];
        let columns = columns.into_iter().filter(|(_, value)| !value.is_empty());
        labels::adopt(record, true, columns, &mut StreamLabels::default());
        wrapper.payload = line;
        read
    }
}
