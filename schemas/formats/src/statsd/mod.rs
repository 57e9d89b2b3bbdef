//! The statsd line parser: etsy's grammar, DogStatsD's, and extensions to both.
//!
//! `line` has the grammar of values, and `values` their meaning. `_e{…}` and `_sc|…` are events and service checks, see
//! [`Annotation`]. `earlier` has what differs when an old journal is replayed.
//!
//! A `:` starts a new group of values only directly after the type, the rate or a `|`. So `k:1|c:2|c` has two values,
//! but `k:1|c|c:2f4a` has one value and a container ID. The first `|#` gives the tags of the whole line.
//!
//! A timer may have several values, as in `k:1:2|ms`. A counter or gauge may only in a line with DogStatsD's sections.
//! Where the text between the first and the last colon cannot be such values, it is part of the name:
//! `http.status:404:1|c` adds 1 to `http.status_404`. A set's name ends at the first colon, since members have colons.
//!
//! A line is accepted or rejected as a whole, and a rejected line counts as one message. A line is also rejected if
//! its name has `;`, `,` or `#` tags and several values follow: in `a,to=db:80:1|ms`, 80 may be a port or a value.
//!
//! Deliberate differences from etsy's server:
//! * a type that is empty, or looks like a damaged one (`g@0.5`, `msec`, `G`), is rejected; etsy counts it;
//! * a name may have colons, where etsy merges the series and counts the rest of the name as a bad line;
//! * characters beyond ASCII stay in names, and NUL bytes at the end of a line are ignored;
//! * a rate of 0, an infinite value, a blank value, an empty name and invalid UTF-8 are rejected;
//! * `@2e-1` is 0.2; etsy validates the whole number but then uses 2;
//! * a section that is neither rate nor tags is ignored; etsy treats it as a bad rate. (An empty one is still a bad
//!   rate, since the line was most likely truncated.)
//! * `|#` tags end at the next `|`, as in DogStatsD.
//!
//! A signed gauge value is a delta in etsy's protocol and absolute in DogStatsD's; [`GaugeDeltas`] decides which
//! applies to a line.
//!
//! A counter or gauge with a `|T…` section (seconds since 1970) is not aggregated, as in DogStatsD: it becomes a row of
//! its own. All other values belong to the window in which they were received.
pub(crate) mod annotation;
mod earlier;
mod edit;
mod format;
mod gauge;
mod hidden;
mod line;
mod number;
mod redact;
mod series;
pub mod timestamped;
mod values;

pub use crate::sample::{Sample, Value};
pub use annotation::{Annotation, Check, Event};
pub(crate) use edit::edit_series;
pub use format::{Scratch, Statsd};
pub use gauge::GaugeDeltas;
pub use metlog_model::carbon::sanitise;
pub use metlog_model::window::MetricKind;
pub use series::{canonical, canonical_in};

use super::Revision;
use memchr::{memchr, memchr2};
use metlog_model::sent::TimerTypes;
use metlog_wire::short::{find, is_byte};
use values::Line;

/// Why a value was refused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Reason {
    /// Nothing before the first `:`, or no valid name characters.
    NoName,
    /// The line has no `:`, or nothing between the `:` and the type.
    NoValue,
    /// The type after the value is missing or malformed.
    NoType,
    /// The value is not a finite number, or is a negative `ms`, or the line has several values where only one is
    /// allowed.
    BadValue,
    /// The rate after `@` is not a number above 0, or a section is empty.
    BadRate,
    /// Starts with `_e{` but is not a valid event.
    BadEvent,
    /// Starts with `_sc|` but is not a valid service check.
    BadServiceCheck,
    /// A name, a tag or an event that is not UTF-8.
    NotUtf8,
    /// A group of a counter or gauge has several values, and only its last one counts. This is reported after the
    /// line's values. In the first group, it happens only under [`Revision::Fifth`], whose names have no colons.
    ColonInName,
}

impl Reason {
    /// The name under which the listener counts this refusal.
    pub const fn reason(self) -> &'static str {
        match self {
            Reason::NoName => "no_name",
            Reason::NoValue => "no_value",
            Reason::NoType => "no_type",
            Reason::BadValue => "bad_value",
            Reason::BadRate => "bad_rate",
            Reason::BadEvent => "bad_event",
            Reason::BadServiceCheck => "bad_service_check",
            Reason::NotUtf8 => "not_utf8",
            Reason::ColonInName => "colon_in_name",
        }
    }
}

