//! DogStatsD events and service checks, and their conversion to messages.
//!
//! ```text
//! _e{<title bytes>,<text bytes>}:<title>|<text>|d:<unix>|h:<host>|k:<key>|p:<priority>|s:<source>|t:<alert>|#<tags>
//! _sc|<name>|<status>|d:<unix>|h:<host>|#<tags>|m:<message>
//! ```
//! In the message, `type` is `event` or `service_check`; `payload` is the text or message, with `\n` as a line break;
//! `hostname` comes from `h:` and `timestamp` from `d:`, if given; `severity` is 3 for an `error` alert or a critical
//! check, 4 for `warning`, 5 for an unknown check, and 6 otherwise. `fields` holds, if given, an event's `title`,
//! `aggregation_key`, `priority`, `source_type_name` and `alert_type`, or a check's `name` and `status` (0 to 3), plus
//! `tag.<key>` for each tag (`true` if it has no value). Unknown sections are ignored, and so is a `d:` that is no
//! number, as in DogStatsD.
use super::series::tag_list;
use super::{Lines, Reason};
use crate::grammar::{Parsed, until};
use metlog_model::rows::{Row, Text};
use metlog_model::time::{SECOND, TIMESTAMP_END, TIMESTAMP_MIN};
use metlog_wire::Severity;
use nom::Parser;
use nom::branch::alt;
use nom::bytes::complete::{tag, take_till1, take_until};
use nom::character::complete::{anychar, char};
use nom::combinator::{all_consuming, cut, not, opt, peek, rest, verify};
use nom::multi::fold_many0;
use nom::sequence::{preceded, separated_pair, terminated};
use std::borrow::Cow;
use std::collections::HashSet;

/// An event or a service check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Annotation<'a> {
    /// An event, from a line that starts with `_e{`.
    Event(Event<'a>),
    /// A service check, from a line that starts with `_sc|`.
    Check(Check<'a>),
}

/// An event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Event<'a> {
    /// The event's title, which is never empty.
    pub title: &'a str,
    /// The event's text, in which a line break is still escaped as the two characters `\n`.
    pub text: &'a str,
    /// The event's time from the section `d:`, in µs since 1970 UTC.
    pub timestamp: Option<i64>,
    /// The host from the section `h:`; empty if not given, like the fields below.
    pub hostname: &'a str,
    /// The key for grouping related events, from the section `k:`.
    pub aggregation_key: &'a str,
    /// The priority from the section `p:`.
    pub priority: &'a str,
    /// The kind of source, from the section `s:`.
    pub source_type_name: &'a str,
    /// The alert type from the section `t:`, such as `error` or `warning`.
    pub alert_type: &'a str,
    /// The unparsed tags from the section `#`.
    pub tags: &'a str,
}

/// A service check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Check<'a> {
    /// The check's name, which is never empty.
    pub name: &'a str,
    /// The check's result: 0 for ok, 1 for warning, 2 for critical and 3 for unknown.
    pub status: u8,
    /// The check's time from the section `d:`, in µs since 1970 UTC.
    pub timestamp: Option<i64>,
    /// The host from the section `h:`; empty if not given.
    pub hostname: &'a str,
    /// The unparsed tags from the section `#`.
    pub tags: &'a str,
    /// The message from the section `m:`, with `\n` and `m\:` still escaped.
    pub message: &'a str,
}

/// The rule for a section: [`section`], or that of an earlier revision.
type SectionRule = fn(&str) -> Parsed<'_, Section<'_>>;

/// True if the line begins like an event or a service check.
pub(crate) fn begins(line: &[u8]) -> bool {
    line.starts_with(b"_e{") || line.starts_with(b"_sc|")
}

/// Passes such a line's message, or the reason for rejecting it, to `lines`.
pub(super) fn read(line: &[u8], section: SectionRule, lines: &mut impl Lines) {
    match parse(line, section) {
        Ok(annotation) => lines.message(&annotation),
        Err(reason) => lines.bad(line, reason),
    }
}

