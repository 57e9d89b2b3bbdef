//! The term `extract`, which makes a part of a message's text a field of one search. With
//! `extract="took <ms:duration>"`, the line `job 7 took 1.2 s` has `fields.ms=1200`. The term itself matches every row.
//!
//! | in a template | matches |
//! |---|---|
//! | `<name>` | a word, which becomes the field |
//! | `<name:number>`, `<name:text>` | likewise a number, or any text within one line |
//! | `<name:duration>`, `<name:size>` | a number and its unit, which is converted to [one unit](Unit::of_extracted) |
//! | `<*>` | a word, which is ignored |
//! | a space | any white space |
//! | other text | itself |
//!
//! A row whose text does not match keeps its stored field of that name, if it has one.
use crate::units::{Dimension, Unit};
use crate::{PATTERN_BYTES_MAX, PATTERN_MEMORY_BYTES_MAX, constant};
use metlog_model::colours::without_colours;
use metlog_model::sql;
use regex::{Regex, RegexBuilder};
use std::borrow::Cow;
use std::ops::Range;
use std::sync::LazyLock;

/// The name of the term.
pub const EXTRACT: &str = "extract";
/// The SQL function that applies a template: `extract_field(payload, 'took <ms:duration>')`.
pub const FUNCTION: &str = "extract_field";
const ANY_WORD: &str = "<*>";
/// A number without a sign.
const DIGITS: &str = r"[0-9]+(?:\.[0-9]+)?";
/// The same, perhaps with commas between the thousands.
const GROUPED_DIGITS: &str = r"(?:[1-9][0-9]{0,2}(?:,[0-9]{3})+|[0-9]+)(?:\.[0-9]+)?";
/// An ANSI colour code. The web UI hides these, so a template that is made from a selection lacks them.
const COLOUR: &str = r"(?:\x1b\[[0-9;:]*[mK])";
/// The most words on each side of a selection that a template includes.
const WORDS_MAX: usize = 6;

/// Matches the field in a template, with its name and its kind.
static FIELD: LazyLock<Regex> =
    LazyLock::new(|| constant("<([A-Za-z_][A-Za-z0-9_.]*)(|:number|:text|:duration|:size)>"));
static WHOLE_NUMBER: LazyLock<Regex> = LazyLock::new(|| constant(&format!("^-?{GROUPED_DIGITS}$")));
/// Matches a duration or a size.
static QUANTITY: LazyLock<Regex> = LazyLock::new(|| {
    let [time, size] = [Dimension::Time, Dimension::Size].map(|dimension| dimension.pattern(GROUPED_DIGITS));
    constant(&format!("{time}|{size}"))
});
/// Matches what probably differs from line to line, such as an ID or a path, and what would be read as a field.
static VARIABLE: LazyLock<Regex> = LazyLock::new(|| constant(r"[A-Za-z0-9_.@/-]*[0-9@/][A-Za-z0-9_.@/-]*|<[^<>\s]*>"));

/// A field, and where to find it in a message's text.
#[derive(Debug, Clone)]
pub struct Extraction {
    /// The field's key, without `fields.`.
    pub name: String,
    /// True if the values are numbers.
    pub is_number: bool,
    /// The unit of these numbers, if the template takes durations or sizes.
    pub(crate) unit: Option<Unit>,
    /// The value of the term.
    pub template: String,
    /// The only group of this expression is the value.
    pattern: Regex,
    /// The same for a text without colour codes, which is much quicker to match.
    plain_pattern: Regex,
}

