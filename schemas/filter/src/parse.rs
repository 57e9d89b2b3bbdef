//! Parses a filter such as `type=login and severity<=4` into a tree, and looks up each name among the table's columns.
//!
//! Users save filters, so a text that is valid today must keep its meaning. That is why some texts that look like
//! comparisons are searched for as plain words.
use super::anywhere::{ANY_FIELD, ANYWHERE, Anywhere, Kind, NAMES, TEXT};
use super::column::{self, Column, ColumnType};
use super::error::FilterError;
use super::exception::Group;
use super::expression::{Expression, FieldTest, Literal, Order, Test, Wanted};
use super::extraction::{EXTRACT, Extraction};
use super::implied;
use super::long_integer;
use super::rotation;
use super::short_name::{self, Sought};
use super::units::Dimension;
use super::words::{Letter, Piece, Word, cut};
use super::{DEPTH_MAX, FILTER_BYTES_MAX, PATTERN_BYTES_MAX, PATTERN_MEMORY_BYTES_MAX, TERMS_MAX};
use crate::Operator;
use chrono::{DateTime, NaiveDate, NaiveDateTime};
use metlog_model::table::Table;
use metlog_model::wire::Severity;
use regex::{Regex, RegexBuilder};

/// Parses a filter. Returns `None` for an empty filter, which matches all rows.
pub(super) fn parse(table: Table, text: &str) -> Result<Option<Expression>, FilterError> {
    if text.len() > FILTER_BYTES_MAX {
        return Err(FilterError::new(0, format!("longer than {FILTER_BYTES_MAX} bytes")));
    }
    let pieces = cut(text)?;
    if pieces.is_empty() {
        return Ok(None);
    }
    let end = text.chars().count();
    let mut parser = Parser { table, pieces: &pieces, at: 0, end, depth: 0, terms: 0 };
    let wanted = parser.any()?;
    // There is no need to check for leftover input. `any` stops early only at a `)`, and `cut` makes a `)` a separate
    // piece only after a `(`, whose group then consumes it.
    Ok(Some(wanted))
}

/// Returns the expression for a bare word: the table's main text column contains `text`.
pub(super) fn containing(table: Table, text: &str) -> Result<Expression, FilterError> {
    let none = || FilterError::new(0, format!("{} has no text to search: specify a column", table.name()));
    Ok(Expression::Is(column::searched(table).ok_or_else(none)?, Test::Contains(text.to_owned())))
}

/// Compiles the comparison of a short name, such as `route`, with a value.
pub(super) fn field_test(name: &str, operator: Operator, value: &str) -> Result<FieldTest, FilterError> {
    Term { text: format!("{name}{operator}{value}"), position: 0 }.field_test(name, operator, value)
}

struct Parser<'p> {
    table: Table,
    pieces: &'p [(usize, Piece)],
    at: usize,
    /// The filter's length in characters.
    end: usize,
    depth: usize,
    terms: usize,
}

