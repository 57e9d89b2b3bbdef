//! Reads a program's own line inside another: after a syslog header or a time, or in a cell, a key or a group.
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

/// Reads inner lines, and keeps its buffers from one to the next.
#[derive(Debug, Default)]
pub struct Inner {
    record: Record,
    scratch: String,
}

/// What an inner line states.
#[derive(Debug, Default)]
pub struct Found {
    pub time: Option<Stamp>,
    pub severity: Option<u8>,
    pub number: Option<Numbered>,
}

/// The line around it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outer {
    /// Its payload is the inner line.
    Dated,
    /// Likewise, and it needs the inner line's time.
    Undated,
    /// Its payload has this many bytes of a time before the inner line.
    Text(usize),
    /// Its payload has this many bytes of any other header, and so stays whole. It may need the time.
    Header(usize),
}

impl Inner {
    /// Reads the line in the record's payload. A structured one gives the record its fields and its text.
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
        // This is how a program tells rsyslog that JSON follows.
        let line = line.strip_prefix("@cee:").unwrap_or(line).trim_ascii_start();
        let read_time = |text: &str| times.stamp(text, context.moment());
        let is_json = self.read_json(line);
        if !is_json && !self.read_logfmt(line, keys) {
            let Some(head) = Head::of(line, times) else {
                // Privacy rules could not tell where a request begins after a time in the user's own format.
                let is_evident = start == 0 || times.format.is_none();
                let time = is_evident.then(|| self.read_request(line, &mut record.fields)).flatten();
                let time = time.and_then(read_time);
                let severity = severity::from_cisco_tag(line).or_else(|| severity::from_label(line));
                return Found { time, severity: severity.map(Severity::number), number: None };
            };
            // After a time, the layouts have already judged a word such as `ALERT`.
            let severity = Shown::Prose.severity(&head).filter(|_| start == 0 || !head.is_bare());
            let time = (outer == Outer::Undated).then(|| head.read_time(line, read_time)).flatten().flatten();
            return Found {
                time,
                severity: severity.or_else(|| severity::from_cisco_tag(line)).map(Severity::number),
                number: None,
            };
        }
        let facts = columns::Line::new(&self.record.fields, keys.severity_scale, context.plan.scale.map(|it| it.value));
        let is_inner = |(column, _): &(Column, u8)| match column {
            Column::Time => matches!(outer, Outer::Undated | Outer::Header(_)),
            Column::Hostname | Column::Pid => false,
            _ => true,
        };
        let column_of = |at: usize, fields: &Fields| {
            let (key, _) = fields.at(at);
            keys.choose(key, fields, facts.column_of(key, fields)).filter(is_inner)
        };
        let Inner { record: own, scratch } = self;
        let found = columns::extract(own, facts, column_of, read_time, scratch, &mut Counts::default());
        access::complete(&mut own.fields);
        own.fields.iter().for_each(|(key, value)| record.fields.push(key, value));
        // A time and pairs are a line of text like any other, which stays whole.
        if found.has_message && (start == 0 || (is_json && outer == Outer::Text(start))) {
            own.payload.push_str(rest);
            std::mem::swap(&mut record.payload, &mut own.payload);
            record.fields.push_preferred(ORIGINAL_FIELD, &own.payload);
        }
        Found { time: found.time, severity: found.severity, number: found.number }
    }

    fn read_json(&mut self, line: &str) -> bool {
        line.starts_with('{') && json::flatten(line, &mut self.scratch, &mut self.record.fields).is_some()
    }

    /// Many a message is `key=value`, so it takes a level to show that a logger wrote the pairs.
    fn read_logfmt(&mut self, line: &str, keys: &Keys) -> bool {
        let fields = &mut self.record.fields;
        fields.clear();
        logfmt::read(line, false, &mut self.scratch, fields).is_some()
            && fields.iter().any(|(key, _)| {
                keys.column_of(key).is_some() || matches!(columns::column_of(key, fields), Some((Column::Severity, _)))
            })
    }

    /// Adds the fields of an access log's line, and returns its time.
    fn read_request<'l>(&mut self, line: &'l str, fields: &mut Fields) -> Option<&'l str> {
        self.record.fields.clear();
        let time = combined::read(line, &mut self.scratch, &mut self.record)?;
        self.record.fields.iter().for_each(|(key, value)| fields.push(key, value));
        Some(time)
    }
}