/// `event / check`
fn parse(line: &[u8], section: SectionRule) -> Result<Annotation<'_>, Reason> {
    let line = std::str::from_utf8(line).map_err(|_| Reason::NotUtf8)?;
    let reason = if line.starts_with("_sc|") { Reason::BadServiceCheck } else { Reason::BadEvent };
    let event = |input| event(input, section);
    let check = |input| check(input, section);
    let parsed = all_consuming(alt((event.map(Annotation::Event), check.map(Annotation::Check)))).parse(line);
    parsed.map(|(_, annotation)| annotation).map_err(|_| reason)
}

/// `"_e{" length "," length "}:" title "|" text *section`. The title and the text may contain `|`.
fn event(input: &str, section: SectionRule) -> Parsed<'_, Event<'_>> {
    let length = |end| terminated(take_until(end), tag(end)).map_res(|digits: &str| digits.trim().parse::<usize>());
    let (input, (title_bytes, text_bytes)) = preceded(tag("_e{"), (length(","), length("}:"))).parse(input)?;
    let title = verify(bytes(title_bytes), |title: &str| !title.is_empty());
    let (input, (title, text)) = separated_pair(title, char('|'), bytes(text_bytes)).parse(input)?;
    let bare = || Event { title, text, ..Event::default() };
    fold_many0(section, bare, |event, section| match section {
        Section::Time(timestamp) => Event { timestamp: Some(timestamp), ..event },
        Section::Tags(tags) => Event { tags, ..event },
        Section::Text(Some('h'), hostname) => Event { hostname, ..event },
        Section::Text(Some('k'), aggregation_key) => Event { aggregation_key, ..event },
        Section::Text(Some('p'), priority) => Event { priority, ..event },
        Section::Text(Some('s'), source_type_name) => Event { source_type_name, ..event },
        Section::Text(Some('t'), alert_type) => Event { alert_type, ..event },
        Section::Text(..) => event,
    })
    .parse(input)
}

/// `"_sc|" name "|" status *section [ "|m:" message ]`. The message may contain `|`.
fn check(input: &str, section: SectionRule) -> Parsed<'_, Check<'_>> {
    let name = preceded(tag("_sc|"), take_till1(|letter| letter == '|'));
    let status = anychar.map_opt(|digit| digit.to_digit(4)).map(|status| status as u8);
    let (input, (name, status)) = separated_pair(name, char('|'), status).parse(input)?;
    let bare = || Check { name, status, ..Check::default() };
    let sections = fold_many0(preceded(not(tag("|m:")), section), bare, |check, section| match section {
        Section::Time(timestamp) => Check { timestamp: Some(timestamp), ..check },
        Section::Tags(tags) => Check { tags, ..check },
        Section::Text(Some('h'), hostname) => Check { hostname, ..check },
        Section::Text(..) => check,
    });
    let message = opt(preceded(tag("|m:"), rest)).map(Option::unwrap_or_default);
    (sections, message).map(|(check, message)| Check { message, ..check }).parse(input)
}

/// An optional part of an event or a service check.
pub(super) enum Section<'a> {
    /// In µs since 1970 UTC.
    Time(i64),
    Tags(&'a str),
    /// The letter before the colon, if the section begins with such a key, and the remaining text.
    Text(Option<char>, &'a str),
}

/// `"|" ( "d:" seconds / "#" tags / [ letter ":" ] text )`. A number that is no valid time makes the whole line
/// invalid.
pub(super) fn section(input: &str) -> Parsed<'_, Section<'_>> {
    let number = verify(until(b"|"), |text: &str| text.trim().parse::<f64>().is_ok());
    let time = preceded((tag("d:"), peek(number)), cut(until(b"|").map_opt(timestamp))).map(Section::Time);
    let tags = preceded(char('#'), until(b"|")).map(Section::Tags);
    let key = terminated(verify(anychar, char::is_ascii_lowercase), char(':'));
    let other = (opt(key), until(b"|")).map(|(key, text)| Section::Text(key, text));
    preceded(char('|'), alt((time, tags, other))).parse(input)
}

/// Text of exactly `count` bytes. nom's `take` would count characters.
fn bytes(count: usize) -> impl Fn(&str) -> Parsed<'_, &str> {
    move |input| input.split_at_checked(count).map(|(text, rest)| (rest, text)).ok_or(nom::Err::Error(()))
}

