//! Decides which fields of a structured line become the columns of the message: time, severity, payload and so on.
//!
//! Each known key has a *rank* for its column. Of the keys with a readable value, the lowest rank wins, and the others
//! stay fields. Here `msg` (rank 0) beats `message` (rank 1):
//!
//! ```text
//! {"ts":"2025-03-04T05:06:07Z","level":"warn","msg":"slow","message":"hi","user":"ann"}
//!     => time 2025-03-04T05:06:07Z, severity warning, payload "slow", fields {message, user}
//! ```
//!
//! The columns here are those of the table `messages`. A *scale* maps numeric levels to severities: 30 is info for
//! pino, a logger of Node.js, but a warning for Python. A file's plan may give the scale.
mod template;
mod times;

use super::counts::Counts;
use super::severity::Scale;
use super::time::Stamp;
use super::{severity, short};
use crate::record::{Fields, Record};
use metlog_model::wire::Severity;
use times::{PLAUSIBLE, fraction_beside, time_among};

/// A column of a message that a field can supply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Column {
    Time,
    Severity,
    Message,
    Type,
    Logger,
    Hostname,
    Pid,
    TraceId,
    SpanId,
}

pub(crate) const COLUMNS: usize = Column::SpanId as usize + 1;
/// The rank of keys that applications also use for other things. An unreadable value there is not counted as an error.
const AMBIGUOUS: u8 = 9;
/// The index that marks a column which no field has supplied.
pub(crate) const NO_FIELD: usize = usize::MAX;
/// The keys of OpenTelemetry's numeric severity.
const SEVERITY_NUMBERS: [&str; 3] = ["severity_number", "severityNumber", "SeverityNumber"];
/// Column names that hold a severity in some tables, and something else in others.
const SEVERITY_OR_OTHER: [&str; 6] = ["status", "type", "entrytype", "eventtype", "logtype", "messagetype"];

/// Facts about a structured line as a whole, which affect how its keys are interpreted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Line {
    /// Whether a key may set the logger. False if the user or the container has already named the logger.
    pub takes_logger: bool,
    /// The time that a shipper or container runtime gave the line. If set, a doubtful time in the line stays a field.
    pub passed_at: Option<i64>,
    /// Whether the line is a row of a table.
    pub is_row: bool,
    /// Whether pino wrote the line, according to [`is_pino`].
    pub is_pino: bool,
    /// The scale of numeric levels that the user configured.
    pub named_scale: Option<Scale>,
    /// The scale of numeric levels that the file's plan chose.
    pub planned_scale: Option<Scale>,
}

/// A numeric level, and the scale on which it was read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Numbered {
    pub value: i32,
    /// `None` if the value fits no scale that is known for the line.
    pub scale: Option<Scale>,
    /// Whether the scale is left to the plan, because neither the user nor the line's keys determine it.
    pub scale_is_undecided: bool,
}

impl Line {
    pub(crate) fn new(fields: &Fields, named_scale: Option<Scale>, planned_scale: Option<Scale>) -> Line {
        let is_pino = is_pino(fields);
        Line { takes_logger: false, passed_at: None, is_row: false, is_pino, named_scale, planned_scale }
    }

    /// Reads the value of a severity key. If the value is a number, also returns how the number was interpreted.
    fn severity(self, key: &str, value: &str, fields: &Fields) -> (Option<Severity>, Option<Numbered>) {
        if matches!(key, "priority" | "pri" | "log.syslog.priority") && self.named_scale.is_none() {
            return (severity::from_priority(value), None);
        }
        let Ok(number) = value.trim_ascii().parse() else { return (severity::from_field(value), None) };
        // A number is read on the user's scale, or else on the scale that the line's keys reveal. Without either, try a
        // name beside the number, then the plan's scale, and last a guess from the number and the leading keys.
        let known = self.named_scale.or_else(|| self.own_scale(key, number, fields));
        if known.is_none()
            && let Some(named) = name_beside(key, fields)
        {
            return (Some(named), None);
        }
        let scale = known.or(self.planned_scale).filter(|scale| scale.read(number).is_some());
        let severity = match known.or(scale) {
            Some(scale) => scale.read(number),
            None if self.is_pino && (60..100).contains(&number) => Scale::Pino.read(number),
            None if matches!(number, -8 | -4 | 0 | 8) && is_like_slog(fields) => Scale::Slog.read(number),
            None => severity::read(value),
        };
        (severity, Some(Numbered { value: number, scale, scale_is_undecided: known.is_none() }))
    }

