//! Reads statsd lines as the earlier [`Revision`]s did, so that an old journal is replayed as it was counted.
//!
//! - Before `Sixth`, a name ends at its first colon, so `http.status:404:1|c` adds 1 to `http.status`.
//! - Before `Fifth`, also, any counter or gauge may have several values, `|:` starts no group, and an event or service check
//!   whose `d:` is no number is rejected.
//! - In `First`, also, each value is accepted or rejected alone, any unknown type is a counter, `|T` is ignored, a
//!   colon in brackets ends the name, and only one `\r` is stripped from the line's end.
use super::line::{self, COUNTER, Group, Parsed, other, rate, sections, time, values};
use super::values::Line;
use super::{Lines, Reason, annotation, trimmed};
use crate::Revision;
use memchr::{memchr, memmem};
use nom::Parser;
use nom::branch::alt;
use nom::character::complete::char;
use nom::combinator::{iterator, peek, verify};
use nom::sequence::preceded;

/// Like [`super::read`], for a revision before the current grammar.
#[cold]
pub(super) fn read(revision: Revision, text: &[u8], lines: &mut impl Lines) -> bool {
    let is_first = revision == Revision::First;
    let text = if is_first { text.strip_suffix(b"\r").unwrap_or(text) } else { trimmed(text) };
    if text.is_empty() {
        return false;
    }
    if annotation::begins(text) {
        if revision == Revision::Fifth {
            annotation::read(text, annotation::section, lines);
        } else {
            annotation::read(text, annotation_section, lines);
        }
        return true;
    }
    match Line::new(text, if is_first { first_name } else { line::name }) {
        None => lines.bad(text, Reason::NoValue),
        Some(line) if is_first => iterator(line.groups, first_group).for_each(|group| line.report(&group, lines)),
        Some(line) if revision == Revision::Fifth => line.read(line::group, lines),
        Some(mut line) => {
            line.is_packed = true;
            line.read(group, lines);
        }
    }
    true
}

/// A group whose sections lack the rule `end`.
fn group(input: &[u8]) -> Parsed<'_, Group<'_>> {
    let (input, (values, r#type)) = (values, line::r#type).parse(input)?;
    sections(values, r#type, preceded(char('|'), alt((rate, time, other)))).parse(input)
}

/// Any section of an event or a service check, except a `d:` without a time.
fn annotation_section(input: &str) -> crate::grammar::Parsed<'_, annotation::Section<'_>> {
    verify(annotation::section, |section| !matches!(section, annotation::Section::Text(Some('d'), _))).parse(input)
}

/// The first revision's name: all before the first colon, unless that is in the tags.
fn first_name(input: &[u8]) -> Parsed<'_, &[u8]> {
    match memchr(b':', input).map(|colon| input.split_at(colon)) {
        Some((name, groups)) if memmem::find(name, b"|#").is_none() => Ok((groups, name)),
        _ => Err(nom::Err::Error(())),
    }
}

/// The first revision's group, in which any word is a type, and no section is a time.
fn first_group(input: &[u8]) -> Parsed<'_, Group<'_>> {
    let (input, (values, word, r#type)) = (values, peek(line::type_word), line::r#type).parse(input)?;
    let r#type = if matches!(word, [] | [b'#', ..]) { r#type } else { r#type.or(Ok(COUNTER)) };
    sections(values, r#type, preceded(char('|'), alt((rate, other)))).parse(input)
}
