//! Fills a parser's record from a line in a known format: a table's row, JSON, an access log, syslog or logfmt.
//!
//! Each method returns the line's time and severity, or `None` if the line is not in that format. Where a message has
//! several lines, the `first` is parsed, and the `rest` is appended to the payload.
use super::inner::Outer;
use crate::parse::access::{self, combined, patterns};
use crate::parse::head::{Shown, without_colours};
use crate::parse::table::Table;
use crate::parse::time::Moment;
use crate::parse::{Context, Format, Parser, Stated, columns, json, logfmt, split_first, syslog};

impl Parser {
    /// Tries each format that `format` allows. Returns the format that matched, with the line's time and severity. A
    /// syslog line updates `shown`, the layout that the file's lines have shown so far.
    pub(super) fn read_as(
        &mut self,
        format: Format,
        lines: &str,
        context: Context<'_>,
        shown: &mut Shown,
    ) -> Option<(Format, Stated)> {
        if format.allows(Format::Json)
            && let Some(stated) = self.read_json(lines, context)
        {
            return Some((Format::Json, stated));
        }
        let (first, rest) = split_first(lines);
        self.record.fields.clear();
        if format.allows(Format::Combined)
            && !context.has_layout
            && let Some(stated) = self.read_combined(first, rest, context)
        {
            return Some((Format::Combined, stated));
        }
        self.record.fields.clear();
        if format.allows(Format::Syslog)
            && let Some(stated) = self.read_syslog(first, rest, format == Format::Syslog, context, shown)
        {
            return Some((Format::Syslog, stated));
        }
        if format.allows(Format::Combined)
            && let Some(stated) = self.read_other_access_log(lines, context)
        {
            return Some((Format::Combined, stated));
        }
        if format.allows(Format::Logfmt)
            && let Some(stated) = self.read_logfmt(first, rest, format == Format::Logfmt, context)
        {
            return Some((Format::Logfmt, stated));
        }
        None
    }

    /// Reads a request in the format of Apache and nginx.
    #[inline]
    fn read_combined(&mut self, first: &str, rest: &str, context: Context<'_>) -> Option<Stated> {
        let time = combined::read(first, &mut self.scratch, &mut self.record)?;
        let time = self.last_time.read(time, &self.times, context.moment());
        self.counts.without_time += u64::from(time.is_none());
        self.record.payload.push_str(rest);
        self.format_name = "combined";
        Some((time, None))
    }

    /// Reads a syslog line, and the program's own line in its text. `is_certain` says that the user chose this format.
    fn read_syslog(
        &mut self,
        first: &str,
        rest: &str,
        is_certain: bool,
        context: Context<'_>,
        shown: &mut Shown,
    ) -> Option<Stated> {
        let record = &mut self.record;
        let ((time, priority), layout) = syslog::read(first, is_certain, context, &self.times, record)?;
        *shown = layout;
        record.payload.push_str(rest);
        self.format_name = "syslog";

        // The text after the header may be a program's own line. That line's time is used only if neither the header
        // nor a runtime or shipper (`is_dated`) gives one.
        let needs_time = time.is_none() && !context.is_dated;
        let outer = if needs_time { Outer::Undated } else { Outer::Dated };
        let (inner_time, severity) = self.read_syslog_text(priority, outer, context);
        Some((if needs_time { inner_time } else { time }, severity))
    }

    /// Reads a request that one of the built-in `patterns` matches, such as a load balancer's.
    fn read_other_access_log(&mut self, lines: &str, context: Context<'_>) -> Option<Stated> {
        let plain = without_colours(lines);
        let matched = patterns::read(&plain, &mut self.groups, &mut self.record.fields)?;
        let moment = Moment { is_utc: matched.is_utc, ..context.moment() };
        let written = matched.time.and_then(|time| self.times.stamp(time, moment));
        // Seconds since 1970 are better than a time without a zone.
        let from_epoch = || self.times.stamp(matched.epoch?, context.moment());
        let time = written.filter(|time| !time.is_local).or_else(from_epoch).or(written);
        self.counts.without_time += u64::from(matched.time.is_some() && time.is_none());
        lines.clone_into(&mut self.record.payload);
        self.format_name = matched.name;
        Some((time, None))
    }

    /// Reads `key=value` pairs. Unless `is_certain` says that the user chose this format, one of the keys must be
    /// typical of a logger, or be named by the user.
    fn read_logfmt(&mut self, first: &str, rest: &str, is_certain: bool, context: Context<'_>) -> Option<Stated> {
        let record = &mut self.record;
        // structlog writes a true value as a bare key.
        let allows_flags = is_certain || first.starts_with("event=") || first.contains(" event=");
        logfmt::read(first, allows_flags, &mut self.scratch, &mut record.fields)?;
        let has_named_key = self.keys.named().any(|(key, _)| record.fields.get(key).is_some());
        if !is_certain && !has_named_key && !columns::has_any(&record.fields) {
            return None;
        }
        // Never use the line as the payload, even without a message key: privacy rules for fields would not cover it.
        record.payload.clear();
        record.fields.remove_colours();
        self.format_name = "logfmt";
        self.needs_colours_removed = false;
        let found = self.extract(None, &without_colours(rest), context);
        Some((found.time, found.severity))
    }

    /// Reads a row of the current table. Counts the line, and returns `None`, if it does not fit the header.
    pub(super) fn read_row(&mut self, table: &Table, lines: &str, context: Context<'_>) -> Option<Stated> {
        if table.read(lines, &mut self.record.fields).is_none() {
            self.more.misfits += 1;
            return None;
        }
        self.format_name = table.format();
        self.record.fields.remove_colours();
        self.needs_colours_removed = false;
        // `extract` moves the time, the severity and the text from the fields into the record's columns.
        let found = self.extract(Some(table), "", context);
        let record = &mut self.record;
        // A row without a text gets its request as the payload, if the table is a W3C access log.
        let request = if table.is_w3c { access::complete_w3c(&mut record.fields, &mut self.scratch) } else { None };
        match request {
            _ if found.has_message => (),
            Some(request) => request.clone_into(&mut record.payload),
            // Use JSON as the payload: unlike the line, it is the same for any separator, and privacy rules for fields
            // apply to it.
            None => json::write_object(&record.fields, &mut record.payload),
        }
        Some((found.time, found.severity))
    }

    /// Reads a JSON object. If the object has no key for the text, the payload is the whole line.
    pub(super) fn read_json(&mut self, lines: &str, context: Context<'_>) -> Option<Stated> {
        if !lines.trim_ascii_start().starts_with('{') {
            return None;
        }
        // The object may span all the lines, or only the first.
        let mut as_json = |text: &str| json::flatten(text, &mut self.scratch, &mut self.record.fields);
        let rest = if as_json(lines).is_some() {
            ""
        } else {
            let (first, rest) = split_first(lines);
            as_json(first)?;
            rest
        };
        let found = self.extract(None, rest, context);
        if !found.has_message {
            lines.clone_into(&mut self.record.payload);
        }
        self.format_name = "json";
        self.needs_colours_removed = false;
        Some((found.time, found.severity))
    }
}
