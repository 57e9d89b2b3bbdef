//! The grammar of a statsd line with values, with one function for each rule. The parent module's fast path reads the
//! common lines without it, and `values` says what a parsed line means.
//!
//! ```text
//! line    = name 1*group
//! name    = *( text / bracket-tags )
//! group   = values [ type ] *section
//! values  = ":" value *( ":" value )
//! type    = "|" ( "c" / "g" / "ms" / "h" / "d" / "s" / another word )
//! section = "|" ( rate / time / end / other )
//! rate    = "@" number
//! time    = "T" seconds
//! end     = nothing, before the values and type of another group
//! other   = "#" tags / any other text
//! ```
//!
//! So `load:1:2|ms|@0.5:7|c|#env:dev` has the name `load` and two groups. The first has the values 1 and 2, the type
//! `ms` and a rate. The second has the value 7, the type `c`, and tags, which apply to the whole line.
//!
//! The grammar joins several dialects: that of etsy's original server, DogStatsD's (`|#` tags and `|T` timestamps), and
//! SignalFx's tags in brackets.
use super::{MetricKind, Reason, gauge, number};
use crate::grammar::until;
use metlog_model::sent::TimerTypes;
use metlog_model::time::SECOND;
use nom::branch::alt;
use nom::bytes::complete::tag;
use nom::character::complete::char;
use nom::combinator::{not, opt, peek, recognize, verify};
use nom::multi::{fold_many0, many0_count};
use nom::sequence::{preceded, terminated};
use nom::{IResult, Parser};

/// The unread bytes and a parser's result. Unlike the other grammars, this one reads bytes that may not be UTF-8.
pub(super) type Parsed<'a, T> = IResult<&'a [u8], T, ()>;

/// The values of a line that share one type and one rate. A faulty type or rate is kept, as the reason to reject them.
#[derive(Clone, Copy)]
pub(super) struct Group<'a> {
    /// The unparsed values, separated by colons.
    pub values: &'a [u8],
    pub r#type: Result<Type, Reason>,
    pub rate: Result<f64, Reason>,
    /// The time of a `|T` section, in µs since 1970 UTC.
    pub timestamp: Option<i64>,
    /// True if the group has a section that only DogStatsD defines.
    pub is_dogstatsd: bool,
}

/// A group's parsed type: the metric kind and, for a timer, whether it was sent as `ms`, `h` or `d`.
#[derive(Clone, Copy)]
pub(super) struct Type {
    pub kind: MetricKind,
    pub timer: TimerTypes,
}

pub(super) const COUNTER: Type = Type { kind: MetricKind::Counter, timer: TimerTypes::UNKNOWN };

/// What follows a `|` after a group's type.
pub(super) enum Section<'a> {
    /// `None` if the rate is not a number.
    Rate(Option<f64>),
    /// In µs since 1970 UTC.
    Time(i64),
    End,
    Other(&'a [u8]),
}

/// `*( text / bracket-tags )`, before a `:`. The text may have a `[`, and a `|` that begins no tags.
pub(super) fn name(input: &[u8]) -> Parsed<'_, &[u8]> {
    let text = || until(b":|[");
    let special = alt((bracket_tags, tag("["), terminated(tag("|"), not(char('#')))));
    terminated(recognize((text(), many0_count((special, text())))), peek(char(':'))).parse(input)
}

/// `"[" key "=" text ":" text "]"`: SignalFx's tags with a colon, which does not end the name, as in `[db=host:80]`.
fn bracket_tags(input: &[u8]) -> Parsed<'_, &[u8]> {
    let before_colon = verify(until(b"[]:|"), |text: &[u8]| text.contains(&b'='));
    recognize((char('['), before_colon, char(':'), until(b"]|"), char(']'))).parse(input)
}

