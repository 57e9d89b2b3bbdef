//! Extracts the columns of a structured line, such as the time, the severity and the text, from the line's fields.
//!
//! The keys that the user has named come first, then the usual keys such as `ts` and `level`, and then the keys in the
//! log's plan. During a survey, the parser's `observed` is set, and its last entry records how the current line was
//! read.
//!
//! A line `is_dated` if a container's runtime or a shipper has given it a time. The plan's keys do not replace that
//! time.
use super::inner::Outer;
use super::observed::Keyed;
use crate::parse::columns::{self, Column, ColumnValues};
use crate::parse::head::places::paired_times;
use crate::parse::table::Table;
use crate::parse::time::{Moment, Stamp};
use crate::parse::{Context, Parser, Plan, access, severity};
use crate::record::Fields;
use metlog_model::wire::Severity;

impl Parser {
    /// Finds the time of a text line in a `key=TIME` pair whose key is in the plan.
    pub(super) fn time_in_pairs(&mut self, lines: &str, context: Context<'_>) -> Option<Stamp> {
        let found = context.plan.pair_keys.iter().find_map(|key| {
            let (_, time) = paired_times(lines, &self.times).find(|(name, _)| *name == key.value)?;
            Some((key, self.times.stamp(time, context.moment())?))
        });
        if let Some(observed) = self.observed.as_mut().and_then(|all| all.last_mut()) {
            let mut pairs = Keyed { time_key: found.map(|(key, _)| key.value.clone()), ..Keyed::default() };
            for (key, time) in paired_times(lines, &self.times) {
                pairs.fields.push(key, time);
            }
            observed.pairs = Some(pairs);
        }
        let (key, time) = found?;
        self.more.doubtful_times += u64::from(key.is_guess);
        Some(time)
    }

    /// Moves the record's fields into its columns, and returns the time and severity. `table` is set if the line is a
    /// row. `rest` holds the continuation lines, which are added to the payload.
    pub(super) fn extract(&mut self, table: Option<&Table>, rest: &str, context: Context<'_>) -> ColumnValues {
        let plan = context.plan;
        // W3C's log format defines its times as UTC.
        let moment = Moment { is_utc: table.is_some_and(|table| table.is_w3c), ..context.moment() };
        // A survey needs all fields, including those that are about to become columns.
        let all_fields = if self.observed.is_some() { Some(self.record.fields.clone()) } else { None };
        // The counts before this line, which are restored if a key of the plan supplies what the usual keys lack.
        let invalid_times = self.counts.without_time;
        let unknown_severities = self.counts.without_severity;
        let mut found = self.extract_known_keys(table, moment, context);
        self.record.payload.push_str(rest);

        // The plan's keys also stay fields, so that nothing is lost if the plan is wrong.
        let mut time_key = None;
        if found.time.is_none()
            && !context.is_dated
            && let Some((key, time)) = self.time_under_planned_key(plan, moment, invalid_times)
        {
            found.time = Some(time);
            time_key = Some(key);
        }
        let mut severity_key = None;
        for key in &plan.severity_keys {
            if found.severity.is_none()
                && let Some(value) = self.record.fields.get(key)
            {
                found.severity = severity::from_word(value.trim()).map(Severity::number);
                self.counts.without_severity = unknown_severities + u64::from(found.severity.is_none());
                severity_key = Some(key);
            }
        }

        if let Some(fields) = all_fields
            && let Some(observed) = self.observed.as_mut().and_then(|all| all.last_mut())
        {
            observed.keyed = Some(keys_used(fields, &found, time_key, severity_key));
        }
        self.number = found.number;
        self.is_keyed = true;

        // The text may be another program's line, with the level and the time that this line lacks.
        if found.has_message && found.severity.is_none() && (table.is_some() || plan.has_inner_lines) {
            let needs_time = found.time.is_none() && !context.is_dated && self.counts.without_time == invalid_times;
            let (time, severity) = self.unpack(if needs_time { Outer::Undated } else { Outer::Dated }, context);
            if needs_time {
                found.time = time;
            }
            found.severity = severity;
        }
        found
    }

    /// Extracts the columns under the keys that the user has named, that the table has, or that loggers usually write.
    #[inline(always)]
    fn extract_known_keys(&mut self, table: Option<&Table>, moment: Moment, context: Context<'_>) -> ColumnValues {
        let Parser { record, times, counts, keys, more, scratch, last_keys, last_time, .. } = self;
        let line = columns::Line {
            takes_logger: context.takes_logger,
            passed_at: context.is_dated.then_some(context.now),
            is_row: table.is_some(),
            ..columns::Line::new(&record.fields, keys.severity_scale, context.plan.scale.map(|scale| scale.value))
        };
        // `last_keys` caches the usual column of each key, because consecutive lines mostly have the same keys.
        last_keys.update(line, &record.fields);
        let has_usual_keys = table.is_none() && !keys.names_any();
        let column_of = |at: usize, fields: &Fields| {
            if has_usual_keys {
                return last_keys.columns[at];
            }
            let (key, _) = fields.at(at);
            let usual = table.and_then(|table| table.column_of(key)).or(last_keys.columns[at]);
            keys.choose(key, fields, usual)
        };
        // Count the line if it lacks a key that the user has named.
        more.keyless += u64::from(keys.names_any() && keys.named().any(|(key, _)| record.fields.get(key).is_none()));
        let read_time = |text: &str| last_time.read(text, times, moment);
        let found = columns::extract(record, line, column_of, read_time, scratch, counts);
        // For each column, `taken` has the index of the field that supplied it.
        last_keys.payload_index =
            Some(found.taken[Column::Message as usize]).filter(|index| *index != columns::NO_FIELD);
        if last_keys.has_duration {
            access::complete(&mut record.fields);
        }
        found
    }

    /// The first of the plan's time keys that has a readable value, and that time. If there is one, resets the count of
    /// invalid times to `invalid_times`, which is the count before this line.
    fn time_under_planned_key<'p>(
        &mut self,
        plan: &'p Plan,
        moment: Moment,
        invalid_times: u64,
    ) -> Option<(&'p String, Stamp)> {
        let read = |key: &str| self.times.stamp(self.record.fields.get(key)?, moment);
        let (key, time) = plan.time_keys.iter().find_map(|key| Some((key, read(&key.value)?)))?;
        // If a usual key had an unreadable time, that key may still be the right one, so the time is doubtful.
        let has_other = self.counts.without_time > invalid_times;
        self.counts.without_time = invalid_times;
        self.more.doubtful_times += u64::from(key.is_guess || has_other);
        Some((&key.value, time))
    }
}

/// Records which of a line's `fields` supplied its columns. `time_key` and `severity_key` are the plan's keys, if the
/// line needed them.
fn keys_used(fields: Fields, found: &ColumnValues, time_key: Option<&String>, severity_key: Option<&String>) -> Keyed {
    let key = |column: Column| fields.iter().nth(found.taken[column as usize]).map(|(key, _)| key.to_owned());
    Keyed {
        time_key: key(Column::Time).or(time_key.cloned()),
        severity_key: key(Column::Severity).or(severity_key.cloned()),
        message_key: key(Column::Message),
        has_message: found.has_message,
        fields,
    }
}
