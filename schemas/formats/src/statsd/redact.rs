//! Applies privacy rules to statsd lines. A line that no rule can change is copied. In any other, each value is written
//! as a new line with redacted tags. Events and service checks are converted to Metlog JSON.
//!
//! A new line must be parsed in the same dialect as the original, because etsy's statsd and DogStatsD interpret signed
//! gauge values differently. So tags are written after `|#` only if the original line was DogStatsD's, and otherwise in
//! the name. With a rule that masks `user`:
//!
//! ```text
//! hits:1|c|#user:ann   becomes   hits:1|c|#user:***
//! hits,user=ann:1|c    becomes   hits;user=***:1|c
//! ```
//!
//! A tag that contains `,` or `|` always goes in the name, because those characters are separators after `|#`. In the
//! name, a tag is written as `[key=value]` if a colon could be misread. Of a line's other sections, only the rate and
//! the timestamp are kept.
//!
//! The result, a `Redacted`, has three parts: `datagram` holds the new lines, `moved` holds the events and service
//! checks as Metlog JSON, and `rejected` counts what was refused.
use super::hidden::{Revealed, reveal};
use super::series::{is_plain, parts, tag};
use super::{Annotation, Lines, MetricKind, Reason, Sample, Statsd, Value, canonical, parse, plain_line, sanitise};
use crate::{Format, Revision, SERIES_TAG, metlog_json};
use metlog_model::privacy::{Redacted, Redactor, SeriesInfo, TEXT_KEY};
use metlog_model::rows::MessageRows;
use metlog_model::sent::TimerTypes;
use metlog_model::time::SECOND;
use metlog_wire::short::{find, is_byte, utf8};
use std::collections::HashSet;

/// Applies the rules to a datagram, and writes the lines that remain.
pub(super) fn redact(datagram: &[u8], rules: &dyn Redactor) -> Redacted {
    let mut lines = LineWriter { rules, redacted: Redacted::default(), lines: Vec::with_capacity(datagram.len()) };
    let mut rest = datagram;
    while !rest.is_empty() {
        let plain = plain_line(rest).map(|(sample, _, length)| (sample, length));
        let (length, may_change) = match plain.or_else(|| plain_set(rest)) {
            Some((sample, length)) => (length, may_change_sample(&sample, rules)),
            None => {
                let length = memchr::memchr(b'\n', rest).map_or(rest.len(), |end| end + 1);
                (length, may_change_line(&rest[..length], rules))
            }
        };
        let (line, after) = rest.split_at(length);
        if may_change {
            parse(line, &mut lines);
        } else {
            lines.lines.extend_from_slice(line);
        }
        rest = after;
    }

    let LineWriter { mut redacted, lines, .. } = lines;
    if lines.is_empty() && redacted.moved.is_empty() && redacted.rejected.is_empty() {
        return Redacted::refused("empty");
    }
    redacted.datagram = (!lines.is_empty()).then_some(lines);
    redacted
}

/// Reads the usual line of a set without the full grammar, which would double the line's cost: a plain name, a member
/// without a colon, and perhaps tags. Returns the sample and the offset of the next line.
#[inline]
fn plain_set(bytes: &[u8]) -> Option<(Sample<'_>, usize)> {
    let part_end = |bytes: &[u8]| find(bytes, |word| is_byte(word, b':') | is_byte(word, b'|') | is_byte(word, b'\n'));
    let (name, rest) = bytes.split_at(part_end(bytes)?);
    let rest = rest.strip_prefix(b":").filter(|_| is_plain(name))?;
    let (member, rest) = rest.split_at(part_end(rest)?);
    let (tags, rest) = match rest.strip_prefix(b"|s")? {
        [b'|', b'#', text @ ..] => text.split_at(memchr::memchr2(b'|', b'\n', text).unwrap_or(text.len())),
        rest => (&b""[..], rest),
    };

    // The full grammar trims both.
    let is_trimmed = member.trim_ascii().len() == member.len() && !matches!(tags.last(), Some(b'\r' | 0));
    let rest = if rest.is_empty() { rest } else { rest.strip_prefix(b"\n")? };
    let value = Value::Member(member);
    let sample = Sample { name, tags, kind: MetricKind::Set, value, rate: 1.0, is_dogstatsd: !tags.is_empty() };
    is_trimmed.then_some((sample, bytes.len() - rest.len()))
}