impl<'p> Parser<'p> {
    fn peek(&self) -> Option<&'p Piece> {
        self.pieces.get(self.at).map(|(_, piece)| piece)
    }

    fn position(&self) -> usize {
        self.pieces.get(self.at).map_or(self.end, |(position, _)| *position)
    }

    /// Consumes the next word if it is this keyword, and returns whether it was.
    fn takes(&mut self, keyword: &str) -> bool {
        let is_it = matches!(self.peek(), Some(Piece::Word(word)) if word.is(keyword));
        self.at += usize::from(is_it);
        is_it
    }

    /// Parses alternatives that are joined by `or`.
    fn any(&mut self) -> Result<Expression, FilterError> {
        let mut parts = vec![self.all()?];
        while self.takes("or") {
            parts.push(self.all()?);
        }
        Ok(one_or(parts, Expression::Or))
    }

    /// Parses conditions that are joined by `and`, or that simply stand side by side.
    fn all(&mut self) -> Result<Expression, FilterError> {
        let mut parts = vec![self.one()?];
        loop {
            let is_more = match self.peek() {
                None | Some(Piece::Close) => false,
                Some(Piece::Open) => true,
                Some(Piece::Word(word)) => !word.is("or"),
            };
            if !self.takes("and") && !is_more {
                return Ok(one_or(parts, Expression::And));
            }
            parts.push(self.one()?);
        }
    }

    /// Parses a negation, a group in parentheses, or a term.
    fn one(&mut self) -> Result<Expression, FilterError> {
        let position = self.position();
        if self.takes("not") {
            let inner = self.deeper(position, Parser::one)?;
            return Ok(Expression::Not(Box::new(inner)));
        }
        match self.peek() {
            Some(Piece::Open) => {
                self.at += 1;
                let inner = self.deeper(position, Parser::any)?;
                match self.peek() {
                    Some(Piece::Close) => self.at += 1,
                    _ => return Err(FilterError::new(position, "this parenthesis is not closed")),
                }
                Ok(inner)
            }
            Some(Piece::Word(word)) if !["and", "or"].iter().any(|keyword| word.is(keyword)) => {
                self.terms += 1;
                if self.terms > TERMS_MAX {
                    return Err(FilterError::new(position, format!("more than {TERMS_MAX} terms")));
                }
                let word = word.clone();
                self.at += 1;
                self.term(&word, position)
            }
            found => Err(FilterError::new(position, nothing_to_match(found))),
        }
    }

    fn deeper(
        &mut self,
        position: usize,
        inner: fn(&mut Self) -> Result<Expression, FilterError>,
    ) -> Result<Expression, FilterError> {
        if self.depth == DEPTH_MAX {
            return Err(FilterError::new(position, format!("nested more than {DEPTH_MAX} levels deep")));
        }
        self.depth += 1;
        let found = inner(self);
        self.depth -= 1;
        found
    }

    /// Parses a word as a comparison if it names a column, and otherwise as text to search for.
    fn term(&mut self, word: &Word, position: usize) -> Result<Expression, FilterError> {
        let term = Term { text: word.text(), position };
        if let Some((left, operator, right)) = compared(word) {
            // `text=x` and the like search several columns only in exactly this form. In quotes, or with spaces around
            // the operator, they are plain words to search for, because saved filters rely on that meaning.
            if !word.is_quoted && NAMES.contains(&left.as_str()) {
                return term.anywhere(self.table, &left, operator, &right);
            }
            if !word.is_quoted && left == EXTRACT && operator == Operator::Equal && self.table == Table::Messages {
                let extraction = Extraction::from_template(&right).map_err(|why| term.wrong(why))?;
                if column::find(self.table, &extraction.name).is_some() {
                    let message = format!("`{}` is a column: choose another name", extraction.name);
                    return Err(FilterError::new(position, message));
                }
                return Ok(Expression::Extract(extraction));
            }
            if let Some(name) = short_name::in_column(self.table, &left).filter(|_| !word.is_quoted) {
                return term.by_short_name(self.table, &left, name, operator, &right);
            }
            if let Some(column) = named(self.table, &left, word, position)? {
                return term.compare(self.table, column, operator, &right);
            }
        }
        if let Some((column, operator, right)) = self.apart(word) {
            return term.compare(self.table, column, operator, &right);
        }
        let text = word.text();
        if is_map(self.table, &text) && !word.is_quoted {
            let message = format!("`{text}` needs =, !=, ~ or !~ and a value; `{text}~\"\"` matches any value");
            return Err(FilterError::new(position, message));
        }
        containing(self.table, &text).map_err(|error| FilterError { position, ..error })
    }

    /// Parses a comparison with spaces around the operator, such as `severity <= 4`.
    fn apart(&mut self, word: &Word) -> Option<(Column, Operator, String)> {
        if word.is_quoted {
            return None;
        }
        let (Some((_, Piece::Word(sign))), Some((_, Piece::Word(value)))) =
            (self.pieces.get(self.at), self.pieces.get(self.at + 1))
        else {
            return None;
        };
        let operator = Operator::ALL.into_iter().find(|operator| sign.is(operator.sign()))?;
        // Computed columns such as `service` are not accepted here. Saved filters rely on `service = a` being a search
        // for three words.
        let column = resolved(self.table, &word.text()).filter(|column| !column.is_derived)?;
        self.at += 2;
        Some((column, operator, value.text()))
    }
}

fn one_or(mut parts: Vec<Expression>, many: fn(Vec<Expression>) -> Expression) -> Expression {
    match parts.len() {
        1 => parts.remove(0),
        _ => many(parts),
    }
}

fn nothing_to_match(found: Option<&Piece>) -> String {
    let found = match found {
        Some(Piece::Word(word)) => format!("`{}`", word.text()),
        Some(Piece::Close) => "`)`".to_owned(),
        _ => "the end".to_owned(),
    };
    format!("a term is missing before {found}; to search for the word itself, write \"and\", \"or\", \"not\" in quotes")
}

