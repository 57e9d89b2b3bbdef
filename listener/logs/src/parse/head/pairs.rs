//! Compares the heads of two lines, to decide whether the later line continues the earlier one.
use super::levels::postgres_label;
use super::{Head, POSTGRES_DETAILS, without_colours};
use crate::parse::layout::{Element, SLOW_QUERY_TIME, SLOW_QUERY_USER};
use crate::parse::severity;
use std::ops::Range;

impl Head {
    /// Whether `line` continues the message that starts with `first`, although `line` has a head of its own. Examples
    /// are PostgreSQL's details, which repeat the prefix, and the stack traces of PHP's Xdebug. `is_continued` says
    /// that the message already has more than one line.
    pub(crate) fn continues(&self, line: &str, first_head: &Head, first: &str, is_continued: bool) -> bool {
        // MySQL omits the `# Time:` line of a slow query whose time equals that of the previous query.
        if line.starts_with(SLOW_QUERY_USER) {
            return first.starts_with(SLOW_QUERY_TIME) && !is_continued;
        }
        let Some((before, after)) = self.around_time(line) else { return false };
        let Some((first_before, first_after)) = first_head.around_time(first) else { return false };
        if let Some(text) = after.strip_prefix("] PHP ") {
            return text.starts_with(' ') || text.starts_with("Stack trace:");
        }
        if !matches!(self.layout.parts, [.., Element::PostgresLevel]) {
            return false;
        }
        let Some((prefix, label, _)) = postgres_label(after) else { return false };
        let Some((first_prefix, ..)) = postgres_label(first_after) else { return false };
        POSTGRES_DETAILS.contains(&label)
            && is_same_session(&[before, prefix].concat(), &[first_before, first_prefix].concat())
    }

    /// Whether `line` has its level directly below the level of `first`, aligned to the left or to the right. Such a
    /// line starts a message even if it is indented, as when Python's rich leaves out a time that repeats.
    pub(crate) fn is_aligned_with(&self, line: &str, first_head: &Head, first: &str) -> bool {
        let Some(own) = self.columns_of_level(line) else { return false };
        first_head.columns_of_level(first).is_some_and(|above| above.start == own.start || above.end == own.end)
    }

    /// The text before the time, and the text after it.
    fn around_time<'l>(&self, line: &'l str) -> Option<(&'l str, &'l str)> {
        let time = self.time?;
        Some((line.get(..time.start)?, line.get(time.end..)?))
    }

    /// The characters that the level takes up on a screen.
    fn columns_of_level(&self, line: &str) -> Option<Range<usize>> {
        let level = self.severity?;
        let mut start = 0;
        for word in without_colours(line).split(|c: char| !c.is_ascii_alphabetic()) {
            if word.len() > 1 && severity::from_word(word) == Some(level) {
                return Some(start..start + word.len());
            }
            start += word.len() + 1;
        }
        None
    }
}

/// Whether two of PostgreSQL's line prefixes are from one session. A prefix may count the session's lines, so numbers
/// can differ. The first number is taken for the process ID, unless other numbers follow and are all the same.
fn is_same_session(prefix: &str, other: &str) -> bool {
    fn numbers(prefix: &str) -> Vec<&str> {
        prefix.split(|c: char| !c.is_ascii_digit()).filter(|number| !number.is_empty()).collect()
    }
    let without_numbers = |prefix: &str| prefix.replace(|c: char| c.is_ascii_digit(), "");
    let own = numbers(prefix);
    let others = numbers(other);
    let has_same_process = own.first() == others.first() || (own.len() > 1 && own.get(1..) == others.get(1..));
    has_same_process && without_numbers(prefix) == without_numbers(other)
}