    /// Infers the scale of a numeric level from the line's other keys, which reveal the logging library.
    fn own_scale(self, key: &str, number: i32, fields: &Fields) -> Option<Scale> {
        let has = |key: &str| fields.get(key).is_some();
        Some(match key {
            "levelno" => Scale::Python,
            // Levels of 100 and above usually come from other loggers, which count in hundreds.
            "level" if self.is_pino && number >= 10 && ((number < 100 && has("msg")) || has("pid")) => Scale::Pino,
            "level" if (10..=60).contains(&number) && (has("v") || ["pid", "hostname", "msg"].into_iter().all(has)) => {
                Scale::Pino
            }
            _ if SEVERITY_NUMBERS.contains(&key) => Scale::OpenTelemetry,
            // Nextcloud.
            _ if number < 10 && has("reqId") && has("app") => Scale::Zerolog,
            _ if number >= 10 && ["lineno", "funcName", "asctime", "pathname"].into_iter().any(has) => Scale::Python,
            _ if number > 7 => return None,
            "PRIORITY" | "LEVEL_NUM" => Scale::Syslog,
            _ if key.contains("syslog") || has("short_message") || is_syslog(fields) => Scale::Syslog,
            _ => return None,
        })
    }

    /// Whether this key makes [`column_of`] depend on the line's values. Lines without such a key have the same columns
    /// whenever they have the same keys.
    pub(crate) fn makes_values_matter(key: &str) -> bool {
        matches!(key, "record.message" | "v" | "facility")
    }

    /// The column that a key may supply in this line, and the key's rank. In pino's lines, the key's position matters.
    pub(crate) fn column_of(self, key: &str, fields: &Fields) -> Option<(Column, u8)> {
        let (column, rank) = column_of(key, fields)?;
        if !self.is_pino || !matches!(column, Column::Time | Column::Severity) {
            return Some((column, rank));
        }
        // pino writes its level and its time before the application's fields, which may have any name.
        match leading_keys(fields) {
            [first, second, _] if key == first || key == second => Some((column, 0)),
            // pino is configured to write no time, so a time key belongs to the application.
            [_, "pid", "hostname"] if column == Column::Time && key != "time" => None,
            _ => Some((column, rank)),
        }
    }
}

/// Reads the level's name from a sibling of `key`, such as `levelName` beside `level`. A name needs no scale.
fn name_beside(key: &str, fields: &Fields) -> Option<Severity> {
    fields.iter().find_map(|(other, value)| {
        let ending = other.strip_prefix(key)?.trim_start_matches(['_', '-']);
        let is_name = ["name", "text", "label", "str", "string"].iter().any(|word| word.eq_ignore_ascii_case(ending));
        if is_name { severity::from_word(value) } else { None }
    })
}

/// The first three keys of a line, padded with empty strings.
fn leading_keys(fields: &Fields) -> [&str; 3] {
    let mut keys = fields.iter().map(|(key, _)| key);
    std::array::from_fn(|_| keys.next().unwrap_or_default())
}

/// Whether a line begins with pino's keys. Many loggers begin with `level`, so a level that is a name must be followed
/// by `time` and `pid`.
pub(crate) fn is_pino(fields: &Fields) -> bool {
    let Some(("level", level)) = fields.iter().next() else { return false };
    match leading_keys(fields) {
        [_, "time", "pid"] => true,
        [_, "time" | "timestamp" | "ts" | "pid", _] => level.parse::<u32>().is_ok(),
        _ => false,
    }
}

/// Whether a line has the keys of Go's slog.
fn is_like_slog(fields: &Fields) -> bool {
    matches!(leading_keys(fields), ["time", "level", _]) && fields.get("msg").is_some()
}

