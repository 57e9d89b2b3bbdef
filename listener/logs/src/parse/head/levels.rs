//! The ways in which a line marks a word as its level.
use super::{HEAD_BYTES, after_brackets, is_separator, skip};
use crate::parse::severity;
use metlog_model::wire::Severity;

/// The severities that are rarely anything else, unlike `ALERT` or `FAIL`.
pub const COMMON: [&str; 13] = [
    "TRACE", "DEBUG", "INFO", "NOTICE", "WARN", "WARNING", "ERROR", "SEVERE", "CRITICAL", "FATAL", "INF", "WRN", "ERR",
];
/// Those that no logger is named after.
pub const USUAL: [&str; 5] = ["debug", "info", "warn", "warning", "error"];
/// Those that winston and .NET write before a colon.
const LOWER_CASE: [&str; 13] = [
    "silly", "verbose", "debug", "info", "notice", "warn", "warning", "error", "fatal", "trce", "dbug", "fail", "crit",
];

/// The severity after a column that is rather a logger with the name of one, as in `[alert] INFO`.
pub fn level_after_namesake<'t>(column: &str, rest: &'t str) -> Option<(Severity, &'t str)> {
    let name = column.trim_matches(|c: char| !c.is_ascii_alphabetic());
    if !name.contains(|c: char| c.is_ascii_lowercase()) || USUAL.iter().any(|usual| usual.eq_ignore_ascii_case(name)) {
        return None;
    }
    let next = skip(rest, is_separator);
    in_capitals(next).filter(|(_, after)| COMMON.contains(&&next[..next.len() - after.len()]))
}

pub fn level_after_brackets(mut text: &str) -> Option<(Severity, &str)> {
    loop {
        if let Some(found) = in_brackets(text).or_else(|| bare_level(text).filter(|_| !text.starts_with("level="))) {
            return Some(found);
        }
        text = after_brackets(text).filter(|_| text.starts_with('['))?.trim_start_matches(' ');
    }
}

pub fn split_letters(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_alphabetic).count())
}

/// `WARN`, but not the start of `WARN_LIMIT`, `WARN.md` or `WARN = 1`.
pub fn in_capitals(text: &str) -> Option<(Severity, &str)> {
    let (name, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_uppercase).count());
    let is_whole = rest.bytes().next().is_none_or(|byte| is_separator(byte) || matches!(byte, b'[' | b'/' | b'\n'));
    let is_code = rest.starts_with(" = ") || rest.starts_with("[\"") || rest.starts_with("['");
    (name.len() >= 3 && is_whole && !is_code).then(|| Some((severity::read(name)?, rest)))?
}

pub fn common_in_any_case(name: &str) -> Option<Severity> {
    let mut all = COMMON.iter().chain(&["INFORMATION"]);
    all.any(|common| common.eq_ignore_ascii_case(name)).then(|| severity::read(name))?
}

/// `WARN`, `warn:`, `W!`, `level=warn`, or any case in a column that a tab, `|`, `]` or ` - ` ends.
pub fn bare_level(text: &str) -> Option<(Severity, &str)> {
    in_capitals(text).or_else(|| {
        let value = text.strip_prefix("level=");
        let (name, rest) = split_letters(value.unwrap_or(text));
        let has_dash = rest.starts_with(' ') && rest.trim_start_matches(' ').starts_with("- ");
        let is_marked = value.is_some()
            || rest.trim_start_matches(' ').starts_with(['\t', '|'])
            || ((rest.starts_with(']') || has_dash) && common_in_any_case(name).is_some())
            || (rest.starts_with(':') && LOWER_CASE.contains(&name));
        let is_marked_letter = matches!(name, "D" | "I" | "W" | "E") && rest.starts_with("! ");
        ((name.len() >= 3 && is_marked) || is_marked_letter).then(|| Some((severity::read(name)?, rest)))?
    })
}

/// `[warn ]`, `<warn>`, `[core:warn]`, `[main/WARN]` or `[WARN main]`.
pub fn in_brackets(text: &str) -> Option<(Severity, &str)> {
    let rest = after_brackets(text)?;
    let inside = text[1..text.len() - rest.len() - 1].trim_ascii();
    let last = inside.rsplit([':', '/']).next().filter(|_| !inside.starts_with('/') && !inside.contains("//"));
    let last = last.filter(|name| name.len() >= 3 && split_letters(name).1.is_empty());
    // A thread or a logger may have such a name.
    let last = last.filter(|name| !matches!(*name, "config" | "exception")).and_then(severity::read);
    let first = || in_capitals(inside).filter(|(_, more)| more.starts_with([' ', '/'])).map(|(severity, _)| severity);
    Some((last.or_else(first)?, rest))
}

/// The text before, in and after a label such as `ERROR:  `, which has two spaces.
pub fn postgres_label(text: &str) -> Option<(&str, &str, &str)> {
    let start = &text.as_bytes()[..text.len().min(HEAD_BYTES)];
    let colon = memchr::memchr_iter(b':', start).find(|at| start[*at..].starts_with(b":  "))?;
    let prefix = text[..colon].trim_end_matches(|c: char| c.is_ascii_uppercase());
    let label = &text[prefix.len()..colon];
    (label.len() >= 3 && !prefix.contains('\n')).then_some((prefix, label, &text[colon..]))
}

/// PostgreSQL's CSV has the severity before the five characters of an SQLSTATE, and the message after them.
pub fn csv_level(text: &str) -> Option<Severity> {
    let columns = Vec::from_iter(text.strip_prefix(',')?.split(','));
    let is_state = |state: &str| state.len() == 5 && state.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let is_label = |label: &str| label.starts_with(|c: char| c.is_ascii_uppercase());
    let found = columns.windows(3).find(|it| is_label(it[0]) && is_state(it[1]) && it[2].starts_with('"'))?;
    severity::of_field(found[0])
}