/// False if the rules leave a sample's tags, and its member of a set, as they are.
#[inline]
fn may_change_sample(sample: &Sample<'_>, rules: &dyn Redactor) -> bool {
    let Sample { name, tags, value, .. } = *sample;
    let mut check_name = || may_change_tags(name, b"", rules);
    let mut check_tags = || may_change_tags(b"", tags, rules);
    // The two parts have different grammars, so each has a code of its own in the cache.
    (!is_plain(name) && rules.may_change_series(!Statsd::CODE, name, &mut check_name))
        || (!tags.is_empty() && rules.may_change_series(Statsd::CODE, tags, &mut check_tags))
        || matches!(value, Value::Member(member) if may_change_text(member, rules))
}

/// False if the rules leave these tags, and those in the name, as they are.
fn may_change_tags(name: &[u8], tags: &[u8], rules: &dyn Redactor) -> bool {
    let Ok(parts) = parts(Revision::default(), name, tags) else { return true };
    let may_change = |&(key, value): &(&str, &str)| match tag(key, value) {
        Some((key, canonical)) => {
            rules.may_change_field(&key, value) || (canonical != value && rules.may_change_field(&key, &canonical))
        }
        // A tag without a key is not stored.
        None => !value.is_empty(),
    };
    reveal(&parts, rules).is_some()
        || may_change_text(parts.name.as_bytes(), rules)
        || parts.tags.iter().any(may_change)
        || utf8(tags).is_ok_and(|tags| tags.split(',').any(|tag| tag.trim_start().starts_with([':', '='])))
}

fn may_change_text(text: &[u8], rules: &dyn Redactor) -> bool {
    utf8(text).ok().is_none_or(|text| rules.may_change_field(TEXT_KEY, text))
}

/// False if a line of the full grammar has only values that the rules leave as they are, and nothing covered in the
/// sections that the parser ignores.
fn may_change_line(line: &[u8], rules: &dyn Redactor) -> bool {
    let mut check = LineCheck { rules, has_sample: false, may_change: false };
    parse(line, &mut check);

    // The sections follow the value and the type. Only the first that begins with `#` has the line's tags.
    let mut tag_sections = 0;
    let mut sections = line.split(|byte| *byte == b'|').skip(2);
    let has_covered_section = sections.any(|section| {
        let has_tags = section.starts_with(b"#");
        tag_sections += usize::from(has_tags);
        if has_tags { tag_sections > 1 } else { may_change_text(section, rules) }
    });
    check.may_change || !check.has_sample || has_covered_section
}

/// Receives the parts of one line, and notes whether the line must be rewritten.
struct LineCheck<'r> {
    rules: &'r dyn Redactor,
    has_sample: bool,
    may_change: bool,
}

impl Lines for LineCheck<'_> {
    fn sample(&mut self, sample: Sample<'_>) {
        // The values of a line share its name and its tags.
        if !self.has_sample || sample.kind == MetricKind::Set {
            self.may_change |= may_change_sample(&sample, self.rules);
        }
        self.has_sample = true;
    }

    fn message(&mut self, _: &Annotation<'_>) {
        self.may_change = true;
    }

    fn bad(&mut self, _: &[u8], _: Reason) {
        self.may_change = true;
    }
}

/// A tag's key and value.
type Tag = (String, String);

/// Receives a datagram's parsed lines, and writes their redacted forms.
struct LineWriter<'r> {
    rules: &'r dyn Redactor,
    redacted: Redacted,
    /// The text of the redacted lines so far.
    lines: Vec<u8>,
}

