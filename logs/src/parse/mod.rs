//! Makes messages of lines: Metlog JSON keeps its meaning, and other text goes through an optional pattern.
mod severity;
#[cfg(test)]
mod tests;
mod time;

pub use time::{UnknownZone, Zone};

use crate::lines::Line;
use crate::pack::{RECORD_BYTES_MAX, Record};
use metlog_schemas::metlog_json::{Decoder, statistic};
use metlog_schemas::rows::MessageRows;
use metlog_schemas::wire::Severity;
use metlog_schemas::wire::limits::{DATAGRAM_BYTES_MAX, NAME_BYTES_MAX};
use metlog_schemas::wire::message::ENV_VERSION_WIRE;
use regex::{Captures, Regex};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::hash::{BuildHasher, RandomState};
use time::TimeReader;

/// The payload of each part of a line that is too long for one datagram.
const PART_BYTES: usize = 48 << 10;
/// Room for the fields that number the parts.
const PART_FIELDS_BYTES: usize = 128;

/// How lines of text are interpreted.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The type of messages that name none.
    pub r#type: String,
    /// Its named groups become columns and fields.
    pub pattern: Option<Regex>,
    /// The strftime format of the group `time`; `None` tries the usual formats.
    pub time_format: Option<String>,
    /// For timestamps without a zone.
    pub zone: Zone,
}

/// What became of the lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Metlog JSON, including counters and timers.
    pub json: u64,
    /// Lines of text.
    pub texts: u64,
    /// Lines that look like Metlog JSON but are invalid, and were kept as text.
    pub invalid_json: u64,
    /// Lines with bytes that are invalid in their encoding.
    pub lossy: u64,
    /// Lines with a carriage return inside.
    pub carriage_returns: u64,
    /// Lines that the pattern does not match.
    pub unmatched: u64,
    /// Lines whose time cannot be read.
    pub without_time: u64,
    /// Lines with an unknown severity.
    pub without_severity: u64,
    /// Lines that became several messages.
    pub split: u64,
    /// Lines whose end was cut off.
    pub truncated: u64,
}

/// What a line inherits from those before it in its file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Previous {
    timestamp: Option<i64>,
    severity: Option<u8>,
    in_stack_trace: bool,
}

/// The meaning of a line.
#[derive(Debug, Clone, PartialEq)]
pub enum Parsed {
    /// Text.
    Text(Record),
    /// A message in Metlog JSON.
    Json(Record),
    /// A counter or timer in Metlog JSON, which a listener accepts only as it is.
    Statistic,
}

/// Turns lines into messages.
#[derive(Debug)]
pub struct Parser {
    r#type: String,
    pattern: Option<Regex>,
    times: TimeReader,
    json: Decoder,
    /// Totals so far.
    pub counts: Counts,
}

