//! Parses `like` patterns, and recognises regular expressions that only search for a literal text.
use crate::filter::has_case;
use regex::bytes::{Regex, RegexBuilder};

/// A literal substring to search for.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Needle {
    /// The substring, which is never empty.
    pub(crate) text: String,
    pub(crate) ignores_case: bool,
    /// Whether the substring matches only at the start of a word.
    pub(crate) starts_word: bool,
}

impl Needle {
    /// Recognises a pattern that is a literal text after an optional `(?i)` and an optional `\b`. A user's search for
    /// `prefix*` is translated into this form.
    pub(crate) fn of_regex(pattern: &str) -> Option<Needle> {
        let (ignores_case, pattern) = pattern.strip_prefix("(?i)").map_or((false, pattern), |rest| (true, rest));
        let (starts_word, pattern) = pattern.strip_prefix(r"\b").map_or((false, pattern), |rest| (true, rest));
        let text = pattern.replace('\\', "");
        // `\b` means the start of a word only before a letter or a digit. Before other characters, `\b` means the end.
        let first = text.chars().next()?;
        let is_usable = !starts_word || first.is_ascii_digit() || (first.is_alphabetic() && has_case(first));
        (is_usable && regex::escape(&text) == pattern).then_some(Needle { text, ignores_case, starts_word })
    }

    /// Returns a regular expression that finds the substring. If `is_exact` is false, `starts_word` is ignored, so the
    /// substring is also found in the middle of a word.
    pub(crate) fn regex(&self, is_exact: bool) -> Option<Regex> {
        let boundary = if is_exact && self.starts_word { r"\b" } else { "" };
        let pattern = format!("{boundary}{}", regex::escape(&self.text));
        RegexBuilder::new(&pattern).case_insensitive(self.ignores_case).build().ok()
    }
}

/// One element of a `like` pattern.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Element {
    Literal(String),
    /// `%`, which matches any number of characters.
    AnyText,
    /// `_`, which matches exactly one character.
    AnyCharacter,
}

impl Element {
    pub(super) fn literal(&self) -> Option<&str> {
        if let Element::Literal(literal) = self { Some(literal) } else { None }
    }
}

/// Splits a `like` pattern into parts. A backslash escapes the next character, and a trailing backslash is literal.
pub(crate) fn like_parts(pattern: &str) -> Vec<Element> {
    let mut parts = Vec::new();
    let mut letters = pattern.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '%' => parts.push(Element::AnyText),
            '_' => parts.push(Element::AnyCharacter),
            _ => {
                let letter = if letter == '\\' { letters.next().unwrap_or(letter) } else { letter };
                match parts.last_mut() {
                    Some(Element::Literal(literal)) => literal.push(letter),
                    _ => parts.push(Element::Literal(letter.into())),
                }
            }
        }
    }
    parts
}
