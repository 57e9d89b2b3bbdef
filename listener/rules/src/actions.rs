//! Applies the actions of rules to a single row. The row keeps borrowing its texts from the datagram or from a rule, so
//! nothing is copied.
//!
//! A row has its `own` fields, and `shared` fields that it has in common with other rows of the same stream, such as
//! the lines of one log file.
//!
//! The log parser joins an exception or a crash to the line before it, so one row can hold an ordinary line and a
//! *failure* in its later lines. A rule that drops the ordinary line spares the failure: the row is cut down to the
//! failure instead of being dropped.
//!
//! Privacy rules have run before these rules, and cover the data that they hide. A field that a rule writes may have a
//! covered key, so the privacy rules are applied to such fields again.
use super::{Rule, Rules, TimeField, joined};
use crate::privacy::{Former, LINE_TYPE, Scope, Written};
use metlog_filter::row::{Row, RowFilter};
use metlog_filter::service;
use metlog_model::table::Table;
use metlog_model::wire::limits::NAME_BYTES_MAX;
use metlog_model::wire::{Message, Severity};

/// The name of the capture group that sets a message's severity, as in the patterns for log files.
const SEVERITY: &str = "severity";

/// The result of applying all rules to a message.
#[derive(Debug)]
pub(super) enum Verdict<'r> {
    /// The row is stored as it arrived.
    Unchanged,
    /// Rules have changed the row in place.
    Changed,
    /// This message is stored instead of the row: a rule wrote something that a privacy rule then covered, or dropped
    /// some of the row's lines.
    Covered(Box<Message>),
    /// This rule has dropped the row.
    Dropped(&'r Rule),
    /// A privacy rule has rejected the row, for this reason.
    Rejected(&'static str),
}

/// What the dropping rules take of a row that they select.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Drops {
    /// All of it, since it is a client's own message.
    Whole,
    /// All but a failure that was joined to it.
    SpareFailure,
    /// The rest, after an earlier rule has cut the row down to such a failure.
    CutDown,
    /// Nothing, since each of its lines has passed them already.
    Nothing,
}

/// What one rule's filter decides about a row.
#[derive(Clone, Copy, PartialEq)]
enum Decision {
    /// The rule does not select the row.
    Skip,
    /// The rule drops the whole row.
    Drop,
    /// The rule changes the row. A dropping rule does so by cutting the row down to the failure in its later lines.
    Change,
}

