//! Severities as logging libraries write them.
use metlog_schemas::wire::Severity;

/// Names and abbreviations beyond [`Severity::NAMES`].
const NAMES: [(Severity, &[&str]); 6] = [
    (Severity::EMERGENCY, &["pnc"]),
    (Severity::CRITICAL, &["ftl", "crt", "fata", "dpanic", "f", "c"]),
    (Severity::ERROR, &["erro", "eror", "fail", "exception", "e"]),
    (Severity::WARNING, &["wrn", "w"]),
    (Severity::INFORMATIONAL, &["inf", "config", "i"]),
    (Severity::DEBUG, &["dbg", "debu", "dbug", "trc", "trac", "trce", "vrb", "verbose", "finer", "finest", "d", "v"]),
];

/// Reads a name with any padding, a syslog number (0 to 7), or a number of pino and bunyan (10 to 60).
pub fn read(text: &str) -> Option<Severity> {
    let text = text.trim();
    Severity::find(text).or_else(|| match text {
        "10" | "20" => Some(Severity::DEBUG),
        "30" => Some(Severity::INFORMATIONAL),
        "40" => Some(Severity::WARNING),
        "50" => Some(Severity::ERROR),
        "60" => Some(Severity::CRITICAL),
        _ => NAMES.iter().find(|(_, names)| names.iter().any(|name| name.eq_ignore_ascii_case(text))).map(|row| row.0),
    })
}
