//! Fills a parser's record from text that is not Metlog JSON. Tries the user's pattern, then the current table, then
//! the allowed formats, and finally keeps the text as it is.
mod clues;
mod inner;
mod keyed;
mod message;
mod observed;
mod repeated;
mod times;
pub mod unpacked;

pub use inner::Inner;
pub use observed::{Keyed, Observed};
pub use repeated::{LastKeys, LastTime};

use super::access::{self, combined, patterns};
use super::head::{Head, Shown, without_colours};
use super::options::{Format, Multiline};
use super::table::Table;
use super::time::{Moment, Stamp};
use super::{Context, Parser, Previous, Source, Stated, Text, has_names, short, split_first};
use super::{columns, container, json, logfmt, severity, syslog, trace};
use clues::Found;
use inner::Outer;
use metlog_model::wire::Severity;
use std::borrow::Cow;

/// How many of the first lines are examined for [`Parser::suggestion`].
const EXAMINED_LINES: u64 = 10;

impl Parser {
    /// Fills the record. `now` is the runtime's time if the text has one.
    fn read(&mut self, text: &Text, source: &Source, previous: &mut Previous, now: i64) -> Found {
        let is_in_container = text.runtime_time().is_some();
        let container = text.container(source).filter(|_| self.format != Format::Lines);
        let takes_logger = self.logger.is_none() && container.is_none() && !source.is_name_configured;
        let before = previous.timestamp;
        let shown = previous.shown;
        let has_layout = text.head.is_some_and(|head| !head.is_placed());
        let plan = &source.plan;
        let is_dated = is_in_container || self.is_dated;
        let context = Context { now, before, is_in_container, is_dated, shown, has_layout, takes_logger, plan };
        if self.is_verbatim() && self.counts.texts <= EXAMINED_LINES && self.suggestion.is_none() {
            self.suggestion = self.suggest(&text.lines, context);
        }
        self.needs_colours_removed = !self.is_verbatim();
        // With Compose prefixes, the previous message may be from another container.
        previous.severity.take_if(|_| text.prefix.is_some());
        let record = &mut self.record;
        short(&self.r#type).clone_into(&mut record.r#type);
        short(self.logger.as_deref().or(container).unwrap_or(&source.name)).clone_into(&mut record.logger);
        // An empty host name stands for `None` while the line is read, so that its buffer is reused.
        if let Some(hostname) = &mut record.hostname {
            hostname.clear();
        }
        self.number = None;
        self.clock = None;
        self.is_keyed = false;
        self.is_severity_inferred = false;
        if let Some(observed) = &mut self.observed {
            observed.push(Observed::default());
        }
        record.pid = None;
        record.env_version = None;
        record.tokens.clear();
        let format = if is_in_container { Format::Auto } else { self.format };
        let table = source.table.as_ref().filter(|_| self.reads_tables());
        let invalid_times = self.counts.without_time;
        let unknown_severities = self.counts.without_severity;
        let matched = self.read_pattern(format, &text.lines, table, container, context);
        let stated = matched.or_else(|| self.read_row(table?, &text.lines, context)).or_else(|| {
            let (_, stated) = self.read_as(format, &text.lines, context, &mut previous.shown)?;
            self.assign_to(container);
            Some(stated)
        });
        // The joiner does not look for a head in the lines of a table.
        let head = if table.is_some() && stated.is_none() {
            Head::with_places(&text.lines, &self.times, &context.plan.places)
        } else {
            text.head
        };
        let (time, severity) = stated.unwrap_or_else(|| self.read_plain(text, head, previous, context));
        // A line of pairs may have its time inside a value, as auditd's lines do.
        let placed = head.filter(|head| head.is_placed() && stated.is_some());
        let time = time.or_else(|| self.time_in_head(placed?, &text.lines, context));
        let may_have_pairs = time.is_none()
            && !is_dated
            && !head.is_some_and(|head| head.has_time())
            && matches!(self.format_name, "text" | "syslog");
        let paired = if may_have_pairs { self.time_in_pairs(&text.lines, context) } else { None };
        let mut time = time.or(paired);
        let clock = if time.is_none() && !is_dated { self.find_clock(head, &text.lines) } else { None };
        if let Some(stamp) = clock.and_then(|clock| self.date_clock(clock, source, previous, context)) {
            self.counts.without_time = invalid_times;
            time = Some(stamp);
        }
        let is_own = stated.is_some() || head.is_some() || paired.is_some() || plan.has_json_after_header;
        self.record.hostname.take_if(|name| name.is_empty());
        self.count_guesses(time, context);
        if let Some(observed) = self.observed.as_mut().and_then(|all| all.last_mut()) {
            *observed = Observed {
                line: text.first_line().to_owned(),
                head,
                format: self.format_name,
                time: time.filter(|_| is_own),
                severity: severity.filter(|_| is_own),
                has_clock: clock.is_some(),
                number: self.number,
                is_in_container,
                keyed: observed.keyed.take(),
                pairs: observed.pairs.take(),
            };
        }
        let timestamp = time.map(|time| time.micros);
        if stated.is_some() {
            *previous = Previous { timestamp, severity, in_stack_trace: false, ..*previous };
        }
        self.is_local = time.is_some_and(|time| time.is_local);
        self.seen.last_time = time.filter(|_| is_own);
        if let (Some(days), Some(dated)) = (&mut self.days, self.seen.last_time.filter(|time| !time.lacks_date)) {
            days.push_dated(dated.micros);
        }
        self.record.timestamp = self.timestamp(timestamp, invalid_times, previous, context);
        self.record.severity = severity.unwrap_or(Severity::default().number());
        // Colour codes would split the words that people search for.
        if self.needs_colours_removed {
            self.record.fields.remove_colours();
            if let Cow::Owned(payload) = without_colours(&self.record.payload) {
                self.record.payload = payload;
            }
        }
        let has_level = severity.is_some() && !self.is_severity_inferred;
        let is_counted = self.counts.without_severity > unknown_severities;
        self.more.with_level += u64::from(has_level);
        self.more.without_level += u64::from(severity.is_none() && !is_counted && !text.lines.is_empty());
        Found { head, time, lacks_time: time.is_none() && !is_dated, lacks_level: !has_level }
    }

    /// Counts the line if its order of date or its scale of levels had to be guessed.
    fn count_guesses(&mut self, time: Option<Stamp>, context: Context<'_>) {
        let plan = context.plan;
        if let Some((date, _)) = time.and_then(|time| time.unordered) {
            let is_known = plan.order.is_some_and(|order| !order.is_guess && date.read(order.value).is_some());
            self.more.doubtful_orders += u64::from(!is_known && date.certain().is_none());
        }
        if let Some(number) = self.number.filter(|number| number.scale_is_undecided) {
            let is_known = number.scale.is_some() && plan.scale.is_some_and(|scale| !scale.is_guess);
            self.more.doubtful_scales += u64::from(!is_known);
        }
    }

    /// Parses the inner line that the record's payload contains.
    fn unpack(&mut self, outer: Outer, context: Context<'_>) -> Stated {
        let found = self.inner.unpack(&mut self.record, outer, &self.keys, &self.times, context);
        self.number = found.number.or(self.number);
        (found.time, found.severity)
    }

    /// Reads the time of a head, and counts the line if that time is invalid or doubtful.
    fn time_in_head(&mut self, head: Head, lines: &str, context: Context<'_>) -> Option<Stamp> {
        // A runtime's time is better than one that may lack its zone.
        if context.is_in_container {
            return None;
        }
        let moment = Moment { order: context.moment().order.or(head.usual_order()), ..context.moment() };
        let read_time = |time: &str| self.times.stamp(time, moment);
        let is_number = |time: &str| head.is_placed() && time.bytes().all(|byte| byte.is_ascii_digit());
        let (time, is_number) = head.read_time(lines, |time| (read_time(time), is_number(time)))?;
        self.counts.without_time += u64::from(time.is_none());
        self.more.doubtful_times += u64::from(is_number);
        if let Some(local) = time.filter(|time| time.is_local) {
            let with_offset = head.time_with_doubtful_offset(lines).and_then(|time| read_time(&time));
            self.more.doubtful_offsets += u64::from(with_offset.is_some_and(|other| other.micros != local.micros));
        }
        time
    }

    /// Restores the container's logger and host, which the contents of a line must not replace.
    pub(super) fn assign_to(&mut self, container: Option<&str>) {
        if let Some(container) = container {
            self.record.assign(short(self.logger.as_deref().unwrap_or(container)), None);
        }
    }

    /// Detects the format of a line, for [`Parser::suggestion`]. Leaves the counters unchanged.
    fn suggest(&mut self, line: &str, context: Context<'_>) -> Option<Format> {
        let mut copy = crate::lines::Line { text: line.to_owned(), ..Default::default() };
        if container::unwrap(&mut copy, Format::Auto, &mut self.scratch, &mut self.record.fields).is_some() {
            return Some(if line.starts_with('{') { Format::Docker } else { Format::Cri });
        }
        let tally = self.tally();
        let found = self.read_as(Format::Auto, line, context, &mut Shown::Nothing);
        self.reset_to(tally);
        found.map(|(format, _)| format)
    }

    /// Reads lines that the user's pattern matches. The groups are added to the fields of a JSON object or a row, and
    /// take precedence over them.
    fn read_pattern(
        &mut self,
        format: Format,
        lines: &str,
        table: Option<&Table>,
        container: Option<&str>,
        context: Context<'_>,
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
        context: Context<'_>,
    ) -> Option<Stated> {
        // The further lines of a row are inside its cells, so they are not split off as a continuation.
        let (first, rest) = if table.is_some() { (lines, "") } else { split_first(lines) };
        // A pattern may be written for the first line, or for all of them.
        let whole = || pattern.captures(lines).filter(|all| all.get(0).is_some_and(|all| all.end() == lines.len()));
        let whole = if rest.is_empty() { None } else { whole() };
        let (groups, line, rest) = match whole {
            Some(groups) => (groups, lines, ""),
            None => (pattern.captures(first)?, first, rest),
        };
        let counts = self.counts;
        let from_row = table.and_then(|table| self.read_row(table, lines, context));
        // The groups are captured from the raw line, which still has its colour codes.
        self.needs_colours_removed = true;
        let takes_json = format.allows(Format::Json) && has_names(pattern);
        let structured = from_row.or_else(|| if takes_json { self.read_json(lines, context) } else { None });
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
            if from_row.is_some() {
                json::write_object(&record.fields, &mut self.scratch);
            }
            let is_whole_row = from_row.is_some() && record.payload == self.scratch;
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
                    let moment = Moment { better: None, ..context.moment() };
                    let by_layout = || {
                        let order = Head::from_layouts(lines, &self.times)?.usual_order();
                        self.times.stamp(value, Moment { order, ..moment })
                    };
                    time = self.times.stamp(value, moment).or_else(by_layout).or(time);
                    self.counts.without_time = counts.without_time + u64::from(time.is_none());
                    self.clock = if time.is_none() { self.times.clock(value) } else { None };
                }
                "severity" => {
                    let scaled = || self.keys.severity_scale?.read(value.trim().parse().ok()?);
                    severity = scaled().or_else(|| severity::read(value)).map(Severity::number).or(severity);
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
        if payload.is_some() && severity.is_none() && format != Format::Lines {
            severity = self.unpack(Outer::Dated, context).1;
        }
        Some((time, severity))
    }

    fn read_row(&mut self, table: &Table, lines: &str, context: Context<'_>) -> Option<Stated> {
        if table.read(lines, &mut self.record.fields).is_none() {
            self.more.misfits += 1;
            return None;
        }
        self.format_name = table.format();
        self.record.fields.remove_colours();
        self.needs_colours_removed = false;
        let found = self.extract(Some(table), "", context);
        let record = &mut self.record;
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

    fn read_json(&mut self, lines: &str, context: Context<'_>) -> Option<Stated> {
        if !lines.trim_ascii_start().starts_with('{') {
            return None;
        }
        // The object may span all the lines, or only the first.
        let mut as_json = |text: &str| json::flatten(text, &mut self.scratch, &mut self.record.fields);
        let rest = as_json(lines).map(|()| "").or_else(|| {
            let (first, rest) = split_first(lines);
            as_json(first).map(|()| rest)
        })?;
        let found = self.extract(None, rest, context);
        if !found.has_message {
            lines.clone_into(&mut self.record.payload);
        }
        self.format_name = "json";
        self.needs_colours_removed = false;
        Some((found.time, found.severity))
    }

    /// Tries each format that `format` allows. Returns the format that matched, with the line's time and severity.
    fn read_as(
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
        let Parser { record, scratch, times, counts, keys, groups, format_name, last_time, .. } = self;
        let read_time = |text: &str| times.stamp(text, context.moment());
        let (first, rest) = split_first(lines);
        record.fields.clear();
        if format.allows(Format::Combined)
            && !context.has_layout
            && let Some(time) = combined::read(first, scratch, record)
        {
            let time = last_time.read(time, times, context.moment());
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
            patterns::read(&record.payload, groups, &mut record.fields);
            record.payload.push_str(rest);
            *format_name = "syslog";
            let needs_time = time.is_none() && !context.is_dated;
            let (inner_time, inner) = self.unpack(if needs_time { Outer::Undated } else { Outer::Dated }, context);
            let time = time.or(inner_time.filter(|_| needs_time));
            // Programs that forward output to syslog give every line one of these priorities, so the inner level wins.
            let is_default = |it: &u8| [Severity::NOTICE, Severity::INFORMATIONAL].map(Severity::number).contains(it);
            return Some((Format::Syslog, (time, priority.filter(|it| !is_default(it)).or(inner).or(priority))));
        }
        if format.allows(Format::Combined)
            && let Some(matched) = patterns::read(&without_colours(lines), groups, &mut record.fields)
        {
            let read_stated = |time: &str| times.stamp(time, Moment { is_utc: matched.is_utc, ..context.moment() });
            let stated = matched.time.and_then(read_stated);
            let time = stated.filter(|time| !time.is_local).or_else(|| read_time(matched.epoch?)).or(stated);
            counts.without_time += u64::from(matched.time.is_some() && time.is_none());
            lines.clone_into(&mut record.payload);
            *format_name = matched.name;
            return Some((Format::Combined, (time, None)));
        }
        if !format.allows(Format::Logfmt) {
            return None;
        }
        // structlog writes a true value as a bare key.
        let allows_flags = format == Format::Logfmt || first.starts_with("event=") || first.contains(" event=");
        logfmt::read(first, allows_flags, scratch, &mut record.fields)?;
        let has_named_key = keys.named().any(|(key, _)| record.fields.get(key).is_some());
        if format != Format::Logfmt && !has_named_key && !columns::has_any(&record.fields) {
            return None;
        }
        // Never use the line as the payload, even without a message key: privacy rules for fields would not cover it.
        record.payload.clear();
        *format_name = "logfmt";
        record.fields.remove_colours();
        self.needs_colours_removed = false;
        let found = self.extract(None, &without_colours(rest), context);
        Some((Format::Logfmt, (found.time, found.severity)))
    }

    /// Keeps the lines whole as the payload. The time and severity come from the head, or from the previous message.
    fn read_plain(&mut self, text: &Text, head: Option<Head>, previous: &mut Previous, context: Context<'_>) -> Stated {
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
        let head = if is_open { Head::with_places(&text.lines, &self.times, &context.plan.places) } else { head };
        let head = head.filter(|_| self.format != Format::Lines);
        let after_time = head.and_then(|head| head.after_leading_time(&text.lines));
        let json = if context.plan.has_json_after_header { json::start_in(first) } else { None };
        let json = json.filter(|at| Some(*at) != after_time).map(|at| self.unpack(Outer::Header(at), context));
        let (inner_time, inner_severity) = json.unwrap_or_default();
        let is_message = head.is_some() || json.is_some();
        self.is_severity_inferred = !is_message;
        let severity = head.and_then(|head| previous.shown.severity(&head));
        previous.in_stack_trace = !is_message && (previous.in_stack_trace || trace::is_part(first));
        let is_expected = context.is_in_container || matches!(self.format, Format::Auto | Format::Lines);
        self.counts.unparsed += u64::from(!is_expected && !previous.in_stack_trace && !first.is_empty());
        let time = head.and_then(|head| self.time_in_head(head, &text.lines, context));
        let time = time.or(inner_time.filter(|_| !context.is_in_container));
        let inherited = previous.timestamp.map(Stamp::new);
        let inherited = inherited.filter(|_| !is_message && !context.is_in_container);
        if is_message {
            previous.timestamp = time.map(|time| time.micros);
            // Go's `log` and many scripts write no level, even for a panic.
            let implied = || trace::has_stack_trace(split_first(&text.lines).1).then_some(Severity::ERROR);
            // `kubectl logs --timestamps` puts its time before a program's whole line.
            let is_structured =
                |at: &usize| ["{", "level=", "time=", "ts="].iter().any(|it| text.lines[*at..].starts_with(it));
            let rest = after_time.filter(|at| json.is_none() && (severity.is_none() || is_structured(at)));
            let inner = rest.and_then(|at| self.unpack(Outer::Text(at), context).1);
            let stated = inner.or(severity.map(Severity::number)).or(inner_severity);
            let stated = stated.or_else(|| severity::from_cisco_tag(first).map(Severity::number));
            previous.severity = stated.or_else(|| implied().map(Severity::number));
            self.is_severity_inferred = stated.is_none();
        } else if self.format != Format::Lines && trace::is_failure(first, split_first(&text.lines).1) {
            previous.severity = Some(previous.severity.unwrap_or(u8::MAX).min(Severity::ERROR.number()));
            previous.in_stack_trace = true;
        } else if !has_pattern && !previous.in_stack_trace {
            previous.severity = None;
            return (inherited.filter(|_| first.is_empty()), None);
        }
        let stated = (time.or(inherited), previous.severity.filter(|_| is_message || previous.in_stack_trace));
        // If lines are joined, the stack trace has ended with this record.
        previous.in_stack_trace &= matches!(self.multiline, Multiline::Off);
        stated
    }
}
