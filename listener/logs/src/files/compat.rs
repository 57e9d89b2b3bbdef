//! Keeps the released items by which a rule or a query asked that a rotation keep its own name as its logger. Every
//! file now does so unasked.
use super::{Follower, Input, Naming};
use regex::Regex;
use std::sync::LazyLock;

impl Naming {
    /// The same as [`Naming::from_inputs`].
    pub fn new(inputs: &[Input], _mentions: &[String]) -> Naming {
        Naming::from_inputs(inputs)
    }
}

impl Follower {
    /// Has no effect.
    pub fn set_mentions(&mut self, _texts: Vec<String>) {}
}

/// A comparison of the logger in a filter or in SQL. The groups are the operator, and the value with any quotes.
/// For example: `logger=app*`, `logger!~"^app"`, `logger ~* 'app'` and `logger not ilike 'app%'`.
static COMPARISON: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r#"(?i)\blogger\s*(!?[=~]\*?\s|!?[=~]|(?:not\s+)?i?like\b)\s*("[^"]*"|'[^']*'|[^\s)]+)"#;
    Regex::new(pattern).expect("a constant pattern is valid")
});

/// Whether the text of a rule or a query has the name of a `rotation` as a whole value, or compares the logger with a
/// pattern that tells that name from the name of its `log`.
pub fn mentions(text: &str, rotation: &str, log: &str) -> bool {
    let mut patterns = COMPARISON.captures_iter(text).filter_map(|found| as_regex(&found[1], &found[2]));
    has_whole_value(text, rotation) || patterns.any(|pattern| pattern.is_match(rotation) && !pattern.is_match(log))
}

/// Whether the text has `name`, other than as a part of a longer name, a path or a pattern.
fn has_whole_value(text: &str, name: &str) -> bool {
    let is_in_name = |c: char| c.is_alphanumeric() || "._-".contains(c);
    text.match_indices(name).any(|(at, _)| {
        let continues_path = text[..at].ends_with(|c: char| is_in_name(c) || "/%*".contains(c));
        !continues_path && !text[at + name.len()..].starts_with(is_in_name)
    })
}

/// The value of a comparison as a regular expression. Returns `None` if the value is no pattern.
fn as_regex(operator: &str, value: &str) -> Option<Regex> {
    let value = value.trim_matches(['"', '\'']);
    if operator.contains('~') {
        // The value is a regular expression already, whose backslashes may have been doubled between quotes.
        return Regex::new(&value.replace(r"\\", r"\")).ok();
    }
    // Of the operators in `COMPARISON`, only `like` and its variants end with this letter.
    let is_like = operator.ends_with(['e', 'E']);
    let pattern = if is_like {
        regex::escape(value).replace('%', ".*").replace('_', ".")
    } else if value.contains('*') {
        regex::escape(value).replace(r"\*", ".*")
    } else {
        return None;
    };
    Regex::new(&format!("^{pattern}$")).ok()
}
