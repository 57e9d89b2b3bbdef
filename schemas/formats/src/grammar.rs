//! The nom parsers that the text formats share: statsd, syslog and Prometheus's pages.
//!
//! Journals are replayed through these grammars, so a change to what a grammar accepts changes old data too.
use memchr::{memchr, memchr2, memchr3};
use metlog_wire::short::{find, is_byte};
use nom::character::complete::{anychar, char};
use nom::combinator::{cond, recognize, verify};
use nom::error::ParseError;
use nom::multi::many0_count;
use nom::sequence::terminated;
use nom::{AsBytes, IResult, Input, Parser};
use std::borrow::Cow;

/// The longest input that is searched eight bytes at a time. `memchr` is faster on long text, but slower to start.
const SHORT_BYTES_MAX: usize = 512;

/// The unread text and a parser's result. A mismatch has no details, which makes an alternative cheap to try.
pub(crate) type Parsed<'a, T> = IResult<&'a str, T, ()>;

/// A rule that belongs to the grammar only if `condition` is true, and otherwise never matches.
pub(crate) fn only_if<I: Clone, P: Parser<I>>(
    condition: bool,
    parser: P,
) -> impl Parser<I, Output = P::Output, Error = P::Error> {
    cond(condition, parser).map_opt(|output| output)
}

/// Everything before the first of the ASCII characters `stops`, or all of the input. Like nom's `take_till`, but tests
/// many bytes at once.
pub(crate) fn until<I: Input + AsBytes, E, const N: usize>(stops: &[u8; N]) -> impl Fn(I) -> IResult<I, I, E> {
    #[inline(always)]
    move |input| {
        let bytes = input.as_bytes();
        let end = match (bytes.len() > SHORT_BYTES_MAX, stops.as_slice()) {
            (true, &[only]) => memchr(only, bytes),
            (true, &[first, second]) => memchr2(first, second, bytes),
            (true, &[first, second, third]) => memchr3(first, second, third, bytes),
            _ => find(bytes, |word| stops.iter().fold(0, |marks, stop| marks | is_byte(word, *stop))),
        };
        Ok(input.take_split(end.unwrap_or(bytes.len())))
    }
}

/// Any number of ASCII characters for which `is_part` is true. Like nom's `take_while`, but decodes no UTF-8.
/// `is_part` must be false for all other bytes.
pub(crate) fn ascii0<E>(is_part: impl Fn(u8) -> bool) -> impl Fn(&str) -> IResult<&str, &str, E> {
    #[inline(always)]
    move |input| Ok(input.take_split(input.bytes().take_while(|byte| is_part(*byte)).count()))
}

/// Like [`ascii0`], but at least one character.
pub(crate) fn ascii1<'a, E: ParseError<&'a str>>(
    is_part: impl Fn(u8) -> bool,
) -> impl Parser<&'a str, Output = &'a str, Error = E> {
    verify(ascii0(is_part), |text: &str| !text.is_empty())
}

/// A table that is true for ASCII's letters and digits, and for `others`. Names are most of what the grammars read, and
/// a lookup is faster than a chain of comparisons.
pub(crate) const fn alphanumeric_and(others: &[u8]) -> [bool; 256] {
    let mut table = [false; 256];
    let mut at = 0;
    while at < table.len() {
        table[at] |= (at as u8).is_ascii_alphanumeric();
        if at < others.len() {
            table[others[at] as usize] = true;
        }
        at += 1;
    }
    table
}

/// What follows an opening quote: the text, still escaped, and the first quote that no backslash escapes.
#[inline(always)]
pub(crate) fn until_closing_quote<'a, E: ParseError<&'a str>>(input: &'a str) -> IResult<&'a str, &'a str, E> {
    let plain = || until(b"\"\\");
    terminated(recognize((plain(), many0_count((char('\\'), anychar, plain())))), char('"')).parse(input)
}

/// Decodes a backslash before any of the `escapable` characters, of which `n` means a line break. Any other backslash
/// stays in the text.
#[inline(always)]
pub(crate) fn unescape<'a>(text: &'a str, escapable: &[char]) -> Cow<'a, str> {
    let has_backslash = find(text.as_bytes(), |word| is_byte(word, b'\\')).is_some();
    if has_backslash { Cow::Owned(decode_escapes(text, escapable)) } else { Cow::Borrowed(text) }
}

fn decode_escapes(text: &str, escapable: &[char]) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        let escaped = letters.next_if(|next| letter == '\\' && escapable.contains(next));
        plain.push(if escaped == Some('n') { '\n' } else { escaped.unwrap_or(letter) });
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    fn before<const N: usize>(stops: &[u8; N], text: &str) -> usize {
        let parsed: Parsed<'_, &str> = until(stops)(text);
        parsed.unwrap().1.len()
    }

    #[test]
    fn short_and_long_text_ends_at_the_first_stop() {
        for length in [0, 7, SHORT_BYTES_MAX - 4, SHORT_BYTES_MAX, 5_000] {
            let text = format!("{}]:|[", "x".repeat(length));
            assert_eq!(before(b"[", &text), length + 3);
            assert_eq!(before(b"[|", &text), length + 2);
            assert_eq!(before(b"[|:", &text), length + 1);
            assert_eq!(before(b"[|:]", &text), length);
            assert_eq!(before(b"#", &text), text.len());
        }
    }
}