/// The column that a key may supply, and the key's rank. The lowest rank with a readable value wins; among equal ranks,
/// the first key wins.
pub(crate) fn column_of(key: &str, fields: &Fields) -> Option<(Column, u8)> {
    let has = |key: &str| fields.get(key).is_some();
    // zap's development configuration has one-letter keys.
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
        // CloudNativePG wraps each PostgreSQL message in a message of its own.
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
        // These keys imply a scale, so they count only within a line. A shipper's label would be read without the
        // scale.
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
        // Windows also writes a numeric `Level` on its own scale, which this key must outrank.
        "LevelDisplayName" => (Column::Severity, 0),
        "level" | "lvl" | "severity" | "Level" | "LogLevel" | "log_level" => (Column::Severity, 1),
        "level.name" | "level.label" | "level.levelStr" => (Column::Severity, 2),
        "log.syslog.severity.code" | "syslogseverity" | "LEVEL_NUM" => (Column::Severity, 2),
        "log.syslog.severity.name" | "syslogseverity-text" | "syslog.severity_label" => (Column::Severity, 2),
        "log.syslog.priority" => (Column::Severity, 3),
        "priority" | "pri" if is_syslog(fields) => (Column::Severity, 3),
        "msg" | "@m" | "RenderedMessage" | "MESSAGE" => (Column::Message, 0),
        "message" => (Column::Message, 1),
        "Message" | "event" | "fields.message" | "log" => (Column::Message, AMBIGUOUS),
        // This key is the last resort: every other key for the text outranks it.
        "payload" => (Column::Message, AMBIGUOUS + 1),
        "service.name" | "SYSLOG_IDENTIFIER" => (Column::Logger, 0),
        "logger" | "log.logger" => (Column::Logger, 1),
        // `name` is the logger only in bunyan's lines, which also have `v`.
        "name" if fields.get("v") == Some("0") => (Column::Logger, 1),
        // If these keys are present, the other host keys name the host that received the message.
        "log.syslog.hostname" | "sysloghost" => (Column::Hostname, 0),
        "hostname" | "host.hostname" | "_HOSTNAME" => (Column::Hostname, 1),
        "host.name" => (Column::Hostname, 2),
        // `host` is often the host of a request, except in the documents of Vector and syslog daemons.
        "host" if has("source_type") || is_syslog(fields) => (Column::Hostname, 2),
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

/// Whether a result of [`column_of`] comes from a key that has no other meaning.
pub(crate) fn is_unambiguous((_, rank): &(Column, u8)) -> bool {
    *rank < AMBIGUOUS
}

/// Whether the fields are a syslog message, as parsed by rsyslog or a shipper.
fn is_syslog(fields: &Fields) -> bool {
    // Fluent Bit's syslog parser writes `pri` and `ident`.
    fields.iter().any(is_syslog_field) || (fields.get("pri").is_some() && fields.get("ident").is_some())
}

/// Whether only a syslog message would have this field.
fn is_syslog_field((key, value): (&str, &str)) -> bool {
    const FACILITIES: [&str; 12] =
        ["kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp"];
    match key {
        "timereported" | "timegenerated" | "fromhost" | "syslogtag" | "facility_label" => true,
        "facility" => FACILITIES.contains(&value.trim()) || value.strip_prefix("local").is_some_and(|n| n.len() == 1),
        _ => false,
    }
}

/// Whether other loggers use this key for a time, severity or message, while Metlog JSON does not use it.
pub(crate) fn is_foreign(key: &str) -> bool {
    let found = column_of(key, &Fields::default()).filter(is_unambiguous);
    matches!(found, Some((Column::Time | Column::Severity | Column::Message, _)))
        && !matches!(key, "timestamp" | "severity")
}

/// The results of [`extract`] that are not stored in the record.
#[derive(Debug, Default)]
pub(crate) struct ColumnValues {
    pub time: Option<Stamp>,
    pub severity: Option<u8>,
    pub has_message: bool,
    /// How the level was read, if it was a number.
    pub number: Option<Numbered>,
    /// For each column, the original index of the field that supplied it, or [`NO_FIELD`].
    pub taken: [usize; COLUMNS],
}

/// Moves fields of the record into its columns. A value that cannot be read stays a field. `column_of` returns the
/// column and rank of the field at an index, as [`Line::column_of`] does for a key. A time or severity that is
/// unreadable under an unambiguous key is counted in `counts`.
pub(crate) fn extract(
    record: &mut Record,
    line: Line,
    column_of: impl Fn(usize, &Fields) -> Option<(Column, u8)>,
    read_time: impl FnMut(&str) -> Option<Stamp>,
    scratch: &mut String,
    counts: &mut Counts,
) -> ColumnValues {
    let mut reader = FieldReader { line, read_time, scratch, found: ColumnValues::default() };
    // For each column: the rank and index of the best readable field so far, and whether any key promised a value.
    let mut ranks = [u8::MAX; COLUMNS];
    let mut taken = [NO_FIELD; COLUMNS];
    let mut is_expected = [false; COLUMNS];
    for at in 0..record.fields.len() {
        let Some((column, rank)) = column_of(at, &record.fields) else { continue };
        let (key, _) = record.fields.at(at);
        // pino writes its text last, after any field of the application that has the same key.
        let is_later_text =
            || line.is_pino && column == Column::Message && record.fields.at(taken[column as usize]).0 == key;
        if rank >= ranks[column as usize] && !is_later_text() {
            continue;
        }
        let outcome = reader.read(record, at, column, rank);
        is_expected[column as usize] |= outcome != Outcome::Ignored && rank < AMBIGUOUS;
        if outcome == Outcome::Read {
            ranks[column as usize] = rank;
            taken[column as usize] = at;
        }
    }
    let FieldReader { mut found, scratch, .. } = reader;
    counts.without_time += u64::from(is_expected[Column::Time as usize] && found.time.is_none());
    counts.without_severity += u64::from(is_expected[Column::Severity as usize] && found.severity.is_none());
    found.severity = found.severity.or_else(|| implied_severity(&record.fields, line.is_row).map(Severity::number));

    // A Serilog template such as `{User} paid` gives a better payload than an ambiguous key, which then stays a field.
    let message_rank = ranks[Column::Message as usize];
    let is_rendered = message_rank >= AMBIGUOUS && template::render(record);
    if is_rendered {
        taken[Column::Message as usize] = NO_FIELD;
    }
    found.has_message = is_rendered || message_rank <= AMBIGUOUS + 1;

    push_ids(&mut record.fields, &taken, scratch);
    record.fields.remove(&taken);
    ColumnValues { taken, ..found }
}

/// The result of reading one field for a column.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Read,
    /// The column cannot take the value.
    Refused,
    /// The field is not meant for the column after all, so its value is no error.
    Ignored,
}

