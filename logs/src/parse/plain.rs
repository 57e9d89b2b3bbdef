//! Finds the time and severity at the start of a line of text.
use super::severity;
use super::time::abbreviations;
use metlog_schemas::wire::Severity;
use regex::{Match, Regex};
use std::sync::LazyLock;

/// How many words after the time may be the severity: a thread or a logger often comes first.
const WORDS_MAX: usize = 6;
/// How far into the rest of the line the severity is looked for.
const HEAD_BYTES: usize = 96;
/// The start of a terminal's colour code.
const ESCAPE: char = '\x1b';

static TIME: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let pattern = r"(?x-u) ^(?:
        (?: \d{4}[-/]\d\d[-/]\d\d[T\x20] | \d\d-[A-Z][a-z]{2}-\d{4}\x20 | [A-Z][a-z]{2}\x20[\x20\d]?\d\x20 )
        \d\d:\d\d:\d\d (?:[.,]\d+)? (?:\x20[AP]M\b)?
        (?: Z | [+-]\d\d(?::?\d\d)?\b | \x20[+-]\d\d:?\d\d\b
          | \x20[+-][01]\d\x20\[ | \x20(?:UTC|GMT)[+-]\d\d?(?::?\d\d)?\b | \x20(?:ZONES)\b )?
      | [A-Z][a-z]{2}\x20[A-Z][a-z]{2}\x20[\x20\d]\d\x20\d\d:\d\d:\d\d(?:\.\d+)?(?:\x20(?:ZONES))?\x20\d{4}
      | \d\d[01]\d[0-3]\d\x20[0-2]\d[0-5]\d[0-5]\d\b
      | [IWEF]\d{4}\x20\d\d:\d\d:\d\d\.\d{6}
    )";
    Regex::new(&pattern.replace("ZONES", &abbreviations().join("|"))).ok()
});

/// The time that a line starts with, perhaps in brackets or after its severity, and its severity.
pub fn head(mut line: &str) -> (Option<&str>, Option<Severity>) {
    while let Some(rest) = line.strip_prefix(ESCAPE).and_then(after_colour) {
        line = rest;
    }
    let line = line.strip_prefix('[').unwrap_or(line);
    let Some(time) = TIME.as_ref().and_then(|pattern| pattern.find(line)) else {
        let severity = find_severity(line, 1);
        let mut rest = line.trim_start_matches(char::is_alphabetic).trim_start_matches(is_separator);
        while let Some(after) = rest.strip_prefix(ESCAPE).and_then(after_colour) {
            rest = after.trim_start_matches(is_separator);
        }
        let is_possible = severity.is_some() && rest.starts_with(|c: char| c.is_ascii_digit());
        let time = TIME.as_ref().filter(|_| is_possible).and_then(|pattern| pattern.find(rest));
        return (time.map(text_of), severity);
    };
    match time.as_str().as_bytes() {
        // The logs of Kubernetes itself: a letter for the severity, then month and day.
        [b'A'..=b'Z', b'0'..=b'9', ..] => (Some(&time.as_str()[1..]), severity::read(&line[..1])),
        _ => (Some(text_of(time)), find_severity(&line[time.end()..], WORDS_MAX)),
    }
}

/// True if a line starts as log messages do, and the lines of stack traces do not.
pub fn starts_message(line: &str) -> bool {
    head(line.trim_ascii_start()) != (None, None)
}

/// An offset of whole hours could be any number, so it is matched together with the bracket that PostgreSQL puts next.
fn text_of(time: Match<'_>) -> &str {
    time.as_str().trim_end_matches([' ', '['])
}

/// What follows a colour code, in the text after its [`ESCAPE`].
fn after_colour(text: &str) -> Option<&str> {
    text.strip_prefix('[')?.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';').strip_prefix('m')
}

fn is_separator(c: char) -> bool {
    c.is_ascii_whitespace() || "[]:|,".contains(c)
}

/// A severity among the first words. It must be in capitals, end a bracket or fill a column between tabs, or it may be a
/// word of the message.
fn find_severity(text: &str, words: usize) -> Option<Severity> {
    let head = &text[..text.floor_char_boundary(HEAD_BYTES)];
    if head.contains(ESCAPE) {
        let plain: String = head.split(ESCAPE).map(|part| after_colour(part).unwrap_or(part)).collect();
        return find_severity(&plain, words);
    }
    let (mut start, mut seen) = (0, 0);
    for piece in head.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        let (before, after) = (&head[..start], &head[start + word.len()..]);
        start += piece.len();
        if !word.bytes().any(|byte| byte.is_ascii_alphabetic()) {
            continue;
        }
        let is_marked = word.bytes().all(|byte| byte.is_ascii_uppercase())
            || after.trim_start_matches(' ').starts_with(']')
            || (before.ends_with('\t') && after.starts_with('\t'));
        let found = if is_marked && word.len() >= 3 { severity::read(word) } else { None };
        seen += 1;
        if found.is_some() || seen == words {
            return found;
        }
    }
    None
}
