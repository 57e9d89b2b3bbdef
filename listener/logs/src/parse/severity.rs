//! Severities as logging libraries write them.
use metlog_model::colours::without_colours;
use metlog_model::wire::Severity;

/// Names and abbreviations beyond [`Severity::NAMES`].
const NAMES: [(Severity, &[&str]); 6] = [
    (Severity::EMERGENCY, &["pnc"]),
    (Severity::CRITICAL, &["ftl", "crt", "fata", "dpanic", "f", "c"]),
    (Severity::ERROR, &["erro", "eror", "fail", "exception", "e"]),
    (Severity::WARNING, &["wrn", "w"]),
    (Severity::INFORMATIONAL, &["inf", "config", "i"]),
    (
        Severity::DEBUG,
        &["dbg", "debu", "dbug", "trc", "trac", "trce", "vrb", "verbose", "silly", "finer", "finest", "d", "v"],
    ),
];

/// Reads a name with any padding, a syslog number (0 to 7), or a number of pino and bunyan (10 to 60).
pub fn read(text: &str) -> Option<Severity> {
    // winston colours even the level.
    let text = without_colours(text);
    let text = text.trim();
    match text.parse::<u8>() {
        Ok(10..30) => Some(Severity::DEBUG),
        Ok(30..40) => Some(Severity::INFORMATIONAL),
        Ok(40..50) => Some(Severity::WARNING),
        Ok(50..60) => Some(Severity::ERROR),
        Ok(60) => Some(Severity::CRITICAL),
        Ok(number) => Severity::new(number),
        Err(_) if text.starts_with(|c: char| c.is_ascii_digit()) => None,
        Err(_) => of_name(text),
    }
}

fn of_name(text: &str) -> Option<Severity> {
    // Go's slog writes a level between two names as `INFO+2`.
    let name = text.split_once(['+', '-']).filter(|(_, more)| more.parse::<u8>().is_ok()).map_or(text, |it| it.0);
    Severity::find(name).or_else(|| {
        NAMES.iter().find(|(_, names)| names.iter().any(|known| known.eq_ignore_ascii_case(name))).map(|row| row.0)
    })
}

/// Like [`read`], where the text is known to be a severity: also the names that are ordinary words elsewhere.
pub fn of_field(text: &str) -> Option<Severity> {
    read(text).or_else(|| match text.trim_end_matches(|c: char| c.is_ascii_digit()) {
        "LOG" | "http" | "SUCCESS" => Some(Severity::INFORMATIONAL),
        // PostgreSQL and MongoDB number their levels for debugging.
        "DEBUG" | "D" => Some(Severity::DEBUG),
        _ => None,
    })
}

/// Like [`of_field`], for pino, whose custom levels may lie above its `fatal`, 60. Other loggers count in hundreds, so
/// such a number is believed only in a line that also has pino's `pid`.
pub fn of_pino(text: &str, has_pid: bool) -> Option<Severity> {
    let is_above_fatal = text.parse::<u32>().is_ok_and(|level| level > 60 && (level < 100 || has_pid));
    if is_above_fatal { Some(Severity::CRITICAL) } else { of_field(text) }
}

/// syslog's priority: the name of a severity, or the facility times eight plus its number.
pub fn of_priority(text: &str) -> Option<Severity> {
    text.trim().parse::<u8>().map_or_else(|_| read(text), |number| Severity::new(number % 8))
}

/// Nextcloud counts from 0 for debugging to 4 for fatal errors.
pub fn of_nextcloud(text: &str) -> Option<Severity> {
    let all = [Severity::DEBUG, Severity::INFORMATIONAL, Severity::WARNING, Severity::ERROR, Severity::CRITICAL];
    all.get(text.parse::<usize>().ok()?).copied()
}

/// Go's slog counts in fours from 0 for information. Its 4 is a warning in syslog too.
pub fn of_slog(text: &str) -> Option<Severity> {
    match text {
        "-8" | "-4" => Some(Severity::DEBUG),
        "0" => Some(Severity::INFORMATIONAL),
        "8" => Some(Severity::ERROR),
        _ => of_field(text),
    }
}

/// Python counts from 10 for debugging to 50 for critical errors.
pub fn of_python(text: &str) -> Option<Severity> {
    Some(match text.parse::<u8>().ok()? {
        0..20 => Severity::DEBUG,
        20..30 => Severity::INFORMATIONAL,
        30..40 => Severity::WARNING,
        40..50 => Severity::ERROR,
        50.. => Severity::CRITICAL,
    })
}

/// OpenTelemetry has four numbers for each of trace, debug, info, warn, error and fatal.
pub fn of_opentelemetry(text: &str) -> Option<Severity> {
    match text.parse::<u8>().ok()? {
        1..=8 => Some(Severity::DEBUG),
        9..=12 => Some(Severity::INFORMATIONAL),
        13..=16 => Some(Severity::WARNING),
        17..=20 => Some(Severity::ERROR),
        21..=24 => Some(Severity::CRITICAL),
        _ => None,
    }
}
