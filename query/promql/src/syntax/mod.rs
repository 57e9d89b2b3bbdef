//! Parses PromQL into a typed tree, by recursive descent. This file has the operands and the limits. `operators`,
//! `selectors`, `durations` and `calls` have the rest of the grammar.
//!
//! **Invariant.** Syntax that needs a feature flag in Prometheus fails with an error that names the syntax.
mod calls;
mod cursor;
mod durations;
mod operators;
mod selectors;

use crate::labels::Matcher;
use crate::timing::Timing;
use crate::tree::{Expression, Scalar, Vector};
use cursor::Cursor;
use metlog_engine::{Error, ErrorKind, SQL_BYTES_MAX};

/// Maximum nesting of brackets and calls.
const DEPTH_MAX: usize = 128;

/// Maximum number of binary operators. A long chain of operators makes the tree deep without any brackets.
const OPERATORS_MAX: usize = 1_000;

/// The end of every error message about experimental syntax.
pub(crate) const EXPERIMENTAL: &str = "is experimental in Prometheus, and not supported";

pub(crate) struct Parsed {
    pub(crate) expression: Expression,
    /// True if the expression calls a function that orders series, such as `sort` or `topk`.
    pub(crate) is_ordered: bool,
}

/// Parses an expression. `timing` provides the values of `start()`, `end()`, `step()` and `range()`.
///
/// # Errors
/// The first mistake, with its position.
pub(crate) fn parse(text: &str, timing: Timing) -> Result<Parsed, Error> {
    if text.len() > SQL_BYTES_MAX {
        return Err(Error::new(ErrorKind::Request, format!("the expression is longer than {SQL_BYTES_MAX} bytes")));
    }
    let mut parser = Parser { cursor: Cursor::new(text), timing, depth: 0, operators: 0, is_ordered: false };
    let expression = parser.expression()?;
    if !parser.cursor.is_at_end() {
        return Err(parser.cursor.expected("an operator"));
    }
    Ok(Parsed { expression, is_ordered: parser.is_ordered })
}

/// Checks an expression without evaluating it.
///
/// # Errors
/// The first mistake, with its position.
pub fn check(text: &str) -> Result<(), Error> {
    parse(text, Timing::instant(0)?).map(drop)
}

/// Parses a selector without modifiers, as in `match[]`.
///
/// # Errors
/// If the text is anything but such a selector.
pub(crate) fn parse_selector(text: &str) -> Result<Vec<Matcher>, Error> {
    match parse(text, Timing::instant(0)?)?.expression {
        Expression::Vector(Vector::Select(matchers, shift)) if shift == Default::default() => Ok(matchers),
        _ => Err(Cursor::new(text).error("expected a selector such as `up{job=\"node\"}`")),
    }
}

struct Parser<'t> {
    cursor: Cursor<'t>,
    timing: Timing,
    depth: usize,
    operators: usize,
    is_ordered: bool,
}

impl Parser<'_> {
    fn expression(&mut self) -> Result<Expression, Error> {
        self.binary(0)
    }

    /// Runs a grammar rule that may recurse, enforcing [`DEPTH_MAX`].
    fn nested<T>(&mut self, rule: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        if self.depth == DEPTH_MAX {
            return Err(self.cursor.error(format!("the expression is nested more than {DEPTH_MAX} levels deep")));
        }
        self.depth += 1;
        let parsed = rule(self);
        self.depth -= 1;
        parsed
    }

    /// Parses a literal, selector, call or bracketed expression, with any ranges and modifiers that follow.
    fn operand(&mut self) -> Result<Expression, Error> {
        let start = self.cursor;
        let expression = if self.cursor.take("(") {
            let inner = self.expression()?;
            self.cursor.expect(")")?;
            inner
        } else if let Some(number) = self.cursor.number()? {
            Expression::Scalar(Scalar::Number(number))
        } else if let Some(text) = self.cursor.string()? {
            Expression::Text(text)
        } else {
            match self.cursor.name() {
                Some(name) if self.is_call(name) => self.call(name, start)?,
                None if !self.cursor.is_at("{") => return Err(self.cursor.expected("an expression")),
                name => Expression::Vector(self.selector(name, start)?),
            }
        };
        self.modifiers(expression, start.is_at("("))
    }

    /// Parses comma-separated items, up to and including the closing bracket.
    fn list<T>(&mut self, close: &str, mut item: impl FnMut(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        let mut items = Vec::new();
        while !self.cursor.take(close) {
            items.push(item(self)?);
            if !self.cursor.take(",") && !self.cursor.is_at(close) {
                return Err(self.cursor.expected(&format!("`,` or `{close}`")));
            }
        }
        Ok(items)
    }

    /// Parses a label name, bare or in quotes.
    fn label(&mut self) -> Result<String, Error> {
        let start = self.cursor;
        let name = self.cursor.string()?.or_else(|| self.cursor.label().map(str::to_owned));
        name.filter(|name| !name.is_empty()).ok_or_else(|| start.expected("a label"))
    }

    /// Parses a list of label names, such as `(job, instance)`.
    fn labels(&mut self) -> Result<Vec<String>, Error> {
        self.cursor.expect("(")?;
        self.list(")", Self::label)
    }

    /// Fails if one of these experimental keywords or symbols is next.
    fn reject_experimental(&self, words: &[&str]) -> Result<(), Error> {
        let is_next = |word: &&&str| {
            let mut ahead = self.cursor;
            ahead.take(word)
        };
        words.iter().find(is_next).map_or(Ok(()), |word| Err(self.cursor.error(format!("`{word}` {EXPERIMENTAL}"))))
    }
}

fn type_name(expression: &Expression) -> &'static str {
    match expression {
        Expression::Scalar(_) => "a scalar",
        Expression::Vector(_) => "an instant vector",
        Expression::Range(_) => "a range vector",
        Expression::Text(_) => "a string",
    }
}