impl Rules {
    /// Applies the rules for messages to a row, and calls `selected` with each rule that selects the row. `is_from_log`
    /// is true if the listener made the row from lines of a log.
    #[inline]
    pub(super) fn evaluate<'r: 'a, 'a>(
        &'r self,
        row: &mut Row<'a>,
        is_from_log: bool,
        selected: impl FnMut(&Rule),
    ) -> Verdict<'r> {
        // Only lines from logs can have others joined to them; a client's own message is never split, whatever its
        // text. Lines that a shipper has joined are recognised by their type. A syslog socket's message is journaled
        // like a line, but is a client's own.
        let may_be_joined = (is_from_log && row.env_version != "syslog") || row.r#type == LINE_TYPE;
        let mut drops = if may_be_joined { Drops::SpareFailure } else { Drops::Whole };
        let joined = (may_be_joined && row.payload.contains('\n')).then(|| row.clone());

        let verdict = self.apply_in_order(row, &mut drops, selected);
        let has_lost_lines = matches!(verdict, Verdict::Dropped(_)) || drops == Drops::CutDown;
        joined.filter(|_| has_lost_lines).and_then(|joined| self.evaluate_apart(&joined)).unwrap_or(verdict)
    }

    /// Takes a row through the rules, as one message. `drops` changes if a rule cuts the row down.
    #[inline]
    pub(super) fn apply_in_order<'r: 'a, 'a>(
        &'r self,
        row: &mut Row<'a>,
        drops: &mut Drops,
        mut selected: impl FnMut(&Rule),
    ) -> Verdict<'r> {
        let mut verdict = Verdict::Unchanged;
        // The fields that rules have written, and that a privacy rule may cover.
        let mut written = Vec::new();
        let service = if self.privacy.is_empty() { None } else { row.field(service::FIELD) };
        let former = Former { r#type: row.r#type, logger: row.logger, service, payload: row.payload };

        for (filter, rule) in &self.message_rules {
            let decide = |seen: &Row<'_>| rule.decide(filter, seen, *drops);
            // Once privacy rules have rewritten the row, a filter must see the rewritten message.
            let decision = match &verdict {
                Verdict::Covered(message) => decide(&Row {
                    received_at: row.received_at,
                    constants: row.constants,
                    ..Row::from_message(message)
                }),
                _ => decide(row),
            };
            if decision == Decision::Skip {
                continue;
            }

            selected(rule);
            if decision == Decision::Drop {
                return Verdict::Dropped(rule);
            }

            // The decision is to change the row. For a dropping rule, that means to keep only what it spares.
            if rule.drops {
                joined::keep_failure(row);
                *drops = Drops::CutDown;
            } else {
                let is_changed = rule.apply(row, &mut |field| {
                    if self.privacy.may_cover(&field) {
                        written.push(field);
                    }
                });
                if !is_changed {
                    continue;
                }
            }
            if written.is_empty() {
                verdict = Verdict::Changed;
                continue;
            }

            // Apply the privacy rules of the former and the current type and logger to all fields written so far. The
            // row keeps its uncovered values, and the covered message is rebuilt from the row after each rule.
            let former_service = service::rules().of_message(former.logger, former.service);
            let scope =
                Scope { types: &[former.r#type, row.r#type], loggers: &[former.logger, former_service, row.logger] };
            match self.privacy.cover(row, &written, scope, &mut []) {
                Ok(message) => verdict = Verdict::Covered(Box::new(message)),
                Err(reason) => return Verdict::Rejected(reason),
            }
        }

        if matches!(verdict, Verdict::Unchanged) || self.privacy.is_empty() {
            return verdict;
        }
        self.cover_new_columns(verdict, row, former)
    }

    /// Applies the privacy rules again if rules have given the row another type, logger or service, or a payload
    /// from a field.
    fn cover_new_columns<'r>(&self, verdict: Verdict<'r>, row: &Row<'_>, former: Former<'_>) -> Verdict<'r> {
        // A part of the original payload has already been through the privacy rules for payloads.
        let has_new_payload = !former.payload.contains(row.payload);
        let names = (row.r#type, row.logger, row.field(service::FIELD));
        if !has_new_payload && names == (former.r#type, former.logger, former.service) {
            return verdict;
        }
        let mut message = if let Verdict::Covered(message) = verdict { message } else { Box::new(row.to_message()) };
        match self.privacy.cover_moved(&mut message, row, former) {
            Ok(()) => Verdict::Covered(message),
            Err(reason) => Verdict::Rejected(reason),
        }
    }
}

impl Rule {
    /// Decides what this rule does with a row.
    #[inline]
    fn decide(&self, filter: &RowFilter, row: &Row<'_>, drops: Drops) -> Decision {
        if !filter.matches(row) {
            return Decision::Skip;
        }
        if !self.drops {
            return Decision::Change;
        }
        match drops {
            Drops::Nothing => Decision::Skip,
            // The row's own fields came from the lines that were dropped, so they must not select the rest.
            Drops::CutDown if !filter.matches(&joined::without_own_fields(row)) => Decision::Skip,
            Drops::SpareFailure if joined::has_spared_failure(row, filter) => Decision::Change,
            Drops::Whole | Drops::SpareFailure | Drops::CutDown => Decision::Drop,
        }
    }

