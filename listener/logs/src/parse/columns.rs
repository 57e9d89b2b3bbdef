//! Finds the columns of a message among the fields of a structured logger.
use super::counts::Counts;
use super::severity::Scale;
use super::time::Stamp;
use super::{severity, short};
use crate::lines::LINE_BYTES_MAX;
use crate::record::{Fields, Record};
use metlog_formats::syslog::zones;
use metlog_model::time::HOUR;
use metlog_model::wire::Severity;
use std::borrow::Cow;
use std::ops::RangeInclusive;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Column {
    Time,
    Severity,
    Message,
    Logger,
    Hostname,
    Pid,
    TraceId,
    SpanId,
}

pub const COLUMNS: usize = Column::SpanId as usize + 1;
/// The rank of keys that applications use for other things too, so that an unreadable value is no mistake.
const AMBIGUOUS: u8 = 9;
const SEVERITY_NUMBERS: [&str; 3] = ["severity_number", "severityNumber", "SeverityNumber"];
/// When a line can have been written, from the time at which another program passed it on. Anything else is the time of
/// a booking, or a duration. A day allows for any time zone.
const PLAUSIBLE: RangeInclusive<i64> = -20 * 365 * 24 * HOUR..=24 * HOUR;
/// The columns that have a severity in some tables, and something else in others.
const SEVERITY_OR_OTHER: [&str; 6] = ["status", "type", "entrytype", "eventtype", "logtype", "messagetype"];

/// What is known about a structured line as a whole.
#[derive(Debug, Clone, Copy)]
pub struct Line {
    /// Nothing has named the logger better than the line itself can.
    pub takes_logger: bool,
    /// The time that a shipper or runtime gives it. A doubtful time of its own then stays a field.
    pub passed_at: Option<i64>,
    /// It is a row of a table.
    pub is_row: bool,
    /// What [`is_of_pino`] says of its fields.
    pub is_of_pino: bool,
    /// The scale of levels that the user has named …
    pub named_scale: Option<Scale>,
    /// … and that of the file's plan.
    pub planned_scale: Option<Scale>,
}

/// A level that is a number.
#[derive(Debug, Clone, Copy)]
pub struct Numbered {
    pub value: i32,
    /// `None` if it is on no scale that is known for the line.
    pub scale: Option<Scale>,
    /// Neither the user nor the line's keys say what its scale is.
    pub is_open: bool,
}

impl Line {
    pub fn new(fields: &Fields, named_scale: Option<Scale>, planned_scale: Option<Scale>) -> Line {
        let is_of_pino = is_of_pino(fields);
        Line { takes_logger: false, passed_at: None, is_row: false, is_of_pino, named_scale, planned_scale }
    }

    fn severity(self, key: &str, value: &str, fields: &Fields) -> (Option<Severity>, Option<Numbered>) {
        if matches!(key, "priority" | "pri" | "log.syslog.priority") && self.named_scale.is_none() {
            return (severity::of_priority(value), None);
        }
        let Ok(number) = value.trim_ascii().parse() else { return (severity::of_field(value), None) };
        let known = self.named_scale.or_else(|| self.own_scale(key, number, fields));
        if known.is_none()
            && let Some(named) = name_beside(key, fields)
        {
            return (Some(named), None);
        }
        let scale = known.or(self.planned_scale).filter(|scale| scale.read(number).is_some());
        let usual = || match number {
            60..100 if self.is_of_pino => Scale::Pino.read(number),
            -8 | -4 | 0 | 8 if is_like_slog(fields) => Scale::Slog.read(number),
            _ => severity::read(value),
        };
        let severity = known.or(scale).map_or_else(usual, |scale| scale.read(number));
        (severity, Some(Numbered { value: number, scale, is_open: known.is_none() }))
    }

