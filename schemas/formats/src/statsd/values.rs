//! What a statsd line means, once the grammar in `line` has split it: a `Sample` for each value, or the `Reason` for
//! rejecting the line.
use super::line::{self, Group, Parsed, Type};
use super::{Lines, MetricKind, Reason, Sample, Value, number, series};
use memchr::memrchr;
use nom::combinator::iterator;
use std::net::Ipv6Addr;

/// What the groups of a line have in common.
pub(super) struct Line<'a> {
    /// The whole line.
    text: &'a [u8],
    name: &'a [u8],
    /// The unparsed groups, which are all that follows the name.
    pub groups: &'a [u8],
    tags: Option<&'a [u8]>,
    /// True if any counter or gauge of the line may have several values, as one with DogStatsD's sections always may.
    pub is_packed: bool,
}

impl<'a> Line<'a> {
    /// Splits a line with the rule `name`; `None` if it has no value.
    pub(super) fn new(text: &'a [u8], name: impl Fn(&'a [u8]) -> Parsed<'a, &'a [u8]>) -> Option<Line<'a>> {
        let (groups, name) = name(text).ok()?;
        let tags = line::tags(groups).ok().map(|(_, tags)| tags);
        Some(Line { text, name, groups, tags, is_packed: tags.is_some() })
    }

    /// Moves the end of the name to the last colon before the first type, unless the text up to there can be values.
    /// That gives the name `http.status:404` to `http.status:404:1|c`, and `Cart::pay` to `Cart::pay:5|ms`.
    pub(super) fn with_whole_name(self) -> Line<'a> {
        let Some(colon) = line::values(self.groups).ok().and_then(|(_, values)| memrchr(b':', values)) else {
            return self;
        };
        let Ok((_, first)) = line::group(self.groups) else { return self };

        let mut leading = first.values[..colon].split(|byte| *byte == b':');
        let are_values = !self.has_one_value(&first) && leading.all(|text| number::number(text).is_some());
        if are_values || first.is_set() || self.name.is_empty() {
            return self;
        }

        let (name, groups) = self.text.split_at(self.name.len() + ":".len() + colon);
        Line { name, groups, ..self }
    }

    /// Reads the groups with the rule `group`, and reports all their values, or else rejects the line as a whole.
    pub(super) fn read(&self, group: impl Fn(&'a [u8]) -> Parsed<'a, Group<'a>>, lines: &mut impl Lines) {
        let Ok((others, first)) = group(self.groups) else { return };
        // A single value is checked as it is reported.
        if others.is_empty() && !first.values.contains(&b':') {
            return self.report(&first, lines);
        }
        if let Err(reason) = self.check(&first, iterator(others, &group)) {
            return lines.bad(self.text, reason);
        }
        let mut has_colon_in_name = false;
        for group in std::iter::once(first).chain(iterator(others, &group)) {
            let counted = self.counted(&group);
            has_colon_in_name |= counted.values.len() < group.values.len();
            self.report(&counted, lines);
        }
        if has_colon_in_name {
            lines.bad(self.text, Reason::ColonInName);
        }
    }

    /// True if a group may not have several values; see [`Line::is_packed`].
    fn has_one_value(&self, group: &Group<'a>) -> bool {
        group.is_counter_or_gauge() && !self.is_packed && !group.is_dogstatsd
    }

    /// The group with only the values that count.
    fn counted(&self, group: &Group<'a>) -> Group<'a> {
        match memrchr(b':', group.values) {
            Some(colon) if self.has_one_value(group) => Group { values: &group.values[colon + 1..], ..*group },
            _ => *group,
        }
    }

    /// Checks all values of the line without reporting any, and returns the first reason to reject the line.
    fn check(&self, first: &Group<'a>, mut others: impl Iterator<Item = Group<'a>>) -> Result<(), Reason> {
        let check_group = |group: &Group<'a>| {
            self.counted(group).each_value().try_for_each(|text| self.sample(group, text).map(drop))?;
            // Several values may not share one timestamp, because each would become a row with its own copy of the
            // tags. DogStatsD's clients never send such lines.
            let shares_timestamp = group.own_time().is_some() && group.values.contains(&b':');
            if shares_timestamp { Err(Reason::BadValue) } else { Ok(()) }
        };
        check_group(first)?;
        // In `a,to=db:80:1|ms`, the 80 may be a value or the end of the tag `to`, so the line is rejected.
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
    pub(super) fn report(&self, group: &Group<'a>, lines: &mut impl Lines) {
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

    fn is_counter_or_gauge(&self) -> bool {
        self.r#type.is_ok_and(|r#type| matches!(r#type.kind, MetricKind::Counter | MetricKind::Gauge))
    }

    /// True if the group's first value may really be the end of a tag in the name, like the port 80 in
    /// `a,to=db:80:1|ms`.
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
        if self.is_counter_or_gauge() { self.timestamp } else { None }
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