    /// Changes the row, and calls `on_write` with each field that is written. Returns false if the row is unchanged.
    pub(super) fn apply<'a>(&'a self, row: &mut Row<'a>, on_write: &mut dyn FnMut(Written<'a>)) -> bool {
        let is_message = self.filter.table() == Table::Messages;
        let severity = row.severity;
        let mut is_changed = false;
        let mut write = |row: &mut Row<'a>, field: Written<'a>| {
            put(row, field.key, field.value);
            on_write(field);
            is_changed = true;
        };

        self.extract_fields(row, is_message, &mut write);

        // Remove all renamed fields before writing any, so that two keys can be swapped.
        let mut renamed = Vec::new();
        for (former, key) in &self.rename {
            if let Some(value) = take(row, former) {
                renamed.push(Written { key, value, source_key: Some(former), source: value });
            }
        }
        for field in renamed {
            write(row, field);
        }

        // A configured value is taken from no text of the row, so its source is empty.
        for (key, value) in &self.set {
            write(row, Written { key, value, source_key: None, source: "" });
        }
        if is_message && let Some(name) = &self.service {
            write(row, Written { key: service::FIELD, value: name, source_key: None, source: "" });
        }

        is_changed |= self.set_columns(row);
        for key in &self.remove {
            is_changed |= remove(row, key);
        }
        row.severity = self.severity.unwrap_or(row.severity);
        is_changed || row.severity != severity
    }

    /// Searches the row for the `extract` pattern, and calls `write` with each named group that has matched. In a
    /// message, the group [`SEVERITY`] sets the severity instead, if it holds a valid one.
    fn extract_fields<'a>(
        &'a self,
        row: &mut Row<'a>,
        is_message: bool,
        write: &mut impl FnMut(&mut Row<'a>, Written<'a>),
    ) {
        let Some(pattern) = &self.extract else { return };
        let source_key = self.extract_from.as_deref();
        let Some(source) = source_key.map_or(Some(row.payload), |key| row.field(key)) else { return };
        // Privacy rules locate an extracted value by its memory address, so for a field that equals the payload, search
        // the payload itself.
        let source = if source == row.payload { row.payload } else { source };
        let Some(groups) = pattern.captures(source) else { return };
        for (key, found) in pattern.capture_names().zip(groups.iter()) {
            let (Some(key), Some(found)) = (key, found) else { continue };
            let value = found.as_str();
            if is_message
                && key == SEVERITY
                && let Some(severity) = Severity::find(value)
            {
                row.severity = severity;
            } else {
                write(row, Written { key, value, source_key, source });
            }
        }
    }

    /// Sets a message's payload, time, logger and type, and removes the fields that they are taken from. Returns false
    /// if the row is unchanged.
    fn set_columns<'a>(&'a self, row: &mut Row<'a>) -> bool {
        let mut is_changed = false;
        if let Some(key) = &self.payload_from
            && let Some(text) = row.field(key)
        {
            take(row, key);
            joined::replace_payload(row, text);
            is_changed = true;
        }
        if let Some(TimeField { key, reader }) = &self.time_from
            && let Some(time) = row.field(key).and_then(|text| reader.read(text, row.received_at, None))
        {
            row.timestamp = time.micros;
            take(row, key);
            is_changed = true;
        }
        if let Some(name) = take_name(row, self.logger_from.as_deref()).or(self.logger.as_deref()) {
            row.logger = name;
            is_changed = true;
        }
        if let Some(name) = take_name(row, self.type_from.as_deref()).or(self.r#type.as_deref()) {
            row.r#type = name;
            is_changed = true;
        }
        is_changed
    }
}

/// Removes the field with this key and returns its value, if that can be the name of a logger or a type.
fn take_name<'a>(row: &mut Row<'a>, key: Option<&str>) -> Option<&'a str> {
    let key = key?;
    let name = row.field(key).filter(|name| !name.is_empty() && name.len() <= NAME_BYTES_MAX)?;
    take(row, key);
    Some(name)
}

/// True if `key` is `outer`, a repetition of it, or nested in it.
pub(super) fn is_within(key: &str, outer: &str) -> bool {
    key.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[', '#']))
}

/// Removes a field with its repetitions and nested fields: for `user`, also `user#2`, `user.id` and `user[0]`. Returns
/// false if the row has no such field.
fn remove(row: &mut Row<'_>, key: &str) -> bool {
    let is_kept = |(known, _): &(&str, &str)| !is_within(known, key);
    let count = row.own.len() + row.shared.len();
    row.own.retain(is_kept);
    // Copy the shared fields only if one is removed. While they are borrowed, the row shares its stream with other
    // rows.
    if !row.shared.iter().all(is_kept) {
        row.shared.to_mut().retain(is_kept);
    }
    row.own.len() + row.shared.len() < count
}

/// Sets one of the row's own fields, which replaces any shared field with the same key.
fn put<'a>(row: &mut Row<'a>, key: &'a str, value: &'a str) {
    match row.own.iter_mut().find(|(known, _)| *known == key) {
        Some((_, old_value)) => *old_value = value,
        None => {
            take(row, key);
            row.own.push((key, value));
        }
    }
}

/// Removes a field and returns its value. Constant fields cannot be removed.
fn take<'a>(row: &mut Row<'a>, key: &str) -> Option<&'a str> {
    if let Some(index) = row.own.iter().position(|(known, _)| *known == key) {
        let (_, value) = row.own.remove(index);
        return Some(value);
    }
    let index = row.shared.iter().position(|(known, _)| *known == key)?;
    let (_, value) = row.shared.to_mut().remove(index);
    Some(value)
}
