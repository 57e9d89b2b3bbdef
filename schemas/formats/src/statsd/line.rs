//! Parses one statsd line by the full grammar. The parent module's fast path handles the common lines, and passes all
//! others to this file.
//!
//! A line has a name and one or more *groups*. A group is one or more values, a type, and optional *sections*:
//!
//! ```text
//! load:1:2|ms|@0.5:7|c|#env:dev
//!
//! name           load
//! first group    the values 1 and 2, the type ms, the section @0.5 (a sample rate)
//! second group   the value 7, the type c, the section #env:dev (tags, which apply to the whole line)
//! ```
//!
//! The results go to `lines`, the caller's implementation of `Lines`: a `Sample` for each value, or the `Reason` for
//! rejecting the line. A `Revision` is a version of the parsing rules; `Revision::First` remains so that an old journal
//! is replayed as it was counted.
//!
//! The grammar joins several dialects: that of etsy's original server, DogStatsD's (`|#` tags and `|T` timestamps), and
//! SignalFx's tags in brackets. `is_dogstatsd` marks a group with DogStatsD's syntax, because the dialects disagree on
//! whether a gauge value such as `-3` changes the gauge (a *delta*) or sets the gauge.
use super::{Lines, MetricKind, Reason, Sample, Value, annotation, gauge, number, series};
use crate::Revision;
use crate::grammar::{only_if, until};
use metlog_model::sent::TimerTypes;
use metlog_model::time::SECOND;
use nom::branch::alt;
use nom::bytes::complete::tag;
use nom::character::complete::char;
use nom::combinator::{iterator, not, opt, peek, recognize, verify};
use nom::multi::{fold_many0, many0_count};
use nom::sequence::{preceded, terminated};
use nom::{IResult, Parser};
use std::net::Ipv6Addr;

/// The unread bytes and a parser's result. Unlike the other grammars, this one reads bytes that may not be UTF-8.
type Parsed<'a, T> = IResult<&'a [u8], T, ()>;

/// Strips trailing `\r` and NUL bytes from a line. Clients written in C may send the NUL that ends their string.
/// `Revision::First` strips only one `\r`.
pub(super) fn trimmed(revision: Revision, line: &[u8]) -> &[u8] {
    if revision == Revision::First {
        return line.strip_suffix(b"\r").unwrap_or(line);
    }
    let ending_bytes = line.iter().rev().take_while(|byte| matches!(byte, b'\r' | 0)).count();
    &line[..line.len() - ending_bytes]
}

/// Parses a line that is not empty, and passes its values, its event or the reason for rejecting it to `lines`.
// Inlined into the fast path's loop, this function would slow down the plain lines.
#[inline(never)]
pub(super) fn read(revision: Revision, text: &[u8], lines: &mut impl Lines) {
    if text.starts_with(b"_e{") || text.starts_with(b"_sc|") {
        return match annotation::parse(text) {
            Ok(annotation) => lines.message(&annotation),
            Err(reason) => lines.bad(text, reason),
        };
    }
    // `Revision::First` accepts any unknown type, ignores timestamps, and accepts or rejects each value separately.
    let is_strict = revision != Revision::First;
    let Ok((rest, name)) = name(text, is_strict) else {
        return lines.bad(text, Reason::NoValue);
    };
    let line = Line { text, name, tags: tags(rest).ok().map(|(_, tags)| tags) };
    let groups = |input| iterator(input, |input| group(input, is_strict));
    let Ok((others, first)) = group(rest, is_strict) else { return };
    // A line is accepted or rejected as a whole. A line with several values is therefore checked before any value is
    // reported. A line with a single value needs no such check.
    let has_several = first.values.contains(&b':') || !others.is_empty();
    if is_strict
        && has_several
        && let Err(reason) = line.check(&first, groups(others))
    {
        return lines.bad(text, reason);
    }
    line.report(&first, lines);
    groups(others).for_each(|group| line.report(&group, lines));
}

/// The name, which ends at a `:` before any `|#` tags. If `is_strict`, a colon inside SignalFx's tags, as in
/// `name[db=host:80]`, is part of the name.
fn name(input: &[u8], is_strict: bool) -> Parsed<'_, &[u8]> {
    let plain = || until(b":|[");
    let before_colon = verify(until(b"[]:|"), |text: &[u8]| text.contains(&b'='));
    let bracket_tags = (char('['), before_colon, char(':'), until(b"]|"), char(']'));
    let bar = terminated(tag("|"), not(char('#')));
    let special = alt((only_if(is_strict, recognize(bracket_tags)), tag("["), bar));
    terminated(recognize((plain(), many0_count((special, plain())))), peek(char(':'))).parse(input)
}

/// The line's DogStatsD tags: the text of the first section that begins with `#`.
fn tags(input: &[u8]) -> Parsed<'_, &[u8]> {
    let other_section = (char('|'), not(char('#')), until(b"|"));
    preceded((until(b"|"), many0_count(other_section), tag("|#")), until(b"|")).parse(input)
}

