//! Reads an *inner line*: a program's own line inside an *outer line*. The inner line may follow a syslog header or a
//! time, or be in a cell, a key or a pattern's group.
//!
//! ```text
//! Mar  4 05:06:07 web1 shop[7]: {"level":"warn","msg":"slow"}
//!                               ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^ the inner line
//! ```
//!
//! The outer line keeps its time, logger and host, which a program must not be able to replace.
use super::unpacked::ORIGINAL_FIELD;
use crate::parse::access::{self, combined};
use crate::parse::columns::{self, Column, Numbered};
use crate::parse::counts::Counts;
use crate::parse::head::{Head, Shown};
use crate::parse::time::{Stamp, TimeReader};
use crate::parse::{Context, Keys, json, logfmt, severity, split_first};
use crate::record::{Fields, Record};
use metlog_model::wire::Severity;

/// Reads inner lines, reusing its buffers.
#[derive(Debug, Default)]
pub(crate) struct Inner {
    record: Record,
    scratch: String,
}

/// The time and severity found in an inner line.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub time: Option<Stamp>,
    pub severity: Option<u8>,
    /// The level and its scale, if the level is a number.
    pub number: Option<Numbered>,
}

/// Where the outer line's payload has the inner line, and whether the outer line needs its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outer {
    /// The payload is the inner line, and the outer line already has a time.
    Dated,
    /// Like `Dated`, but the payload is kept whole.
    Whole,
    /// The payload is the inner line, and the outer line needs the inner line's time.
    Undated,
    /// The payload begins with a time of this many bytes, followed by the inner line.
    Text(usize),
    /// The payload begins with another header of this many bytes, and is kept whole. The inner time may be needed.
    Header(usize),
}

impl Outer {
    /// Whether the inner line may supply this column of the message.
    fn takes(self, column: Column) -> bool {
        match column {
            Column::Time => matches!(self, Outer::Undated | Outer::Header(_)),
            Column::Hostname | Column::Pid => false,
            _ => true,
        }
    }
}

impl Inner {
    /// Reads the inner line in the record's payload. A structured inner line adds its fields to the record, and its
    /// text may replace the payload.
    pub(in crate::parse) fn unpack(
        &mut self,
        record: &mut Record,
        outer: Outer,
        keys: &Keys,
        times: &TimeReader,
        context: Context<'_>,
    ) -> Found {
        let start = if let Outer::Text(start) | Outer::Header(start) = outer { start } else { 0 };
        let (line, rest) = split_first(&record.payload[start..]);
        // With this prefix, a program tells rsyslog that JSON follows.
        let line = line.trim_ascii_start().strip_prefix("@cee:").unwrap_or(line).trim_ascii_start();
        let read_time = |text: &str| times.stamp(text, context.moment());
        let is_json = self.read_json(line);
        let has_pairs = !is_json && self.read_pairs(line);
        let is_from_logger = is_json || (has_pairs && self.has_key_of_logger(keys));
        // Pairs that would be logfmt as a line of their own give the same fields here.
        let is_structured = is_from_logger || (has_pairs && start == 0 && columns::has_any(&self.record.fields));
        if !is_structured {
            return self.read_text(line, start, outer, times, context, &mut record.fields);
        }
        // The inner line is structured, and its fields are in `self.record`. Pick its time, severity and text from
        // those fields, and add the remaining fields to the outer record. Problems of an inner line are not counted.
        let inner_line =
            columns::Line::new(&self.record.fields, keys.severity_scale, context.plan.scale.map(|scale| scale.value));
        let column_of = |at: usize, fields: &Fields| {
            let (key, _) = fields.at(at);
            keys.choose(key, fields, inner_line.column_of(key, fields)).filter(|(column, _)| outer.takes(*column))
        };
        let Inner { record: inner, scratch } = self;
        let found = columns::extract(inner, inner_line, column_of, read_time, scratch, &mut Counts::default());
        access::complete(&mut inner.fields);
        for (key, value) in inner.fields.iter() {
            record.fields.push(key, value);
        }
        // The inner line's text replaces the payload if the inner line was the whole payload, or is JSON directly after
        // a time. A time followed by logfmt pairs counts as an ordinary text line, and stays whole.
        let may_replace = outer != Outer::Whole && (start == 0 || (is_json && outer == Outer::Text(start)));
        if found.has_message && is_from_logger && may_replace {
            inner.payload.push_str(rest);
            std::mem::swap(&mut record.payload, &mut inner.payload);
            // After the swap, `inner.payload` is the outer line's former payload.
            record.fields.push_preferred(ORIGINAL_FIELD, &inner.payload);
        }
        Found { time: found.time, severity: found.severity, number: found.number }
    }

    /// Reads an inner line that is neither JSON nor logfmt, and begins at the offset `start` of the payload. If the
    /// line is a request in an access log, adds its columns to `fields`.
    fn read_text(
        &mut self,
        line: &str,
        start: usize,
        outer: Outer,
        times: &TimeReader,
        context: Context<'_>,
        fields: &mut Fields,
    ) -> Found {
        let read_time = |text: &str| times.stamp(text, context.moment());
        // The head is the time and severity at the start of the line, in the layout of a known logger.
        let Some(head) = Head::from_layouts(line, times) else {
            // After a time in the user's own format, privacy rules could not find the request, so it stays unparsed.
            let may_be_request = start == 0 || times.format.is_none();
            let time = if may_be_request { self.read_request(line, fields) } else { None };
            let severity = severity::from_cisco_tag(line).or_else(|| severity::from_label(line));
            return Found { time: time.and_then(read_time), severity: severity.map(Severity::number), number: None };
        };
        // After a time, the layouts have already decided whether a word such as `ALERT` is a level.
        let may_be_level = start == 0 || !head.is_bare();
        // No earlier lines show this program's layout, so a whole line is read like the first of a file. After a time,
        // `Shown::Prose` rejects a doubtful warning or error.
        let mut shown = if start == 0 { Shown::Nothing } else { Shown::Prose };
        let severity = if may_be_level { shown.severity(&head) } else { None };
        let severity = severity.or_else(|| severity::from_cisco_tag(line));
        let time = if outer == Outer::Undated { head.read_time(line, read_time).flatten() } else { None };
        Found { time, severity: severity.map(Severity::number), number: None }
    }

    /// Reads a JSON object into the fields of `self.record`. Returns false if the line is no JSON object.
    fn read_json(&mut self, line: &str) -> bool {
        line.starts_with('{') && json::flatten(line, &mut self.scratch, &mut self.record.fields).is_some()
    }

    /// Reads `key=value` pairs into the fields of `self.record`. Returns false if the line has anything else.
    fn read_pairs(&mut self, line: &str) -> bool {
        self.record.fields.clear();
        logfmt::read(line, false, &mut self.scratch, &mut self.record.fields).is_some()
    }

    /// Whether a logger wrote the pairs that were read. Many messages contain `key=value`, so only a level or a key
    /// that the user has named shows that.
    fn has_key_of_logger(&self, keys: &Keys) -> bool {
        let fields = &self.record.fields;
        fields.iter().any(|(key, _)| {
            keys.column_of(key).is_some() || matches!(columns::column_of(key, fields), Some((Column::Severity, _)))
        })
    }

    /// Adds the fields of an access log's line, and returns its time.
    fn read_request<'l>(&mut self, line: &'l str, fields: &mut Fields) -> Option<&'l str> {
        self.record.fields.clear();
        let time = combined::read(line, &mut self.scratch, &mut self.record)?;
        for (key, value) in self.record.fields.iter() {
            fields.push(key, value);
        }
        Some(time)
    }
}
