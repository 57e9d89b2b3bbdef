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
use crate::prometheus::messages::{NAME, TYPES};
use std::borrow::Cow;

/// A label's name and value.
pub(super) type Label<'p> = (Cow<'p, str>, Cow<'p, str>);

/// A syntax error, as a description of what the parser expected. The description never quotes the page, because no
/// privacy rule has been applied to the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Expected(pub &'static str);

/// A parsed line. The first field of `Help`, `Type` and `Unit` is the name of a metric family.
#[derive(Debug, PartialEq)]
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
    let mut cursor = Cursor { rest: text, syntax };
    cursor.skip_padding();
    if cursor.take("#") {
        return cursor.comment();
    }
    if cursor.rest.is_empty() && syntax == Syntax::Text {
        return Ok(Line::Comment);
    }
    let allows_colons = true;
    let mut name = cursor.word(allows_colons).map(Cow::Borrowed);
    cursor.skip_padding();
    if cursor.take("{") {
        cursor.labels(labels, &mut name)?;
    }
    labels.push((NAME.into(), name.filter(|name| !name.is_empty()).ok_or(Expected("a metric's name"))?));
    cursor.sample()
}

/// The unread part of a line.
struct Cursor<'p> {
    rest: &'p str,
    syntax: Syntax,
}

impl<'p> Cursor<'p> {
    /// Consumes `prefix` if the rest of the line starts with it. Returns true if the prefix was consumed.
    fn take(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }

    /// Consumes bytes while `is_part` is true. `is_part` must give the same result for all non-ASCII bytes, so that no
    /// character is split.
    fn take_while(&mut self, is_part: impl Fn(u8) -> bool) -> &'p str {
        let (taken, rest) = self.rest.split_at(self.rest.bytes().take_while(|byte| is_part(*byte)).count());
        self.rest = rest;
        taken
    }

    /// Skips blanks, which the text format allows anywhere and OpenMetrics nowhere. Returns true if any were skipped.
    fn skip_padding(&mut self) -> bool {
        if self.syntax != Syntax::Text {
            return false;
        }
        let blanks = self.take_while(|byte| matches!(byte, b' ' | b'\t'));
        !blanks.is_empty()
    }

    /// Skips the space between two words. Returns true if there was any.
    fn skip_separator(&mut self) -> bool {
        self.skip_padding() || self.take(" ")
    }

    /// Consumes an unquoted name; `None` if no name comes next. `allows_colons` is true for a metric's name, and false
    /// for a label's name or a keyword.
    fn word(&mut self, allows_colons: bool) -> Option<&'p str> {
        if self.rest.starts_with(|letter: char| letter.is_ascii_digit()) {
            return None;
        }
        let is_part = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || (allows_colons && byte == b':');
        let word = self.take_while(is_part);
        if word.is_empty() { None } else { Some(word) }
    }

    /// Consumes and unescapes a quoted string; `None` if no quote comes next.
    fn quoted(&mut self) -> Result<Option<Cow<'p, str>>, Expected> {
        if !self.take("\"") {
            return Ok(None);
        }
        let end = closing_quote(self.rest).ok_or(Expected("a closing quote"))?;
        let (text, rest) = self.rest.split_at(end);
        self.rest = &rest[1..];
        Ok(Some(unescape(text, true)))
    }

    /// Reads labels up to the closing brace. A quoted string without a value, as in `{"my.metric"}`, is the metric's
    /// name.
    fn labels(&mut self, labels: &mut Vec<Label<'p>>, metric: &mut Option<Cow<'p, str>>) -> Result<(), Expected> {
        loop {
            self.skip_padding();
            if self.take("}") {
                return Ok(());
            }
            let quoted = self.quoted()?;
            let is_quoted = quoted.is_some();
            let name = quoted.or_else(|| self.word(false).map(Cow::Borrowed)).filter(|name| !name.is_empty());
            let name = name.ok_or(Expected("a label's name"))?;
            self.skip_padding();
            if self.take("=") {
                self.skip_padding();
                labels.push((name, self.quoted()?.ok_or(Expected("a label's value in quotes"))?));
                self.skip_padding();
            } else if is_quoted && metric.is_none() && self.rest.starts_with([',', '}']) {
                *metric = Some(name);
            } else {
                return Err(Expected("`=` after a label's name"));
            }
            // The text format tolerates a missing comma.
            let has_comma = self.take(",");
            if !has_comma && self.syntax == Syntax::OpenMetrics && !self.rest.starts_with('}') {
                return Err(Expected("`,` or `}` after a label"));
            }
        }
    }

    /// Consumes the next word after the labels, which is the value or the timestamp; `None` at the end of the line or
    /// at an exemplar.
    fn value_or_timestamp(&mut self) -> Option<&'p str> {
        if self.starts_exemplar() {
            return None;
        }
        // Only the text format lets the value follow the labels directly.
        let has_separator = self.skip_separator();
        if !has_separator && self.syntax != Syntax::Text {
            return None;
        }
        let part = self.take_while(|byte| !matches!(byte, b' ' | b'\t'));
        if part.is_empty() { None } else { Some(part) }
    }

    fn starts_exemplar(&self) -> bool {
        self.syntax == Syntax::OpenMetrics && self.rest.starts_with(" # {")
    }

    /// Reads a sample's value and optional timestamp.
    fn sample(&mut self) -> Result<Line<'p>, Expected> {
        let value = self.value_or_timestamp().and_then(number).ok_or(Expected("a number as the value"))?;
        let time = match self.value_or_timestamp() {
            Some(text) => Some(timestamp(text, self.syntax).ok_or(Expected("a timestamp after the value"))?),
            None => None,
        };
        self.skip_padding();
        // Exemplars are not stored.
        if self.rest.is_empty() || self.starts_exemplar() {
            return Ok(Line::Sample(value, time));
        }
        Err(Expected("the end of the line"))
    }

    /// Reads what follows a `#`.
    fn comment(&mut self) -> Result<Line<'p>, Expected> {
        let keyword = if self.skip_separator() { self.word(false) } else { None };
        let is_strict = self.syntax == Syntax::OpenMetrics;
        let has_separator = self.skip_separator();
        let keyword = match (keyword, has_separator) {
            (Some("EOF"), false) if is_strict && self.rest.is_empty() => return Ok(Line::End),
            (Some(keyword @ ("HELP" | "TYPE")), true) => keyword,
            (Some("UNIT"), true) if is_strict => "UNIT",
            _ if is_strict => return Err(Expected("HELP, TYPE, UNIT or EOF after `#`")),
            _ => return Ok(Line::Comment),
        };
        let name = self.quoted()?.or_else(|| self.word(true).map(Cow::Borrowed)).ok_or(Expected("a metric's name"))?;
        self.skip_separator();
        match keyword {
            "HELP" => Ok(Line::Help(name, unescape(self.rest, is_strict))),
            "UNIT" => Ok(Line::Unit(name, self.rest)),
            _ => {
                let written = if self.rest == "untyped" { "unknown" } else { self.rest };
                let kind = TYPES.into_iter().find(|kind| *kind == written);
                Ok(Line::Type(name, kind.ok_or(Expected("a metric's type"))?))
            }
        }
    }
}

/// The offset of the first quote that no backslash escapes.
fn closing_quote(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    for (at, byte) in text.bytes().enumerate() {
        if byte == b'"' && !is_escaped {
            return Some(at);
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    None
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

/// Decodes `\\` and `\n`, and also `\"` if `has_quotes` is true. Any other backslash stays in the text.
fn unescape(text: &str, has_quotes: bool) -> Cow<'_, str> {
    if !text.contains('\\') {
        return Cow::Borrowed(text);
    }
    let mut plain = String::with_capacity(text.len());
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        if letter != '\\' {
            plain.push(letter);
            continue;
        }
        match letters.next_if(|next| matches!(next, '\\' | 'n') || (has_quotes && *next == '"')) {
            Some('n') => plain.push('\n'),
            Some(escaped) => plain.push(escaped),
            None => plain.push('\\'),
        }
    }
    Cow::Owned(plain)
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
