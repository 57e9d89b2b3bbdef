//! How the message of a line that was taken apart points back to that line, so that privacy rules can follow it.
use crate::parse::access::{self, combined};
use crate::parse::columns::{self, Column};
use crate::parse::head::{Head, without_colours};
use crate::parse::{TimeReader, Zone, json, logfmt, split_first};
use crate::record::Record;
use std::collections::BTreeSet;

/// The field with a line inside another, if the payload is only its text.
pub const ORIGINAL_FIELD: &str = "log.line";
/// The field of a list's item that names the logger of its line and the key of the list, as in `app.json#events`.
pub const LIST_FIELD: &str = "log.list";
/// The key of the records in OTLP's JSON.
pub const OTLP_LIST: &str = "resourceLogs.scopeLogs.logRecords";

/// All fields that a parser may have taken from this payload, whatever its plan was.
pub fn fields_within(payload: &str) -> Vec<(String, String)> {
    let (line, _) = split_first(payload);
    let head = Head::of(line, &TimeReader::new(None, Zone::default()));
    let after_time = head.and_then(|head| head.after_leading_time(line));
    let first_key = line.split_once('=').and_then(|(start, _)| start.rfind([' ', '\t', ']', '|', ',', ':']));
    let starts = [Some(0), after_time, line.find('{'), json::start_in(line), first_key.map(|before| before + 1)];
    let mut found = Vec::new();
    for start in BTreeSet::from_iter(starts.into_iter().flatten()) {
        let Some(Record { mut fields, .. }) = read(line[start..].trim_ascii_start()) else { continue };
        access::complete(&mut fields);
        for (key, value) in fields.iter() {
            match columns::column_of(key, &fields) {
                Some((Column::TraceId, _)) => found.push(("trace_id".to_owned(), value.to_ascii_lowercase())),
                Some((Column::SpanId, _)) => found.push(("span_id".to_owned(), value.to_ascii_lowercase())),
                _ if value.contains('\x1b') => found.push((key.to_owned(), without_colours(value).into_owned())),
                _ => (),
            }
            found.push((key.to_owned(), value.to_owned()));
        }
    }
    found
}

fn read(line: &str) -> Option<Record> {
    let mut record = Record::default();
    let scratch = &mut String::new();
    if line.starts_with('{') {
        json::flatten(line, scratch, &mut record.fields)?;
    } else if logfmt::read(line, false, scratch, &mut record.fields).is_none() {
        record.fields.clear();
        combined::read(line, scratch, &mut record)?;
    }
    Some(record)
}
