//! The shapes of the times with which a line of text may begin. They say where a time ends; `time` reads it.
use metlog_formats::syslog::zones;
use regex::Regex;
use std::sync::LazyLock;

static TIME: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?x-u) ^(?:
        (?: \d{4}[-/]\d\d[-/]\d\d(?:T|\x20\x20?) | \d\d[-/\x20][A-Z][a-z]{2}[-/\x20]\d{4}\x20
          | \d\d\x20[A-Z][a-z]{2}\x20 | [A-Z][a-z]{2}\x20[\x20\d]?\d(?:,?\x20\d{4})?\x20
          | [A-Z][a-z]{2} (?: ,?\x20\d?\d\x20[A-Z][a-z]{2} | \x20[A-Z][a-z]{2}\x20\d\d ) \x20\d{4}\x20
          | (?:\d{4}|\d\d)?[01]\d[0-3]\d\x20\x20? )
        \d?\d:\d\d:\d\d (?: [.,]\d+ | :(?:\d{3}){1,3}\b )? (?: (?:\x20|(?u:\x{202f}))? (?i:[ap]m\b|[ap]\.m\.) )?
        (?: Z | [+-]\d\d(?::?\d\d)?\b | \x20[+-]\d\d:?\d\d\b
          | \x20(?:UTC|GMT)[+-]\d\d?(?::?\d\d)?\b | \x20(?:ZONES)\b
          | \x20(?:Africa|America|Asia|Atlantic|Australia|Etc|Europe|Indian|Pacific)/[\w/+-]+ )?
      | [A-Z][a-z]{2}\x20[A-Z][a-z]{2}\x20[\x20\d]?\d\x20\d\d:\d\d:\d\d(?:\.\d+)? (?:\x20[AP]M)?
        (?: \x20(?:ZONES|[A-Z]{3,5}|[+-]\d\d(?::?\d\d)?)\x20\d{4} | \x20\d{4} (?:\x20(?:ZONES|[+-]\d\d:?\d\d)\b)? )
      | \d\d[01]\d[0-3]\d\x20[0-2]\d[0-5]\d[0-5]\d\b
      | 1\d{9}\.\d{3,9}\b | 1\.\d{6,}e\+09\b
      | \d\d:\d\d:\d\d (?:[.,]\d+)?
    )",
    )
});

/// syslog's time with a year after it. The message may begin with a number instead, so 2000 and 2048 are no years.
static YEAR_LAST: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?x-u) ^(
        [A-Z][a-z]{2}\x20[\x20\d]?\d\x20\d\d:\d\d:\d\d(?:\.\d+)? (?:\x20[AP]M)? (?:\x20(?:ZONES))?
        \x20(?:199\d|200[1-9]|20[1-3]\d) (?:\x20(?:ZONES|[+-]\d\d:?\d\d))?
    ) (?: [\s\]:,|] | $ )",
    )
});

fn compile(pattern: &str) -> Regex {
    let zones = Vec::from_iter(zones::abbreviations()).join("|");
    Regex::new(&pattern.replace("ZONES", &zones)).expect("a constant pattern is valid")
}

/// The time at the start of a text.
pub fn find(text: &str) -> Option<&str> {
    let first = text.bytes().next().filter(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase())?;
    let time = TIME.find(text)?;
    // Looking for groups is slow, and few lines need it.
    let has_year_last = first.is_ascii_uppercase() && YEAR_LAST.is_match(text);
    Some(if has_year_last { YEAR_LAST.captures(text)?.get(1)? } else { time }.as_str())
}
