//! Judges from a name whether its value is the line's time, level or text. The name is a key, or the word before a
//! time.

/// The words that name a time.
const TIME: [&str; 8] = ["timestamp", "time", "datetime", "ts", "date", "epoch", "stamp", "dt"];
/// Words that can accompany a word for a time, level or message without changing its meaning, as `log` does in
/// `log_time`.
#[rustfmt::skip]
const NEUTRAL: [&str; 32] = [
    "log", "logs", "logged", "event", "record", "entry", "message", "msg", "line", "req", "request", "meta", "metadata",
    "header", "attributes", "fields", "occurred", "emitted", "generated", "at", "utc", "gmt", "local", "iso", "unix",
    "sec", "seconds", "ms", "millis", "micros", "ns", "nanos",
];
/// Words that name a time which is often the time of the line.
const LIKELY_TIMES: [&str; 9] =
    ["created", "creation", "published", "when", "start", "started", "received", "detected", "observed"];
/// Words that name some other time, such as a deadline.
#[rustfmt::skip]
const OTHER_TIMES: [&str; 27] = [
    "expires", "expired", "expiry", "expiration", "expire", "exp", "until", "since", "due", "deadline", "birth",
    "birthday", "born", "dob", "next", "last", "previous", "scheduled", "valid", "before", "after", "from", "to",
    "build", "built", "duration", "elapsed",
];
/// The words that name a level.
const LEVEL: [&str; 5] = ["level", "lvl", "lv", "severity", "sev"];
/// The words that name a line's text.
const TEXT: [&str; 5] = ["message", "msg", "text", "summary", "description"];
/// The words that are recognised even without a separator before them, as in `eventtime`.
const COMPOUND_ENDINGS: [&str; 4] = ["timestamp", "time", "level", "message"];

/// How strongly a name suggests the time of the line itself. The strongest variant comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fit {
    /// The line's own time, as in `log_timestamp`.
    Own,
    /// Probably the line's time, as in `created_at`.
    Likely,
    /// Some time, as in `flow.endTime`.
    Possible,
    /// The name says nothing; only the value looks like a time.
    Unknown,
}

/// Splits a name such as `reqTimeSec`, `LOG_LEVEL` or `eventtime` into lower-case words.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut follows_lower_case = false;
    for c in name.chars() {
        if c.is_uppercase() && follows_lower_case {
            spaced.push(' ');
        }
        follows_lower_case = c.is_lowercase();
        spaced.push(if c.is_alphabetic() { c.to_ascii_lowercase() } else { ' ' });
    }
    let mut words = Vec::new();
    for word in spaced.split_whitespace() {
        match compound_start(word) {
            Some(start) => words.extend([start.to_owned(), word[start.len()..].to_owned()]),
            None => words.push(word.to_owned()),
        }
    }
    words
}

/// The first part of a compound with a known ending, such as `event` in `eventtime`. Returns `None` for any other word.
fn compound_start(word: &str) -> Option<&str> {
    let start = COMPOUND_ENDINGS.iter().find_map(|ending| word.strip_suffix(ending))?;
    if start.is_empty() { None } else { Some(start) }
}

fn has_any(words: &[String], among: &[&str]) -> bool {
    words.iter().any(|word| among.contains(&word.as_str()))
}

/// Whether `words` includes one of `among`, and otherwise only words from [`NEUTRAL`].
fn names_only(words: &[String], among: &[&str]) -> bool {
    has_any(words, among) && words.iter().all(|word| among.contains(&word.as_str()) || NEUTRAL.contains(&word.as_str()))
}

/// Rates a name as the key of the line's time. Returns `None` for the name of another time, such as `expires_at`.
pub(crate) fn fit_for_time(name: &str) -> Option<Fit> {
    let words = words(name);
    if has_any(&words, &OTHER_TIMES) || words.last().is_some_and(|last| last == "id") {
        return None;
    }
    // `rt` is the time in CEF, and `devTime` in LEEF.
    let fit = if matches!(name, "rt" | "devTime") || names_only(&words, &TIME) || names_only(&words, &["at"]) {
        Fit::Own
    } else if has_any(&words, &LIKELY_TIMES) || has_any(&words, &["timestamp"]) {
        Fit::Likely
    } else if has_any(&words, &TIME) || has_any(&words, &["at"]) {
        Fit::Possible
    } else {
        Fit::Unknown
    };
    Some(fit)
}

/// Whether a name such as `log_level` or `meta.sev` suggests the line's level.
pub(crate) fn is_for_level(name: &str) -> bool {
    let last_part = name.rsplit('.').next().unwrap_or(name);
    names_only(&words(last_part), &LEVEL)
}

/// Whether a name such as `event_text` suggests the line's text. The text of a request is something else.
pub(crate) fn is_for_text(name: &str) -> bool {
    let words = words(name);
    let ends_with_text = words.last().is_some_and(|last| TEXT.contains(&last.as_str()));
    ends_with_text && names_only(&words, &TEXT) && !has_any(&words, &["req", "request"])
}
