//! Rule patterns that must match a whole string, rebuilt from the configured ones so that nothing slips through.
//!
//! With normal regex semantics, `session-.*` stops at a newline, `a|ab` matches only the `a` of `ab`, and `^` and `$`
//! rule out a key's prefixes and suffixes. Here a pattern applies to the whole string: `.` matches any character,
//! anchors are removed, and every alternative is tried against the whole.
use super::cache::Cache;
use metlog_model::privacy::TEXT_KEY;
use regex::{Regex, RegexBuilder};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Capture, Hir, HirKind, Look};
use std::borrow::Cow;

/// The size limit for a compiled pattern, which is higher than the limit under which the configured pattern compiled.
const SIZE_BYTES_MAX: usize = 64 << 20;
/// The number of slots in a pattern's cache of keys.
const KEY_SLOTS: usize = 1 << 9;

/// The fields that say whose a row is. Like a logger, they change only by a rule that names them in full, and not by
/// one for `name`.
pub(super) const NAMES: [&str; 2] = [metlog_filter::service::FIELD, "host.name"];

/// Says whether a key is covered.
pub(super) type KeyTest<'k> = &'k dyn Fn(&str) -> bool;

/// A pattern that must match a whole string. A pattern that fails to compile matches everything, since hiding too much
/// is safer than hiding too little.
#[derive(Debug)]
pub(super) struct FullMatch(Option<Regex>);

impl FullMatch {
    pub(super) fn new(configured: &Regex) -> FullMatch {
        FullMatch::build(configured, |whole, _| format!(r"\A(?:{whole})\z"))
    }

    /// Compiles what `combine` makes of two forms of the configured pattern: see [`Form`].
    fn build(configured: &Regex, combine: impl Fn(&str, &str) -> String) -> FullMatch {
        let build = || -> Result<Regex, Box<dyn std::error::Error>> {
            let all = combine(&Form::Whole.of(configured)?, &Form::Loose.of(configured)?);
            Ok(RegexBuilder::new(&all).size_limit(SIZE_BYTES_MAX).build()?)
        };
        let regex = build()
            .inspect_err(|error| tracing::error!("privacy: `{configured}` is treated as matching everything: {error}"));
        FullMatch(regex.ok())
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        self.0.as_ref().is_none_or(|regex| regex.is_match(text))
    }
}

/// A pattern for a field's key, and every other key that the same field may have.
///
/// For `email`, the other keys are `email#2`, the name of a second `email`; `email[0]`, `email.addr` and anything else
/// nested in the field; `tag.email`, the tag of an event or service check; and `fields.email`, if `fields` is a list or
/// appears twice. `headers.cookie` also covers `headers[0].cookie`, in a list of such objects. Whitespace around a key
/// and control characters in a key are ignored.
///
/// Unless the pattern begins with `^`, it also matches *loosely*: at any depth and in any case, as in `user.Email`.
#[derive(Debug)]
pub(super) struct Key {
    exact: FullMatch,
    exact_or_loose: FullMatch,
    verdicts: Cache,
}

impl Key {
    pub(super) fn new(configured: &Regex) -> Key {
        // Any number of `fields.` and `tag.`
        let prefixes = r"(?:(?:fields|tag)\.)*";
        // The keys that a field is nested in: `user.`, or `user[` as in a form's `user[email]`
        let parents = r"(?s:.*[.\[])?";
        // Numbers of repetitions such as `#2`, and then any nested path that begins with `.` or `[`
        let suffixes = r"(?:#[0-9]+)*(?s:[.\[].*)?\z";
        Key {
            exact: FullMatch::build(configured, |whole, _| format!(r"\A{prefixes}(?:{whole}){suffixes}")),
            exact_or_loose: FullMatch::build(configured, |whole, loose| {
                format!(r"\A(?:{prefixes}(?:{whole})|{parents}(?:{loose})\]?){suffixes}")
            }),
            verdicts: Cache::new(KEY_SLOTS),
        }
    }

    pub(super) fn matches(&self, key: &str) -> bool {
        let check = || matches_key(if NAMES.contains(&key) { &self.exact } else { &self.exact_or_loose }, key);
        key != TEXT_KEY && self.verdicts.check(0, key.as_bytes(), check)
    }

    /// Matches a metric tag, which rules may name with or without `tag.`.
    pub(super) fn matches_tag(&self, key: &str) -> bool {
        if NAMES.contains(&key) {
            self.matches(key) || matches_key(&self.exact, &format!("tag.{key}"))
        } else {
            self.matches(key) || self.matches(&format!("tag.{key}"))
        }
    }
}

fn matches_key(pattern: &FullMatch, key: &str) -> bool {
    let plain = if key.trim().contains(char::is_control) || key.trim().len() < key.len() {
        Cow::Owned(key.trim().chars().filter(|c| !c.is_control()).collect::<String>())
    } else {
        Cow::Borrowed(key)
    };
    pattern.matches(&plain) || (plain.contains('[') && pattern.matches(&without_indices(&plain)))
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

/// A form of a configured pattern, without anchors and with `.` matching any character.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    /// Matches what the configured pattern matches.
    Whole,
    /// Ignores case, and lacks the alternatives that begin with `^`.
    Loose,
}

impl Form {
    fn of(self, configured: &Regex) -> Result<String, Box<regex_syntax::Error>> {
        let mut parser = ParserBuilder::new().dot_matches_new_line(true).case_insensitive(self == Form::Loose).build();
        Ok(self.without_anchors(parser.parse(configured.as_str())?).to_string())
    }

    fn without_anchors(self, hir: Hir) -> Hir {
        let each = |parts: Vec<Hir>| parts.into_iter().map(|part| self.without_anchors(part)).collect();
        match hir.into_kind() {
            HirKind::Look(Look::Start | Look::StartLF | Look::StartCRLF) if self == Form::Loose => Hir::fail(),
            HirKind::Look(Look::Start | Look::End | Look::StartLF | Look::EndLF | Look::StartCRLF | Look::EndCRLF) => {
                Hir::empty()
            }
            HirKind::Look(look) => Hir::look(look),
            HirKind::Empty => Hir::empty(),
            HirKind::Literal(literal) => Hir::literal(literal.0),
            HirKind::Class(class) => Hir::class(class),
            HirKind::Repetition(repetition) => {
                let inner = self.without_anchors((*repetition.sub).clone());
                Hir::repetition(repetition.with(inner))
            }
            HirKind::Capture(Capture { sub, .. }) => self.without_anchors(*sub),
            HirKind::Concat(parts) => Hir::concat(each(parts)),
            HirKind::Alternation(parts) => Hir::alternation(each(parts)),
        }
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
    fn a_key_matches_at_any_depth_and_in_any_case_unless_it_is_anchored() {
        let keys = ["email", "Email", "user.email", "a[0].user.EMAIL#2", "user[email]", "my_email", "user.emails"];
        for (pattern, expected) in [
            ("email", &keys[..5]),
            (r"user\.email", &keys[2..4]),
            ("^email$", &keys[..1]),
            ("(?i)^email", &keys[..2]),
            (r"^user\.email|^Email", &keys[1..3]),
            ("^email|emails", &["email", "user.emails"]),
        ] {
            let key = Key::new(&regex(pattern));
            assert_eq!(Vec::from_iter(keys.into_iter().filter(|name| key.matches(name))), expected, "{pattern}");
        }
        assert!(!Key::new(&regex("name|service.*x")).matches("service.name"));
        assert!(Key::new(&regex(r"service\.name")).matches("service.name"));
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
