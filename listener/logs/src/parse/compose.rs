//! What `docker compose logs` puts before each line: `web-1  | `, and with `--timestamps` a time.
use super::head::{has_clock, without_colours};
use super::{severity, time};
use chrono::DateTime;

/// How far into a line the bar is looked for.
const PREFIX_BYTES_MAX: usize = 160;
/// The code that ends the colour of a prefix.
const RESET: &str = "\x1b[0m";
/// Docker writes all nine digits of a fraction, unlike most programs.
const TIME_BYTES: usize = "2025-03-04T05:06:07.123456789Z".len();

/// What the prefix says about a line.
#[derive(Debug, Clone, PartialEq)]
pub struct Prefix {
    pub container: String,
    /// µs since 1970 UTC.
    pub time: Option<i64>,
}

/// What the lines before say about this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// One of them had a prefix, or announced them.
    Shown,
    /// There are none, or the last has its bar in the same column.
    Likely,
    /// They had none, like the progress of `docker compose up`.
    None,
}

impl Prefix {
    /// The container's name without the number of its replica.
    pub fn service(&self) -> &str {
        without_number(&self.container).unwrap_or(&self.container)
    }

    /// Removes the prefix of a line, if it has one.
    pub fn strip(line: &mut String, evidence: Evidence) -> Option<Prefix> {
        let bar = bar_in(line)?;
        let padded = without_colours(&line[..bar]);
        let name = padded.strip_suffix(' ')?.trim_end_matches(' ');
        if !is_name(name) {
            return None;
        }
        let rest = after_reset(&line[bar + 1..]);
        let rest = if rest.is_empty() { rest } else { after_reset(rest.strip_prefix(' ')?) };
        // A container with a name of its own may have capitals and no number, like the first column of any log.
        let is_lower_case = name.starts_with(|c: char| c.is_ascii_lowercase());
        let has_number = without_number(name).is_some();
        let is_likely = match evidence {
            _ if is_lower_case && (has_number || evidence == Evidence::Shown) => true,
            _ if severity::read(name).is_some() => false,
            Evidence::Shown => true,
            _ if rest.starts_with("{\"") => true,
            _ if rest.contains(" | ") => false,
            Evidence::Likely => has_number || has_clock(rest) || (is_lower_case && padded.ends_with("  ")),
            Evidence::None => has_clock(rest) && (has_number || padded.ends_with("  ")),
        };
        let container = is_likely.then(|| name.to_owned())?;
        let (word, after_word) = rest.split_once(' ').unwrap_or((rest, ""));
        let time = (word.len() == TIME_BYTES).then(|| DateTime::parse_from_rfc3339(word).ok()).flatten();
        let time = time.and_then(|time| time::storable(time.timestamp_micros()));
        let kept = if time.is_some() { after_word.len() } else { rest.len() };
        line.drain(..line.len() - kept);
        Some(Prefix { container, time })
    }
}

/// True for `Attaching to app, db`, which Compose prints before the lines of these containers.
pub fn is_announcement(line: &str) -> bool {
    line.strip_prefix("Attaching to ").is_some_and(|names| names.trim_end().split(", ").all(is_name))
}

/// True if two lines have a bar in the same column. Compose pads all names to the longest.
pub fn are_aligned(line: &str, other: &str) -> bool {
    bar_in(line).is_some_and(|bar| bar_in(other) == Some(bar))
}

fn bar_in(line: &str) -> Option<usize> {
    memchr::memchr(b'|', &line.as_bytes()[..line.len().min(PREFIX_BYTES_MAX)])
}

fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    name.starts_with(|c: char| c.is_ascii_alphabetic()) && name.bytes().all(is_allowed)
}

fn after_reset(text: &str) -> &str {
    text.strip_prefix(RESET).unwrap_or(text)
}

fn without_number(name: &str) -> Option<&str> {
    name.rsplit_once(['-', '_']).filter(|(_, number)| number.parse::<u16>().is_ok()).map(|(service, _)| service)
}
