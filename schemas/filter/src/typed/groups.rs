//! Expands value lists and ranges in the text of a search box into one term per value or bound. People know this syntax
//! from SQL and from Lucene, the library behind Elasticsearch.
//!
//! | typed | expanded |
//! |---|---|
//! | `service:(a OR b)` or `service in (a, b)` | `(service:a or service:b)` |
//! | `amount:[50 TO 100]` or `amount:50..100` | `(amount:>=50 and amount:<=100)` |
use crate::constant;
use crate::parse::resolved;
use crate::units::nanos;
use metlog_model::table::Table;
use regex::{Captures, Regex};
use std::sync::LazyLock;

const QUOTED: &str = r#""(?:\\"|[^"])*""#;

/// Matches a field name and operator that are followed by the start of a range, or of a *group*: a list of values in
/// parentheses.
static START: LazyLock<Regex> = LazyLock::new(|| {
    let name = r"[A-Za-z_@][A-Za-z0-9_@.-]*";
    let operator = r"(?<operator>:\s*|!?=|\s+(?i:not\s+)?(?i:in)\s*)";
    constant(&format!(r"^(?<sign>[-!]?)(?<name>{name}){operator}(?<rest>[(\[{{]|[^\s()]+\.\.)"))
});

/// Matches `[50 TO 100]`, capturing the opening bracket, both bounds and the closing bracket.
static RANGE: LazyLock<Regex> = LazyLock::new(|| {
    let end = format!(r#"({QUOTED}|[^\s"\]}}]+)"#);
    constant(&format!(r"^([\[{{])\s*{end}\s+(?i:to)\s+{end}\s*([\]}}])"))
});

/// Matches the next value, keyword or parenthesis of a group.
static ITEM: LazyLock<Regex> = LazyLock::new(|| constant(&format!(r#"^[\s,]*([()]|(?:{QUOTED}|[^\s,()"])+)"#)));

/// Matches one word, or the separators between two words.
static PIECE: LazyLock<Regex> =
    LazyLock::new(|| constant(&format!(r#"^(?:[\s(]+|[-!]\(|(?i:not)\(|(?:{QUOTED}|[^\s"])+)"#)));

/// A group or range that starts correctly but cannot be parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unreadable {
    Group,
    Range,
}

impl Unreadable {
    pub(super) fn message(self) -> &'static str {
        match self {
            Unreadable::Group => "A list of values was not understood. Write it as service:(a OR b).",
            Unreadable::Range => "A range was not understood. Write it as amount:[50 TO 100], with * for an open end.",
        }
    }
}

/// The expanded terms, and how many bytes of typed text they replace.
type Spelled = (String, usize);

/// Returns the text with every group and range expanded.
pub(super) fn spell_out(table: Table, typed: &str) -> Result<String, Unreadable> {
    spell_out_for(&|name| resolved(table, name).is_some(), typed)
}

/// Like [`spell_out`], for rows whose columns are the names that pass a test.
pub(super) fn spell_out_for(is_column: &dyn Fn(&str) -> bool, typed: &str) -> Result<String, Unreadable> {
    let mut written = String::new();
    let mut rest = typed;
    while !rest.is_empty() {
        let start = START.captures(rest);
        let length = match start.map(|start| spell(is_column, &start, rest)).transpose()?.flatten() {
            Some((terms, length)) => {
                written.push_str(&terms);
                length
            }
            None => {
                let length = PIECE.find(rest).map_or(rest.len(), |piece| piece.end());
                written.push_str(&rest[..length]);
                length
            }
        };
        rest = &rest[length..];
    }
    Ok(written)
}

/// Expands the group or range at the start of `text`. Returns `None` for text that only looks like one, such as
/// `args:[1, 2]` or `failed in (main)`.
fn spell(is_column: &dyn Fn(&str) -> bool, start: &Captures<'_>, text: &str) -> Result<Option<Spelled>, Unreadable> {
    let name = &start["name"];
    let operator = start["operator"].trim();
    let at = start.name("rest").map_or(text.len(), |rest| rest.start());
    let values = &text[at..];
    // True if the operator is `in` or `not in`. A lower-case `in` may be an ordinary word, so it starts a list only
    // after a column's name.
    let is_list = operator.ends_with(['n', 'N']);
    let has_word = |wanted: &str| values.split_whitespace().nth(1).is_some_and(|it| it.eq_ignore_ascii_case(wanted));
    // Pasted lines have brackets after `name: ` too, but seldom these words in capitals.
    let is_spaced = operator == ":" && start["operator"].len() > 1;
    if is_spaced && !matches!(values.split_whitespace().nth(1), Some("OR" | "TO")) {
        return Ok(None);
    }
    let spelled = if is_list {
        let is_meant = values.starts_with('(') && (operator.ends_with("IN") || is_column(name));
        is_meant.then(|| group(name, values).ok_or(Unreadable::Group))
    } else if values.starts_with('(') {
        // `logger=(main)` is already a valid filter, so after `=` only a list with `or` is expanded.
        let is_several =
            (has_word("or") || has_word("||")) && !values.split_whitespace().next().is_some_and(|it| it.contains(')'));
        (operator == ":" || is_several).then(|| group(name, values).ok_or(Unreadable::Group))
    } else if values.starts_with(['[', '{']) {
        range(name, values).map(Ok).or((operator == ":" && has_word("to")).then_some(Err(Unreadable::Range)))
    } else {
        dotted(name, values).filter(|_| operator == ":").map(Ok)
    };
    let is_excluded = operator == "!=" || operator.to_lowercase().starts_with("not");
    // A negative operator and a leading `-` or `!` each negate the terms, and together they cancel out.
    let not = if is_excluded == start["sign"].is_empty() { "not " } else { "" };
    Ok(spelled.transpose()?.map(|(terms, length)| (format!("{not}{terms}"), at + length)))
}

/// Expands a list in parentheses. Values with no keyword between them are joined with `or`, but a negated value with
/// `and`: `(a b -c)` means `a or b and not c`.
fn group(name: &str, text: &str) -> Option<Spelled> {
    let mut terms = String::new();
    let mut length = 0;
    let mut depth = 0_usize;
    let mut follows_value = false;
    loop {
        let found = ITEM.captures(&text[length..])?;
        length += found[0].len();
        let item = &found[1];
        let keyword = item.to_lowercase();
        let negated = item.strip_prefix('-').filter(|value| value.starts_with(|c: char| c.is_alphabetic() || c == '"'));
        let is_joint = matches!(keyword.as_str(), "or" | "||" | "|" | "and" | "&&");
        if (is_joint || item == ")") && !follows_value {
            return None;
        }
        if follows_value && !is_joint && item != ")" {
            terms.push_str(if negated.is_some() || keyword == "not" { " and " } else { " or " });
        }
        match (keyword.as_str(), negated) {
            ("or" | "||" | "|", _) => terms.push_str(" or "),
            ("and" | "&&", _) => terms.push_str(" and "),
            ("not", _) => terms.push_str("not "),
            ("(" | ")", _) => terms.push_str(item),
            (_, Some(value)) => terms.push_str(&format!("not {name}:{value}")),
            _ => match item.strip_prefix('\'').and_then(|value| value.strip_suffix('\'')) {
                Some(value) => terms.push_str(&format!("{name}:\"{value}\"")),
                None => terms.push_str(&format!("{name}:{item}")),
            },
        }
        follows_value = !is_joint && keyword != "not" && item != "(";
        depth = (depth + usize::from(item == "(")).checked_sub(usize::from(item == ")"))?;
        if depth == 0 {
            return Some((terms, length));
        }
    }
}

/// Expands `[50 TO 100]`. A brace in place of a bracket excludes that bound.
fn range(name: &str, text: &str) -> Option<Spelled> {
    let found = RANGE.captures(text)?;
    let above = if &found[1] == "[" { ">=" } else { ">" };
    let below = if &found[4] == "]" { "<=" } else { "<" };
    Some((bounded(name, [(above, &found[2]), (below, &found[3])]), found[0].len()))
}

/// Expands `50..100`. Each bound is a number, a duration or `*`.
fn dotted(name: &str, text: &str) -> Option<Spelled> {
    let word = text.split(|c: char| c.is_whitespace() || c == ')').next()?;
    let (low, high) = word.split_once("..")?;
    let is_end = |end: &str| end == "*" || end.parse::<f64>().is_ok_and(f64::is_finite) || nanos(end).is_some();
    (is_end(low) && is_end(high)).then(|| (bounded(name, [(">=", low), ("<=", high)]), word.len()))
}

fn bounded(name: &str, ends: [(&str, &str); 2]) -> String {
    let closed = ends.into_iter().filter(|(_, end)| *end != "*");
    let terms: Vec<String> = closed.map(|(operator, end)| format!("{name}:{operator}{end}")).collect();
    match terms.as_slice() {
        [] => format!("{name}:*"),
        [one] => one.clone(),
        both => format!("({})", both.join(" and ")),
    }
}
