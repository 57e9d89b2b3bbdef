//! What a key, or the word before a time, says about its value.

/// The words that name a time.
const TIME: [&str; 8] = ["timestamp", "time", "datetime", "ts", "date", "epoch", "stamp", "dt"];
/// The words that go with those, or with `level` and `message`, when the value is that of the line itself.
#[rustfmt::skip]
const OWN: [&str; 32] = [
    "log", "logs", "logged", "event", "record", "entry", "message", "msg", "line", "req", "request", "meta", "metadata",
    "header", "attributes", "fields", "occurred", "emitted", "generated", "at", "utc", "gmt", "local", "iso", "unix",
    "sec", "seconds", "ms", "millis", "micros", "ns", "nanos",
];
/// The words for a time that is often that of the line.
const LIKELY: [&str; 9] =
    ["created", "creation", "published", "when", "start", "started", "received", "detected", "observed"];
/// The words for a time that is not.
#[rustfmt::skip]
const OTHER: [&str; 27] = [
    "expires", "expired", "expiry", "expiration", "expire", "exp", "until", "since", "due", "deadline", "birth",
    "birthday", "born", "dob", "next", "last", "previous", "scheduled", "valid", "before", "after", "from", "to",
    "build", "built", "duration", "elapsed",
];

/// How well a name fits the time of a line; the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fit {
    /// `log_timestamp`
    Own,
    /// `created_at`
    Likely,
    /// `flow.endTime`
    Possible,
    /// Only its value says that it is a time.
    Unknown,
}

/// The words of `reqTimeSec`, `LOG_LEVEL` or `eventtime`, in lower case.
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
    let split = |word: &str| {
        let start = ["timestamp", "time", "level", "message"].iter().find_map(|end| word.strip_suffix(end));
        let (start, end) = word.split_at(start.map_or(0, str::len));
        [start.to_owned(), end.to_owned()]
    };
    spaced.split(' ').flat_map(split).filter(|word| !word.is_empty()).collect()
}

fn has_any(words: &[String], among: &[&str]) -> bool {
    words.iter().any(|word| among.contains(&word.as_str()))
}

/// True if it has one of these words, and nothing that would make it the name of something else.
fn is_own(words: &[String], among: &[&str]) -> bool {
    has_any(words, among) && words.iter().all(|word| among.contains(&word.as_str()) || OWN.contains(&word.as_str()))
}

/// `None` for the name of another time, such as `expires_at`.
pub fn fit_for_time(name: &str) -> Option<Fit> {
    let words = words(name);
    Some(match () {
        () if has_any(&words, &OTHER) || words.last().is_some_and(|last| last == "id") => return None,
        // These two are CEF's and LEEF's.
        () if matches!(name, "rt" | "devTime") => Fit::Own,
        () if is_own(&words, &TIME) || is_own(&words, &["at"]) => Fit::Own,
        () if has_any(&words, &LIKELY) || has_any(&words, &["timestamp"]) => Fit::Likely,
        () if has_any(&words, &TIME) || has_any(&words, &["at"]) => Fit::Possible,
        () => Fit::Unknown,
    })
}

pub fn is_for_level(name: &str) -> bool {
    is_own(&words(name.rsplit('.').next().unwrap_or(name)), &["level", "lvl", "lv", "severity", "sev"])
}

pub fn is_for_text(name: &str) -> bool {
    const TEXT: [&str; 5] = ["message", "msg", "text", "summary", "description"];
    let words = words(name);
    is_own(&words, &TEXT) && has_any(&words[words.len() - 1..], &TEXT) && !has_any(&words, &["req", "request"])
}
