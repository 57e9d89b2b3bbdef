//! Applies privacy rules to statsd lines. Each value is written as a new line with redacted tags. Events and service
//! checks are converted to Metlog JSON.
//!
//! A new line must be parsed in the same dialect as the original, because etsy's statsd and DogStatsD interpret signed
//! gauge values differently. So tags are written after `|#` only if the original line was DogStatsD's, and otherwise in
//! the name. With a rule that masks `user`:
//!
//! ```text
//! hits:1|c|#user:ann   becomes   hits:1|c|#user:***
//! hits,user=ann:1|c    becomes   hits;user=***:1|c
//! ```
//!
//! A tag that contains `,` or `|` always goes in the name, because those characters are separators after `|#`. In the
//! name, a tag is written as `[key=value]` if a colon could be misread. Of a line's other sections, only the rate and
//! the timestamp are kept.
//!
//! The result, a `Redacted`, has three parts: `datagram` holds the new lines, `moved` holds the events and service
//! checks as Metlog JSON, and `rejected` counts what was refused.
use super::series::{Parts, parts};
use super::{Annotation, Lines, MetricKind, Reason, Sample, Value, canonical, parse};
use crate::{Revision, metlog_json};
use metlog_model::privacy::{Redacted, Redactor, UNREADABLE};
use metlog_model::rows::MessageRows;
use metlog_model::sent::TimerTypes;
use metlog_model::time::SECOND;
use std::collections::HashSet;

/// Applies the rules to a datagram, and writes one line for each value that remains.
pub(super) fn redact(datagram: &[u8], rules: &dyn Redactor) -> Redacted {
    let mut lines = LineWriter { rules, redacted: Redacted::default(), lines: Vec::new() };
    parse(datagram, &mut lines);
    let LineWriter { mut redacted, lines, .. } = lines;
    if lines.is_empty() && redacted.moved.is_empty() && redacted.rejected.is_empty() {
        return Redacted::refused("empty");
    }
    redacted.datagram = (!lines.is_empty()).then_some(lines);
    redacted
}

/// A tag's key and value.
type Tag = (String, String);

/// Receives a datagram's parsed lines, and writes their redacted forms.
struct LineWriter<'r> {
    rules: &'r dyn Redactor,
    redacted: Redacted,
    /// The text of the redacted lines so far.
    lines: Vec<u8>,
}

impl LineWriter<'_> {
    /// Writes a value's line, or counts the value as refused. `types` says whether a timer was sent as `ms`, `h` or
    /// `d`, and `timestamp` is in µs since 1970 UTC.
    fn write(&mut self, sample: Sample<'_>, types: TimerTypes, timestamp: Option<i64>) {
        let (name, mut tags) = match canonical(sample.name, sample.tags) {
            Ok(clean) => clean,
            Err(reason) => return self.redacted.rejected.push((reason.reason(), 1)),
        };
        if self.hides_a_tag(&sample) {
            return self.redacted.rejected.push((UNREADABLE, 1));
        }
        // Decide which tags must go in the name before the rules run. A mask may contain any character, and must not
        // change where its tag is written.
        let keys_in_name: HashSet<String> =
            tags.iter().filter(|tag| has_separator(tag)).map(|(key, _)| key.clone()).collect();
        self.rules.tags(&mut tags);
        let (name_tags, section_tags): (Vec<_>, Vec<_>) =
            tags.into_iter().partition(|(key, _)| !sample.is_dogstatsd || keys_in_name.contains(key));
        let mut line = name.into_bytes();
        put_name_tags(name_tags, sample.kind, &mut line);
        line.push(b':');
        put_value(&sample, &mut line);
        line.push(b'|');
        line.extend_from_slice(type_name(sample.kind, types).as_bytes());
        if sample.rate != 1.0 {
            line.extend_from_slice(format!("|@{}", sample.rate).as_bytes());
        }
        if let Some(micros) = timestamp {
            // An invalid time stays negative, and is rejected when the line is read back.
            line.extend_from_slice(format!("|T{}.{:06}", micros / SECOND, micros.rem_euclid(SECOND)).as_bytes());
        }
        // The `|#` is written even without tags, because it marks the dialect.
        if sample.is_dogstatsd {
            line.extend_from_slice(b"|#");
        }
        put_section_tags(&section_tags, &mut line);
        self.lines.extend_from_slice(&line);
        self.lines.push(b'\n');
    }

    /// True if a line mixes tag syntaxes so that a tag which a rule covers is parsed as part of the name or of another
    /// tag's value. An example is `user=ann` in `hits;a=1,user=ann`. The rules could not redact such a tag.
    fn hides_a_tag(&self, sample: &Sample<'_>) -> bool {
        let Ok(Parts { name, tags }) = parts(Revision::default(), sample.name, sample.tags) else { return true };
        self.has_covered_tag(&name)
            || tags.iter().any(|(key, value)| !self.rules.covers_tag(key) && self.has_covered_tag(value))
    }

    /// True if `text` contains something like `key=value` or `key:value`, with a key that a rule covers.
    fn has_covered_tag(&self, text: &str) -> bool {
        let mut pairs = text.split([',', ';', '#', '|', '[']).filter_map(|part| part.split_once(['=', ':']));
        pairs.any(|(key, _)| self.rules.covers_tag(key))
    }
}

