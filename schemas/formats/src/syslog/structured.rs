//! The structured data of RFC 5424: `[id name="value" …][id …]`.
use crate::grammar::{Parsed, ascii0, unescape, until_closing_quote};
use nom::Parser;
use nom::bytes::complete::tag;
use nom::character::complete::char;
use nom::combinator::{recognize, verify};
use nom::multi::{fold_many0, many1_count};
use nom::sequence::{preceded, separated_pair, terminated};

/// The maximum length of an ID or name. The RFC allows 32 bytes, but senders exceed that. A limit is needed because an
/// element's ID is repeated in the key of each parameter.
const NAME_BYTES_MAX: usize = 128;

/// `1*element`, as it was written.
pub(super) fn data(input: &str) -> Parsed<'_, &str> {
    recognize(many1_count(|input| element(input, |_, _, _| ()))).parse(input)
}

/// Calls `field` for each parameter, with the key `id.name`. An element without parameters gives the key `id` and an
/// empty value.
pub(super) fn fields(mut data: &str, mut field: impl FnMut(&str, &str)) {
    let mut key = String::with_capacity(data.len().min(NAME_BYTES_MAX));
    let mut visit = |id: &str, name: &str, value: &str| {
        key.clear();
        key.extend([id, if name.is_empty() { "" } else { "." }, name]);
        field(&key, &unescape(value, &['"', '\\', ']']));
    };
    while let Ok((rest, ())) = element(data, &mut visit) {
        data = rest;
    }
}

/// `"[" id *( SP name "=" DQUOTE value DQUOTE ) "]"`. Calls `visit` with each ID, name and value.
fn element(input: &str, mut visit: impl FnMut(&str, &str, &str)) -> Parsed<'_, ()> {
    let (input, id) = preceded(char('['), name).parse(input)?;
    if input.starts_with(']') {
        visit(id, "", "");
    }
    let parameter = preceded(char(' '), separated_pair(name, tag("=\""), until_closing_quote));
    terminated(fold_many0(parameter, || (), |(), (name, value)| visit(id, name, value)), char(']')).parse(input)
}

/// An ID or a parameter's name.
#[inline(always)]
fn name(input: &str) -> Parsed<'_, &str> {
    let name = ascii0(|byte| byte.is_ascii_graphic() && !b"=]\"".contains(&byte));
    verify(name, |name: &str| (1..=NAME_BYTES_MAX).contains(&name.len())).parse(input)
}
