//! Reads severities in the forms that logging libraries write: names, letters, tags and numbers.
use metlog_model::colours::without_colours;
use metlog_model::wire::Severity;
use serde::{Deserialize, Serialize};
use std::str::FromStr;
use std::sync::LazyLock;

/// How many bytes of a line are searched for the `%` of a Cisco tag.
const CISCO_TAG_START_MAX: usize = 80;

/// Names and abbreviations beyond [`Severity::NAMES`].
const NAMES: [(Severity, &[&str]); 7] = [
    (Severity::EMERGENCY, &["pnc", "emer"]),
    (Severity::CRITICAL, &["ftl", "crt", "fata", "dpanic", "f", "c"]),
    (Severity::ERROR, &["erro", "eror", "fail", "exception", "e"]),
    (Severity::WARNING, &["wrn", "w"]),
    (Severity::NOTICE, &["noti"]),
    (Severity::INFORMATIONAL, &["inf", "config", "i"]),
    (
        Severity::DEBUG,
        &["dbg", "debg", "debu", "dbug", "trc", "trac", "trce", "vrb", "verbose", "silly", "finer", "finest", "d", "v"],
    ),
];

/// Reads a name with any padding, a syslog number (0 to 7), or a number of pino and bunyan (10 to 60).
pub(crate) fn read(text: &str) -> Option<Severity> {
    match text {
        "info" | "INFO" => return Some(Severity::INFORMATIONAL),
        "debug" | "DEBUG" => return Some(Severity::DEBUG),
        _ => (),
    }
    // winston adds colour codes even to the level.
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
        Err(_) => from_name(text),
    }
}

fn from_name(text: &str) -> Option<Severity> {
    // Go's slog writes a level between two names as `INFO+2`.
    let with_offset = text.split_once(['+', '-']).filter(|(_, offset)| offset.parse::<u8>().is_ok());
    let name = with_offset.map_or(text, |(name, _)| name);
    Severity::find(name).or_else(|| {
        let row = NAMES.iter().find(|(_, names)| names.iter().any(|known| known.eq_ignore_ascii_case(name)));
        row.map(|(severity, _)| *severity)
    })
}

/// Reads a text that is known to be a severity, such as the value of the key `level`. Besides the usual names and
/// numbers, accepts names that are ordinary words elsewhere, such as `LOG`.
pub(crate) fn from_field(text: &str) -> Option<Severity> {
    read(text).or_else(|| match text.trim_end_matches(|c: char| c.is_ascii_digit()) {
        "LOG" | "http" | "SUCCESS" => Some(Severity::INFORMATIONAL),
        // PostgreSQL, MongoDB and Apache number their debug levels, as in `DEBUG2`.
        "DEBUG" | "D" | "trace" => Some(Severity::DEBUG),
        // Constants in C and Protocol Buffers have a prefix, as in `LOG_WARNING`.
        name => match name.rsplit_once('_')? {
            ("LOG" | "LEVEL" | "LOG_LEVEL" | "SEVERITY", name) => from_name(name),
            _ => None,
        },
    })
}

/// Reads a level's name or letter, at a position or key where the file's other lines have their levels.
pub(crate) fn from_word(text: &str) -> Option<Severity> {
    match text {
        "T" | "t" => Some(Severity::DEBUG),
        "N" | "n" => Some(Severity::NOTICE),
        "Default" => Some(Severity::INFORMATIONAL),
        "http" | "config" | "exception" => None,
        _ if text.len() <= "informational".len() && text.starts_with(char::is_alphabetic) => from_field(text),
        _ => None,
    }
}

/// Reads a level's name or letter from a text that is rarely one. For speed, first checks whether any name has the same
/// initial and length, and so misses the names that only [`from_field`] knows.
pub(crate) fn from_unlikely_word(text: &str) -> Option<Severity> {
    /// For each initial, a bit for each length that a name with this initial has.
    static LENGTHS: LazyLock<[u32; 26]> = LazyLock::new(|| {
        let mut lengths = [0; 26];
        for name in Severity::NAMES.iter().chain(&NAMES).flat_map(|(_, names)| *names) {
            lengths[usize::from(name.as_bytes()[0] - b'a')] |= 1 << name.len();
        }
        lengths
    });
    let initial = text.bytes().next().filter(u8::is_ascii_alphabetic)?.to_ascii_lowercase();
    let length_bit = 1_u32.checked_shl(u32::try_from(text.len()).ok()?)?;
    if LENGTHS[usize::from(initial - b'a')] & length_bit == 0 { None } else { from_word(text) }
}

/// Reads the label that begins a message, as in `Error: no space`. A column such as `imap(ann): ` may come first.
pub(crate) fn from_label(line: &str) -> Option<Severity> {
    let (first, rest) = line.split_once(' ').unwrap_or((line, ""));
    // Punctuation or padding shows that the first word is a column, and not the start of a sentence.
    let is_column = first.contains([':', ')', ']']) || rest.starts_with(' ');
    let found = from_esxi_tag(first).or_else(|| from_marked_word(first));
    if found.is_some() || !is_column {
        return found;
    }
    from_marked_word(rest.trim_start_matches(' ').split(' ').next()?)
}

/// Reads `Error:`, `shop.ERROR:`, `[error]` or `#ERROR#`.
fn from_marked_word(word: &str) -> Option<Severity> {
    let name = match word.as_bytes() {
        [b'[', .., b']'] | [b'#', .., b'#'] => &word[1..word.len() - 1],
        _ => word.strip_suffix(':')?,
    };
    // After a dot, only capitals are a level: `socket.error:` is a class, and `shop.info:` is a domain.
    let name = name.rsplit('.').next().filter(|last| !last.contains(char::is_lowercase)).unwrap_or(name);
    let mut labels = ["debug", "info", "notice", "warn", "warning", "error", "fatal"].into_iter();
    labels.find(|label| label.eq_ignore_ascii_case(name)).and_then(read)
}