    /// The scale that the keys of the line show.
    fn own_scale(self, key: &str, number: i32, fields: &Fields) -> Option<Scale> {
        let has = |key: &str| fields.get(key).is_some();
        Some(match key {
            "levelno" => Scale::Python,
            // Other loggers count in hundreds.
            "level" if self.is_of_pino && number >= 10 && ((number < 100 && has("msg")) || has("pid")) => Scale::Pino,
            "level" if (10..=60).contains(&number) && (has("v") || ["pid", "hostname", "msg"].into_iter().all(has)) => {
                Scale::Pino
            }
            _ if SEVERITY_NUMBERS.contains(&key) => Scale::OpenTelemetry,
            // Nextcloud.
            _ if number < 10 && has("reqId") && has("app") => Scale::Zerolog,
            _ if number >= 10 && ["lineno", "funcName", "asctime", "pathname"].into_iter().any(has) => Scale::Python,
            _ if number > 7 => return None,
            "PRIORITY" | "LEVEL_NUM" => Scale::Syslog,
            _ if key.contains("syslog") || has("short_message") || is_of_syslog(fields) => Scale::Syslog,
            _ => return None,
        })
    }

    /// True for the keys beside which [`column_of`] looks at values. Otherwise, lines with the same keys agree.
    pub fn makes_values_matter(key: &str) -> bool {
        matches!(key, "record.message" | "v" | "facility")
    }

    /// Like the function [`column_of`], but also by the key's place in the line.
    pub fn column_of(self, key: &str, fields: &Fields) -> Option<(Column, u8)> {
        let (column, rank) = column_of(key, fields)?;
        if !self.is_of_pino || !matches!(column, Column::Time | Column::Severity) {
            return Some((column, rank));
        }
        // pino writes its level and its time before the application's fields, which may have any name.
        match leading_keys(fields) {
            [first, second, _] if key == first || key == second => Some((column, 0)),
            // The logger is set to write no time.
            [_, "pid", "hostname"] if column == Column::Time && key != "time" => None,
            _ => Some((column, rank)),
        }
    }
}

/// The name that a line gives for the number under a key, such as `levelName` beside `level`. It needs no scale.
fn name_beside(key: &str, fields: &Fields) -> Option<Severity> {
    fields.iter().find_map(|(other, value)| {
        let ending = other.strip_prefix(key)?.trim_start_matches(['_', '-']);
        let is_name = ["name", "text", "label", "str", "string"].iter().any(|it| it.eq_ignore_ascii_case(ending));
        is_name.then(|| severity::from_word(value))?
    })
}

/// The first three keys. Those that a line lacks are empty.
fn leading_keys(fields: &Fields) -> [&str; 3] {
    let mut keys = fields.iter().map(|(key, _)| key);
    std::array::from_fn(|_| keys.next().unwrap_or_default())
}

/// True for a line that begins as pino's do. Many loggers begin with a level's name, so that needs more evidence.
pub fn is_of_pino(fields: &Fields) -> bool {
    let Some(("level", level)) = fields.iter().next() else { return false };
    match leading_keys(fields) {
        [_, "time", "pid"] => true,
        [_, "time" | "timestamp" | "ts" | "pid", _] => level.parse::<u32>().is_ok(),
        _ => false,
    }
}

fn is_like_slog(fields: &Fields) -> bool {
    matches!(leading_keys(fields), ["time", "level", _]) && fields.get("msg").is_some()
}