impl Extraction {
    /// Reads a template.
    ///
    /// # Errors
    /// Unless the template has exactly one field.
    pub fn from_template(template: &str) -> Result<Extraction, String> {
        let [field] = &Vec::from_iter(FIELD.captures_iter(template))[..] else {
            return Err("the text needs one name in brackets, as in extract=\"took <ms:duration>\"".to_owned());
        };
        let (whole, [name, kind]) = field.extract();
        let (before, after) = template.trim().split_once(whole).unwrap_or_default();
        let dimension = dimension_of(kind);
        let is_number = kind == ":number" || dimension.is_some();

        // Where commas separate values, `200,512` is two numbers.
        let is_listed = before.ends_with(',')
            || after.strip_prefix(',').is_some_and(|rest| rest.starts_with(|c: char| !c.is_whitespace()));
        let digits = if is_listed { DIGITS } else { GROUPED_DIGITS };
        let value = match (dimension, kind) {
            (Some(dimension), _) => &dimension.pattern(&format!("{digits}{COLOUR}*")),
            (_, ":number") => &format!("-?{digits}"),
            (_, ":text") => r"[^\r\n]+?",
            _ if after.is_empty() => r"[^\s\x1b]+",
            _ => r"[^\s\x1b]+?",
        };

        // A template does not begin or end within a word or a number: `<n:number>` finds neither half of `1,5`.
        let is_in_word = |letter: char| letter.is_ascii_alphanumeric();
        let start = match before.chars().next() {
            None if is_number => "(?:^|[^0-9,.]|[^0-9][,.])",
            Some(first) if is_in_word(first) => &format!(r"(?:(?-u:\b)|{COLOUR})"),
            _ => "",
        };
        let end = match after.chars().next_back() {
            None if kind == ":number" => "(?:$|[^0-9,.]|[,.](?:$|[^0-9]))",
            None if kind == ":text" => r"(?:$|[\r\n])",
            Some(last) if is_in_word(last) => r"(?-u:\b)",
            _ => "",
        };
        let pattern = format!("{start}{}{COLOUR}*({value}){COLOUR}*{}{end}", surrounding(before), surrounding(after));
        // The template's own text is escaped, so it cannot be taken for these parts.
        let plain_pattern = pattern.replace(&format!("{COLOUR}*"), "").replace(&format!("|{COLOUR}"), "");

        let compile = |pattern: &str| RegexBuilder::new(pattern).size_limit(PATTERN_MEMORY_BYTES_MAX).build();
        match (compile(&pattern), compile(&plain_pattern)) {
            (Ok(pattern), Ok(plain_pattern)) if template.len() <= PATTERN_BYTES_MAX => Ok(Extraction {
                name: name.to_owned(),
                is_number,
                unit: dimension.map(|dimension| Unit::of_extracted(dimension, name)),
                template: template.to_owned(),
                pattern,
                plain_pattern,
            }),
            _ => Err("the text is too long".to_owned()),
        }
    }

    /// Makes the field `name` of the `part` that a user has selected in a line. The template has as few of the words
    /// around the part as find it again, so that it fits many lines. A number is taken together with its unit.
    ///
    /// # Errors
    /// If the name is invalid, or no words single the part out.
    pub fn from_example(name: &str, line: &str, part: Range<usize>) -> Result<Extraction, String> {
        let value = line.get(part.clone()).filter(|value| !value.is_empty() && !value.contains('\n'));
        let value = value.ok_or("select a part of one line")?;
        let quantity = quantity_around(line, &part);
        let kind = match quantity {
            Some((Dimension::Time, _)) => ":duration",
            Some((Dimension::Size, _)) => ":size",
            _ if WHOLE_NUMBER.is_match(value) => ":number",
            _ if value.contains(char::is_whitespace) => ":text",
            _ => "",
        };
        let has_unit = quantity.is_some();
        let part = quantity.map_or(part, |(_, whole)| whole);
        let field = format!("<{name}{kind}>");
        if FIELD.captures(&field).is_none_or(|found| found[0] != field || &found[1] != name) {
            return Err("a name has letters, digits, `_` and `.`, and begins with a letter".to_owned());
        }
        // The first item on each side is what touches the part, and may be empty.
        let left = Vec::from_iter(line[..part.start].rsplit('\n').next().unwrap_or_default().rsplit([' ', '\t']));
        let right = Vec::from_iter(line[part.end..].lines().next().unwrap_or_default().split([' ', '\t']));
        let least = usize::from(right[0].is_empty() && kind == ":text");
        let mut sizes = Vec::from_iter((0..=WORDS_MAX).flat_map(|l| (least..=WORDS_MAX).map(move |r| (l, r))));
        // Prefer the words before the part, which usually say what it is.
        sizes.sort_by_key(|&(before, after)| (before == 0 && left[0].is_empty(), before + after, after));
        for (before, after) in sizes {
            let before = Vec::from_iter(left.iter().take(before + 1).rev().copied()).join(" ");
            let after = Vec::from_iter(right.iter().take(after + 1).copied()).join(" ");
            let [before, after] = [before, after].map(|text| VARIABLE.replace_all(&text, ANY_WORD).into_owned());
            if !has_unit && !before.contains(char::is_alphabetic) && !after.contains(char::is_alphabetic) {
                continue;
            }
            let extraction = Extraction::from_template(format!("{before}{field}{after}").trim())?;
            if extraction.place(line) == Some(part.clone()) {
                return Ok(extraction);
            }
        }
        Err("no words around this part tell it from the rest of the line".to_owned())
    }