/// Reads the fields of one line for [`extract`], and collects the time and severity in `found`.
struct FieldReader<'s, T> {
    line: Line,
    read_time: T,
    scratch: &'s mut String,
    found: ColumnValues,
}

impl<T: FnMut(&str) -> Option<Stamp>> FieldReader<'_, T> {
    /// Stores the value of the field at index `at` as the `column`, if the value is readable.
    #[inline(always)]
    fn read(&mut self, record: &mut Record, at: usize, column: Column, rank: u8) -> Outcome {
        let (key, value) = record.fields.at(at);
        match column {
            Column::Time if rank == AMBIGUOUS && self.line.passed_at.is_some() => return Outcome::Ignored,
            Column::Time => {
                // The date, the zone and the fraction of a second may each be in a field of their own.
                let time = time_among(value, &record.fields, &mut self.read_time, self.scratch);
                let Some(time) = time else { return Outcome::Refused };
                // A time that is too far from the shipper's is the time of something else.
                if self.line.passed_at.is_some_and(|passed_at| !PLAUSIBLE.contains(&(time.micros - passed_at))) {
                    return Outcome::Ignored;
                }
                self.found.time = Some(Stamp { micros: time.micros + fraction_beside(key, &record.fields), ..time });
            }
            Column::Severity => {
                let (severity, number) = self.line.severity(key, value, &record.fields);
                // An unreadable level never replaces a readable one, but is recorded if there is no other.
                if severity.is_some() || self.found.severity.is_none() {
                    self.found.severity = severity.map(Severity::number);
                    self.found.number = number;
                }
                if severity.is_none() {
                    return Outcome::Refused;
                }
            }
            // Traefik's access log has an empty `msg`.
            Column::Message if key == "msg" && value.is_empty() => return Outcome::Ignored,
            Column::Message => value.clone_into(&mut record.payload),
            Column::Logger if !self.line.takes_logger => return Outcome::Refused,
            Column::Type | Column::Logger | Column::Hostname if matches!(value, "" | "null") => {
                return Outcome::Refused;
            }
            Column::Type => short(value).clone_into(&mut record.r#type),
            Column::Logger => short(value).clone_into(&mut record.logger),
            Column::Hostname => short(value).clone_into(record.hostname.get_or_insert_default()),
            Column::Pid => {
                let Ok(pid) = value.parse() else { return Outcome::Refused };
                record.pid = Some(pid);
            }
            // `push_ids` stores the IDs later.
            Column::TraceId | Column::SpanId if is_id(value) => (),
            Column::TraceId | Column::SpanId => return Outcome::Refused,
        }
        Outcome::Read
    }
}

