//! Rule patterns that must match a whole string, rebuilt from the configured ones so that nothing slips through.
//!
//! With normal regex semantics, `session-.*` stops at a newline, `a|ab` matches only the `a` of `ab`, and `^` and `$`
//! rule out a key's prefixes and suffixes. Here a pattern applies to the whole string: `.` matches any character,
//! anchors are removed, and every alternative is tried against the whole. Matching is case-sensitive unless the pattern
//! starts with `(?i)`.
//!
//! A key matches by its full path, so that a rule never removes more than it names.
use regex::{Regex, RegexBuilder};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Capture, Hir, HirKind, Look};
use std::borrow::Cow;

/// The size limit for a compiled pattern, which is higher than the limit under which the configured pattern compiled.
const SIZE_BYTES_MAX: usize = 64 << 20;

/// A pattern that must match a whole string. A pattern that fails to compile matches everything, since hiding too much
/// is safer than hiding too little.
#[derive(Debug)]
pub(super) struct FullMatch(Option<Regex>);

impl FullMatch {
    pub fn new(configured: &Regex) -> FullMatch {
        FullMatch::between(r"\A", configured, r"\z")
    }

    /// Compiles the configured pattern, without its anchors, between the patterns `before` and `after`.
    fn between(before: &str, configured: &Regex, after: &str) -> FullMatch {
        let build = || -> Result<Regex, Box<dyn std::error::Error>> {
            let inner = unanchored(configured.as_str())?;
            let all = format!("{before}(?:{inner}){after}");
            Ok(RegexBuilder::new(&all).size_limit(SIZE_BYTES_MAX).build()?)
        };
        let regex = build()
            .inspect_err(|error| tracing::error!("privacy: `{configured}` is treated as matching everything: {error}"));
        FullMatch(regex.ok())
    }

    pub fn matches(&self, text: &str) -> bool {
        self.0.as_ref().is_none_or(|regex| regex.is_match(text))
    }
}

/// A pattern for a field's key, and every other key that the same field may have.
///
/// For `email`, the other keys are `email#2`, the name of a second `email`; `email[0]`, `email.addr` and anything else
/// nested in the field; `tag.email`, the tag of an event or service check; and `fields.email`, if `fields` is a list or
/// appears twice. `headers.cookie` also covers `headers[0].cookie`, in a list of such objects. Whitespace around a key
/// and control characters in a key are ignored.
#[derive(Debug)]
pub(super) struct Key(FullMatch);

impl Key {
    pub fn new(configured: &Regex) -> Key {
        // Any number of `fields.` and `tag.`
        let prefixes = r"\A(?:(?:fields|tag)\.)*";
        // Numbers of repetitions such as `#2`, and then any nested path that begins with `.` or `[`
        let suffixes = r"(?:#[0-9]+)*(?s:[.\[].*)?\z";
        Key(FullMatch::between(prefixes, configured, suffixes))
    }

    pub fn matches(&self, key: &str) -> bool {
        let plain = if key.trim().contains(char::is_control) || key.trim().len() < key.len() {
            Cow::Owned(key.trim().chars().filter(|c| !c.is_control()).collect::<String>())
        } else {
            Cow::Borrowed(key)
        };
        self.0.matches(&plain) || (plain.contains('[') && self.0.matches(&without_indices(&plain)))
    }

    /// Matches a metric tag, which rules may name with or without `tag.`.
    pub fn matches_tag(&self, key: &str) -> bool {
        self.matches(key) || self.matches(&format!("tag.{key}"))
    }
}

/// Turns `a[0].b` into `a.b`.
fn without_indices(key: &str) -> String {
    let mut rest = key;
    let mut plain = String::with_capacity(key.len());
    while let Some((before, after)) = rest.split_once('[') {
        plain.push_str(before);
        let after_digits = after.trim_start_matches(|c: char| c.is_ascii_digit());
        match after_digits.strip_prefix(']') {
            Some(after_index) if after_digits.len() < after.len() => rest = after_index,
            _ => {
                plain.push('[');
                rest = after;
            }
        }
    }
    plain.push_str(rest);
    plain
}

/// The pattern without anchors, with `.` matching any character.
fn unanchored(configured: &str) -> Result<String, Box<regex_syntax::Error>> {
    let parsed = ParserBuilder::new().dot_matches_new_line(true).build().parse(configured)?;
    Ok(without_anchors(parsed).to_string())
}

fn without_anchors(hir: Hir) -> Hir {
    match hir.into_kind() {
        HirKind::Look(Look::Start | Look::End | Look::StartLF | Look::EndLF | Look::StartCRLF | Look::EndCRLF) => {
            Hir::empty()
        }
        HirKind::Look(look) => Hir::look(look),
        HirKind::Empty => Hir::empty(),
        HirKind::Literal(literal) => Hir::literal(literal.0),
        HirKind::Class(class) => Hir::class(class),
        HirKind::Repetition(repetition) => {
            let inner = without_anchors((*repetition.sub).clone());
            Hir::repetition(repetition.with(inner))
        }
        HirKind::Capture(Capture { sub, .. }) => without_anchors(*sub),
        HirKind::Concat(parts) => Hir::concat(parts.into_iter().map(without_anchors).collect()),
        HirKind::Alternation(parts) => Hir::alternation(parts.into_iter().map(without_anchors).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn regex(text: &str) -> Regex {
        Regex::new(text).unwrap()
    }

    fn check(pattern: &str, text: &str, expected: bool) {
        assert_eq!(FullMatch::new(&regex(pattern)).matches(text), expected, "{pattern:?} {text:?}");
    }

    #[test]
    fn a_pattern_is_about_the_whole_text() {
        for (pattern, text) in [
            ("session-.*", "session-1\nsecret"),
            ("session-.*", "session-1\r\nsecret\u{2028}"),
            (r"\A(?:session-.*)\z", "session-1\nsecret"),
            ("a|ab", "ab"),
            ("^a$|^ab$", "ab"),
            ("(?m)^a$", "a"),
            ("(?i)SECRET", "sEcReT"),
            (r"\w+", "sécret"),
            ("[^x]{3}", "a\nb"),
            (r"(?P<n>a)(b)?", "ab"),
            ("a{2,}?", "aaa"),
            ("", ""),
        ] {
            check(pattern, text, true);
        }
        for (pattern, text) in
            [("a|ab", "abc"), ("session-.*", "a session-1"), ("secret", "SECRET"), ("(?-s)a.b", "a\nb"), ("a", "a\n")]
        {
            check(pattern, text, false);
        }
    }

    #[test]
    fn indices_are_left_out() {
        for (key, plain) in
            [("a[0].b[12][3]", "a.b"), ("a[].b", "a[].b"), ("a[x]", "a[x]"), ("[0", "[0"), ("a[1]#2", "a#2")]
        {
            assert_eq!(without_indices(key), plain);
        }
    }

    #[test]
    fn what_cannot_be_made_matches_everything() {
        assert!(FullMatch(None).matches("anything"));
    }
}
