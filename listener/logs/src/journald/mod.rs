//! Makes messages of the entries of systemd's journal, as `journalctl --output=export` writes them, and keeps the cursor.
//!
//! Entries are selected here, not by `journalctl`, which expands a pattern of units only once, when it starts.
mod export;
#[cfg(test)]
mod tests;

use crate::parse::{Format, Parsed, short};
use crate::record::{Fields, Record};
use crate::relay::Relay;
use export::Export;
use glob::Pattern;
use metlog_model::wire::Severity;

/// The fields that name an entry's unit: that of its process, or the one that systemd writes about.
const UNIT_FIELDS: [&str; 6] =
    ["_SYSTEMD_UNIT", "_SYSTEMD_USER_UNIT", "UNIT", "USER_UNIT", "COREDUMP_UNIT", "OBJECT_SYSTEMD_UNIT"];
/// The fields that can name its logger, best first.
const LOGGER_FIELDS: [&str; 3] = ["SYSLOG_IDENTIFIER", "_COMM", "_SYSTEMD_UNIT"];

/// Which entries become messages; by default all.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Selection {
    /// Unless this is empty, only those of these units. `.service` may be left out.
    pub units: Vec<Pattern>,
    /// None of these units.
    pub exclude_units: Vec<Pattern>,
    /// None that is less urgent.
    pub priority: Option<Severity>,
}

impl Selection {
    fn has_unit_of(&self, entry: &Fields) -> bool {
        let units = entry.iter().filter(|(name, _)| UNIT_FIELDS.contains(name));
        let names = units.flat_map(|(_, unit)| [unit, unit.strip_suffix(".service").unwrap_or(unit)]);
        let is_among = |patterns: &[Pattern]| patterns.iter().any(|it| names.clone().any(|name| it.matches(name)));
        (self.units.is_empty() || is_among(&self.units)) && !is_among(&self.exclude_units)
    }
}

/// Reads the output of one `journalctl` after another.
#[derive(Debug)]
pub struct Entries {
    selection: Selection,
    export: Export,
    relay: Relay,
    record: Record,
    cursor: Option<String>,
    /// The next entry should be the one at the cursor.
    is_resuming: bool,
    has_gap: bool,
    truncated: u64,
}

impl Entries {
    /// `cursor` is that of the last entry that was read before.
    pub fn new(selection: Selection, cursor: Option<String>) -> Entries {
        let export = Export::default();
        let relay = Relay::of_payloads(Format::Auto);
        let record = Record::default();
        Entries { selection, export, relay, record, cursor, is_resuming: false, has_gap: false, truncated: 0 }
    }

    /// Begins with another output, which starts at [`Entries::cursor`]. `--after-cursor` will not do: it skips an entry
    /// even if the cursor's own is gone.
    pub fn restart(&mut self) {
        self.export = Export::default();
        self.is_resuming = self.cursor.is_some();
    }

    /// That of the last whole entry, whether it was selected or not.
    pub fn cursor(&self) -> Option<&str> {
        self.cursor.as_deref()
    }

    /// True if an output did not start with the entry at the cursor, so that others may be gone too.
    pub fn has_gap(&self) -> bool {
        self.has_gap
    }

    /// How many messages were too long, and were cut.
    pub fn truncated(&self) -> u64 {
        self.truncated
    }

    /// Passes on the messages that these bytes complete. `now` is in µs since 1970 UTC.
    pub fn feed(&mut self, bytes: &[u8], now: i64, each: &mut dyn FnMut(Parsed<'_>)) {
        let Entries { selection, export, relay, record, cursor, is_resuming, has_gap, truncated } = self;
        export.feed(bytes, |entry, is_truncated| {
            let Some(next) = entry.get("__CURSOR") else { return };
            let is_first = std::mem::take(is_resuming);
            let is_repeated = is_first && cursor.as_deref().is_some_and(|cursor| identity(cursor) == identity(next));
            *has_gap |= is_first && !is_repeated;
            next.clone_into(cursor.get_or_insert_default());
            if is_repeated || !selection.has_unit_of(entry) {
                return;
            }
            fill(record, entry, now);
            // All that a service prints has one priority, so its lines know better.
            let is_line = entry.get("_TRANSPORT") == Some("stdout") || record.payload.starts_with('{');
            let parsed = if is_line { relay.inside(record) } else { Parsed::Text(record) };
            let is_urgent = |record: &Record| selection.priority.is_none_or(|least| record.severity <= least.number());
            if !matches!(parsed, Parsed::Text(record) if !is_urgent(record)) {
                *truncated += u64::from(is_truncated);
                each(parsed);
            }
        });
    }
}

/// The boot, times and hash in a cursor. The numbers before them change when journald moves entries from `/run` to disk.
fn identity(cursor: &str) -> &str {
    cursor.split_once(";b=").map_or(cursor, |(_, rest)| rest)
}

/// The same fields become columns as in a file of `journalctl --output=json`.
fn fill(record: &mut Record, entry: &Fields, now: i64) {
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
    for (name, value) in entry.iter() {
        match name {
            "__REALTIME_TIMESTAMP" => time = value.parse().ok(),
            // The others only say where the entry is in the journal.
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