/// Splits a word at its first operator, into the name, the operator and the value.
///
/// A whole term can be put in quotes, so `"type=a b"` is split at the `=`. In a word that does not begin with a quote,
/// quotes protect an operator, so `a"="b` is not split.
pub(super) fn compared(word: &Word) -> Option<(String, Operator, String)> {
    let text = |letters: &[Letter]| letters.iter().map(|letter| letter.c).collect::<String>();
    let is_sign = |letter: &Letter| (word.is_quoted || !letter.is_quoted) && "=~!<>".contains(letter.c);
    let at = word.letters.iter().position(is_sign)?;
    let rest = text(&word.letters[at..]);
    let operator = Operator::ALL.into_iter().find(|operator| rest.starts_with(operator.sign()))?;
    Some((text(&word.letters[..at]), operator, rest[operator.sign().len()..].to_owned()))
}

/// Resolves the name before an operator to a column. Returns `None` if the whole word is text to search for.
fn named(table: Table, name: &str, word: &Word, position: usize) -> Result<Option<Column>, FilterError> {
    // For compatibility with saved filters, `"service=a"` and `service.name=a` are text to search for.
    if let Some(column) = resolved(table, name).filter(|column| !(column.is_derived && word.is_quoted)) {
        return Ok(Some(column));
    }
    let (base, key) = name.split_once('.').map_or((name, None), |(base, key)| (base, Some(key)));
    let is_name = |c: char| c.is_ascii_alphabetic() || c == '_';
    let nearest = column::nearest(table, base);
    let wrong = |message: String, nearest| FilterError { position, message, nearest };
    match (column::find(table, base).filter(|column| !column.is_derived), key) {
        (Some(column), None | Some("")) if column.kind == ColumnType::Map => {
            Err(wrong(format!("`{base}` needs a key: `{base}.<key>`"), None))
        }
        (Some(column), Some(_)) => {
            Err(wrong(format!("{} is {}, and has no keys", column.name, column.kind.noun()), None))
        }
        _ if word.is_quoted || base.is_empty() || !base.chars().all(is_name) => Ok(None),
        // An address such as `www.x.org/?a=b` is text to search for.
        (_, Some(_)) if nearest.as_deref().is_none_or(|near| !is_map(table, near)) => Ok(None),
        _ => {
            let names = column::names(table).join(", ");
            let text = word.text();
            let field = column::maps(table).first().map(|map| format!("for a field, write {map}.{text}; "));
            let field = field.filter(|_| key.is_none()).unwrap_or_default();
            let message = format!(
                "`{base}` is not a column of {}; available: {names} ({field}to search for the text, write \"{text}\")",
                table.name()
            );
            Err(wrong(message, nearest))
        }
    }
}

/// Resolves a name such as `type`, `token` or `fields.user.id` to a column. A map needs a key.
pub(super) fn resolved(table: Table, name: &str) -> Option<Column> {
    if let Some(column) = column::find(table, name).filter(|column| column.kind != ColumnType::Map) {
        return Some(column);
    }
    let (map, key) = name.split_once('.').filter(|(_, key)| !key.is_empty())?;
    let column = column::find(table, map).filter(|column| column.kind == ColumnType::Map)?;
    Some(Column { key: Some(key.to_owned()), ..column })
}

fn is_map(table: Table, name: &str) -> bool {
    let base = name.split_once('.').map_or(name, |(base, _)| base);
    column::find(table, base).is_some_and(|column| column.kind == ColumnType::Map)
}

/// A term that names a column.
struct Term {
    text: String,
    position: usize,
}

impl Term {
    fn wrong(&self, what: impl std::fmt::Display) -> FilterError {
        FilterError::new(self.position, format!("in `{}`, {what}", self.text))
    }

    fn compare(
        &self,
        table: Table,
        mut column: Column,
        operator: Operator,
        value: &str,
    ) -> Result<Expression, FilterError> {
        if column.name == column::EXCEPTION && operator.is_equality() && Group::is_id(value) {
            column::EXCEPTION_ID.clone_into(&mut column.name);
        }
        let test = match operator {
            Operator::Equal | Operator::NotEqual => Test::Equal(self.literal(&column, value)?),
            Operator::Matches | Operator::NotMatches
                if matches!(column.kind, ColumnType::Text | ColumnType::List | ColumnType::Map) =>
            {
                Test::Matches(self.pattern("", value)?)
            }
            Operator::Matches | Operator::NotMatches => {
                let noun = column.kind.noun();
                return Err(self.wrong(format!("{} is {noun} and has no text to search", column.name)));
            }
            Operator::Less => Test::Order(Order::Less, self.bound(&column, value)?),
            Operator::AtMost => Test::Order(Order::AtMost, self.bound(&column, value)?),
            Operator::Greater => Test::Order(Order::Greater, self.bound(&column, value)?),
            Operator::AtLeast => Test::Order(Order::AtLeast, self.bound(&column, value)?),
        };
        // A logger that looks like a rotated file, as in `logger=app.log.1`, expands to a longer condition.
        let is = rotation::term(table, &column, &test).unwrap_or(Expression::Is(column, test));
        Ok(if operator.is_negative() { Expression::Not(Box::new(is)) } else { is })
    }

