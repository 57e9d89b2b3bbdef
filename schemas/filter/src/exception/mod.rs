//! Extracts the exception that a log message reports: a name such as `KeyError at cart.py:17`, the exception's own
//! message, and a [`Group`].
//!
//! This file looks for the exception in the fields that common loggers use, and then in the payload, where a plain log
//! file has it. `stack` and `scripts` parse stack traces, `library` tells application frames from library frames, and
//! `group` decides which exceptions are the same bug. `former` computes the names that earlier releases gave to
//! exceptions.
mod former;
mod group;
mod library;
mod scripts;
mod stack;
#[cfg(test)]
mod tests;

pub use group::Group;
pub use stack::{Frame, Raised};

use crate::service::entries;
use arrow::array::{Array, ArrayRef, AsArray, StringArray, UInt32Array};
use arrow::error::ArrowError;
use metlog_search::fields::is_exception_key;
use serde_json::Value;

/// The fields that hold an exception's type in OpenTelemetry, pino, the Elastic Common Schema and OpenTracing.
const TYPE_FIELDS: [&str; 4] = ["exception.type", "err.type", "error.type", "error.kind"];
const MESSAGE_FIELDS: [&str; 3] = ["exception.message", "err.message", "error.message"];
/// The fields that may hold a stack trace, in order of preference. Besides the conventions above, the list covers
/// Logstash's encoder, zap, winston, python-json-logger, structlog, Serilog and others.
const STACK_FIELDS: [&str; 19] = [
    "exception.stacktrace",
    "err.stack",
    "error.stack",
    "error.stack_trace",
    "error.stacktrace",
    "exception.stack",
    "stack_trace",
    "stackTrace",
    "errorVerbose",
    "stacktrace",
    "stack",
    "exc_info",
    "traceback",
    "throwable",
    "exception",
    "Exception",
    "@x",
    "error",
    "err",
];

/// The exception of one message.
#[derive(Debug)]
pub struct Thrown<'a> {
    /// The exception's type, as reported.
    pub kind: &'a str,
    /// The exception's own message, or the log message's payload if there is none.
    pub message: &'a str,
    /// The stack trace as printed. Empty if there is none.
    pub stack: &'a str,
    /// The parsed stack trace: the exception itself, followed by its causes. Empty if the trace could not be parsed.
    pub chain: Vec<Raised<'a>>,
    /// True for a trace from Ruby, PHP, Firefox or Safari, which the `scripts` module parses. Such exceptions are
    /// grouped by different rules.
    is_of_script: bool,
}

impl Thrown<'_> {
    /// Returns a name such as `KeyError at cart.py:17`. The place is the innermost application frame, or the innermost
    /// frame of all if none is the application's.
    pub fn name(&self) -> String {
        let kind = short_kind(self.kind);
        let mut frames = self.chain.iter().flat_map(|raised| &raised.frames);
        match frames.clone().find(|frame| frame.is_own).or_else(|| frames.next()) {
            Some(frame) => format!("{kind} at {}", frame.place()),
            None => kind.to_owned(),
        }
    }
}

/// Strips the module from a type, because a stack trace includes the module but a field may lack it.
fn short_kind(kind: &str) -> &str {
    kind.rsplit('.').next().filter(|kind| !kind.is_empty()).unwrap_or("Exception")
}

fn is_about_exception(key: &str) -> bool {
    STACK_FIELDS.contains(&key) || TYPE_FIELDS.contains(&key) || MESSAGE_FIELDS.contains(&key)
}

/// Returns an SQL condition for the messages that could report an exception, for use as a cheap first filter. The
/// search index answers the condition without reading any row, whereas [`read`] needs the payload and all fields.
pub fn may_have_one_sql() -> String {
    let unindexed = STACK_FIELDS.into_iter().filter(|key| !is_exception_key(key.as_bytes()));
    let others: String = unindexed.map(|key| format!(" or fields['{key}'] is not null")).collect();
    format!("(contains(payload, chr(10)) or exception_text(fields) != ''{others})")
}

