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
use super::{Annotation, Lines, MetricKind, Reason, Sample, Value, annotation, gauge, number, series};
use crate::Revision;
use memchr::{memchr, memchr2};
use metlog_model::sent::TimerTypes;
use metlog_model::time::SECOND;
use std::net::Ipv6Addr;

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
pub(super) fn read(revision: Revision, text: &[u8], lines: &mut impl Lines) {
    if text.starts_with(b"_e{") || text.starts_with(b"_sc|") {
        return match annotation::parse(text) {
            Ok(annotation) => lines.message(&annotation),
            Err(reason) => lines.bad(text, reason),
        };
    }
    let is_strict = revision != Revision::First;
    let Some(name_end) = name_end(text, is_strict) else {
        return lines.bad(text, Reason::NoValue);
    };
    let name = &text[..name_end];
    let rest = &text[name_end + 1..];
    let line = Line { text, name, rest, tags: tags_of(rest), is_strict };
    let mut groups = line.groups().peekable();
    let Some(first) = groups.next() else { return };
    // A line is accepted or rejected as a whole. A line with several values is therefore checked before any value is
    // reported. A line with a single value needs no such check.
    let has_several = first.values.contains(&b':') || groups.peek().is_some();
    if is_strict
        && has_several
        && let Err(reason) = line.check()
    {
        return lines.bad(text, reason);
    }
    line.report(&first, lines);
    for group in groups {
        line.report(&group, lines);
    }
}

/// Finds the `:` that ends the name; `None` if there is none before the `|#` tags. If `has_bracket_tags`, a colon
/// inside SignalFx's tags, as in `name[db=host:80]`, is part of the name.
fn name_end(line: &[u8], has_bracket_tags: bool) -> Option<usize> {
    let mut start = 0;
    loop {
        let at = start + memchr2(b':', b'|', &line[start..])?;
        if line[at] == b'|' && line.get(at + 1) == Some(&b'#') {
            return None;
        }
        if has_bracket_tags
            && is_in_bracket_tags(&line[start..at])
            && let Some(close) = closing_bracket(&line[at..])
        {
            // The `:` is inside the brackets, so the search continues from the `]`.
            start = at + close;
        } else if line[at] == b':' {
            return Some(at);
        } else {
            // A `|` that does not start tags is part of the name.
            start = at + 1;
        }
    }
}

/// True if `before` ends inside SignalFx's tags: its last bracket is a `[`, which a `=` follows.
fn is_in_bracket_tags(before: &[u8]) -> bool {
    let bracket = before.iter().rposition(|byte| matches!(byte, b'[' | b']'));
    bracket.is_some_and(|at| before[at] == b'[' && before[at..].contains(&b'='))
}

/// The offset of the first `]`, unless a `|` comes first.
fn closing_bracket(text: &[u8]) -> Option<usize> {
    memchr2(b']', b'|', text).filter(|at| text[*at] == b']')
}

/// The line's DogStatsD tags: the text of the first section that begins with `#`.
fn tags_of(rest: &[u8]) -> Option<&[u8]> {
    rest.split(|byte| *byte == b'|').skip(1).find_map(|section| section.strip_prefix(b"#"))
}

/// A group's parsed type: the metric kind and, for a timer, whether it was sent as `ms`, `h` or `d`.
#[derive(Clone, Copy)]
struct Type {
    kind: MetricKind,
    timer: TimerTypes,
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

/// A line of values, split after its name.
struct Line<'a> {
    /// The whole line.
    text: &'a [u8],
    name: &'a [u8],
    /// The text after the colon that ends the name.
    rest: &'a [u8],
    tags: Option<&'a [u8]>,
    /// True if the current rules apply. False under [`Revision::First`], which accepts any unknown type, ignores
    /// timestamps, and accepts or rejects each value of a line separately.
    is_strict: bool,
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
    /// Parses the line's groups, one by one.
    fn groups(&self) -> impl Iterator<Item = Group<'a>> {
        let mut sections = self.rest.split(|byte| *byte == b'|');
        let mut next_values = sections.next();
        std::iter::from_fn(move || {
            let values = next_values?;
            // A group has no type until `read_sections` finds one.
            let r#type = Err(Reason::NoType);
            let is_dogstatsd = self.tags.is_some();
            let mut group = Group { values, r#type, rate: Ok(1.0), timestamp: None, is_dogstatsd };
            next_values = self.read_sections(&mut group, &mut sections);
            Some(group)
        })
    }