/// Receives a datagram's contents, in order.
pub trait Lines {
    /// Receives a metric value.
    fn sample(&mut self, sample: Sample<'_>);
    /// Receives a metric value together with the type (`ms`, `h` or `d`) that it was sent as, if the value is a
    /// timer's.
    #[inline(always)]
    fn typed_sample(&mut self, sample: Sample<'_>, _types: TimerTypes) {
        self.sample(sample);
    }
    /// Receives a counter or gauge value with its own time, in µs since 1970 UTC. The time has not been checked, and
    /// may be out of range.
    fn sample_at(&mut self, sample: Sample<'_>, _timestamp: i64) {
        self.sample(sample);
    }
    /// Receives an event or a service check.
    fn message(&mut self, message: &Annotation<'_>);
    /// Receives a rejected line.
    fn bad(&mut self, line: &[u8], reason: Reason);
}

/// Parses a datagram's lines and returns their count. Empty lines are skipped, and both `\r\n` and `\n` end a line.
/// Does not allocate.
pub fn parse(datagram: &[u8], lines: &mut impl Lines) -> u64 {
    parse_in(Revision::default(), datagram, lines)
}

/// Parses a datagram's lines under the rules of `revision`, and returns their count. A journal is replayed under the
/// revision that wrote the journal.
fn parse_in(revision: Revision, datagram: &[u8], lines: &mut impl Lines) -> u64 {
    let mut rest = datagram;
    let mut count = 0;
    while !rest.is_empty() {
        if let Some((sample, types, bytes)) = plain_line(rest) {
            lines.typed_sample(sample, types);
            count += 1;
            rest = &rest[bytes..];
            continue;
        }
        let end = memchr(b'\n', rest).unwrap_or(rest.len());
        let text = &rest[..end];
        let is_line = if revision < Revision::Sixth { earlier::read(revision, text, lines) } else { read(text, lines) };
        count += u64::from(is_line);
        rest = rest.get(end + 1..).unwrap_or_default();
    }
    count
}

/// Parses one line by the full grammar, and passes its values, its event or the reason for rejecting it to `lines`.
/// False if the line is empty.
// Inlined into the fast path's loop, this function would slow down the plain lines.
#[inline(never)]
fn read(text: &[u8], lines: &mut impl Lines) -> bool {
    let text = trimmed(text);
    if text.is_empty() {
        return false;
    }
    if annotation::begins(text) {
        annotation::read(text, annotation::section, lines);
        return true;
    }
    match Line::new(text, line::name) {
        Some(line) => line.with_whole_name().read(line::group, lines),
        None => lines.bad(text, Reason::NoValue),
    }
    true
}

/// Strips trailing `\r` and NUL bytes from a line. Clients written in C may send the NUL that ends their string.
fn trimmed(line: &[u8]) -> &[u8] {
    let ending_bytes = line.iter().rev().take_while(|byte| matches!(byte, b'\r' | 0)).count();
    &line[..line.len() - ending_bytes]
}

/// The fast path for nearly all lines: one number, a type, and optionally a rate and tags. Returns the sample, its
/// timer type and the offset of the next line. `None` means that the full parser must read the line, which may still be
/// valid.
#[inline(always)]
fn plain_line(bytes: &[u8]) -> Option<(Sample<'_>, TimerTypes, usize)> {
    // `find` tests several bytes at once, as one `word`.
    let name_end = find(bytes, |word| is_byte(word, b':') | is_byte(word, b'|') | is_byte(word, b'\n'))?;
    if name_end == 0 || bytes[name_end] != b':' || bytes[0] == b'_' {
        return None; // `_` may begin an event
    }
    let name = &bytes[..name_end];
    let mut at = name_end + 1;
    let signed = matches!(bytes.get(at)?, b'+' | b'-');
    // `plain` reads a simple decimal number, and returns the number and its length. `at` is the offset of the first
    // unread byte.
    let (number, used) = number::plain(&bytes[at..])?;
    at += used;
    // `used` is the length of the `|` and the type.
    let (kind, types, used) = match bytes.get(at..)? {
        [b'|', b'c', ..] => (MetricKind::Counter, TimerTypes::UNKNOWN, 2),
        [b'|', b'm', b's', ..] if number >= 0.0 => (MetricKind::Timer, TimerTypes::MILLISECONDS, 3),
        [b'|', b'g', ..] => (MetricKind::Gauge, TimerTypes::UNKNOWN, 2),
        [b'|', b'h', ..] => (MetricKind::Timer, TimerTypes::HISTOGRAM, 2),
        [b'|', b'd', ..] => (MetricKind::Timer, TimerTypes::DISTRIBUTION, 2),
        _ => return None,
    };
    at += used;
    let value = if signed && kind == MetricKind::Gauge { Value::Delta(number) } else { Value::Number(number) };
    let mut rate = 1.0;
    if let [b'|', b'@', first, ..] = &bytes[at..] {
        let (number, used) = number::plain(&bytes[at + "|@".len()..])?;
        if number <= 0.0 || !first.is_ascii_digit() {
            return None;
        }
        rate = number;
        at += "|@".len() + used;
    }
    let mut tags: &[u8] = &[];
    let mut is_dogstatsd = false;
    if let [b'|', b'#', text @ ..] = &bytes[at..] {
        is_dogstatsd = true;
        let end = memchr2(b'|', b'\n', text).unwrap_or(text.len());
        tags = &text[..end];
        at += "|#".len() + end;
    }
    let sample = Sample { name, tags, kind, value, rate, is_dogstatsd };
    // A trailing `\r` or NUL belongs to the line's ending, not to the tags. The full parser strips such bytes.
    if matches!(tags.last(), Some(b'\r' | 0)) {
        return None;
    }
    match bytes.get(at) {
        None => Some((sample, types, at)),
        Some(b'\n') => Some((sample, types, at + 1)),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests;