fn timestamp(seconds: &str) -> Option<i64> {
    let timestamp = seconds.trim().parse::<i64>().ok()?.checked_mul(SECOND)?;
    (TIMESTAMP_MIN..TIMESTAMP_END).contains(&timestamp).then_some(timestamp)
}

impl Annotation<'_> {
    /// Writes the message into a row, as described in the module docs.
    pub fn write(&self, row: &mut Row<'_>) {
        match self {
            Annotation::Event(event) => event.write(row),
            Annotation::Check(check) => check.write(row),
        }
    }
}

impl Event<'_> {
    fn write(&self, row: &mut Row<'_>) {
        row.timestamp = self.timestamp;
        row.severity = match self.alert_type {
            "error" => Severity::ERROR,
            "warning" => Severity::WARNING,
            _ => Severity::INFORMATIONAL,
        };
        row.text(Text::Type, "event");
        row.text(Text::Hostname, self.hostname);
        row.text(Text::Payload, &line_breaks(self.text));
        row.field("title", &line_breaks(self.title));
        let optional_fields = [
            ("aggregation_key", self.aggregation_key),
            ("priority", self.priority),
            ("source_type_name", self.source_type_name),
            ("alert_type", self.alert_type),
        ];
        for (key, value) in optional_fields.into_iter().filter(|(_, value)| !value.is_empty()) {
            row.field(key, value);
        }
        write_tags(self.tags, row);
    }
}

impl Check<'_> {
    fn write(&self, row: &mut Row<'_>) {
        row.timestamp = self.timestamp;
        row.severity = match self.status {
            0 => Severity::INFORMATIONAL,
            1 => Severity::WARNING,
            2 => Severity::ERROR,
            _ => Severity::NOTICE,
        };
        row.text(Text::Type, "service_check");
        row.text(Text::Hostname, self.hostname);
        row.text(Text::Payload, &line_breaks(self.message).replace("m\\:", "m:"));
        row.field("name", self.name);
        row.field("status", ["0", "1", "2", "3"][usize::from(self.status.min(3))]);
        write_tags(self.tags, row);
    }
}

/// Turns each escaped `\n` into a line break.
fn line_breaks(text: &str) -> Cow<'_, str> {
    if text.contains("\\n") { Cow::Owned(text.replace("\\n", "\n")) } else { Cow::Borrowed(text) }
}

