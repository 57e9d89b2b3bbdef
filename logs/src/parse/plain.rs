//! Finds the time and severity at the start of a line of text.
use super::severity;
use super::time::abbreviations;
use metlog_schemas::wire::Severity;
use regex::Regex;
use std::sync::LazyLock;

/// How many words after the time may be the severity: a thread or a logger often comes first.
const WORDS_MAX: usize = 6;
/// How far into the rest of the line the severity is looked for.
const HEAD_BYTES: usize = 96;

static TIME: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let pattern = r"(?x-u) ^(?:
        (?: \d{4}[-/]\d\d[-/]\d\d[T\x20] | \d\d-[A-Z][a-z]{2}-\d{4}\x20 | [A-Z][a-z]{2}\x20[\x20\d]?\d\x20 )
        \d\d:\d\d:\d\d (?:[.,]\d+)? (?:\x20[AP]M\b)?
        (?: Z | [+-]\d\d(?::?\d\d)?\b | \x20[+-]\d\d:?\d\d\b
          | \x20(?:UTC|GMT)[+-]\d\d?(?::?\d\d)?\b | \x20(?:ZONES)\b )?
      | [A-Z][a-z]{2}\x20[A-Z][a-z]{2}\x20[\x20\d]\d\x20\d\d:\d\d:\d\d(?:\.\d+)?(?:\x20(?:ZONES))?\x20\d{4}
      | \d\d[01]\d[0-3]\d\x20[0-2]\d[0-5]\d[0-5]\d\b
      | [IWEF]\d{4}\x20\d\d:\d\d:\d\d\.\d{6}
    )";
    Regex::new(&pattern.replace("ZONES", &abbreviations().join("|"))).ok()
});

/// The time that a line starts with, perhaps in brackets, and its severity.
pub fn head(line: &str) -> (Option<&str>, Option<Severity>) {
    let line = line.strip_prefix('[').unwrap_or(line);
    let Some(time) = TIME.as_ref().and_then(|pattern| pattern.find(line)) else {
        return (None, find_severity(line, 1));
    };
    match time.as_str().as_bytes() {
        // The logs of Kubernetes itself: a letter for the severity, then month and day.
        [b'A'..=b'Z', b'0'..=b'9', ..] => (Some(&time.as_str()[1..]), severity::read(&line[..1])),
        _ => (Some(time.as_str()), find_severity(&line[time.end()..], WORDS_MAX)),
    }
}

/// True if a line starts as log messages do, and the lines of stack traces do not.
pub fn starts_message(line: &str) -> bool {
    head(line.trim_ascii_start()) != (None, None)
}

/// A severity among the first words. It must be in capitals or end a bracket, or it may be a word of the message.
fn find_severity(text: &str, words: usize) -> Option<Severity> {
    let head = &text[..text.floor_char_boundary(HEAD_BYTES)];
    let is_separator = |c: char| c.is_ascii_whitespace() || "[]:|,".contains(c);
    let all = head.split_inclusive(is_separator).map(|word| (word.trim_end_matches(is_separator), word.ends_with(']')));
    let all = all.filter(|(word, _)| word.bytes().any(|byte| byte.is_ascii_alphabetic())).take(words);
    let mut marked =
        all.filter(|(word, ends_bracket)| *ends_bracket || word.bytes().all(|byte| byte.is_ascii_uppercase()));
    marked.find_map(|(word, _)| severity::read(word).filter(|_| word.len() >= 3))
}
