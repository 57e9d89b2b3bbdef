//! Formats a statsd line on the stack, as a `Metric` of the statsd crate `cadence`.
//!
//! Delimiters in names, tags and set members become `_`, so that an application's text cannot end its section or its
//! line. The name `a|b` with the tag `k` = `x,y` gives `a_b:1|c|#k:x_y`.
use crate::text::InlineText;
use cadence::Metric;
use std::fmt::{self, Display, Write};

/// A line of up to this many bytes is formatted on the stack, and a longer one on the heap.
const LINE_BYTES_INLINE: usize = 256;
/// A tag section of up to this many bytes is formatted on the stack, and a longer one on the heap.
const TAGS_BYTES_INLINE: usize = 128;

/// The tag section of a line, as DogStatsD writes it: empty, or `|#key:value,key:value`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tags {
    text: InlineText<TAGS_BYTES_INLINE>,
}

impl Tags {
    pub(crate) fn new(tags: impl IntoIterator<Item = (impl Display, impl Display)>) -> Tags {
        let mut text = InlineText::default();
        for (index, (key, value)) in tags.into_iter().enumerate() {
            text.push_str(if index == 0 { "|#" } else { "," });
            push_displayed(&mut text, &key, is_tag_key_delimiter);
            text.push_str(":");
            push_displayed(&mut text, &value, is_tag_value_delimiter);
        }
        Tags { text }
    }

    pub(crate) fn as_str(&self) -> &str {
        self.text.as_str()
    }
}

/// One line, or the two lines of a negative gauge, which must share a datagram.
#[derive(Debug, Default)]
pub(super) struct Line {
    text: InlineText<LINE_BYTES_INLINE>,
}

impl Metric for Line {
    fn as_metric_str(&self) -> &str {
        self.text.as_str()
    }
}

impl Line {
    /// Appends the line `<prefix><name>:<value>|<kind>`, followed by `|@<rate>` if the rate is below 1. `prefix` is
    /// empty or ends in a dot.
    pub(super) fn add(&mut self, prefix: &str, name: &str, value: &dyn Display, kind: &str, rate: f64) {
        self.add_name(prefix, name);
        self.write(format_args!("{value}"));
        self.text.push_str("|");
        self.text.push_str(kind);
        if rate < 1.0 {
            self.write(format_args!("|@{rate}"));
        }
    }

    /// Appends the line `<prefix><name>:<member>|s`, which adds a member to a set.
    pub(super) fn add_member(&mut self, prefix: &str, name: &str, member: &dyn Display) {
        self.add_name(prefix, name);
        push_displayed(&mut self.text, member, is_name_delimiter);
        self.text.push_str("|s");
    }

    /// Appends the text of [`Tags`] to the last line.
    #[inline]
    pub(super) fn add_tags(&mut self, tags: &str) {
        if !tags.is_empty() {
            self.text.push_str(tags);
        }
    }

    /// Begins a line. In the name, `::` becomes a dot.
    fn add_name(&mut self, prefix: &str, name: &str) {
        if !self.text.as_str().is_empty() {
            self.text.push_str("\n");
        }
        self.text.push_str(prefix);
        let mut parts = name.split("::");
        if let Some(first) = parts.next() {
            push_sanitized(&mut self.text, first, is_name_delimiter);
        }
        for part in parts {
            self.text.push_str(".");
            push_sanitized(&mut self.text, part, is_name_delimiter);
        }
        self.text.push_str(":");
    }

    fn write(&mut self, arguments: fmt::Arguments<'_>) {
        let _ = self.text.write_fmt(arguments); // numbers only: cannot fail
    }
}

fn is_name_delimiter(c: char) -> bool {
    matches!(c, ':' | '|' | '@' | '#') || c.is_ascii_control()
}

fn is_tag_value_delimiter(c: char) -> bool {
    matches!(c, '|' | ',' | '#') || c.is_ascii_control()
}

fn is_tag_key_delimiter(c: char) -> bool {
    matches!(c, ':' | '=') || is_tag_value_delimiter(c)
}

/// Appends `part`, with `_` in place of each delimiter.
fn push_sanitized<const N: usize>(text: &mut InlineText<N>, part: &str, is_delimiter: impl Fn(char) -> bool) {
    let mut pieces = part.split(is_delimiter);
    text.push_str(pieces.next().unwrap_or_default());
    for piece in pieces {
        text.push_str("_");
        text.push_str(piece);
    }
}

/// Appends a formatted value, with `_` in place of each delimiter. If the value's `Display` fails, the value is cut
/// off, but the line stays whole.
fn push_displayed<const N: usize>(text: &mut InlineText<N>, value: &dyn Display, is_delimiter: impl Fn(char) -> bool) {
    let _ = write!(Sanitizer { text, is_delimiter }, "{value}");
}

/// Replaces the delimiters in what a `Display` writes, piece by piece.
struct Sanitizer<'a, const N: usize, F> {
    text: &'a mut InlineText<N>,
    is_delimiter: F,
}

impl<const N: usize, F: Fn(char) -> bool> Write for Sanitizer<'_, N, F> {
    fn write_str(&mut self, piece: &str) -> fmt::Result {
        push_sanitized(self.text, piece, &self.is_delimiter);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, value: &dyn Display, rate: f64, expected: &str) {
        let mut line = Line::default();
        line.add("app.", name, value, "c", rate);
        assert_eq!(line.as_metric_str(), expected);
    }

    #[test]
    fn lines() {
        check("logins", &1, 1.0, "app.logins:1|c");
        check("logins", &-2.5, 0.1, "app.logins:-2.5|c|@0.1");
        check("web::login", &1, 1.0, "app.web.login:1|c");
        check("a:b|c@d#e\nf", &1, 1.0, "app.a_b_c_d_e_f:1|c");
        check("größe", &1, 7.0, "app.größe:1|c");
        check(&"n".repeat(300), &1, 1.0, &format!("app.{}:1|c", "n".repeat(300)));
    }

    #[test]
    fn members_and_several_lines() {
        let mut line = Line::default();
        line.add_member("", "users", &"a|b:c\n");
        line.add("", "x", &1, "g", 1.0);
        assert_eq!(line.as_metric_str(), "users:a_b_c_|s\nx:1|g");
    }
}