impl LineWriter<'_> {
    /// Writes a value's line, or counts the value as refused. `types` says whether a timer was sent as `ms`, `h` or
    /// `d`, and `timestamp` is in µs since 1970 UTC.
    fn write(&mut self, sample: Sample<'_>, types: TimerTypes, timestamp: Option<i64>) {
        let (name, mut tags) = match self.series(&sample) {
            Ok(series) => series,
            Err(reason) => return self.redacted.rejected.push((reason.reason(), 1)),
        };
        let member = self.redacted_member(&name, &tags, &sample);

        // Decide which tags must go in the name before the rules run. A mask may contain any character, and must not
        // change where its tag is written.
        let keys_in_name = keys_for_name(&tags);
        // Two sets cannot be added up, since a member of both would count only once.
        let is_additive = matches!(sample.kind, MetricKind::Counter | MetricKind::Timer) && timestamp.is_none();
        self.rules.tags(SeriesInfo { name: &name, service: None, is_additive }, &mut tags);
        let tags = tags.iter().filter_map(|(key, value)| tag(key, value));

        let value = member.as_ref().map_or(sample.value, |member| Value::Member(member.as_bytes()));
        let sample = Sample { value, ..sample };

        put_line(name, tags, &keys_in_name, (sample, types, timestamp), &mut self.lines);
    }

    /// A sample's canonical name, and its tags as the rules must see them.
    fn series(&self, sample: &Sample<'_>) -> Result<(String, Vec<Tag>), Reason> {
        let (name, _) = canonical(sample.name, sample.tags)?;
        let parts = parts(Revision::default(), sample.name, sample.tags)?;
        let revealed = reveal(&parts, self.rules).and_then(|revealed| self.if_covered(&revealed));
        Ok(revealed.unwrap_or_else(|| (name, parts.tags.iter().filter_map(|&pair| self.for_rules(pair)).collect())))
    }

    /// The name and the tags of a series with its hidden tags; `None` if the rules for that series cover none of those.
    fn if_covered(&self, revealed: &Revealed<'_>) -> Option<(String, Vec<Tag>)> {
        let hidden = Vec::from_iter(revealed.hidden.iter().filter_map(|&pair| self.for_rules(pair)));
        let mut name = sanitise(&revealed.name.replace(':', "_"));
        if name.is_empty() {
            name = sanitise(&hidden.first()?.0);
        }
        let others = revealed.tags.iter().filter_map(|(key, value)| self.for_rules((key, value)));
        let tags = Vec::from_iter(others.chain(hidden.iter().cloned()));

        let mut redacted = tags.clone();
        self.rules.tags(SeriesInfo { name: &name, service: None, is_additive: true }, &mut redacted);
        let kept: HashSet<_> = redacted.iter().collect();
        hidden.iter().any(|tag| !kept.contains(tag)).then_some((name, tags))
    }

    /// The rules see a value as it was sent, since a pattern with a space would not match its canonical form.
    fn for_rules(&self, (key, sent): (&str, &str)) -> Option<Tag> {
        let (key, canonical) = tag(key, sent)?;
        let value = if self.rules.may_change_field(&key, sent) { sent.trim().to_owned() } else { canonical };
        Some((key, value))
    }

    /// The replacement for a member of a set, if the rules cover a part of the member. A set counts different members,
    /// so these are kept apart as the tags of a gauge are.
    fn redacted_member(&self, name: &str, tags: &[Tag], sample: &Sample<'_>) -> Option<String> {
        let Value::Member(member) = sample.value else { return None };
        let member = String::from_utf8_lossy(member);
        // The tags may name the service, and the member may be a copy of one of them.
        let mut texts = vec![(TEXT_KEY.to_owned(), member.to_string())];
        texts.extend_from_slice(tags);
        self.rules.tags(SeriesInfo { name, service: None, is_additive: false }, &mut texts);
        if texts.first().is_some_and(|(_, text)| *text == member) {
            return None;
        }

        let parts = texts.into_iter().filter(|(key, _)| key == TEXT_KEY || key == SERIES_TAG).map(|(_, text)| text);
        Some(String::from_iter(parts).replace([':', '|', '\n'], "_"))
    }
}

impl Lines for LineWriter<'_> {
    fn sample(&mut self, sample: Sample<'_>) {
        self.typed_sample(sample, TimerTypes::UNKNOWN);
    }

    fn typed_sample(&mut self, sample: Sample<'_>, types: TimerTypes) {
        self.write(sample, types, None);
    }

    fn sample_at(&mut self, sample: Sample<'_>, timestamp: i64) {
        self.write(sample, TimerTypes::UNKNOWN, Some(timestamp));
    }

    fn message(&mut self, annotation: &Annotation<'_>) {
        let mut rows = MessageRows::default();
        let mut row = rows.begin();
        annotation.write(&mut row);
        let timestamp = row.timestamp;
        let mut message = row.to_message(0);
        match self.rules.message(&mut message) {
            Ok(()) => self.redacted.moved.push((metlog_json::CODE, metlog_json::as_json(&message, timestamp))),
            Err(reason) => self.redacted.rejected.push((reason, 1)),
        }
    }

    fn bad(&mut self, _: &[u8], reason: Reason) {
        self.redacted.rejected.push((reason.reason(), 1));
    }
}

/// A value, the type that it was sent as if it is a timer's, and its own time in µs since 1970 UTC.
pub(super) type SentValue<'a> = (Sample<'a>, TimerTypes, Option<i64>);

