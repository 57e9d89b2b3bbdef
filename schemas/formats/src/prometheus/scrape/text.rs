//! Parses the lines of an exporter's page, in Prometheus's text format or OpenMetrics, as Prometheus 3 does.
//!
//! ```text
//! # TYPE requests counter
//! requests{code="200"} 17 1700000000000      a name, labels, a value and an optional timestamp
//! requests{code="200"} 17 # {trace="a"} 1    OpenMetrics only: an exemplar follows the `#`
//! ```
//!
//! The text format (`Syntax::Text`) is lenient about blanks and comments, and OpenMetrics is strict. A metric's name is
//! returned as the label `__name__`.
use super::Syntax;
use crate::grammar::{alphanumeric_and, ascii0, only_if, unescape, until, until_closing_quote};
use crate::prometheus::messages::{NAME, TYPES};
use nom::branch::alt;
use nom::bytes::complete::tag;
use nom::character::complete::{char, space1};
use nom::combinator::{eof, not, opt, peek, rest, success, value, verify};
use nom::error::{ErrorKind, ParseError};
use nom::sequence::{delimited, preceded, terminated};
use nom::{Finish, IResult, Parser};
use std::borrow::Cow;

static METRIC_BYTES: [bool; 256] = alphanumeric_and(b"_:");
static LABEL_BYTES: [bool; 256] = alphanumeric_and(b"_");

/// A label's name and value.
pub(super) type Label<'p> = (Cow<'p, str>, Cow<'p, str>);

/// A syntax error, as a description of what the parser expected. The description never quotes the page, because no
/// privacy rule has been applied to the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Expected(pub &'static str);

impl ParseError<&str> for Expected {
    fn from_error_kind(_: &str, _: ErrorKind) -> Self {
        Expected("a valid line")
    }

    fn append(_: &str, _: ErrorKind, other: Self) -> Self {
        other
    }
}

type Parsed<'p, T> = IResult<&'p str, T, Expected>;

/// A parsed line. The first field of `Help`, `Type` and `Unit` is the name of a metric family.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Line<'p> {
    Help(Cow<'p, str>, Cow<'p, str>),
    /// The second field is one of [`TYPES`].
    Type(Cow<'p, str>, &'static str),
    Unit(Cow<'p, str>, &'p str),
    /// A sample's value, and its time in ms if the line has a timestamp.
    Sample(f64, Option<i64>),
    /// `# EOF`
    End,
    Comment,
}

/// Parses a line without its line break. For a sample, `labels` is replaced by the sample's labels, the last of which
/// is `__name__`.
pub(super) fn line<'p>(text: &'p str, syntax: Syntax, labels: &mut Vec<Label<'p>>) -> Result<Line<'p>, Expected> {
    labels.clear();
    let comment = preceded(char('#'), |input| comment(input, syntax));
    let blank = value(Line::Comment, only_if(syntax == Syntax::Text, eof));
    let sample = preceded(|input| series(input, syntax, labels), |input| value_and_time(input, syntax));
    preceded(padding(syntax), alt((comment, blank, sample))).parse(text).finish().map(|(_, line)| line)
}

/// What follows a `#`: `"HELP" name text / "TYPE" name type / "UNIT" name unit / "EOF"`. The last two belong to
/// OpenMetrics, which allows no other comments.
fn comment(input: &str, syntax: Syntax) -> Parsed<'_, Line<'_>> {
    let is_strict = syntax == Syntax::OpenMetrics;
    let separator = || alt((only_if(!is_strict, space1), tag(" ")));
    let family = |keyword| {
        let name = expect("a metric's name", alt((quoted, name(&METRIC_BYTES))));
        delimited((separator(), tag(keyword), separator()), name, opt(separator()))
    };
    let escapable: &[char] = if is_strict { &['\\', 'n', '"'] } else { &['\\', 'n'] };
    let kind = rest
        .map(|written| if written == "untyped" { "unknown" } else { written })
        .map_opt(|written| TYPES.into_iter().find(|kind| *kind == written));
    let line = alt((
        (family("HELP"), rest).map(|(name, help)| Line::Help(name, unescape(help, escapable))),
        (family("TYPE"), expect("a metric's type", kind)).map(|(name, kind)| Line::Type(name, kind)),
        only_if(is_strict, (family("UNIT"), rest)).map(|(name, unit)| Line::Unit(name, unit)),
        only_if(is_strict, value(Line::End, (tag(" EOF"), eof))),
        only_if(!is_strict, success(Line::Comment)),
    ));
    expect("HELP, TYPE, UNIT or EOF after `#`", line).parse(input)
}

/// `[ name ] [ "{" *label "}" ]`, which is appended to `labels`. The metric's name may instead stand among the labels,
/// in quotes, as in `{"my.metric"}`.
fn series<'p>(input: &'p str, syntax: Syntax, labels: &mut Vec<Label<'p>>) -> Parsed<'p, ()> {
    let (mut input, (mut metric, _, brace)) =
        (opt(name(&METRIC_BYTES)), padding(syntax), opt(char('{'))).parse(input)?;
    let mut is_open = brace.is_some();
    while is_open {
        let next = alt((value(None, char('}')), (|input| label(input, syntax, metric.is_none())).map(Some)));
        let (rest, label) = preceded(padding(syntax), next).parse(input)?;
        match label {
            Some((name, Some(value))) => labels.push((name, value)),
            Some((name, None)) => metric = Some(name),
            None => is_open = false,
        }
        input = rest;
    }
    labels.push((NAME.into(), metric.ok_or(nom::Err::Failure(Expected("a metric's name")))?));
    Ok((input, ()))
}

