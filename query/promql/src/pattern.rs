//! Compiles PromQL's regular expressions. These have the syntax of RE2, the library that Go's regular expressions
//! follow. A pattern is translated wherever the `regex` crate would read the same text differently:
//!
//! | RE2 | `regex` crate | why |
//! |---|---|---|
//! | `\d` | `[0-9]` | RE2's classes are ASCII |
//! | `/users/{id}` | `/users/\{id}` | a brace that starts no repetition is literal |
//! | `\Qa.b\E` | `a\.b` | the crate has no `\Q` |
use crate::error::unevaluable;
use metlog_engine::Error;
use regex::{Regex, RegexBuilder};

/// Compiles a pattern so that it must match the whole value, and so that `.` matches a line break.
///
/// # Errors
/// If the pattern is invalid.
pub(crate) fn anchored(pattern: &str) -> Result<Regex, Error> {
    let build = |pattern: &str| RegexBuilder::new(pattern).octal(true).dot_matches_new_line(true).build();
    let translated = translate(pattern);
    // Validate the pattern without anchors first, because the invalid `a)|(b`, for example, would become valid as
    // `^(?:a)|(b)$`.
    let regex = build(&translated).and_then(|_| build(&format!("^(?:{translated})$")));
    regex.map_err(|error| {
        let error = error.to_string();
        let reason = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
        unevaluable(format!("invalid regular expression {pattern:?}: {reason}"))
    })
}

/// Rewrites a pattern from RE2's syntax to that of the `regex` crate.
pub fn translate(pattern: &str) -> String {
    let mut out = String::new();
    let mut rest = pattern;
    let mut in_class = false;
    // The length of the text up to and including a delimiter.
    let through = |text: &str, end: &str| text.find(end).map(|at| at + end.len());
    while let Some(first) = rest.chars().next() {
        let second = rest[first.len_utf8()..].chars().next();
        let escape_len = 1 + second.map_or(0, char::len_utf8);
        let (length, replacement): (usize, Option<String>) = match (first, second) {
            ('\\', Some('Q')) => {
                let quoted = rest[2..].split("\\E").next().unwrap_or_default();
                (through(rest, "\\E").unwrap_or(rest.len()), Some(regex::escape(quoted)))
            }
            ('\\', Some('p' | 'P' | 'x')) if rest[2..].starts_with('{') => (through(rest, "}").unwrap_or(2), None),
            ('\\', Some(letter)) => (escape_len, escape(letter)),
            ('[', Some(':')) if in_class && rest.contains(":]") => (through(rest, ":]").unwrap_or(1), None),
            // RE2 has no nested classes or set operations, so these characters are literal.
            ('[' | '&' | '~', _) if in_class => (1, Some(format!("\\{first}"))),
            ('-', Some('-')) if in_class => (2, Some("-\\-".to_owned())),
            ('[', _) => {
                in_class = true;
                // A `]` at the start is a member of the class, rather than its end.
                (["[^]", "[]"].into_iter().find(|start| rest.starts_with(start)).map_or(1, str::len), None)
            }
            (']', _) => {
                in_class = false;
                (1, None)
            }
            // In RE2, a brace that does not begin a repetition is literal, as in `/users/{id}`.
            ('{', _) if !is_repetition(rest) => (1, Some("\\{".to_owned())),
            _ => (first.len_utf8(), None),
        };
        out.push_str(replacement.as_deref().unwrap_or(&rest[..length]));
        rest = &rest[length..];
    }
    out
}

/// Translates the escape `\letter`, or returns `None` if it needs no change. RE2's classes and word boundaries are
/// ASCII, and `\<` is a literal character.
fn escape(letter: char) -> Option<String> {
    let members = match letter {
        'd' | 'D' => "0-9",
        'w' | 'W' => "0-9A-Za-z_",
        's' | 'S' => r"\t\n\f\r ",
        'b' | 'B' => return Some(format!(r"(?-u:\{letter})")),
        '<' | '>' => return Some(letter.to_string()),
        _ => return None,
    };
    Some(format!("[{}{members}]", if letter.is_ascii_uppercase() { "^" } else { "" }))
}

fn is_repetition(text: &str) -> bool {
    let Some((counts, _)) = text[1..].split_once('}') else { return false };
    let (least, most) = counts.split_once(',').unwrap_or((counts, ""));
    !least.is_empty() && least.bytes().chain(most.bytes()).all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_do_in_re2() {
        for (pattern, accepted, rejected) in [
            ("a|b", "b", "ab"),
            ("a.b", "a\nb", "a\nb\n"),
            ("/users/{id}", "/users/{id}", "/users/1"),
            ("a{2}{,3}", "aa{,3}", "aa"),
            (r"\w+\d", "a_1", "é1"),
            (r"[\d.]+\S", "1.5é", "٣x"),
            (r"\Qa.b\E+", "a.bb", "axb"),
            (r"\<a\>", "<a>", "a"),
            ("[a&&b[]+", "a&[", "c"),
            ("[]a][[:digit:]]", "]1", "]a"),
            (r"\p{Greek}\x{41}", "αA", "aA"),
        ] {
            let regex = anchored(pattern).unwrap();
            assert!(regex.is_match(accepted) && !regex.is_match(rejected), "{pattern}");
        }
        for invalid in ["a)|(b", "(", "a\\", "*"] {
            assert!(anchored(invalid).unwrap_err().message.starts_with("invalid regular expression"), "{invalid}");
        }
    }
}
