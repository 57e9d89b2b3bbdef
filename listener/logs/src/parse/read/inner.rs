//! Reads a program's own line inside another: after a syslog header or a time, or in a table's cell.
//!
//! The outer line keeps its time, logger and host, which a program must not be able to replace.
use crate::parse::columns::{self, Column};
use crate::parse::counts::Counts;
use crate::parse::head::{Head, Shown};
use crate::parse::time::TimeReader;
use crate::parse::{Keys, json, logfmt, split_first};
use crate::record::{Fields, Record};
use metlog_model::wire::Severity;

/// Reads inner lines, and keeps its buffers from one to the next.
#[derive(Debug, Default)]
pub struct Inner {
    record: Record,
    scratch: String,
}

impl Inner {
    /// The severity that a text states as JSON, as logfmt, or at its start.
    pub fn severity(&mut self, text: &str, keys: &Keys, times: &TimeReader) -> Option<u8> {
        let line = split_first(text).0;
        if self.read_json(line) || self.read_logfmt(line) {
            return self.extract(keys).severity;
        }
        Shown::Prose.severity(&Head::of(line, times)?).map(Severity::number)
    }

    /// Like [`Inner::severity`] for the record's payload. JSON also gives the record its fields and its text.
    pub fn unpack(&mut self, outer: &mut Record, keys: &Keys, times: &TimeReader) -> Option<u8> {
        if !self.read_json(&outer.payload) {
            return self.severity(&outer.payload, keys, times);
        }
        let found = self.extract(keys);
        self.record.fields.iter().for_each(|(key, value)| outer.fields.push(key, value));
        if found.has_message {
            std::mem::swap(&mut outer.payload, &mut self.record.payload);
        }
        found.severity
    }

    fn read_json(&mut self, line: &str) -> bool {
        self.record.fields.clear();
        line.starts_with('{') && json::flatten(line, &mut self.scratch, &mut self.record.fields).is_some()
    }

    fn read_logfmt(&mut self, line: &str) -> bool {
        self.record.fields.clear();
        logfmt::read(line, false, &mut self.scratch, &mut self.record.fields).is_some()
            && columns::has_any(&self.record.fields)
    }

    fn extract(&mut self, keys: &Keys) -> columns::ColumnValues {
        let is_of_pino = columns::is_of_pino(&self.record.fields);
        let line = columns::Line { takes_logger: false, passed_at: None, is_row: false, is_of_pino };
        let is_inner = |(column, _): &(Column, u8)| !matches!(column, Column::Time | Column::Hostname | Column::Pid);
        let column_of =
            |key: &str, fields: &Fields| keys.choose(key, fields, line.column_of(key, fields)).filter(is_inner);
        columns::extract(&mut self.record, line, column_of, |_| None, &mut Counts::default())
    }
}