/// The column that a key may stand for, and its rank: the lowest with a readable value wins, and then the first.
pub fn column_of(key: &str, fields: &Fields) -> Option<(Column, u8)> {
    let has = |key: &str| fields.get(key).is_some();
    // zap's settings for development have keys of one letter.
    let is_zap = || ["L", "T", "M"].into_iter().all(has);
    let is_opentelemetry =
        || ["severity_text", "severityText", "SeverityText"].into_iter().chain(SEVERITY_NUMBERS).any(has);
    Some(match key {
        "T" if is_zap() => (Column::Time, 1),
        "L" if is_zap() => (Column::Severity, 1),
        "M" if is_zap() => (Column::Message, 1),
        "N" if is_zap() => (Column::Logger, 1),
        "@timestamp" | "@t" | "__REALTIME_TIMESTAMP" => (Column::Time, 0),
        "time" | "ts" | "timestamp" | "Timestamp" | "asctime" => (Column::Time, 1),
        // MongoDB, log4j2 and Loguru.
        "t.$date" | "instant.epochSecond" | "record.time.timestamp" => (Column::Time, 1),
        "s" if has("t.$date") => (Column::Severity, 1),
        "error_severity" | "@level" | "@fields.level" | "record.level.name" => (Column::Severity, 1),
        "@message" | "record.message" => (Column::Message, 1),
        // CloudNativePG wraps PostgreSQL's messages in its own.
        "record.error_severity" => (Column::Severity, 0),
        "msg" if fields.get(key) == Some("record") && has("record.message") => return None,
        // CloudTrail, Cloudflare, nginx, Envoy and OpenTelemetry.
        "eventTime" | "EdgeStartTimestamp" | "time_iso8601" | "time_local" | "timeUnixNano" => (Column::Time, 2),
        "start_time" if has("response_code") => (Column::Time, 2),
        "Time" | "timeStamp" | "TimeStamp" | "TimeGenerated" | "_time" | "log_time" | "logtime" => {
            (Column::Time, AMBIGUOUS)
        }
        "created" if has("levelno") || has("levelname") => (Column::Time, 2),
        "severity_text" | "severityText" | "SeverityText" => (Column::Severity, 1),
        "Severity" | "LEVEL" | "loglevel" | "logLevel" | "levelName" => (Column::Severity, AMBIGUOUS),
        // These numbers have scales of their own, which a shipper's label of that name would be read without.
        _ if (key == "levelno" || SEVERITY_NUMBERS.contains(&key)) && has(key) => (Column::Severity, AMBIGUOUS),
        "body" | "Body" | "body.stringValue" if is_opentelemetry() => (Column::Message, 2),
        // GELF, Google Cloud and VictoriaLogs.
        "short_message" | "textPayload" | "jsonPayload.message" | "_msg" => (Column::Message, 2),
        "host" if has("short_message") => (Column::Hostname, 2),
        // Monolog and log4j2.
        "datetime" if has("level_name") => (Column::Time, 2),
        "timeMillis" if has("loggerName") => (Column::Time, 2),
        // rsyslog and syslog-ng. `timegenerated` is the time of receipt.
        "timereported" | "ISODATE" => (Column::Time, 1),
        "timegenerated" => (Column::Time, 2),
        "t" | "date" | "DATE" | "datetime" | "timeMillis" => (Column::Time, AMBIGUOUS),
        "log.level" | "@l" | "level_name" | "levelname" | "PRIORITY" => (Column::Severity, 0),
        // Beside it, Windows has a `Level` on a scale of its own.
        "LevelDisplayName" => (Column::Severity, 0),
        "level" | "lvl" | "severity" | "Level" | "LogLevel" | "log_level" => (Column::Severity, 1),
        "level.name" | "level.label" | "level.levelStr" => (Column::Severity, 2),
        "log.syslog.severity.code" | "syslogseverity" | "LEVEL_NUM" => (Column::Severity, 2),
        "log.syslog.severity.name" | "syslogseverity-text" | "syslog.severity_label" => (Column::Severity, 2),
        "log.syslog.priority" => (Column::Severity, 3),
        "priority" | "pri" if is_of_syslog(fields) => (Column::Severity, 3),
        "msg" | "@m" | "RenderedMessage" | "MESSAGE" => (Column::Message, 0),
        "message" => (Column::Message, 1),
        "Message" | "event" | "fields.message" | "log" => (Column::Message, AMBIGUOUS),
        "payload" => (Column::Message, AMBIGUOUS + 1),
        "service.name" | "SYSLOG_IDENTIFIER" => (Column::Logger, 0),
        "logger" | "log.logger" => (Column::Logger, 1),
        // Only bunyan, which also writes `v`, reserves the name.
        "name" if fields.get("v") == Some("0") => (Column::Logger, 1),
        // Beside this one, the others name the host that has received the message.
        "log.syslog.hostname" | "sysloghost" => (Column::Hostname, 0),
        "hostname" | "host.hostname" | "_HOSTNAME" => (Column::Hostname, 1),
        "host.name" => (Column::Hostname, 2),
        // Except in the documents of Vector and syslog daemons, it is often the host of a request.
        "host" if has("source_type") || is_of_syslog(fields) => (Column::Hostname, 2),
        "HOST" if has("MESSAGE") => (Column::Hostname, 2),
        "fromhost" => (Column::Hostname, 3),
        "pid" | "process.pid" | "_PID" => (Column::Pid, 0),
        "trace_id" => (Column::TraceId, 0),
        "traceId" | "traceID" | "traceid" | "TraceId" | "trace.id" | "@tr" | "otelTraceID" => (Column::TraceId, 1),
        "span_id" => (Column::SpanId, 0),
        "spanId" | "spanID" | "spanid" | "SpanId" | "span.id" | "@sp" | "otelSpanID" => (Column::SpanId, 1),
        "Properties.TraceId" => (Column::TraceId, 2),
        "Properties.SpanId" => (Column::SpanId, 2),
        _ => return None,
    })
}