    /// Reads a group's type and sections. If a `:` after the type or rate starts another group, returns the text of
    /// that group's values.
    fn read_sections(&self, group: &mut Group<'a>, sections: &mut impl Iterator<Item = &'a [u8]>) -> Option<&'a [u8]> {
        let (r#type, next) = split_at_colon(sections.next()?);
        group.r#type = self.type_of(r#type, next.is_none());
        // A colon after the type starts the next group, unless the "type" is really tags, which contain colons too.
        if next.is_some() && !r#type.starts_with(b"#") {
            return next;
        }
        for section in sections {
            match section {
                [b'@', text @ ..] => {
                    let (rate, next) = split_at_colon(text);
                    group.rate = number::number(rate).filter(|rate| *rate > 0.0).ok_or(Reason::BadRate);
                    if next.is_some() {
                        return next;
                    }
                }
                [b'T', b'0'..=b'9' | b'-', ..] if self.is_strict => {
                    group.timestamp = Some(timestamp(&section[1..]));
                    group.is_dogstatsd = true;
                }
                // An empty section most likely means that the line was truncated.
                [] => group.rate = Err(Reason::BadRate),
                _ => group.is_dogstatsd |= gauge::is_dogstatsd_section(section),
            }
        }
        None
    }

    /// Parses a type, such as `c` or `ms`. `is_last` is false if a `:` follows the type.
    fn type_of(&self, text: &[u8], is_last: bool) -> Result<Type, Reason> {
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
            word if !self.is_strict || (is_last && is_other_counter(word)) => {
                (MetricKind::Counter, TimerTypes::UNKNOWN)
            }
            _ => return Err(Reason::NoType),
        };
        Ok(Type { kind, timer })
    }

    /// Checks all values of the line without reporting any, and returns the first reason to reject the line.
    fn check(&self) -> Result<(), Reason> {
        /// Ignores valid values, and remembers the reason for the first invalid one.
        struct FirstReason(Result<(), Reason>);
        impl Lines for FirstReason {
            fn sample(&mut self, _: Sample<'_>) {}
            fn message(&mut self, _: &Annotation<'_>) {}
            fn bad(&mut self, _: &[u8], reason: Reason) {
                if self.0.is_ok() {
                    self.0 = Err(reason);
                }
            }
        }
        let mut found = FirstReason(Ok(()));
        for (index, group) in self.groups().enumerate() {
            self.report(&group, &mut found);
            found.0?;
            // In `a,to=db:80:1|c`, the 80 may be a value or the end of the tag `to`, so the line is rejected.
            let is_ambiguous = index == 0 && group.may_continue_tag() && series::ends_in_tags(self.name);
            // Several values may not share one timestamp, because each would become a row with its own copy of the
            // tags. DogStatsD's clients never send such lines.
            let shares_timestamp = group.own_time().is_some() && group.values.contains(&b':');
            if is_ambiguous || shares_timestamp {
                return Err(Reason::BadValue);
            }
        }
        Ok(())
    }

    /// Builds the sample for `text`, which is one of a group's values.
    #[inline]
    fn sample(&self, group: &Group<'a>, r#type: Type, text: &'a [u8]) -> Result<Sample<'a>, Reason> {
        Ok(Sample {
            name: self.name,
            tags: self.tags.unwrap_or_default(),
            kind: r#type.kind,
            rate: group.rate?,
            value: value(r#type, text)?,
            is_dogstatsd: group.is_dogstatsd,
        })
    }

    /// Reports each of a group's values, as a sample or as invalid.
    fn report(&self, group: &Group<'a>, lines: &mut impl Lines) {
        let is_set = group.is_set();
        let checked_type = if self.name.is_empty() { Err(Reason::NoName) } else { group.r#type };
        // A set's member may contain colons.
        for text in group.values.split(|byte| *byte == b':' && !is_set) {
            let sample = checked_type.and_then(|r#type| self.sample(group, r#type, text));
            match (sample, group.own_time()) {
                (Ok(sample), Some(timestamp)) => lines.sample_at(sample, timestamp),
                (Ok(sample), None) => {
                    lines.typed_sample(sample, checked_type.map(|r#type| r#type.timer).unwrap_or_default())
                }
                (Err(reason), _) => lines.bad(self.text, reason),
            }
        }
    }
}

impl Group<'_> {
    fn is_set(&self) -> bool {
        self.r#type.is_ok_and(|r#type| r#type.kind == MetricKind::Set)
    }

    /// True if the group's first value may really be the end of a tag in the name, like the port 80 in
    /// `a,to=db:80:1|c`.
    ///
    /// A set's member often contains colons, so a set is ambiguous only if its member starts like a port or like the
    /// rest of a URL.
    fn may_continue_tag(&self) -> bool {
        let (first, others) = split_at_colon(self.values);
        if others.is_none() {
            return false;
        }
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

/// Returns the text before the first `:`, and the text after that colon if there is one.
fn split_at_colon(text: &[u8]) -> (&[u8], Option<&[u8]>) {
    match memchr(b':', text) {
        Some(at) => (&text[..at], Some(&text[at + 1..])),
        None => (text, None),
    }
}