/// Adds each tag as the field `tag.<key>`. A tag that is repeated exactly is added once, as for metric values. If a key
/// has different values, all are kept (see [`Row::field`]).
fn write_tags(tags: &str, row: &mut Row<'_>) {
    let mut seen = HashSet::new();
    for (key, value) in tag_list(tags) {
        let is_new = seen.insert((key, value));
        if is_new {
            row.field(&format!("tag.{key}"), value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::rows::MessageRows;
    use proptest::prelude::*;

    fn message(line: &str) -> metlog_wire::Message {
        let mut rows = MessageRows::default();
        let mut row = rows.begin();
        parse(line.as_bytes(), section).unwrap().write(&mut row);
        row.to_message(1)
    }

    #[test]
    fn an_event_becomes_a_message() {
        let line = "_e{21,36}:An exception occurred|Cannot parse CSV file from 10.0.0.17|t:warning|#err_type:bad_file";
        let found = message(line);
        assert_eq!((found.r#type.as_str(), found.timestamp, found.severity.number()), ("event", 1, 4));
        assert_eq!(found.payload, "Cannot parse CSV file from 10.0.0.17");
        let fields = [("title", "An exception occurred"), ("alert_type", "warning"), ("tag.err_type", "bad_file")];
        assert_eq!(found.fields, fields.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let all = message("_e{3,6}:a|b|x\\ny|z|d:1700000000|h:web1|k:key|p:low|s:src|t:error|x:?|c:id|#a,b:c:d");
        assert_eq!((all.payload.as_str(), all.hostname.as_str()), ("x\ny|z", "web1"));
        assert_eq!((all.timestamp, all.severity.number()), (1_700_000_000_000_000, 3));
        assert_eq!(all.fields[0].1, "a|b");
        assert_eq!(all.fields.len(), 7);
        assert_eq!(all.fields[5], ("tag.a".to_owned(), "true".to_owned()));
        assert_eq!(all.fields[6], ("tag.b".to_owned(), "c:d".to_owned()));
        let tags = message("_sc|n|0|#team:b, team:a,team:b,=x,,team,url=http://x").fields.split_off(2);
        let expected = [("tag.team", "b"), ("tag.team#2", "a"), ("tag.team#3", "true"), ("tag.url", "http://x")];
        assert_eq!(tags, expected.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }

    #[test]
    fn a_service_check_becomes_a_message() {
        let found = message("_sc|redis.up|2|d:10|h:db1|#env:dev|m:timed out|h: m\\:x\\nbye");
        assert_eq!((found.r#type.as_str(), found.timestamp, found.severity.number()), ("service_check", 10_000_000, 3));
        assert_eq!((found.payload.as_str(), found.hostname.as_str()), ("timed out|h: m:x\nbye", "db1"));
        let fields = [("name", "redis.up"), ("status", "2"), ("tag.env", "dev")];
        assert_eq!(found.fields, fields.map(|(key, value)| (key.to_owned(), value.to_owned())));
        for (status, severity) in [(0, 6), (1, 4), (2, 3), (3, 5)] {
            assert_eq!(message(&format!("_sc|n|{status}")).severity.number(), severity);
        }
    }

    #[test]
    fn a_time_that_is_no_number_is_ignored() {
        for line in ["_e{1,1}:a|b|d:abc|h:web1", "_e{1,1}:a|b|d:|h:web1", "_sc|a|0|d:abc|h:web1|m:b"] {
            let found = message(line);
            assert_eq!((found.timestamp, found.hostname.as_str(), found.payload.as_str()), (1, "web1", "b"), "{line}");
        }
    }

    #[test]
    fn what_is_neither_is_refused() {
        for line in [
            "_e{1,1}:a",
            "_e{1,1}:a|",
            "_e{1,2}:a|b",
            "_e{1,1}:a|bc",
            "_e{0,1}:|b",
            "_e{-1,1}:a|b",
            "_e{1,1:a|b",
            "_e{99999999999999999999,1}:a|b",
            "_e{1,1}:é|b",
            "_e{1,1}:a|b|d:-1",
            "_e{1,1}:a|b|d:253402300800",
        ] {
            assert_eq!(parse(line.as_bytes(), section), Err(Reason::BadEvent), "{line:?}");
        }
        for line in ["_sc|", "_sc|a", "_sc|a|", "_sc|a|4", "_sc|a|01", "_sc||0", "_sc|a|0x", "_sc|a|0|d:-1"] {
            assert_eq!(parse(line.as_bytes(), section), Err(Reason::BadServiceCheck), "{line:?}");
        }
        assert_eq!(parse(b"_sc|\xff|0", section), Err(Reason::NotUtf8));
    }

    proptest! {
        #[test]
        fn any_event_or_service_check_is_read_back(
            title in "[a|:}é]{1,6}",
            text in "[dhm|:#é]{0,8}",
            hostname in "[a:#é]{0,4}",
            tags in "[a:,é]{0,6}",
            seconds in 0..4_000_000_000i64,
            status in 0..4u8,
            order in Just(vec![0, 1, 2, 3]).prop_shuffle(),
        ) {
            let sections = [format!("|d:{seconds}"), format!("|h:{hostname}"), format!("|#{tags}"), "|new".to_owned()];
            let sections: String = order.into_iter().map(|index: usize| sections[index].as_str()).collect();
            let timestamp = Some(seconds * SECOND);

            let line = format!("_e{{{},{}}}:{title}|{text}{sections}", title.len(), text.len());
            let event =
                Event { title: &title, text: &text, timestamp, hostname: &hostname, tags: &tags, ..Event::default() };
            prop_assert_eq!(parse(line.as_bytes(), section), Ok(Annotation::Event(event)));

            let line = format!("_sc|db|{status}{sections}|m:{text}");
            let check = Check { name: "db", status, timestamp, hostname: &hostname, tags: &tags, message: &text };
            prop_assert_eq!(parse(line.as_bytes(), section), Ok(Annotation::Check(check)));
        }
    }
}
