//! Parses the header of a syslog message. Whatever is not clearly part of a header stays in the text.
//!
//! ```text
//! RFC 3164   <30>Mar  4 05:06:07 web-1 sshd[42]: text
//! RFC 5424   <30>1 2026-03-04T05:06:07Z web-1 sshd 42 login [id name="value"] text
//! ```
//!
//! `<30>` is the *priority*, which encodes a *facility* (the kind of sender, here `daemon`) and a severity. `sshd[42]:`
//! is the *tag* of RFC 3164: an application and its process ID. `[id name="value"]` is the *structured data* of RFC
//! 5424.
use super::time::{self, Time};
use super::{frames, structured};
use metlog_wire::Severity;

/// The names of syslog's facilities, indexed by their number.
const FACILITIES: [&str; 24] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp", "ntp",
    "audit", "alert", "clock", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7",
];
/// A priority is the facility times this number, plus the severity.
const SEVERITIES: u8 = 8;
/// The longest host name or tag.
const WORD_BYTES_MAX: usize = 255;
/// An upper bound on the size of a priority and a timestamp together.
const TIME_BYTES_MAX: usize = 64;

/// A parsed message. A missing part is empty or `None`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Line<'a> {
    /// The facility times eight, plus the severity.
    pub priority: Option<u8>,
    /// The message's parsed time.
    pub time: Option<Time>,
    /// The message's time as it was written.
    pub timestamp: &'a str,
    /// The host that the message comes from.
    pub hostname: &'a str,
    /// The application, or the tag of RFC 3164.
    pub application: &'a str,
    /// The process ID, which is usually a number.
    pub process_id: &'a str,
    /// The kind of message, in RFC 5424.
    pub message_id: &'a str,
    /// The structured data of RFC 5424, already validated.
    structured: &'a str,
    /// The message's text, which follows the header.
    pub text: &'a str,
}

/// Parses a message, or a line of a file that syslog wrote, which has no priority.
pub fn parse(message: &str) -> Line<'_> {
    let Some((priority, text)) = priority(message) else {
        return rfc3164(Line { text: message, ..Line::default() });
    };
    let line = Line { priority: Some(priority), text, ..Line::default() };
    rfc5424(line).unwrap_or_else(|| rfc3164(line))
}

/// True if the message has a time of its own; any other message gets the time of receipt. Much faster than [`parse`].
pub fn has_time(message: &[u8]) -> bool {
    let message = frames::without_length(message);
    let start = message[..message.len().min(TIME_BYTES_MAX)].utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let start = start.trim_end_matches(['\n', '\r', '\0']);
    let text = priority(start).map_or(start, |(_, rest)| rest.trim_start_matches(' '));
    let has_priority = text.len() < start.len();
    // In RFC 5424, the version `1` stands between the priority and the time.
    let after_version = if has_priority { text.strip_prefix("1 ").unwrap_or(text) } else { text };
    let (timestamp, _) = word(after_version);
    time::rfc3164(text).is_some() || time::rfc3339(timestamp).is_some()
}

impl Line<'_> {
    /// False if the line is not syslog: the line has neither a priority nor a time, and `text` is the whole line.
    pub fn has_header(&self) -> bool {
        self.priority.is_some() || self.time.is_some()
    }

    /// The severity that the priority encodes.
    pub fn severity(&self) -> Option<Severity> {
        Severity::new(self.priority? % SEVERITIES)
    }

    /// The process ID, if it is a number.
    pub fn pid(&self) -> Option<i64> {
        self.process_id.parse().ok()
    }

    /// Calls `field` with the key and value of each part that has no column.
    pub fn fields(&self, mut field: impl FnMut(&str, &str)) {
        if let Some(facility) = self.priority.and_then(|priority| FACILITIES.get(usize::from(priority / SEVERITIES))) {
            field("facility", facility);
        }
        if !self.process_id.is_empty() && self.pid().is_none() {
            field("procid", self.process_id);
        }
        if !self.message_id.is_empty() {
            field("msgid", self.message_id);
        }
        structured::fields(self.structured, field);
    }
}

/// Parses a priority such as `<14>`, and returns it with the remaining text.
fn priority(message: &str) -> Option<(u8, &str)> {
    let (number, rest) = time::number(message.strip_prefix('<')?, 1..=3)?;
    let priority =
        u8::try_from(number).ok().filter(|priority| usize::from(priority / SEVERITIES) < FACILITIES.len())?;
    Some((priority, rest.strip_prefix('>')?))
}

/// Splits text at its first space.
fn word(text: &str) -> (&str, &str) {
    match text.bytes().position(|byte| byte == b' ') {
        Some(at) => (&text[..at], &text[at + 1..]),
        None => (text, ""),
    }
}