/// True for a result of [`column_of`] whose key means nothing else.
pub fn is_unambiguous((_, rank): &(Column, u8)) -> bool {
    *rank < AMBIGUOUS
}

/// True for what rsyslog, or a shipper's parser, has made of a syslog message.
fn is_of_syslog(fields: &Fields) -> bool {
    const FACILITIES: [&str; 12] =
        ["kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp"];
    let is_telling = |(key, value): (&str, &str)| match key {
        "timereported" | "timegenerated" | "fromhost" | "syslogtag" | "facility_label" => true,
        "facility" => FACILITIES.contains(&value.trim()) || value.strip_prefix("local").is_some_and(|n| n.len() == 1),
        _ => false,
    };
    // The latter are Fluent Bit's.
    fields.iter().any(is_telling) || (fields.get("pri").is_some() && fields.get("ident").is_some())
}

/// True for a key with which other loggers state a time, severity or message, and Metlog JSON does not.
pub fn is_foreign(key: &str) -> bool {
    let found = column_of(key, &Fields::default()).filter(is_unambiguous);
    matches!(found, Some((Column::Time | Column::Severity | Column::Message, _)))
        && !matches!(key, "timestamp" | "severity")
}

/// What was found, apart from the columns that are set in the record.
#[derive(Debug, Default)]
pub struct ColumnValues {
    pub time: Option<Stamp>,
    pub severity: Option<u8>,
    pub has_message: bool,
    pub number: Option<Numbered>,
    /// For each column, the index that its field had.
    pub taken: [usize; COLUMNS],
}

