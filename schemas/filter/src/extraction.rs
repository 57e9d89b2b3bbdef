//! The term `extract`, which makes a part of a message's text a field of one search. With
//! `extract="took <ms:number> ms"`, the line `job 7 took 123 ms` has `fields.ms=123`. The term itself matches every row.
//!
//! | in a template | matches |
//! |---|---|
//! | `<name>` | a word, which becomes the field |
//! | `<name:number>`, `<name:text>` | likewise a number, or any text within one line |
//! | `<*>` | a word, which is ignored |
//! | a space | any white space |
//! | other text | itself |
//!
//! A row whose text does not match keeps its stored field of that name, if it has one.
use crate::{PATTERN_BYTES_MAX, PATTERN_MEMORY_BYTES_MAX, constant};
use metlog_model::sql;
use regex::{Regex, RegexBuilder};
use std::ops::Range;
use std::sync::LazyLock;

/// The name of the term.
pub const EXTRACT: &str = "extract";
const ANY_WORD: &str = "<*>";
const NUMBER: &str = r"-?[0-9]+(?:\.[0-9]+)?";
/// An ANSI colour code. The web UI hides these, so a template that is made from a selection lacks them.
const COLOUR: &str = r"(?:\x1b\[[0-9;:]*[mK])";
/// A number means something else with another of these after it, so a template includes the unit.
const UNITS: [&str; 17] = [
    "ns",
    "us",
    "µs",
    "ms",
    "millis",
    "milliseconds",
    "s",
    "sec",
    "secs",
    "seconds",
    "min",
    "minutes",
    "b",
    "bytes",
    "kb",
    "mb",
    "gb",
];
/// The most words on each side of a selection that a template includes.
const WORDS_MAX: usize = 6;

/// Matches the field in a template, with its name and its kind.
static FIELD: LazyLock<Regex> = LazyLock::new(|| constant("<([A-Za-z_][A-Za-z0-9_.]*)(|:number|:text)>"));
static WHOLE_NUMBER: LazyLock<Regex> = LazyLock::new(|| constant(&format!("^{NUMBER}$")));
/// Matches what probably differs from line to line, such as an ID or a path, and what would be read as a field.
static VARIABLE: LazyLock<Regex> = LazyLock::new(|| constant(r"[A-Za-z0-9_.@/-]*[0-9@/][A-Za-z0-9_.@/-]*|<[^<>\s]*>"));

/// A field, and where to find it in a message's text.
#[derive(Debug, Clone)]
pub struct Extraction {
    /// The field's key, without `fields.`.
    pub name: String,
    /// True if the template takes only numbers.
    pub is_number: bool,
    /// The value of the term.
    pub template: String,
    /// The only group of this expression is the value.
    pattern: Regex,
}

impl Extraction {
    /// Reads a template.
    ///
    /// # Errors
    /// Unless the template has exactly one field.
    pub(crate) fn from_template(template: &str) -> Result<Extraction, String> {
        let [field] = &Vec::from_iter(FIELD.captures_iter(template))[..] else {
            return Err("the text needs one name in brackets, as in extract=\"took <ms:number> ms\"".to_owned());
        };
        let (whole, [name, kind]) = field.extract();
        let (before, after) = template.trim().split_once(whole).unwrap_or_default();
        let is_number = kind == ":number";
        let value = match kind {
            ":number" => NUMBER,
            ":text" => r"[^\r\n]+?",
            _ if after.is_empty() => r"[^\s\x1b]+",
            _ => r"[^\s\x1b]+?",
        };
        // A template does not begin or end within a word or a number: `<n:number>` finds neither half of `1,234`.
        let is_in_word = |letter: char| letter.is_ascii_alphanumeric();
        let start = match before.chars().next() {
            None if is_number => "(?:^|[^0-9,.]|[^0-9][,.])",
            Some(first) if is_in_word(first) => &format!(r"(?:(?-u:\b)|{COLOUR})"),
            _ => "",
        };
        let end = match after.chars().next_back() {
            None if is_number => "(?:$|[^0-9,.]|[,.](?:$|[^0-9]))",
            None if kind == ":text" => r"(?:$|[\r\n])",
            Some(last) if is_in_word(last) => r"(?-u:\b)",
            _ => "",
        };
        let pattern = format!("{start}{}{COLOUR}*({value}){COLOUR}*{}{end}", surrounding(before), surrounding(after));
        let pattern = RegexBuilder::new(&pattern).size_limit(PATTERN_MEMORY_BYTES_MAX).build();
        match pattern {
            Ok(pattern) if template.len() <= PATTERN_BYTES_MAX => {
                Ok(Extraction { name: name.to_owned(), is_number, template: template.to_owned(), pattern })
            }
            _ => Err("the text is too long".to_owned()),
        }
    }

