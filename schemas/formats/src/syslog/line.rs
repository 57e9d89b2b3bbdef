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
use crate::grammar::{Parsed, alphanumeric_and, ascii0, ascii1, only_if, until};
use metlog_wire::Severity;
use nom::Parser;
use nom::branch::alt;
use nom::bytes::complete::tag;
use nom::character::complete::char;
use nom::combinator::{cond, consumed, eof, opt, success, value, verify};
use nom::sequence::{delimited, preceded, terminated};

/// The names of syslog's facilities, indexed by their number.
const FACILITIES: [&str; 24] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp", "ntp",
    "audit", "alert", "clock", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7",
];
/// A priority is the facility times this number, plus the severity.
const SEVERITIES: u8 = 8;
/// The longest host name or tag.
const WORD_BYTES_MAX: usize = 255;
static HOST_BYTES: [bool; 256] = alphanumeric_and(b".-_:");
static TAG_BYTES: [bool; 256] = alphanumeric_and(b"-_./()@+%");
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
    let (input, priority) = opt(priority).parse(message).unwrap_or((message, None));
    let has_priority = priority.is_some();
    let header = alt((only_if(has_priority, rfc5424), |input| rfc3164(input, has_priority))).parse(input);
    let (text, header) = header.unwrap_or((input, Line::default()));
    Line { priority, text, ..header }
}

/// True if the message has a time of its own; any other message gets the time of receipt. Much faster than [`parse`].
pub fn has_time(message: &[u8]) -> bool {
    let message = frames::without_length(message);
    let start = message[..message.len().min(TIME_BYTES_MAX)].utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let start = start.trim_end_matches(['\n', '\r', '\0']);
    let text = priority(start).map_or(start, |(rest, _)| rest.trim_start_matches(' '));
    let has_priority = text.len() < start.len();
    // In RFC 5424, the version `1` stands between the priority and the time.
    let rfc3339 = preceded(opt(only_if(has_priority, tag("1 "))), word.map_opt(time::rfc3339));
    alt((time::rfc3164, rfc3339)).parse(text).is_ok()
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

/// `"<" 1*3DIGIT ">"`, with a known facility.
#[inline(always)]
fn priority(input: &str) -> Parsed<'_, u8> {
    let number = time::number(1..=3).map_res(u8::try_from);
    let known = verify(number, |priority| usize::from(priority / SEVERITIES) < FACILITIES.len());
    delimited(char('<'), known, char('>')).parse(input)
}

/// The header of RFC 5424 after the priority: `"1" SP time SP host SP application SP process SP id SP data SP [BOM]`.
/// `-` stands for a missing part, and some senders omit the data.
fn rfc5424(input: &str) -> Parsed<'_, Line<'_>> {
    let time = part.map_opt(|text| match time::rfc3339(text) {
        None if !text.is_empty() && !time::is_out_of_range(text) => None,
        time => Some((text, time)),
    });
    let data = alt((value("", (char('-'), word_end)), terminated(structured::data, opt(char(' '))), success("")));
    let (input, ((timestamp, time), hostname, application, process_id, message_id, structured)) =
        delimited(tag("1 "), (time, part, part, part, part, data), opt(char('\u{feff}'))).parse(input)?;
    Ok((input, Line { time, timestamp, hostname, application, process_id, message_id, structured, ..Line::default() }))
}

/// A word of RFC 5424's header, with the space after the word. The result is empty for `-`.
#[inline(always)]
fn part(input: &str) -> Parsed<'_, &str> {
    let part = verify(word, |word: &str| (1..=WORD_BYTES_MAX).contains(&word.len()));
    terminated(part, word_end).map(|part| if part == "-" { "" } else { part }).parse(input)
}

/// The header of RFC 3164 after the priority: `[ time [":"] SP [ host SP ] ] [ tag ]`. Programs that write to a local
/// socket omit the host, and Python also omits the time.
fn rfc3164(input: &str, has_priority: bool) -> Parsed<'_, Line<'_>> {
    // A time that no row can hold counts as part of the header only after a priority.
    let out_of_range = only_if(has_priority, verify(word, time::is_out_of_range));
    let time = alt((time::rfc3164.map(Some), word.map_opt(time::rfc3339).map(Some), value(None, out_of_range)));
    let time = delimited(cond(has_priority, spaces), consumed(time), (opt(char(':')), spaces));
    let hostname = opt(terminated(verify(word, is_hostname), word_end)).map(Option::unwrap_or_default);
    let (input, origin) = opt((time, hostname)).parse(input)?;
    let follows_time = origin.is_some();
    let tag = alt((|input| plain_tag(input, follows_time), only_if(follows_time, any_tag)));
    // Without a priority or a time, the line is not syslog, so a leading `word:` is not a tag.
    let (input, tag) = opt(only_if(has_priority || follows_time, tag)).parse(input)?;
    let ((timestamp, time), hostname) = origin.unwrap_or_default();
    let (application, process_id) = tag.unwrap_or_default();
    Ok((input, Line { time, timestamp, hostname, application, process_id, ..Line::default() }))
}

/// `application "[" process "]:" [SP] / application ":" SP`, as the application and the process. After a time, the
/// first form needs no colon, because rsyslog leaves the colon out when it converts from RFC 5424.
fn plain_tag(input: &str, follows_time: bool) -> Parsed<'_, (&str, &str)> {
    let is_allowed = |byte: u8| TAG_BYTES[usize::from(byte)];
    let (input, application) = ascii1(is_allowed).parse(input)?;
    let end = alt((terminated(char(':'), opt(char(' '))), only_if(follows_time, char(' '))));
    let with_process = delimited(char('['), ascii0(is_allowed), (char(']'), end));
    let without_process = verify(value("", (char(':'), word_end)), |_: &str| is_name(application));
    (success(application), alt((with_process, without_process))).parse(input)
}

/// A word that ends with `[digits]:`, as the application and the process, whatever characters the application's name
/// has. Such a name may be that of an image or of an escaped systemd unit, which `plain_tag` does not accept.
fn any_tag(input: &str) -> Parsed<'_, (&str, &str)> {
    let parts = word.map_opt(|word| word.strip_suffix("]:")?.rsplit_once('['));
    let tag = verify(parts, |(application, process): &(&str, &str)| {
        let is_number = !process.is_empty() && process.bytes().all(|byte| byte.is_ascii_digit());
        is_number && is_name(application) && !application.contains('\n')
    });
    terminated(tag, word_end).parse(input)
}

#[inline(always)]
fn word(input: &str) -> Parsed<'_, &str> {
    until(b" ").parse(input)
}

#[inline(always)]
fn word_end(input: &str) -> Parsed<'_, &str> {
    alt((tag(" "), eof)).parse(input)
}

fn spaces(input: &str) -> Parsed<'_, &str> {
    ascii0(|byte| byte == b' ').parse(input)
}

/// True if a word can be a host's name or address. A word that ends with a single colon is a tag instead.
fn is_hostname(word: &str) -> bool {
    let is_allowed = |byte: u8| HOST_BYTES[usize::from(byte)];
    is_name(word) && word.bytes().all(is_allowed) && (!word.ends_with(':') || word.ends_with("::"))
}

/// True if a word can name a host or an application. A number or a severity cannot, because a program's own text often
/// begins with one.
fn is_name(word: &str) -> bool {
    word.len() <= WORD_BYTES_MAX && !word.bytes().all(|byte| byte.is_ascii_digit()) && Severity::find(word).is_none()
}