/// Moves fields of the record into its columns. A value that cannot be read stays a field.
/// `column_of` is like [`Line::column_of`], for the field at an index.
pub fn extract(
    record: &mut Record,
    line: Line,
    column_of: impl Fn(usize, &Fields) -> Option<(Column, u8)>,
    mut read_time: impl FnMut(&str) -> Option<Stamp>,
    scratch: &mut String,
    counts: &mut Counts,
) -> ColumnValues {
    let Line { takes_logger, passed_at, .. } = line;
    let mut found = ColumnValues::default();
    let mut ranks = [u8::MAX; COLUMNS];
    let mut taken = [usize::MAX; COLUMNS];
    let mut is_expected = [false; COLUMNS];
    for at in 0..record.fields.len() {
        let Some((column, rank)) = column_of(at, &record.fields) else { continue };
        let (key, value) = record.fields.at(at);
        // pino writes its text last, after any field of the application that has the same key.
        let is_later_text =
            || line.is_of_pino && column == Column::Message && record.fields.at(taken[column as usize]).0 == key;
        if rank >= ranks[column as usize] && !is_later_text() {
            continue;
        }
        let name = || Some(short(value)).filter(|name| !matches!(*name, "" | "null"));
        let read = match column {
            Column::Time if rank == AMBIGUOUS && passed_at.is_some() => continue,
            Column::Time => match (time_among(value, &record.fields, &mut read_time, scratch), passed_at) {
                (Some(time), Some(passed_at)) if !PLAUSIBLE.contains(&(time.micros - passed_at)) => continue,
                (time, _) => time.map(|time| {
                    found.time = Some(Stamp { micros: time.micros + fraction_beside(key, &record.fields), ..time });
                }),
            },
            Column::Severity => {
                let (severity, number) = line.severity(key, value, &record.fields);
                if severity.is_some() || found.severity.is_none() {
                    found.number = number;
                }
                severity.map(|severity| found.severity = Some(severity.number()))
            }
            // Traefik's access log has such a message.
            Column::Message if key == "msg" && value.is_empty() => continue,
            Column::Message => {
                value.clone_into(&mut record.payload);
                Some(())
            }
            Column::Logger => name().filter(|_| takes_logger).map(|name| name.clone_into(&mut record.logger)),
            Column::Hostname => name().map(|name| name.clone_into(record.hostname.get_or_insert_default())),
            Column::Pid => value.parse().ok().map(|pid| record.pid = Some(pid)),
            Column::TraceId | Column::SpanId => is_id(value).then_some(()),
        };
        is_expected[column as usize] |= rank < AMBIGUOUS;
        if read.is_some() {
            ranks[column as usize] = rank;
            taken[column as usize] = at;
        }
    }
    counts.without_time += u64::from(is_expected[Column::Time as usize] && found.time.is_none());
    counts.without_severity += u64::from(is_expected[Column::Severity as usize] && found.severity.is_none());
    found.severity = found.severity.or_else(|| implied_severity(&record.fields, line.is_row).map(Severity::number));
    found.has_message = ranks[Column::Message as usize] < AMBIGUOUS || {
        let is_rendered = render_template(record);
        if is_rendered {
            taken[Column::Message as usize] = usize::MAX;
        }
        is_rendered || ranks[Column::Message as usize] <= AMBIGUOUS + 1
    };
    for (key, column) in [("trace_id", Column::TraceId), ("span_id", Column::SpanId)] {
        if taken[column as usize] != usize::MAX {
            record.fields.at(taken[column as usize]).1.clone_into(scratch);
            scratch.make_ascii_lowercase();
            record.fields.push(key, scratch);
        }
    }
    record.fields.remove(&taken);
    ColumnValues { taken, ..found }
}

/// Reads a time together with the parts of it that are in other fields.
#[inline]
fn time_among(
    time: &str,
    fields: &Fields,
    read_time: &mut impl FnMut(&str) -> Option<Stamp>,
    scratch: &mut String,
) -> Option<Stamp> {
    let stamp = read_time(with_date(time, fields, scratch))?;
    // Beside a whole time, the name of a zone may be a customer's setting.
    let offset = stamp.is_local.then(|| fields.get("tz")).flatten().filter(|zone| zone.starts_with(['+', '-']));
    let Some(offset) = offset else { return Some(stamp) };
    scratch.clear();
    scratch.extend([time, " ", offset]);
    read_time(scratch).or(Some(stamp))
}

/// Completes a time of day with the date in another field, and with the zone that firewalls have in a third.
fn with_date<'v>(time: &'v str, fields: &Fields, scratch: &'v mut String) -> &'v str {
    let is_time_of_day = time.bytes().take(3).any(|byte| byte == b':');
    let date = is_time_of_day.then(|| fields.iter().find(|(key, _)| key.eq_ignore_ascii_case("date"))).flatten();
    let Some((_, date)) = date else { return time };
    let is_zone = |zone: &&str| zone.starts_with(['+', '-']) || zones::abbreviations().any(|known| known == *zone);
    let zone = fields.get("tz").or_else(|| fields.get("timezone")).filter(is_zone);
    scratch.clear();
    scratch.extend([date, " ", time, " ", zone.filter(|_| !time.contains(['+', '-', 'Z'])).unwrap_or_default()]);
    scratch
}