/// `values [ type ] *section`
pub(super) fn group(input: &[u8]) -> Parsed<'_, Group<'_>> {
    let (input, (values, r#type)) = (values, r#type).parse(input)?;
    sections(values, r#type, section).parse(input)
}

/// `":" value *( ":" value )`. The values are not split here, because a set's member may contain colons.
pub(super) fn values(input: &[u8]) -> Parsed<'_, &[u8]> {
    preceded(char(':'), until(b"|")).parse(input)
}

/// `[ "|" ( "c" / "g" / "ms" / "h" / "d" / "s" / another word ) ]`
pub(super) fn r#type(input: &[u8]) -> Parsed<'_, Result<Type, Reason>> {
    let (input, word) = type_word(input)?;
    let r#type = match word {
        b"c" => Ok(COUNTER),
        b"g" => Ok(Type { kind: MetricKind::Gauge, timer: TimerTypes::UNKNOWN }),
        b"ms" => Ok(Type { kind: MetricKind::Timer, timer: TimerTypes::MILLISECONDS }),
        b"h" => Ok(Type { kind: MetricKind::Timer, timer: TimerTypes::HISTOGRAM }),
        b"d" => Ok(Type { kind: MetricKind::Timer, timer: TimerTypes::DISTRIBUTION }),
        b"s" => Ok(Type { kind: MetricKind::Set, timer: TimerTypes::UNKNOWN }),
        // If a `:` follows another word, two lines have probably run together: in `a:1|cb:2|c`, the word `cb` is the
        // type `c` and the next line's name `b`.
        _ if is_other_counter(word) && !input.starts_with(b":") => Ok(COUNTER),
        _ => Err(Reason::NoType),
    };
    Ok((input, r#type))
}

/// The word in the place of the type, without spaces around it; empty if there is none. Tags may stand where the type
/// is missing, and their colons start no group.
pub(super) fn type_word(input: &[u8]) -> Parsed<'_, &[u8]> {
    let tags = recognize((char('#'), until(b"|")));
    let (input, word) = opt(preceded(char('|'), alt((tags, until(b"|:"))))).parse(input)?;
    Ok((input, word.unwrap_or_default().trim_ascii()))
}

/// True if an unknown type, such as `meter`, should be read as a counter, as etsy's server reads all unknown types.
/// False for a word that may be a misspelt gauge, timer or set, such as `gauge` or `msec`.
fn is_other_counter(word: &[u8]) -> bool {
    // The word starts like one of the types `g`, `h`, `d` and `s`, like `timer`, or like `ms`, `us` or `ns`.
    let resembles = matches!(word, [b'g' | b'h' | b'd' | b's' | b't', ..] | [b'm' | b'u' | b'n', b's', ..]);
    // These types are measurements, not counts: units of time such as `millis` and `nanos`, and statsite's gauge `kv`.
    let is_measure = matches!(word, [b'm', b'i', ..] | [b'n', b'a', ..] | [b'k', b'v']);
    !word.is_empty() && !resembles && !is_measure && word.iter().all(u8::is_ascii_lowercase)
}

/// `*section`, which completes the group of these values and this type.
pub(super) fn sections<'a>(
    values: &'a [u8],
    r#type: Result<Type, Reason>,
    section: impl Parser<&'a [u8], Output = Section<'a>, Error = ()>,
) -> impl Parser<&'a [u8], Output = Group<'a>, Error = ()> {
    let bare = move || Group { values, r#type, rate: Ok(1.0), timestamp: None, is_dogstatsd: false };
    fold_many0(section, bare, |group, section| match section {
        Section::Rate(rate) => Group { rate: rate.filter(|rate| *rate > 0.0).ok_or(Reason::BadRate), ..group },
        Section::Time(timestamp) => Group { timestamp: Some(timestamp), is_dogstatsd: true, ..group },
        Section::End => group,
        // An empty section most likely means that the line was truncated.
        Section::Other([]) => Group { rate: Err(Reason::BadRate), ..group },
        Section::Other(text) => {
            Group { is_dogstatsd: group.is_dogstatsd || gauge::is_dogstatsd_section(text), ..group }
        }
    })
}

/// `"|" ( rate / time / end / other )`
fn section(input: &[u8]) -> Parsed<'_, Section<'_>> {
    preceded(char('|'), alt((rate, time, end, other))).parse(input)
}

/// `"@" number`. A colon ends it, and starts the next group.
pub(super) fn rate(input: &[u8]) -> Parsed<'_, Section<'_>> {
    preceded(char('@'), until(b"|:")).map(number::number).map(Section::Rate).parse(input)
}

/// `"T" seconds`
pub(super) fn time(input: &[u8]) -> Parsed<'_, Section<'_>> {
    let seconds = verify(until(b"|"), |text: &[u8]| matches!(text, [b'0'..=b'9' | b'-', ..]));
    preceded(char('T'), seconds).map(timestamp).map(Section::Time).parse(input)
}

/// Nothing, before the values and type of another group, as in `a:0|ms|:1|ms`.
fn end(input: &[u8]) -> Parsed<'_, Section<'_>> {
    peek((values, verify(r#type, Result::is_ok))).map(|_| Section::End).parse(input)
}

/// `"#" tags / any other text`. The rule [`tags`] finds the tags, because they belong to the line.
pub(super) fn other(input: &[u8]) -> Parsed<'_, Section<'_>> {
    until(b"|").map(Section::Other).parse(input)
}

/// The line's DogStatsD tags: the text of the first section that begins with `#`.
pub(super) fn tags(input: &[u8]) -> Parsed<'_, &[u8]> {
    let other_section = (char('|'), not(char('#')), until(b"|"));
    preceded((until(b"|"), many0_count(other_section), tag("|#")), until(b"|")).parse(input)
}

/// Converts the seconds of a `|T` section to µs. An invalid time becomes `i64::MIN`, which is later refused as out of
/// range.
fn timestamp(text: &[u8]) -> i64 {
    let Some(seconds) = number::number(text).filter(|seconds| *seconds > 0.0) else { return i64::MIN };
    let fraction = (seconds.fract() * SECOND as f64).round() as i64;
    (seconds as i64).saturating_mul(SECOND).saturating_add(fraction)
}