/// Adds the `taken` trace and span IDs under one key each, in lower case. A record has no columns for IDs.
#[inline(always)]
fn push_ids(fields: &mut Fields, taken: &[usize; COLUMNS], scratch: &mut String) {
    for (key, column) in [("trace_id", Column::TraceId), ("span_id", Column::SpanId)] {
        if taken[column as usize] != NO_FIELD {
            let (_, id) = fields.at(taken[column as usize]);
            id.clone_into(scratch);
            scratch.make_ascii_lowercase();
            fields.push(key, scratch);
        }
    }
}

/// Infers the severity of a line that has no severity key. The keys used here carry other information too, so they stay
/// fields.
fn implied_severity(fields: &Fields, is_row: bool) -> Option<Severity> {
    let has = |key: &str| fields.get(key).is_some();
    // Kubernetes gives every line a verbosity, except an error.
    if has("caller") && has("ts") && has("err") && !has("v") {
        return Some(Severity::ERROR);
    }
    if !is_row {
        // Datadog has the severity in `status`.
        return severity_by_name(fields.get("status")?);
    }
    for (name, value) in fields.iter() {
        if let Some(severity) = severity_by_name(value)
            && may_hold_severity(name)
        {
            return Some(severity);
        }
    }
    None
}

/// Reads only the name of a severity. Any other value, including a number or `fine`, is an outcome like `ok`.
fn severity_by_name(value: &str) -> Option<Severity> {
    let is_word = value.starts_with(char::is_alphabetic) && !value.eq_ignore_ascii_case("fine");
    if is_word { Severity::find(value) } else { None }
}

/// Whether a table's column has one of the names in [`SEVERITY_OR_OTHER`], ignoring case, spaces and `_`.
fn may_hold_severity(name: &str) -> bool {
    let letters = name.bytes().filter(|byte| !b" _".contains(byte)).map(|byte| byte.to_ascii_lowercase());
    SEVERITY_OR_OTHER.iter().any(|known| known.bytes().eq(letters.clone()))
}

/// True if the fields have a key that only a logger would write.
pub(crate) fn has_any(fields: &Fields) -> bool {
    let is_telling =
        |(column, rank)| matches!(column, Column::Time | Column::Severity | Column::Message) && rank < AMBIGUOUS;
    fields.iter().any(|(key, _)| column_of(key, fields).is_some_and(is_telling))
}

/// Normalises a trace or span ID to the lower-case hex of the table `spans`. Returns `None` if the text is no ID.
pub(crate) fn id(text: &str) -> Option<String> {
    is_id(text).then(|| text.to_ascii_lowercase())
}

fn is_id(text: &str) -> bool {
    // Branch-free, because digits and letters alternate at random and half of the branches would be mispredicted.
    // `| 0x20` turns a capital into its small letter.
    let is_hex = |byte: u8| (byte.wrapping_sub(b'0') < 10) | ((byte | 0x20).wrapping_sub(b'a') < 6);
    matches!(text.len(), 16 | 32) && text.bytes().fold(true, |all, byte| all & is_hex(byte))
}