    /// Returns the unit of the values as charts write it, if they are durations or sizes.
    pub fn unit(&self) -> Option<&'static str> {
        self.unit.map(Unit::symbol)
    }

    /// Returns the field's value in a text, or `None` if the template does not fit.
    pub fn value<'t>(&self, text: &'t str) -> Option<Cow<'t, str>> {
        let found = &text[self.place(text)?];
        Some(match self.unit {
            Some(unit) => unit.read(&without_colours(found))?.to_string().into(),
            None if self.is_number && found.contains(',') => found.replace(',', "").into(),
            None => found.into(),
        })
    }

    fn place(&self, text: &str) -> Option<Range<usize>> {
        let pattern = if text.contains('\x1b') { &self.pattern } else { &self.plain_pattern };
        // Testing first spares the rows that do not fit an allocation for the groups.
        Some(pattern.is_match(text).then(|| pattern.captures(text))??.get(1)?.range())
    }
}

/// Returns the duration or size that a selection is, or is a number of, with its place in the line.
fn quantity_around(line: &str, part: &Range<usize>) -> Option<(Dimension, Range<usize>)> {
    let found = QUANTITY.find_iter(line).find(|it| it.start() <= part.start && part.end <= it.end())?;
    let is_in_word = line[..found.start()].ends_with(|c: char| c.is_ascii_alphanumeric());
    let has_digit = line[part.clone()].contains(|c: char| c.is_ascii_digit());
    Some((Dimension::from_text(found.as_str()).filter(|_| has_digit && !is_in_word)?, found.range()))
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
pub fn value<'p>(extractions: &[Extraction], payload: &'p str) -> Option<Cow<'p, str>> {
    extractions.iter().find_map(|extraction| extraction.value(payload))
}

/// Returns the SQL for that value, or else for the `stored` one.
pub fn sql(extractions: &[Extraction], stored: String) -> String {
    if extractions.is_empty() {
        return stored;
    }
    let each = extractions.iter().map(|it| format!("{FUNCTION}(payload, {}), ", sql::string(&it.template)));
    format!("coalesce({}{stored})", String::from_iter(each))
}

/// Returns the full names of the fields that a search extracts. The search may be a filter or typed text. A duration or
/// a size is also listed with a unit, as `fields.took_ms`, since it can be compared like such a field.
pub fn fields_in(search: &str) -> Vec<String> {
    static TERM: LazyLock<Regex> = LazyLock::new(|| constant(r#"\bextract="(?:\\"|[^"])*""#));
    let fields = TERM.find_iter(search).filter_map(|term| FIELD.captures(term.as_str()));
    let mut names = Vec::new();
    for field in fields {
        let name = format!("fields.{}", &field[1]);
        let with_unit = dimension_of(&field[2]).map(|it| format!("{name}_{}", Unit::usual(it).symbol()));
        names.extend([name].into_iter().chain(with_unit));
    }
    names
}

/// Returns what a field of this kind, such as `:size`, measures.
fn dimension_of(kind: &str) -> Option<Dimension> {
    match kind {
        ":duration" => Some(Dimension::Time),
        ":size" => Some(Dimension::Size),
        _ => None,
    }
}
