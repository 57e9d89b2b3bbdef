//! Recognises the ways in which a text line marks a word as its level: capitals, brackets, a colon and so on.
//!
//! Most functions return the severity and the text that follows it.
use super::{HEAD_BYTES, after_brackets, is_separator, skip};
use crate::parse::severity;
use metlog_model::wire::Severity;

/// Level names that rarely mean anything else, unlike `ALERT` or `FAIL`.
pub(crate) const COMMON: [&str; 13] = [
    "TRACE", "DEBUG", "INFO", "NOTICE", "WARN", "WARNING", "ERROR", "SEVERE", "CRITICAL", "FATAL", "INF", "WRN", "ERR",
];
/// Level names that are never the name of a logger.
pub(crate) const USUAL: [&str; 5] = ["debug", "info", "warn", "warning", "error"];
/// Level names that winston and .NET write in lower case before a colon.
const LOWER_CASE: [&str; 13] = [
    "silly", "verbose", "debug", "info", "notice", "warn", "warning", "error", "fatal", "trce", "dbug", "fail", "crit",
];

/// Handles a `column` that looks like a level but is a logger's name, as in `[alert] INFO`. Returns the real level,
/// which follows in `rest`.
pub(crate) fn level_after_namesake<'t>(column: &str, rest: &'t str) -> Option<(Severity, &'t str)> {
    let name = column.trim_matches(|c: char| !c.is_ascii_alphabetic());
    if !name.contains(|c: char| c.is_ascii_lowercase()) || USUAL.iter().any(|usual| usual.eq_ignore_ascii_case(name)) {
        return None;
    }
    let next = skip(rest, is_separator);
    let (severity, after) = in_capitals(next)?;
    let next_name = &next[..next.len() - after.len()];
    COMMON.contains(&next_name).then_some((severity, after))
}

/// Reads a level that is preceded only by groups in square brackets, as in `[main] [cart] WARN`.
pub(crate) fn level_after_brackets(mut text: &str) -> Option<(Severity, &str)> {
    loop {
        if let Some(found) = in_brackets(text) {
            return Some(found);
        }
        if !text.starts_with("level=")
            && let Some(found) = bare_level(text)
        {
            return Some(found);
        }
        if !text.starts_with('[') {
            return None;
        }
        text = after_brackets(text)?.trim_start_matches(' ');
    }
}

/// Splits a text after its leading ASCII letters.
pub(crate) fn split_letters(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_alphabetic).count())
}

/// Reads a level in capitals, such as `WARN`, but not the start of `WARN_LIMIT`, `WARN.md` or `WARN = 1`.
pub(crate) fn in_capitals(text: &str) -> Option<(Severity, &str)> {
    let (name, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_uppercase).count());
    let is_whole = rest.bytes().next().is_none_or(|byte| is_separator(byte) || matches!(byte, b'[' | b'/' | b'\n'));
    let is_code = rest.starts_with(" = ") || rest.starts_with("[\"") || rest.starts_with("['");
    if name.len() >= 3 && is_whole && !is_code { Some((severity::read(name)?, rest)) } else { None }
}

/// Reads one of the [`COMMON`] names, or `INFORMATION`, in any case.
pub(crate) fn common_in_any_case(name: &str) -> Option<Severity> {
    let mut all = COMMON.iter().chain(&["INFORMATION"]);
    if all.any(|common| common.eq_ignore_ascii_case(name)) { severity::read(name) } else { None }
}

/// Reads a level without brackets: `WARN`, `warn:`, `W!`, `level=warn`, or a name in any case that is followed by a
/// tab, `|`, `]` or ` - `.
pub(crate) fn bare_level(text: &str) -> Option<(Severity, &str)> {
    in_capitals(text).or_else(|| marked_by_punctuation(text))
}

/// Reads the forms of [`bare_level`] that need not be in capitals.
fn marked_by_punctuation(text: &str) -> Option<(Severity, &str)> {
    let value = text.strip_prefix("level=");
    let (name, rest) = split_letters(value.unwrap_or(text));
    let has_dash = rest.starts_with(' ') && rest.trim_start_matches(' ').starts_with("- ");
    let is_marked = value.is_some()
        || rest.trim_start_matches(' ').starts_with(['\t', '|'])
        || ((rest.starts_with(']') || has_dash) && common_in_any_case(name).is_some())
        || (rest.starts_with(':') && LOWER_CASE.contains(&name));
    let is_marked_letter = matches!(name, "D" | "I" | "W" | "E") && rest.starts_with("! ");
    if (name.len() >= 3 && is_marked) || is_marked_letter { Some((severity::read(name)?, rest)) } else { None }
}

/// Reads a level in brackets: `[warn ]`, `<warn>`, `[core:warn]`, `[main/WARN]` or `[WARN main]`.
pub(crate) fn in_brackets(text: &str) -> Option<(Severity, &str)> {
    let rest = after_brackets(text)?;
    let inside = text[1..text.len() - rest.len() - 1].trim_ascii();
    if let Some(severity) = level_at_end(inside) {
        return Some((severity, rest));
    }
    let (severity, after_level) = in_capitals(inside)?;
    after_level.starts_with([' ', '/']).then_some((severity, rest))
}

/// Reads the level that ends a text such as `warn`, `core:warn` or `main/WARN`. A path or a URL has no level.
fn level_at_end(text: &str) -> Option<Severity> {
    if text.starts_with('/') || text.contains("//") {
        return None;
    }
    let name = text.rsplit([':', '/']).next()?;
    let is_word = name.len() >= 3 && name.bytes().all(|byte| byte.is_ascii_alphabetic());
    // The level names `config` and `exception` are also common names of threads and loggers.
    if is_word && !matches!(name, "config" | "exception") { severity::read(name) } else { None }
}

/// Finds a PostgreSQL label such as `ERROR:  `, which ends with two spaces. Returns the text before the label, the
/// label, and the text from the colon on.
pub(crate) fn postgres_label(text: &str) -> Option<(&str, &str, &str)> {
    let start = &text.as_bytes()[..text.len().min(HEAD_BYTES)];
    let colon = memchr::memchr_iter(b':', start).find(|at| start[*at..].starts_with(b":  "))?;
    let prefix = text[..colon].trim_end_matches(|c: char| c.is_ascii_uppercase());
    let label = &text[prefix.len()..colon];
    (label.len() >= 3 && !prefix.contains('\n')).then_some((prefix, label, &text[colon..]))
}

/// Reads the severity from PostgreSQL's CSV log, where it is followed by a five-character SQLSTATE and the message.
pub(crate) fn csv_level(text: &str) -> Option<Severity> {
    let columns = Vec::from_iter(text.strip_prefix(',')?.split(','));
    let is_state = |state: &str| state.len() == 5 && state.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let is_label = |label: &str| label.starts_with(|c: char| c.is_ascii_uppercase());
    let found =
        columns.windows(3).find(|cells| is_label(cells[0]) && is_state(cells[1]) && cells[2].starts_with('"'))?;
    severity::from_field(found[0])
}