impl Parser {
    /// A parser that has counted nothing yet.
    pub fn new(options: Options) -> Parser {
        let times = TimeReader::new(options.time_format.as_deref(), options.zone);
        let (r#type, pattern) = (short(&options.r#type), options.pattern);
        Parser { r#type, pattern, times, json: Decoder::default(), counts: Counts::default() }
    }

    /// Interprets a line. No line is rejected: what cannot be read is counted. `now` is in µs since 1970 UTC.
    pub fn parse(&mut self, line: &Line, logger: &str, previous: &mut Previous, now: i64) -> Parsed {
        let text = line.text.as_str();
        self.counts.lossy += u64::from(line.is_lossy);
        self.counts.truncated += u64::from(line.is_truncated);
        self.counts.carriage_returns += u64::from(text.contains('\r'));
        if is_metlog_json(text) {
            if let Some(parsed) = self.metlog_json(text.trim_ascii_end(), now) {
                self.counts.json += 1;
                return parsed;
            }
            self.counts.invalid_json += 1;
        }
        self.counts.texts += 1;
        let mut record = Record {
            timestamp: now,
            r#type: self.r#type.clone(),
            logger: short(logger),
            severity: Severity::default().number(),
            payload: text.to_owned(),
            ..Record::default()
        };
        let Some(pattern) = &self.pattern else { return Parsed::Text(record) };
        match pattern.captures(text) {
            Some(groups) => *previous = fill(&mut record, pattern, &groups, &self.times, *previous, &mut self.counts),
            None => {
                self.counts.unmatched += 1;
                previous.in_stack_trace |= starts_stack_trace(text);
                record.timestamp = previous.timestamp.unwrap_or(now);
                record.severity = previous.severity.filter(|_| previous.in_stack_trace).unwrap_or(record.severity);
            }
        }
        Parsed::Text(record)
    }

    /// Splits the record of a line into parts, if it is too large for a datagram.
    pub fn fit(&mut self, mut record: Record, line: &Line) -> Vec<Record> {
        if record.bytes(NAME_BYTES_MAX) <= RECORD_BYTES_MAX {
            return vec![record];
        }
        self.counts.split += 1;
        let mut payload = std::mem::take(&mut record.payload);
        if record.bytes(NAME_BYTES_MAX) + PART_BYTES + PART_FIELDS_BYTES > RECORD_BYTES_MAX {
            // Fields cannot be split, but the line has them all.
            (record.fields, record.tokens, payload) = (Vec::new(), Vec::new(), line.text.clone());
        }
        let (mut rest, mut pieces) = (payload.as_str(), Vec::new());
        while !rest.is_empty() {
            let (piece, after) = rest.split_at(rest.floor_char_boundary(PART_BYTES));
            pieces.push(piece);
            rest = after;
        }
        let id = format!("{:016x}", RandomState::new().hash_one(record.timestamp));
        let part = |(at, piece): (usize, &&str)| {
            let mut part = Record { payload: (*piece).to_owned(), ..record.clone() };
            let fields = [("line_id", id.clone()), ("part", (at + 1).to_string()), ("parts", pieces.len().to_string())];
            part.fields.extend(fields.map(|(key, value)| (key.to_owned(), value)));
            part
        };
        pieces.iter().enumerate().map(part).collect()
    }

    /// `None` if a listener would reject it.
    fn metlog_json(&mut self, text: &str, now: i64) -> Option<Parsed> {
        let mut rows = MessageRows::default();
        let row = self.json.decode(text.as_bytes(), &mut rows).ok()?;
        if let Some(statistic) = statistic(&row) {
            return (statistic.is_ok() && text.len() <= DATAGRAM_BYTES_MAX).then_some(Parsed::Statistic);
        }
        let message = row.to_message(now);
        let names = [&message.r#type, &message.logger, &message.hostname, &message.env_version];
        if names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return None;
        }
        Some(Parsed::Json(Record {
            timestamp: message.timestamp,
            r#type: message.r#type,
            logger: message.logger,
            severity: message.severity.number(),
            hostname: Some(message.hostname),
            pid: Some(message.pid),
            env_version: Some(message.env_version).filter(|version| version != ENV_VERSION_WIRE),
            tokens: message.tokens,
            payload: message.payload,
            fields: message.fields,
        }))
    }
}

/// Copies the groups into the record, whose timestamp is the current time. Returns what later lines inherit.
fn fill(
    record: &mut Record,
    pattern: &Regex,
    groups: &Captures<'_>,
    times: &TimeReader,
    previous: Previous,
    counts: &mut Counts,
) -> Previous {
    let mut next = Previous::default();
    for name in pattern.capture_names().flatten() {
        let Some(value) = groups.name(name).map(|found| found.as_str()) else { continue };
        match name {
            "payload" => record.payload = value.to_owned(),
            "time" => {
                next.timestamp = times.read(value, record.timestamp, previous.timestamp);
                counts.without_time += u64::from(next.timestamp.is_none());
            }
            "severity" => {
                next.severity = severity::read(value).map(Severity::number);
                counts.without_severity += u64::from(next.severity.is_none());
            }
            "type" => record.r#type = short(value),
            "logger" => record.logger = short(value),
            "hostname" => record.hostname = Some(short(value)).filter(|name| !name.is_empty()),
            "pid" => record.pid = value.trim().parse().ok(),
            field => record.fields.push((field.to_owned(), value.to_owned())),
        }
    }
    record.timestamp = next.timestamp.unwrap_or(record.timestamp);
    record.severity = next.severity.unwrap_or(record.severity);
    next
}

/// True for an indented line, and for the first line of a Java, Python, Go or Rust stack trace.
fn starts_stack_trace(text: &str) -> bool {
    let starts = [" ", "\t", "Traceback ", "Caused by:", "panic: ", "goroutine ", "thread '", "stack backtrace:"];
    let first_word = text.split([':', ' ']).next().unwrap_or_default();
    starts.iter().any(|start| text.starts_with(start))
        || ["Exception", "Error", "Throwable"].iter().any(|end| first_word.ends_with(end))
}

/// True for a JSON object with a string `type` and one of `payload`, `fields` and `env_version`.
fn is_metlog_json(text: &str) -> bool {
    #[derive(Deserialize)]
    struct Envelope {
        #[serde(rename = "type")]
        _type: String,
        payload: Option<IgnoredAny>,
        fields: Option<IgnoredAny>,
        env_version: Option<IgnoredAny>,
    }
    text.starts_with('{')
        && serde_json::from_str::<Envelope>(text).is_ok_and(|it| it.payload.or(it.fields).or(it.env_version).is_some())
}

/// Truncates to the maximum length of a name on the wire.
fn short(text: &str) -> String {
    text[..text.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
}