/// Appends a value's line, with this name and these tags in place of the sample's.
pub(super) fn put_line(
    name: String,
    tags: impl Iterator<Item = Tag>,
    keys_in_name: &HashSet<String>,
    (sample, types, timestamp): SentValue<'_>,
    lines: &mut Vec<u8>,
) {
    let (name_tags, section_tags): (Vec<_>, Vec<_>) =
        tags.partition(|(key, _)| !sample.is_dogstatsd || keys_in_name.contains(key));
    let mut line = name.into_bytes();
    put_name_tags(name_tags, sample.kind, &mut line);
    line.push(b':');
    put_value(&sample, &mut line);
    line.push(b'|');
    line.extend_from_slice(type_name(sample.kind, types).as_bytes());
    if sample.rate != 1.0 {
        line.extend_from_slice(format!("|@{}", sample.rate).as_bytes());
    }
    if let Some(micros) = timestamp {
        // An invalid time stays negative, and is rejected when the line is read back.
        line.extend_from_slice(format!("|T{}.{:06}", micros / SECOND, micros.rem_euclid(SECOND)).as_bytes());
    }
    // The `|#` is written even without tags, because it marks the dialect.
    if sample.is_dogstatsd {
        line.extend_from_slice(b"|#");
    }
    put_section_tags(&section_tags, &mut line);
    lines.extend_from_slice(&line);
    lines.push(b'\n');
}

/// The keys of the tags that cannot follow `|#`.
pub(super) fn keys_for_name(tags: &[Tag]) -> HashSet<String> {
    tags.iter().filter(|tag| has_separator(tag)).map(|(key, _)| key.clone()).collect()
}

/// True if a tag contains a character that is a separator after `|#`.
fn has_separator((key, value): &Tag) -> bool {
    key.contains([',', '|']) || value.contains([',', '|'])
}

/// Appends tags to a line's name: as `[key=value]` where [`belongs_in_brackets`] says so, and otherwise as
/// `;key=value`.
fn put_name_tags(tags: Vec<Tag>, kind: MetricKind, line: &mut Vec<u8>) {
    let (bracketed, plain): (Vec<_>, Vec<_>) = tags.into_iter().partition(|tag| belongs_in_brackets(tag, kind));
    for (key, value) in bracketed {
        line.extend_from_slice(format!("[{key}={value}]").as_bytes());
    }
    for (key, value) in plain {
        let key = key.replace(':', "_");
        let value = value.replace([':', ';', '\n'], "_");
        line.extend_from_slice(format!(";{key}={value}").as_bytes());
    }
}

/// True if a colon could be misread unless the tag is in brackets, and brackets can hold the tag. The colon may be the
/// tag's own, or part of a set's member.
fn belongs_in_brackets((key, value): &Tag, kind: MetricKind) -> bool {
    let text = format!("{key}{value}");
    let may_have_colon = text.contains(':') || kind == MetricKind::Set;
    may_have_colon && !text.contains([',', '|', '[', ']', '\n'])
}

/// Appends a sample's value.
fn put_value(sample: &Sample<'_>, line: &mut Vec<u8>) {
    match sample.value {
        // A leading `-` would turn this absolute value into a delta. As in etsy's server, a sign marks a delta only as
        // the first character, so a space is written before the sign.
        Value::Number(value) if sample.kind == MetricKind::Gauge && value.is_sign_negative() => {
            line.extend_from_slice(format!(" {value}").as_bytes());
        }
        Value::Number(value) => line.extend_from_slice(format!("{value}").as_bytes()),
        Value::Delta(delta) | Value::Negative(delta) => line.extend_from_slice(format!("{delta:+}").as_bytes()),
        Value::Member(member) => line.extend_from_slice(member),
    }
}

/// The type that a line has after its value, such as `c` or `ms`.
fn type_name(kind: MetricKind, types: TimerTypes) -> &'static str {
    match kind {
        MetricKind::Counter => "c",
        MetricKind::Gauge => "g",
        MetricKind::Timer if types == TimerTypes::MILLISECONDS => "ms",
        MetricKind::Timer if types == TimerTypes::DISTRIBUTION => "d",
        MetricKind::Timer => "h",
        MetricKind::Set => "s",
    }
}

/// Appends the tags that follow `|#`, as `key:value,key:value`.
fn put_section_tags(tags: &[Tag], line: &mut Vec<u8>) {
    for (index, (key, value)) in tags.iter().enumerate() {
        if index > 0 {
            line.push(b',');
        }
        let value = value.replace([',', '|', '\n'], "_");
        line.extend_from_slice(format!("{key}:{value}").as_bytes());
    }
}
