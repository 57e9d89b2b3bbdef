//! Links a message to the line that it was extracted from, so that privacy rules for the line also apply to the
//! message.
use crate::framing::ListKey;
use crate::parse::access::{self, combined};
use crate::parse::columns::{self, Column};
use crate::parse::head::{Head, without_colours};
use crate::parse::{Parser, Source, Text, TimeReader, Zone, json, logfmt, short, split_first};
use crate::record::Record;
use std::collections::BTreeSet;
use std::fmt;

/// The field that keeps a whole inner line, when only that line's text has become the payload.
pub const ORIGINAL_FIELD: &str = "log.line";
/// The field that says which [`List`] a message is an item of, as in `app.json#events[].msg`.
pub const LIST_FIELD: &str = "log.list";
/// The key of the list of records in OTLP's JSON.
pub const OTLP_LIST: &str = "resourceLogs.scopeLogs.logRecords";
/// The key of the text in each OTLP record.
const OTLP_TEXT: &str = "body.stringValue";
/// The separator between the key of a list and the key of an item's text.
const WITHIN_ITEM: &str = "[].";

/// Describes a line of JSON with a list, each item of which has become a message.
#[derive(Debug, Clone, Copy)]
pub struct List<'l> {
    /// The logger that the whole line would have.
    pub logger: &'l str,
    /// The key of the list.
    pub path: &'l str,
    /// The key in this item whose value has become the payload.
    pub text_key: Option<&'l str>,
}

impl<'l> List<'l> {
    /// Reads the value of [`LIST_FIELD`].
    pub fn from_field(value: &'l str) -> Option<List<'l>> {
        let (list, text_key) = value.split_once(WITHIN_ITEM).map_or((value, None), |(list, key)| (list, Some(key)));
        let (logger, path) = list.rsplit_once('#')?;
        Some(List { logger, path, text_key })
    }
}

impl fmt::Display for List<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.logger, self.path)?;
        self.text_key.map_or(Ok(()), |key| write!(f, "{WITHIN_ITEM}{key}"))
    }
}

impl Parser {
    /// Adds [`LIST_FIELD`] to a record that is an item of the list under `key`.
    pub(in crate::parse) fn name_item(&mut self, key: ListKey, text: &Text, source: &Source) {
        let text_key = match self.format_name {
            "json" => self.last_keys.payload_key(),
            "Metlog JSON" => Some("payload"),
            _ => None,
        };
        let logger = logger_of_line(self.logger.as_deref(), text, source);
        self.record.fields.push_displayed(LIST_FIELD, List { logger, path: key.as_str(), text_key });
    }

    /// Adds [`LIST_FIELD`] to a record that came from a line of OTLP.
    pub(in crate::parse) fn name_otlp_item(&mut self, text: &Text, source: &Source) {
        let logger = logger_of_line(self.logger.as_deref(), text, source);
        self.record.fields.push_displayed(LIST_FIELD, List { logger, path: OTLP_LIST, text_key: Some(OTLP_TEXT) });
    }
}

/// The logger that a line would have if it were not split into items. `named` is the logger that the user configured.
fn logger_of_line<'l>(named: Option<&'l str>, text: &'l Text, source: &'l Source) -> &'l str {
    short(named.or(text.container(source)).unwrap_or(&source.name))
}

/// All fields that a parser may have extracted from this payload, under any plan.
pub fn fields_within(payload: &str) -> Vec<(String, String)> {
    let (line, _) = split_first(payload);
    let head = Head::from_layouts(line, &TimeReader::new(None, Zone::default()));
    let after_time = head.and_then(|head| head.after_leading_time(line));
    // An inner line may start at any of these offsets.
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

/// Reads a line as JSON, logfmt or an access log, without moving any field to a column.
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
