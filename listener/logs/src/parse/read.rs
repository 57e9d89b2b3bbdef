//! Fills a parser's record from text that is not Metlog JSON: by a pattern, in a format, or as it is.
mod inner;

pub use inner::Inner;

use super::access::{self, combined, patterns};
use super::head::{Head, Shown, without_colours};
use super::options::{Format, Multiline};
use super::table::Table;
use super::time::Time;
use super::{Context, Dated, Parser, Previous, Source, Stated, Text, has_names, short, split_first};
use super::{columns, container, json, logfmt, severity, syslog, trace};
use crate::record::Fields;
use metlog_model::wire::Severity;
use std::borrow::Cow;

/// How many of the first lines are examined for [`Parser::suggestion`].
const EXAMINED_LINES: u64 = 10;
/// A line that is read this much later than the last one with a time was written since, so now is nearer.
const NEIGHBOURS_MICROSECONDS: i64 = 60_000_000;

impl Parser {
    /// Fills the record. `now` is the runtime's time if the text has one.
    pub(super) fn read(&mut self, text: &Text, source: &Source, previous: &mut Previous, now: i64) {
        let is_in_container = text.runtime_time().is_some();
        let container = text.container(source).filter(|_| self.format != Format::Lines);
        let takes_logger = self.logger.is_none() && container.is_none();
        let before = previous.timestamp;
        let shown = previous.shown;
        let has_layout = text.head.is_some();
        let is_dated = is_in_container || self.is_dated;
        let context = Context { now, before, is_in_container, is_dated, shown, has_layout, takes_logger };
        if self.is_verbatim() && self.counts.texts <= EXAMINED_LINES && self.suggestion.is_none() {
            self.suggestion = self.suggest(&text.lines, context);
        }
        self.needs_colours_removed = !self.is_verbatim();
        // The message before may be another container's.
        previous.severity.take_if(|_| text.prefix.is_some());
        let record = &mut self.record;
        short(&self.r#type).clone_into(&mut record.r#type);
        short(self.logger.as_deref().or(container).unwrap_or(&source.name)).clone_into(&mut record.logger);
        record.hostname = None;
        record.pid = None;
        record.env_version = None;
        record.tokens.clear();
        let format = if is_in_container { Format::Auto } else { self.format };
        let table = source.table.as_ref().filter(|_| self.reads_tables());
        let invalid_times = self.counts.without_time;
        let matched = self.read_pattern(format, &text.lines, table, container, context);
        let stated = matched.or_else(|| self.read_row(table?, &text.lines, context)).or_else(|| {
            let (_, stated) = self.read_as(format, &text.lines, context, &mut previous.shown)?;
            self.assign_to(container);
            Some(stated)
        });
        // The joiner does not look for the heads of rows.
        let head = if table.is_some() && stated.is_none() { Head::of(&text.lines, &self.times) } else { text.head };
        let (time, severity) = stated.unwrap_or_else(|| self.read_plain(text, head, previous, context));
        let timestamp = time.map(|time| time.micros);
        if stated.is_some() {
            *previous = Previous { timestamp, severity, in_stack_trace: false, ..*previous };
        }
        let is_near = |dated: &Dated| now.saturating_sub(dated.read_at) <= NEIGHBOURS_MICROSECONDS;
        let inherited = previous.dated.filter(|dated| timestamp.is_none() && !is_dated && is_near(dated));
        if inherited.is_some() {
            let is_invalid = std::mem::replace(&mut self.counts.without_time, invalid_times) > invalid_times;
            *if is_invalid { &mut self.more.misdated } else { &mut self.more.inherited } += 1;
        }
        previous.dated = timestamp.map(|time| Dated { time, read_at: now }).or(previous.dated);
        self.is_local = time.is_some_and(|time| time.is_local);
        self.record.timestamp = timestamp.or(inherited.map(|dated| dated.time)).unwrap_or(now);
        self.record.severity = severity.unwrap_or(Severity::default().number());
        // The codes would split the words that people search for.
        if self.needs_colours_removed {
            self.record.fields.remove_colours();
            if let Cow::Owned(payload) = without_colours(&self.record.payload) {
                self.record.payload = payload;
            }
        }
    }

    /// Keeps what a line says from replacing the logger and the host of its container.
    fn assign_to(&mut self, container: Option<&str>) {
        if let Some(container) = container {
            self.record.assign(short(self.logger.as_deref().unwrap_or(container)), None);
        }
    }

    fn suggest(&mut self, line: &str, context: Context) -> Option<Format> {
        let mut copy = crate::lines::Line { text: line.to_owned(), ..Default::default() };
        if container::unwrap(&mut copy, Format::Auto, &mut self.scratch, &mut self.record.fields).is_some() {
            return Some(if line.starts_with('{') { Format::Docker } else { Format::Cri });
        }
        let tally = self.tally();
        let found = self.read_as(Format::Auto, line, context, &mut Shown::Nothing);
        self.reset_to(tally);
        found.map(|(format, _)| format)
    }

    /// Reads lines that the user's pattern matches. Its groups add to what JSON or a row says, and win.
    fn read_pattern(
        &mut self,
        format: Format,
        lines: &str,
        table: Option<&Table>,
        container: Option<&str>,
        context: Context,
    ) -> Option<Stated> {
        let pattern = self.pattern.take()?;
        let stated = self.read_groups(&pattern, format, lines, table, container, context);
        self.pattern = Some(pattern);
        stated
    }

    fn read_groups(
        &mut self,
        pattern: &regex::Regex,
        format: Format,
        lines: &str,
        table: Option<&Table>,
        container: Option<&str>,
        context: Context,
    ) -> Option<Stated> {
        // The further lines of a row are within its cells, and no sequel of its text.
        let (first, rest) = if table.is_some() { (lines, "") } else { split_first(lines) };
        // A pattern may be written for the first line, or for all of them.
        let whole = || pattern.captures(lines).filter(|all| all.get(0).is_some_and(|all| all.end() == lines.len()));
        let whole = (!rest.is_empty()).then(whole).flatten();
        let (groups, line, rest) = match whole {
            Some(groups) => (groups, lines, ""),
            None => (pattern.captures(first)?, first, rest),
        };
        let counts = self.counts;
        let of_row = table.and_then(|table| self.read_row(table, lines, context));
        // The groups are taken from the line as it was written.
        self.needs_colours_removed = true;
        let takes_json = format.allows(Format::Json) && has_names(pattern);
        let structured = of_row.or_else(|| takes_json.then(|| self.read_json(lines, context))?);
        if structured.is_some() {
            self.assign_to(container);
        } else {
            self.record.fields.clear();
            self.format_name = "--line-regex";
        }
        let record = &mut self.record;
        let (mut time, mut severity) = structured.unwrap_or_default();
        let payload = groups.name("payload").map(|found| found.as_str());
        if let Some(payload) = payload.or(structured.is_none().then_some(line)) {
            let is_whole_row = of_row.is_some() && record.payload == json::object(&record.fields);
            if structured.is_some() && !is_whole_row && record.payload != lines && record.payload != payload {
                record.fields.push("message", &record.payload);
            }
            payload.clone_into(&mut record.payload);
            record.payload.push_str(rest);
        }
        for name in pattern.capture_names().flatten() {
            let Some(value) = groups.name(name).map(|found| found.as_str()) else { continue };
            match name {
                "payload" => (),
                "time" => {
                    let read = |text: &str| self.times.read(text, context.now, context.before);
                    // Spark's dates can be read only with the century that its layout adds.
                    let with_century = |own: &str| read(own).filter(|_| own.strip_prefix("20") == Some(value));
                    let by_layout = || Head::of(lines, &self.times)?.read_time(lines, with_century)?;
                    time = read(value).or_else(by_layout).or(time);
                    self.counts.without_time = counts.without_time + u64::from(time.is_none());
                }
                "severity" => {
                    severity = severity::read(value).map(Severity::number).or(severity);
                    self.counts.without_severity = counts.without_severity + u64::from(severity.is_none());
                }
                "type" => short(value).clone_into(&mut record.r#type),
                "logger" => short(value).clone_into(&mut record.logger),
                "hostname" => record.hostname = Some(short(value).to_owned()).filter(|name| !name.is_empty()),
                "pid" => record.pid = value.trim().parse().ok(),
                field if record.fields.get(field) == Some(value) => (),
                field => record.fields.push_preferred(field, value),
            }
        }
        Some((time, severity))
    }

    /// Moves the record's fields into its columns.
    fn extract(&mut self, table: Option<&Table>, context: Context) -> columns::ColumnValues {
        let Parser { record, times, counts, keys, more, .. } = self;
        // A runtime's time is better than one without a zone.
        let runtime = context.is_in_container.then_some(context.now);
        let read = |text: &str| times.read_or(text, context.now, context.before, runtime);
        // The times of a W3C log are in UTC wherever it was written.
        let in_utc = |text: &str| table.filter(|table| table.is_w3c).and_then(|_| read(&format!("{text}Z")));
        let read_time = |text: &str| in_utc(text).or_else(|| read(text));
        let line = columns::Line {
            takes_logger: context.takes_logger,
            passed_at: context.is_dated.then_some(context.now),
            is_row: table.is_some(),
            is_of_pino: columns::is_of_pino(&record.fields),
        };
        let column_of = |key: &str, fields: &Fields| {
            let usual = table.and_then(|table| table.column_of(key)).or_else(|| line.column_of(key, fields));
            keys.choose(key, fields, usual)
        };
        more.keyless += u64::from(keys.named().any(|(key, _)| record.fields.get(key).is_none()));
        let found = columns::extract(record, line, column_of, read_time, counts);
        more.doubtful_scales += u64::from(found.has_doubtful_scale);
        access::complete(&mut record.fields);
        found
    }

    fn read_row(&mut self, table: &Table, lines: &str, context: Context) -> Option<Stated> {
        if table.read(lines, &mut self.record.fields).is_none() {
            self.more.misfits += 1;
            return None;
        }
        self.format_name = table.format();
        self.record.fields.remove_colours();
        self.needs_colours_removed = false;
        let found = self.extract(Some(table), context);
        let record = &mut self.record;
        let request = table.is_w3c.then(|| access::complete_w3c(&mut record.fields)).flatten();
        if !found.has_message {
            // Unlike the line, JSON is the same for any separator, and privacy rules for fields reach into it.
            record.payload = request.unwrap_or_else(|| json::object(&record.fields));
        }
        let of_cell = || found.has_message.then(|| self.inner.severity(&record.payload, &self.keys, &self.times))?;
        Some((found.time, found.severity.or_else(of_cell)))
    }

    fn read_json(&mut self, lines: &str, context: Context) -> Option<Stated> {
        lines.trim_ascii_start().starts_with('{').then_some(())?;
        // An object may span the lines, or be the first of them.
        let (first, rest) = split_first(lines);
        let mut as_json = |text: &str| json::flatten(text, &mut self.scratch, &mut self.record.fields);
        let rest = as_json(lines).map(|()| "").or_else(|| as_json(first).map(|()| rest))?;
        let found = self.extract(None, context);
        match found.has_message {
            true => self.record.payload.push_str(rest),
            false => lines.clone_into(&mut self.record.payload),
        }
        self.format_name = "json";
        self.needs_colours_removed = false;
        Some((found.time, found.severity))
    }

    /// Reads lines in a format that `format` allows, and says which it was.
    fn read_as(
        &mut self,
        format: Format,
        lines: &str,
        context: Context,
        shown: &mut Shown,
    ) -> Option<(Format, Stated)> {
        if let Some(stated) = format.allows(Format::Json).then(|| self.read_json(lines, context)).flatten() {
            return Some((Format::Json, stated));
        }
        let Parser { record, scratch, times, counts, keys, inner, format_name, .. } = self;
        let runtime = context.is_in_container.then_some(context.now);
        let read_time = |text: &str| times.read_or(text, context.now, context.before, runtime);
        let (first, rest) = split_first(lines);
        record.fields.clear();
        if format.allows(Format::Combined)
            && !context.has_layout
            && let Some(time) = combined::read(first, scratch, record)
        {
            let time = read_time(time);
            counts.without_time += u64::from(time.is_none());
            record.payload.push_str(rest);
            *format_name = "combined";
            return Some((Format::Combined, (time, None)));
        }
        record.fields.clear();
        if format.allows(Format::Syslog)
            && let Some(((time, priority), layout)) =
                syslog::read(first, format == Format::Syslog, context, times, record)
        {
            *shown = layout;
            // HAProxy usually logs through syslog.
            patterns::read(&record.payload, &mut record.fields);
            let stated = (time, priority.or_else(|| inner.unpack(record, keys, times)));
            record.payload.push_str(rest);
            *format_name = "syslog";
            return Some((Format::Syslog, stated));
        }
        if format.allows(Format::Combined)
            && let Some(matched) = patterns::read(&without_colours(lines), &mut record.fields)
        {
            let read_stated =
                |time: &str| if matched.is_utc { read_time(&format!("{time}Z")) } else { read_time(time) };
            let stated = matched.time.and_then(read_stated);
            let time = stated.filter(|time| !time.is_local).or_else(|| read_time(matched.epoch?)).or(stated);
            counts.without_time += u64::from(matched.time.is_some() && time.is_none());
            lines.clone_into(&mut record.payload);
            *format_name = matched.name;
            return Some((Format::Combined, (time, None)));
        }
        format.allows(Format::Logfmt).then_some(())?;
        // structlog writes a value that is true as its bare key.
        let allows_flags = format == Format::Logfmt || first.starts_with("event=") || first.contains(" event=");
        logfmt::read(first, allows_flags, scratch, &mut record.fields)?;
        let has_named_key = keys.named().any(|(key, _)| record.fields.get(key).is_some());
        (format == Format::Logfmt || has_named_key || columns::has_any(&record.fields)).then_some(())?;
        // The line is no payload, not even without a message: privacy rules for fields would not cover it.
        record.payload.clear();
        *format_name = "logfmt";
        record.fields.remove_colours();
        self.needs_colours_removed = false;
        let found = self.extract(None, context);
        self.record.payload.push_str(&without_colours(rest));
        Some((Format::Logfmt, (found.time, found.severity)))
    }

    /// Keeps the lines whole. They state a time and severity at their start, or inherit them.
    fn read_plain(&mut self, text: &Text, head: Option<Head>, previous: &mut Previous, context: Context) -> Stated {
        self.format_name = "text";
        self.record.fields.clear();
        self.record.payload.clone_from(&text.lines);
        let first = text.first_line();
        let has_pattern = self.pattern.is_some();
        self.counts.unmatched += u64::from(has_pattern);
        if self.format == Format::Lines && !has_pattern {
            return (None, None);
        }
        let has_more_lines = text.lines.contains('\n');
        // A layout may span two lines.
        let is_open = has_more_lines && head.is_some_and(|head| head.severity.is_none());
        let head = if is_open { Head::of(&text.lines, &self.times) } else { head };
        let head = head.filter(|_| self.format != Format::Lines);
        let is_message = head.is_some();
        let severity = head.and_then(|head| previous.shown.severity(&head));
        previous.in_stack_trace = !is_message && (previous.in_stack_trace || trace::is_part(first));
        let is_expected = context.is_in_container || matches!(self.format, Format::Auto | Format::Lines);
        self.counts.unparsed += u64::from(!is_expected && !previous.in_stack_trace && !first.is_empty());
        // A runtime's time is better than one that may lack its zone.
        let read_time = |time: &str| self.times.read(time, context.now, context.before);
        let time = head.filter(|_| !context.is_in_container).and_then(|head| head.read_time(&text.lines, read_time));
        self.counts.without_time += u64::from(matches!(time, Some(None)));
        let time = time.flatten();
        if let Some((head, local)) = head.zip(time.filter(|time| time.is_local)) {
            let with_offset = head.time_with_doubtful_offset(&text.lines).and_then(|time| read_time(&time));
            self.more.doubtful_offsets += u64::from(with_offset.is_some_and(|other| other.micros != local.micros));
            let other_order = head.time_with_day_first(&text.lines).and_then(|time| read_time(&time));
            let likelier = local.micros + 1..=self.times.latest(context.now);
            self.more.doubtful_orders += u64::from(other_order.is_some_and(|other| likelier.contains(&other.micros)));
        }
        let inherited = previous.timestamp.map(|micros| Time { micros, is_local: false });
        let inherited = inherited.filter(|_| !is_message && !context.is_in_container);
        if is_message {
            previous.timestamp = time.map(|time| time.micros);
            // Go's `log`, and many a script, write no level even for a panic.
            let implied = || trace::has_stack_trace(split_first(&text.lines).1).then_some(Severity::ERROR);
            // `kubectl logs --timestamps` puts its time before a program's whole line.
            let inner = || {
                let (time, line) = text.lines.split_once(' ')?;
                (time.ends_with('Z')).then(|| self.inner.severity(line, &self.keys, &self.times))?
            };
            previous.severity =
                severity.map(Severity::number).or_else(inner).or_else(|| implied().map(Severity::number));
        } else if self.format != Format::Lines && trace::is_failure(first, split_first(&text.lines).1) {
            previous.severity = Some(previous.severity.unwrap_or(u8::MAX).min(Severity::ERROR.number()));
            previous.in_stack_trace = true;
        } else if !has_pattern && !previous.in_stack_trace {
            previous.severity = None;
            return (inherited.filter(|_| first.is_empty()), None);
        }
        let stated = (time.or(inherited), previous.severity.filter(|_| is_message || previous.in_stack_trace));
        // Where lines are joined, the stack trace has ended with this record.
        previous.in_stack_trace &= matches!(self.multiline, Multiline::Off);
        stated
    }
}