/// `name "=" quoted ","`. If the metric still `needs_name`, a quoted name may have no value.
#[inline(always)]
fn label(input: &str, syntax: Syntax, needs_name: bool) -> Parsed<'_, (Cow<'_, str>, Option<Cow<'_, str>>)> {
    let name = alt((name(&LABEL_BYTES), verify(quoted, |name: &str| !name.is_empty())));
    let assigned = preceded((char('='), padding(syntax)), expect("a label's value in quotes", quoted));
    let alone = only_if(needs_name && input.starts_with('"'), peek(alt((char(','), char('}')))));
    let label_value = expect("`=` after a label's name", alt((assigned.map(Some), value(None, alone))));
    // The text format tolerates a missing comma.
    let comma = alt((char(','), peek(char('}')), only_if(syntax == Syntax::Text, success(','))));
    let comma = preceded(padding(syntax), expect("`,` or `}` after a label", comma));
    (expect("a label's name", name), delimited(padding(syntax), label_value, comma)).parse(input)
}

/// `SP value [ SP timestamp ] [ exemplar ]`. Exemplars are not stored.
fn value_and_time(input: &str, syntax: Syntax) -> Parsed<'_, Line<'_>> {
    // Only the text format lets the value follow the labels directly.
    let gap = || alt((only_if(syntax == Syntax::Text, padding(syntax)), tag(" ")));
    let word = || verify(until(b" \t"), |word: &str| !word.is_empty());
    let exemplar = || only_if(syntax == Syntax::OpenMetrics, tag(" # {"));
    let value = expect("a number as the value", preceded(gap(), word().map_opt(number)));
    let time = word().and_then(expect("a timestamp after the value", rest.map_opt(|text| timestamp(text, syntax))));
    let time = opt(preceded((not(exemplar()), gap()), opt(time))).map(Option::flatten);
    let end = preceded(padding(syntax), expect("the end of the line", alt((eof, exemplar()))));
    terminated((value, time), end).map(|(value, time)| Line::Sample(value, time)).parse(input)
}

/// An unquoted name, which consists of the `allowed` bytes, and never begins with a digit.
fn name<'p>(allowed: &[bool; 256]) -> impl Parser<&'p str, Output = Cow<'p, str>, Error = Expected> {
    let name = ascii0(|byte| allowed[usize::from(byte)]);
    verify(name, |name: &str| name.bytes().next().is_some_and(|first| !first.is_ascii_digit())).map(Cow::from)
}

/// A string in quotes, unescaped.
#[inline(always)]
fn quoted(input: &str) -> Parsed<'_, Cow<'_, str>> {
    let text = preceded(char('"'), expect("a closing quote", until_closing_quote));
    text.map(|text| unescape(text, &['\\', 'n', '"'])).parse(input)
}

/// Blanks, which the text format allows anywhere and OpenMetrics nowhere.
fn padding<'p>(syntax: Syntax) -> impl Parser<&'p str, Output = &'p str, Error = Expected> {
    ascii0(move |byte| matches!(byte, b' ' | b'\t') && syntax == Syntax::Text)
}

/// Makes the line invalid unless `parser` matches, so that no alternative is tried.
fn expect<'p, P: Parser<&'p str, Error = Expected>>(
    description: &'static str,
    parser: P,
) -> impl Parser<&'p str, Output = P::Output, Error = Expected> {
    parser.or(move |_| Err(nom::Err::Failure(Expected(description))))
}

/// Parses a sample's timestamp as ms. The text format writes whole ms without a sign, and OpenMetrics writes seconds.
fn timestamp(text: &str, syntax: Syntax) -> Option<i64> {
    match syntax {
        Syntax::Text if text.starts_with(['+', '-']) => None,
        Syntax::Text => text.parse().ok(),
        Syntax::OpenMetrics => {
            let seconds = number(text)?;
            seconds.is_finite().then_some((seconds * 1e3) as i64)
        }
    }
}

/// Parses a number. A number too large for an `f64` is `None` rather than infinite; `+Inf` and `NaN` are accepted.
fn number(text: &str) -> Option<f64> {
    let number: f64 = text.parse().ok()?;
    let has_overflowed = !number.is_finite() && text.contains(|c: char| c.is_ascii_digit());
    if has_overflowed { None } else { Some(number) }
}

/// The canonical spelling of a bucket's bound or a quantile, such as `1.0` or `2.5e+06`; `None` if the text is not a
/// number.
pub(super) fn canonical_bound(text: &str) -> Option<String> {
    let bound = number(text)?;
    if bound.is_infinite() {
        return Some(if bound > 0.0 { "+Inf" } else { "-Inf" }.to_owned());
    }
    if bound == 0.0 {
        return Some("0.0".to_owned());
    }
    let scientific = format!("{bound:e}");
    let (digits, exponent) = scientific.split_once('e')?;
    // Like Prometheus, write numbers from 0.0001 to below 1,000,000 without an exponent.
    Some(match exponent.parse::<i32>().ok()? {
        -4..6 => format!("{bound:?}"),
        exponent => format!("{digits}e{exponent:+03}"),
    })
}
