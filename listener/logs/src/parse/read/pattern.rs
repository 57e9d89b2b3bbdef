//! Reads a line with the user's regular expression, whose named groups become columns and fields.
//!
//! ```text
//! ^(?<time>\S+) (?<severity>\w+) (?<user>\w+): (?<payload>.*)
//! 2025-03-04T05:06:07Z WARN ann: slow     =>   a warning at that time, payload "slow", fields {user: ann}
//! ```
use super::inner::Outer;
use crate::parse::head::Head;
use crate::parse::table::Table;
use crate::parse::time::Moment;
use crate::parse::{Context, Counts, Format, Parser, Stated, has_names, json, severity, short, split_first};
use metlog_model::wire::Severity;

impl Parser {
    /// Reads lines that the user's pattern matches, and returns their time and severity, or `None` if there is no
    /// match. If the lines are also a JSON object or a row of `table`, the groups are added to the fields of that
    /// *structured* line, and take precedence over them.
    ///
    /// Matches the pattern, reads any structured line, chooses the payload, and then stores the other groups. The
    /// caller has taken `pattern` out of the parser, so that the parser can be borrowed mutably.
    pub(super) fn read_pattern(
        &mut self,
        pattern: &regex::Regex,
        format: Format,
        lines: &str,
        table: Option<&Table>,
        container: Option<&str>,
        context: Context<'_>,
    ) -> Option<Stated> {
        // The further lines of a row are inside its cells, so they are not split off as a continuation.
        let (first, rest) = if table.is_some() { (lines, "") } else { split_first(lines) };
        // A pattern may be written for the first line, or for all of them.
        let whole = if rest.is_empty() { None } else { captures_to_end(pattern, lines) };
        let (groups, line, rest) = match whole {
            Some(groups) => (groups, lines, ""),
            None => (pattern.captures(first)?, first, rest),
        };

        // The groups may supply a time or severity that the structured line lacks, and then correct these counts.
        let counts_before = self.counts;
        let from_row = table.and_then(|table| self.read_row(table, lines, context));
        // The groups are captured from the raw line, which still has its colour codes.
        self.needs_colours_removed = true;
        let takes_json = format.allows(Format::Json) && has_names(pattern);
        let structured = from_row.or_else(|| if takes_json { self.read_json(lines, context) } else { None });
        if structured.is_some() {
            // The line's own keys must not replace the container's logger and host.
            self.assign_to(container);
        } else {
            self.record.fields.clear();
            self.format_name = "--line-regex";
        }

        // The payload is the group `payload`, or else the text of a structured line, or else the line.
        let record = &mut self.record;
        let payload = groups.name("payload").map(|found| found.as_str());
        let new_payload = if payload.is_none() && structured.is_none() { Some(line) } else { payload };
        if let Some(payload) = new_payload {
            // A row without a text has its fields as JSON for a payload. Build that JSON again to recognise the case.
            if from_row.is_some() {
                json::write_object(&record.fields, &mut self.scratch);
            }
            let is_whole_row = from_row.is_some() && record.payload == self.scratch;
            // Keep a structured line's own text as a field, unless that text is only the whole line or row again.
            if structured.is_some() && !is_whole_row && record.payload != lines && record.payload != payload {
                record.fields.push("message", &record.payload);
            }
            payload.clone_into(&mut record.payload);
            record.payload.push_str(rest);
        }

        let stated = structured.unwrap_or_default();
        let (time, mut severity) = self.apply_groups(pattern, &groups, lines, stated, &counts_before, context);

        // A payload that the pattern has cut out may be another program's line, with a level of its own.
        if payload.is_some() && severity.is_none() && format != Format::Lines {
            severity = self.unpack(Outer::Dated, context).1;
        }
        Some((time, severity))
    }

    /// Stores each group but `payload` in a column or a field. Returns the time and severity of the groups, or else
    /// those that a structured line has `stated`. `counts_before` are the counts before that line was read.
    fn apply_groups(
        &mut self,
        pattern: &regex::Regex,
        groups: &regex::Captures<'_>,
        lines: &str,
        stated: Stated,
        counts_before: &Counts,
        context: Context<'_>,
    ) -> Stated {
        let record = &mut self.record;
        let (mut time, mut severity) = stated;
        for name in pattern.capture_names().flatten() {
            let Some(value) = groups.name(name).map(|found| found.as_str()) else { continue };
            match name {
                "payload" => (),
                "time" => {
                    // The user has said where the time is, so not even a container runtime's time is `better`.
                    let moment = Moment { better: None, ..context.moment() };
                    // A date such as `25/03/04` is ambiguous, but a known logger's layout may imply its order.
                    let by_layout = || {
                        let order = Head::from_layouts(lines, &self.times)?.usual_order();
                        self.times.stamp(value, Moment { order, ..moment })
                    };
                    time = self.times.stamp(value, moment).or_else(by_layout).or(time);
                    self.counts.without_time = counts_before.without_time + u64::from(time.is_none());
                    // A time of day without a date may be given its date later.
                    self.clock = if time.is_none() { self.times.clock(value) } else { None };
                }
                "severity" => {
                    let scaled = || self.keys.severity_scale?.read(value.trim().parse().ok()?);
                    severity = scaled().or_else(|| severity::read(value)).map(Severity::number).or(severity);
                    self.counts.without_severity = counts_before.without_severity + u64::from(severity.is_none());
                }
                "type" => short(value).clone_into(&mut record.r#type),
                "logger" => short(value).clone_into(&mut record.logger),
                "hostname" => record.hostname = Some(short(value).to_owned()).filter(|name| !name.is_empty()),
                "pid" => record.pid = value.trim().parse().ok(),
                field if record.fields.get(field) == Some(value) => (),
                field => record.fields.push_preferred(field, value),
            }
        }
        (time, severity)
    }
}

/// The pattern's groups, if its match reaches the end of `lines`.
fn captures_to_end<'l>(pattern: &regex::Regex, lines: &'l str) -> Option<regex::Captures<'l>> {
    pattern.captures(lines).filter(|groups| groups.get(0).is_some_and(|whole| whole.end() == lines.len()))
}