    /// Makes the field `name` of the `part` that a user has selected in a line. The template has as few of the words
    /// around the part as find it again, so that it fits many lines.
    ///
    /// # Errors
    /// If the name is invalid, or no words single the part out.
    pub fn from_example(name: &str, line: &str, part: Range<usize>) -> Result<Extraction, String> {
        let value = line.get(part.clone()).filter(|value| !value.is_empty() && !value.contains('\n'));
        let value = value.ok_or("select a part of one line")?;
        let kind = match value {
            _ if WHOLE_NUMBER.is_match(value) => ":number",
            _ if value.contains(char::is_whitespace) => ":text",
            _ => "",
        };
        let field = format!("<{name}{kind}>");
        if FIELD.captures(&field).is_none_or(|found| found[0] != field || &found[1] != name) {
            return Err("a name has letters, digits, `_` and `.`, and begins with a letter".to_owned());
        }
        // The first item on each side is what touches the part, and may be empty.
        let left = Vec::from_iter(line[..part.start].rsplit('\n').next().unwrap_or_default().rsplit([' ', '\t']));
        let right = Vec::from_iter(line[part.end..].lines().next().unwrap_or_default().split([' ', '\t']));
        let is_unit = |word: &&str| UNITS.contains(&&*word.trim_end_matches([',', '.', ')']).to_lowercase());
        let needs_next = right[0].is_empty() && (kind == ":text" || right.get(1).is_some_and(is_unit));
        let least = usize::from(needs_next);
        let mut sizes = Vec::from_iter((0..=WORDS_MAX).flat_map(|l| (least..=WORDS_MAX).map(move |r| (l, r))));
        // Prefer the words before the part, which usually say what it is.
        sizes.sort_by_key(|&(before, after)| (before == 0 && left[0].is_empty(), before + after, after));
        for (before, after) in sizes {
            let before = Vec::from_iter(left.iter().take(before + 1).rev().copied()).join(" ");
            let after = Vec::from_iter(right.iter().take(after + 1).copied()).join(" ");
            let [before, after] = [before, after].map(|text| VARIABLE.replace_all(&text, ANY_WORD).into_owned());
            if !before.contains(char::is_alphabetic) && !after.contains(char::is_alphabetic) {
                continue;
            }
            let extraction = Extraction::from_template(format!("{before}{field}{after}").trim())?;
            if extraction.place(line) == Some(part.clone()) {
                return Ok(extraction);
            }
        }
        Err("no words around this part tell it from the rest of the line".to_owned())
    }

    fn place(&self, text: &str) -> Option<Range<usize>> {
        Some(self.pattern.captures(text)?.get(1)?.range())
    }
}

/// Returns the regular expression for the text on one side of a template's field.
fn surrounding(text: &str) -> String {
    static PIECE: LazyLock<Regex> = LazyLock::new(|| constant(r"<\*>|\s+|\w+|."));
    let pieces = PIECE.find_iter(text).map(|piece| match piece.as_str() {
        ANY_WORD => r"\S+?".to_owned(),
        space if space.trim().is_empty() => format!(r"\s(?:\s|{COLOUR})*"),
        other => regex::escape(other),
    });
    Vec::from_iter(pieces).join(&format!("{COLOUR}*"))
}

/// Returns true if a text looks like a template.
pub(crate) fn is_template(text: &str) -> bool {
    FIELD.is_match(text)
}

/// Returns the value that the first fitting one of `extractions` finds in a payload.
pub fn value<'p>(extractions: &[Extraction], payload: &'p str) -> Option<&'p str> {
    extractions.iter().find_map(|extraction| Some(&payload[extraction.place(payload)?]))
}

/// Returns the SQL for that value, or else for the `stored` one.
pub fn sql(extractions: &[Extraction], stored: String) -> String {
    if extractions.is_empty() {
        return stored;
    }
    let each = extractions.iter().map(|it| format!("regexp_match(payload, {})[1], ", sql::string(it.pattern.as_str())));
    format!("coalesce({}{stored})", String::from_iter(each))
}

/// Returns the full names of the fields that a search extracts. The search may be a filter or typed text.
pub fn fields_in(search: &str) -> Vec<String> {
    static TERM: LazyLock<Regex> = LazyLock::new(|| constant(r#"\bextract="(?:\\"|[^"])*""#));
    let fields = TERM.find_iter(search).filter_map(|term| FIELD.captures(term.as_str()));
    fields.map(|field| format!("fields.{}", &field[1])).collect()
}
