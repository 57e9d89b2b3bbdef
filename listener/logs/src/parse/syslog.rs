//! Reads the lines of a syslog daemon's file, and distinguishes them from lines where ordinary words follow a time.
//!
//! ```text
//! Mar  4 05:06:07 web1 sshd[7]: accepted      syslog: a host, a program and its process ID
//! 2025-03-04 05:06:07 cache miss: user 7      the same shape, but only words
//! ```
use super::head::Shown;
use super::time::{self, Stamp, TimeReader};
use super::{Context, Stated, severity, short};
use crate::record::Record;
use metlog_formats::syslog::{self, Line};
use metlog_model::wire::Severity;

/// Programs that log without their process ID.
const TAGS: [&str; 7] = ["kernel", "rsyslogd", "syslogd", "sudo", "su", "root", "systemd"];

/// Reads a syslog line into the record. Unless `is_certain`, accepts only a line that can hardly be anything else.
/// Returns the line's time and severity, and the layout that the file has now shown.
pub(super) fn read(
    line: &str,
    is_certain: bool,
    context: Context<'_>,
    times: &TimeReader,
    record: &mut Record,
) -> Option<(Stated, Shown)> {
    let found = syslog::parse(line);
    if !found.has_header() {
        return None;
    }
    let shown = if is_certain || found.priority.is_some() { Shown::Syslog } else { shown_by(line, &found, context)? };
    let severity = fill(&found, record);
    // A container runtime's time is better than one without a zone.
    let stated = found.time.filter(|time| !context.is_in_container || time.utc().is_some());
    let time = stated.and_then(|stated| times.read_syslog(stated, context.now, context.before));
    let has_year = |word: &str| word.bytes().take_while(u8::is_ascii_digit).count() == 4;
    let lacks_year = !found.timestamp.split(' ').any(has_year);
    let time = time.map(|time| Stamp { is_local: time.is_local, lacks_year, ..Stamp::new(time.micros) });
    let time = time.filter(|time| time::storable(time.micros).is_some());
    Some(((time, severity), shown))
}

/// Fills the record from the parts of a line, except for its time. Returns the severity that the header states.
pub(super) fn fill(line: &Line<'_>, record: &mut Record) -> Option<u8> {
    line.text.clone_into(&mut record.payload);
    if !line.application.is_empty() {
        short(line.application).clone_into(&mut record.logger);
    }
    // ESXi writes the level where the host name belongs.
    let level = severity::from_esxi_tag(line.hostname);
    if level.is_none() {
        short(line.hostname).clone_into(record.hostname.get_or_insert_default());
    }
    record.pid = line.pid();
    line.fields(|key, value| record.fields.push(key, value));
    line.severity().or(level).map(Severity::number)
}

/// Decides whether a line without a priority is syslog, and returns the file's layout if so. The shape alone is not
/// enough, because `TIME host tag: text` looks just like `TIME cache miss: user 7`.
fn shown_by(line: &str, found: &Line<'_>, context: Context<'_>) -> Option<Shown> {
    let has_tag = line.strip_suffix(found.text).is_some_and(|header| header.trim_ascii_end().ends_with(':'));
    if !has_tag || context.is_in_container || !found.hostname.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        return None;
    }
    let is_traditional = !found.timestamp.starts_with(|c: char| c.is_ascii_digit());
    // rsyslog writes microseconds and a zone.
    let fraction = found.timestamp.split_once('.').map(|(_, rest)| rest.bytes().take_while(u8::is_ascii_digit).count());
    let is_precise = fraction == Some(6) && found.time.is_some_and(|time| time.utc().is_some());
    let has_pid = found.pid().is_some();
    let is_like_host = found.hostname.contains(|c: char| !c.is_ascii_alphabetic());
    let is_known = TAGS.contains(&found.application);
    // Applications write milliseconds, and syslog daemons do not.
    let has_daemons_time = is_precise || (is_traditional && fraction.is_none_or(|digits| digits == 6));
    let host = || Shown::Host(crc32c::crc32c(found.hostname.to_ascii_lowercase().as_bytes()));
    // `Shown::Host` remembers a doubtful line by a checksum of its host.
    // A second line from that host settles the doubt.
    let shown = match context.shown {
        Shown::Syslog => Shown::Syslog,
        same @ Shown::Host(_) if same == host() => Shown::Syslog,
        _ if has_pid && (is_traditional || is_precise) => Shown::Syslog,
        Shown::Nothing | Shown::Host(_) if is_known || (is_like_host && (has_daemons_time || has_pid)) => Shown::Syslog,
        Shown::Nothing if has_pid || (is_traditional && has_daemons_time) => host(),
        _ => return None,
    };
    // In `TIME ERROR cart: failed`, the supposed host is a level.
    (severity::read(found.hostname).is_none() && severity::read(found.application).is_none()).then_some(shown)
}