impl Lines for LineWriter<'_> {
    fn sample(&mut self, sample: Sample<'_>) {
        self.typed_sample(sample, TimerTypes::UNKNOWN);
    }

    fn typed_sample(&mut self, sample: Sample<'_>, types: TimerTypes) {
        self.write(sample, types, None);
    }

    fn sample_at(&mut self, sample: Sample<'_>, timestamp: i64) {
        self.write(sample, TimerTypes::UNKNOWN, Some(timestamp));
    }

    fn message(&mut self, annotation: &Annotation<'_>) {
        let mut rows = MessageRows::default();
        let mut row = rows.begin();
        annotation.write(&mut row);
        let timestamp = row.timestamp;
        let mut message = row.to_message(0);
        match self.rules.message(&mut message) {
            Ok(()) => self.redacted.moved.push((metlog_json::CODE, metlog_json::as_json(&message, timestamp))),
            Err(reason) => self.redacted.rejected.push((reason, 1)),
        }
    }

    fn bad(&mut self, _: &[u8], reason: Reason) {
        self.redacted.rejected.push((reason.reason(), 1));
    }
}

/// True if a tag contains a character that is a separator after `|#`.
fn has_separator((key, value): &Tag) -> bool {
    key.contains([',', '|']) || value.contains([',', '|'])
}

/// Appends tags to a line's name: as `[key=value]` where [`belongs_in_brackets`] says so, and otherwise as
/// `;key=value`.
fn put_name_tags(tags: Vec<Tag>, kind: MetricKind, line: &mut Vec<u8>) {
    let (bracketed, plain): (Vec<_>, Vec<_>) = tags.into_iter().partition(|tag| belongs_in_brackets(tag, kind));
    for (key, value) in bracketed {
        line.extend_from_slice(format!("[{key}={value}]").as_bytes());
    }
    for (key, value) in plain {
        let key = key.replace(':', "_");
        let value = value.replace([':', ';', '\n'], "_");
        line.extend_from_slice(format!(";{key}={value}").as_bytes());
    }
}

/// True if a colon could be misread unless the tag is in brackets, and brackets can hold the tag. The colon may be the
/// tag's own, or part of a set's member.
fn belongs_in_brackets((key, value): &Tag, kind: MetricKind) -> bool {
    let text = format!("{key}{value}");
    let may_have_colon = text.contains(':') || kind == MetricKind::Set;
    may_have_colon && !text.contains([',', '|', '[', ']', '\n'])
}

/// Appends a sample's value.
fn put_value(sample: &Sample<'_>, line: &mut Vec<u8>) {
    match sample.value {
        // A leading `-` would turn this absolute value into a delta. As in etsy's server, a sign marks a delta only as
        // the first character, so a space is written before the sign.
        Value::Number(value) if sample.kind == MetricKind::Gauge && value.is_sign_negative() => {
            line.extend_from_slice(format!(" {value}").as_bytes());
        }
        Value::Number(value) => line.extend_from_slice(format!("{value}").as_bytes()),
        Value::Delta(delta) => line.extend_from_slice(format!("{delta:+}").as_bytes()),
        Value::Member(member) => line.extend_from_slice(member),
    }
}

/// The type that a line has after its value, such as `c` or `ms`.
fn type_name(kind: MetricKind, types: TimerTypes) -> &'static str {
    match kind {
        MetricKind::Counter => "c",
        MetricKind::Gauge => "g",
        MetricKind::Timer if types == TimerTypes::MILLISECONDS => "ms",
        MetricKind::Timer if types == TimerTypes::DISTRIBUTION => "d",
        MetricKind::Timer => "h",
        MetricKind::Set => "s",
    }
}

/// Appends the tags that follow `|#`, as `key:value,key:value`.
fn put_section_tags(tags: &[Tag], line: &mut Vec<u8>) {
    for (index, (key, value)) in tags.iter().enumerate() {
        if index > 0 {
            line.push(b',');
        }
        let value = value.replace([',', '|', '\n'], "_");
        line.extend_from_slice(format!("{key}:{value}").as_bytes());
    }
}