/// Finds a message's exception and passes it to `with`. Returns `None` if the message reports no exception.
pub fn read<'a, T>(
    payload: &str,
    fields: impl Iterator<Item = (&'a str, &'a str)>,
    with: impl FnOnce(&Thrown<'_>) -> T,
) -> Option<T> {
    let fields: Vec<(&str, &str)> = fields.filter(|(key, _)| is_about_exception(key)).collect();
    // A stack trace has several lines.
    if fields.is_empty() && !payload.contains('\n') {
        return None;
    }
    // Stored OTLP records may have an object such as pino's `err` only as JSON text.
    let objects = fields.iter().filter(|(_, value)| value.starts_with('{'));
    let objects: Vec<(&str, Value)> =
        objects.filter_map(|(key, value)| Some((*key, serde_json::from_str(value).ok()?))).collect();
    // Looks up a name such as `err.stack`: as a field, or else as the member `stack` of the JSON in the field `err`.
    let field = |name: &str| {
        let nested = || {
            let (outer, inner) = name.split_once('.')?;
            objects.iter().find(|(key, _)| *key == outer)?.1.get(inner)?.as_str()
        };
        fields.iter().find(|(key, _)| *key == name).map(|(_, value)| *value).or_else(nested)
    };
    let texts = || STACK_FIELDS.into_iter().filter_map(field).chain([payload]);
    let parsed = texts().find_map(|text| Some((text, stack::parse(text)?, false)));
    let parsed = parsed.or_else(|| texts().find_map(|text| Some((text, scripts::parse(text)?, true))));
    let named = TYPE_FIELDS.into_iter().find_map(field);
    // Text that cannot be parsed still counts as a stack trace if the field's name says so, or if another field names
    // an exception type.
    let unparsed = || {
        let is_trace = |key: &str, text: &str| match key.contains("stack") || key == "traceback" {
            true => text.trim().contains('\n') || (named.is_some() && !text.trim().is_empty()),
            false => text.trim().contains('\n') && named.is_some(),
        };
        STACK_FIELDS.into_iter().find_map(|key| field(key).filter(|text| is_trace(key, text)))
    };
    let (stack, mut chain, is_of_script) =
        parsed.or_else(|| Some((unparsed()?, Vec::new(), false))).unwrap_or_default();
    let outermost = chain.first();
    let guessed = || Some(stack::heading(&[stack.lines().next()?]).unwrap_or_default().0);
    let kind = named.or(outermost.map(|raised| raised.kind)).or_else(guessed)?;
    let printed = outermost.map(|raised| raised.message).filter(|message| !message.is_empty());
    let message = MESSAGE_FIELDS.into_iter().find_map(field).or(printed).unwrap_or(payload);
    // Some traces, such as Firefox's, have only frames. Fill in the type and the message that were found elsewhere.
    if let Some(only_frames) = chain.first_mut().filter(|raised| is_of_script && raised.kind.is_empty()) {
        only_frames.kind = kind;
        only_frames.message = message.lines().next().unwrap_or_default();
    }
    Some(with(&Thrown { kind, message, stack, chain, is_of_script }))
}

pub(crate) fn of_message<'a>(payload: &str, fields: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    read(payload, fields, |thrown| thrown.name()).unwrap_or_default()
}

/// Returns the name of each message's exception, or an empty string for a message without one.
pub fn of_messages(payloads: &StringArray, fields: &ArrayRef) -> Result<StringArray, ArrowError> {
    each(payloads, fields, |payload, fields| Some(of_message(payload, fields.iter().copied())))
}

/// Returns the first line of each exception's own message, or an empty string for a row without an exception.
pub fn messages(payloads: &StringArray, fields: &ArrayRef) -> Result<StringArray, ArrowError> {
    let first_line = |thrown: &Thrown<'_>| thrown.message.trim().lines().next().unwrap_or_default().to_owned();
    each(payloads, fields, |payload, fields| read(payload, fields.iter().copied(), first_line))
}

/// Returns the [`Group`] of each message's exception as JSON, or an empty string for a message without one.
pub fn groups(payloads: &StringArray, fields: &ArrayRef) -> Result<StringArray, ArrowError> {
    each(payloads, fields, |payload, fields| serde_json::to_string(&Group::from_message(payload, fields)?).ok())
}

/// Returns the ID of each message's [`Group`], or an empty string for a message without an exception.
pub(crate) fn ids(payloads: &StringArray, fields: &ArrayRef) -> Result<StringArray, ArrowError> {
    each(payloads, fields, |payload, fields| Some(Group::from_message(payload, fields)?.id))
}

fn each(
    payloads: &StringArray,
    fields: &ArrayRef,
    describe: impl Fn(&str, &[(&str, &str)]) -> Option<String>,
) -> Result<StringArray, ArrowError> {
    let texts = payloads.iter().zip(entries(fields)?).map(|(payload, fields)| {
        let fields = Vec::from_iter(fields.filter(|(key, _)| is_about_exception(key)));
        describe(payload.unwrap_or_default(), &fields).unwrap_or_default()
    });
    Ok(Vec::from_iter(texts).into())
}

/// Returns, for each span, the attributes of the first event that reports an exception, or null if no event does.
pub fn of_events(events: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let wrong = || ArrowError::SchemaError("expected a list of events".to_owned());
    let events = events.as_list_opt::<i32>().ok_or_else(wrong)?;
    let maps = events.values().as_struct_opt().and_then(|all| all.column_by_name("attributes")).ok_or_else(wrong)?;
    let names_one = |(key, _): (&str, &str)| TYPE_FIELDS.contains(&key) || key == STACK_FIELDS[0];
    let is_exception: Vec<bool> = entries(maps)?.map(|mut attributes| attributes.any(names_one)).collect();
    let firsts = events.offsets().windows(2).enumerate().map(|(span, ends)| {
        (ends[0] as u32..ends[1] as u32).find(|at| events.is_valid(span) && is_exception[*at as usize])
    });
    arrow::compute::take(maps, &firsts.collect::<UInt32Array>(), None)
}