/// The severity of a line that has no key for one. The keys that show it mean more than that, so they stay fields.
fn implied_severity(fields: &Fields, is_row: bool) -> Option<Severity> {
    let has = |key: &str| fields.get(key).is_some();
    // Kubernetes gives every line a verbosity, except an error.
    if has("caller") && has("ts") && has("err") && !has("v") {
        return Some(Severity::ERROR);
    }
    // Any other value is an outcome, such as `failed` or `ok`. Here that includes a number, and `fine`.
    let named = |value: &str| {
        let is_word = value.starts_with(char::is_alphabetic) && !value.eq_ignore_ascii_case("fine");
        is_word.then(|| Severity::find(value))?
    };
    if !is_row {
        // This is Datadog's key for the severity.
        return named(fields.get("status")?);
    }
    let may_have_one = |name: &str| {
        let letters = name.bytes().filter(|byte| !b" _".contains(byte)).map(|byte| byte.to_ascii_lowercase());
        SEVERITY_OR_OTHER.iter().any(|known| known.bytes().eq(letters.clone()))
    };
    fields.iter().find_map(|(name, value)| named(value).filter(|_| may_have_one(name)))
}

/// The µs of a time that log4j2 splits into two keys.
fn fraction_beside(key: &str, fields: &Fields) -> i64 {
    let nanoseconds = (key == "instant.epochSecond").then(|| fields.get("instant.nanoOfSecond")?.parse::<u32>().ok());
    i64::from(nanoseconds.flatten().unwrap_or(0) / 1_000)
}

/// True if the fields have a key that only a logger would write.
pub fn has_any(fields: &Fields) -> bool {
    let is_telling =
        |(column, rank)| matches!(column, Column::Time | Column::Severity | Column::Message) && rank < AMBIGUOUS;
    fields.iter().any(|(key, _)| column_of(key, fields).is_some_and(is_telling))
}

/// A trace or span ID as the table `spans` has it.
pub fn id(text: &str) -> Option<String> {
    is_id(text).then(|| text.to_ascii_lowercase())
}

fn is_id(text: &str) -> bool {
    // Without branches: digits and letters come at random, so every other one would be mispredicted.
    let is_hex = |byte: u8| (byte.wrapping_sub(b'0') < 10) | ((byte | 0x20).wrapping_sub(b'a') < 6);
    matches!(text.len(), 16 | 32) && text.bytes().fold(true, |all, byte| all & is_hex(byte))
}

/// Sets the payload from Serilog's message template, in which `{Name}` stands for a property. False if there is none.
fn render_template(record: &mut Record) -> bool {
    /// Each needs a search of the fields.
    const HOLES_MAX: usize = 100;
    let Record { fields, payload, .. } = record;
    let compact = fields.get("@mt").map(|template| (template, ""));
    let Some((mut rest, prefix)) = compact.or_else(|| Some((fields.get("MessageTemplate")?, "Properties."))) else {
        return false;
    };
    payload.clear();
    for _ in 0..HOLES_MAX {
        let Some(at) = rest.find(['{', '}']).filter(|_| payload.len() < LINE_BYTES_MAX) else { break };
        let (brace, after) = rest[at..].split_at(1);
        payload.push_str(&rest[..at]);
        let value = after.split_once('}').filter(|_| brace == "{").and_then(|(hole, after)| {
            let name = hole.trim_start_matches(['@', '$']).split([':', ',']).next()?;
            Some((property(fields, prefix, name)?, after))
        });
        // A doubled brace stands for itself.
        let (text, after) =
            after.strip_prefix(brace).map(|after| (brace.into(), after)).or(value).unwrap_or((brace.into(), after));
        payload.push_str(&text);
        rest = after;
    }
    payload.push_str(rest);
    true
}

/// The value of a property. An object or a list is put together from the fields that it was flattened into.
fn property<'f>(fields: &'f Fields, prefix: &str, name: &str) -> Option<Cow<'f, str>> {
    let parts = fields.iter().filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.strip_prefix(name)?, value)));
    if let Some((_, value)) = parts.clone().find(|(path, _)| path.is_empty()) {
        return Some(value.into());
    }
    let parts = parts.filter(|(path, _)| path.starts_with(['.', '[']));
    let (open, close) = if parts.clone().next()?.0.starts_with('[') { ('[', ']') } else { ('{', '}') };
    let describe = |(path, value): (&str, &str)| match path.ends_with(']') && !path.contains('.') {
        true => value.to_owned(),
        false => format!("{}: {value}", path.trim_start_matches('.')),
    };
    Some(format!("{open}{}{close}", Vec::from_iter(parts.map(describe)).join(", ")).into())
}