    /// Builds a term such as `field.route=/pay`, whose `column` has the short name `name`.
    fn by_short_name(
        &self,
        table: Table,
        column: &str,
        name: &str,
        operator: Operator,
        value: &str,
    ) -> Result<Expression, FilterError> {
        if operator.is_negative() {
            let is = self.by_short_name(table, column, name, operator.negated(), value)?;
            return Ok(Expression::Not(Box::new(is)));
        }

        let sought = short_name::sought(table, name);
        let mut parts = Vec::new();
        for Sought { map, name } in &sought {
            parts.push(Expression::Named { map: map.clone(), test: self.field_test(name, operator, value)? });
        }
        let others = short_name::standard(name).iter().filter(|place| !short_name::is_sought(&sought, place));
        for other in others.filter_map(|place| resolved(table, place)) {
            parts.push(self.compare(table, other, operator, value)?);
        }
        // This fails only for what no callee or namespace is compared with, such as `1s` or a text of kilobytes.
        let further = implied::filter(table, name, operator, value).and_then(|text| parse(table, &text).ok());
        parts.extend(further.flatten());

        let meaning = Box::new(one_or(parts, Expression::Or));
        Ok(Expression::Shorthand { column: column.to_owned(), operator, value: value.to_owned(), meaning })
    }

    fn field_test(&self, name: &str, operator: Operator, value: &str) -> Result<FieldTest, FilterError> {
        if name.is_empty() || name.contains('#') {
            return Err(self.wrong("a short name is not empty, and has no `#`: it covers a key's repetitions"));
        }
        let wanted = match (operator, Order::from_operator(operator)) {
            (Operator::Equal, _) => Wanted::Plain(Test::Equal(Literal::Text(value.to_owned()))),
            (Operator::Matches, _) => Wanted::Plain(Test::Matches(self.pattern("", value)?)),
            (_, Some(order)) if Dimension::from_text(value).is_some() => Wanted::WithUnit(order),
            (_, Some(order)) => Wanted::Plain(Test::Order(order, self.field_bound(value)?)),
            (_, None) => return Err(self.wrong("the operator must be =, ~, <, <=, > or >=")),
        };
        Ok(FieldTest { name: name.to_owned(), operator, value: value.to_owned(), wanted })
    }

    /// Builds a `text`, `anywhere` or `any_field` term.
    fn anywhere(&self, table: Table, name: &str, operator: Operator, value: &str) -> Result<Expression, FilterError> {
        let kind = match (name, operator) {
            (TEXT | ANYWHERE, Operator::Equal | Operator::NotEqual) => {
                Kind::Contains(self.compile(&format!("(?i){}", regex::escape(value)), value)?)
            }
            (TEXT | ANYWHERE, Operator::Matches | Operator::NotMatches) => Kind::Matches(self.pattern("(?i)", value)?),
            (TEXT | ANYWHERE, _) => return Err(self.wrong(format!("{name} needs =, !=, ~ or !~"))),
            (_, Operator::Equal | Operator::NotEqual) => Kind::Field,
            (_, Operator::Matches | Operator::NotMatches) => Kind::Matches(self.pattern("(?i)", value)?),
            _ => return Err(self.wrong("any_field needs =, !=, ~ or !~")),
        };
        let nothing = || self.wrong(format!("{} has nothing that `{name}` searches", table.name()));
        let search = match kind {
            Kind::Matches(pattern) if name == ANY_FIELD => Anywhere::from_field_pattern(table, pattern, value),
            kind => Anywhere::new(table, kind, value),
        };
        let search = search.ok_or_else(nothing)?;
        let is = Expression::Anywhere(if name == ANYWHERE { search.with_fields(table) } else { search });
        Ok(if operator.is_negative() { Expression::Not(Box::new(is)) } else { is })
    }