/// Parses `1 TIME HOST APPLICATION PROCESS ID DATA TEXT` from `line.text` into the other fields of `line`; `None` if
/// the text has another form. `-` stands for a missing part, and some senders omit the data.
fn rfc5424(mut line: Line<'_>) -> Option<Line<'_>> {
    let mut rest = line.text.strip_prefix("1 ")?;
    let Line { timestamp, hostname, application, process_id, message_id, .. } = &mut line;
    for part in [timestamp, hostname, application, process_id, message_id] {
        let (found, after) = word(rest);
        if found.is_empty() || found.len() > WORD_BYTES_MAX {
            return None;
        }
        *part = if found == "-" { "" } else { found };
        rest = after;
    }
    line.time = time::rfc3339(line.timestamp);
    if line.time.is_none() && !line.timestamp.is_empty() && !time::is_out_of_range(line.timestamp) {
        return None;
    }
    let text = match word(rest) {
        ("-", text) => text,
        _ => {
            let (structured, text) = structured::split(rest);
            line.structured = structured;
            text
        }
    };
    // RFC 5424 lets the text begin with a byte order mark.
    line.text = text.strip_prefix('\u{feff}').unwrap_or(text);
    Some(line)
}

/// Parses `TIME HOST TAG[PROCESS]: TEXT`. Programs that write to a local socket omit the host, and Python also omits
/// the time.
fn rfc3164(mut line: Line<'_>) -> Line<'_> {
    let start = if line.priority.is_some() { line.text.trim_start_matches(' ') } else { line.text };
    if let Some((time, rest)) = leading_time(start, line.priority.is_some()) {
        line.time = time;
        // The timestamp is the text that `leading_time` has consumed.
        line.timestamp = &start[..start.len() - rest.len()];
        line.text = rest.strip_prefix(':').unwrap_or(rest).trim_start_matches(' ');
        let (hostname, rest) = word(line.text);
        if is_hostname(hostname) {
            line.hostname = hostname;
            line.text = rest;
        }
    }
    // Without a priority or a time, the line is not syslog, so a leading `word:` is not a tag.
    if !line.has_header() {
        return line;
    }
    let follows_time = !line.timestamp.is_empty();
    let tagged = match tag(line.text, follows_time) {
        None if follows_time => any_tag(line.text),
        tagged => tagged,
    };
    if let Some(Tagged { application, process_id, text }) = tagged {
        line.application = application;
        line.process_id = process_id;
        line.text = text;
    }
    line
}

/// Parses a time of RFC 3164 or RFC 3339 at the start of `text`, and returns it with the remaining text. After a
/// priority, a time that is out of range is consumed too, and returned as `None`.
#[inline]
fn leading_time(text: &str, has_priority: bool) -> Option<(Option<Time>, &str)> {
    if let Some((time, rest)) = time::rfc3164(text) {
        return Some((Some(time), rest));
    }
    let (timestamp, _) = word(text);
    let time = time::rfc3339(timestamp);
    let is_time = time.is_some() || (has_priority && time::is_out_of_range(timestamp));
    is_time.then_some((time, &text[timestamp.len()..]))
}

/// True if a word can be a host's name or address. A word that ends with a single colon is a tag instead.
fn is_hostname(word: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_' | b':');
    is_name(word) && word.bytes().all(is_allowed) && (!word.ends_with(':') || word.ends_with("::"))
}

/// True if a word can name a host or an application. A number or a severity cannot, because a program's own text often
/// begins with one.
fn is_name(word: &str) -> bool {
    word.len() <= WORD_BYTES_MAX && !word.bytes().all(|byte| byte.is_ascii_digit()) && Severity::find(word).is_none()
}

/// The parts of `application[process_id]: text`.
struct Tagged<'a> {
    application: &'a str,
    /// Empty if the tag has no process.
    process_id: &'a str,
    text: &'a str,
}

/// Splits `application[process]: text` or `application: text` into the application, process and text. After a time, the
/// first form needs no colon, because rsyslog leaves the colon out when it converts from RFC 5424.
fn tag(text: &str, follows_time: bool) -> Option<Tagged<'_>> {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_./()@+%".contains(byte);
    let (application, rest) = text.split_at(text.bytes().take_while(is_allowed).count());
    let (process, rest) = match rest.strip_prefix('[') {
        Some(rest) if !application.is_empty() => {
            let (process, rest) = rest.split_at(rest.bytes().take_while(is_allowed).count());
            let rest = rest.strip_prefix(']')?;
            match rest.strip_prefix(':') {
                Some(rest) => (process, rest),
                None if follows_time && rest.starts_with(' ') => (process, rest),
                None => return None,
            }
        }
        _ => {
            let rest = rest.strip_prefix(':')?;
            let colon_ends_word = rest.is_empty() || rest.starts_with(' ');
            if !colon_ends_word || !is_name(application) {
                return None;
            }
            ("", rest)
        }
    };
    Some(Tagged { application, process_id: process, text: rest.strip_prefix(' ').unwrap_or(rest) })
}

/// Splits off a first word that ends with `[digits]:` as the tag, whatever characters the application's name has. Such
/// a name may be that of an image or of an escaped systemd unit, which `tag` does not accept.
fn any_tag(text: &str) -> Option<Tagged<'_>> {
    let (tag, rest) = word(text);
    let (application, process) = tag.strip_suffix("]:")?.rsplit_once('[')?;
    let is_number = !process.is_empty() && process.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number || !is_name(application) || application.contains('\n') {
        return None;
    }
    Some(Tagged { application, process_id: process, text: rest })
}