/// Reads an ESXi tag such as `Wa(180)`, which is the level followed by syslog's priority.
pub(crate) fn from_esxi_tag(word: &str) -> Option<Severity> {
    let (name, rest) = word.split_at_checked(2)?;
    let (priority, _) = rest.strip_prefix('(')?.split_once(')')?;
    priority.parse::<u8>().ok()?;
    // The names are in the order of syslog's numbers.
    let number = ["Em", "Al", "Cr", "Er", "Wa", "No", "In", "Db"].into_iter().position(|known| known == name)?;
    Severity::new(number as u8)
}

/// Whether syslog's severity is one that programs give to every line that they forward. A level in the line then wins.
pub(crate) fn is_default_priority(severity: u8) -> bool {
    severity == Severity::NOTICE.number() || severity == Severity::INFORMATIONAL.number()
}

/// Reads the number in a tag such as `%LINK-3-UPDOWN:`, which network devices write near the start of a message.
pub(crate) fn from_cisco_tag(line: &str) -> Option<Severity> {
    let start = memchr::memchr(b'%', &line.as_bytes()[..line.len().min(CISCO_TAG_START_MAX)])?;
    let (tag, _) = line[start + 1..].split_once(':')?;
    let is_allowed = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || b"_-".contains(&byte);
    let is_tag = tag.starts_with(char::is_alphabetic) && tag.bytes().all(is_allowed);
    let digit = tag.rsplit('-').nth(1)?;
    if is_tag && digit.len() == 1 { Severity::new(digit.parse().ok()?) } else { None }
}

/// Reads a syslog priority: the name of a severity, or the facility times eight plus the severity's number.
pub(crate) fn from_priority(text: &str) -> Option<Severity> {
    text.trim().parse::<u8>().map_or_else(|_| read(text), |number| Severity::new(number % 8))
}

/// A scale of numeric levels, named after the library that defines it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scale {
    /// From 0 for emergencies to 7 for debugging.
    Syslog,
    /// 30 is information, and 50 an error. bunyan uses the same scale.
    Pino,
    /// 20 is information, and 40 an error.
    Python,
    /// 0 is information, and 8 an error.
    Slog,
    /// 0 is information, and 2 an error.
    Zap,
    /// 1 is information, and 3 an error. Ruby and Nextcloud use the same scale.
    Zerolog,
    /// 2 is information, and 4 an error.
    Dotnet,
    /// 9 is information, and 17 an error.
    OpenTelemetry,
    /// 200 is information, and 400 an error.
    Monolog,
}

impl Scale {
    const ALL: [(&str, Scale); 9] = [
        ("syslog", Scale::Syslog),
        ("pino", Scale::Pino),
        ("python", Scale::Python),
        ("slog", Scale::Slog),
        ("zap", Scale::Zap),
        ("zerolog", Scale::Zerolog),
        ("dotnet", Scale::Dotnet),
        ("opentelemetry", Scale::OpenTelemetry),
        ("monolog", Scale::Monolog),
    ];

    /// The numbers at which debug, info, warning, error and critical begin, and the first number above the scale.
    /// `None` for syslog, which counts downwards.
    fn steps(self) -> Option<[i32; 6]> {
        Some(match self {
            Scale::Syslog => return None,
            // Custom levels may lie above pino's `fatal`.
            Scale::Pino => [10, 30, 40, 50, 60, i32::MAX],
            Scale::Python => [0, 20, 30, 40, 50, 256],
            Scale::Slog => [-16, 0, 4, 8, 12, 17],
            Scale::Zap => [-127, 0, 1, 2, 3, 6],
            Scale::Zerolog => [-1, 1, 2, 3, 4, 6],
            Scale::Dotnet => [0, 2, 3, 4, 5, 6],
            Scale::OpenTelemetry => [1, 9, 13, 17, 21, 25],
            Scale::Monolog => [100, 200, 300, 400, 500, 601],
        })
    }

    /// The severity that a number has on this scale, or `None` if the number is outside the scale.
    pub(super) fn read(self, number: i32) -> Option<Severity> {
        const RISING: [Severity; 5] =
            [Severity::DEBUG, Severity::INFORMATIONAL, Severity::WARNING, Severity::ERROR, Severity::CRITICAL];
        let Some(steps) = self.steps() else { return Severity::new(u8::try_from(number).ok()?) };
        // A number above the scale reaches the last step, for which there is no severity.
        let reached = steps.iter().rposition(|step| *step <= number)?;
        RISING.get(reached).copied()
    }

    /// Describes the scale to the user, as in `pino, where 30 is info and 50 an error`.
    pub(super) fn describe(self) -> String {
        let name = Scale::ALL.iter().find(|(_, scale)| *scale == self).map_or("", |(name, _)| name);
        let (info, error) = match self.steps() {
            Some([_, info, _, error, ..]) => (info, error),
            None => (i32::from(Severity::INFORMATIONAL.number()), i32::from(Severity::ERROR.number())),
        };
        format!("{name}, where {info} is info and {error} an error")
    }
}

/// The error for an unknown name of a [`Scale`].
#[derive(Debug, thiserror::Error)]
#[error("expected one of {}", Scale::ALL.map(|(name, _)| name).join(", "))]
pub struct UnknownScale;

impl FromStr for Scale {
    type Err = UnknownScale;

    fn from_str(text: &str) -> Result<Scale, UnknownScale> {
        Scale::ALL.into_iter().find(|(name, _)| *name == text).map(|(_, scale)| scale).ok_or(UnknownScale)
    }
}