    /// Parses the right side of `<`, `<=`, `>` or `>=`. Map values are compared as numbers, since `fields.ms>100` can
    /// mean nothing else.
    fn bound(&self, column: &Column, value: &str) -> Result<Literal, FilterError> {
        match column.kind {
            ColumnType::Whole | ColumnType::Time | ColumnType::Number => self.literal(column, value),
            ColumnType::Map => self.field_bound(value),
            kind => Err(self.wrong(format!("{} needs =, !=, ~ or !~: it is {}", column.name, kind.noun()))),
        }
    }

    fn field_bound(&self, value: &str) -> Result<Literal, FilterError> {
        match long_integer::parse(value) {
            Some(bound) => Ok(Literal::Long(bound)),
            None => self.number(value).map(Literal::Number),
        }
    }

    fn literal(&self, column: &Column, value: &str) -> Result<Literal, FilterError> {
        let not = |what: &str| self.wrong(format!("`{value}` is not {what}"));
        match column.kind {
            ColumnType::Text | ColumnType::List | ColumnType::Map => Ok(Literal::Text(value.to_owned())),
            ColumnType::Whole => {
                let number = value.parse().ok().filter(|number| *number != i64::MIN);
                let named = || (column.name == "severity").then(|| Severity::find(value)).flatten();
                let number = number.or_else(|| named().map(|severity| i64::from(severity.number())));
                let what = match column.name.as_str() {
                    "severity" => "a severity: a number from 0 to 7, or a name such as error, warning, info",
                    _ => "an integer",
                };
                number.map(Literal::Whole).ok_or_else(|| not(what))
            }
            ColumnType::Number => self.number(value).map(Literal::Number),
            ColumnType::Time => {
                time(value).map(Literal::Time).ok_or_else(|| not("a time such as 2026-01-31T12:00:00Z"))
            }
            ColumnType::Truth => match value {
                "true" => Ok(Literal::Boolean(true)),
                "false" => Ok(Literal::Boolean(false)),
                _ => Err(not("true or false")),
            },
        }
    }

    fn number(&self, value: &str) -> Result<f64, FilterError> {
        let number = value.parse().ok().filter(|number: &f64| number.is_finite());
        // Adding zero turns -0 into 0.
        number.map(|number: f64| number + 0.0).ok_or_else(|| self.wrong(format!("`{value}` is not a number")))
    }

    fn pattern(&self, flags: &str, value: &str) -> Result<Regex, FilterError> {
        if value.len() > PATTERN_BYTES_MAX {
            return Err(self.wrong(format!("the regular expression is longer than {PATTERN_BYTES_MAX} bytes")));
        }
        self.compile(&format!("{flags}{value}"), value)
    }

    /// Compiles a regular expression within the memory limit. Error messages quote `value`, the text that the user
    /// wrote.
    fn compile(&self, pattern: &str, value: &str) -> Result<Regex, FilterError> {
        RegexBuilder::new(pattern).size_limit(PATTERN_MEMORY_BYTES_MAX).build().map_err(|error| {
            let text = error.to_string();
            let reason = match error {
                regex::Error::CompiledTooBig(_) => "it is too large",
                // The last line describes the error; earlier lines draw an arrow to it.
                _ => text.lines().next_back().unwrap_or_default().trim_start_matches("error: "),
            };
            self.wrong(format!("`{value}` is not a regular expression: {reason}"))
        })
    }
}

/// Parses a time such as `2026-01-31T12:00:00Z` into microseconds since 1970. A time without a zone is in UTC, and a
/// date alone means the start of that day.
fn time(text: &str) -> Option<i64> {
    let zoned = || DateTime::parse_from_rfc3339(text).ok().map(|time| time.timestamp_micros());
    let plain = |format| NaiveDateTime::parse_from_str(text, format).ok().map(|time| time.and_utc().timestamp_micros());
    let day = || NaiveDate::parse_from_str(text, "%Y-%m-%d").ok()?.and_hms_opt(0, 0, 0);
    let formats = ["%Y-%m-%dT%H:%M:%S%.f", "%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%dT%H:%M", "%Y-%m-%d %H:%M"];
    let found = zoned().or_else(|| formats.into_iter().find_map(plain));
    let found = found.or_else(|| day().map(|time| time.and_utc().timestamp_micros()));
    found.filter(|time| (metlog_model::time::TIMESTAMP_MIN..metlog_model::time::TIMESTAMP_END).contains(time))
}
