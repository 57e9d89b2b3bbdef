//! Judges from a name whether its value is the line's time, level or text. The name is a key, or the word before a
//! time.

/// The words that name a time.
const TIME: [&str; 8] = ["timestamp", "time", "datetime", "ts", "date", "epoch", "stamp", "dt"];
/// Words that can accompany a word for a time, level or message without changing its meaning, as `log` does in
/// `log_time`.
#[rustfmt::skip]
const OWN: [&str; 32] = [
    "log", "logs", "logged", "event", "record", "entry", "message", "msg", "line", "req", "request", "meta", "metadata",
    "header", "attributes", "fields", "occurred", "emitted", "generated", "at", "utc", "gmt", "local", "iso", "unix",
    "sec", "seconds", "ms", "millis", "micros", "ns", "nanos",
];
/// Words that name a time which is often the time of the line.
const LIKELY: [&str; 9] =
    ["created", "creation", "published", "when", "start", "started", "received", "detected", "observed"];
/// Words that name some other time, such as a deadline.
#[rustfmt::skip]
const OTHER: [&str; 27] = [
    "expires", "expired", "expiry", "expiration", "expire", "exp", "until", "since", "due", "deadline", "birth",
    "birthday", "born", "dob", "next", "last", "previous", "scheduled", "valid", "before", "after", "from", "to",
    "build", "built", "duration", "elapsed",
];

/// How strongly a name suggests the time of the line itself. The strongest variant comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fit {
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
    spaced.split(' ').flat_map(split_compound).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Splits a word such as `eventtime` before its known ending. The first part of any other word is empty.
fn split_compound(word: &str) -> [&str; 2] {
    let start = ["timestamp", "time", "level", "message"].iter().find_map(|end| word.strip_suffix(end));
    word.split_at(start.map_or(0, str::len)).into()
}

fn has_any(words: &[String], among: &[&str]) -> bool {
    words.iter().any(|word| among.contains(&word.as_str()))
}

/// Whether `words` includes one of `among`, and otherwise only words from [`OWN`].
fn is_own(words: &[String], among: &[&str]) -> bool {
    has_any(words, among) && words.iter().all(|word| among.contains(&word.as_str()) || OWN.contains(&word.as_str()))
}

/// Rates a name as the key of the line's time. Returns `None` for the name of another time, such as `expires_at`.
pub fn fit_for_time(name: &str) -> Option<Fit> {
    let words = words(name);
    if has_any(&words, &OTHER) || words.last().is_some_and(|last| last == "id") {
        return None;
    }
    // `rt` is the time in CEF, and `devTime` in LEEF.
    let fit = if matches!(name, "rt" | "devTime") || is_own(&words, &TIME) || is_own(&words, &["at"]) {
        Fit::Own
    } else if has_any(&words, &LIKELY) || has_any(&words, &["timestamp"]) {
        Fit::Likely
    } else if has_any(&words, &TIME) || has_any(&words, &["at"]) {
        Fit::Possible
    } else {
        Fit::Unknown
    };
    Some(fit)
}

/// Whether a name such as `log_level` or `meta.sev` suggests the line's level.
pub fn is_for_level(name: &str) -> bool {
    is_own(&words(name.rsplit('.').next().unwrap_or(name)), &["level", "lvl", "lv", "severity", "sev"])
}

/// Whether a name such as `event_text` suggests the line's text. The text of a request is something else.
pub fn is_for_text(name: &str) -> bool {
    const TEXT: [&str; 5] = ["message", "msg", "text", "summary", "description"];
    let words = words(name);
    is_own(&words, &TEXT) && has_any(&words[words.len() - 1..], &TEXT) && !has_any(&words, &["req", "request"])
}
