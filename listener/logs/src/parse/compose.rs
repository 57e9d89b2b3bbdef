//! Strips the prefix that `docker compose logs` puts before each line: the container's name and, with `--timestamps`, a
//! time.
//!
//! ```text
//! web-1  | 2025-03-04T05:06:07.123456789Z listening on port 80
//! ```
use super::head::{has_clock, without_colours};
use super::{severity, time};
use chrono::DateTime;

/// How many bytes of a line are searched for the `|` that ends the prefix.
const PREFIX_BYTES_MAX: usize = 160;
/// The ANSI code that ends the colour of a prefix.
const RESET: &str = "\x1b[0m";
/// The length of Docker's timestamps. Unlike most programs, Docker writes all nine digits of the fraction.
const TIME_BYTES: usize = "2025-03-04T05:06:07.123456789Z".len();

/// The contents of a line's prefix.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Prefix {
    pub container: String,
    /// µs since 1970 UTC.
    pub time: Option<i64>,
}

/// How strongly the earlier lines of a file suggest that the current line has a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Evidence {
    /// An earlier line had a prefix, or was Compose's `Attaching to` announcement.
    Shown,
    /// This is the first line, or the previous line has a `|` in the same column.
    Likely,
    /// The earlier lines had no prefix. They may be the progress output of `docker compose up`.
    None,
}

impl Prefix {
    /// The container's name without the number of its replica.
    pub(super) fn service(&self) -> &str {
        without_number(&self.container).unwrap_or(&self.container)
    }

    /// Removes the prefix of a line, if it has one.
    pub(super) fn strip(line: &mut String, evidence: Evidence) -> Option<Prefix> {
        let bar = bar_in(line)?;
        let padded = without_colours(&line[..bar]);
        let name = padded.strip_suffix(' ')?.trim_end_matches(' ');
        if !is_name(name) {
            return None;
        }
        let rest = after_reset(&line[bar + 1..]);
        let rest = if rest.is_empty() { rest } else { after_reset(rest.strip_prefix(' ')?) };
        if !is_container_name(name, &padded, rest, evidence) {
            return None;
        }
        let container = name.to_owned();
        let (word, after_word) = rest.split_once(' ').unwrap_or((rest, ""));
        let time = if word.len() == TIME_BYTES { DateTime::parse_from_rfc3339(word).ok() } else { None };
        let time = time.and_then(|time| time::storable(time.timestamp_micros()));
        let kept = if time.is_some() { after_word.len() } else { rest.len() };
        line.drain(..line.len() - kept);
        Some(Prefix { container, time })
    }
}

/// Whether the `name` before a line's `|` is that of a container. `padded` is the name with its padding, and `rest` is
/// the text after the `|`. A custom name may have capitals and no replica number, and then looks like the first column
/// of any log.
fn is_container_name(name: &str, padded: &str, rest: &str, evidence: Evidence) -> bool {
    let is_lower_case = name.starts_with(|c: char| c.is_ascii_lowercase());
    let has_number = without_number(name).is_some();
    if is_lower_case && (has_number || evidence == Evidence::Shown) {
        return true;
    }
    if severity::read(name).is_some() {
        return false;
    }
    if evidence == Evidence::Shown || rest.starts_with("{\"") {
        return true;
    }
    // The log separates all its columns with `|`.
    if rest.contains(" | ") {
        return false;
    }
    let is_padded = padded.ends_with("  ");
    if evidence == Evidence::Likely {
        has_number || has_clock(rest) || (is_lower_case && is_padded)
    } else {
        has_clock(rest) && (has_number || is_padded)
    }
}

/// True for `Attaching to app, db`, which Compose prints before the lines of these containers.
pub(crate) fn is_announcement(line: &str) -> bool {
    line.strip_prefix("Attaching to ").is_some_and(|names| names.trim_end().split(", ").all(is_name))
}

/// Whether two lines have a `|` in the same column. Compose pads all container names to the same width.
pub(crate) fn are_aligned(line: &str, other: &str) -> bool {
    bar_in(line).is_some_and(|bar| bar_in(other) == Some(bar))
}

/// The offset of the first `|` near the start of a line.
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

/// Strips the replica number from a name such as `web-1`. Returns `None` if the name has no number.
fn without_number(name: &str) -> Option<&str> {
    name.rsplit_once(['-', '_']).filter(|(_, number)| number.parse::<u16>().is_ok()).map(|(service, _)| service)
}