/// `":" values [ "|" type *( "|" section ) ]`. A faulty type or rate is kept in the group, as the reason to reject the
/// group's values.
fn group(input: &[u8], is_strict: bool) -> Parsed<'_, Group<'_>> {
    let (input, values) = preceded(char(':'), until(b"|")).parse(input)?;
    // Tags may stand where the type is missing. Their colons start no group.
    let (input, word) =
        opt(preceded(char('|'), alt((recognize((char('#'), until(b"|"))), until(b"|:"))))).parse(input)?;
    let r#type = type_of(word.unwrap_or_default(), !input.starts_with(b":"), is_strict);
    let bare = || Group { values, r#type, rate: Ok(1.0), timestamp: None, is_dogstatsd: false };
    let section = preceded(char('|'), |input| section(input, is_strict));
    fold_many0(section, bare, |group, section| match section {
        Section::Rate(rate) => Group { rate: rate.filter(|rate| *rate > 0.0).ok_or(Reason::BadRate), ..group },
        Section::Time(timestamp) => Group { timestamp: Some(timestamp), is_dogstatsd: true, ..group },
        // An empty section most likely means that the line was truncated.
        Section::Other([]) => Group { rate: Err(Reason::BadRate), ..group },
        Section::Other(text) => {
            Group { is_dogstatsd: group.is_dogstatsd || gauge::is_dogstatsd_section(text), ..group }
        }
    })
    .parse(input)
}

/// What follows a `|` after a group's type.
enum Section<'a> {
    /// `None` if the rate is not a number.
    Rate(Option<f64>),
    /// In µs since 1970 UTC.
    Time(i64),
    Other(&'a [u8]),
}

/// `"@" rate / "T" time / anything else`. Only a rate ends at a colon, which then starts the next group.
fn section(input: &[u8], is_strict: bool) -> Parsed<'_, Section<'_>> {
    let seconds = verify(until(b"|"), |text: &[u8]| matches!(text, [b'0'..=b'9' | b'-', ..]));
    alt((
        preceded(char('@'), until(b"|:")).map(number::number).map(Section::Rate),
        only_if(is_strict, preceded(char('T'), seconds)).map(timestamp).map(Section::Time),
        until(b"|").map(Section::Other),
    ))
    .parse(input)
}

/// A group's parsed type: the metric kind and, for a timer, whether it was sent as `ms`, `h` or `d`.
#[derive(Clone, Copy)]
struct Type {
    kind: MetricKind,
    timer: TimerTypes,
}

/// The meaning of a type, such as `c` or `ms`. `is_last` is false if a `:` follows the type.
fn type_of(text: &[u8], is_last: bool, is_strict: bool) -> Result<Type, Reason> {
    let (kind, timer) = match text.trim_ascii() {
        b"c" => (MetricKind::Counter, TimerTypes::UNKNOWN),
        b"g" => (MetricKind::Gauge, TimerTypes::UNKNOWN),
        b"ms" => (MetricKind::Timer, TimerTypes::MILLISECONDS),
        b"h" => (MetricKind::Timer, TimerTypes::HISTOGRAM),
        b"d" => (MetricKind::Timer, TimerTypes::DISTRIBUTION),
        b"s" => (MetricKind::Set, TimerTypes::UNKNOWN),
        b"" | [b'#', ..] => return Err(Reason::NoType),
        // An unknown type is accepted only if no `:` follows. Otherwise two lines have probably run together: in
        // `a:1|cb:2|c`, the word `cb` is the type `c` and the next line's name `b`.
        word if !is_strict || (is_last && is_other_counter(word)) => (MetricKind::Counter, TimerTypes::UNKNOWN),
        _ => return Err(Reason::NoType),
    };
    Ok(Type { kind, timer })
}

/// True if an unknown type, such as `meter`, should be read as a counter, as etsy's server reads all unknown types.
/// False for a word that may be a misspelt gauge, timer or set, such as `gauge` or `msec`.
fn is_other_counter(word: &[u8]) -> bool {
    // The word starts like one of the types `g`, `h`, `d` and `s`, like `timer`, or like `ms`, `us` or `ns`.
    let resembles = matches!(word, [b'g' | b'h' | b'd' | b's' | b't', ..] | [b'm' | b'u' | b'n', b's', ..]);
    // These types are measurements, not counts: units of time such as `millis` and `nanos`, and statsite's gauge `kv`.
    let is_measure = matches!(word, [b'm', b'i', ..] | [b'n', b'a', ..] | [b'k', b'v']);
    !resembles && !is_measure && word.iter().all(u8::is_ascii_lowercase)
}

/// What the groups of a line have in common.
struct Line<'a> {
    /// The whole line.
    text: &'a [u8],
    name: &'a [u8],
    tags: Option<&'a [u8]>,
}

/// The values of a line that share one type and one rate. `values` is their unparsed text, separated by colons.
struct Group<'a> {
    values: &'a [u8],
    r#type: Result<Type, Reason>,
    rate: Result<f64, Reason>,
    /// The time of a `|T` section, in µs since 1970 UTC.
    timestamp: Option<i64>,
    is_dogstatsd: bool,
}

