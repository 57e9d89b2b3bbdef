//! Turns journal entries into messages, and filters them by unit and priority. `journalctl` cannot do the filtering: it
//! expands a pattern of units only once, at its start, and does not know the severity in a line's text.
use crate::parse::severity::is_default_priority;
use crate::parse::{Format, Parsed, SyslogParser, short, without_colours};
use crate::record::{Fields, Record};
use crate::relay::Relay;
use glob::Pattern;
use metlog_model::wire::Severity;
use std::borrow::Cow;

/// The fields that name an entry's unit: the unit of the logging process, or the unit that systemd writes about.
const UNIT_FIELDS: [&str; 6] =
    ["_SYSTEMD_UNIT", "_SYSTEMD_USER_UNIT", "UNIT", "USER_UNIT", "COREDUMP_UNIT", "OBJECT_SYSTEMD_UNIT"];
/// The fields that can name an entry's logger, best first.
const LOGGER_FIELDS: [&str; 3] = ["SYSLOG_IDENTIFIER", "_COMM", "_SYSTEMD_UNIT"];
/// The fields with which Docker and Podman name the container of a line.
pub(crate) const CONTAINER_FIELDS: [&str; 3] = ["CONTAINER_ID", "CONTAINER_ID_FULL", "CONTAINER_NAME"];
/// The texts that show a stack trace of Python, Java, .NET or Go.
const FRAMES: [&str; 4] = ["\nTraceback (most recent call last)", "\n\tat ", "\n   at ", "\ngoroutine "];

/// Which entries become messages; by default all.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// If not empty, only the entries of these units are selected. The suffix `.service` may be left out.
    pub units: Vec<Pattern>,
    /// The entries of these units are left out.
    pub exclude_units: Vec<Pattern>,
    /// Entries that are less urgent than this are left out.
    pub priority: Option<Severity>,
}

/// Where an entry's text comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A call of a logging function, whose caller chose the priority.
    Call,
    /// A line that a service has printed. All such lines have the same priority, unless they have a priority prefix.
    Output,
    /// A line that a container has printed. The priority only distinguishes stdout from stderr.
    Container,
}

impl Kind {
    pub(crate) fn from_entry(entry: &Fields) -> Kind {
        if CONTAINER_FIELDS.iter().any(|name| entry.get(name).is_some()) {
            Kind::Container
        } else if entry.get("_TRANSPORT") == Some("stdout") {
            Kind::Output
        } else {
            Kind::Call
        }
    }
}

/// Parses the text of entries, and applies a [`Selection`].
#[derive(Debug)]
pub(super) struct Messages {
    selection: Selection,
    /// Parses an entry's text as a log line, and merges the result with the entry's own record.
    relay: Relay,
    /// Parses the text of logging calls.
    pub(super) calls: SyslogParser,
}

impl Messages {
    pub(super) fn new(selection: Selection) -> Messages {
        Messages { selection, relay: Relay::for_payloads(Format::Auto), calls: SyslogParser::new("UTC") }
    }

    /// Whether the selection includes the entry's unit.
    pub(crate) fn has_unit_of(&self, entry: &Fields) -> bool {
        let units = entry.iter().filter(|(name, _)| UNIT_FIELDS.contains(name));
        let names = units.flat_map(|(_, unit)| [unit, unit.strip_suffix(".service").unwrap_or(unit)]);
        let Selection { units: included, exclude_units: excluded, .. } = &self.selection;
        (included.is_empty() || matches_any(included, &names)) && !matches_any(excluded, &names)
    }

    /// Parses a record that [`fill`] has made, and passes its message on. Returns false, and drops the message, if it
    /// is not urgent enough.
    pub(super) fn pass(&mut self, record: &mut Record, kind: Kind, each: &mut dyn FnMut(Parsed<'_>)) -> bool {
        let priority = record.severity;
        let has_default_severity = priority == Severity::default().number();
        // The text of a logging call is kept whole, unless it may be JSON. Any other text is parsed as a log line.
        let is_line = kind != Kind::Call || record.payload.starts_with('{');
        let parsed = if is_line {
            // A stack trace may have been joined to a line that states no severity.
            if has_default_severity && FRAMES.iter().any(|start| record.payload.contains(start)) {
                record.severity = Severity::ERROR.number();
            }
            // If the entry's priority is only a guess, a severity in the text overrides it.
            let is_severity_a_guess = is_default_priority(priority) || kind == Kind::Container;
            self.relay.inside_with(record, is_severity_a_guess)
        } else {
            self.calls.complete(record);
            if let Cow::Owned(payload) = without_colours(&record.payload) {
                record.payload = payload;
            }
            Parsed::Text(record)
        };
        // A priority that the program has passed selects the entry, even if the text has a lower level.
        let is_from_program = kind != Kind::Container && !(is_line && has_default_severity);
        // As in syslog, a lower number is more urgent.
        let is_urgent = match (parsed, self.selection.priority) {
            (Parsed::Text(record), Some(least)) => {
                record.severity <= least.number() || (is_from_program && priority <= least.number())
            }
            _ => true,
        };
        if !is_urgent {
            return false;
        }
        each(parsed);
        true
    }
}

/// Whether one of the patterns matches one of the names.
fn matches_any<'n>(patterns: &[Pattern], names: &(impl Iterator<Item = &'n str> + Clone)) -> bool {
    patterns.iter().any(|pattern| names.clone().any(|name| pattern.matches(name)))
}

/// Fills a record from an entry. The same fields become columns as for a file from `journalctl --output=json`.
pub(super) fn fill(record: &mut Record, entry: &Fields, now: i64) {
    let logger = LOGGER_FIELDS.iter().find_map(|name| entry.get(name).filter(|value| !value.is_empty()));
    short(logger.unwrap_or("journal")).clone_into(&mut record.logger);
    "line".clone_into(&mut record.r#type);
    record.payload.clear();
    record.fields.clear();
    let mut time = None;
    let mut severity = None;
    let mut has_message = false;
    record.hostname = None;
    record.pid = None;
    // A field can occur several times. The first valid value fills the column, and the other values stay fields.
    for (name, value) in entry.iter() {
        match name {
            "__REALTIME_TIMESTAMP" => time = value.parse().ok(),
            // The other fields with two underscores only give the entry's position in the journal.
            _ if name.starts_with("__") => (),
            "SYSLOG_IDENTIFIER" if value == record.logger => (),
            "MESSAGE" if !has_message => {
                record.payload.push_str(value);
                has_message = true;
            }
            "PRIORITY" if severity.is_none() && Severity::find(value).is_some() => severity = Severity::find(value),
            "_HOSTNAME" if record.hostname.is_none() => record.hostname = Some(short(value).to_owned()),
            "_PID" if record.pid.is_none() && value.parse::<i64>().is_ok() => record.pid = value.parse().ok(),
            _ => record.fields.push(name, value),
        }
    }
    record.timestamp = time.unwrap_or(now);
    record.severity = severity.unwrap_or_default().number();
}