impl<'a> Line<'a> {
    /// Checks all values of the line without reporting any, and returns the first reason to reject the line.
    fn check(&self, first: &Group<'a>, mut others: impl Iterator<Item = Group<'a>>) -> Result<(), Reason> {
        let check_group = |group: &Group<'a>| {
            group.each_value().try_for_each(|text| self.sample(group, text).map(drop))?;
            // Several values may not share one timestamp, because each would become a row with its own copy of the
            // tags. DogStatsD's clients never send such lines.
            let shares_timestamp = group.own_time().is_some() && group.values.contains(&b':');
            if shares_timestamp { Err(Reason::BadValue) } else { Ok(()) }
        };
        check_group(first)?;
        // In `a,to=db:80:1|c`, the 80 may be a value or the end of the tag `to`, so the line is rejected.
        if first.may_continue_tag() && series::ends_in_tags(self.name) {
            return Err(Reason::BadValue);
        }
        others.try_for_each(|group| check_group(&group))
    }

    /// Builds the sample for `text`, which is one of a group's values.
    #[inline]
    fn sample(&self, group: &Group<'a>, text: &'a [u8]) -> Result<Sample<'a>, Reason> {
        let r#type = if self.name.is_empty() { Err(Reason::NoName) } else { group.r#type }?;
        Ok(Sample {
            name: self.name,
            tags: self.tags.unwrap_or_default(),
            kind: r#type.kind,
            rate: group.rate?,
            value: value(r#type, text)?,
            is_dogstatsd: group.is_dogstatsd || self.tags.is_some(),
        })
    }

    /// Reports each of a group's values, as a sample or as invalid.
    fn report(&self, group: &Group<'a>, lines: &mut impl Lines) {
        let timer = group.r#type.map(|r#type| r#type.timer).unwrap_or_default();
        for text in group.each_value() {
            match (self.sample(group, text), group.own_time()) {
                (Ok(sample), Some(timestamp)) => lines.sample_at(sample, timestamp),
                (Ok(sample), None) => lines.typed_sample(sample, timer),
                (Err(reason), _) => lines.bad(self.text, reason),
            }
        }
    }
}

impl<'a> Group<'a> {
    /// The text of each value. A set has only one member, which may contain colons.
    fn each_value(&self) -> impl Iterator<Item = &'a [u8]> {
        let is_set = self.is_set();
        self.values.split(move |byte| *byte == b':' && !is_set)
    }

    fn is_set(&self) -> bool {
        self.r#type.is_ok_and(|r#type| r#type.kind == MetricKind::Set)
    }

    /// True if the group's first value may really be the end of a tag in the name, like the port 80 in
    /// `a,to=db:80:1|c`.
    ///
    /// A set's member often contains colons, so a set is ambiguous only if its member starts like a port or like the
    /// rest of a URL.
    fn may_continue_tag(&self) -> bool {
        let Some(colon) = self.values.iter().position(|byte| *byte == b':') else { return false };
        let first = &self.values[..colon];
        let is_ipv6 = || std::str::from_utf8(self.values).is_ok_and(|text| text.parse::<Ipv6Addr>().is_ok());
        let is_port = !first.is_empty() && first.iter().all(u8::is_ascii_digit);
        !self.is_set() || first.starts_with(b"//") || (is_port && !is_ipv6())
    }

    /// The timestamp for the group's values, in µs since 1970 UTC. As in DogStatsD, only counters and gauges can have
    /// one.
    fn own_time(&self) -> Option<i64> {
        let kind = self.r#type.ok()?.kind;
        if matches!(kind, MetricKind::Counter | MetricKind::Gauge) { self.timestamp } else { None }
    }
}

/// Parses one value of a group with this type.
fn value(r#type: Type, text: &[u8]) -> Result<Value<'_>, Reason> {
    if r#type.kind == MetricKind::Set {
        // An empty member is read as `0`, as in etsy's server.
        return Ok(Value::Member(if text.is_empty() { b"0" } else { text }));
    }
    match number::number(text) {
        Some(number) if r#type.kind == MetricKind::Gauge && matches!(text, [b'+' | b'-', ..]) => {
            Ok(Value::Delta(number))
        }
        // A negative number is valid, except for a timer of the type `ms`.
        Some(number) if number >= 0.0 || !r#type.timer.has_milliseconds() => Ok(Value::Number(number)),
        None if text.is_empty() => Err(Reason::NoValue),
        _ => Err(Reason::BadValue),
    }
}

/// Converts the seconds of a `|T` section to µs. An invalid time becomes `i64::MIN`, which is later refused as out of
/// range.
fn timestamp(text: &[u8]) -> i64 {
    let Some(seconds) = number::number(text).filter(|seconds| *seconds > 0.0) else { return i64::MIN };
    let fraction = (seconds.fract() * SECOND as f64).round() as i64;
    (seconds as i64).saturating_mul(SECOND).saturating_add(fraction)
}
